"""Each process of a run gets one stop signal, and not while an already signalled process still needs it."""

from typing import cast

from hwboot import stop_targets
from hwboot.proc import Processes
from hwboot.run_states import Run

FIRST_PID = 1 << 30  # Linux has no such processes
MAIN, WORKER, HELPER = ((FIRST_PID + number, start) for number, start in enumerate((50, 60, 100)))
ASKED_TICKS = 100


class _Tree:
    """The helper is a child of the main process, and the worker of none."""

    def below(self, pids: set[int]) -> set[int]:
        return {HELPER[0]} if MAIN[0] in pids else set()


def test_a_child_spawned_during_a_stop_is_signalled_after_its_parent_exits() -> None:
    run, tree = Run({"run": "main/db#1"}), cast(Processes, _Tree())
    run.asked_ticks, run.asked = ASKED_TICKS, {MAIN}
    assert stop_targets.next_to_signal(run, [MAIN, WORKER, HELPER], tree) == [WORKER]
    assert stop_targets.next_to_signal(run, [MAIN, WORKER, HELPER], tree) == []
    assert stop_targets.next_to_signal(run, [HELPER], tree) == [HELPER]
    assert stop_targets.next_to_signal(run, [HELPER], tree) == []


def test_a_child_that_predates_the_stop_is_signalled_immediately() -> None:
    run, tree = Run({"run": "main/db#1"}), cast(Processes, _Tree())
    run.asked_ticks, run.asked = ASKED_TICKS + 1, {MAIN}
    assert stop_targets.next_to_signal(run, [MAIN, HELPER], tree) == [HELPER]
