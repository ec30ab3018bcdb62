"""Calendars, day rules, blackouts and windows as values, and the parsers for their configuration syntax.

A calendar is a weekly pattern with added and removed dates. Calendars are closed under union (`|`), intersection (`&`)
and difference (`-`). So "Monday to Friday without bank holidays, plus the Saturday before Christmas" is an ordinary
value, and a membership test takes constant time.

The parsers read weekdays (`Mo-Fr, Su`), times (`06:30`) and lists of dates. They raise ValueError with a message that
shows the valid syntax. Read next: schedules/day_rules.py (roll rules) and schedules/windows.py.
"""

import re
from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime, timedelta
from itertools import batched
from typing import Literal

import msgspec

from headworks.foundation.regexes import regex
from headworks.schedules.cron_expression import weekday_mask

Roll = Literal["none", "next", "previous", "nearest"]

DATES_MAX = 40_000  # per list: about a century
_TIME = r"\d{1,2}:\d\d(?::\d\d)?"
_MOMENT = rf"(\d{{4}}-\d\d-\d\d(?:[T ]{_TIME})?)"
_INTERVAL = regex(rf"{_MOMENT}(?:\.\.{_MOMENT})?(?:\s+(.*))?", re.ASCII)
_RANGE_SEPARATOR = r"\s*(?:\.\.\.?|[-–—…/]|(?:to|until|till)\b)\s*"  # the accepted separators in a range
_RANGE = regex(rf"{_MOMENT}{_RANGE_SEPARATOR}(?=\d{{4}}-\d\d-\d\d)")
_ONE_DAY = regex(rf"(\d{{4}}-\d\d-\d\d)([T ]{_TIME}){_RANGE_SEPARATOR}({_TIME})")  # 2026-12-27 20:00..22:00
_COLUMN = regex(r"^(\S{10}(?:\.\.\S{10})?)\s*[,;](?!\s*\d{4}-)")
_OTHER_DATE = regex(
    r"(?<!\d)(?:(?P<year>\d{4})(?P<mark>[-/.])(?P<month>\d\d?)(?P=mark)(?P<day>\d\d?)"
    r"|(?P<day2>\d\d?)(?P<sign>[./-])(?P<month2>\d\d?)(?P=sign)(?P<year2>\d{4}))(?!\d)"
)
_DATES = regex(rf"(?:\d+([./-])\d+\1\d+(?!\d)|[T ]{_TIME}|{_RANGE_SEPARATOR})+")  # the dates at the start of a line
_PLAIN_DATE = regex(r"\d{4}-\d\d-\d\d(?!\d)")
# After a date, these indicate another date or a time rather than a description.
_AMBIGUOUS = regex(rf"\.\.|[-–—,;]?\s*\d{{4}}-\d\d-\d\d|{_TIME}\s*(?:\.\.|[-–—])")


class Calendar(msgspec.Struct, frozen=True, cache_hash=True):
    """A set of dates: those whose weekday is in `weekdays` (bit 0 is Sunday), with `added` and without `removed`."""

    weekdays: int = 0
    added: frozenset[date] = frozenset()
    removed: frozenset[date] = frozenset()

    def __contains__(self, day: date) -> bool:
        return day in self.added or (self.weekdays >> day.isoweekday() % 7 & 1 == 1 and day not in self.removed)

    def __or__(self, other: Calendar) -> Calendar:
        return self._combine(other, lambda mine, theirs: mine or theirs, self.weekdays | other.weekdays)

    def __and__(self, other: Calendar) -> Calendar:
        return self._combine(other, lambda mine, theirs: mine and theirs, self.weekdays & other.weekdays)

    def __sub__(self, other: Calendar) -> Calendar:
        return self._combine(other, lambda mine, theirs: mine and not theirs, self.weekdays & ~other.weekdays)

    def _combine(self, other: Calendar, holds: Callable[[bool, bool], bool], weekdays: int) -> Calendar:
        """Combine two calendars with the Boolean operator `holds`. Only their exceptions need to be evaluated."""
        pattern = Calendar(weekdays)
        differing = {
            day for day in self.exceptions | other.exceptions if holds(day in self, day in other) != (day in pattern)
        }
        return Calendar(
            weekdays,
            frozenset(d for d in differing if d not in pattern),
            frozenset(d for d in differing if d in pattern),
        )

    def has_day_from(self, day: date) -> bool:
        """Whether the set contains `day` or any later date."""
        return self.weekdays != 0 or any(added >= day for added in self.added)

    @property
    def exceptions(self) -> frozenset[date]:
        """The dates that may differ from the weekly pattern."""
        return self.added | self.removed


