"""Determines whether a service's window is open, and when that changes.

Each day of a window yields intervals of wall time, from a start to the next stop, which may fall on the following day.
Both ends are converted to instants separately: to the first valid instant after a gap, and to the earlier one in a
fold. An interval that lies within a gap is empty. The window is the union of all intervals, so midnight between two
whole days is not a change.

schedules/calendar.py defines `Window`, and schedules/zones.py handles clock changes.
"""

from collections.abc import Iterator
from datetime import date
from functools import lru_cache
from heapq import merge
from operator import attrgetter
from typing import Literal

import msgspec
from msgspec import Struct

from headworks.schedules.calendar import Window
from headworks.schedules.zones import DAY_S, instant, offset_at

SEARCH_DAYS_MAX = 800  # changes beyond this horizon are ignored

_EPOCH = date(1970, 1, 1).toordinal()


class WindowChange(Struct, frozen=True):
    """A window opens, closes or restarts its service."""

    at: float
    kind: Literal["open", "close", "restart"]


def is_open(window: Window, at: float) -> bool:
    """Whether the window is open at an instant."""
    return any(start <= at < end for start, end in _intervals(window, _day_of(window, at) - 2, 4))


@lru_cache(maxsize=10_000)  # a cursor stays the same until its next change
def next_change(window: Window, at: float) -> WindowChange | None:
    """The first opening, closing or restart later than `at`; None when none comes within two years."""
    return next(changes(window, at), None)


def changes(window: Window, after: float) -> Iterator[WindowChange]:
    """All changes in the two years after `after`, in order. A restart that coincides with an opening is omitted."""
    return merge(_boundaries(window, after), _restarts(window, after), key=attrgetter("at"))


def _boundaries(window: Window, after: float) -> Iterator[WindowChange]:
    if msgspec.structs.replace(window, zone="UTC", restart=()) == Window():
        return  # always open; no need to look at each day
    day = _day_of(window, after)
    horizon = instant(window.zone, (day + SEARCH_DAYS_MAX) * DAY_S)
    for start, end in _merged(_intervals(window, day - 2, SEARCH_DAYS_MAX + 2)):
        if start > after:
            yield WindowChange(start, "open")
        if after < end < horizon:  # otherwise it stays open up to the horizon
            yield WindowChange(end, "close")


def _restarts(window: Window, after: float) -> Iterator[WindowChange]:
    first = _day_of(window, after)
    for day in range(first, first + SEARCH_DAYS_MAX) if window.restart else ():
        for at in sorted({instant(window.zone, day * DAY_S + time) for time in window.restart}):
            if at > after and is_open(window, at) and is_open(window, at - 1):
                yield WindowChange(at, "restart")


def _day_of(window: Window, at: float) -> int:
    """The date on the window's clock, as days since 1970."""
    return int((at + offset_at(window.zone, at)) // DAY_S)


def _intervals(window: Window, first: int, days: int) -> Iterator[tuple[int, int]]:
    """The intervals that begin within `days` days from `first`, as instants, ordered by their start."""
    for day in range(first, first + days):
        if date.fromordinal(day + _EPOCH) not in window.days:
            continue
        for start in sorted(window.start):
            length = min((stop - start - 1) % DAY_S + 1 for stop in window.stop)
            begin = instant(window.zone, day * DAY_S + start)
            end = instant(window.zone, day * DAY_S + start + length)
            if begin < end:
                yield begin, end


def _merged(intervals: Iterator[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    """Merge overlapping and adjacent intervals."""
    current = next(intervals, None)
    if current is None:
        return
    start, end = current
    for begin, until in intervals:
        if begin > end:
            yield start, end
            start = begin
            end = until
        else:
            end = max(end, until)
    yield start, end
