"""The occurrences of a cron table: the next, the previous, all within a range, and their number.

A table (schedules/cron_expression.py) matches wall times. schedules/zones.py divides time into spans with a constant
UTC offset, with the schedule's policy for clock changes already applied. So each function here searches the wall times
of one span after another. The default policy is that of Debian's cron. A job with a fixed hour and minute runs once a
day regardless of clock changes: at the first valid instant after a gap, and at the first occurrence in a fold. A job
whose hour or minute begins with `*` follows elapsed time, and is neither skipped nor doubled.

Ranges are `(after, until]`, so the end of one, a schedule's cursor, is the start of the next.
"""

from collections.abc import Iterator
from datetime import UTC, date, datetime
from functools import lru_cache
from math import ceil, floor, inf
from typing import NamedTuple, Protocol

from headworks.schedules.clock_change import CRON_RULE, ClockChange
from headworks.schedules.cron_expression import YEAR_MIN, month_length
from headworks.schedules.zones import BLOCK_BITS, DAY_S, Transition, spans, transitions

_EPOCH = date(1970, 1, 1).toordinal()
_EACH_HOUR = (1 << 24) - 1
_BLOCKS_MAX = (44 * 366 * DAY_S >> BLOCK_BITS) + 1  # 29 February on a Monday is at most 40 years away


class WallTimes(Protocol):
    """The masks that this module needs of a table. Implemented by `CronTable` and `day_rules.CalendarTable`."""

    @property
    def seconds(self) -> int: ...
    @property
    def minutes(self) -> int: ...
    @property
    def hours(self) -> int: ...
    @property
    def years(self) -> int: ...
    @property
    def elapsed(self) -> bool: ...
    def days_in(self, year: int, month: int) -> int:
        """The matching days of a month (bit 1 = the 1st)."""
        ...


def next_instant(table: WallTimes, zone: str, after: float, policy: ClockChange = CRON_RULE) -> float | None:
    """The first instant later than `after`, or None if there is none."""
    at = floor(after) + 1
    gap, fold = policy.resolved(table.elapsed)
    block = at >> BLOCK_BITS
    for number in range(block, _last_block(table, block) + 1):
        for first, low, high, offset in spans(zone, number, gap, fold):
            if offset is None:
                if first >= at and _first_wall(table, low, high) is not None:
                    return float(first)
            elif high - offset > at:
                wall = _first_wall(table, low if first >= at else at + offset, high)
                if wall is not None:
                    return float(wall - offset)
    return None


def previous_instant(table: WallTimes, zone: str, before: float, policy: ClockChange = CRON_RULE) -> float | None:
    """The last instant earlier than `before`, or None when there was none within 44 years, or since 1970."""
    at = ceil(before) - 1
    gap, fold = policy.resolved(table.elapsed)
    block = at >> BLOCK_BITS
    for number in range(block, max(block - _BLOCKS_MAX, 0) - 1, -1):
        for first, low, high, offset in reversed(spans(zone, number, gap, fold)):
            if first > at:
                continue
            if offset is None:
                if _first_wall(table, low, high) is not None:
                    return float(first)
            else:
                wall = _last_wall(table, low, min(high, at + offset + 1))
                if wall is not None:
                    return float(wall - offset)
    return None


def instants(
    table: WallTimes, zone: str, after: float, until: float, policy: ClockChange = CRON_RULE
) -> Iterator[float]:
    """All instants within (after, until], in order, each once. An infinite `until` means the next 44 years."""
    start = floor(after) + 1
    block = start >> BLOCK_BITS
    end = (_last_block(table, block) + 1) << BLOCK_BITS if until == inf else floor(until) + 1
    gap, fold = policy.resolved(table.elapsed)
    for number in range(block, (end - 1 >> BLOCK_BITS) + 1):
        for first, low, high, offset in spans(zone, number, gap, fold):
            if offset is None:
                if start <= first < end and _first_wall(table, low, high) is not None:
                    yield float(first)
            else:
                for wall in _wall_times(table, max(low, start + offset), min(high, end + offset)):
                    yield float(wall - offset)