def combined(combine: Callable[[Calendar, Calendar], Calendar], parts: Iterable[Calendar]) -> Calendar | None:
    """Reduce calendars with `|` or `&`; None if there are none.

    They are combined pairwise, because a sequential fold would take quadratic time for a long list.
    """
    remaining = list(parts)
    while len(remaining) > 1:
        remaining = [combine(*pair) if len(pair) == 2 else pair[0] for pair in batched(remaining, 2)]
    return remaining[0] if remaining else None


EVERY_DAY = Calendar(0b1111111)
NO_DAY = Calendar()


class DayRule(msgspec.Struct, frozen=True, cache_hash=True):
    """Determines the days on which a schedule fires (schedules/day_rules.py).

    Days of `run` that are not in `exclude` are *open*. A firing on a closed day is dropped or moved according to
    `roll`, and then shifted by `offset` open days. `nth` keeps only the n-th open days of a month; negative numbers
    count from its end.
    """

    run: Calendar = EVERY_DAY
    exclude: Calendar = NO_DAY
    roll: Roll = "none"
    offset: int = 0
    nth: tuple[int, ...] = ()
    excluded_by: str = ""  # the source text of `exclude`, for messages


class Blackout(msgspec.Struct, frozen=True):
    """An interval in which nothing starts, in wall times (seconds since 1970 on the zone's clock). Excludes `until`."""

    start: int
    until: int
    name: str = ""

    def __str__(self) -> str:
        """The notation of the configuration: `2026-12-24 18:00..2027-01-02 06:00 year's end`."""
        start, until = (datetime.fromtimestamp(wall, UTC) for wall in (self.start, self.until))
        return f"{start:%Y-%m-%d %H:%M}..{until:%Y-%m-%d %H:%M} {self.name}".rstrip()


class Window(msgspec.Struct, frozen=True, cache_hash=True):
    """The hours in which a service should run. Times are seconds after midnight in `zone`.

    On each of `days`, it opens at every `start` and closes at the next `stop`, which may fall on the following day. The
    service is restarted at each `restart` time within the window.
    """

    days: Calendar = EVERY_DAY
    start: tuple[int, ...] = (0,)
    stop: tuple[int, ...] = (86_400,)
    restart: tuple[int, ...] = ()
    zone: str = "UTC"


def weekdays(text: str) -> Calendar:
    """Parse a weekly pattern such as `Mo-Fr`, `Mo, We, Fr` or `1-5`, separated by commas, spaces or both."""
    return Calendar(weekday_mask(",".join(text.replace(",", " ").split())))


def dates(lines: str | Iterable[str]) -> Calendar:
    """Parse a list whose lines each begin with `2026-12-25` or `2026-12-24..2027-01-01`.

    A range may also use ` - ` or `to`. The rest of a line, and anything after `#`, is a comment.
    """
    days: set[date] = set()
    for number, line in enumerate(lines.splitlines() if isinstance(lines, str) else lines, 1):
        words = _as_range(line).split(maxsplit=1)
        if not words:
            continue
        first, _, last = words[0].partition("..")
        if len(words) == 2 and _AMBIGUOUS.match(words[1]):
            raise ValueError(
                f"cannot read line {number} of the dates: '{' '.join(words)}' is ambiguous; write a range as "
                "2026-12-24..2027-01-01, and list other dates separately"
            )
        low, high = _parse_date(first, number), _parse_date(last or first, number)
        if high < low:
            raise ValueError(f"cannot read line {number} of the dates: '{words[0]}' ends before it begins")
        if len(days) + (high - low).days >= DATES_MAX:
            raise ValueError(
                f"cannot read the dates: line {number} exceeds the limit of {DATES_MAX} dates; use weekdays for a "
                "recurring pattern"
            )
        days.update(low + timedelta(days=n) for n in range((high - low).days + 1))
    return Calendar(added=frozenset(days))


