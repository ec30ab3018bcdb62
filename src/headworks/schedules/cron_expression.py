"""Parses cron expressions into a `CronTable`, independently of clocks and time zones.

A table is a set of wall-clock times, stored as bit masks (bit n is set if value n matches). That keeps a million
schedules small, and finding the next match takes a few shifts. The fields are:

    [second]  minute  hour  day  month  weekday  [year]        5 fields: no second; 7 fields: with a year

Each field is a list of `*`, `?`, `n` or `a-b`, each with an optional `/step`, and may use names (`Jan`, `Mo`, `Mon`).
`H` and `a~b` select one value by a stable hash of the caller's seed, so that a thousand hourly jobs do not start
together. The day also accepts `L` (last), `L-3`, `LW` (last workday) and `15W` (workday nearest to the 15th), and the
weekday `5#2` (second Friday) and `5L` (last Friday). If both day and weekday are restricted, either may match, as in
Vixie cron. A field that begins with `*` or `?` counts as unrestricted.

Errors are `ValueError`s that give the field, the token and the valid syntax. `schedules/cron_times.py` computes the
occurrences, and docs/programs/schedules.md has the full grammar with examples.
"""

import re
from datetime import date
from functools import lru_cache
from hashlib import blake2b
from typing import Literal, NoReturn

import msgspec
from msgspec import Struct

YEAR_MIN, YEAR_MAX = 1970, 2099

MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_UNSUPPORTED_MACROS = {
    "@reboot": "use the trigger 'on-start'",
    "@every": "use the trigger 'every'",
    "@at": "specify the date in the cron fields",
}


class NoSuchDate(ValueError):
    """The expression is valid but never matches, like 31 February."""


class Field(Struct, frozen=True, eq=False):
    """A cron field: its name in messages, its bounds, its named values and the highest value for `H`."""

    name: str
    low: int
    high: int
    names: dict[str, int]
    hash_high: int


MONTHS = {
    name: n
    for n, name in enumerate(["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"], 1)
}
WEEKDAYS = {name: n for n, name in enumerate(["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"])}
WEEKDAYS |= {name[:2]: n for name, n in WEEKDAYS.items()}

SECOND = Field("second", 0, 59, {}, 59)
MINUTE = Field("minute", 0, 59, {}, 59)
HOUR = Field("hour", 0, 23, {}, 23)
DAY = Field("day", 1, 31, {}, 28)  # H stays within the days that every month has
MONTH = Field("month", 1, 12, MONTHS, 12)
WEEKDAY = Field("weekday", 0, 7, WEEKDAYS, 6)
YEAR = Field("year", YEAR_MIN, YEAR_MAX, {}, YEAR_MAX)

_ANY_WEEKDAY = (1 << 7) - 1


class MonthDays(msgspec.Struct, frozen=True, cache_hash=True):
    """The days that depend on the month's length or on where its weekdays fall. All are bit masks."""

    from_end: int = 0  # bit n: n days before the last day (L = bit 0)
    nearest: int = 0  # bit d: the Monday to Friday nearest to day d, within the month (dW)
    last_workday: bool = False  # LW
    nth: int = 0  # bit 7 * (n - 1) + weekday: the n-th such weekday (d#n)
    last: int = 0  # bit weekday: the last such weekday (dL)


_NO_RULES = MonthDays()


