"""Decides whether a value may be written to a field. Pure.

A check returns the reason for a refusal, or an empty string. Read next: `write_access.py`.
"""

import re
from decimal import Decimal, InvalidOperation

from headworks.errors import Refused
from headworks.model.signals.writes import FieldValue, WritableField, value_text

_INTEGER = re.compile(r"[+-]?\d{1,20}", re.ASCII)
_NUMBER = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?", re.ASCII)
_FLAGS = {"true": True, "false": False, "on": True, "off": False}


def typed_value(value: FieldValue, *, is_string: bool) -> FieldValue:
    """Interpret a value as it was typed. Only the field shows whether `1.10` is a string. Raises Refused."""
    if is_string or not isinstance(value, str):
        return value
    if _INTEGER.fullmatch(value):
        return int(value)
    if _NUMBER.fullmatch(value):
        if reason := rounding_refusal(value, float(value)):
            raise Refused(reason)
        return float(value)
    if _NUMBER.match(value.replace("\N{MINUS SIGN}", "-")):
        raise Refused("write the number with `-` and a decimal point, and without separators or a unit")
    return _FLAGS.get(value.lower(), value)


def value_refusal(limits: WritableField, value: FieldValue) -> str:
    """Check the range and the listed values. `true` is not the number 1."""
    is_flag = isinstance(value, bool)
    if any(value == listed and is_flag == isinstance(listed, bool) for listed in limits.values):
        return ""
    permitted = list(map(value_text, limits.values))
    if limits.min is not None and limits.max is not None:
        if isinstance(value, int | float) and not is_flag and limits.min <= value <= limits.max:
            return ""
        permitted.insert(0, f"{limits.min} to {limits.max}")
    return f"`writable` permits only {', '.join(permitted)}"


def count_refusal(limits: WritableField, written: int) -> str:
    """Check the daily limit. `written` counts the writes of the last 24 hours that may have reached the device."""
    if written < limits.per_day:
        return ""
    return f"the field has reached its `per_day` limit of {limits.per_day} in the last 24 hours"


def rounding_refusal(text: str, value: object) -> str:
    """Check that `value`, which was parsed from `text`, has lost none of its digits."""
    try:
        is_exact = not isinstance(value, float) or Decimal(text) == Decimal(repr(value))
    except InvalidOperation:  # the exponent is too large
        is_exact = False
    return "" if is_exact else f"the number {text} would be rounded to {value}"
