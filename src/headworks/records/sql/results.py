"""Converts the result rows of a query to records.

A column that returns an input field unchanged gets the field's original value, which SQLite may be unable to represent.
Computed values are converted to the type of their expression. The decisions are made once for each layout.

Read next: `expressions.py`.
"""

import base64
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from decimal import ROUND_HALF_UP, Context, Decimal
from functools import partial
from itertools import chain, compress, repeat
from math import floor, inf, isinf, log10
from operator import eq
from typing import Any, NamedTuple

import msgspec

from headworks.errors import Refused
from headworks.model.records.field_types import BOOLEAN, FLOAT64, INT64, JSON, JSON_NULL, TEXT, FieldType, FieldTypes
from headworks.model.records.wire_format import VALUE_ID_HEADER
from headworks.model.signals.device_values import SECONDS_MAX, in_utc, seconds_of, stage_zone
from headworks.records.event_order import with_time_headers
from headworks.records.record_runs import RUN_RECORDS_MIN
from headworks.records.sql.expressions import UNKNOWN, Origin, result_origins
from headworks.records.sql.rows import Batch, Layout, headers_column
from headworks.records.sql.statements import ALONE, METADATA_COLUMNS
from headworks.records.typed_records import (
    DEPTH_MAX,
    DOUBLE_DIGITS,
    NO_TYPES,
    decode_exact,
    decode_fields,
    encode_exact,
    is_too_deep,
    types_header,
    without_types,
)
from headworks.streams.log.record_batch import Headers, Record

GUARD_DIGITS = 8  # beyond the scale of a computed decimal; later digits count as floating-point error
_NO_OFFSET = Record(None, None).offset
_new_record = partial(tuple.__new__, Record)
_DUPLICATE = re.compile(r"(.+):\d+", re.DOTALL)  # SQLite's name for a column whose name is taken


class _Output(NamedTuple):
    """A result column. `sources`: the input fields that it may return, each with its index in the input row."""

    name: str
    position: int
    sources: tuple[tuple[int, str], ...]
    origin: Origin


