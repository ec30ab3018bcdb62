"""Reduces any number of points to the minimum and maximum of each interval, in bounded memory. Pure.

The extent of the data is unknown until the end, so the intervals start small and are merged as it grows.
"""

from bisect import bisect_left
from collections.abc import Iterator
from itertools import filterfalse
from math import inf, isnan
from typing import Any

from headworks.historian.charts.extraction import Extract, Points
from headworks.historian.charts.request import SERIES_MAX

EXACT_POINTS_MAX, BUCKETS_MAX, SAMPLES_MAX = 5000, 2000, 100
_SECONDS = (1, 2, 10, 30, 60, 120, 600, 1800, 3600, 7200, 21_600, 43_200, *(86_400 << shift for shift in range(9)))
WIDTHS_MS = (1, 2, 10, 20, 100, 200, *(1000 * seconds for seconds in _SECONDS))  # each divides the next
_EMPTY = (inf, -inf)
Bucket = tuple[float, float]  # the minimum and maximum
Buckets = dict[int, Bucket]  # by start time
Name = tuple[str, str]  # of a series, and its node


class Downsampler:
    """Keeps the first `SERIES_MAX` series by name. Few points get intervals of a millisecond, which is exact."""

    def __init__(self, visible: range) -> None:
        self._visible, self._width_ms = visible, 1
        self._series: dict[Name, dict[str, Buckets]] = {}
        self._latest: dict[Name, dict[str, tuple[float, float]]] = {}  # the time in seconds, and the value
        self._counts: dict[Name, int] = {}
        self._first_ms, self._last_ms = inf, -inf
        self._skipped, self._has_more_series = 0, False
        self._samples: list[str] = []

    @property
    def count(self) -> int:
        """The number of points in the series."""
        return sum(self._counts.values())

    def add(self, extract: Extract) -> None:
        """Add the visible points."""
        self._skipped += extract.skipped
        self._samples = [*self._samples, *extract.samples][-SAMPLES_MAX:]
        parts = []
        for label, fields in (*extract.series.items(), *self._known(extract)):
            name = label, extract.node
            for field, (times, values) in fields.items():
                start, end = bisect_left(times, self._visible.start), bisect_left(times, self._visible.stop)
                if start < end:
                    parts.append((name, field, Points(times[start:end], values[start:end])))
                    self._counts[name] = self._counts.get(name, 0) + end - start
                    self._first_ms, self._last_ms = (
                        min(self._first_ms, times[start]),
                        max(self._last_ms, times[end - 1]),
                    )
        if self.count > EXACT_POINTS_MAX:
            self._widen(next(width for width in WIDTHS_MS if width * BUCKETS_MAX > self._last_ms - self._first_ms))
        for name, field, points in parts:
            self._fill(self._series.setdefault(name, {}).setdefault(field, {}), points)
            latest, time_s = self._latest.setdefault(name, {}), points.times_ms[-1] / 1000
            if field not in latest or time_s >= latest[field][0]:
                latest[field] = time_s, points.values[-1]
        self._has_more_series |= extract.has_more_series or len(self._series) > SERIES_MAX
        for name in sorted(self._series)[SERIES_MAX:]:
            del self._latest[name], self._series[name], self._counts[name]

    def _known(self, extract: Extract) -> Iterator[tuple[str, dict[str, Points]]]:
        """The `ends` of the series that have values."""
        for name, fields in extract.ends.items():
            present = {*self._series.get((name, extract.node), ()), *extract.series.get(name, ())}
            yield name, {field: points for field, points in fields.items() if field in present}

    def _widen(self, width_ms: int) -> None:
        if width_ms == self._width_ms:
            return
        self._width_ms = width_ms
        for fields in self._series.values():
            for field, buckets in fields.items():
                merged = fields[field] = {}
                for time_ms, bucket in buckets.items():
                    _merge(merged, time_ms - time_ms % width_ms, bucket)

    def _fill(self, buckets: Buckets, points: Points) -> None:
        (times, values), start, has_gaps = points, 0, isnan(sum(points.values))
        while start < len(times):
            time_ms = times[start] - times[start] % self._width_ms
            end = bisect_left(times, time_ms + self._width_ms, start)
            numbers = list(filterfalse(isnan, values[start:end]) if has_gaps else values[start:end])
            _merge(buckets, time_ms, (min(numbers), max(numbers)) if numbers else _EMPTY)
            start = end

    def result(self) -> dict[str, Any]:
        """Each bucket is [time, minimum, maximum]. Without a number, both are infinite and become null in JSON."""
        series = [
            {
                "name": name,
                "field": field,
                "buckets": [(at / 1000, *buckets[at]) for at in sorted(buckets)],
                "last": self._latest[name, node][field],
                **({"node": node} if node else {}),
            }
            for (name, node), fields in sorted(self._series.items())
            for field, buckets in fields.items()
        ]
        return {
            "series": series,
            "interval_s": self._width_ms / 1000,
            "count": self.count,
            "extent": (self._first_ms / 1000, self._last_ms / 1000),
            "skipped": self._skipped,
            "has_more_series": self._has_more_series,
            "samples": self._samples,
        }


def _merge(buckets: Buckets, time_ms: int, bucket: Bucket) -> None:
    low, high = buckets.get(time_ms, _EMPTY)
    buckets[time_ms] = min(low, bucket[0]), max(high, bucket[1])
