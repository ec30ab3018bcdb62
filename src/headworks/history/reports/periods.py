"""The boundaries of periods in a time zone, and the grid of cells of one request. Pure. Times are in milliseconds."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from copy import copy
from datetime import date, datetime, time, timedelta, tzinfo
from itertools import pairwise
from typing import NamedTuple

from headworks.errors import Refused
from headworks.history.reports.resolution import Resolution
from headworks.model.history.reports import DAY_MINUTES, SHIFT, TOTAL, PriceSpec, ShiftSpec, period_minutes

MINUTE_MS = 60_000
PERIODS_MAX = 200_000
IDLE_DAYS_MAX = 400  # since the last shift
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
        if per == SHIFT:
            starts = sorted(self.shift_names(span))
        else:
            days = self._days(span, 2 + _DAYS_MAX.get(per, 0))
            starts = sorted({start for day in days for start in self._starts_on(per, day)})
        return starts[bisect_right(starts, span.start) - 1 : bisect_left(starts, span.stop) + 1]

    def previous(self, per: str, now_ms: int) -> range:
        """The latest period that has ended. The time between shifts is not a shift."""
        if per == SHIFT and self.shifts[-1].is_rest and self.shifts[1:]:
            return self._previous_shift(now_ms)
        end_ms = self.starts(per, range(now_ms, now_ms + 1))[0]
        return range(self.starts(per, range(end_ms - 1, end_ms))[0], end_ms)

    def _previous_shift(self, now_ms: int) -> range:
        names = self.shift_names(range(now_ms - IDLE_DAYS_MAX * DAY_MINUTES * MINUTE_MS, now_ms))
        for start_ms, end_ms in reversed(list(pairwise(sorted(names)))):
            if end_ms <= now_ms and names[start_ms] != self.shifts[-1].name:
                return range(start_ms, end_ms)
        raise Refused(f"cannot find the last shift: none has ended in {IDLE_DAYS_MAX} days")

    def shift_names(self, span: range) -> dict[int, str]:
        """The shifts around a span, by their start."""
        return self.timetable(self.shifts, span, self.instant)

    def timetable(
        self, entries: Sequence[ShiftSpec], span: range, plain_start: Callable[[date, int], int] | None = None
    ) -> dict[int, str]:
        """The names of the shifts or bands around a span, by each time at which one begins or resumes.

        `plain_start` converts the times of the entries that are no windows. Shifts begin like the periods of a day.
        """
        days, start_of = list(self._days(span, 3)) if entries else [], plain_start or self._reached
        daily = {start_of(day, item.minute): item.name for day in days for item in entries if not item.length_minutes}
        layers = [(start_ms, end_ms, daily[start_ms]) for start_ms, end_ms in pairwise(sorted(daily))]
        layers += [
            (self._reached(day, item.minute), self._reached(day, item.minute + item.length_minutes), item.name)
            for item in reversed(entries)
            for day in days
            if item.length_minutes and day in item.days
        ]
        edges = sorted({edge for start_ms, end_ms, _ in layers for edge in (start_ms, end_ms)})
        top = dict[int, tuple[int, int, str]]()
        for layer in layers:
            top.update(dict.fromkeys(edges[bisect_left(edges, layer[0]) : bisect_left(edges, layer[1])], layer))
        return {edge: top[edge][2] for before, edge in pairwise(sorted(top)) if top[edge] != top[before]}

    def instant(self, day: date, minute: int) -> int:
        """A repeated time means its first occurrence, and a skipped one is postponed by the length of the gap."""
        moment = datetime.combine(day, time(), self.zone) + timedelta(minutes=minute)
        return round(moment.timestamp() * 1000)

    def _reached(self, day: date, minute: int) -> int:
        """When the clock first shows this time or a later one. A skipped 02:30 is reached at 03:00."""
        wall, time_ms = datetime.combine(day, time()) + timedelta(minutes=minute), self.instant(day, minute)
        while self.local(time_ms - MINUTE_MS).replace(tzinfo=None) >= wall:
            time_ms -= MINUTE_MS
        return time_ms

    def local(self, time_ms: int) -> datetime:
        """An instant in the zone."""
        return datetime.fromtimestamp(time_ms / 1000, self.zone)

    def clock(self, time_ms: int) -> str:
        """An instant as notes have it."""
        return f"{self.local(time_ms):%Y-%m-%d %H:%M}"

    def price_start(self, price: PriceSpec) -> int:
        """A dated price applies from the start of the report's day."""
        return max(0, self.instant(price.since, self.day_starts_minute)) if price.since else 0

    def _days(self, span: range, margin_days: int) -> Iterator[date]:
        first, last = (self.local(time_ms).toordinal() for time_ms in (span.start, span.stop))
        return map(date.fromordinal, range(first - margin_days, last + margin_days + 1))

    def _starts_on(self, per: str, day: date) -> Sequence[int]:
        first = self.day_starts_minute
        if (minutes := period_minutes(per)) is None:
            begins = {"day": True, "week": day.weekday() == 0, "month": day.day == 1, "year": day.day == day.month == 1}
            return [self.instant(day, first)] if begins[per] else []
        if 60 % minutes == 0:  # a repeated hour has periods of its own
            return range(self.instant(day, first), self.instant(day, first + DAY_MINUTES), minutes * MINUTE_MS)
        return [self.instant(day, minute) for minute in range(first, first + DAY_MINUTES, minutes)]