class ResultPlan:
    """Builds records from the rows that a query returns for one input layout.

    `absent`: columns that the query names and the input lacks. `required`: the types in the schema of the result.
    `joined`: the types of the columns of lookups, by case-folded name.
    """

    def __init__(
        self,
        sql: str,
        columns: Sequence[str],
        layout: Layout,
        absent: Sequence[str] = (),
        required: FieldTypes = NO_TYPES,
        *,
        joined: Mapping[str, FieldType | None] = NO_TYPES,
    ) -> None:
        self._layout, self._zone = layout, stage_zone(os.environ)
        inputs = {column.casefold(): column for column in (*layout.columns, *absent)}
        scope = {name: Origin(layout.types.get(column), (column,)) for name, column in inputs.items()}
        for name, joined_type in joined.items():
            if scope.setdefault(name, Origin(joined_type)).type != joined_type:
                scope[name] = scope[name]._replace(type=None)
        origins, positions = result_origins(sql, scope), _positions(columns, layout.columns)
        self._duplicates = [
            (indexes, layout.columns.index(column) if column in layout.columns else None)
            for column, indexes in positions.items()
            if len(indexes) > 1
        ]
        self._metadata, self._outputs = list[_Output](), list[_Output]()
        for column, indexes in positions.items():
            origin = origins.get(column.casefold(), UNKNOWN)
            candidates = (column,) if origin == UNKNOWN else origin.sources
            sources = tuple(
                (layout.columns.index(name), layout.fields[name]) for name in candidates if name in layout.fields
            )
            if column.casefold() in METADATA_COLUMNS:
                self._metadata.append(_Output(column.casefold(), indexes[0], sources, origin))
                continue
            field = layout.fields.get(column, _field_name(column))
            if origin.type == JSON_NULL and len(sources) != 1:
                origin = origin._replace(type=JSON)
            self._outputs.append(_Output(field, indexes[0], sources, origin))
        self._optional = [_field_name(column) for column in absent if column in positions]
        self._is_plain = not layout.is_object and [output.name for output in self._outputs] == [ALONE]
        types = {output.name: output.origin.type for output in self._outputs if output.origin.type}
        self._required = {
            name: field_type for name, field_type in required.items() if field_type in (BOOLEAN, INT64, FLOAT64)
        }
        types |= {
            name: field_type
            for name, field_type in self._required.items()
            if name in types and (field_type != FLOAT64 or types[name] == BOOLEAN)
        }
        self._decimals = {
            name: field_type
            for name, field_type in types.items()
            if field_type.precision and field_type != layout.types.get(name)
        }
        needs_header = self._decimals or {*layout.types.values(), *joined.values()} - {BOOLEAN, None}
        self._types = types_header(types) if needs_header and not self._is_plain else ()
        self._may_be_identity = layout.is_complete and all(origins.get(name) == scope[name] for name in inputs)
        self._may_be_identity &= tuple(columns) == (*layout.columns, *absent)
        self._padding = [None] * len(absent)

    def record(self, row: Sequence[Any], source: Record, values: list[Any], fields: Mapping[str, Any]) -> Record:
        """The record for a result row. `values` and `fields` are the source record as `RowReader` has read it."""
        if self._may_be_identity and list(row) == values + self._padding:
            return source
        if self._duplicates:
            row = self._without_duplicates(row, values)
        key, headers, time_ms = source.key, source.headers, source.timestamp_ms
        for name, position, sources, origin in self._metadata:
            value = row[position]
            if name == "key":
                if type(value) is float and origin.sources:  # possibly an integer that was bound as a double
                    value = _number_as(value, INT64) if origin.type else value
                    value = next((fields[field] for index, field in sources if values[index] == value), value)
                key = _bytes(value)
            elif name == "time":
                is_field = bool(origin.sources)  # SQLite's date functions return UTC
                zone = self._zone if is_field else UTC
                time_ms = time_ms if value == time_ms / 1000 else milliseconds(value, zone, time_ms)
            elif value != headers_column(source):
                headers = with_time_headers(source, source._replace(headers=_headers(value))).headers
        data = self._value(row, source, values, fields)
        return Record(key, data, without_types(headers) + self._types if headers else self._types, time_ms)

    def records(self, results: list[list[Any]], batch: Batch) -> list[Record] | None:
        """`record` for the rows of each record of a batch, column by column. None unless there is at most one row
        for each record, the metadata is unchanged, and every field is either copied or computed.
        """
        if self._may_be_identity or self._duplicates or self._optional or self._decimals or not self._outputs:
            return None
        if max(map(len, results)) > 1:
            return None
        columns = list(zip(*chain.from_iterable(results), strict=True))
        inputs = dict(zip(batch.layout.columns, batch.bound, strict=True))
        for name, position, _, _ in self._metadata:
            if name not in inputs or columns[position] != tuple(compress(inputs[name], results)):
                return None
        fields = []
        for output in self._outputs:
            if (field := _column(output, columns[output.position], results, batch)) is None:
                return None
            required = self._required.get(output.name)
            fields.append([_number_as(value, required) for value in field] if required else field)
        headers = without_types(batch.records[0].headers) + self._types
        values = self._encoded(fields)
        keys, _, _, times_ms, _ = zip(*compress(batch.records, results), strict=True)
        return list(map(_new_record, zip(keys, values, repeat(headers), times_ms, repeat(_NO_OFFSET))))

    def window_records(self, rows: Sequence[Sequence[Any]], time_ms: int) -> list[Record] | None:
        """`record` for the rows of a window, column by column. None if the query sets other metadata than `key`."""
        if self._duplicates or self._decimals or not self._outputs:
            return None
        columns = list(zip(*rows, strict=True))
        keys: Iterable[bytes | None] = repeat(None)
        for name, position, _, _ in self._metadata:
            if name != "key" or float in map(type, columns[position]):
                return None
            keys = map(_bytes, columns[position])
        fields = [_computed_column(output, columns[output.position]) for output in self._outputs]
        values = self._encoded(fields)
        return list(map(_new_record, zip(keys, values, repeat(self._types), repeat(time_ms), repeat(_NO_OFFSET))))

    def _encoded(self, fields: Sequence[Sequence[Any]]) -> Iterator[bytes]:
        """The JSON object of each row, given the values of each output."""
        names = [output.name for output in self._outputs]
        return map(encode_exact, map(dict, map(zip, repeat(names), zip(*fields, strict=True))))

    def _without_duplicates(self, row: Sequence[Any], values: Sequence[Any]) -> list[Any]:
        """Of several columns with one name, the last one that differs from the input wins."""
        merged = list(row)
        for positions, index in self._duplicates:
            original = None if index is None else values[index]
            for position in positions[1:]:
                if row[position] != original or type(row[position]) is not type(original):
                    merged[positions[0]] = row[position]
        return merged

    def _value(self, row: Sequence[Any], source: Record, values: list[Any], fields: Mapping[str, Any]) -> bytes | None:
        if self._is_plain:
            value = row[self._outputs[0].position]
            return source.value if value == values[-1] else _bytes(value)
        if source.value is None and (
            self._layout.keeps_tombstone or all(row[output.position] is None for output in self._outputs)
        ):
            return None
        result = {}
        for name, position, sources, origin in self._outputs:
            value = row[position]
            for index, field in sources:
                if value == values[index] and (type(value) is type(values[index]) or origin.type):
                    result[name] = fields[field]
                    break
            else:
                result[name] = _computed(name, value, origin, fields)
        for name in self._optional:  # a missing field stays missing, so that its column gets the default
            if result.get(name) is None:
                result.pop(name, None)
        if self._required or self._decimals:
            for name, field_type in (*self._required.items(), *self._decimals.items()):
                if name in result:
                    result[name] = _number_as(result[name], field_type)
        data = encode_exact(result)
        if len(result) == len(fields) and _has_schema_id(source) and fields and data == encode_exact(fields):
            return source.value
        return data


