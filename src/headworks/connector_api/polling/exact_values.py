"""Turns a reading back into the raw value that a driver writes. Pure.

There is one rule: a value is exact if the next poll would show that same value. Nothing is rounded or clamped to make
it so. All functions raise WriteRefused with the reason.
"""

import json
import math
import struct
from decimal import Decimal
from fractions import Fraction

from headworks.connector_api.float32 import float32_text
from headworks.connector_api.polling.driver import WriteRefused
from headworks.connector_api.polling.fields import PolledField
from headworks.model.signals.writes import FieldValue

RELEASE = "release"  # gives up a priority
FLOAT_DIGITS_MAX = 17
OVERFLOW = "the value does not fit the type of the field"


def raw_value(field: PolledField, value: FieldValue) -> FieldValue | None:
    """The unscaled value, of the point's type. None stands for `release`."""
    point = field.point
    if point.read_only:
        raise WriteRefused(point.read_only)
    if point.can_release and value == RELEASE:
        return None
    if point.type is bool:
        if value not in (False, True):
            raise WriteRefused(f"the field takes true or false, not {quoted(value)}")
        return bool(value)
    if point.type is str:
        if not isinstance(value, str):
            raise WriteRefused(f"the field takes a string, not {quoted(value)}")
        return value
    if isinstance(value, (bool, str)) or (isinstance(value, float) and not math.isfinite(value)):
        raise WriteRefused(f"the field takes a number, not {quoted(value)}")
    return _raw_number(field, value)


def _raw_number(field: PolledField, value: float) -> float:
    quotient = (Fraction(str(value)) - Fraction(field.offset)) / Fraction(field.scale)
    try:
        for raw in [round(quotient)] if field.point.type is int else _floats_near(float(quotient)):
            if is_same(reading := field.reading(raw), value):
                return raw
    except OverflowError, ValueError:
        raise WriteRefused(OVERFLOW) from None
    raise WriteRefused(f"the field cannot hold {value} exactly; the nearest value is {reading}")


def _floats_near(number: float) -> list[float]:
    """The shortest come first, because a 32-bit float can hold them."""
    roundings = [float(f"{number:.{digits}g}") for digits in range(1, FLOAT_DIGITS_MAX + 1)]
    return [rounding for rounding in roundings if math.isfinite(rounding)]


def is_same(first: object, second: object) -> bool:
    """Whether two values are equal. A float stands for its shortest decimal form, and a boolean for 0 or 1."""
    if {type(first), type(second)} != {int, float}:
        return first == second
    return Decimal(str(first)) == Decimal(str(second))


def packed(number_format: str, raw: FieldValue) -> bytes:
    """The bytes of a number, in a format of `struct`."""
    try:
        data = struct.pack(number_format, raw)
    except struct.error, OverflowError:
        raise WriteRefused(OVERFLOW) from None
    if number_format.endswith("f") and float(float32_text(*struct.unpack(number_format, data))) != raw:
        raise WriteRefused("the value has more digits than the 32-bit float of the field can hold")
    return data


def encoded(text: str, encoding: str) -> bytes:
    """The bytes of a string."""
    try:
        return text.encode(encoding)
    except UnicodeError:
        raise WriteRefused(f"the string has characters that {encoding} lacks") from None


def quoted(value: object) -> str:
    """A value in a message."""
    return "no value" if value is None else json.dumps(value, ensure_ascii=False)