class CronTable(msgspec.Struct, frozen=True):
    """A parsed expression: the set of wall-clock times that match. Weekday bit 0 is Sunday; year bit 0 is 1970."""

    expression: str
    seconds: int
    minutes: int
    hours: int
    days: int
    months: int
    weekdays: int
    years: int = 0  # 0: every year
    rules: MonthDays | None = None
    both: bool = True  # day and weekday must both match; otherwise either suffices
    elapsed: bool = False  # minute or hour begins with `*`: repeats by elapsed time (see ClockChange)

    def days_in(self, year: int, month: int) -> int:
        """The matching days of a month as a mask (bit 1 = the 1st)."""
        in_year = not self.years or (year >= YEAR_MIN and self.years >> year - YEAR_MIN & 1)
        if not (in_year and self.months >> month & 1):
            return 0
        length, first = _month(year, month)
        by_day, by_weekday = self.days, self.weekdays * _EACH_WEEK >> first << 1
        if self.rules is not None:
            by_day |= _days_by_rule(self.rules, length, first)
            by_weekday |= _weekdays_by_rule(self.rules, length, first)
        return (by_day & by_weekday if self.both else by_day | by_weekday) & (2 << length) - 2


_EACH_WEEK = sum(1 << 7 * week for week in range(6))
_LENGTHS = (0, 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)


def month_length(year: int, month: int) -> int:
    """How many days a month of the Gregorian calendar has."""
    return 29 if month == 2 and year % 4 == 0 and (year % 100 != 0 or year % 400 == 0) else _LENGTHS[month]


@lru_cache(maxsize=4096)
def _month(year: int, month: int) -> tuple[int, int]:
    """A month's length, and the weekday of its 1st."""
    return month_length(year, month), date(year, month, 1).isoweekday() % 7


@lru_cache(maxsize=4096)
def _days_by_rule(rules: MonthDays, length: int, first: int) -> int:
    """L, L-n, LW and nW of a month with `length` days whose 1st is the weekday `first` (0 = Sunday)."""
    mask = 0
    for back in range(length):
        if rules.from_end >> back & 1:
            mask |= 1 << length - back
    for day in range(1, length + 1):
        if rules.nearest >> day & 1:
            mask |= 1 << _nearest_workday(day, length, first)
    if rules.last_workday:
        mask |= 1 << _nearest_workday(length, length, first)
    return mask


def _nearest_workday(day: int, length: int, first: int) -> int:
    weekday = (first + day - 1) % 7
    if weekday == 6:  # Saturday: the Friday before, unless that is in another month
        return day - 1 if day > 1 else day + 2
    if weekday == 0:  # Sunday: the Monday after, unless that is in another month
        return day + 1 if day < length else day - 2
    return day


@lru_cache(maxsize=4096)
def _weekdays_by_rule(rules: MonthDays, length: int, first: int) -> int:
    """The mask of days that match d#n and dL, with arguments as for `_days_by_rule`."""
    mask = 0
    for weekday in range(7):
        earliest = 1 + (weekday - first) % 7
        for week in range(5):
            if rules.nth >> 7 * week + weekday & 1:
                mask |= 1 << earliest + 7 * week
        if rules.last >> weekday & 1:
            mask |= 1 << earliest + (length - earliest) // 7 * 7
    return mask


_NUMBERED_DAY = re.compile(r"(?<![/#\d])[0-7](?!\d)")  # not the 2 in `5#2` and `*/2`
_DAY_NAMES = ("Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat")


def parse(expression: str, *, seed: str = "", days: Literal["or", "and"] = "or") -> CronTable:
    """Parse a cron expression. `seed` determines the values of `H` and `~`; pass the unit's full name.

    With `days="and"`, a restricted day and weekday must both match (29 February on a Monday). Raises ValueError for
    invalid syntax, and for expressions that never match.
    """
    text = expression.strip()
    if text.startswith("@"):
        text = _expand_macro(text)
    fields = text.split()
    if not 5 <= len(fields) <= 7:
        raise ValueError(
            f"cannot read the cron expression '{expression}': it has {len(fields)} fields; use 5 (minute hour day "
            "month weekday), 6 (with leading seconds) or 7 (with seconds and a trailing year)"
        )
    second = fields.pop(0) if len(fields) > 5 else "0"
    year = fields.pop() if len(fields) > 5 else "*"
    minute, hour, day, month, weekday = fields

    def seeded(field: str) -> tuple[str, str]:
        """Pair a field with the seed only if it uses one, so that units share the cached results."""
        return field, seed if "~" in field or "h" in field.lower() else ""

    day_mask, day_rules = _days(*seeded(day))
    weekday_mask, weekday_rules = _weekdays(*seeded(weekday))
    rules = MonthDays(*day_rules, *weekday_rules)
    table = CronTable(
        expression=expression,
        seconds=_mask(SECOND, *seeded(second)),
        minutes=_mask(MINUTE, *seeded(minute)),
        hours=_mask(HOUR, *seeded(hour)),
        days=day_mask,
        months=_mask(MONTH, *seeded(month)),
        weekdays=weekday_mask,
        years=0 if year in ("*", "?") else _mask(YEAR, *seeded(year)) >> YEAR_MIN,
        rules=None if rules == _NO_RULES else rules,
        both=days == "and" or day[0] in "*?" or weekday[0] in "*?",
        elapsed=minute[0] == "*" or hour[0] == "*",
    )
    _reject_impossible_date(table)
    return table


