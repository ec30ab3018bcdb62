"""Day rules: business days, roll rules, the n-th business day, blackouts, and the preview of a schedule.

A schedule with a day rule is a cron table with different days. `CalendarTable.days_in` returns the days on which the
table's days land after rolling and shifting, so schedules/cron_times.py works with it unchanged. A firing is identified
by its instant, so five closed days that roll onto one open day cause one set of firings there, not five.

`preview` lists upcoming firings, including suppressed ones with the reason.
"""

from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from functools import lru_cache
from heapq import merge

from msgspec import Struct

from headworks.schedules.calendar import Blackout, Calendar, DayRule, Roll
from headworks.schedules.clock_change import CRON_RULE, ClockChange
from headworks.schedules.cron_expression import YEAR_MIN, CronTable, month_length
from headworks.schedules.cron_times import instants, lost_times, next_instant
from headworks.schedules.zones import DAY_S, offset_at

SHIFT_DAYS_MAX = 59  # the furthest that a firing can move: the shortest two consecutive months

_EPOCH = date(1970, 1, 1)
_ONE_DAY = timedelta(days=1)


def roll_day(calendar: Calendar, day: date, roll: Roll) -> date | None:
    """The open day to which `day` rolls, or itself if it is open. A tie goes to the later day."""
    if day in calendar:
        return day
    if roll == "none":
        return None
    for distance in range(1, SHIFT_DAYS_MAX + 1):
        delta = timedelta(days=distance)
        if roll != "previous" and day + delta in calendar:
            return day + delta
        if roll != "next" and day - delta in calendar:
            return day - delta
    return None


