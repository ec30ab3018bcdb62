"""Boot keeps the system process alive, whatever happens to it or to its installation. Real processes."""

import os
import re
import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from headworks.host import boot_process
from headworks.host.processes import running_pid
from support.boot import PYTHON, TELL, Node
from support.processes import alive, with_environment
from support.waiting import wait_for

PINGS = TELL + "\ntell('READY=1')\nwhile True: time.sleep(0.05); tell('WATCHDOG=1')"
HANGS = (
    TELL
    + """
import faulthandler
faulthandler.enable()
tell('READY=1')
def here_it_hangs(): time.sleep(1000)
here_it_hangs()
"""
)

SUCCEEDS = (
    TELL
    + """
old = int(os.environ.get('HEADWORKS_PREDECESSOR', '0').split()[0])
while old and os.path.exists(f'/proc/{old}'): time.sleep(0.01)
tell('READY=1')
time.sleep(1000)
"""
)


def system(node: Node, state: str) -> dict[str, Any]:
    """Wait until the system process is in this state."""
    return dict(
        wait_for(lambda: (current := node.hello()["system"])["state"] == state and current, f"system to be {state}")
    )


def test_a_killed_system_process_restarts_and_units_keep_running(node: Node) -> None:
    """The PIDs of boot and the units are unchanged, and exit codes from the downtime are kept."""
    boot = node.start([*PYTHON, "-c", PINGS])["pid"]
    first = system(node, "up")["pid"]
    unit = node.spawn("main/web#1", "sleep", "1000")
    node.spawn("main/task#1", "/bin/sh", "-c", f"while kill -0 {first}; do sleep 0.01; done; exit 8")
    os.kill(first, signal.SIGKILL)
    wait_for(lambda: node.hello()["system"]["pid"] not in (None, first), "a new system process")
    assert system(node, "up")["restarts"] == 1
    assert node.hello()["pid"] == boot
    assert alive(unit) and node.runs()["main/web#1"]["pid"] == unit
    assert node.end("main/task#1")["code"] == 8


@pytest.mark.alone
def test_a_hung_system_process_dumps_its_stack_and_is_replaced(node: Node) -> None:
    node.start([*PYTHON, "-c", HANGS], watchdog_s=1, load_s=60)
    pid = system(node, "up")["pid"]
    wait_for(lambda: not alive(pid), "the end of the hung process")
    assert re.findall(r"missed (\d+) heartbeats", Path(node.home, "runtime/boot/log").read_text())[0] == "2"
    wait_for(lambda: "here_it_hangs" in Path(node.home, "runtime/system/log").read_text(), "its last words")
    wait_for(lambda: node.hello()["system"]["pid"] not in (None, pid), "a new system process")


def test_a_suspended_system_process_is_replaced(node: Node) -> None:
    """After SIGSTOP, the process cannot handle SIGTERM."""
    node.start([*PYTHON, "-c", PINGS], watchdog_s=1)
    pid = system(node, "up")["pid"]
    os.kill(pid, signal.SIGSTOP)
    wait_for(lambda: not alive(pid), "the end of the stopped process")
    assert system(node, "up")["pid"] != pid


def test_a_broken_installation_is_reported_and_recovers_after_repair(node: Node) -> None:
    """Boot starts without the package, and reports why the system process cannot."""
    package = Path(node.home, "package.py")
    started = node.start([*PYTHON, str(package)])
    unit = node.spawn("main/web#1", "sleep", "1000")
    why = wait_for(lambda: node.hello()["system"]["why"], "the reason")
    assert "No such file" in why and str(package) in why
    package.write_text(PINGS)
    system(node, "up")
    assert node.hello()["pid"] == started["pid"]
    assert node.hello()["system"]["why"] == ""
    assert alive(unit)


def test_failed_starts_are_counted_and_their_backoff_is_capped(node: Node) -> None:
    """The system process must be up within 5 s of a repair."""
    node.start(["/no/such/program"])
    waits = []

    def looked() -> bool:
        status = node.hello()["system"]
        waits.append((status["next_try_at"] or 0) - time.time())
        return bool(status["restarts"] >= 8)

    wait_for(looked, "eight of them")
    assert max(waits) < 4


def test_invalid_settings_do_not_stop_boot(node: Node) -> None:
    node.install()
    argv = boot_process.boot_argv(node.home)
    assert argv[0] != ""
    settings = Path(node.home, "runtime/boot/settings.json")
    good = settings.read_text()
    node.start()
    for nonsense in (
        "",
        "{",
        "[]",
        '{"system": 7}',
        '{"system": {"argv": []}}',
        '{"system": {"argv": ["/no/such/program"]}}',
    ):
        settings.write_text(nonsense)
        node.ask("system", action="restart")
        wait_for(lambda: "cannot start the system process" in node.hello()["system"]["why"], nonsense)
    settings.write_text(good)
    node.ask("system", action="restart")
    wait_for(lambda: node.hello()["system"]["pid"], "system")