def weekday_mask(text: str) -> int:
    """Parse a list such as `Mo-Fr,Su` in the syntax of the weekday field. Bit 0 is Sunday."""
    mask, rules = _weekdays(text, "")
    if rules != (0, 0) or not mask:
        _refuse(WEEKDAY, text)
    return mask


def quartz_weekdays(expression: str) -> tuple[str, str, str] | None:
    """Detect an expression that may come from Quartz, where weekday 1 is Sunday, by its `?`.

    Returns the weekday field as written, as Headworks reads it and as Quartz does; None for other expressions.
    """
    fields = expression.split()
    if "?" not in fields or len(fields) < 5:
        return None
    field = fields[4] if len(fields) == 5 else fields[5]
    ours = _NUMBERED_DAY.sub(lambda day: _DAY_NAMES[int(day[0]) % 7], field)
    quartz = _NUMBERED_DAY.sub(lambda day: _DAY_NAMES[int(day[0]) - 1], field)
    return None if ours == field else (field, ours, quartz)


def _expand_macro(text: str) -> str:
    word = text.split(maxsplit=1)[0].lower()
    if word in MACROS and text.lower() == word:
        return MACROS[word]
    hint = _UNSUPPORTED_MACROS.get(word, f"use one of {', '.join(MACROS)}")
    raise ValueError(f"cannot read the cron expression '{text}': {hint}")


def _reject_impossible_date(table: CronTable) -> None:
    """Reject dates such as 31 February. Any forty years before 2100 contain every date on every weekday."""
    chosen = [YEAR_MIN + n for n in range(table.years.bit_length()) if table.years >> n & 1]
    years = chosen or range(2000, 2040)
    if not any(table.days_in(year, month) for year in years for month in range(1, 13)):
        raise NoSuchDate(
            f"cannot use the cron expression '{table.expression}': it never matches a date; check the combination of "
            "day, month and weekday"
        )


# ---- one field -------------------------------------------------------------------------------------------------------


def _refuse(field: Field, token: str, allowed: str = "") -> NoReturn:
    names = ", ".join(name.capitalize() for name in field.names if len(name) == 3)
    span = f"{field.low}-{field.high}" + (f" and {names}" if names else "")
    raise ValueError(f"cannot read the {field.name} field: '{token}' is not allowed; {allowed or f'use {span}'}")


@lru_cache(maxsize=4096)
def _days(text: str, seed: str) -> tuple[int, tuple[int, int, bool]]:
    """Parse the day field into a mask of plain days, and the rules for L, nW and LW."""
    mask = from_end = nearest = 0
    last_workday = False
    for token in text.upper().split(","):
        if token == "LW":
            last_workday = True
        elif match := re.fullmatch(r"L(?:-(\d{1,2}))?", token):
            back = int(match[1] or 0)
            if back > 30:
                _refuse(DAY, token, "use L-1 to L-30")
            from_end |= 1 << back
        elif match := re.fullmatch(r"(\d{1,2})W", token):
            nearest |= 1 << _number(DAY, match[1], token)
        else:
            mask |= _parse_item(DAY, token, seed)
    return mask, (from_end, nearest, last_workday)


