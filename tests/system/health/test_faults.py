"""Real faults appear in the right row of `GET /v1/health` before the next periodic survey."""

import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from websockets.sync.client import unix_connect

from headworks.model.scheduling.triggers import Data
from headworks.model.specs import HealthSettings, PlatformSpec, TopicSpec
from headworks.system.health.survey import EVERY_S
from support.cli import HW
from support.disks import fill, mounted
from support.platform import Platform, running, service, task
from support.waiting import wait_for

SOON_S = EVERY_S / 2  # measured on request, not by the periodic survey


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as platform:
        yield platform


def apply(platform: Platform, *units: Any, topics: tuple[TopicSpec, ...] = (), **health: Any) -> None:
    spec = PlatformSpec(
        "test",
        {unit.full_name: unit for unit in units},
        root=str(platform.home),
        topics={topic.name: topic for topic in topics},
        health=HealthSettings(**health),
    )
    status, answer = platform.call("PUT", "/v1/config", {"spec": spec})
    assert status == 200, answer


def row(platform: Platform, part: str) -> Any:
    return platform.get(f"/v1/health?part={part}")["parts"][0]


def shown(platform: Platform, part: str, fault: Callable[[], object], state: str) -> Any:
    """Cause a fault, and return the row once it has changed to `state`."""
    before = row(platform, part)
    assert before["state"] == "ok", before
    fault()
    began = time.monotonic()
    health_row = wait_for(
        lambda: now if (now := row(platform, part))["state"] == state else None, f"{part} to be {state}"
    )
    assert time.monotonic() - began < SOON_S
    return health_row


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with mounted(tmp_path / "disk", "size=10m"):
        yield tmp_path / "disk"


def test_a_full_disk_is_shown_starts_a_task_and_is_remembered(disk: Path) -> None:
    with running() as platform:
        where = f'value.kind == "HealthFailed" and value.about == "storage:{disk}" or value.about == "nothing"'
        alarm = task("alarm", ["cat", "/dev/null"], triggers=(Data("events", where=where),))
        apply(platform, alarm, folders=(str(disk),))
        health_row = shown(platform, f"storage:{disk}", lambda: fill(disk / "filler"), "failed")
        assert health_row["reason"] == f"file system {disk} is 100 % full (0 B free)"
        assert health_row["values"]["free_bytes"] == 0
        storage = row(platform, "storage")
        assert (storage["state"], storage["parts"][0]["id"]) == ("failed", f"storage:{disk}")  # the worst is first
        assert health_row["reason"] in platform.get("/v1/platform")["machine"]  # for `hw status`
        assert health_row["reason"] in [
            problem["text"] for problem in platform.get("/v1/problems")["platform"]
        ]  # for the console
        event = wait_for(lambda: platform.get("/v1/events?kind=HealthFailed")["events"][-1], "the event")
        assert (event["about"], event["data"]["was"]) == (f"storage:{disk}", "ok")
        wait_for(lambda: platform.instance("alarm")["exit"], "the task that the event starts")

        def remembered() -> float:
            at = row(platform, "storage") and time.time()
            return at if _state_at(platform, at) == "failed" else 0.0

        at = wait_for(remembered, "the fault in the history")
        platform.kill_system()
        assert _state_at(platform, at) == "failed"
        (disk / "filler").unlink()
        wait_for(lambda: row(platform, "storage")["state"] == "ok", "room on the disk")
        assert _state_at(platform, at) == "failed"
        event = wait_for(lambda: platform.get("/v1/events?kind=HealthRecovered")["events"][-1], "the event")
        assert event["about"] == f"storage:{disk}"


def _state_at(platform: Platform, at: float) -> str:
    return str(platform.get(f"/v1/health?part=storage&at={at}")["parts"][0]["state"])


def test_a_read_only_disk_is_reported(platform: Platform, disk: Path) -> None:
    apply(platform, folders=(str(disk),))

    def read_only() -> None:
        subprocess.run(["mount", "-o", "remount,ro", str(disk)], check=True)

    health_row = shown(platform, f"storage:{disk}", read_only, "failed")
    assert health_row["reason"] == f"{disk} has become read-only"


def test_watchers_are_notified_of_health_changes(platform: Platform, disk: Path) -> None:
    """Changes are pushed over the console's WebSocket."""
    apply(platform, folders=(str(disk),))
    with unix_connect(str(platform.socket), "ws://localhost/v1/live") as live:
        live.send(json.dumps({"subscribe": ["health"]}))

        def storage() -> str:
            health = json.loads(live.recv(timeout=60))["health"]
            return str(next(group["state"] for group in health["parts"] if group["id"] == "storage"))

        assert storage() == "ok"
        fill(disk / "filler")
        began = time.monotonic()
        while storage() != "failed":
            pass
        assert time.monotonic() - began < SOON_S


