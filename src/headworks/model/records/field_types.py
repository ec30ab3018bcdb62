"""Field types: the column types that JSON cannot express, and lossless conversion to them. Pure.

Record values stay JSON, in the notation of PostgreSQL's `row_to_json`:

    boolean                               true
    int16, int32, int64                   7
    float32, float64                      2.5, 900, "NaN", "Infinity", "-Infinity"
    decimal, decimal(5,2)                 2.50, with every digit
    text, uuid, interval                  a string
    date, time, timestamp, timestamptz    a string in ISO 8601
    bytes                                 {"base64": "AP8="}, or a backslash, `x` and hexadecimal digits
    json                                  any value; a string is a JSON string, never a serialized document
    TYPE[]                                an array

Read next: `records/typed_records.py`, which carries the types with each record.
"""

import base64
import re
import struct
import sys
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any, Literal, NamedTuple, cast, get_args

from headworks.errors import Refused

Kind = Literal[
    "boolean", "int16", "int32", "int64", "float32", "float64", "decimal", "text", "bytes",
    "date", "time", "timestamp", "timestamptz", "interval", "uuid", "json",
]  # fmt: skip
INTEGER_BITS = {"int16": 16, "int32": 32, "int64": 64}
FRACTIONAL = frozenset({"float32", "float64", "decimal"})
NON_FINITE = ("NaN", "Infinity", "-Infinity")
PRECISION_MAX = 1000  # as in PostgreSQL
_NOTATION = re.compile(r"(?:decimal\((\d{1,4}),(\d{1,4})\)|(\w+))(\[\])?", re.ASCII)
_BELOW_MICROSECONDS = re.compile(r"[.,]\d{6}0*[1-9]")
_UUID = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


class FieldType(NamedTuple):
    """The type of a field. Every type is nullable."""

    kind: Kind
    precision: int = 0  # of a decimal; 0: unconstrained
    scale: int = 0
    is_array: bool = False  # the other attributes describe the elements
    null_is_json: bool = False  # in this record, null is the JSON value rather than SQL NULL

    def __str__(self) -> str:
        if self.null_is_json:
            return "json_null"
        size = f"({self.precision},{self.scale})" if self.precision else ""
        return f"{self.kind}{size}{'[]' * self.is_array}"


FieldTypes = Mapping[str, FieldType]
BOOLEAN, INT64, FLOAT64 = FieldType("boolean"), FieldType("int64"), FieldType("float64")
DECIMAL, TEXT, BYTES, JSON = FieldType("decimal"), FieldType("text"), FieldType("bytes"), FieldType("json")
JSON_NULL = FieldType("json", null_is_json=True)


def decimal_type(precision: int, scale: int) -> FieldType:
    """A decimal of this size; unconstrained unless the size is valid in standard SQL."""
    return FieldType("decimal", precision, scale) if 0 <= scale <= precision <= PRECISION_MAX else DECIMAL


def parse_type(notation: str) -> FieldType | None:
    """The inverse of `str`; None for an unknown type, which a newer version may have written."""
    if notation == str(JSON_NULL):
        return JSON_NULL
    if not (match := _NOTATION.fullmatch(notation)):
        return None
    precision, scale, kind, brackets = match.groups()
    if precision:
        return decimal_type(int(precision), int(scale))._replace(is_array=bool(brackets))
    return FieldType(cast(Kind, kind), is_array=bool(brackets)) if kind in get_args(Kind) else None


def infer_type(value: Any) -> FieldType | None:
    """A type that holds an undeclared value exactly; None for null. A string is text, whatever it looks like."""
    if value is None:
        return None
    if type(value) is int:
        return INT64 if -(2**63) <= value < 2**63 else DECIMAL
    if type(value) is Decimal:
        return FLOAT64 if fits(value, FLOAT64) else DECIMAL
    return {bool: BOOLEAN, float: FLOAT64, str: TEXT, bytes: BYTES}.get(type(value), JSON)