class Cell(NamedTuple):
    """A period, or the time of one shift or band in it. Only the grid of a cost has prices."""

    start_ms: int
    end_ms: int
    shift: str
    band: str = ""
    price: float | None = None


class Grid:
    """Divides a range into slots, each of which lies in one cell, and either within a gap or outside all gaps.

    `starts` has the boundaries of whole periods. The slots end at `now_ms`, and no slot crosses `changes_ms`.
    `shifts`, `bands` and `prices` are keyed by the times at which they begin.
    """

    def __init__(
        self,
        starts: Sequence[int],
        shifts: Mapping[int, str],
        gaps: Sequence[range],
        now_ms: int,
        changes_ms: Collection[int] = (),
        *,
        bands: Mapping[int, str] | None = None,
        prices: Mapping[int, float | None] | None = None,
    ) -> None:
        self.start_ms, self.end_ms = starts[0], min(starts[-1], now_ms)
        self.now_ms, self._starts = now_ms, starts
        self._shifts, self._bands, self._gaps, self._changes_ms = shifts, bands or {}, gaps, changes_ms
        gap_edges = (edge for gap in gaps for edge in (gap.start, gap.stop))
        edges = (*starts, *shifts, *self._bands, *(prices or ()), *gap_edges, *changes_ms)
        self.edges = sorted({self.start_ms, *(at for at in edges if self.start_ms < at < self.end_ms), self.end_ms})
        firsts, numbers = self.edges[:-1], dict[Cell, int]()
        parts = _values_at(shifts, firsts, ""), _values_at(self._bands, firsts, ""), _values_at(prices, firsts, None)
        self.cell_of = [  # by slot
            numbers.setdefault(Cell(*self.period_at(edge), shift, band, price), len(numbers))
            for edge, shift, band, price in zip(firsts, *parts, strict=True)
        ]
        self.cells = list(numbers)
        self.is_gap = [False] * len(self.cell_of)
        for gap in gaps:
            for slot, _ in self.parts(gap.start, gap.stop):
                self.is_gap[slot] = True
        self.resolution = Resolution(starts, [shifts, self._bands, prices or {}])
        self._gap_slots = [slot for slot, is_gap in enumerate(self.is_gap) if is_gap]

    def priced(self, prices: Mapping[int, float | None]) -> Grid:
        """The same cells, divided by price."""
        arguments = self._starts, self._shifts, self._gaps, self.now_ms, self._changes_ms
        return Grid(*arguments, bands=self._bands, prices=prices)

    def in_intervals(self, starts: Sequence[int]) -> Grid:
        """Has a cell for each interval, but keeps the periods, from whose start a new key is expected."""
        grid = Grid(starts, {}, self._gaps, self.now_ms, [*self._changes_ms, *self._starts])
        grid._starts = sorted({starts[0], *self._starts, starts[-1]})
        return grid

    def within(self, span: range) -> Grid | None:
        """The same slots and cells, but a range that is limited to a span between edges. None if that is empty."""
        grid = copy(self)
        grid.start_ms, grid.end_ms = max(self.start_ms, span.start), min(self.end_ms, span.stop)
        return grid if grid.start_ms < grid.end_ms else None

    def calm_until_ms(self, slot: int) -> int:
        """The start of the next gap, or else the end of the range."""
        index = bisect_right(self._gap_slots, slot)
        return min(self.end_ms, self.edges[self._gap_slots[index]]) if index < len(self._gap_slots) else self.end_ms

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

    def guessed_cells(self, start_ms: int, end_ms: int) -> set[int]:
        """The cells for which two readings are too far apart."""
        parts = self.resolution.guessed_parts(start_ms, end_ms)
        return {self.cell_of[slot] for part in parts for slot, _ in self.parts(*part)}

    def edges_within(self, span: range) -> list[int]:
        """The edges that divide a span."""
        return self.edges[bisect_right(self.edges, span.start) : bisect_left(self.edges, span.stop)]


def _values_at[T](by_start: Mapping[int, T] | None, times_ms: Sequence[int], default: T) -> list[T]:
    if not by_start:
        return [default] * len(times_ms)
    starts = sorted(by_start)
    return [by_start[starts[bisect_right(starts, time_ms) - 1]] for time_ms in times_ms]
