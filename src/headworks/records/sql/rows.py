"""Converts records to the input rows of a query, and warns of values that SQLite would misinterpret.

Only the columns that the query names are bound. Names are resolved once for each set of fields, and conversions are
chosen once for each combination of value types.

Read next: `comparisons.py`, which adjusts these conversions for each comparison, and `results.py`,
for the opposite direction.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import partial
from math import inf
from typing import Any, NamedTuple

from headworks.errors import Refused
from headworks.model.escaping import encode_json
from headworks.model.records.field_types import BOOLEAN, FLOAT64, FRACTIONAL, JSON_NULL, FieldType, FieldTypes, fits
from headworks.model.records.wire_format import without_schema_id
from headworks.model.signals.device_values import NUMERIC, compared_number, is_placeholder, number_or_text
from headworks.model.signals.validity import PARTIAL_HEADER
from headworks.records.captured_changes import CHANGE_HEADER, INPUT_HEADER
from headworks.records.event_order import ORDER_HEADER
from headworks.records.record_fields import decoding_fault, text_of
from headworks.records.record_groups import RecordGroup, has_exact_fractions
from headworks.records.sql.aggregates import Aggregates
from headworks.records.sql.comparisons import StringColumns, placeholder_warning
from headworks.records.sql.expressions import compared_columns, usage_of
from headworks.records.sql.functions import QueryDatabase
from headworks.records.sql.state import PREVIOUS, STATE_TABLES, StateReferences
from headworks.records.sql.statements import ALONE, METADATA_COLUMNS, columns_of, depends_on_order, missing_columns
from headworks.records.sql.text import normalized
from headworks.records.sql.timestamps import TimeOperand
from headworks.records.typed_records import (
    TYPES_HEADER,
    decode_columns,
    decode_fields,
    field_text,
    parse_types,
    raw_types,
)
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

_HIDDEN_HEADERS = (TYPES_HEADER, CHANGE_HEADER, INPUT_HEADER, ORDER_HEADER, PARTIAL_HEADER)
FIELDS_MAX = 900  # columns of a row; SQLite limits the parameters of a statement
SHAPES_MAX = 500  # cached combinations of fields
SIGNATURES_MAX = 5000  # cached combinations of value types, over all shapes
WARNINGS_MAX = 5
_NON_FINITE = {"NaN": None, "Infinity": inf, "-Infinity": -inf}
_PAYLOAD_COLUMNS = {ALONE, *(f"{table}.{ALONE}" for table in STATE_TABLES)}
_Conversion = Callable[[Any], Any]


@dataclass(frozen=True, eq=False, slots=True)
class Layout:
    """The columns of a row. Compared and hashed by identity."""

    columns: tuple[str, ...]
    fields: Mapping[str, str]  # by column
    types: FieldTypes  # by column
    is_object: bool = True  # otherwise the last column is the whole value
    is_complete: bool = False  # it has every column of the record
    keeps_tombstone: bool = False  # computed fields do not turn a tombstone into a value


class Batch(NamedTuple):
    """Records with one layout. Each column is a list: as `decoded` from the records, and as `bound` in SQLite."""

    layout: Layout
    records: Sequence[Record]
    decoded: list[list[Any]]
    bound: list[list[Any]]


@dataclass(slots=True)
class _Shape:
    """Cached decisions for records with the same fields and declared types."""

    layout: Layout
    fields: tuple[str, ...]
    bindings: dict[tuple[type, ...], tuple[Layout, list[tuple[int, _Conversion]]]] = field(default_factory=dict)
    variants: dict[tuple[str, ...], Layout] = field(default_factory=dict)  # by undeclared boolean columns


def text_or_bytes(data: bytes | None) -> str | bytes | None:
    """Decode valid UTF-8."""
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return data


def texts_or_bytes(items: Sequence[Any]) -> list[Any]:
    """`text_or_bytes` of each item."""
    try:
        return list(map(bytes.decode, items))
    except TypeError, UnicodeDecodeError:
        return list(map(text_or_bytes, items))


def plain_value(record: Record) -> int | Decimal | str | bytes | None:
    """The column `value` of a record that is not a JSON object."""
    value = None if record.value is None else text_or_bytes(without_schema_id(record.value))
    return number_or_text(value) if isinstance(value, str) else value


def original_of(name: str, layout: Layout, fields: Mapping[str, Any], record: Record | None) -> str | None:
    """The string from which a case-folded column was read, if any: a field, or else the bare payload of `record`."""
    for column, field_name in layout.fields.items():
        if column.casefold() == name and isinstance(text := fields[field_name], str):
            return text
    if name not in _PAYLOAD_COLUMNS or layout.is_object or record is None or record.value is None:
        return None
    payload = text_or_bytes(without_schema_id(record.value))
    return payload if isinstance(payload, str) else None


def headers_column(record: Record) -> str | None:
    """The headers as a JSON object, without those that describe types, order and captured changes."""
    headers = record.headers and [header for header in record.headers if header[0] not in _HIDDEN_HEADERS]
    return encode_json({name: text_of(value) for name, value in headers}).decode() if headers else None


def time_comparison_warning(column: str) -> str:
    """The warning for a column of strings that is compared with `time`."""
    return f"`{column}` is a string but is compared with `time`, a number; use unixepoch({column})"


def _signatures(columns: Sequence[list[Any]]) -> Iterable[tuple[type, ...]]:
    """The distinct combinations of value types."""
    if all(len({*map(type, column)}) == 1 for column in columns):
        return [tuple(type(column[0]) for column in columns)]
    return dict.fromkeys(zip(*(map(type, column) for column in columns), strict=True))


class RowReader:
    """Reads records as the rows that a query needs. Not thread-safe, but other threads may read `warnings`.

    `per_record`: the caller keeps each record until its results are built, so unchanged fields stay exact. The values
    of `state` are passed with each record, and converted like its fields. `on_strings` is called when `strings` grows.
    """

    def __init__(
        self,
        sql: str,
        *,
        per_record: bool = False,
        binds_key: bool = False,
        state: StateReferences | None = None,
        lookups: QueryDatabase | None = None,
        on_strings: Callable[[], None] = lambda: None,
    ) -> None:
        sql = normalized(sql)
        self.strings = StringColumns()
        self._on_strings = on_strings
        self._state = {name: name for name in state.names} if state else {}
        self._usage, self._per_record = usage_of(sql), per_record
        self.placeholder_count = self.word_count = 0  # of the strings that were read in place of numbers
        self.names, self.is_filter = self._usage.names, per_record and self._usage.is_filter
        self.warnings: list[str] = []
        self._ordered_with = compared_columns(sql, by_order=True)
        self.aggregates = Aggregates(sql)
        self._unguarded = usage_of(normalized(self.aggregates.sql)).in_arithmetic
        self._selects_time = re.search(r"(?<![\w.])`?time`?\s+as\s+`?time\b", sql, re.IGNORECASE) is not None
        if self._usage.miscompares_datetime:
            self.warn("datetime() is compared as a string with a different time format; use it on both sides")
        self._binds_all = self._usage.has_star and not self.is_filter
        self._required = missing_columns(state.stateless_sql if state else sql, (*METADATA_COLUMNS, ALONE), lookups)
        self._has_key = binds_key or self._binds_all or "key" in self.names
        self._has_headers = self._binds_all or "headers" in self.names
        self._metadata = ("key",) * self._has_key + ("time",) + ("headers",) * self._has_headers + (*self._state,)
        self._shapes: dict[tuple[Any, ...], _Shape] = {}
        self._signatures = 0
        keeps_tombstone = ALONE not in self.names and (self._binds_all or bool(self._required))
        plain = Layout((*self._metadata, ALONE), self._state, {}, False, self._binds_all, keeps_tombstone)
        self._plain = _Shape(plain, ())

    def read(self, record: Record, state: Sequence[Any] = ()) -> tuple[Layout, list[Any], dict[str, Any]]:
        """The layout, the values of its columns, and all decoded fields. Raises Refused for an unreadable record."""
        header = raw_types(record) if record.headers else None
        fields = decode_fields(record.value, decimals=header is not None and self._keeps_zeros(header))
        time = record.timestamp_ms / 1000
        values: list[Any] = [text_or_bytes(record.key), time] if self._has_key else [time]
        if self._has_headers:
            values.append(headers_column(record))
        values += state
        if fields is not None:
            shape = self._shapes.get((header, *fields)) or self._shape(header, fields)
            values += map(fields.__getitem__, shape.fields)
        elif self._required and record.value is not None:
            reason = decoding_fault(record.value) or "the value is not a JSON object"
            raise Refused(f"cannot read the field `{self._required[0]}`: {reason}")
        else:
            shape, fields = self._plain, {}
            values.append(plain_value(record))
        signature = tuple(map(type, values))
        layout, conversions = shape.bindings.get(signature) or self._binding(shape, signature)
        for index, convert in conversions:
            values[index] = convert(values[index])
        if state:
            fields.update(zip(self._state, state, strict=True))
        return layout, values, fields

    def read_columns(self, records: Sequence[Record], state: Sequence[list[Any]] = ()) -> Batch | None:
        """`read` for records with the same fields and headers. None if they differ, or if field order matters."""
        columns, header = RecordColumns.of(records), raw_types(records[0])
        if self._binds_all or not columns.has_same_headers or self._keeps_zeros(header):
            return None
        values = columns.values
        sample = decode_fields(values[0])
        if sample is None or depends_on_order(sample):
            return None
        shape = self._shapes.get((header, *sample)) or self._shape(header, sample)
        if (fields := decode_columns(values, sample, shape.fields)) is None:
            return None
        decoded: list[list[Any]] = [texts_or_bytes(columns.keys)] if self._has_key else []
        decoded.append([time_ms / 1000 for time_ms in columns.timestamps_ms])
        if self._has_headers:
            decoded.append([headers_column(records[0])] * len(records))
        return self._bound(shape, records, [*decoded, *state, *fields])

    def read_group(self, group: RecordGroup) -> Batch | None:
        """`read_columns` for decoded records, and a query without `*` or state. `time` is 0 if it is unused."""
        records = group.records
        decoded: list[list[Any]] = [texts_or_bytes(records.keys)] if self._has_key else []
        if "time" in self.names:
            decoded.append([time_ms / 1000 for time_ms in records.timestamps_ms])
        else:
            decoded.append([0.0] * len(records))
        if self._has_headers:
            decoded.append(list(map(headers_column, records)))
        if group.fields is not None:
            shape = self._shapes.get((group.header, *group.fields)) or self._shape(group.header, group.fields)
            return self._bound(shape, records, [*decoded, *map(group.column, shape.fields)])
        if self._required:
            return None
        return self._bound(self._plain, records, [*decoded, list(map(plain_value, records))])

    def _bound(self, shape: _Shape, records: Sequence[Record], decoded: list[list[Any]]) -> Batch | None:
        layouts, conversions = set[Layout](), defaultdict[int, dict[type, _Conversion]](dict)
        for signature in _signatures(decoded):
            layout, needed = shape.bindings.get(signature) or self._binding(shape, signature)
            layouts.add(layout)
            for index, convert in needed:
                conversions[index][signature[index]] = convert
        bound = list(decoded)
        for index, by_type in conversions.items():
            bound[index] = [by_type[type(value)](value) if type(value) in by_type else value for value in bound[index]]
        return Batch(layouts.pop(), records, decoded, bound) if len(layouts) == 1 else None

    def _keeps_zeros(self, header: bytes | None) -> bool:
        return self._per_record and has_exact_fractions(header)

    def _shape(self, header: bytes | None, fields: Mapping[str, Any]) -> _Shape:
        pairs = zip(columns_of(fields), fields, strict=True)
        bound = {column: name for column, name in pairs if self._binds_all or column.casefold() in self.names}
        if clashes := self._state.keys() & map(str.casefold, bound):
            raise Refused(f"cannot query a record with a field named `{min(clashes)}`")
        columns = (*self._metadata, *bound)
        if len(columns) > FIELDS_MAX:
            raise Refused(f"cannot query a record with {len(columns)} fields", hint=f"the limit is {FIELDS_MAX}")
        if self._selects_time and "time" in map(str.casefold, fields):
            self.warn("`time` is the record's timestamp; the field of that name is the column `value_time`")
        declared = parse_types(header)
        types = dict(zip(columns_of(declared), declared.values(), strict=True))  # also of missing fields
        types = {column: field_type for column, field_type in types.items() if column not in bound}
        types |= {column: declared[name] for column, name in bound.items() if name in declared}
        for column, field_type in list(types.items()) if self._state else ():
            if (reference := f"{PREVIOUS}.{column.casefold()}") in self._state and field_type != JSON_NULL:
                types[reference] = field_type
        if len(self._shapes) >= SHAPES_MAX:
            self._shapes.clear()
        shape = _Shape(Layout(columns, bound | self._state, types, is_complete=self._binds_all), tuple(bound.values()))
        if not self._binds_all:  # records that differ only in unused fields share a statement
            shape = self._shapes.setdefault((header, None, *bound.items()), shape)
        self._shapes[header, *fields] = shape
        return shape

    def _binding(self, shape: _Shape, signature: tuple[type, ...]) -> tuple[Layout, list[tuple[int, _Conversion]]]:
        layout, conversions, booleans = shape.layout, [], []
        for index, (column, kind) in enumerate(zip(layout.columns, signature, strict=True)):
            is_payload = not layout.is_object and column in _PAYLOAD_COLUMNS
            if convert := self._conversion(column, kind, layout.types.get(column), is_payload=is_payload):
                conversions.append((index, convert))
            if is_payload or (kind is str and column not in layout.types):
                self._note_strings(column.casefold(), is_converted=is_payload or convert is not None)
            if kind is bool and column not in layout.types and column.casefold() in self.names:
                booleans.append(column)
        if booleans:
            variant = replace(layout, types={**layout.types, **dict.fromkeys(booleans, BOOLEAN)})
            layout = shape.variants.setdefault(tuple(booleans), variant)
        self._signatures += 1
        if self._signatures % SIGNATURES_MAX == 0:
            self._shapes.clear()
        shape.bindings[signature] = layout, conversions
        return layout, conversions

    def _note_strings(self, name: str, *, is_converted: bool) -> None:
        is_metadata = (name.partition(".")[2] if name in self._state else name) in METADATA_COLUMNS
        is_known = name in (self.strings.converted if is_converted else self.strings.untyped)
        if is_metadata or is_known or name not in self.names:
            return
        self.strings.untyped.add(name)
        if is_converted:
            self.strings.converted.add(name)
        self._on_strings()

    def _conversion(
        self, column: str, kind: type, declared: FieldType | None, *, is_payload: bool
    ) -> _Conversion | None:
        """The function that prepares values of one Python type for SQLite, if they need one."""
        name, usage = column.casefold(), self._usage
        is_fractional = declared is not None and declared.kind in FRACTIONAL
        is_compared = name in usage.compared_with_number and self.names.isdisjoint(("typeof", "json_type"))
        if kind is str:
            if is_fractional:
                return lambda text: _NON_FINITE.get(text, text)
            if is_compared and (name == "key" or declared is not None):
                self.warn(f"`{column}` is a string but is compared with a number; use cast({column} as real)")
            elif is_compared and name not in usage.compared_with_string:
                return partial(self._compared_string, column)
            if operands := usage.compared_with_times.get(name):
                return partial(self._checked_time, column, operands)
            if name in self._ordered_with and name != "key" and name not in usage.compared_with_string:
                return partial(self._ordered_string, column, declared is None)
            if is_compared and name != "key" and declared is None:
                return partial(self._number_or_word, column)
            return partial(self._checked_string, column) if name in self._unguarded else None
        if kind in (dict, list):
            if is_compared:
                self.warn(f"`{column}` has arrays or objects but is compared with a number, so they count as null")
            return (lambda _: None) if is_compared else field_text
        if kind not in (bool, int, float, Decimal):
            return None
        if name in usage.compared_with_string and not (
            is_payload or "typeof" in self.names or name in usage.in_arithmetic
        ):
            self.warn(f"`{column}` is not a string but is compared with one")
        if kind is int:
            return partial(self._integer, column, is_fractional and usage.divides)
        return int if kind is bool else partial(self._double, column) if kind is Decimal else None

    def _integer(self, column: str, as_double: bool, value: int) -> float:
        """JSON writes the double 900.0 as 900, which SQLite would divide as an integer."""
        if as_double and abs(value) <= 2**53:
            return float(value)
        return value if -(2**63) <= value < 2**63 else self._double(column, Decimal(value))

    def _double(self, column: str, value: Decimal) -> float:
        name, usage = column.casefold(), self._usage
        if (not self._per_record or name in usage.in_arithmetic or name in usage.compared) and not fits(value, FLOAT64):
            self.warn(f"the query rounds `{column}` to double precision (15 to 17 digits)")
        return float(value)

    def _checked_time(self, column: str, operands: Iterable[TimeOperand], text: str) -> str:
        for operand in operands:
            if operand.conflicts_with(text):
                advice = f"compare datetime({column}) with datetime(…)"
                self.warn(f"`{column}` is compared as a string with a different time format or offset; {advice}")
        return text

    def _checked_string(self, column: str, text: str) -> str | None:
        if NUMERIC.fullmatch(text) or "typeof" in self.names:
            return text
        if is_placeholder(text):
            self.placeholder_count += 1
            self.warn(placeholder_warning(column))
            return None
        self.word_count += column.casefold() in self._usage.in_arithmetic
        self.warn(f"`{column}` has non-numeric strings, which arithmetic treats as 0 or truncates")
        return text

    def _ordered_string(self, column: str, is_untyped: bool, text: str) -> float | str | None:
        """For a comparison with another column, in which "99.5" would rank above "100.5"."""
        if is_untyped and (is_placeholder(text) or not isinstance(number_or_text(text), str)):
            return self._compared_string(column, text)
        if "time" in self._ordered_with[column.casefold()]:
            self.warn(time_comparison_warning(column))
        return self._checked_string(column, text) if column.casefold() in self._unguarded else text

    def _compared_string(self, column: str, text: str) -> float | str | None:
        """SQLite ranks every string above every number."""
        if is_placeholder(text):
            return self._checked_string(column, text)
        if isinstance(number := number_or_text(text), str):
            self._warn_of_word(column, text)
        return float(number) if isinstance(number, Decimal) else number

    def _number_or_word(self, column: str, text: str) -> str | None:
        """For a column that is compared with both numbers and strings. Each comparison converts it as needed."""
        self._warn_of_word(column, text)
        return self._checked_string(column, text) if column.casefold() in self._unguarded else text

    def _warn_of_word(self, column: str, text: str) -> None:
        if isinstance(compared_number(text), str) and not is_placeholder(text):
            self.warn(f"`{column}` is a string but is compared with a number; use cast({column} as real)")

    def warn(self, warning: str) -> None:
        """Add to `warnings`."""
        if warning not in self.warnings and len(self.warnings) < WARNINGS_MAX:
            self.warnings.append(warning)
