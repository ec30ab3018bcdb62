"""Reduces the readings of a signal to runs. Pure.

A run has consecutive readings of one interval that are all numbers, all invalid, or all the same text. Either all or
none are uncertain. It is *plain* if each reading is valid until the next, so that its totals need no further decision.
That depends on the timeline of the signal, which can change after a summary is stored. So `segments.py` tests it for
each request.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import compress, count, islice, pairwise
from math import isnan, nan
from operator import mul, ne, sub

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


def runs_of(points: Points, width_ms: int, cuts: Iterable[int] = (), gap_ms_max: int | None = None) -> Runs:
    """A run also begins at each position in `cuts`, and after a longer gap.

    Without a limit, it begins after a few unusual gaps, which makes it likelier to be plain.
    """
    times_ms, values, texts, content, uncertain = points
    if not times_ms:
        return Runs()
    gaps_ms = list(map(sub, islice(times_ms, 1, None), times_ms))
    starts = {*cuts, *_interval_starts(times_ms, width_ms), *_changes(points), *_after_gaps(gaps_ms, gap_ms_max)}
    runs = list[SignalRun]()
    for start, end in pairwise(sorted({0, *starts, len(times_ms)})):
        last, own_gaps_ms = values[end - 1], gaps_ms[start : end - 1]
        extent = times_ms[start], times_ms[end - 1], end - start, max(own_gaps_ms, default=0)
        is_uncertain = bool(uncertain and uncertain[start])
        if isnan(last):
            runs.append(SignalRun(*extent, nan, nan, nan, nan, is_uncertain, texts[start] if texts else None))
        else:
            own = values[start:end].tolist()
            integral = sum(map(mul, own, own_gaps_ms), 0.0)
            runs.append(SignalRun(*extent, min(own), max(own), last, integral, is_uncertain))
    return Runs(runs, content)


def _interval_starts(times_ms: Sequence[int], width_ms: int) -> Iterator[int]:
    start = 0
    while start < len(times_ms):
        yield start
        start = bisect_left(times_ms, times_ms[start] - times_ms[start] % width_ms + width_ms, start)


def _changes(points: Points) -> Iterator[int]:
    """The positions at which the validity or the text changes, and those of a boolean that rarely does."""
    yield from _differences(points.uncertain)
    if points.texts:
        yield from _differences(points.texts)
    if isnan(sum(points.values)):
        yield from _differences(list(map(isnan, points.values)))
    if points.content == Content.BOOLEAN:
        yield from _if_few(_differences(list(map((1.0).__eq__, points.values))))


def _after_gaps(gaps_ms: list[int], gap_ms_max: int | None) -> Iterable[int]:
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
