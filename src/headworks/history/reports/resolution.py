"""Tells whether readings are too far apart for the periods, shifts and bands of a grid. Pure.

A counter's step across a boundary is divided by time. That is harmless if the step is short, as for readings every
15 minutes and a tariff that changes at 08:00. For a daily reading at noon, the share of each band and of each day is a
guess.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise

COARSE_SHARE = 0.25  # of a period, shift or band, whose total then depends on how the step is divided
ORDINARY_STEP_MS = 66 * 60_000  # hourly readings suffice for a period or band of an hour
COARSE_PERIODS = 1.5  # even an ordinary step says little about each of several periods within it
NEGLIGIBLE_SHARE = 0.1  # of a step, as when a reading is slightly late


class Resolution:
    """`starts` has the boundaries of the periods. The `timetables` have shifts, bands or prices, by their start."""

    def __init__(self, starts: Sequence[int], timetables: Iterable[Mapping[int, object]]) -> None:
        self._divisions = [(starts, False), *((list(_changes(timetable)), True) for timetable in timetables)]
        self.step_ms_max = min(  # no step of this length is too coarse
            _step_ms_max(end_ms - start_ms) for edges, _ in self._divisions for start_ms, end_ms in pairwise(edges)
        )

    def guessed_parts(self, start_ms: int, end_ms: int) -> Iterator[tuple[int, int]]:
        """The parts of the time between two readings whose share is a guess. They may overlap.

        Each period is judged by itself, so that its notes do not depend on the range.
        """
        if (step_ms := end_ms - start_ms) <= self.step_ms_max:
            return
        negligible_ms = NEGLIGIBLE_SHARE * step_ms
        for edges, is_band in self._divisions:
            first = max(0, bisect_right(edges, start_ms) - 1)
            for from_ms, until_ms in pairwise(edges[first : bisect_left(edges, end_ms) + 1]):
                part = max(from_ms, start_ms), min(until_ms, end_ms)
                length_ms, overlap_ms = until_ms - from_ms, part[1] - part[0]
                is_divided = min(negligible_ms, length_ms / 2) <= overlap_ms <= step_ms - negligible_ms
                if is_divided and step_ms > _step_ms_max(length_ms):
                    if is_band:
                        yield start_ms, end_ms
                        return
                    yield part


def _step_ms_max(length_ms: int) -> float:
    """The longest step that may be divided without a note: 22.5 min for 15 min, 66 min for an hour, 6 h for a day."""
    return min(COARSE_PERIODS * length_ms, max(COARSE_SHARE * length_ms, ORDINARY_STEP_MS))


def _changes(timetable: Mapping[int, object]) -> Iterator[int]:
    """A band that continues past midnight can have two entries."""
    starts = sorted(timetable)
    yield from starts[:1]
    yield from (start_ms for before, start_ms in pairwise(starts) if timetable[before] != timetable[start_ms])