def coerce(value: Any, field_type: FieldType) -> Any:
    """A decoded JSON value as the Python object of a type. Raises Refused instead of rounding, truncating or guessing:
    "01067" is not an integer, and a number is not a timestamp. Booleans and the numbers 0 and 1 are interchangeable.
    """
    if value is None:
        return None
    try:
        if field_type.is_array:
            element_type = field_type._replace(is_array=False)
            return [coerce(element, element_type) for element in _expect(value, list)]
        return _CONVERTERS[field_type.kind](value, field_type)
    except (TypeError, ValueError, ArithmeticError) as error:
        shown = repr(value) if isinstance(value, str) else str(value)
        raise Refused(f"cannot store {shown[:80]} as {field_type} without loss") from error


def fits(value: Any, field_type: FieldType) -> bool:
    """Whether `coerce` accepts the value."""
    try:
        coerce(value, field_type)
    except Refused:
        return False
    return True


def decimal_digits(number: Decimal) -> tuple[int, int]:
    """The number of digits that a number needs before and after the decimal point. No precision holds infinity."""
    if number.is_infinite():
        return sys.maxsize, 0
    if not number:
        return 0, 0
    _, digits, exponent = number.as_tuple()
    trailing_zeros = len(digits) - len(bytes(digits).rstrip(b"\0"))
    return max(0, number.adjusted() + 1), max(0, -int(exponent) - trailing_zeros)


def _expect(value: Any, *classes: type) -> Any:
    if not isinstance(value, classes):
        raise TypeError(type(value))
    return value


def _require(condition: object) -> None:
    if not condition:
        raise ValueError


def _boolean(value: Any, _: FieldType) -> bool:
    _require(value in (0, 1))
    return bool(value)


def _integer(value: Any, field_type: FieldType) -> int:
    limit = 1 << (INTEGER_BITS[field_type.kind] - 1)
    _require(-limit <= value < limit and int(value) == value)
    return int(value)


def _float64(value: Any, _: FieldType) -> float:
    if type(value) is float or value in NON_FINITE:
        return float(value)
    number = float(_expect(value, int, Decimal))
    if isinstance(value, int):
        _require(value == number)
    else:  # C programs print a double with 17 digits, so 0.1 becomes 0.10000000000000001
        _require(value == Decimal(repr(number)) or value == Decimal(f"{number:.17g}"))
    return number


def _float32(value: Any, field_type: FieldType) -> float:
    number = _float64(value, field_type)
    (single,) = struct.unpack("<f", struct.pack("<f", number))
    _require(value in NON_FINITE or any(float(f"{single:.{digits}g}") == number for digits in (6, 7, 8, 9, 17)))
    return number


def _decimal(value: Any, field_type: FieldType) -> Decimal:
    if value in NON_FINITE:
        return Decimal(value)
    number = Decimal(repr(value) if type(value) is float else _expect(value, int, Decimal))
    if field_type.precision:
        before, after = decimal_digits(number)
        _require(before <= field_type.precision - field_type.scale and after <= field_type.scale)
    return number


def _bytes(value: Any, _: FieldType) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, dict) and value.keys() == {"base64"}:
        return base64.b64decode(value["base64"], validate=True)
    _require(_expect(value, str).startswith("\\x"))
    return bytes.fromhex(value[2:])


def _time(value: Any, _: FieldType) -> time:
    parsed = time.fromisoformat(value)
    _require(parsed.tzinfo is None and not value.startswith("24") and not _BELOW_MICROSECONDS.search(value))
    return parsed


def _timestamp(value: Any, field_type: FieldType) -> datetime:
    parsed = datetime.fromisoformat(value)
    _require(not _BELOW_MICROSECONDS.search(value))
    if field_type.kind == "timestamp":
        _require(parsed.tzinfo is None)
        return parsed
    return parsed.astimezone(UTC) if parsed.tzinfo else parsed.replace(tzinfo=UTC)


def _uuid(value: Any, _: FieldType) -> Any:
    _require(_UUID.fullmatch(value))
    return value


_CONVERTERS: dict[str, Callable[[Any, FieldType], Any]] = {
    "boolean": _boolean,
    **dict.fromkeys(INTEGER_BITS, _integer),
    "float32": _float32,
    "float64": _float64,
    "decimal": _decimal,
    **dict.fromkeys(("text", "interval"), lambda value, _: _expect(value, str)),
    "bytes": _bytes,
    "date": lambda value, _: date.fromisoformat(value),
    "time": _time,
    "timestamp": _timestamp,
    "timestamptz": _timestamp,
    "uuid": _uuid,
    "json": lambda value, _: value,
}
