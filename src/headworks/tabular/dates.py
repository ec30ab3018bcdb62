"""Reads dates in the notations of people, such as `2.3.2026 8:00` and `03/02/26 8:00 AM`. Pure. Read next: `times.py`.

An order such as `dmy` says which part is the day, the month and the year. It is a property of the whole file.
"""

import re
from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise

_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_MONTH = rf"(?i:{'|'.join(_MONTHS)})[a-zA-Z]{{0,6}}"
CLOCK = r"(?P<H>\d\d?):(?P<M>[0-5]\d)(?::(?P<S>[0-5]\d)(?:[.,](?P<f>\d{1,9}))?)?(?: ?(?P<p>[AaPp][Mm]))?"
DATE_AND_TIME = re.compile(
    rf"(?:(?P<a>Mon|Tue|Wed|Thu|Fri|Sat|Sun),? )?(?P<first>\d{{4}}|\d\d?|{_MONTH})(?P<separator>[-/ ]|\. ?)"
    rf"(?P<second>\d\d?|{_MONTH})(?:(?P=separator)|, )(?P<third>\d{{4}}|\d\d?)(?!\d)"
    rf"(?:(?:T|,? +){CLOCK} ?(?P<z>[-+]\d\d(?::?\d\d)?|[A-Z][-+:/\w]{{0,40}})?)?",
    re.ASCII,
)
_PARTS = ("first", "second", "third")


def possible_orders(texts: Collection[str]) -> list[str]:
    """The orders that suit most of these distinct texts. Empty if none has a date."""
    matches = list(filter(None, map(DATE_AND_TIME.fullmatch, texts)))
    if not matches:
        return []
    examples = list({match.group(*_PARTS): match for match in matches}.values())
    days = {order: set(filter(None, (_day(match, order) for match in examples))) for order in _orders(matches[0])}
    if len(days) > 1:
        this_year = datetime.now(UTC).year
        days = {order: {day for day in found if day.year <= this_year + 1} for order, found in days.items()}
    orders = [order for order, found in days.items() if len(found) == max(map(len, days.values()))]
    has_clocks = len(matches) >= 2 * len(examples)  # otherwise 01/01, 01/02, 01/03 could well be months
    consecutive = [order for order in orders if has_clocks and _are_consecutive(days[order])]
    return consecutive if len(consecutive) == 1 else orders


def _orders(match: re.Match[str]) -> list[str]:
    if match["first"].isalpha():
        return ["mdy"]
    if len(match["first"]) == 4:
        return ["ymd"]
    if match["second"].isalpha():
        return ["dmy"]
    if len(match["third"]) == 4:
        return ["dmy"] if "." in match["separator"] else ["dmy", "mdy"]
    return ["dmy", "mdy", "ymd"]


def _are_consecutive(days: Collection[date]) -> bool:
    steps = [(later - earlier).days for earlier, later in pairwise(sorted(days))]
    return 2 * steps.count(1) > len(steps)


def _day(match: re.Match[str], order: str) -> date | None:
    day, month, year = (match[_PARTS[order.index(part)]] for part in "dmy")
    with suppress(ValueError):
        century = 0 if len(year) == 4 else 1900 if int(year) >= 69 else 2000
        number = _MONTHS.index(month[:3].lower()) + 1 if month.isalpha() else int(month)
        return date(century + int(year), number, int(day)) if len(year) > 1 else None
    return None


def is_same_day(text: str, orders: Collection[str]) -> bool:
    """Whether the order makes no difference, as in 01/01/2026."""
    match = DATE_AND_TIME.fullmatch(text)
    return not match or len({_day(match, order) for order in orders}) == 1


def parse_in_order(text: str, order: str) -> tuple[datetime, str]:
    """The local time, and any zone after it. Raises ValueError."""
    if not (match := DATE_AND_TIME.fullmatch(text)) or not (day := _day(match, order)):
        raise ValueError(text)
    return datetime.fromisoformat(day.isoformat()) + since_midnight(match), match["z"] or ""


def since_midnight(match: re.Match[str]) -> timedelta:
    """The value of a match of `CLOCK`, which may be 24:00. Raises ValueError."""
    hour = int(match["H"] or 0)
    if match["p"] and hour > 12:
        raise ValueError(match[0])
    if match["p"]:
        hour = hour % 12 + (12 if match["p"].lower() == "pm" else 0)
    microseconds = int((match["f"] or "").ljust(6, "0")[:6])
    elapsed = timedelta(0, int(match["S"] or 0), microseconds, minutes=int(match["M"] or 0), hours=hour)
    if elapsed > timedelta(days=1):
        raise ValueError(match[0])
    return elapsed


def pattern_of(text: str, order: str) -> str:
    """The format of `strptime` for a text, or an empty string."""
    if not (match := DATE_AND_TIME.fullmatch(text)):
        return ""
    directives = {name: name for name in "aHMSfpz"} | dict(zip(_PARTS, order, strict=True))
    directives["H"] = "I" if match["p"] else "H"
    for name in sorted(filter(match.group, directives), key=match.start, reverse=True):
        directive = directives[name]
        if directive == "y" and len(match[name]) == 4:
            directive = "Y"
        elif directive == "m" and match[name].isalpha():
            directive = "b" if len(match[name]) == 3 else "B"
        text = f"{text[: match.start(name)]}%{directive}{text[match.end(name) :]}"
    return text
