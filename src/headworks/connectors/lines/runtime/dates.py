"""Finds the parts of a text that can be read as dates, and the periods that each may mean. Pure.

Whether such a part of a file's name is a date or a serial number is decided in `keys.py`.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import islice
from typing import NamedTuple

NUMBERS_MAX = 24  # in one text
DATE_CHARS_MAX = len("2027-01-05 12:00:00")
HOUR, DAY = timedelta(hours=1), timedelta(days=1)
CLOCK_SLACK = timedelta(minutes=15)  # a date has a day, which covers time zones and a rotation in the morning

_YEAR = r"(?P<year>(?:19|20)\d\d)"
_SHORT_YEAR = r"(?P<year>\d\d)"
_CLOCK = r"(?:[-_.T ;,]?(?P<hour>\d\d)(?:[-_.:]?(?P<minute>\d\d)(?:[-_.:]?[0-5]\d)?)?)?"
_DAYS = [
    re.compile(order.format(year=year, month=f"(?P<month>{digits})", day=f"(?P<day>{digits})", to=separator) + _CLOCK)
    for order in ("{year}{to}{month}{to}{day}", "{day}{to}{month}{to}{year}", "{month}{to}{day}{to}{year}")
    for year in (_YEAR, _SHORT_YEAR)
    for separator, digits in (("", r"\d\d"), ("[-_./]", r"\d\d?"))
]
_MONTHS = [re.compile(rf"{_YEAR}[-_.]?(?P<month>\d\d)"), re.compile(rf"(?P<month>\d\d)[-_.]{_YEAR}")]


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
    numbers = list(islice(re.finditer("[0-9]+", text), NUMBERS_MAX))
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
    return sorted((part for part in parts if part.periods), key=lambda part: part.start - part.end)


def disjoint(parts: Sequence[DatePart]) -> list[DatePart]:
    """Omit each part that overlaps an earlier one."""
    kept = list[DatePart]()
    for part in parts:
        if not any(map(part.overlaps, kept)):
            kept.append(part)
    return kept


def _periods(text: str, formats: Sequence[re.Pattern[str]]) -> Iterator[Period]:
    for match in filter(None, (pattern.fullmatch(text) for pattern in formats)):
        fields = {name: int(digits) for name, digits in match.groupdict().items() if digits}
        year = fields["year"] if fields["year"] >= 100 else 2000 + fields["year"]
        with suppress(ValueError):
            start = datetime(
                year, fields["month"], fields.get("day", 1), fields.get("hour", 0), fields.get("minute", 0)
            )
            if "day" in fields:
                yield Period(start, start + (HOUR if "hour" in fields else DAY))
            else:
                yield Period(start, (start + 31 * DAY).replace(day=1))
