"""The protocol that both boot processes serve. It tests the one that this system, or HEADWORKS_PORTABLE, selects."""

import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import NotFound, Refused, Unavailable
from headworks.host import boot_process
from headworks.host.boot_client_blocking import BootConnection, send_request
from headworks.host.boot_protocol import open_connection
from headworks.host.processes import running_pid
from headworks.native import IS_LINUX, signals
from headworks.native.processes import is_running, wait_for_exit

TIMEOUT_S = 90.0
PRELUDE = """
import os, signal, subprocess, sys, time
from headworks.foundation.sd_notify import Notify
from headworks.native.signals import deliver_stop_as_sigterm
deliver_stop_as_sigterm()
notify = Notify()

def serve(on_stop=lambda: sys.exit(0), until=lambda: False):
    signal.signal(signal.SIGTERM, lambda *_: on_stop())
    while not until():
        notify.send("READY=1")
        time.sleep(0.05)

def start_daemon():
    start = "import subprocess, sys; print(subprocess.Popen(sys.argv[1:], start_new_session=True).pid)"
    subprocess.run([sys.executable, "-c", start, sys.executable, "-c", "import time; time.sleep(600)"])
"""


def python(code: str) -> list[str]:
    return [sys.executable, "-X", "utf8", "-u", "-c", PRELUDE + code]


