"""How the text in a reading is understood: numbers, placeholders and times. Shared by `fields`, SQL and targets."""

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from decimal import Decimal
from typing import Any

from headworks.schedules.zones import zone_info

PLACEHOLDERS = frozenset({"nan", "-nan", "n/a", "#n/a", "null", "err", "unknown", "unavailable", "undefined"})
NUMERIC = re.compile(r"\s*[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?\s*", re.ASCII)  # including codes such as 01067
DECIMAL = re.compile(r"\s*[-+]?\d+(\.\d+([eE][-+]?\d{1,3})?|[eE][-+]\d{1,3})?\s*", re.ASCII)  # 08, but not 12E3
SECONDS_MAX = 10**11  # the year 5138; a larger time is in milliseconds, microseconds or nanoseconds
UNSET_BEFORE_MS = 365 * 86_400_000  # a clock that was never set counts from 1970
UNITS_PER_S = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}
NUMBER_CHARS_MAX = 40
EXAMPLE_CHARS_MAX = 40
_NUMBER = re.compile(r"\s*-?(0|[1-9]\d*)(\.\d+([eE][-+]?\d{1,3})?|[eE][-+]\d{1,3})?\s*", re.ASCII)


def is_placeholder(value: Any) -> bool:
    """Whether a value is a word that devices send in place of a number."""
    return type(value) is str and value.lower() in PLACEHOLDERS


def parse_number(text: str) -> Decimal | None:
    """The number in a string, unless its spelling suggests a code, as in "01067", "+49" and "12E3"."""
    return Decimal(text) if _NUMBER.fullmatch(text) else None


def number_or_text(text: str) -> int | Decimal | str:
    """`parse_number` for values without a type. More digits than a machine number holds also suggest a code."""
    if len(text) > NUMBER_CHARS_MAX or (number := parse_number(text)) is None:
        return text
    if text.strip().lstrip("-").isdecimal():
        return int(number) if abs(number) < 2**63 else text
    return number if abs(number.adjusted()) < 300 else text


def compared_number(text: str) -> int | float | str:
    """`number_or_text` for a comparison with a number, which shows that "08" and "+5" are not codes."""
    if len(text) > NUMBER_CHARS_MAX or (match := DECIMAL.fullmatch(text)) is None:
        return text
    if match[1]:
        return float(text)
    return int(text) if abs(int(text)) < 2**63 else text


def example(value: Any) -> str:
    """A value in a warning."""
    return (repr(value) if isinstance(value, str) else str(value))[:EXAMPLE_CHARS_MAX]


def parse_zone(name: str) -> tzinfo:
    """An IANA time zone, or a fixed offset such as +01:00. Raises ValueError."""
    if re.fullmatch(r"[-+][01]\d:[0-5]\d", name, re.ASCII):
        return datetime.strptime(name, "%z").tzinfo or UTC
    return UTC if name == "UTC" else zone_info(name)


def stage_zone(environment: Mapping[str, str]) -> tzinfo:
    """The zone of times without an offset. A unit's `zone` is in its TZ variable."""
    with suppress(ValueError):
        return parse_zone(environment.get("TZ", "").removeprefix(":") or "UTC")
    return UTC


def seconds_of(number: float) -> float:
    """Convert a Unix timestamp in seconds, milliseconds, microseconds or nanoseconds to seconds."""
    return number / next((per_s for per_s in (1, 10**3, 10**6) if abs(number) < SECONDS_MAX * per_s), 10**9)


def parse_time(value: Any, zone: tzinfo, near_ms: int, pattern: str = "") -> datetime:
    """A point in time, in UTC. `pattern` is a unit of Unix time or a format of `strptime`; without it, the value is
    in ISO 8601 or a Unix time in any unit. Raises ValueError.
    """
    try:
        if pattern and pattern not in UNITS_PER_S:
            return in_utc(datetime.strptime(str(value).strip(), pattern), zone, near_ms)
        if type(value) is str and not pattern and not NUMERIC.fullmatch(value):
            return in_utc(datetime.fromisoformat(value.strip().replace(" UTC", "Z")), zone, near_ms)
        if type(value) is bool:
            raise TypeError(value)
        number = value if type(value) is int else float(value)
        return datetime.fromtimestamp(number / UNITS_PER_S[pattern] if pattern else seconds_of(number), UTC)
    except (TypeError, OverflowError, OSError) as error:
        raise ValueError(str(error)) from error


def in_utc(moment: datetime, zone: tzinfo, near_ms: int) -> datetime:
    """Of a local time that occurs twice, the one nearer to `near_ms`. Raises ValueError if the clocks skip it."""
    if moment.tzinfo:
        return moment.astimezone(UTC)
    first, second = (moment.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    if first > second:
        raise ValueError(f"{moment} does not exist in {zone}")
    return first if first == second or near_ms / 500 < first.timestamp() + second.timestamp() else second