def test_a_disk_without_free_inodes_is_reported(platform: Platform, tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", "size=10m,nr_inodes=100"):
        apply(platform, folders=(str(tmp_path / "disk"),))

        def many_files() -> None:
            for number in range(98):
                (tmp_path / "disk" / str(number)).touch()

        health_row = shown(platform, f"storage:{tmp_path / 'disk'}", many_files, "failed")
        assert "of its inodes" in health_row["reason"]


@pytest.mark.alone
def test_high_cpu_usage_is_reported(platform: Platform) -> None:
    """The state degrades at once, but causes events, alerts and an exit code only if it persists."""
    apply(platform, patience_s=600)

    def told() -> list[str]:
        return [
            item["kind"] for item in platform.get("/v1/events?limit=1000")["events"] if item["about"] == "compute:cpu"
        ]

    busy = [subprocess.Popen(["sh", "-c", "while :; do :; done"]) for _ in range(os.cpu_count() or 1)]
    try:
        began = time.monotonic()
        health_row = wait_for(lambda: now if (now := row(platform, "cpu"))["state"] == "degraded" else None, "the row")
        assert time.monotonic() - began < SOON_S
        assert health_row["transient"] and health_row["values"]["usage_ratio"] > 0.9
        command = [HW, "health", "compute", "--home", str(platform.home)]
        assert subprocess.run(command, capture_output=True, check=False).returncode == 0
        assert "processors" not in str(platform.get("/v1/problems")["platform"])
        assert not told()
        apply(platform, patience_s=2)
        health_row = wait_for(lambda: now if not (now := row(platform, "cpu"))["transient"] else None, "a fault")
        assert health_row["state"] == "degraded" and "in use for 2 s" in health_row["reason"]
        assert wait_for(told, "the event") == ["HealthDegraded"]
        assert subprocess.run(command, capture_output=True, check=False).returncode == 3
    finally:
        for item in busy:
            item.kill()
            item.wait()
    apply(platform)
    health_row = row(platform, "compute:cpu")
    assert health_row["state"] == "ok" or health_row["transient"]  # it has not lasted that long


def test_a_killed_broker_is_reported(platform: Platform) -> None:
    apply(platform, topics=(TopicSpec("t"),))
    wait_for(lambda: row(platform, "topics:broker")["values"]["up"] == 1, "the broker")

    def kill() -> None:
        os.kill(int((platform.home / "runtime/broker/pid").read_text().split()[0]), signal.SIGKILL)

    health_row = shown(platform, "topics:broker", kill, "degraded")
    assert health_row["reason"].startswith("the broker exited unexpectedly in the last minute")
    assert row(platform, "topics")["state"] == "degraded"


def test_unit_health_agrees_with_hw_why(platform: Platform) -> None:
    apply(platform, service("bad", ["sh", "-c", "exit 3"]), service("good", ["sleep", "1000"]))
    health_row = wait_for(lambda: row(platform, "units:main/bad"), "a problem")
    assert (health_row["state"], health_row["try"]) == ("degraded", "hw why bad")
    assert "exited with status 3" in health_row["reason"]
    everything = platform.get("/v1/health?part=units&all=1")["parts"][0]
    assert [part["name"] for part in everything["parts"]] == ["main/bad", "main/good"]
    apply(platform)


def in_a_network_of_its_own(test: Callable[[], None]) -> None:
    """Calls it in a thread that has a network namespace, which its child processes inherit; skips without one."""
    outcome: list[BaseException] = []

    def run() -> None:
        try:
            _unshare()
            test()
        except BaseException as error:
            outcome.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    for error in outcome:
        raise error


def _unshare() -> None:
    import ctypes

    new_network = 0x40000000
    if ctypes.CDLL(None, use_errno=True).unshare(new_network):
        pytest.skip("a network namespace cannot be made here")


@contextmanager
def cable() -> Iterator[None]:
    """Two interfaces that are connected with each other."""
    try:
        subprocess.run(["ip", "link", "add", "here0", "type", "veth", "peer", "name", "there0"], check=True)
    except OSError, subprocess.CalledProcessError:
        pytest.skip("there is no `ip`, or it cannot make interfaces here")
    for name in ("here0", "there0"):
        subprocess.run(["ip", "link", "set", name, "up"], check=True)
    yield


def test_dropped_packets_and_a_lost_connection_are_reported() -> None:
    """In a network namespace that the test makes, between two interfaces of its own."""

    def test() -> None:
        with cable(), running() as platform:
            apply(platform)
            wait_for(lambda: row(platform, "network:here0:link")["values"]["up"] == 1, "the connection")
            with _unknown_packets("there0") as send:
                health_row = shown(platform, "network:here0", lambda: send(20_000), "degraded")
            assert health_row["reason"].startswith("here0 drops ")
            assert row(platform, "network")["state"] == "degraded"

            subprocess.run(["ip", "link", "set", "there0", "down"], check=True)
            health_row = wait_for(
                lambda: now if (now := row(platform, "here0"))["state"] == "failed" else None, "the loss"
            )
            assert health_row["reason"].startswith("here0 has lost its connection")

    in_a_network_of_its_own(test)


@contextmanager
def _unknown_packets(interface: str) -> Iterator[Callable[[int], None]]:
    """Sends packets of a protocol that no program speaks: the receiver drops them."""
    import socket

    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
        raw.bind((interface, 0))
        packet = b"\xff" * 6 + b"\x02\0\0\0\0\1" + b"\x88\xb5" + bytes(50)

        def send(count: int) -> None:
            for _ in range(count):
                raw.send(packet)

        yield send
