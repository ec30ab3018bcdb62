"""The windows of data triggers do not depend on whether the task is idle or busy when records arrive."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from headworks.core.scheduling.data_triggers import next_items, without_expired
from headworks.model.scheduling.trigger_input import InputItem
from headworks.model.scheduling.triggers import Data

GAPS = st.lists(st.integers(0, 12), max_size=40)


def _taken(trigger: Data, pending: tuple[InputItem, ...]) -> tuple[list[tuple[InputItem, ...]], tuple[InputItem, ...]]:
    """All runs that can start now, and what is left."""
    runs = []
    while group := next_items(trigger, pending, 0.0):
        runs.append(group)
        pending = tuple(arrival for arrival in pending if arrival not in group)
    return runs, pending


@given(GAPS, st.integers(1, 4), st.integers(1, 20))
def test_a_busy_task_gets_the_same_runs_as_an_idle_task(gaps: list[int], count: int, within_s: int) -> None:
    trigger = Data(topic="raw", count=count, within_s=float(within_s))
    arrivals = [InputItem("0", number, float(sum(gaps[: number + 1]))) for number in range(len(gaps))]
    free, left = [], ()
    for arrival in arrivals:
        runs, left = _taken(trigger, without_expired(trigger, (*left, arrival)))
        free += runs
    waiting: tuple[InputItem, ...] = ()
    for arrival in arrivals:
        waiting = without_expired(trigger, (*waiting, arrival))
    busy, _ = _taken(trigger, waiting)
    assert free == busy
    for run in free:
        assert len(run) == count and run[-1].at - run[0].at <= within_s
    given_out = [arrival.number for run in free for arrival in run]
    assert all(first < second for first, second in pairwise(given_out))