def offset_day(calendar: Calendar, day: date, count: int) -> date | None:
    """The day that lies `count` open days after `day` (before it, when negative)."""
    if abs(count) > calendar.weekdays.bit_count() * (SHIFT_DAYS_MAX // 7 + 1) + len(calendar.added):
        return None  # there cannot be that many open days within reach
    step = _ONE_DAY if count > 0 else -_ONE_DAY
    remaining, target = abs(count), day
    while remaining:
        target += step
        if abs(target - day).days > SHIFT_DAYS_MAX:
            return None
        remaining -= target in calendar
    return target


@lru_cache(maxsize=4096)
def nth_day(calendar: Calendar, year: int, month: int, number: int) -> date | None:
    """The n-th open day of a month, where -1 is the last. None if it has fewer."""
    days = [day for n in range(month_length(year, month)) if (day := date(year, month, n + 1)) in calendar]
    index = number - 1 if number > 0 else number
    return days[index] if number and -len(days) <= index < len(days) else None


def rolled(rule: DayRule, day: date) -> date | None:
    """The day to which a rule moves a firing on `day`; None if the firing is dropped."""
    calendar = _open_days(rule)
    if rule.nth and not any(nth_day(calendar, day.year, day.month, number) == day for number in rule.nth):
        return None
    target = roll_day(calendar, day, rule.roll)
    if target is not None and rule.offset:
        target = offset_day(calendar, target, rule.offset)
    return target if target is not None and abs(target - day).days <= SHIFT_DAYS_MAX else None


@lru_cache(maxsize=1024)
def _open_days(rule: DayRule) -> Calendar:
    return rule.run - rule.exclude


class CalendarTable(Struct, frozen=True):
    """A cron table with a day rule applied. Implements `WallTimes` of schedules/cron_times.py."""

    table: CronTable
    rule: DayRule
    seconds: int
    minutes: int
    hours: int
    years: int
    elapsed: bool

    def days_in(self, year: int, month: int) -> int:
        """The days of a month on which firings happen, as a mask (bit 1 = the 1st)."""
        return _rolled_days(self.table, self.rule, year, month)


@lru_cache(maxsize=4096)
def under_rule(table: CronTable, rule: DayRule) -> CalendarTable:
    """The table with its days moved by a rule."""
    return CalendarTable(
        table, rule, table.seconds, table.minutes, table.hours, _years(table, _open_days(rule)), table.elapsed
    )


def _years(table: CronTable, calendar: Calendar) -> int:
    """A mask whose highest bit is the last year with a possible firing; 0 if there is no such limit."""
    ends = [table.years.bit_length() + 1] if table.years else []  # 31 December may roll into the next year
    if not calendar.weekdays:
        ends.append(max((day.year for day in calendar.added), default=YEAR_MIN) - YEAR_MIN + 1)
    return 1 << min(ends) - 1 if ends else 0


@lru_cache(maxsize=16_384)
def _rolled_days(table: CronTable, rule: DayRule, year: int, month: int) -> int:
    moves = rule.roll != "none" or rule.offset != 0
    mask = 0
    for month_offset in (-2, -1, 0, 1, 2) if moves else (0,):
        source_year, index = divmod(year * 12 + month - 1 + month_offset, 12)
        days = table.days_in(source_year, index + 1)
        while days:
            number = (days & -days).bit_length() - 1
            days &= days - 1
            day = rolled(rule, date(source_year, index + 1, number))
            if day is not None and (day.year, day.month) == (year, month):
                mask |= 1 << day.day
    return mask


def blackout_at(blackouts: Sequence[Blackout], zone: str, at: float) -> Blackout | None:
    """The first blackout that covers an instant."""
    wall = at + offset_at(zone, at)
    return next((blackout for blackout in blackouts if blackout.start <= wall < blackout.until), None)


class Firing(Struct, frozen=True):
    """A nominal instant of a schedule. `suppressed` is the reason if it does not fire."""

    at: float
    suppressed: str = ""


class Schedule(Struct, frozen=True):
    """Everything that determines when a schedule fires."""

    table: CronTable
    zone: str = "UTC"
    policy: ClockChange = CRON_RULE
    rule: DayRule | None = None
    blackouts: tuple[Blackout, ...] = ()

    def next_at(self, after: float) -> float | None:
        """The next firing that is not suppressed."""
        table = under_rule(self.table, self.rule) if self.rule else self.table
        at = next_instant(table, self.zone, after, self.policy)
        while at is not None and (blackout := blackout_at(self.blackouts, self.zone, at)):
            at = next_instant(table, self.zone, max(at, blackout_end(blackout, self.zone, at) - 1), self.policy)
        return at


def blackout_end(blackout: Blackout, zone: str, at: float) -> float:
    """A lower bound for the instant at which a blackout ends, allowing for one clock change."""
    return blackout.until - max(offset_at(zone, at), offset_at(zone, blackout.until - offset_at(zone, at)))


def preview(schedule: Schedule, after: float, until: float) -> Iterator[Firing]:
    """The firings within (after, until], including those suppressed by a day rule, blackout or clock change."""
    table = under_rule(schedule.table, schedule.rule) if schedule.rule else schedule.table
    query = (schedule.zone, after, until, schedule.policy)
    planned = [
        ((at, 0, "") for at in instants(table, *query)),
        ((at, 1, reason) for at, reason in lost_times(table, *query)),
    ]
    if schedule.rule:
        planned += [
            ((at, 2, "") for at in instants(schedule.table, *query)),
            ((at, 2, reason) for at, reason in lost_times(schedule.table, *query)),
        ]
    last = None
    for at, source, reason in merge(*planned):
        if at == last:
            continue  # already reported by a source with higher priority
        last = at
        if source == 0:
            blackout = blackout_at(schedule.blackouts, schedule.zone, at) if schedule.blackouts else None
            yield Firing(at, f"blackout {blackout.name}".rstrip() if blackout else "")
        else:
            yield Firing(at, (_reason(schedule, at) if source == 2 else "") or reason)


def _reason(schedule: Schedule, at: float) -> str:
    """Why the day rule suppresses a nominal instant; empty if it does not."""
    assert schedule.rule is not None
    day = _EPOCH + timedelta(days=(at + offset_at(schedule.zone, at)) // DAY_S)
    target = rolled(schedule.rule, day)
    if target is not None:
        return f"moved from {day} to {target}" if target != day else ""
    if day in schedule.rule.exclude and schedule.rule.excluded_by:
        return f"{day} is excluded by `except: {schedule.rule.excluded_by}`"
    return f"{day} is not a scheduled day"
