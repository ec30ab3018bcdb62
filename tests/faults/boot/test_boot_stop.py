"""A stop terminates the whole process tree of a run, including detached grandchildren. Uses real processes."""

import os
import signal
import subprocess
import time
from pathlib import Path
from typing import ClassVar

import psutil
import pytest

from headworks import errors
from hwboot import proc, wire
from hwboot.run_states import Run
from hwboot.runs import Runs
from support.boot import Node
from support.processes import alive, started
from support.waiting import wait_for

# A classic daemon: it forks twice, leads its own session and ignores TERM. Its parent exits immediately.
DAEMON = "trap '' TERM; (setsid sh -c 'echo daemon $$; while :; do sleep 0.1; done' &)"
WAIT = "while :; do sleep 0.1; done"


def pid_said(node: Node, run: str, word: str) -> int:
    """The pid in the line `word pid` of the run's output."""
    return int(
        wait_for(lambda: [line.split()[1] for line in node.output(run).splitlines() if line.startswith(word)], word)[0]
    )


def test_a_stop_ends_daemons_that_ignore_it(node: Node) -> None:
    node.start()
    node.spawn("main/old#1", "/bin/sh", "-c", f"{DAEMON}; echo main $$; {WAIT}", stop={"grace_s": 0.2})
    daemon, main = pid_said(node, "main/old#1", "daemon"), pid_said(node, "main/old#1", "main")
    node.ask("stop", run="main/old#1")
    ended = node.end("main/old#1")
    assert ended["signal"] == signal.SIGKILL
    assert ended["survivors_killed"] >= 1
    assert not alive(daemon) and not alive(main)
    assert node.processes("main/old#1") == []


@pytest.mark.alone
def test_runs_that_ignore_a_stop_are_killed_together(node: Node) -> None:
    """One scan of the process table serves all runs."""
    boot = psutil.Process(node.start()["pid"])
    names = [f"main/deaf.{number}#1" for number in range(1, 41)]
    for name in names:
        node.spawn(name, "/bin/sh", "-c", "trap '' TERM; echo deaf; exec sleep 1000", stop={"grace_s": 0.2})
        node.says(name, "deaf")

    def used_s(*groups: list[str]) -> float:
        before = boot.cpu_times()
        for group in groups:
            node.at_once(*({"op": "stop", "run": name} for name in group))
            for name in group:
                assert node.end(name)["signal"] == signal.SIGKILL
        return sum(boot.cpu_times()[:2]) - sum(before[:2])

    assert used_s(names[20:]) < used_s(*([name] for name in names[:20])) / 2


def test_an_orphan_is_found_without_going_through_all_children(node: Node) -> None:
    """The search runs at every exit, so its cost must not grow with the number of units."""
    boot = node.start()["pid"]
    list_of_main_thread = Path(f"/proc/{boot}/task/{boot}/children")
    if not list_of_main_thread.exists():
        pytest.skip("this kernel does not tell the children of a thread")
    node.spawn("main/a#1", "sleep", "1000")
    node.spawn("main/b#1", "sleep", "1000", nice=1)
    assert list_of_main_thread.read_text() == ""
    node.spawn("main/old#1", "/bin/sh", "-c", f"{DAEMON}; echo main $$; {WAIT}", stop={"grace_s": 0.2})
    daemon = pid_said(node, "main/old#1", "daemon")
    assert list_of_main_thread.read_text().split() == [str(daemon)]
    assert node.ask("list")["orphans"] == [daemon]


def test_a_daemon_does_not_outlive_the_end_of_its_run(node: Node) -> None:
    """The run keeps the exit code of its main process, and leftover processes are killed."""
    node.start()
    node.spawn("main/old#1", "/bin/sh", "-c", f"{DAEMON}; exit 4", stop={"grace_s": 0.2})
    ended = node.end("main/old#1")
    assert ended["code"] == 4
    assert node.processes("main/old#1") == []


