"""A run is killed when its lease expires, whatever happens to boot. Uses real processes and the real clock."""

import os
import signal
import time

import pytest

from headworks import errors
from support.boot import Node
from support.processes import alive
from support.waiting import TIMEOUT_S, wait_for

RUN = "main/w#1"
STUBBORN = """
trap "" TERM
setsid sh -c 'echo up; while :; do sleep 0.01; done' &  # it hides from the process group
echo up
while :; do sleep 0.01; done
"""
SOON_S = 0.5


def now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def start(node: Node, **fields: object) -> int:
    """A program that ignores SIGTERM, with a child that does, too. Its lease outlasts any start."""
    stop = {"grace_s": 60.0, "to": "main"}
    pid = node.spawn(RUN, "/bin/sh", "-c", STUBBORN, lease_until=now() + 10 * TIMEOUT_S, stop=stop, **fields)
    wait_for(lambda: node.output(RUN).split() == ["up", "up"], "both processes")
    return pid


@pytest.mark.alone
def test_lease_expiry_kills_all_processes_of_a_run(node: Node) -> None:
    node.start()
    assert node.hello()["leases"]
    start(node)
    began_at = now()
    renewal = {"op": "lease", "runs": {RUN: began_at + 2 * SOON_S, "main/other#1": 0}}
    node.at_once({"op": "lease", "runs": {RUN: began_at + SOON_S}}, renewal)
    end = node.end(RUN)
    assert 2 * SOON_S < now() - began_at < 2 * SOON_S + 2.0  # a busy machine
    assert end["signal"] == signal.SIGKILL and end["lease_is_over"] and not node.processes(RUN)
    assert "stop_escalated" not in node.events(RUN)


def test_lease_expiry_cuts_a_stop_short_and_revocation_is_immediate(node: Node) -> None:
    node.start()
    pid = start(node)
    node.ask("stop", run=RUN)
    assert alive(pid)
    node.ask("lease", runs={RUN: 0})
    assert node.end(RUN)["lease_is_over"] and not node.processes(RUN)


def test_nothing_starts_under_an_expired_lease(node: Node) -> None:
    node.start()
    with pytest.raises(errors.Refused, match="cannot start main/w#1: its lease expired"):
        node.spawn(RUN, "/bin/true", lease_until=now() - 0.1)
    assert node.runs() == {}


@pytest.mark.parametrize("user", [None, "nobody"])
def test_only_leased_runs_die_with_boot(node: Node, user: str | None) -> None:
    if user and os.getuid():
        pytest.skip("only root can start programs of other users")
    node.start()
    other = node.spawn("main/other#1", "/bin/sleep", "1000")
    os.chmod(node.home, 0o755)
    pid = start(node, **({"user": user} if user else {}))
    node.kill_boot()
    wait_for(lambda: not alive(pid), "its end")
    node.start()
    assert node.end(RUN)["known"] is False and not node.processes(RUN)  # the next boot kills leftovers
    assert alive(other)


@pytest.mark.alone
def test_the_kernel_kills_boot_and_the_run_if_boot_misses_lease_expiry(node: Node) -> None:
    node.start()
    other = node.spawn("main/other#1", "/bin/sleep", "1000")
    pid, boot = start(node), int(node.hello()["pid"])
    until = now() + 2 * SOON_S
    node.ask("lease", runs={RUN: until})
    os.kill(boot, signal.SIGSTOP)
    assert alive(pid)
    wait_for(lambda: not alive(pid), "its end")
    assert now() < until + 1.0
    wait_for(lambda: not alive(boot), "the end of boot")  # the run dies with one thread of boot, maybe not its last
    assert alive(other)


@pytest.mark.alone
def test_boot_without_leases_survives_a_long_suspension(node: Node) -> None:
    node.start()
    node.spawn(RUN, "/bin/sleep", "1000", lease_until=now() + 2 * SOON_S)
    assert node.end(RUN)["lease_is_over"]
    boot = int(node.hello()["pid"])
    os.kill(boot, signal.SIGSTOP)
    time.sleep(2 * SOON_S)
    os.kill(boot, signal.SIGCONT)
    assert node.hello()["pid"] == boot