def test_the_system_process_can_be_held_and_released(node: Node) -> None:
    pid = node.start([*PYTHON, "-c", PINGS])["system"]["pid"]
    node.ask("system", action="stop")
    assert system(node, "held")["pid"] is None
    assert not alive(pid)
    node.ask("system", action="release")
    assert system(node, "up")["restarts"] == 0


def _system_processes(node: Node) -> list[int]:
    results = []
    for process in with_environment("HEADWORKS_HOME", node.home):
        with suppress(OSError):  # it has just ended
            if b"HEADWORKS_RUN=system#" in Path(f"/proc/{process.pid}/environ").read_bytes():
                results.append(process.pid)
    return results


def _replacing(node: Node) -> tuple[int, int]:
    """Begin a restart; return the pids of both processes."""
    old = system(node, "up")["pid"]
    node.ask("system", action="restart")
    following = wait_for(lambda: [pid for pid in _system_processes(node) if pid != old], "the next system process")
    return old, following[0]


def test_the_old_system_process_serves_until_its_successor_is_ready(node: Node) -> None:
    node.start([*PYTHON, "-c", SUCCEEDS])
    old, following = _replacing(node)
    assert (system(node, "up")["pid"], node.hello()["system"]["restarts"]) == (old, 0)
    node.ask("system", action="replace")
    wait_for(lambda: node.hello()["system"]["pid"] == following, "the change")
    assert (system(node, "up")["pid"], node.hello()["system"]["restarts"]) == (following, 1)
    assert not alive(old) and running_pid(Path(node.home, "runtime/system/pid")) == following


def test_a_successor_that_dies_during_handover_is_replaced(node: Node) -> None:
    node.start([*PYTHON, "-c", SUCCEEDS])
    old, following = _replacing(node)
    os.kill(following, signal.SIGKILL)
    wait_for(lambda: node.hello()["system"]["pid"] not in (None, old), "another one")
    assert system(node, "up")["pid"] not in (old, following) and not alive(old)


def test_a_second_restart_starts_the_currently_installed_version(node: Node) -> None:
    node.start([*PYTHON, "-c", SUCCEEDS])
    old, following = _replacing(node)
    node.ask("system", action="restart")
    wait_for(lambda: node.hello()["system"]["pid"] not in (None, old, following), "a third one")
    system(node, "up")
    wait_for(lambda: not alive(old) and not alive(following), "the end of both others")


def test_a_new_boot_adopts_a_handover_in_progress(node: Node) -> None:
    node.start([*PYTHON, "-c", SUCCEEDS])
    old, following = _replacing(node)
    node.kill_boot()
    node.start([*PYTHON, "-c", SUCCEEDS])
    assert system(node, "up")["pid"] == old and alive(following)
    node.ask("system", action="replace")
    wait_for(lambda: node.hello()["system"]["pid"] == following, "the change")
    system(node, "up")


def test_a_hold_stops_both_the_system_process_and_its_successor(node: Node) -> None:
    node.start([*PYTHON, "-c", SUCCEEDS])
    _replacing(node)
    node.ask("system", action="stop")
    assert system(node, "held")["pid"] is None
    wait_for(lambda: not _system_processes(node), "the end of both")


def test_in_a_shutdown_the_old_process_stays_until_the_units_have_ended(node: Node) -> None:
    """It records their exits, even if a handover was in progress."""
    node.start([*PYTHON, "-c", SUCCEEDS])
    old, following = _replacing(node)
    go, seen = Path(node.home, "go"), Path(node.home, "seen")
    script = f"trap 'until [ -e {go} ]; do sleep 0.01; done; kill -0 {old} && echo > {seen}; exit' TERM; echo began; "
    node.spawn("main/web#1", "/bin/sh", "-c", script + "while :; do sleep 0.01; done", stop={"grace_s": 60.0})
    node.says("main/web#1", "began")
    node.ask("shutdown")
    node.ask("system", action="replace")
    os.kill(following, signal.SIGKILL)
    log = Path(node.home, "runtime/boot/log")
    wait_for(lambda: "the replacement system process exited early" in log.read_text(), "its end")
    go.touch()
    wait_for(lambda: "shutdown complete" in log.read_text(), "the shutdown")
    assert seen.exists() and not alive(old)


def test_unread_output_does_not_fill_the_disk(node: Node) -> None:
    """While the system process is down, the oldest output is dropped; the newest and the file length are kept."""
    node.start(["/no/such/program"], backlog_bytes=1 << 20)
    script = (
        "i=0; while [ $i -lt 400 ]; do head -c 10000 /dev/zero | tr '\\0' x; i=$((i+1)); done; echo last; sleep 1000"
    )
    node.spawn("main/loud#1", "/bin/sh", "-c", script)
    path = Path(f"{node.home}/runtime/units/main/loud/0/stdio/stdout")
    wait_for(lambda: path.stat().st_size == 4_000_005, "the output")
    wait_for(lambda: path.stat().st_blocks * 512 < 1_200_000, "the hole")
    assert path.read_bytes().endswith(b"xxxlast\n"[-8:])