def test_a_daemon_that_forks_while_all_processes_are_read_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The parent is listed but exits before it is inspected, and its child is not listed."""
    listed = os.listdir
    marks = {"HEADWORKS_HOME": str(tmp_path), "HEADWORKS_RUN": "main/old#1"}
    with started(["/bin/sh", "-c", "read go; sleep 1000 &"], env=marks, stdin=subprocess.PIPE) as parent:

        def listdir(folder: str) -> list[str]:
            names = listed(folder)
            if parent.returncode is None:
                parent.communicate(b"go\n")
            return names

        monkeypatch.setattr(os, "listdir", listdir)
        (child,) = proc.Processes(str(tmp_path)).by_run["main/old#1"]
        assert child != parent.pid and alive(child)


def test_a_process_is_rescanned_during_exec(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """For a moment the kernel has neither its environment nor its arguments."""
    read = proc.read
    marks = {"HEADWORKS_HOME": str(tmp_path), "HEADWORKS_RUN": "main/old#1"}
    with started(["/bin/sleep", "1000"], env=marks) as process:
        not_yet = [f"/proc/{process.pid}/environ", f"/proc/{process.pid}/cmdline"]

        def read_early(path: str) -> bytes:
            if path in not_yet:
                not_yet.remove(path)
                return b""
            return read(path)

        monkeypatch.setattr(proc, "read", read_early)
        assert proc.Processes(str(tmp_path)).by_run == {"main/old#1": {process.pid}}
        assert not_yet == []


def test_a_daemon_that_cleared_its_environment_is_found_by_its_session(node: Node) -> None:
    node.start()
    script = f"env -i sh -c 'trap \"\" TERM; echo hidden $$; {WAIT}' & {WAIT}"
    node.spawn("main/env#1", "/bin/sh", "-c", script, stop={"grace_s": 0.2})
    hidden = pid_said(node, "main/env#1", "hidden")
    node.ask("stop", run="main/env#1")
    node.end("main/env#1")
    assert not alive(hidden)


def test_a_fully_detached_process_is_found_by_its_cgroup(node: Node) -> None:
    """Without environment, session or parent, only the cgroup identifies the run."""
    mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
    places = [Path(mount[1]) for mount in mounts if mount[2] == "cgroup2"]
    group = Path(places[0] if places else "/nowhere", f"headworks-test-{os.getpid()}")
    try:
        group.mkdir()
        (group / "cgroup.procs").read_text()
    except OSError:
        pytest.skip("needs the right to make a cgroup (version 2)")
    node.start()
    script = f"(env -i setsid sh -c 'trap \"\" TERM; echo hidden $$; {WAIT}' &); {WAIT}"
    node.spawn("main/deep#1", "/bin/sh", "-c", script, stop={"grace_s": 0.2}, cgroup=str(group))
    hidden = pid_said(node, "main/deep#1", "hidden")
    node.ask("stop", run="main/deep#1")
    assert node.end("main/deep#1")["survivors_killed"] >= 1
    assert not alive(hidden)
    node.ask("forget", runs=["main/deep#1"])
    assert not group.exists()


def test_a_suspended_process_is_resumed_to_receive_its_signal(node: Node) -> None:
    node.start()
    pid = node.spawn("main/still#1", "/bin/sh", "-c", f"trap 'exit 5' TERM; echo main $$; {WAIT}", stop={"grace_s": 60})
    pid_said(node, "main/still#1", "main")
    os.kill(pid, signal.SIGSTOP)
    node.ask("stop", run="main/still#1")
    assert node.end("main/still#1")["code"] == 5


def test_a_stop_continues_when_the_first_process_exits_concurrently(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The process exits between the scan and the signal. The other processes keep their grace period."""

    class Timers:
        after_pass: ClassVar[list[object]] = []
        waits_s: ClassVar[list[float]] = []

        def after(self, wait_s: float, *_: object) -> None:
            self.waits_s.append(wait_s)

        def cancel(self, timer: None) -> None: ...

    def killpg(group: int, number: int) -> None:
        raise ProcessLookupError

    monkeypatch.setattr(proc, "alive", lambda pid, start: True)
    monkeypatch.setattr(os, "killpg", killpg)
    runs = Runs(str(tmp_path), Timers(), 1024, lambda point: None)
    runs.stop(Run(wire.spawn_spec({"run": "main/web#1", "dir": "/d", "argv": ["x"], "stop": {"grace_s": 7.0}})))
    assert 0 < Timers.waits_s[0] <= 7


