"""Finds the earlier time with which a period or a range is compared. Pure. Times are in milliseconds.

Times move on the local clock, so 10:00 is compared with 10:00 across a clock change. A period that is still running is
compared with as much of the earlier one.
"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from datetime import date, time, timedelta
from itertools import pairwise
from typing import NamedTuple

from headworks.history.files.file_names import DAY_MS
from headworks.history.reports.periods import Calendar
from headworks.model.history.reports import SHIFT, TOTAL, Lag, period_minutes

YEAR_OF_WEEKS_DAYS = 364  # weeks and shifts keep their weekday
SHIFT_LOOKBACK_MS = 35 * DAY_MS  # for a shift that is worked only on some days


class Counterpart(NamedTuple):
    """An earlier period or range, which counts until `cut_ms`."""

    start_ms: int
    end_ms: int
    cut_ms: int


class _Move(NamedTuple):
    """Back in time, by one of these."""

    months: int = 0
    days: int = 0
    length_ms: int = 0


class Comparison:
    """`starts` has the boundaries of a report's periods."""

    def __init__(self, lag: Lag, per: str, calendar: Calendar, starts: Sequence[int], now_ms: int) -> None:
        self._lag, self._per, self._calendar, self._starts, self._now_ms = lag, per, calendar, starts, now_ms

    def of_range(self) -> Counterpart | None:
        """The counterpart of all periods together. That of March is February, although it has fewer days."""
        if self._per != TOTAL and len(self._starts) == 2:
            return self.of_periods().get(self._starts[0])
        span = range(self._starts[0], self._starts[-1])
        move = self._move_for(span)
        return self._counterpart(span, self._moved(span.start, move), self._moved(span.stop, move), move)

    def is_uneven(self, earlier: Counterpart) -> bool:
        """Whether only a leap day makes the range differ from its counterpart. Whole months are expected to differ."""
        first, last = self._calendar.local(self._starts[0]), self._calendar.local(self._starts[-1])
        difference_ms = earlier.end_ms - earlier.start_ms - (self._starts[-1] - self._starts[0])
        return self._lag == "previous_year" and not first.day == last.day == 1 and abs(difference_ms) > DAY_MS // 2

    def of_periods(self) -> dict[int, Counterpart | None]:
        """The counterpart of each period, by its start. 29 February has none in the previous year."""
        if self._per == TOTAL:
            return {self._starts[0]: self.of_range()}
        periods = [range(start_ms, end_ms) for start_ms, end_ms in pairwise(self._starts)]
        if self._lag == "previous_year":
            return self._a_year_before(periods)
        if self._per == SHIFT:
            return self._previous_shifts(periods)
        earlier = [self._calendar.previous(self._per, self._starts[0]), *periods[:-1]]
        return {
            period.start: self._counterpart(period, before.start, before.stop, self._move_for(period))
            for period, before in zip(periods, earlier, strict=True)
        }

    def _a_year_before(self, periods: Sequence[range]) -> dict[int, Counterpart | None]:
        calendar, move = self._calendar, self._move_for(periods[0])
        around = range(self._moved(periods[0].start, move), self._moved(periods[-1].stop, move) + DAY_MS)
        starts = calendar.starts(self._per, around)
        names = {}
        if self._per == SHIFT:
            names = calendar.shift_names(around) | calendar.shift_names(range(periods[0].start, periods[-1].stop))
        counterparts = dict[int, Counterpart | None]()
        for period in periods:
            moved_ms = self._moved(period.start, move)
            index = bisect_right(starts, moved_ms)
            start_ms, end_ms = starts[index - 1 : index + 1]
            own, other = calendar.local(period.start), calendar.local(moved_ms)
            exists = not move.months or own.day == other.day
            if period_minutes(self._per):
                exists &= own.time() == other.time()  # the clock skipped it
            if self._per == SHIFT:
                exists &= self._shift_of(period, names) == self._shift_of(range(start_ms, end_ms), names)
            counterparts[period.start] = self._counterpart(period, start_ms, end_ms, move) if exists else None
        return counterparts

    def _previous_shifts(self, periods: Sequence[range]) -> dict[int, Counterpart | None]:
        """Shifts can differ in length, so each is compared with the previous one with its name and hours."""
        calendar, first_ms = self._calendar, periods[0].start
        starts = [*calendar.starts(SHIFT, range(first_ms - SHIFT_LOOKBACK_MS, first_ms))[:-1], *self._starts]
        names = calendar.shift_names(range(starts[0], starts[-1]))
        latest, counterparts = dict[object, range](), dict[int, Counterpart | None]()
        for period in (range(start_ms, end_ms) for start_ms, end_ms in pairwise(starts)):
            shift = self._shift_of(period, names)
            before = latest.get(shift)
            latest[shift] = period
            if before and period.start >= first_ms:
                move = _Move(length_ms=period.start - before.start)
                counterparts[period.start] = self._counterpart(period, before.start, before.stop, move)
        return counterparts

    def _shift_of(self, period: range, names: Mapping[int, str]) -> tuple[str | None, time, time]:
        start, end = self._calendar.local(period.start), self._calendar.local(period.stop)
        return names.get(period.start), start.time(), end.time()

    def _counterpart(self, span: range, start_ms: int, end_ms: int, move: _Move) -> Counterpart | None:
        cut_ms = min(self._moved(self._now_ms, move), end_ms) if self._now_ms < span.stop else end_ms
        return Counterpart(start_ms, end_ms, cut_ms) if 0 < start_ms < cut_ms else None

    def _move_for(self, span: range) -> _Move:
        if self._lag == "previous_year":
            return _Move(days=YEAR_OF_WEEKS_DAYS) if self._per in ("week", SHIFT) else _Move(months=12)
        first, last = self._calendar.local(span.start), self._calendar.local(span.stop)
        days = (last.date() - first.date()).days
        if first.time() == last.time() and days:
            is_whole_months = first.day == last.day == 1 and self._per != "week"
            months = 12 * (last.year - first.year) + last.month - first.month
            return _Move(months=months) if is_whole_months else _Move(days=days)
        if self._per == SHIFT:
            return _Move(days=days + (last.time() > first.time()))
        return _Move(length_ms=len(span))

    def _moved(self, time_ms: int, move: _Move) -> int:
        """A day that the earlier month lacks becomes the end of that month."""
        if move.length_ms:
            return time_ms - move.length_ms
        moment = self._calendar.local(time_ms)
        year, month = divmod(12 * moment.year + moment.month - 1 - move.months, 12)
        day = date(year, month + 1, 1) + timedelta(moment.day - 1)
        if day.day != moment.day:
            return self._calendar.instant(day.replace(day=1), self._calendar.day_starts_minute)
        day -= timedelta(move.days)
        return round(moment.replace(year=day.year, month=day.month, day=day.day).timestamp() * 1000)
