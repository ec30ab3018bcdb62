"""A program gets one stop signal and its full grace period. Uses real processes that count their signals."""

import os
import signal
from collections.abc import Sequence
from pathlib import Path

import pytest

from headworks.host import boot_process
from support.boot import PYTHON, Node
from support.processes import alive
from support.waiting import wait_for

# Prints "asked" for each TERM, then saves until the file `go` exists.
SAVES = """
import os, signal, subprocess, sys, time
name, go = sys.argv[1:3]
asked = []
def hear(*_):
    asked.append(1)
    os.write(1, f"{name} asked\\n".encode())
signal.signal(signal.SIGTERM, hear)
os.write(1, f"{name} {os.getpid()}\\n".encode())
while not (asked and os.path.exists(go)):
    time.sleep(0.01)
os.write(1, f"{name} saved\\n".encode())
"""
# A master that starts one worker, and another on the stop signal. It exits when `left` exists.
MASTER = """
import os, signal, subprocess, sys, time
script, go, left = sys.argv[1:4]
asked = []
def hear(*_):
    asked.append(1)
    subprocess.Popen([sys.executable, "-I", "-S", script, "late", go])
signal.signal(signal.SIGTERM, hear)
subprocess.Popen([sys.executable, "-I", "-S", script, "early", go])
while not (asked and os.path.exists(left)):
    time.sleep(0.01)
os.write(1, b"master ends\\n")
"""


@pytest.fixture
def saves(tmp_path: Path) -> Sequence[str]:
    """The command of a program that saves on exit, without its name and the file that it waits for."""
    (tmp_path / "saves.py").write_text(SAVES)
    (tmp_path / "master.py").write_text(MASTER)
    return [*PYTHON, str(tmp_path / "saves.py")]


def in_state(node: Node, run: str, state: str) -> None:
    wait_for(lambda: node.runs()[run]["state"] == state, f"{run} to be {state}")


def lines(node: Node, run: str, word: str) -> int:
    return node.output(run).splitlines().count(word)


def pid_of(node: Node, run: str, name: str) -> int:
    matching_lines = wait_for(
        lambda: [line for line in node.output(run).splitlines() if line.startswith(f"{name} ")], name
    )
    return int(matching_lines[0].split()[1])


def test_a_program_behind_a_shell_is_signalled_once(node: Node, saves: Sequence[str], tmp_path: Path) -> None:
    """The shell exits immediately. The orphaned program gets no further signal during its grace period."""
    node.start()
    for run, script in {"main/list#1": '"$@"; echo end', "main/nested#1": '("$@"; echo inner); echo end'}.items():
        node.spawn(run, "/bin/sh", "-c", script, "sh", *saves, "program", str(tmp_path / "go"), stop={"grace_s": 60.0})
        pid_of(node, run, "program")
        node.ask("stop", run=run)
        in_state(node, run, "leftovers")
    (tmp_path / "go").touch()
    for run in ("main/list#1", "main/nested#1"):
        assert node.end(run)["signal"] == signal.SIGTERM
        assert (lines(node, run, "program asked"), lines(node, run, "program saved")) == (1, 1)


def test_a_later_process_is_signalled_when_no_other_needs_it(node: Node, saves: Sequence[str], tmp_path: Path) -> None:
    """Children started for a graceful shutdown are signalled only once they are left behind."""
    node.start()
    run, go, left = "main/master#1", tmp_path / "go", tmp_path / "left"
    node.spawn(run, *PYTHON, str(tmp_path / "master.py"), saves[-1], str(go), str(left), stop={"grace_s": 60.0})
    pid_of(node, run, "early")
    node.ask("stop", run=run)
    pid_of(node, run, "late")
    assert lines(node, run, "late asked") == 0
    left.touch()
    node.says(run, "late asked")
    go.touch()
    assert node.end(run)["code"] == 0
    assert [lines(node, run, f"{name} asked") for name in ("early", "late")] == [1, 1]
    assert [lines(node, run, f"{name} saved") for name in ("early", "late")] == [1, 1]