def test_a_second_stop_shortens_the_grace_but_never_lengthens_it(node: Node) -> None:
    node.start()
    for number, grace_s in ((1, 0.1), (2, 10_000)):
        run = f"main/deaf#{number}"
        node.spawn(run, "/bin/sh", "-c", f"trap '' TERM; echo main{number} $$; {WAIT}")
        pid_said(node, run, f"main{number}")
        node.ask("stop", run=run, grace_s=1000 if number == 1 else 0.5)
        node.ask("stop", run=run, grace_s=grace_s)
        assert node.end(run)["signal"] == signal.SIGKILL


def test_the_stop_timeout_is_extended_on_request(node: Node) -> None:
    """Another run with the same grace period is killed meanwhile."""
    node.start()
    script = f"trap 'read go; exit 6' TERM; echo main $$; {WAIT}"
    node.spawn("main/slow#1", "/bin/sh", "-c", script, stop={"grace_s": 0.3}, stdin="fifo")
    node.spawn("main/deaf#1", "/bin/sh", "-c", f"trap '' TERM; echo main $$; {WAIT}", stop={"grace_s": 0.3})
    pid_said(node, "main/slow#1", "main")
    pid_said(node, "main/deaf#1", "main")
    slow = {"run": "main/slow#1"}
    node.at_once({"op": "stop", **slow}, {"op": "extend", "seconds": 600, **slow}, {"op": "stop", "run": "main/deaf#1"})
    assert node.end("main/deaf#1")["signal"] == signal.SIGKILL
    Path(f"{node.home}/runtime/units/main/slow/0/stdio/stdin").write_text("go\n")
    assert node.end("main/slow#1")["code"] == 6


def test_a_bounded_fork_bomb_ends(node: Node) -> None:
    node.start()
    bomb = "f() { trap '' TERM; [ $1 -gt 6 ] || { f $(($1+1)) & f $(($1+1)) & }; sleep 1000; }; echo main $$; f 0"
    node.spawn("main/bomb#1", "/bin/sh", "-c", bomb, stop={"grace_s": 0.1})
    pid_said(node, "main/bomb#1", "main")
    wait_for(lambda: len(node.processes("main/bomb#1")) > 50, "the bomb")
    node.ask("stop", run="main/bomb#1")
    assert node.end("main/bomb#1")["survivors_killed"] > 50
    assert node.processes("main/bomb#1") == []


def test_signals_reach_the_main_process_or_the_tree(node: Node) -> None:
    node.start()
    script = f"trap 'echo main got' USR1; (trap 'echo child got' USR1; echo child $$; {WAIT}) & echo main $$; {WAIT}"
    node.spawn("main/sig#1", "/bin/sh", "-c", script)
    pid_said(node, "main/sig#1", "child")
    pid_said(node, "main/sig#1", "main")
    node.ask("signal", run="main/sig#1", signal="USR1")
    node.says("main/sig#1", "main got")
    assert "child got" not in node.output("main/sig#1")
    node.ask("signal", run="main/sig#1", signal="SIGUSR1", tree=True)
    node.says("main/sig#1", "child got")


def test_a_stop_with_an_unknown_run_or_signal_is_refused(node: Node) -> None:
    node.start()
    with pytest.raises(errors.NotFound):
        node.ask("stop", run="main/nobody#1")
    node.spawn("main/a#1", "sleep", "1000")
    with pytest.raises(errors.Refused, match="signal"):
        node.ask("stop", run="main/a#1", signal="NOSUCH")
    assert node.runs()["main/a#1"]["state"] == "running"


@pytest.mark.alone
def test_an_idle_boot_does_not_wake_up(node: Node) -> None:
    """The sleep is the measurement interval."""
    pid = node.start()["pid"]
    node.spawn("main/a#1", "sleep", "1000")

    def switches() -> int:
        with open(f"/proc/{pid}/status") as status:
            return sum(int(line.split()[1]) for line in status if "ctxt_switches" in line)

    def calm() -> bool:
        before = switches()
        time.sleep(1)
        return switches() == before

    wait_for(calm, "a second without a wake-up")
    before = switches()
    time.sleep(6)
    assert switches() - before <= 2, "it wakes up by itself"