def _column(output: _Output, values: tuple[Any, ...], results: list[list[Any]], batch: Batch) -> Sequence[Any] | None:
    """The JSON values of a result column; None if only some are copied, or if one may be a JSON document."""
    for index, _ in output.sources:
        bound = tuple(compress(batch.bound[index], results))
        if values == bound and [*map(type, values)] == [*map(type, bound)]:
            return list(compress(batch.decoded[index], results))
        if any(map(eq, values, bound)):
            return None
    if str in map(type, values) and any(type(value) is str and value[:1] in ("{", "[") for value in values):
        return None
    return _computed_column(output, values)


def _computed_column(output: _Output, values: Sequence[Any]) -> Sequence[Any]:
    """`_computed` for each value."""
    kinds = {*map(type, values)} - {type(None)}
    keeps_numbers = output.origin.type in (None, FLOAT64) or (output.origin.type == INT64 and float not in kinds)
    if keeps_numbers and kinds <= {int, float} and inf not in values and -inf not in values:
        return values
    return [_computed(output.name, value, output.origin, {}) for value in values]


def window_records(
    sql: str, columns: Sequence[str], rows: Sequence[Sequence[Any]], inputs: Layout, time_ms: int
) -> list[Record]:
    """The records for the result of a normalized query over a window."""
    types = {name: JSON if field_type == JSON_NULL else field_type for name, field_type in inputs.types.items()}
    names = tuple(dict.fromkeys([*types, *inputs.columns]))
    plan = ResultPlan(sql, columns, Layout(names, {}, types))
    if len(rows) >= RUN_RECORDS_MIN:
        with suppress(Refused):  # the error of the first row is reported
            if (records := plan.window_records(rows, time_ms)) is not None:
                return records
    source, values = Record(None, b"{}", (), time_ms), [None] * len(names)
    return [plan.record(row, source, values, {}) for row in rows]


def _positions(columns: Sequence[str], inputs: Sequence[str]) -> dict[str, list[int]]:
    positions = dict[str, list[int]]()
    for position, column in enumerate(columns):
        match = _DUPLICATE.fullmatch(column)
        is_duplicate = match and match[1] in positions and column not in inputs
        positions.setdefault(match[1] if match and is_duplicate else column, []).append(position)
    return positions


