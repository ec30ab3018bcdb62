"""The examples on a small ARM machine: a Cortex-A53 with one CPU and 512 MB, like a Raspberry Pi Zero 2.

The module starts a machine of its own. With TEST_VM_ARM set, it attaches to the one in that directory.
"""

import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from support.vm import TREE, Vm, VmPlatform
from support.waiting import wait_for

POLL_S, TIMEOUT_S = 10, 1800
READ_PARQUET = "import pyarrow.parquet as pq, sys; print(*set(pq.read_table(sys.argv[1])['key'].to_pylist()))"
LIMITED = """
services:
  cache: {use: redis, limits: {memory: 30MB}}
  db: {use: postgresql, limits: {memory: 60MB}}
"""


@pytest.fixture(scope="module")
def arm() -> Iterator[Vm]:
    with ExitStack() as cleanups:
        attached = os.environ.get("TEST_VM_ARM")
        machine = Vm(Path(attached or cleanups.enter_context(TemporaryDirectory(prefix="hw-arm-"))), "arm64")
        if not attached:
            machine.control("build")
            cleanups.callback(machine.control, "down")
            machine.control("up")
        machine.install_checkout()
        assert machine.run("uname -m") == "aarch64\n"
        yield machine


@pytest.fixture
def platform(arm: Vm, request: pytest.FixtureRequest) -> Iterator[VmPlatform]:
    """A platform that is installed as a system service. Only one fits into memory at a time."""
    kills = oom_kills(arm)
    with arm.cleanups:
        yield arm.platform(request.param)
    assert oom_kills(arm) == kills


def eventually[T](condition: Callable[[], T], what: str) -> T:
    """Poll rarely: each attempt takes the only CPU from the platform."""

    def attempt() -> T:
        time.sleep(POLL_S)
        return condition()

    return wait_for(attempt, what, timeout_s=TIMEOUT_S)


def until(platform: VmPlatform, name: str, state: str) -> None:
    eventually(lambda: platform.unit(name)["found"] == state, f"{name} to be {state}")


def oom_kills(vm: Vm) -> str:
    return vm.run("grep oom_kill /proc/vmstat")


def copy_example(platform: VmPlatform) -> None:
    platform.vm.run(f"cp -r {TREE}/examples/{platform.name}/. {platform.directory}")


def assert_healthy(platform: VmPlatform) -> None:
    """All services are in their first run."""
    services = [unit for unit in platform.get("/v1/units")["units"] if unit["kind"] != "task"]
    assert {unit["name"]: (unit["found"], unit["restarts"]) for unit in services} == {
        unit["name"]: ("ready", 0) for unit in services
    }
    assert platform.get("/v1/platform")["faults"] == []
    print(platform.vm.run("free -m"))


@pytest.mark.parametrize("platform", ["station"], indirect=True)
def test_the_station_example_runs_on_arm(platform: VmPlatform) -> None:
    copy_example(platform)
    platform.hw(f"up {platform.directory} -d")
    until(platform, "averages", "ready")
    until(platform, "report", "done")
    minute = eventually(lambda: platform.hw("topic tail minutes --raw -n 1"), "the first window")
    assert json.loads(minute)["readings"] > 0
    assert_healthy(platform)


@pytest.mark.parametrize("platform", ["pipeline"], indirect=True)
def test_the_pipeline_example_runs_on_arm(platform: VmPlatform) -> None:
    """The machine is offline, and Debian has no SeaweedFS, so the Parquet files go to a directory."""
    vm, config, lake = platform.vm, f"{platform.directory}/platform.yaml", f"{platform.directory}/averages"
    copy_example(platform)
    vm.run("install -d -m 755 /srv/channel")
    refused = vm.attempt(f"HEADWORKS_PACKAGES=/srv/channel {platform.command(f'up {platform.directory} -d')}")
    assert refused.returncode == 69 and "install seaweedfs yourself" in " ".join(refused.stderr.split())

    vm.run(f"sed -i '/use: s3/d; s,service:lake/,parquet:,' {config}")
    platform.hw(f"up {platform.directory} -d")
    until(platform, "averages", "ready")
    eventually(lambda: vm.attempt(f"find {lake} -name '*.parquet'").stdout, "a Parquet file")
    query = platform.command("service exec db psql app_main -XAtc 'select distinct key from averages'")
    eventually(lambda: len(vm.run(query).split()) == 3, "the averages of all devices in the table")
    keys = set(vm.run(f'/opt/venv/bin/python -c "{READ_PARQUET}" {lake}').split())
    assert keys and keys <= set(vm.run(query).split())
    assert_healthy(platform)


@pytest.mark.parametrize("platform", ["limited"], indirect=True)
def test_servers_stay_within_their_memory_limits(platform: VmPlatform) -> None:
    platform.up(LIMITED)
    until(platform, "cache", "ready")
    until(platform, "db", "ready")
    fill = "for i in $(seq 40); do head -c 1000000 /dev/urandom | redis-cli -x set key-$i; done"
    assert "OOM command not allowed" in platform.hw(f"service exec cache sh -c '{fill}'")
    insert = "create table wide as select repeat('x', 1000) from generate_series(1, 80000)"
    assert "SELECT 80000" in platform.hw(f'service exec db psql -Xc "{insert}"')
    assert_healthy(platform)
