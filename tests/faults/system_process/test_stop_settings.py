"""An applied `stop:` governs every stop, even by boot alone or after either process was replaced."""

import os
import signal
import sys
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from headworks.host.boot_client_blocking import send_request
from headworks.host.boot_process import hello, install_boot
from headworks.model.specs import PlatformSpec, Ready, Stop, UnitSpec
from support.platform import Platform, running, service
from support.waiting import wait_for

SAVES = """
import pathlib, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
print("working", flush=True)
try:
    while True: time.sleep(0.05)
finally:
    time.sleep(0.5)
    pathlib.Path(sys.argv[1]).write_text("saved")
"""


def saver(name: str, folder: Path, **stop: Any) -> UnitSpec:
    command = [sys.executable, "-c", SAVES, f"{folder}/{name}"]
    return service(name, command, ready=Ready("log", pattern="working"), stop=Stop(**stop))


def known(platform: Platform) -> dict[str, Any]:
    """Return the stop settings that boot has for each run."""
    return {run["run"]: run["stop"] for run in send_request(platform.home, "list")["runs"] if not run["ended"]}


@pytest.mark.parametrize("how", ["hw down", "systemctl stop"])
def test_applied_stop_settings_are_used_at_shutdown(how: str, tmp_path: Path) -> None:
    with running() as platform:
        platform.apply(saver("one", tmp_path, grace_s=0.05), saver("two", tmp_path, signal="KILL"))
        for name in ("one", "two"):
            platform.until_found(f"main/{name}", "ready")
        platform.apply(saver("one", tmp_path, grace_s=60.0), saver("two", tmp_path))
        if how == "systemctl stop":
            os.kill(platform.boot_pid(), signal.SIGTERM)
            wait_for(lambda: hello(platform.home) is None, "the end of boot")
    assert {file.name for file in tmp_path.iterdir()} == {"one", "two"}


def test_boot_keeps_stop_settings_after_either_process_is_replaced(tmp_path: Path) -> None:
    with running() as platform:
        platform.apply(saver("one", tmp_path, grace_s=0.05), saver("two", tmp_path, signal="KILL"))
        pids = {name: platform.until_found(f"main/{name}", "ready")["pid"] for name in ("one", "two")}
        platform.apply(saver("one", tmp_path, grace_s=60.0, to="main"), saver("two", tmp_path, grace_s=0.05))
        expected = {"signal": "TERM", "grace_s": 60.0, "rank": 0.0, "to": "main"}
        assert known(platform) == {"main/one#1": expected, "main/two#1": {**expected, "grace_s": 0.05, "to": "all"}}

        os.kill(platform.boot_pid(), signal.SIGKILL)  # the next boot learns it from the record of the old one
        platform.kill_system()
        platform.apply(saver("one", tmp_path, grace_s=60.0, to="main"), saver("two", tmp_path, grace_s=60.0))
        both = {"main/one#1": expected, "main/two#1": {**expected, "to": "all"}}
        assert wait_for(lambda: known(platform) == both, "boot to know")
        assert {name: platform.instance(f"main/{name}")["pid"] for name in pids} == pids
    assert {file.name for file in tmp_path.iterdir()} == {"one", "two"}


def test_a_boot_that_cannot_update_stop_settings_is_reported(tmp_path: Path) -> None:
    """An older boot refuses unknown operations. Everything else works, and applying such a setting is reported."""
    home = tmp_path / "home"
    install_boot(home, [sys.executable, "-m", "headworks.system", str(home)], {"PATH": os.environ["PATH"]})
    requests = home / "runtime/boot/modules/hwboot/operations.py"
    requests.write_text(requests.read_text().replace("_op_set_stop", "_op_of_another_day"))
    with running(home) as platform:
        platform.apply(service("plain", ["sleep", "1000"]))
        platform.until_found("main/plain", "ready")
        for stop, noted in (
            (Stop(grace_s=7.0), True),
            (Stop(grace_s=7.0), False),
            (Stop(grace_s=7.0, to="main"), True),
        ):
            digest = f"{stop}{noted}"
            unit = service("plain", ["sleep", "1000"], stop=stop)
            spec = PlatformSpec("test", {unit.full_name: unit}, root=str(home), digest=digest)
            status, answer = platform.call("PUT", "/v1/config", {"spec": spec})
            assert (status, "boot process is outdated" in answer["note"]) == (200, noted)
        assert platform.ask("restart", "main/plain")["status"] == "done"
        assert hello(home)


# Exits cleanly on USR1, which only the stop command sends, and hides its environment like nginx.
SERVER = """
import ctypes, signal, sys
signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
start, end = map(int, open("/proc/self/stat").read().rpartition(")")[2].split()[47:49])
ctypes.memset(start, 0, end - start)
print("working", flush=True)
while True: signal.pause()
"""


def test_a_stop_command_is_passed_to_every_boot(tmp_path: Path) -> None:
    """It is added while the program runs, and boot is replaced; then boot alone ends the platform."""
    run, asks = [sys.executable, "-c", SERVER], 'echo "$WHO $0 in $PWD" >> asked; kill -USR1 $MAINPID'
    command = ("/bin/sh", "-c", asks, "${instance}")

    def server(name: str, **stop: Any) -> UnitSpec:
        unit = service(name, run, ready=Ready("log", pattern="working"), stop=Stop(grace_s=60.0, **stop), instances=2)
        return replace(unit, directory=str(tmp_path), env={"WHO": f"${{unit}} {name}"})

    with running() as platform:
        platform.apply(server("one", command=command), server("two"))
        instance_ids = [f"main/{name}.{number}" for name in ("one", "two") for number in (1, 2)]
        pids = [platform.until_found(name, "ready")["pid"] for name in instance_ids]
        platform.apply(server("one", command=command), server("two", command=command))
        assert platform.ask("stop", "main/two.1")["status"] == "done"
        os.kill(platform.boot_pid(), signal.SIGKILL)
        stops = {"verb": "stop", "targets": ["main/two.2"]}
        wait_for(lambda: platform.call("POST", "/v1/requests", stops)[0] == 202, "the next boot")
        platform.until_found("main/two.2", "inactive")
        assert [platform.instance(name)["pid"] for name in instance_ids[:2]] == pids[:2]
    asked = (tmp_path / "asked").read_text().splitlines()
    assert asked[:2] == [f"two two {number} in {tmp_path}" for number in (1, 2)]
    assert sorted(asked[2:]) == [f"one one {number} in {tmp_path}" for number in (1, 2)]


def test_a_failed_stop_command_is_reported() -> None:
    with running() as platform:
        stop = Stop(command=("/bin/sh", "-c", "echo cannot; exit 3"))
        platform.apply(service("web", ["sleep", "1000"], ready=Ready("spawned"), stop=stop))
        platform.until_found("main/web", "ready")
        assert platform.ask("stop", "main/web")["status"] == "done"
        assert "the stop command of main/web#1 failed: exit status 3" in platform.get("/v1/why/main/web")["because"]
        events = platform.get("/v1/events?about=main/web")["events"]
        assert "exit status 3" in next(event["text"] for event in events if event["kind"] == "StopCommandFailed")