def count(table: WallTimes, zone: str, after: float, until: float, policy: ClockChange = CRON_RULE) -> int:
    """The number of instants within (after, until], computed per month without enumerating them."""
    start, end = floor(after) + 1, floor(until) + 1
    gap, fold = policy.resolved(table.elapsed)
    total = 0
    for number in range(start >> BLOCK_BITS, (end >> BLOCK_BITS) + 1):
        for first, low, high, offset in spans(zone, number, gap, fold):
            if offset is None:
                total += start <= first < end and _first_wall(table, low, high) is not None
            else:
                total += _count_wall_times(table, max(low, start + offset), min(high, end + offset))
    return total


class LostTime(NamedTuple):
    """An occurrence that a clock change suppresses."""

    at: float
    why: str


def lost_times(
    table: WallTimes, zone: str, after: float, until: float, policy: ClockChange = CRON_RULE
) -> Iterator[LostTime]:
    """The occurrences that clock changes suppress within (after, until], in order.

    Skipped times that are not made up for are reported at the instant of the transition. Repeated times that run once
    are reported at the unused occurrence. None of them is among `instants`. An hourly schedule loses nothing to a
    skipped hour.
    """
    gap, fold = policy.resolved(table.elapsed)
    every_hour = policy.gap == "cron" and table.hours == _EACH_HOUR
    for transition in transitions(zone, after - DAY_S, until + DAY_S):  # no transition has effects beyond a day
        at, before, offset = transition
        if before < offset and gap == "skip" and not (every_hour and (offset - before) % 3600 == 0):
            is_lost = _first_wall(table, at + before, at + offset) is not None
            if is_lost and after < at <= until and _first_wall(table, at + offset, at + offset + 1) is None:
                yield LostTime(float(at), _change_text(transition))
        elif before > offset and fold != "both":
            other = offset if fold == "first" else before
            for wall in _wall_times(table, at + offset, at + before):
                if after < wall - other <= until:
                    yield LostTime(
                        float(wall - other), f"{_change_text(transition)}, and only the {fold} occurrence is used"
                    )


def _change_text(transition: Transition) -> str:
    """Describe a clock change."""
    old, new = (datetime.fromtimestamp(transition.at + offset, UTC) for offset in (transition.before, transition.after))
    form = "%H:%M" if old.date() == new.date() else "%Y-%m-%d %H:%M"
    return f"clocks go {'forward' if new > old else 'back'} from {old:{form}} to {new:{form}}"


def _last_block(table: WallTimes, block: int) -> int:
    if not table.years:
        return block + _BLOCKS_MAX
    days = date(YEAR_MIN + table.years.bit_length(), 1, 1).toordinal() - _EPOCH
    return (days + 1) * DAY_S >> BLOCK_BITS


def _first_wall(table: WallTimes, low: int, high: int) -> int | None:
    """The first matching wall time in [low, high)."""
    day, second = divmod(low, DAY_S)
    today = date.fromordinal(day + _EPOCH)
    year, month = today.year, today.month
    ahead = table.days_in(year, month) >> today.day
    if ahead & 1:
        time = _first_time(table, second)
        if time is not None:
            wall = day * DAY_S + time
            return wall if wall < high else None
    ahead >>= 1
    day += 1
    while not ahead:
        year, month = (year, month + 1) if month < 12 else (year + 1, 1)
        day = date(year, month, 1).toordinal() - _EPOCH
        if day * DAY_S >= high:
            return None
        ahead = table.days_in(year, month) >> 1
    day += (ahead & -ahead).bit_length() - 1
    wall = day * DAY_S + _first_time(table, 0)  # type: ignore[operator]  # each day has a first time
    return wall if wall < high else None


def _first_time(table: WallTimes, second: int) -> int | None:
    """The first matching second of the day that is not before `second`."""
    hour, rest = divmod(second, 3600)
    minute, second = divmod(rest, 60)
    if table.hours >> hour & 1:
        if table.minutes >> minute & 1:
            later = table.seconds >> second
            if later:
                return hour * 3600 + minute * 60 + second + (later & -later).bit_length() - 1
        later = table.minutes >> minute + 1
        if later:
            minute += (later & -later).bit_length()
            return hour * 3600 + minute * 60 + _lowest(table.seconds)
    later = table.hours >> hour + 1
    if later:
        hour += (later & -later).bit_length()
        return hour * 3600 + _lowest(table.minutes) * 60 + _lowest(table.seconds)
    return None


def _lowest(mask: int) -> int:
    return (mask & -mask).bit_length() - 1


