"""Computes the values of one signal from its valid segments, which arrive in order. Pure.

The results are doubles, with NaN where nothing is valid. A text is represented by its number; see `table.py`.
A reading holds its value for as long as it is valid, as in reports, so their means, minima and maxima agree.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import reduce
from itertools import pairwise
from math import floor, gcd, inf, isnan, nan
from typing import Protocol

from headworks.historian.exports.request import Method
from headworks.history.series.runs import SignalRun
from headworks.history.series.segments import Segment
from headworks.history.series.summaries import COARSE_MS, FINE_MS

Numbering = Callable[[float | str], float]


class Resampler(Protocol):
    """Has one value for each interval."""

    def add(self, segments: Iterable[Segment]) -> None:
        """Continue with the next segments."""

    def finish(self) -> array[float]:
        """Return the values."""


def resampler_for(method: Method, edges_ms: Sequence[int], signal_type: str, number_of: Numbering) -> Resampler:
    """A text has no mean or extremes, so those give the text that lasted longest. Only numbers are interpolated."""
    if method == "interpolate":
        return Interpolation(edges_ms, number_of, is_continuous=signal_type == "number")
    if signal_type == "text" and method != "last":
        return _Intervals(edges_ms, number_of, _Longest)
    return _Intervals(edges_ms, number_of, _AGGREGATES[method])


def summary_width_ms(edges_ms: Iterable[int]) -> int | None:
    """The width of summaries whose runs cross none of these edges."""
    divisor_ms = reduce(gcd, edges_ms, 0)
    return next((width_ms for width_ms in (COARSE_MS, FINE_MS) if divisor_ms % width_ms == 0), None)


def value_of_run(method: Method, run: SignalRun) -> float:
    """One value that gives the same result as the readings of a run, except its last."""
    if method == "mean" and run.low < run.high and run.first_ms < run.last_ms:
        return run.integral / (run.last_ms - run.first_ms)
    return {"min": run.low, "max": run.high}.get(method, run.last)


class _Aggregate(Protocol):
    """The result of one interval. It starts with the interval's first value, which is also added."""

    def __init__(self, value: float) -> None: ...

    def add(self, value: float, length_ms: int) -> None: ...

    def result(self) -> float: ...


class _Mean:
    """Adding up the differences from the first value keeps the mean of a constant exact."""

    def __init__(self, value: float) -> None:
        self._first = value
        self._area = 0.0
        self._valid_ms = 0

    def add(self, value: float, length_ms: int) -> None:
        self._area += (value - self._first) * length_ms
        self._valid_ms += length_ms

    def result(self) -> float:
        return self._first + self._area / self._valid_ms if self._valid_ms else nan


class _Last:
    def __init__(self, value: float) -> None:
        self._value = value

    def add(self, value: float, length_ms: int) -> None:
        self._value = value

    def result(self) -> float:
        return self._value


class _Minimum(_Last):
    def add(self, value: float, length_ms: int) -> None:
        self._value = min(self._value, value)


class _Maximum(_Last):
    def add(self, value: float, length_ms: int) -> None:
        self._value = max(self._value, value)


class _Longest:
    """The earliest of equally long ones."""

    def __init__(self, value: float) -> None:
        self._lengths_ms = Counter({value: 0})

    def add(self, value: float, length_ms: int) -> None:
        self._lengths_ms[value] += length_ms

    def result(self) -> float:
        return max(self._lengths_ms, key=self._lengths_ms.__getitem__)


_AGGREGATES: dict[str, type[_Aggregate]] = {"mean": _Mean, "last": _Last, "min": _Minimum, "max": _Maximum}


class _Intervals:
    """Divides the segments at the edges. Only the latest interval is open."""

    def __init__(self, edges_ms: Sequence[int], number_of: Numbering, aggregate: type[_Aggregate]) -> None:
        self._edges_ms, self._number_of, self._aggregate = edges_ms, number_of, aggregate
        self._values = array("d", [nan]) * (len(edges_ms) - 1)
        self._index = 0
        self._open: _Aggregate | None = None

    def add(self, segments: Iterable[Segment]) -> None:
        edges_ms = self._edges_ms
        for start_ms, end_ms, reading, _, _, _ in segments:
            value = self._number_of(reading)
            if self._open is None or start_ms >= edges_ms[self._index + 1]:
                self._open = self._begin(bisect_right(edges_ms, start_ms) - 1, value)
            if end_ms <= edges_ms[self._index + 1]:
                self._open.add(value, end_ms - start_ms)
                continue
            self._open.add(value, edges_ms[self._index + 1] - start_ms)
            first_whole, last = self._index + 1, bisect_left(edges_ms, end_ms) - 1
            self._values[first_whole:last] = array("d", [value]) * (last - first_whole)
            self._open = self._begin(last, value)
            self._open.add(value, end_ms - edges_ms[last])

    def _begin(self, index: int, value: float) -> _Aggregate:
        self.finish()
        self._index = index
        return self._aggregate(value)

    def finish(self) -> array[float]:
        if self._open is not None:
            self._values[self._index] = self._open.result()
        return self._values


