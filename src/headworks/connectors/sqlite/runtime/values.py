"""The column types of SQLite, and conversions to them. Pure.

SQLite converts values according to a column's type affinity, even if that loses digits: a `numeric` column stores
"01067" as 1067. A column without a type converts nothing, so numbers of unknown size get such a column.
"""

import re
from decimal import Decimal
from functools import partial
from math import inf, isfinite
from typing import Any

from headworks.errors import Refused
from headworks.model.records.field_types import BYTES, FRACTIONAL, INTEGER_BITS, JSON, FieldType
from headworks.model.signals.device_values import NUMERIC, parse_number
from headworks.records.typed_records import DOUBLE_DIGITS, encode_exact
from headworks.stage.databases.column_values import (
    BINARY,
    Binding,
    Conversion,
    Inexact,
    TableColumn,
    as_bytes,
    as_text,
    exact_double,
    format_value,
    is_fraction,
)

_TYPE_NAMES = {
    **dict.fromkeys(INTEGER_BITS, "integer"),
    **dict.fromkeys(("float32", "float64"), "real"),
    "boolean": "boolean",
    "bytes": "blob",
}
_AFFINITIES = (("int", "numeric"), ("char|clob|text", "text"), ("blob|^$", "none"), ("real|floa|doub", "real"))
_INFINITIES = {"Infinity": inf, "-Infinity": -inf}  # NaN stays a string, because SQLite would store NULL


class SqliteValues:
    """`ColumnTypes` for SQLite."""

    time_type = "real"

    def column_type(self, declared: FieldType | None, value: Any) -> str:
        if declared is None:
            return {bool: "boolean", int: "", Decimal: ""}.get(type(value), "text")
        if declared.is_array:
            return "text"
        if declared.kind == "decimal":
            return str(declared) if 0 < declared.precision <= DOUBLE_DIGITS else ""
        return _TYPE_NAMES.get(declared.kind, "text")

    def wider_type(self, binding: Binding) -> str | None:
        """See `ColumnTypes`. SQLite cannot change the type of a column."""
        return None

    def conversion(self, binding: Binding, kind: type) -> Conversion | None:
        column, declared = binding.column, binding.declared
        affinity = next((name for pattern, name in _AFFINITIES if re.search(pattern, column.type)), "numeric")
        if kind in (str, dict) and (column.type in BINARY or (declared == BYTES and affinity != "text")):
            return as_bytes
        if kind in (dict, list) or (declared == JSON and kind in (str, bool)):
            return lambda value: encode_exact(value).decode()
        if affinity == "text" or kind is bytes:
            return None if kind in (str, bytes) else as_text
        if kind is str:
            return partial(_string, affinity, declared)
        if kind is bool:
            return int
        return partial(_integer if kind is int and affinity != "real" else _number, affinity, declared)

    def time_conversion(self, column: TableColumn) -> Conversion:
        return lambda time_ms: time_ms / 1000


def _integer(affinity: str, declared: FieldType | None, value: int) -> float | str:
    return value if -(2**63) <= value < 2**63 else _number(affinity, declared, value)


def _number(affinity: str, declared: FieldType | None, value: int | Decimal) -> float | str:
    double = exact_double(value, declared)
    if double is not None and -1e15 < double < 1e15:
        return double
    if affinity != "real" and -(2**63) <= value < 2**63 and not is_fraction(value):
        return int(value)
    if double is not None and (type(value) is Decimal or double == value):
        return double
    if affinity == "none":
        return as_text(value)
    raise Inexact(value, float(value) if is_fraction(value) and isfinite(value) else None)


def _string(affinity: str, declared: FieldType | None, text: str) -> float | str:
    if text in _INFINITIES and declared is not None and declared.kind in FRACTIONAL:
        return _INFINITIES[text]
    if affinity == "none" or not NUMERIC.fullmatch(text):
        return text
    if (number := parse_number(text)) is None:
        raise Refused(f"SQLite would convert the string {format_value(text)} to a number")
    return _number(affinity, declared, number)
