"""The column types of PostgreSQL, and conversions to them. Pure.

The server parses strings and rejects invalid ones. These conversions catch the cases that it would accept but change.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from typing import Any

import msgspec

from headworks.errors import Refused
from headworks.model.records.field_types import JSON, NON_FINITE, TEXT, FieldType, decimal_digits, fits, infer_type
from headworks.model.signals.device_values import parse_number
from headworks.records.typed_records import binary_field, encode_exact, field_text
from headworks.stage.databases.column_values import (
    EPOCH,
    Binding,
    Conversion,
    Inexact,
    TableColumn,
    as_bytes,
    as_text,
    exact_double,
    format_value,
    from_epoch,
    is_fraction,
)

TIMESTAMP, TIMESTAMPTZ, DOUBLE = "timestamp without time zone", "timestamp with time zone", "double precision"
INTEGER_LIMITS = {"smallint": 2**15, "integer": 2**31, "bigint": 2**63}
NUMBERS = (*INTEGER_LIMITS, "numeric", "real", DOUBLE)
SECOND_DIGITS = 6  # the default and maximum precision of times
_FLOAT32 = FieldType("float32")
_TYPE_NAMES = {
    "int16": "smallint", "int32": "integer", "int64": "bigint", "float32": "real", "float64": DOUBLE,
    "decimal": "numeric", "bytes": "bytea", "json": "jsonb",
}  # fmt: skip
_SECOND_FRACTION = re.compile(r":\d\d\.(\d*[1-9])")


class PostgresqlValues:
    """`ColumnTypes` for PostgreSQL."""

    time_type = "timestamptz"

    def column_type(self, declared: FieldType | None, value: Any) -> str:
        if declared is None and type(value) is int:  # JSON writes 21.0 as 21, so fractions may follow
            return "numeric"
        field_type = declared or infer_type(value) or TEXT
        kind = "text" if declared is None and type(value) is bytes else field_type.kind
        size = f"({field_type.precision},{field_type.scale})" if field_type.precision else ""
        return f"{_TYPE_NAMES.get(kind, kind)}{size}{'[]' * field_type.is_array}"

    def wider_type(self, binding: Binding) -> str | None:
        """See `ColumnTypes`. Inference only picks a double, so other columns widen only for a declared type."""
        element = binding.column.type.removesuffix("[]")
        if element != DOUBLE and (element not in NUMBERS or binding.declared is None):
            return None
        is_integer = binding.declared is not None and binding.declared.kind in ("int32", "int64")
        wider = "bigint" if is_integer and element in ("smallint", "integer") else "numeric"
        return wider + binding.column.type.removeprefix(element)

    def conversion(self, binding: Binding, kind: type) -> Conversion | None:
        column, declared = binding.column, binding.declared
        if column.type.endswith("[]") and kind is list:
            element = column._replace(type=column.type.removesuffix("[]"))
            element_type = declared._replace(is_array=False) if declared and declared.is_array else None
            return partial(_array, binding._replace(column=element, declared=element_type))
        if column.type not in _CONVERSIONS:
            if declared == JSON and column.type == "text":
                return partial(_json, binding)
            return None if kind is str else as_text
        if (kind, column.type) == (bool, "boolean") or (kind in (int, Decimal) and _is_unconstrained(column)):
            return None
        is_same_type = declared is None or _TYPE_NAMES.get(declared.kind) == column.type
        if kind is int and column.type in INTEGER_LIMITS and is_same_type:  # the server checks the range
            return None
        if kind in (int, Decimal) and column.type == DOUBLE:
            return partial(_double, declared)
        return partial(_CONVERSIONS[column.type], binding)

    def time_conversion(self, column: TableColumn) -> Conversion:
        if column.type in (TIMESTAMPTZ, TIMESTAMP, "date"):
            return partial(_record_time, EPOCH if column.type == TIMESTAMPTZ else EPOCH.replace(tzinfo=None))
        if column.type in INTEGER_LIMITS:
            return lambda time_ms: round(time_ms / 1000)
        if column.type == "interval" or column.type.startswith("time "):
            return partial(_time, Binding(column))
        return lambda time_ms: str(time_ms / 1000).removesuffix(".0")


def _is_unconstrained(column: TableColumn) -> bool:
    return column.type == "numeric" and not column.size


def _record_time(epoch: datetime, time_ms: int) -> datetime:
    try:
        return epoch + timedelta(0, 0, 0, time_ms)
    except OverflowError as error:
        raise Refused(f"the record's timestamp {time_ms} is out of range") from error


def _double(declared: FieldType | None, number: int | Decimal) -> str:
    if exact_double(number, declared) is None:
        raise Inexact(number, str(number) if is_fraction(number) else None)
    return str(number)


def _number(binding: Binding, value: Any) -> Any:
    column = binding.column
    if type(value) is str and value in NON_FINITE:
        return value
    number = parse_number(value) if type(value) is str else int(value) if type(value) is bool else value
    if not isinstance(number, int | Decimal):
        raise Refused(f"{format_value(value)} is not a plain number")
    if limit := INTEGER_LIMITS.get(column.type):
        if is_fraction(number) or not -limit <= number < limit:
            raise Inexact(value)
        return int(number)
    if column.type == DOUBLE:
        return _double(binding.declared, number)
    if column.size:
        (precision, scale), (before, after) = column.size, decimal_digits(Decimal(number))
        if before > max(0, precision - scale):
            raise Inexact(value)
        is_exact = after <= scale or not (after or int(number) % 10**-scale)  # a scale may be negative
    else:
        is_exact = column.type == "numeric" or fits(number, _FLOAT32)
    if not is_exact:
        raise Inexact(value, str(number) if is_fraction(number) else None)
    return str(number)


def _boolean(binding: Binding, value: Any) -> Any:
    if value in (0, 1):
        return bool(value)
    if value in ("true", "false") or (type(value) is str and not binding.is_managed):
        return value
    raise Refused(f"{format_value(value)} is not a boolean")


def _json(binding: Binding, value: Any) -> str:
    if type(value) is str and binding.declared != JSON:
        may_be_document = binding.declared == TEXT or not binding.is_managed  # SQLite stores documents as text
        if (binding.is_serialized or (may_be_document and value.lstrip()[:1] in ("{", "["))) and _is_json(value):
            return value
    return encode_exact(binary_field(value) if type(value) is bytes else value).decode()


def _is_json(text: str) -> bool:
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except msgspec.DecodeError, RecursionError:
        return False
    return True


def _time(binding: Binding, value: Any) -> str:
    if type(value) is not str:
        raise Refused(f"{format_value(value)} is not a time")
    if _is_too_precise(binding.column, value):
        raise Inexact(value, value)
    return value


def _is_too_precise(column: TableColumn, text: str) -> bool:
    fraction = _SECOND_FRACTION.search(text)
    return fraction is not None and len(fraction[1]) > (column.size[0] if column.size else SECOND_DIGITS)


def _with_offset(binding: Binding, value: Any) -> Any:
    """The server would read a time without an offset in the zone of its session."""
    with suppress(TypeError, ValueError):
        if not (moment := datetime.fromisoformat(value)).tzinfo:
            is_utc = binding.declared is not None and binding.declared.kind == "timestamptz"  # as in `coerce`
            return moment.replace(tzinfo=UTC if is_utc else binding.zone).isoformat()
    return value


def _timestamp(binding: Binding, value: Any) -> str:
    column = binding.column
    if type(value) in (int, Decimal):
        moment, is_exact = from_epoch(value, binding.epoch_unit)
    elif column.type == TIMESTAMPTZ:
        return _time(binding, _with_offset(binding, value))
    else:
        try:
            moment, is_exact = datetime.fromisoformat(value), not _is_too_precise(column, value)
            if moment.tzinfo and column.type == TIMESTAMP:  # the server would ignore the offset
                moment = moment.astimezone(UTC)
        except TypeError, ValueError, OverflowError:  # the server also reads `infinity` and years BC
            return _time(binding, value)
    if column.type == "date" and moment.time() != time():
        raise Inexact(value)
    text = moment.isoformat()
    if not is_exact or (column.size and _is_too_precise(column, text)):
        raise Inexact(value, text)
    return text


def _array(element: Binding, values: list[Any]) -> str:
    """An array literal. Nested lists are further dimensions, except in an array of JSON."""
    convert, literals, is_exact = _CONVERSIONS.get(element.column.type), [], True
    for value in values:
        if value is None:
            literals.append("NULL")
            continue
        is_dimension = type(value) is list and convert is not _json
        try:
            converted = _array(element, value) if is_dimension else convert(element, value) if convert else value
        except Inexact as error:
            if error.approximation is None:
                raise
            converted, is_exact = error.approximation, False
        text = f"\\x{converted.hex()}" if type(converted) is bytes else field_text(converted)
        literals.append(text if is_dimension else '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"')
    literal = "{" + ",".join(literals) + "}"
    if not is_exact:
        raise Inexact(values, literal)
    return literal


_CONVERSIONS: dict[str, Callable[[Binding, Any], Any]] = {
    **dict.fromkeys(NUMBERS, _number),
    **dict.fromkeys(("json", "jsonb"), _json),
    **dict.fromkeys((TIMESTAMP, TIMESTAMPTZ, "date"), _timestamp),
    **dict.fromkeys(("time without time zone", "time with time zone", "interval"), _time),
    "boolean": _boolean,
    "bytea": lambda _, value: as_bytes(value),
}
