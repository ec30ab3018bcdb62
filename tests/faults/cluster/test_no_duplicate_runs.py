"""Three local nodes under kills and pauses, checked against the invariants of `support/node_checker.py`.

The slow tests add partitions, full disks, clock skew, leader changes, PostgreSQL failovers and restores.
"""

from collections.abc import Callable
from contextlib import ExitStack

import psutil
import pytest

from support import exclusive
from support.cables import cables
from support.cli import Site
from support.disks import unwritable_store
from support.machines import machines
from support.node_checker import TASKS, WRITERS, deploy, findings, summary
from support.node_trouble import NAMES, AllTrouble, FirstNodeTrouble, ServerTrouble, Trouble
from support.postgresql import postgresql
from support.sizes import size
from support.waiting import wait_for

ROUNDS = size("NODE_ROUNDS", 14, gate=7)
TOGETHER = 7  # rounds in a row; then all units have to run again
DISK = "size=256m,mode=700"


def test_exclusive_units_never_overlap_and_scheduled_times_run_once() -> None:
    with machines(*NAMES) as nodes:
        deploy(nodes[0], nodes[0].root)
        nodes[0].hw("node", "drain", "edge-2").good()  # graceful moves must not overlap either
        assert [name for name, unit in nodes[2].units().items() if unit["pid"]] == ["ledger"]
        nodes[0].hw("node", "drain", "edge-2", "--end").good()
        trouble = Trouble(nodes)
        check(trouble, [trouble.series])


@pytest.mark.slow
def test_an_exclusive_service_that_exits_on_a_full_disk_fails_over() -> None:
    def pids(node: Site) -> dict[str, int]:
        return {name: unit["pid"] for name, unit in node.units().items() if name in WRITERS and unit["pid"]}

    with machines("first", "edge", disk="size=64m,mode=700") as (first, edge):
        file = first.root / "beats"
        deploy(first, first.root)
        (ended, pid), (healthy, other) = wait_for(lambda: len(running_pids := pids(edge)) == 2 and running_pids).items()
        with unwritable_store(edge.home):
            wait_for(lambda: "edge cannot persist its state" in first.hw("status").out)  # by the runs of its task
            psutil.Process(pid).kill()
            wait_for(lambda: ended in pids(first), f"{ended} to start on the first node")
            assert psutil.pid_exists(other) and healthy not in pids(first)
        wait_for(lambda: ended not in edge.units() and pids(edge) == {healthy: other})
        lives = exclusive.lives(file)
        assert not list(exclusive.overlaps(lives, ended)) and not any(exclusive.repeated(lives, unit) for unit in TASKS)


@pytest.mark.slow
@pytest.mark.timeout(3600 + 20 * ROUNDS)
@pytest.mark.parametrize("store", ["first", "postgresql"])
def test_no_run_is_duplicated_under_all_faults_and_restored_backups(store: str) -> None:
    with ExitStack() as closing:
        network = closing.enter_context(cables())
        primary = closing.enter_context(postgresql()) if store == "postgresql" else None
        standby = closing.enter_context(postgresql(primary=primary)) if primary else None
        nodes = closing.enter_context(machines(*NAMES, disk=DISK, line=network.line))
        trouble: AllTrouble
        if primary and standby:
            trouble = ServerTrouble(nodes, network, primary, standby)
        else:
            trouble = FirstNodeTrouble(nodes, network)
        deploy(nodes[0], nodes[0].root)
        check(trouble, [trouble.series, trouble.day])


def check(trouble: Trouble, series: list[Callable[[int], None]]) -> None:
    """Inject these series of faults in turn, and check the output of the programs."""
    try:
        for number, _ in enumerate(range(0, ROUNDS, TOGETHER)):
            series[number % len(series)](TOGETHER)
        violations = list(findings(trouble.root, trouble.nodes, trouble.restores))
        assert not violations, "\n".join(violations[:20])
    except AssertionError:
        for node in trouble.nodes:
            print(*node.hw("ps")[1:], *node.hw("node", "ls")[1:], sep="")
            print(*(log.read_text()[-3000:] for log in node.home.glob("runtime/*/log") if log.is_file()))
        raise
    finally:
        trouble.end()
        print(*trouble.done, sep="\n")
    print(f"{len(trouble.restores)} backups restored in {summary(trouble.root)}")