def eventually(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


class BootUnderTest:
    def __init__(self, directory: Path) -> None:
        self.home = directory / "Süd 水"
        self.install("serve()")
        self.hello = boot_process.start_boot(self.home)

    def install(self, code: str, **settings: Any) -> None:
        boot_process.install_boot(self.home, python(code), boot_process.preserved_environment(), **settings)

    def call(self, op: str, **fields: Any) -> dict[str, Any]:
        return send_request(self.home, op, timeout_s=TIMEOUT_S, **fields)

    def spawn(self, run: str, code: str, **fields: Any) -> dict[str, Any]:
        directory = self.home / run
        spec = {"dir": str(directory), "cwd": str(self.home), "argv": python(code), "notify": True}
        streams = {"stdout": str(directory / "1.out"), "stderr": str(directory / "1.err")}
        return self.call("spawn", run=run, **spec | streams | fields)

    def start(self, run: str, code: str = "serve()", **fields: Any) -> int:
        pid = self.spawn(run, code, **fields)["pid"]
        self.event(run, "ready")
        return pid

    def connect(self) -> BootConnection:
        return BootConnection(self.home, open_connection(self.home, TIMEOUT_S), TIMEOUT_S)

    def event(self, run: str, kind: str) -> dict[str, Any]:
        with self.connect() as connection:
            connection.call("subscribe")
            events = connection.events(timeout_s=TIMEOUT_S)
            return next(event for event in events if (event.get("run"), event["event"]) == (run, kind))

    def stop(self, run: str, **fields: Any) -> dict[str, Any]:
        self.call("stop", run=run, **fields)
        return self.event(run, "ended")

    def output(self, run: str, suffix: str = "out") -> str:
        return (self.home / run / f"1.{suffix}").read_bytes().decode()

    def system(self, *, other_than: int = 0) -> int:
        def ready_pid() -> int:
            system = self.call("hello")["system"]
            return system["state"] == "up" and system["pid"] != other_than and system["pid"]

        return eventually(ready_pid)

    def kill(self) -> None:
        signals.send(self.hello["pid"], signals.KILL)
        assert wait_for_exit(self.hello["pid"], TIMEOUT_S)


def running_boot(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BootUnderTest]:
    boot = BootUnderTest(tmp_path_factory.mktemp("boot"))
    yield boot
    boot_process.stop_boot(boot.home)


boot = pytest.fixture(running_boot, scope="module", name="boot")
own_boot = pytest.fixture(running_boot, name="own_boot")


def test_hello_identifies_the_only_boot_process_of_a_home(boot: BootUnderTest) -> None:
    assert boot.hello["pid"] == running_pid(boot.home / "runtime/boot/pid") == boot_process.start_boot(boot.home)["pid"]
    assert boot.hello.get("adopts", True) == IS_LINUX


def test_a_run_starts_once_and_ends_with_its_status_and_output(boot: BootUnderTest) -> None:
    code = "print(os.getpid(), os.environ['A'], os.environ['HEADWORKS_RUN'], os.getcwd()[-1]); sys.exit('bad')"
    pid = boot.spawn("once", code, env={"A": "ä b"})["pid"]
    ended = boot.event("once", "ended")
    assert (ended["code"], ended["signal"], ended["known"], ended["survivors_killed"]) == (1, None, True, 0)
    assert (boot.output("once"), boot.output("once", "err")) == (f"{pid} ä b once 水\n", "bad\n")
    assert boot.spawn("once", code)["ended"] == ended
    boot.call("forget", runs=["once"])
    with pytest.raises(NotFound):
        boot.call("stop", run="once")


@pytest.mark.parametrize(
    "fields",
    [
        {"argv": ["no-such-program"]},
        {"cwd": "/no/such"},
        {"dir": "relative"},
        {"stop": {"signal": "NO"}},
        {"user": "no-such"},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_an_impossible_start_is_refused_and_forgotten(boot: BootUnderTest, fields: dict[str, Any]) -> None:
    with pytest.raises(Refused):
        boot.spawn("impossible", "", **fields)
    assert "impossible" not in [run["run"] for run in boot.call("list")["runs"]]


def test_a_stop_runs_the_sigterm_handler(boot: BootUnderTest) -> None:
    pid = boot.start("polite", "serve(lambda: sys.exit(7))", stop={"grace_s": TIMEOUT_S})
    assert running_pid(boot.home / "polite/pid") == pid
    assert boot.stop("polite")["code"] == 7


@pytest.mark.parametrize("to", ["all", "main"])
def test_a_process_tree_is_signalled_once_and_killed_after_the_grace_period(boot: BootUnderTest, to: str) -> None:
    boot.start(to, "start_daemon(); serve(lambda: print('asked'))", stop={"grace_s": TIMEOUT_S, "to": to})
    boot.call("stop", run=to)
    eventually(lambda: "asked" in boot.output(to))
    assert boot.stop(to, grace_s=0.7)["signal"] == signals.KILL
    assert boot.event(to, "stop_escalated")
    daemon, *requests = boot.output(to).split()
    assert requests == ["asked"]
    assert not is_running(int(daemon))


def test_a_daemon_does_not_outlive_its_run(boot: BootUnderTest) -> None:
    bystander = boot.start("bystander")
    boot.spawn("daemon", "start_daemon()", stop={"grace_s": 0.2})
    ended = boot.event("daemon", "ended")
    assert ended["code"] == 0
    assert ended["survivors_killed"] >= 1
    assert not is_running(int(boot.output("daemon")))
    assert is_running(bystander)


def test_a_stop_command_replaces_the_signal(boot: BootUnderTest) -> None:
    stop = {"command": python("open(os.environ['MAINPID'], 'w').close()"), "grace_s": TIMEOUT_S}
    boot.start("command", "serve(lambda: sys.exit(7), lambda: os.path.exists(str(os.getpid())))", stop=stop)
    assert boot.stop("command")["code"] == 0


def test_the_signal_follows_a_failed_stop_command(boot: BootUnderTest) -> None:
    boot.start("failing", "serve(lambda: sys.exit(7))")
    boot.call("set_stop", runs={"failing": {"command": python("sys.exit(3)"), "grace_s": TIMEOUT_S}})
    assert boot.stop("failing")["code"] == 7
    assert boot.event("failing", "stop_command_failed")["problem"] == "exit status 3"


def test_status_and_missed_heartbeats_are_reported(boot: BootUnderTest) -> None:
    boot.spawn("silent", "notify.send('STATUS=busy'); time.sleep(600)", watchdog_s=0.2)
    assert boot.event("silent", "status")["text"] == "busy"
    assert boot.event("silent", "watchdog")["misses"] >= 1
    boot.call("signal", run="silent", signal="TERM")
    assert boot.event("silent", "ended")["signal"] == signals.TERM


def test_runs_survive_the_system_process(boot: BootUnderTest) -> None:
    pid = boot.start("survivor")
    signals.send(system := boot.system(), signals.KILL)
    boot.system(other_than=system)
    assert is_running(pid)


def test_a_hung_system_process_is_replaced(own_boot: BootUnderTest) -> None:
    first = own_boot.system()
    own_boot.install(
        "serve(until=lambda: os.path.exists('hang')); os.remove('hang'); time.sleep(600)",
        watchdog_s=0.5,
        cwd=str(own_boot.home),
    )
    signals.send(first, signals.KILL)
    second = own_boot.system(other_than=first)
    (own_boot.home / "hang").touch()
    own_boot.system(other_than=second)
    assert not is_running(second)


def test_a_shutdown_stops_the_highest_rank_first(own_boot: BootUnderTest) -> None:
    system = own_boot.system()
    low = own_boot.start("low", stop={"rank": 1})
    code = "serve(lambda: print('asked'), lambda: os.path.exists('go'))"
    own_boot.start("high", code, stop={"rank": 2, "grace_s": TIMEOUT_S})
    own_boot.call("shutdown")
    eventually(lambda: own_boot.output("high"))
    assert {run["run"]: run["state"] for run in own_boot.call("list")["runs"]} == {"low": "running", "high": "stopping"}
    with pytest.raises(Unavailable, match="shutting down"):
        own_boot.spawn("late", "")
    (own_boot.home / "go").touch()
    assert wait_for_exit(own_boot.hello["pid"], TIMEOUT_S)
    assert not any(map(is_running, (low, system)))
    assert boot_process.start_boot(own_boot.home)["platform_start"] == own_boot.hello["platform_start"] + 1


def test_a_killed_boot_process_causes_no_duplicates(own_boot: BootUnderTest) -> None:
    own_boot.spawn("finished", "sys.exit(4)")
    before = own_boot.event("finished", "ended")
    pid = own_boot.start("service", "start_daemon(); serve()")
    daemon = int(eventually(lambda: own_boot.output("service")))
    system = own_boot.system()
    own_boot.kill()
    assert is_running(system)
    assert boot_process.start_boot(own_boot.home)["platform_start"] == own_boot.hello["platform_start"]
    assert own_boot.spawn("service", "serve()")["already"]
    assert own_boot.system() == system or not is_running(system)
    after = own_boot.event("finished", "ended")
    assert after["code"] == 4
    assert after["seq"] > before["seq"]
    assert not own_boot.stop("service")["known"]
    assert not any(map(is_running, (pid, daemon)))


def test_down_ends_the_runs_of_a_killed_boot_process(own_boot: BootUnderTest) -> None:
    pids = own_boot.start("service"), own_boot.system()
    own_boot.kill()
    assert boot_process.stop_boot(own_boot.home)
    assert not any(map(is_running, pids))


if not IS_LINUX:

    def test_a_copy_of_a_home_leaves_the_original_runs_alone(boot: BootUnderTest, tmp_path: Path) -> None:
        pid = boot.start("original")
        copy = tmp_path / boot.home.name / "runtime/boot/runs"
        shutil.copytree(boot.home / "runtime/boot/runs", copy, copy_function=shutil.copyfile)  # Wine lacks CopyFile2
        boot_process.stop_boot(BootUnderTest(tmp_path).home)
        assert is_running(pid)


if not IS_LINUX and os.name == "posix":  # Windows cannot move it, and Linux has tests of its own

    def test_moving_the_home_shuts_the_platform_down(own_boot: BootUnderTest) -> None:
        pid = own_boot.start("service")
        own_boot.home.rename(own_boot.home.with_name("moved"))
        assert wait_for_exit(own_boot.hello["pid"], TIMEOUT_S)
        assert not is_running(pid)
        assert not own_boot.home.exists()