def begins_with_date(text: str) -> bool:
    """Whether a string denotes dates, as opposed to weekdays (`1-5`) or a name."""
    return re.match(r"\d{4}|\d\d?([./-])\d\d?\1\d{4}", text) is not None


def _as_range(line: str) -> str:
    """Normalise a line to ISO dates and `..` ranges, without comments or CSV syntax (`"25.12.2026";"Christmas"`)."""
    text = line.partition("#")[0].strip().replace('"', "")
    if not _PLAIN_DATE.match(text) and (head := _DATES.match(text)):
        text = _OTHER_DATE.sub(_to_iso, head[0]) + text[head.end() :]
    text = _ONE_DAY.sub(r"\1\2..\1 \3", _RANGE.sub(r"\1..", text, count=1), count=1)
    return _COLUMN.sub(r"\1 ", text, count=1)


def _to_iso(match: re.Match[str]) -> str:
    """Convert `25.12.2026`, `2026/12/25` or `12/25/2026` to ISO format. Ambiguous dates are left unchanged."""
    year, month, day = (int(match[part] or match[f"{part}2"]) for part in ("year", "month", "day"))
    if match["sign"] in ("/", "-") and month > 12:
        month, day = day, month
    elif match["sign"] in ("/", "-") and day <= 12 and month != day:
        return match[0]
    try:
        return date(year, month, day).isoformat()
    except ValueError:
        return match[0]


def _parse_date(word: str, line: int) -> date:
    try:
        if len(word) == 10:
            return date.fromisoformat(word)
    except ValueError:
        pass
    raise ValueError(f"cannot read line {line} of the dates: '{word}' is not a date; write it as 2026-12-25")


def time_of_day(text: str) -> int:
    """Parse `06:30`, `6:30` or `22:15:30` into seconds after midnight. `24:00` is the end of the day."""
    parts = text.strip().split(":")
    if 2 <= len(parts) <= 3 and all(part.isascii() and part.isdigit() and len(part) <= 2 for part in parts):
        hour, minute, second = (int(part) for part in (*parts, "0")[:3])
        if (hour < 24 and minute < 60 and second < 60) or (hour, minute, second) == (24, 0, 0):
            return hour * 3600 + minute * 60 + second
    raise ValueError(f"cannot read the time '{text}': use HH:MM, from 00:00 to 24:00")


def wall_time(text: str) -> int:
    """Parse `2026-12-24T18:00`, `2026-12-24 18:00` or `2026-12-24` into a wall time (seconds since 1970)."""
    day, _, time = text.strip().replace("T", " ").partition(" ")
    try:
        if len(day) == 10:
            return (date.fromisoformat(day) - date(1970, 1, 1)).days * 86_400 + (time_of_day(time) if time else 0)
    except ValueError:
        pass
    raise ValueError(f"cannot read '{text}': write a date, or a date and a time as in 2026-12-24 18:00")


def blackouts(lines: str) -> tuple[Blackout, ...]:
    """Parse a list with one interval per line: `2026-12-24 18:00..2027-01-02 06:00 year's end`.

    At either end, a date without a time includes the whole day. The rest of the line is the blackout's name.
    """
    periods = []
    for number, line in enumerate(lines.splitlines(), 1):
        text = _as_range(line)
        if not text:
            continue
        match = _INTERVAL.fullmatch(text)
        if match is None or (match[2] is None and ":" in match[1]):
            raise ValueError(
                f"cannot read line {number} of the periods: '{text}' needs a start and an end; write it as 2026-12-24 "
                "18:00..2027-01-02 06:00"
            )
        if match[3] and _AMBIGUOUS.match(match[3]):
            raise ValueError(
                f"cannot read line {number} of the periods: '{text}' is ambiguous; write it as 2026-12-24 "
                "18:00..2027-01-02 06:00, with both dates"
            )
        last = match[2] or match[1]
        try:
            start, until = wall_time(match[1]), wall_time(last) + (0 if ":" in last else 86_400)
        except ValueError:
            raise ValueError(
                f"cannot read line {number} of the periods: '{text}' contains an invalid date or time"
            ) from None
        if until <= start:
            raise ValueError(f"cannot read line {number} of the periods: '{text}' ends before it begins")
        periods.append(Blackout(start, until, match[3] or ""))
    return tuple(periods)
