"""Finds the parts of a text that can be read as dates, and the periods that each may mean. Pure.

Whether such a part of a file's name is a date or a serial number is decided in `keys.py`.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import NamedTuple

NUMBERS_MAX = 24  # in one text
DATE_CHARS_MAX = len("2027-September-05 12:00:00")
HOUR, DAY = timedelta(hours=1), timedelta(days=1)
CLOCK_SLACK = timedelta(minutes=15)  # a date has a day, which covers time zones and a rotation in the morning

_YEAR = r"(?P<year>(?:19|20)\d\d)"
_SHORT_YEAR = r"(?P<year>\d\d)"
_CLOCK = r"(?:[-_.T ;,]?(?P<hour>\d\d)(?:[-_.:]?(?P<minute>\d\d)(?:[-_.:]?(?P<second>[0-5]\d))?)?)?"
_MONTH_NAMES = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
]
_MONTH_NUMBERS = {spelling: number for number, name in enumerate(_MONTH_NAMES, 1) for spelling in (name, name[:3])}
MONTH_NAME = rf"(?i:(?<![a-z])(?:{'|'.join(_MONTH_NUMBERS)})(?![a-z]))"
_DAYS = [
    re.compile(order.format(year=year, month=f"(?P<month>{month})", day=f"(?P<day>{day})", to=separator) + _CLOCK)
    for order in ("{year}{to}{month}{to}{day}", "{day}{to}{month}{to}{year}", "{month}{to}{day}{to}{year}")
    for year in (_YEAR, _SHORT_YEAR)
    for separator, month, day in (("", r"\d\d|[A-Za-z]{3,}", r"\d\d"), ("[-_./]", r"\d\d?|[A-Za-z]{3,}", r"\d\d?"))
]
_DAYS += [re.compile(rf"{_YEAR}[-_.]?(?P<ordinal>[0-3]\d\d)"), re.compile(r"(?P<unix>1[5-9]\d{8})(?:\d{3})?")]
_MONTHS = [
    re.compile(rf"{_YEAR}[-_.]?(?P<month>\d\d|{MONTH_NAME})"),
    re.compile(rf"(?P<month>\d\d(?=[-_.])|{MONTH_NAME})[-_.]?{_YEAR}"),
]
_NUMBER = re.compile(rf"[0-9]+|{MONTH_NAME}")
_ZONE = re.compile(r"(?:Z|UTC|\+[01]\d[-:]?[03]0)(?![A-Za-z0-9])")
_OCTET = r"(?:0|[1-9]\d{0,2})"
_IP_ADDRESS = re.compile(rf"(?<!\d)(?<!\d\.){_OCTET}(?:\.{_OCTET}){{3}}(?!\.?\d)")


class Period(NamedTuple):
    """In local time, of an unknown zone."""

    start: datetime
    end: datetime


class DatePart(NamedTuple):
    """The characters from `start` to `end`. `01-05-27` has three `periods`."""

    start: int
    end: int
    periods: Sequence[Period]

    def overlaps(self, other: DatePart) -> bool:
        """Whether they share a character."""
        return self.start < other.end and other.start < self.end

    def agrees_with(self, times: Sequence[Period]) -> bool:
        """Whether one of its meanings is close to one of these times."""
        for start, end in self.periods:
            slack = DAY if end - start >= DAY else CLOCK_SLACK
            if any(start - slack <= time.end and time.start < end + slack for time in times):
                return True
        return False


def date_parts(text: str) -> list[DatePart]:
    """The longest come first. They may overlap, as `2027-01-05` and `2027-01-05-12` do."""
    text = _IP_ADDRESS.sub(lambda address: "#" * len(address[0]), text)
    numbers = list(islice(_NUMBER.finditer(text), NUMBERS_MAX))
    spans = [
        (first.start(), last.end())
        for index, first in enumerate(numbers)
        for last in numbers[index:]
        if 5 <= last.end() - first.start() <= DATE_CHARS_MAX
    ]
    parts = [DatePart(start, end, list(_periods(text[start:end], _DAYS))) for start, end in spans]
    days = [part for part in parts if part.periods]
    for index, part in enumerate(parts):
        if not any(day is not part and day.overlaps(part) for day in days):  # unlike `2027-01` in `2027-01-05`
            parts[index] = part._replace(periods=[*part.periods, *_periods(text[part.start : part.end], _MONTHS)])
    dates = (_with_zone(part, text) for part in parts if part.periods)
    return sorted(dates, key=lambda part: part.start - part.end)


def _with_zone(part: DatePart, text: str) -> DatePart:
    zone = _ZONE.match(text, part.end)
    return part._replace(end=zone.end()) if zone else part


def disjoint(parts: Sequence[DatePart]) -> list[DatePart]:
    """Omit each part that overlaps an earlier one."""
    kept = list[DatePart]()
    for part in parts:
        if not any(map(part.overlaps, kept)):
            kept.append(part)
    return kept


def _periods(text: str, formats: Sequence[re.Pattern[str]]) -> Iterator[Period]:
    for match in filter(None, (pattern.fullmatch(text) for pattern in formats)):
        with suppress(KeyError, ValueError):  # there is no such month or day
            yield _period({name: _number(word) for name, word in match.groupdict().items() if word})


def _number(word: str) -> int:
    return int(word) if word.isdigit() else _MONTH_NUMBERS[word.lower()]


def _period(fields: Mapping[str, int]) -> Period:
    if "unix" in fields:
        start = datetime.fromtimestamp(fields["unix"], UTC).replace(tzinfo=None)
        return Period(start, start + HOUR)
    year = fields["year"] if fields["year"] >= 100 else 2000 + fields["year"]
    if "ordinal" in fields:
        start = datetime.strptime(f"{year} {fields['ordinal']}", "%Y %j")
        return Period(start, start + DAY)
    hour, minute, second = (fields.get(unit, 0) for unit in ("hour", "minute", "second"))
    start = datetime(year, fields["month"], fields.get("day", 1), hour, minute, second)
    if "day" in fields:
        return Period(start, start + (HOUR if "hour" in fields else DAY))
    return Period(start, (start + 31 * DAY).replace(day=1))
