"""Stop commands with real processes, including when boot is killed during the stop."""

import os
import signal

import pytest

from headworks.host import boot_process
from support.boot import Node
from support.waiting import wait_for

# Exits cleanly on USR1, which only its stop command sends, but not on TERM.
PROGRAM = (
    "trap 'echo by command; exit 5' USR1; trap 'echo by signal; exit 6' TERM; echo up; while :; do sleep 0.01; done"
)
RUN = "main/web#1"


def started(
    node: Node, *command: str, grace_s: float = 60.0, program: str = PROGRAM, run: str = RUN, signal: str = "TERM",
    **fields: object
) -> int:  # fmt: skip
    stop = {"command": list(command), "grace_s": grace_s, "signal": signal}
    pid = node.spawn(run, "/bin/bash", "-c", program, stop=stop, **fields)
    node.says(run, "up")
    return pid


def problem(node: Node, run: str = RUN) -> str:
    return str(node.events(run).get("stop_command_failed", {}).get("problem", ""))


def test_a_stop_command_gets_the_run_environment_and_its_output_is_kept(node: Node) -> None:
    node.start()
    asks = 'echo "$WHO in $PWD ends $MAINPID"; kill -USR1 $MAINPID; while kill -0 $MAINPID 2>&-; do :; done; echo over'
    pid = started(node, "sh", "-c", asks, env={"WHO": "it"}, cwd="/usr")
    node.ask("stop", run=RUN)
    end = node.end(RUN)
    assert (end["code"], end["survivors_killed"], problem(node)) == (5, 0, "")
    assert sorted(node.output(RUN).splitlines()) == sorted(["up", f"it in /usr ends {pid}", "by command", "over"])


def test_the_signal_follows_a_command_that_fails(node: Node) -> None:
    node.start()
    for run, command, expected_message in (
        ("main/fails#1", ["sh", "-c", "exit 3"], "exit status 3"),
        ("main/absent#1", ["no-such-program"], "program not found"),
    ):
        started(node, *command, run=run)
        node.ask("stop", run=run)
        assert node.end(run)["code"] == 6
        assert expected_message in problem(node, run)


def test_the_signal_follows_a_command_that_hangs_or_ends_nothing(node: Node) -> None:
    """The program gets another full grace period."""
    slow = PROGRAM.replace("exit 6", "sleep 0.5; exit 6")
    node.start()
    for run, command in (("main/hangs#1", ["sleep", "1000"]), ("main/idle#1", ["true"])):
        started(node, *command, grace_s=2.0, run=run, program=slow)
        node.ask("stop", run=run)
        assert (node.end(run)["code"], node.processes(run)) == (6, [])
        assert "still running" in problem(node, run)


def test_a_program_that_ignores_stop_command_and_signal_is_killed(node: Node) -> None:
    node.start()
    started(node, "sleep", "1000", grace_s=0.2, program="trap '' TERM; echo up; while :; do sleep 0.01; done")
    node.ask("stop", run=RUN)
    assert node.end(RUN)["signal"] == signal.SIGKILL
    assert "stop_escalated" in node.events(RUN)


def test_kill_does_not_wait_for_the_command(node: Node) -> None:
    node.start()
    started(node, "sleep", "1000")
    node.ask("stop", run=RUN)
    wait_for(lambda: len(node.processes(RUN)) > 1, "the command")
    node.ask("stop", run=RUN, signal="KILL")
    node.end(RUN)


def test_a_kill_request_takes_effect_immediately(node: Node) -> None:
    """The system process sends the configured signal with each stop request, even if it is KILL."""
    node.start()
    for run, configured, code in (("main/a#1", "TERM", None), ("main/b#1", "KILL", 5)):
        started(node, "sh", "-c", "kill -USR1 $MAINPID", run=run, signal=configured)
        node.ask("stop", run=run, signal="KILL")
        assert node.end(run)["code"] == code


def test_a_stop_command_can_be_set_later_and_applies_at_shutdown(node: Node) -> None:
    """The environment for the command comes from the system process, or from the kernel."""
    pid = node.start()["pid"]
    node.spawn(RUN, "/bin/bash", "-c", PROGRAM, env={"WHO": "kernel"})
    node.spawn("main/db#1", "/bin/bash", "-c", PROGRAM, env={"WHO": "kernel"})
    for run in (RUN, "main/db#1"):
        node.says(run, "up")
    stop = {"command": ["sh", "-c", "echo $WHO; kill -USR1 $MAINPID"], "grace_s": 60.0}
    node.ask("set_stop", runs={RUN: stop, "main/db#1": stop}, env={RUN: {"WHO": "system", "PATH": "/usr/bin:/bin"}})
    node.ask("shutdown")
    wait_for(lambda: not boot_process.is_running(pid), "the end of boot")
    assert sorted(node.output(RUN).splitlines()) == ["by command", "system", "up"]
    assert sorted(node.output("main/db#1").splitlines()) == ["by command", "kernel", "up"]


def test_the_next_boot_does_not_repeat_the_command(node: Node) -> None:
    node.start()
    started(node, "sh", "-c", "echo asks; sleep 1000", grace_s=3.0)
    node.ask("stop", run=RUN)
    node.says(RUN, "asks")
    node.kill_boot()
    boot_process.start_boot(node.home)
    assert not node.end(RUN)["known"]
    assert sorted(node.output(RUN).splitlines()) == ["asks", "by signal", "up"]
    assert "still running" in problem(node)


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_the_command_runs_as_the_user_of_the_unit(node: Node) -> None:
    node.start()
    os.chmod(node.home, 0o755)
    started(node, "sh", "-c", "id -un; kill -USR1 $MAINPID", user="nobody", cwd="/")
    node.ask("stop", run=RUN)
    assert (node.end(RUN)["code"], "nobody" in node.output(RUN).splitlines()) == (5, True)
