"""Reduces readings to runs, for trends, exports and reports. Pure.

A run has consecutive readings of one interval that are all numbers, all invalid, or all the same text. Either all or
none are uncertain. It is *plain* if each reading is valid until the next, so that its totals need no further decision.
That depends on the timeline of the signal, which can change after a summary is stored. So `segments.py` tests it for
each request.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, count, islice, pairwise
from math import isnan, nan, sumprod
from operator import ne, sub
from typing import NamedTuple

import msgspec

from headworks.history.series.points import Content, Points

CUTS_MAX = 256  # of the optional ones, in the readings of a day
UNUSUAL_GAP_FACTOR = 2  # of the median. A sampled signal is overdue a little later


class SignalRun(msgspec.Struct, array_like=True, gc=False):
    """The numbers are NaN for invalid readings and texts. `integral` holds each value until the next, in ms."""

    first_ms: int
    last_ms: int
    count: int
    gap_ms: int  # the longest time between two readings
    low: float
    high: float
    last: float
    integral: float
    is_uncertain: bool
    text: str | None = None

    @property
    def is_invalid(self) -> bool:
        """Whether it has neither numbers nor a text."""
        return self.text is None and isnan(self.last)


class Runs(msgspec.Struct, array_like=True, gc=False):
    """The runs of some points, in order."""

    items: list[SignalRun] = []
    content: Content = Content.NOTHING


class Dividers(NamedTuple):
    """A run ends before each of the sorted `edges_ms`, before each of the `periods`, and after each reading in these.

    It also ends before a longer gap. Without a limit, it ends before a few unusual ones, so that it is probably plain.
    """

    edges_ms: Sequence[int]
    periods: Iterable[tuple[int, int]] = ()
    gap_ms_max: int | None = None


class Reduction:
    """The runs of one series, which is not empty. `bounds` has the position of each run, and that of the next.

    `gaps_ms` has the time from each reading to the next. A run also begins at each position in `cuts`.
    """

    def __init__(self, points: Points, gaps_ms: Sequence[int], dividers: Dividers, cuts: Iterable[int]) -> None:
        self.values, self._gaps_ms = points.values, gaps_ms
        times_ms = points.times_ms
        starts = {*cuts, *_after_edges(times_ms, dividers.edges_ms), *_after_gaps(gaps_ms, dividers.gap_ms_max)}
        for start_ms, end_ms in dividers.periods:
            starts.update(range(bisect_left(times_ms, start_ms), bisect_left(times_ms, end_ms) + 1))
        self.bounds = list(pairwise(sorted({0, *starts, len(times_ms)})))

    def low(self, start: int, end: int) -> float:
        """The minimum of a run."""
        return min(self.values[start:end])

    def high(self, start: int, end: int) -> float:
        """The maximum of a run."""
        return max(self.values[start:end])

    def integral(self, start: int, end: int) -> float:
        """Holds each value of a run until the next, in ms."""
        return float(sumprod(self.values[start : end - 1], self._gaps_ms[start : end - 1]))


def runs_of(
    points: Points, width_ms: int, periods: Iterable[tuple[int, int]] = (), gap_ms_max: int | None = None
) -> Runs:
    """No run crosses a multiple of the width. See `Dividers` for the other arguments."""
    times_ms, values, texts, content, uncertain = points
    if not times_ms:
        return Runs()
    edges_ms = range(times_ms[0] - times_ms[0] % width_ms, times_ms[-1] + 1, width_ms)
    gaps_ms = list(map(sub, islice(times_ms, 1, None), times_ms))
    reduction = Reduction(points, gaps_ms, Dividers(edges_ms, periods, gap_ms_max), _changes(points))
    runs = list[SignalRun]()
    for start, end in reduction.bounds:
        last = values[end - 1]
        extent = times_ms[start], times_ms[end - 1], end - start, max(gaps_ms[start : end - 1], default=0)
        is_uncertain = bool(uncertain and uncertain[start])
        if isnan(last):
            runs.append(SignalRun(*extent, nan, nan, nan, nan, is_uncertain, texts[start] if texts else None))
        else:
            low, high = reduction.low(start, end), reduction.high(start, end)
            runs.append(SignalRun(*extent, low, high, last, reduction.integral(start, end), is_uncertain))
    return Runs(runs, content)


def _after_edges(times_ms: Sequence[int], edges_ms: Sequence[int]) -> Iterator[int]:
    """Skips the edges between two readings, so that sparse readings cost little."""
    start = 0
    while start < len(times_ms) and (index := bisect_right(edges_ms, times_ms[start])) < len(edges_ms):
        start = bisect_left(times_ms, edges_ms[index], start)
        yield start


def _changes(points: Points) -> Iterator[int]:
    """The positions at which the validity or the text changes, and those of a boolean that rarely does."""
    yield from _differences(points.uncertain)
    if points.texts:
        yield from _differences(points.texts)
    if isnan(sum(points.values)):
        yield from _differences(list(map(isnan, points.values)))
    if points.content == Content.BOOLEAN:
        yield from _if_few(_differences(list(map((1.0).__eq__, points.values))))


def _after_gaps(gaps_ms: Sequence[int], gap_ms_max: int | None) -> Iterable[int]:
    if not gaps_ms:
        return ()
    limit_ms = gap_ms_max
    if limit_ms is None:
        sample = sorted(gaps_ms[:: 1 + len(gaps_ms) // 100])
        limit_ms = UNUSUAL_GAP_FACTOR * sample[len(sample) // 2]
    if max(gaps_ms) <= limit_ms:
        return ()
    positions = compress(count(1), map(limit_ms.__lt__, gaps_ms))
    return _if_few(positions) if gap_ms_max is None else positions


def _differences(items: Sequence[object]) -> Iterator[int]:
    return compress(count(1), map(ne, islice(items, 1, None), items))


def _if_few(positions: Iterator[int]) -> list[int]:
    first = list(islice(positions, CUTS_MAX + 1))
    return first if len(first) <= CUTS_MAX else []