def _field_name(column: str) -> str:
    return column.removeprefix("value_") if column.casefold().removeprefix("value_") in METADATA_COLUMNS else column


def _has_schema_id(record: Record) -> bool:
    return (record.value or b"")[:1] == b"\0" or any(name == VALUE_ID_HEADER for name, _ in record.headers)


def _computed(name: str, value: Any, origin: Origin, fields: Mapping[str, Any]) -> Any:
    """A value from SQLite as a JSON value. Strings of the input stay strings, even if they look like JSON."""
    if type(value) is str:
        if origin.is_json or (value[:1] in ("{", "[") and origin.type != TEXT and value not in fields.values()):
            with suppress(msgspec.DecodeError, ArithmeticError, RecursionError):
                document = decode_exact(value)
                is_deep = len(value) > 2 * DEPTH_MAX and type(document) in (dict, list) and is_too_deep(document)
                return value if is_deep else document
        return value
    if type(value) is bytes:
        raise Refused(f"cannot write the column `{name}`: it is binary", hint="use hex() or cast(… as text)")
    if type(value) is float and isinf(value):
        return "Infinity" if value > 0 else "-Infinity"
    if origin.type is None:
        return value
    if origin.type.precision and type(value) is float:
        value = _without_float_error(value, origin.type.scale)
    return _number_as(value, origin.type)


def _without_float_error(value: float, scale: int) -> float:
    """Restore a tie before rounding to a scale: 2.5 * 1.19 is 2.975, but 2.9749999999999996 in doubles.

    A limit on significant digits is not enough, because a difference inherits the error of its larger operands.
    """
    places = min(scale + GUARD_DIGITS, DOUBLE_DIGITS - 1 - floor(log10(abs(value) or 1)))
    return round(value, places) if places > scale else value


def _number_as(value: Any, field_type: FieldType) -> Any:
    """A number in the JSON notation of a type, if it has one. Decimals are rounded to their scale."""
    if not isinstance(value, (int, float, Decimal)):
        return value
    if field_type.kind == "boolean":
        return bool(value) if value in (0, 1) else value
    if type(value) is bool or (field_type.kind == "int64" and -(2**63) <= value < 2**63 and value == int(value)):
        return int(value)
    if not field_type.precision:
        return value
    try:
        context = Context(field_type.precision, ROUND_HALF_UP)
        return context.quantize(Decimal(str(value)), Decimal(1).scaleb(-field_type.scale))
    except ArithmeticError as error:
        raise Refused(f"cannot store {value} as {field_type}: it is too large") from error


def _bytes(value: Any) -> bytes | None:
    return value if value is None or isinstance(value, bytes) else str(value).encode()


def milliseconds(value: Any, zone: tzinfo = UTC, near_ms: int = 0) -> int:
    """Parse a record's time from a Unix timestamp or an ISO 8601 string. See `in_utc` for the arguments."""
    try:
        if isinstance(value, str):
            seconds = in_utc(datetime.fromisoformat(value), zone, near_ms).timestamp()
        else:
            seconds = seconds_of(float(value) if isinstance(value, Decimal) else value)
        if 0 <= seconds < SECONDS_MAX:
            return round(seconds * 1000)
    except TypeError, ValueError, OverflowError:
        pass
    hint = "use a Unix timestamp or a string such as 2026-01-31T12:00:00Z"
    raise Refused(f"cannot use {value!r} as the `time` of a record", hint=hint)


def _headers(value: Any) -> Headers:
    headers = {} if value is None else decode_fields(value.encode()) if isinstance(value, str) else None
    if headers is None:
        raise Refused(f"cannot use {value!r} as `headers`", hint="use json_object('name', 'value')")
    return tuple((name, None if text is None else _header(text)) for name, text in headers.items())


def _header(value: Any) -> bytes:
    if isinstance(value, dict) and value.keys() == {"base64"}:  # the column's representation of a binary header
        with suppress(TypeError, ValueError):
            return base64.b64decode(value["base64"], validate=True)
    return value.encode() if isinstance(value, str) else encode_exact(value)