def test_only_the_main_process_is_signalled(node: Node, saves: Sequence[str], tmp_path: Path) -> None:
    """With `to: main`, the other processes are signalled after the main process exits, with their own grace period."""
    node.start()
    run, go, left = "main/master#1", tmp_path / "go", tmp_path / "left"
    stop = {"grace_s": 60.0, "to": "main"}
    node.spawn(run, *PYTHON, str(tmp_path / "master.py"), saves[-1], str(go), str(left), stop=stop)
    pid_of(node, run, "early")
    node.ask("stop", run=run)
    pid_of(node, run, "late")
    assert "asked" not in node.output(run)
    left.touch()
    node.says(run, "early asked")
    go.touch()
    assert node.end(run)["code"] == 0
    assert [lines(node, run, f"{name} saved") for name in ("early", "late")] == [1, 1]


def test_a_main_process_that_does_not_end_is_killed_alone(node: Node, saves: Sequence[str], tmp_path: Path) -> None:
    node.start()
    run, script = "main/deaf#1", "trap '' TERM; trap - TERM; \"$@\" & trap : TERM; while :; do sleep 0.1; done"
    (tmp_path / "go").touch()
    stop = {"grace_s": 0.5, "to": "main"}
    node.spawn(run, "/bin/sh", "-c", script, "sh", *saves, "worker", str(tmp_path / "go"), stop=stop)
    pid_of(node, run, "worker")
    node.ask("stop", run=run)
    assert node.end(run)["signal"] == signal.SIGKILL
    assert "stop_escalated" in node.events(run)
    assert (lines(node, run, "worker asked"), lines(node, run, "worker saved")) == (1, 1)


def test_the_next_boot_does_not_repeat_the_stop_signal(node: Node, saves: Sequence[str], tmp_path: Path) -> None:
    """The client repeats its stop request to the new boot."""
    node.start()
    runs = {"main/plain#1": list(saves), "main/shell#1": ["/bin/sh", "-c", '"$@"; echo end', "sh", *saves]}
    for run, argv in runs.items():
        node.spawn(run, *argv, "program", str(tmp_path / "go"), stop={"grace_s": 60.0})
        pid_of(node, run, "program")
        node.ask("stop", run=run)
        node.says(run, "program asked")
    in_state(node, "main/shell#1", "leftovers")
    node.kill_boot()
    node.start()
    assert {run: node.runs()[run]["state"] for run in runs} == {"main/plain#1": "stopping", "main/shell#1": "leftovers"}
    for run in runs:
        node.ask("stop", run=run)
    (tmp_path / "go").touch()
    for run in runs:
        node.end(run)
        assert (lines(node, run, "program asked"), lines(node, run, "program saved")) == (1, 1)


def test_the_stop_settings_of_a_run_can_be_changed(node: Node, saves: Sequence[str], tmp_path: Path) -> None:
    """The change also applies under the next boot, and in a shutdown by boot alone."""
    node.start()
    run, go = "main/program#1", tmp_path / "go"
    pid = node.spawn(run, *saves, "program", str(go), stop={"grace_s": 0.05, "signal": "KILL"})
    pid_of(node, run, "program")
    stop = {"grace_s": 60.0, "signal": "TERM", "rank": 3.0, "to": "all"}
    node.ask("set_stop", runs={run: stop, "main/nobody#1": stop})
    assert node.runs()[run]["stop"] == stop
    node.kill_boot()
    node.start()
    assert node.runs()[run]["stop"] == stop
    node.ask("shutdown")
    node.says(run, "program asked")
    assert alive(pid)
    go.touch()
    wait_for(lambda: boot_process.hello(node.home) is None, "the end of boot")
    assert lines(node, run, "program saved") == 1


def test_a_pid_file_that_the_next_process_has_written_stays(node: Node) -> None:
    """After a power cut, the new boot cleans up the old system process and starts another in the same directory."""
    node.start()
    file = Path(node.home, "runtime/system/pid")
    old = int(wait_for(file.read_text).split()[0])
    node.kill_boot()
    os.kill(old, signal.SIGKILL)
    wait_for(lambda: not alive(old), "the death of the system process")
    pid = node.start()["system"]["pid"]
    node.hello()  # by now boot has tidied up
    assert pid != old
    assert file.read_text().split()[0] == str(pid)