def _wall_times(table: WallTimes, low: int, high: int) -> Iterator[int]:
    """All matching wall times in [low, high), day by day."""
    marks = _marks(table.minutes, table.seconds)
    wall = _first_wall(table, low, high) if low < high else None
    while wall is not None:
        hour = wall - wall % 3600
        next_day = wall - wall % DAY_S + DAY_S
        hours = table.hours >> hour % DAY_S // 3600
        while hours:
            if hours & 1:
                for mark in marks:
                    candidate = hour + mark
                    if candidate >= high:
                        return
                    if candidate >= wall:
                        yield candidate
            hours >>= 1
            hour += 3600
        wall = _first_wall(table, next_day, high) if next_day < high else None


@lru_cache(maxsize=1024)
def _marks(minutes: int, seconds: int) -> tuple[int, ...]:
    """The matching seconds of an hour."""
    matching = [second for second in range(60) if seconds >> second & 1]
    return tuple(60 * minute + second for minute in range(60) if minutes >> minute & 1 for second in matching)


def _last_wall(table: WallTimes, low: int, high: int) -> int | None:
    """The last matching wall time in [low, high)."""
    day, second = divmod(high - 1, DAY_S)
    today = date.fromordinal(day + _EPOCH)
    year, month = today.year, today.month
    behind = table.days_in(year, month) & (1 << today.day + 1) - 1
    if behind >> today.day:
        time = _last_time(table, second)
        if time is not None:
            wall = day * DAY_S + time
            return wall if wall >= low else None
        behind ^= 1 << today.day
    start = day - today.day  # the day before the 1st
    while not behind:
        if (start + 1) * DAY_S <= low:
            return None
        year, month = (year, month - 1) if month > 1 else (year - 1, 12)
        start -= month_length(year, month)
        behind = table.days_in(year, month)
    time = _last_time(table, DAY_S - 1)
    assert time is not None
    wall = (start + behind.bit_length() - 1) * DAY_S + time
    return wall if wall >= low else None


def _last_time(table: WallTimes, second: int) -> int | None:
    """The last matching second of the day that is not after `second`."""
    hour, rest = divmod(second, 3600)
    minute, second = divmod(rest, 60)
    if table.hours >> hour & 1:
        if table.minutes >> minute & 1 and (earlier := table.seconds & (2 << second) - 1):
            return hour * 3600 + minute * 60 + earlier.bit_length() - 1
        if earlier := table.minutes & (1 << minute) - 1:
            return hour * 3600 + (earlier.bit_length() - 1) * 60 + table.seconds.bit_length() - 1
    if earlier := table.hours & (1 << hour) - 1:
        return (
            (earlier.bit_length() - 1) * 3600 + (table.minutes.bit_length() - 1) * 60 + table.seconds.bit_length() - 1
        )
    return None


def _count_wall_times(table: WallTimes, low: int, high: int) -> int:
    """The number of matching wall times in [low, high)."""
    if low >= high:
        return 0
    (first, start), (last, end) = divmod(low, DAY_S), divmod(high, DAY_S)
    inner = _count_days(table, first, last) * _times_before(table, DAY_S)
    return (
        inner
        - _count_days(table, first, first + 1) * _times_before(table, start)
        + _count_days(table, last, last + 1) * _times_before(table, end)
    )


def _count_days(table: WallTimes, first: int, last: int) -> int:
    """The number of matching days in [first, last), given as days since 1970."""
    total, day = 0, first
    while day < last:
        today = date.fromordinal(day + _EPOCH)
        length = month_length(today.year, today.month) - today.day + 1
        ahead = table.days_in(today.year, today.month) >> today.day
        total += (ahead & (1 << min(length, last - day)) - 1).bit_count()
        day += length
    return total


def _times_before(table: WallTimes, second: int) -> int:
    """The number of matching times in a day before `second`."""
    hour, rest = divmod(second, 3600)
    minute, second = divmod(rest, 60)
    minutes, seconds = table.minutes.bit_count(), table.seconds.bit_count()
    total = (table.hours & (1 << hour) - 1).bit_count() * minutes * seconds
    if table.hours >> hour & 1:
        total += (table.minutes & (1 << minute) - 1).bit_count() * seconds
        if table.minutes >> minute & 1:
            total += (table.seconds & (1 << second) - 1).bit_count()
    return total
