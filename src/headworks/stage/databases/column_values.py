"""Conversions from fields to column values that all databases share. Pure.

Values are decoded JSON with each fraction as a Decimal, or bytes. A conversion returns the value for the driver, or
raises Refused if the column would change it.

Read next: `connectors/postgresql/runtime/values.py`.
"""

from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from typing import Any, NamedTuple

from headworks.connector_api.table_targets import NANOSECONDS
from headworks.errors import Refused
from headworks.model.records.field_types import BYTES, FLOAT64, FieldType, coerce, fits
from headworks.records.typed_records import DOUBLE_DIGITS, field_text

BINARY = ("bytea", "blob")
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
CENTURY_START_NS, CENTURY_END_NS = 946_684_800 * 10**9, 4_102_444_800 * 10**9  # the years 2000 and 2100
SHOWN_CHARS_MAX = 80
PADDING_ZEROS_MAX = 40  # a number that needs more keeps its exponent
Conversion = Callable[[Any], Any]


class TableColumn(NamedTuple):
    """A column of a target table."""

    name: str
    type: str  # of a domain, the base type
    size: tuple[int, ...] = ()  # the type modifiers, as in numeric(5,2)
    has_default: bool = True  # omitting the column may differ from writing NULL


class Binding(NamedTuple):
    """A column, and everything known about the field that fills it."""

    column: TableColumn
    declared: FieldType | None = None
    epoch_unit: str = ""
    is_managed: bool = False  # a stage created the table, so no user chose the column's type
    is_serialized: bool = False  # a record's key, headers or whole value, rather than a JSON field
    zone: tzinfo = UTC  # of times without an offset


class Inexact(Refused):
    """The column's type cannot represent a value. `approximation`: the value to write if rounding is acceptable."""

    def __init__(self, value: Any, approximation: Any = None) -> None:
        super().__init__(f"it cannot hold {format_value(value)} exactly")
        self.approximation = approximation


def format_value(value: Any) -> str:
    """A value in an error message."""
    return (repr(value) if isinstance(value, str) else field_text(value))[:SHOWN_CHARS_MAX]


def exact_double(value: int | Decimal, declared: FieldType | None) -> float | None:
    """The double that represents a number, if there is one. A declared decimal must read back with the same digits."""
    text = str(value)
    number = float(text)
    if (len(text) <= DOUBLE_DIGITS and "E" not in text) or repr(number) == text:
        return number
    if declared is not None and declared.kind == "decimal":
        return number if Decimal(repr(number)) == value else None
    return number if number == value or fits(Decimal(value), FLOAT64) else None


def is_fraction(value: int | Decimal) -> bool:
    """Only fractions are ever rounded, because an integer may be an identifier."""
    return isinstance(value, Decimal) and value != value.to_integral_value()


def from_epoch(number: int | Decimal, unit: str) -> tuple[datetime, bool]:
    """A Unix time, and whether microseconds represent it. Without a unit, it must fall in this century."""
    with suppress(ArithmeticError):
        for candidate in (unit,) if unit else ("s", "ms", "us", "ns"):
            nanoseconds = number * NANOSECONDS[candidate]
            if unit or CENTURY_START_NS <= nanoseconds < CENTURY_END_NS:
                microseconds = int(round(Decimal(nanoseconds), -3)) // 1000
                is_exact = microseconds * 1000 == nanoseconds or is_fraction(number)  # a double's last digits are noise
                return EPOCH + timedelta(microseconds=microseconds), is_exact
    if unit:
        raise Refused(f"the Unix time {format_value(number)} {unit} is out of range")
    raise Refused(f"the time unit of {format_value(number)} is unknown; declare it with the target option `epoch`")


def is_timestamp(value: Any, unit: str) -> bool:
    """Whether an undeclared value is a point in time, from a clock that was set."""
    if type(value) in (int, Decimal):
        with suppress(Refused):
            return bool(from_epoch(value, unit))
    with suppress(TypeError, ValueError):
        return datetime.fromisoformat(value).year != EPOCH.year
    return False


def unix_seconds(binding: Binding, value: Any) -> float:
    """A value that passes `is_timestamp`, as a Unix time."""
    moment = datetime.fromisoformat(value) if type(value) is str else from_epoch(value, binding.epoch_unit)[0]
    return moment.replace(tzinfo=moment.tzinfo or binding.zone).timestamp()


def as_text(value: Any) -> str:
    """A value for a text column."""
    if type(value) is Decimal and -PADDING_ZEROS_MAX < value.adjusted() < 0:
        return f"{value:f}"
    return field_text(value)


def as_bytes(value: Any) -> bytes:
    """A value for a binary column: decoded if it has a notation for bytes, and otherwise its text in UTF-8."""
    with suppress(Refused):
        return bytes(coerce(value, BYTES))
    return as_text(value).encode()
