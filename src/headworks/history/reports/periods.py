"""The boundaries of periods in a time zone, and the grid of cells of one request. Pure. Times are in milliseconds."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from datetime import date, datetime, time, timedelta, tzinfo
from itertools import pairwise
from typing import NamedTuple

from headworks.errors import Refused
from headworks.model.history.reports import SHIFT, TOTAL, ShiftSpec, period_minutes

MINUTE_MS, DAY_MINUTES = 60_000, 1440
PERIODS_MAX = 200_000
_DAYS_MAX = {"week": 7, "month": 31, "year": 366}  # in one period


class Calendar(NamedTuple):
    """Shifts, days and longer periods follow the local clock, so they can be an hour shorter or longer."""

    zone: tzinfo
    shifts: Sequence[ShiftSpec] = ()
    day_starts_minute: int = 0

    def starts(self, per: str, span: range) -> list[int]:
        """The boundaries of the periods that overlap a span, including the end of the last."""
        if per == TOTAL:
            return [span.start, span.stop]
        count = len(span) // MINUTE_MS // (period_minutes(per) or DAY_MINUTES)
        if count * (len(self.shifts) if per == SHIFT else 1) > PERIODS_MAX:
            raise Refused(f"it has more than {PERIODS_MAX:,} periods", hint="choose longer periods, or a shorter range")
        days = self._days(span, 2 + _DAYS_MAX.get(per, 0))
        starts = sorted({start for day in days for start in self._starts_on(per, day)})
        return starts[bisect_right(starts, span.start) - 1 : bisect_left(starts, span.stop) + 1]

    def previous(self, per: str, now_ms: int) -> range:
        """The latest period that has ended."""
        end_ms = self.starts(per, range(now_ms, now_ms + 1))[0]
        return range(self.starts(per, range(end_ms - 1, end_ms))[0], end_ms)

    def shift_names(self, span: range) -> dict[int, str]:
        """The shifts around a span, by their start."""
        days = self._days(span, 2)
        return {self.instant(day, shift.minute): shift.name for day in days for shift in self.shifts}

    def instant(self, day: date, minute: int) -> int:
        """A repeated time means its first occurrence, and a skipped one is postponed by the length of the gap."""
        moment = datetime.combine(day, time(), self.zone) + timedelta(minutes=minute)
        return round(moment.timestamp() * 1000)

    def local(self, time_ms: int) -> datetime:
        """An instant in the zone."""
        return datetime.fromtimestamp(time_ms / 1000, self.zone)

    def _days(self, span: range, margin_days: int) -> Iterator[date]:
        first, last = (self.local(time_ms).toordinal() for time_ms in (span.start, span.stop))
        return map(date.fromordinal, range(first - margin_days, last + margin_days + 1))

    def _starts_on(self, per: str, day: date) -> Sequence[int]:
        first = self.day_starts_minute
        if per == SHIFT:
            return [self.instant(day, shift.minute) for shift in self.shifts]
        if (minutes := period_minutes(per)) is None:
            begins = {"day": True, "week": day.weekday() == 0, "month": day.day == 1, "year": day.day == day.month == 1}
            return [self.instant(day, first)] if begins[per] else []
        if 60 % minutes == 0:  # a repeated hour has periods of its own
            return range(self.instant(day, first), self.instant(day, first + DAY_MINUTES), minutes * MINUTE_MS)
        return [self.instant(day, minute) for minute in range(first, first + DAY_MINUTES, minutes)]


class Cell(NamedTuple):
    """A period, or the time of one shift in it."""

    start_ms: int
    end_ms: int
    shift: str


class Grid:
    """Divides a range into slots, each of which lies in one cell, and either within a gap or outside all gaps.

    `starts` has the boundaries of whole periods. The slots end at `now_ms`, and no slot crosses `changes_ms`.
    """

    def __init__(
        self,
        starts: Sequence[int],
        shifts: dict[int, str],
        gaps: Sequence[range],
        now_ms: int,
        changes_ms: Iterable[int] = (),
    ) -> None:
        self.start_ms, self.end_ms = starts[0], min(starts[-1], now_ms)
        self.now_ms, self._starts = now_ms, starts
        gap_edges = (edge for gap in gaps for edge in (gap.start, gap.stop))
        inner = (edge for edge in (*starts, *shifts, *gap_edges, *changes_ms) if self.start_ms < edge < self.end_ms)
        self.edges = sorted({self.start_ms, *inner, self.end_ms})
        numbers, shift_starts = dict[Cell, int](), sorted(shifts)
        self.cell_of = list[int]()  # by slot
        for edge in self.edges[:-1]:
            shift = shifts[shift_starts[bisect_right(shift_starts, edge) - 1]] if shifts else ""
            self.cell_of.append(numbers.setdefault(Cell(*self.period_at(edge), shift), len(numbers)))
        self.cells = list(numbers)
        self.is_gap = [False] * len(self.cell_of)
        for gap in gaps:
            for slot, _ in self.parts(gap.start, gap.stop):
                self.is_gap[slot] = True

    def within(self, span: range) -> Grid | None:
        """The same slots and cells, but a range that is limited to a span between edges. None if that is empty."""
        grid = copy(self)
        grid.start_ms, grid.end_ms = max(self.start_ms, span.start), min(self.end_ms, span.stop)
        return grid if grid.start_ms < grid.end_ms else None

    def period_at(self, time_ms: int) -> tuple[int, int]:
        """The start and end of the period that contains a time of the range."""
        index = bisect_right(self._starts, time_ms)
        return self._starts[index - 1], self._starts[index]

    def slot_at(self, time_ms: int) -> int | None:
        """None outside the range."""
        return bisect_right(self.edges, time_ms) - 1 if self.start_ms <= time_ms < self.end_ms else None

    def parts(self, start_ms: int, end_ms: int) -> list[tuple[int, int]]:
        """The slots that an interval overlaps, each with the length of the overlap."""
        start_ms, end_ms = max(start_ms, self.start_ms), min(end_ms, self.end_ms)
        if start_ms >= end_ms:
            return []
        first = bisect_right(self.edges, start_ms)
        if end_ms <= self.edges[first]:
            return [(first - 1, end_ms - start_ms)]
        bounds = [start_ms, *self.edges[first : bisect_left(self.edges, end_ms, first)], end_ms]
        return [(slot, end - start) for slot, (start, end) in enumerate(pairwise(bounds), first - 1)]

    def edges_within(self, span: range) -> list[int]:
        """The edges that divide a span."""
        return self.edges[bisect_right(self.edges, span.start) : bisect_left(self.edges, span.stop)]