class ValidTime:
    """The milliseconds of each interval in which a signal is valid."""

    def __init__(self, edges_ms: Sequence[int]) -> None:
        self._edges_ms = edges_ms
        self._valid_ms = array("q", [0]) * (len(edges_ms) - 1)
        self._start_ms = self._end_ms = edges_ms[0]  # of the last segments that follow each other without a gap

    def add(self, segments: Iterable[Segment]) -> None:
        """Continue with the next segments."""
        for start_ms, end_ms, _, _, _, _ in segments:
            if start_ms != self._end_ms:
                self._count()
                self._start_ms = start_ms
            self._end_ms = end_ms

    def _count(self) -> None:
        edges_ms, start_ms, end_ms = self._edges_ms, self._start_ms, self._end_ms
        first, end = bisect_right(edges_ms, start_ms) - 1, bisect_left(edges_ms, end_ms, hi=len(self._valid_ms))
        for index in range(max(first, 0), end):
            self._valid_ms[index] += min(end_ms, edges_ms[index + 1]) - max(start_ms, edges_ms[index])

    def shares(self, now_ms: int, rounding: Callable[[float], int] = floor) -> Iterator[float]:
        """Finish, and return the valid share of each interval's elapsed time, rounded to 0.01 %."""
        self._count()
        for valid_ms, (start_ms, end_ms) in zip(self._valid_ms, pairwise(self._edges_ms), strict=True):
            yield rounding(valid_ms * 10_000 / max(1, min(end_ms, now_ms) - start_ms)) / 10_000


class Interpolation:
    """The value at the start of each interval. It also accepts segments after the last one.

    A line joins two readings if the first is valid until the second. Otherwise the value is held, as it always is for a
    signal that is reported on change.
    """

    def __init__(self, edges_ms: Sequence[int], number_of: Numbering, *, is_continuous: bool) -> None:
        self._edges_ms, self._number_of, self._is_continuous = edges_ms, number_of, is_continuous
        self._values = array("d", [nan]) * (len(edges_ms) - 1)
        self._previous: Segment | None = None
        self._covered = range(0)  # the intervals that start within the previous segment
        self._next_start_ms: float = edges_ms[0]  # of the interval after those

    def add(self, segments: Iterable[Segment]) -> None:
        """See `Resampler`."""
        edges_ms, count = self._edges_ms, len(self._values)
        for segment in segments:
            if segment.start_ms == segment.end_ms:
                continue
            if self._covered:
                self._join(segment)
                self._covered = range(0)
            if segment.end_ms > self._next_start_ms:
                first, end = (bisect_left(edges_ms, time_ms, hi=count) for time_ms in segment[:2])
                self._values[first:end] = array("d", [self._number_of(segment.value)]) * (end - first)
                self._previous, self._covered = segment, range(first, end)
                self._next_start_ms = edges_ms[end] if end < count else inf

    def _join(self, following: Segment) -> None:
        previous = self._previous
        if previous is None or not self.awaits_reading_at(following.start_ms):
            return
        if following.reading_ms == following.start_ms:
            rise = self._number_of(following.value) - self._number_of(previous.value)
            slope = rise / (following.reading_ms - previous.reading_ms)
            for index in self._covered:
                self._values[index] += slope * (self._edges_ms[index] - previous.reading_ms)

    def awaits_reading_at(self, time_ms: int) -> bool:
        """Whether some values are valid up to this time, and would change if a reading followed then."""
        previous = self._previous
        if previous is None or not (self._covered and self._is_continuous):
            return False
        return previous.kind != "on_change" and previous.end_ms == time_ms

    def finish(self) -> array[float]:
        """See `Resampler`."""
        return self._values


class Changes:
    """The value from each instant on at which a signal has a reading, or its validity ends or resumes."""

    def __init__(self, period: range, number_of: Numbering) -> None:
        self._number_of, self._stop_ms = number_of, period.stop
        self.times_ms, self.values = array("q"), array("d")

    def add(self, segments: Iterable[Segment]) -> None:
        """Of several good readings with the same time, the last one counts. Each lasts for at least a millisecond."""
        times_ms, values = self.times_ms, self.values
        for start_ms, valid_until_ms, value, _, _, _ in segments:
            end_ms = max(valid_until_ms, start_ms + 1)
            while times_ms and times_ms[-1] >= start_ms:  # the previous value is replaced, and does not end
                times_ms.pop()
                values.pop()
            times_ms.append(start_ms)
            values.append(self._number_of(value))
            if end_ms < self._stop_ms:
                times_ms.append(end_ms)
                values.append(nan)

    def hold_if(self, is_provisional: Callable[[int], bool]) -> None:
        """Let the last value last until the end of the period, if the end of its validity is provisional."""
        if self.values and isnan(self.values[-1]) and is_provisional(self.times_ms[-1]):
            self.times_ms.pop()
            self.values.pop()

    def values_at(self, times_ms: Iterable[int]) -> list[float]:
        """The values that are valid at these times."""
        ends = (bisect_right(self.times_ms, time_ms) for time_ms in times_ms)
        return [self.values[end - 1] if end else nan for end in ends]