@lru_cache(maxsize=4096)
def _weekdays(text: str, seed: str) -> tuple[int, tuple[int, int]]:
    """Parse the weekday field into a mask of plain weekdays (7 becomes 0), and the rules for d#n and dL."""
    mask = nth = last = 0
    for token in text.upper().split(","):
        if token == "L":
            _refuse(WEEKDAY, token, "specify a weekday, as in 5L for the last Friday of the month")
        if match := re.fullmatch(r"(\w+)#(\w*)", token):
            if match[2] not in ("1", "2", "3", "4", "5"):
                _refuse(WEEKDAY, token, "use 1-5 after the #, as in 5#2 for the second Friday")
            nth |= 1 << 7 * (int(match[2]) - 1) + _number(WEEKDAY, match[1], token) % 7
        elif match := re.fullmatch(r"(\w+)L", token):
            last |= 1 << _number(WEEKDAY, match[1], token) % 7
        else:
            mask |= _parse_item(WEEKDAY, token, seed)
    return (mask | mask >> 7) & _ANY_WEEKDAY, (nth, last)


@lru_cache(maxsize=4096)
def _mask(field: Field, text: str, seed: str) -> int:
    mask = 0
    for token in text.upper().split(","):
        mask |= _parse_item(field, token, seed)
    return mask


def _parse_item(field: Field, token: str, seed: str) -> int:
    """Parse one list item, a range with an optional step, into a mask."""
    span, slash, step_text = token.partition("/")
    if slash and not (step_text.isascii() and step_text.isdigit() and 1 <= int(step_text) <= field.high):
        _refuse(field, token, f"use a step of 1-{field.high} after the /")
    step = int(step_text) if slash else 1
    low, high, hashed = _parse_range(field, span, token)
    if hashed:
        choices = min(step, high - low + 1) if slash else high - low + 1
        low += _hashed_choice(f"{seed}:{field.name}", choices)
        high = high if slash else low
    elif slash and low == high and "-" not in span:  # 5/15: from 5 on, every 15
        high = 6 if field is WEEKDAY else field.high
    mask = 0
    for value in range(low, high + 1, step):
        mask |= 1 << (value % 7 if field is WEEKDAY else value)
    return mask


def _parse_range(field: Field, text: str, token: str) -> tuple[int, int, bool]:
    """The bounds of a range, and whether a value within them is to be chosen by hash."""
    top = 6 if field is WEEKDAY else field.high
    if text == "*" or (text == "?" and field in (DAY, WEEKDAY)):
        return field.low, top, False
    if text in ("H", "~"):
        return field.low, field.hash_high, True
    if match := re.fullmatch(r"H\((\w+)-(\w+)\)|(\w+)~(\w+)", text):
        low, high = _number(field, match[1] or match[3], token), _number(field, match[2] or match[4], token)
    elif match := re.fullmatch(r"(\w+)-(\w+)", text):
        low, high = _number(field, match[1], token), _number(field, match[2], token)
    else:
        low = high = _number(field, text, token)
    if high < low and field is WEEKDAY:  # Fr-Mo wraps around the end of the week
        high += 7
    if high < low:
        _refuse(field, token, f"ranges must be ascending; write {low}-{field.high},{field.low}-{high}")
    return low, high, "H" in text[:1] or "~" in text


def _number(field: Field, word: str, token: str) -> int:
    if word in field.names:
        return field.names[word]
    if word.isascii() and word.isdigit() and field.low <= int(word) <= field.high:
        return int(word)
    _refuse(field, token)


def _hashed_choice(key: str, choices: int) -> int:
    """A number below `choices` that is the same for the same key on every machine and in every release."""
    return int.from_bytes(blake2b(key.encode(), digest_size=8).digest(), "big") % choices
