"""Adds to a chart for how long each value was valid, so that it agrees with reports. Pure.

Read first: `signals/timelines.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import isnan, nan
from typing import Any, NamedTuple

from headworks.signals.timelines import NEVER_MS, Lifetime, Timeline

Step = tuple[float, float]  # the time in seconds, and the value or NaN


class Bucket(NamedTuple):
    """The readings of an interval. `last` is NaN if the last of them is invalid."""

    low: float
    high: float
    first_ms: int
    last_ms: int
    last: float


def validity_of(
    buckets: Sequence[tuple[int, Bucket]], width_ms: int, timeline: Timeline | None, end_ms: int
) -> dict[str, Any]:
    """The `steps` of a series, and whether its last value `is_valid` at the end. Both are None if they are unknown."""
    if timeline is None:
        return {"steps": None, "is_valid": None}
    _, last = buckets[-1]
    is_valid = None
    if (timing := timeline.timing_at(last.last_ms)).kind != "unknown":
        parts = timeline.valid_parts(last.last_ms, NEVER_MS, Lifetime.of(timing))
        is_held = any(until_ms >= end_ms or timeline.is_presumed_from(until_ms) for _, until_ms in parts)
        is_valid = is_held and not isnan(last.last)
    return {"steps": _steps(buckets, width_ms, timeline, end_ms), "is_valid": is_valid}


def _steps(buckets: Sequence[tuple[int, Bucket]], width_ms: int, timeline: Timeline, end_ms: int) -> list[Step] | None:
    """The points that a line needs after each bucket, given with its start. None if a reading's kind is unknown.

    A value that is reported on change stays level until its end. NaN marks the end of a line.
    """
    steps = list[Step]()
    for (start_ms, bucket), (next_start_ms, following) in pairwise([*buckets, (end_ms, None)]):
        assert bucket is not None
        if (timing := timeline.timing_at(bucket.last_ms)).kind == "unknown":
            return None
        next_ms = following.first_ms if following else NEVER_MS
        parts = [] if isnan(bucket.last) else timeline.valid_parts(bucket.last_ms, next_ms, Lifetime.of(timing))
        if timing.kind == "on_change":
            points = list(_level(parts, bucket, min(next_ms, end_ms)))
        else:
            points = [(bucket.last_ms, nan)] if following and parts != [(bucket.last_ms, next_ms)] else []
        steps += _placed(points, start_ms + width_ms / 2, next_start_ms, width_ms / 16)
    return steps


def _level(parts: Sequence[tuple[int, int]], bucket: Bucket, until_ms: int) -> Iterator[tuple[int, float]]:
    if not parts or parts[0][0] > bucket.last_ms:  # a crash may have cost the evidence of its collection
        yield bucket.last_ms, nan
    for from_ms, to_ms in (part for part in parts if part[0] < until_ms):
        if from_ms > bucket.last_ms or bucket.low != bucket.high:
            yield from_ms, bucket.last
        yield min(to_ms, until_ms), bucket.last
        if to_ms < until_ms:
            yield to_ms, nan


def _placed(points: Sequence[tuple[int, float]], after_ms: float, before_ms: int, spacing_ms: float) -> list[Step]:
    """Give the points distinct times between two buckets. The line of a bucket ends at its centre."""
    spacing_ms = min(spacing_ms, max(0.0, before_ms - after_ms) / (len(points) + 1))
    steps = list[Step]()
    for number, (time_ms, value) in enumerate(points if spacing_ms else ()):
        after_ms = min(max(time_ms, after_ms + spacing_ms), before_ms - spacing_ms * (len(points) - number))
        steps.append((after_ms / 1000, value))
    return steps
