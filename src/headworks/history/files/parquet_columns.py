"""Converts records to Arrow tables, and evolves the schema of a Parquet directory.

A new column has the declared type of its field, or the narrowest inferred type that is exact. It keeps that type while
its values fit. Otherwise it is widened to a type that also holds every value in earlier files, in the last resort to a
string. Readers that merge the schemas of all files therefore never round a value.

Read next: `column_values.py`, `model/records/field_types.py` and `odd_values.py`.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import reduce
from itertools import chain
from operator import or_
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa

from headworks.errors import Refused
from headworks.history.files.column_values import ColumnValues, SparseColumn
from headworks.history.files.odd_values import ODD_VALUES_OF, SUFFIX, split_odd_values
from headworks.model.records.field_types import (
    BOOLEAN,
    DECIMAL,
    FLOAT64,
    INT64,
    INTEGER_BITS,
    TEXT,
    FieldType,
    Kind,
    coerce,
    decimal_digits,
    decimal_type,
)
from headworks.model.signals.device_values import is_placeholder
from headworks.model.signals.validity import INVALID_HEADER, invalid_fields, invalid_header
from headworks.records.sql.rows import texts_or_bytes
from headworks.records.sql.statements import METADATA_COLUMNS
from headworks.records.typed_records import decode_fields, field_text, raw_types
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

TIME = pa.timestamp("ms", "UTC")
PRECISION_MAX = 38  # most readers convert longer decimals to doubles
DEFAULT_SCALE = 18  # of an unconstrained decimal
FITS_DOUBLE = b"headworks.fits_double"  # column metadata: no integer in this or an earlier file exceeds 2**53
_ARROW: dict[Kind, pa.DataType] = {
    "boolean": pa.bool_(),
    "int16": pa.int16(),
    "int32": pa.int32(),
    "int64": pa.int64(),
    "float32": pa.float32(),
    "float64": pa.float64(),
    "text": pa.string(),
    "bytes": pa.binary(),
    "date": pa.date32(),
    "time": pa.time64("us"),
    "timestamp": pa.timestamp("us"),
    "timestamptz": pa.timestamp("us", "UTC"),
}
_NATIVE: dict[str, set[type]] = {"boolean": {bool}, "float64": {int, float}, "text": {str}}  # Arrow checks their range
_NATIVE |= {kind: {int} for kind in INTEGER_BITS}
_NUMBERS = {int, float, Decimal}
_PARSED = ("bytes", "date", "time", "timestamp", "timestamptz")  # strings in JSON


class ColumnState(NamedTuple):
    """The state of a column. `fits_double`: it has integers, all of which a double represents exactly."""

    type: FieldType
    fits_double: bool = False


class Columns:
    """The columns of a directory besides `key` and `time`. `schema`: that of its newest file."""

    def __init__(self, schema: pa.Schema) -> None:
        self.separated: dict[str, str] = {}  # the fields that have had an odd value, and the column that holds it
        self._columns = {
            field.name: ColumnState(field_type_of(field.type), FITS_DOUBLE in (field.metadata or {}))
            for field in schema
            if field.name not in ("key", "time")
        }
        self._odd_columns = odd_columns(schema)
        self.placeholders: dict[str, str] = {}  # an example for each column in which one became null
        self.mixed: set[str] = set()  # the string columns that have received undeclared numbers
        self._spellings: dict[str, str] = {name.casefold(): name for name in reversed(self._columns)}

    @property
    def schema(self) -> pa.Schema:
        """The schema that holds all records so far."""
        fields = [
            pa.field(name, arrow_type_of(column.type), metadata=self._metadata(name))
            for name, column in self._columns.items()
        ]
        return pa.schema([("key", pa.string()), ("time", TIME), *fields])

    def _metadata(self, name: str) -> dict[bytes, bytes] | None:
        if name in self._odd_columns:
            return {ODD_VALUES_OF: self._odd_columns[name].encode()}
        return {FITS_DOUBLE: b"true"} if self._columns[name].fits_double else None

    def table(self, records: Sequence[Record]) -> pa.Table:
        """Convert records, adding and widening columns as needed."""
        columns = RecordColumns.of(records)
        return self._table(columns, ColumnValues(columns, self._names))

    def _table(self, records: Sequence[Record], decoded: ColumnValues) -> pa.Table:
        declared = decoded.declared
        records = RecordColumns.of(records)
        keys = key_column(records.keys)
        arrays = {"key": keys, "time": pa.array(records.timestamps_ms, TIME)}
        odd, marked = dict[str, SparseColumn](), defaultdict[int, list[str]](list)
        for name in dict.fromkeys([*self._columns, *declared]):
            given, spans = decoded.sparse_column(name)
            values = given
            before = self._columns.get(name)
            if declared.get(name) is None and (before is None or before.type != TEXT) and str in map(type, values):
                values = self._without_placeholders(name, values)
            if (column := typed_column(values, before, declared.get(name))) is None:
                continue
            became_text = column[1].type == TEXT and (before is None or before.type != TEXT)
            if became_text:
                values, texts = split_odd_values(values, declared.get(name) or (before.type if before else None))
                odd[name] = SparseColumn(texts, spans)
                column = typed_column(values, before, declared.get(name)) or column
            arrays[name], self._columns[name] = _with_gaps(column[0], spans, len(records)), column[1]
            if column[1].type == TEXT and not declared.get(name) and _NUMBERS.intersection(map(type, values)):
                self.mixed.add(name)
            for row in _nulled_placeholders(given, values, spans):
                marked[row].append(name)
        for name, (values, spans) in odd.items():
            if any(value is not None for value in values):
                arrays[self._text_column(name, arrays)] = _with_gaps(_array(values, TEXT), spans, len(records))
        for row, names in _null_readings(records, arrays):
            marked[row] += names
        if marked:
            arrays["headers"] = _array(with_invalid(decoded.column("headers"), marked), TEXT)
            self._columns["headers"] = ColumnState(TEXT)
        schema = self.schema
        return pa.Table.from_arrays([arrays[name] for name in schema.names], schema=schema)

    def _text_column(self, name: str, arrays: dict[str, pa.Array]) -> str:
        """The column for the odd values of a field. It avoids another field of that name."""
        companion = name
        while True:
            companion = self._spellings.setdefault(f"{companion}{SUFFIX}".casefold(), f"{companion}{SUFFIX}")
            used = arrays.get(companion)
            if used is None or (used.type == pa.string() and used.null_count == len(used)):
                self._columns[companion] = ColumnState(TEXT)
                self.separated[name] = companion
                self._odd_columns[companion] = name
                return companion

    def _without_placeholders(self, name: str, values: list[Any]) -> list[Any]:
        """A placeholder is null, unless other values make the column a string."""
        if not all(is_placeholder(value) for value in values if type(value) is str):
            return values
        self.placeholders.setdefault(name, next(value for value in values if type(value) is str))
        return [None if type(value) is str else value for value in values]

    def _names(self, fields: tuple[str, ...]) -> list[str]:
        """Names match regardless of case, as in SQL. A second spelling within one record gets a numbered column."""
        exact = {name for name in fields if name in self._columns or self._spellings.get(name.casefold()) == name}
        exact -= {*METADATA_COLUMNS}
        taken, names = {name.casefold() for name in exact}, []
        for field in fields:
            name, number = f"value_{field}" if field.casefold() in METADATA_COLUMNS else field, 2
            if field not in exact:
                is_respelled = field.casefold() in self._spellings and field.casefold() not in METADATA_COLUMNS
                if is_respelled and self._spellings.get(f"{field}_2".casefold()) == f"{field}_2":
                    name = f"{field}_2"
                while name.casefold() in taken:
                    name, number = f"{field}_{number}", number + 1
                name = self._spellings.setdefault(name.casefold(), name)
                taken.add(name.casefold())
            names.append(name)
        return names


def _with_gaps(array: pa.Array, spans: Sequence[range], length: int) -> pa.Array:
    """Put the values of a `SparseColumn` in their rows."""
    if len(array) == length:
        return array
    pieces, taken, end = [], 0, 0
    for span in spans:
        pieces += [pa.nulls(span.start - end, array.type), array.slice(taken, len(span))]
        taken += len(span)
        end = span.stop
    return pa.concat_arrays([*pieces, pa.nulls(length - end, array.type)])


def _nulled_placeholders(given: list[Any], stored: list[Any], spans: Sequence[range]) -> list[int]:
    if stored is given:
        return []
    rows = zip(chain.from_iterable(spans), given, stored, strict=True)
    return [row for row, value, result in rows if result is None and is_placeholder(value)]


def _null_readings(records: Sequence[Record], arrays: dict[str, pa.Array]) -> Iterator[tuple[int, list[str]]]:
    """The rows and fields of a device's records that consist of nulls. A stage that declares types marks its own."""
    fields = [array for name, array in arrays.items() if name not in METADATA_COLUMNS]
    if not (fields and all(array.null_count for array in fields)):
        return
    has_value = reduce(or_, (int.from_bytes(array.buffers()[0], "little") for array in fields))  # a bit for each row
    bits = f"{has_value:0{len(records)}b}"[::-1]
    for match in re.finditer("0", bits[: len(records)]):
        record = records[match.start()]
        if record.key and raw_types(record) is None and (names := list(decode_fields(record.value) or ())):
            yield match.start(), names


def with_invalid(headers: list[str | None], marked: dict[int, list[str]]) -> list[str | None]:
    """Without this header, an outage marker that became null could not be told from a missing field."""
    for row, names in marked.items():
        known = msgspec.json.decode(headers[row] or "{}")
        known[INVALID_HEADER] = invalid_header([*invalid_fields(known.get(INVALID_HEADER, "")), *names])
        headers[row] = msgspec.json.encode(known).decode()
    return headers


def typed_column(
    values: list[Any], before: ColumnState | None, declared: FieldType | None
) -> tuple[pa.Array, ColumnState] | None:
    """The values in the best type that holds all of them; None for a new, undeclared column of nulls."""
    for candidate in _candidates(values, before, declared):
        if _rounds_decimals(values, declared, candidate):
            continue
        with suppress(Refused, pa.ArrowInvalid, pa.ArrowTypeError, TypeError, OverflowError):
            is_double = candidate == declared == FLOAT64
            array = _doubles(values) if is_double else _array(values, candidate)
            is_small = (before is None or before.fits_double) and _fits_double(values, candidate)
            return array, ColumnState(candidate, is_small)
    return None


def odd_columns(fields: Iterable[pa.Field]) -> dict[str, str]:
    """The columns that hold odd values, each with the column in which those are null."""
    return {
        field.name: field.metadata[ODD_VALUES_OF].decode()
        for field in fields
        if ODD_VALUES_OF in (field.metadata or {})
    }


def key_column(keys: Iterable[bytes | None]) -> pa.Array:
    """The keys of records, as a file stores them."""
    return _array(texts_or_bytes(list(keys)), TEXT)


def united_schema(schemas: Iterable[pa.Schema]) -> pa.Schema | None:
    """All columns of these schemas; None if one has several types or spellings."""
    fields = dict[str, pa.Field]()
    for field in (field for schema in schemas for field in schema):
        if not fields.get(field.name.casefold(), field).equals(field):
            return None
        fields[field.name.casefold()] = field
    return pa.schema(fields.values())


def exact_type(fields: Iterable[pa.Field]) -> pa.DataType | None:
    """A numeric type that holds every value of these columns; None if there is none."""
    columns = {ColumnState(field_type_of(field.type), FITS_DOUBLE in (field.metadata or {})) for field in fields}
    for candidate in (*(column.type for column in columns), FLOAT64):
        if candidate != TEXT and all(column.type == candidate or _widens(column, candidate) for column in columns):
            return arrow_type_of(candidate)
    return None


def with_columns(table: pa.Table, schema: pa.Schema) -> pa.Table:
    """Add the missing columns, filled with null."""
    present = set(table.column_names)
    columns = [table[field.name] if field.name in present else pa.nulls(len(table), field.type) for field in schema]
    return pa.Table.from_arrays(columns, schema=schema)


def arrow_type_of(field_type: FieldType) -> pa.DataType:
    """The inverse of `field_type_of`."""
    is_decimal = field_type.kind == "decimal"
    element = pa.decimal128(field_type.precision, field_type.scale) if is_decimal else _ARROW[field_type.kind]
    return pa.list_(pa.field("element", element)) if field_type.is_array else element


def field_type_of(arrow_type: pa.DataType) -> FieldType:
    """The type of the values in a column."""
    if pa.types.is_list(arrow_type):
        return field_type_of(arrow_type.value_type)._replace(is_array=True)
    if pa.types.is_decimal(arrow_type):
        return decimal_type(arrow_type.precision, arrow_type.scale)
    return next((FieldType(kind) for kind, known in _ARROW.items() if known == arrow_type), TEXT)


def _array(values: list[Any], field_type: FieldType) -> pa.Array:
    """Raises an error unless the type holds every value exactly."""
    kinds = {*map(type, values)} - {type(None)}
    if not field_type.is_array and kinds <= _NATIVE.get(field_type.kind, set()):
        return pa.array(values, arrow_type_of(field_type))
    if not field_type.is_array and kinds == {str} and field_type.kind in ("timestamp", "timestamptz"):
        return _timestamps(values, field_type)
    if field_type == TEXT:
        return pa.array([None if value is None else field_text(value) for value in values], pa.string())
    return pa.array([coerce(value, field_type) for value in values], arrow_type_of(field_type))


def _timestamps(texts: list[str | None], field_type: FieldType) -> pa.Array:
    """Each distinct text is parsed once, because readings that are taken or sent together share their times."""
    distinct = dict.fromkeys(texts)
    parsed = pa.array([coerce(text, field_type) for text in distinct], arrow_type_of(field_type))
    if len(distinct) == len(texts):
        return parsed
    microseconds = dict(zip(distinct, parsed.view(pa.int64()).to_pylist(), strict=True))
    return pa.array(list(map(microseconds.__getitem__, texts)), parsed.type)


def _doubles(values: list[Any]) -> pa.Array:
    """JSON may spell a large double as an integer, which Arrow rejects above 2**53 even if it is exact."""
    try:
        return _array(values, FLOAT64)
    except pa.ArrowInvalid, OverflowError:
        return pa.array([coerce(value, FLOAT64) for value in values], pa.float64())


def _rounds_decimals(values: list[Any], declared: FieldType | None, candidate: FieldType) -> bool:
    """`coerce` takes 17 digits for a printed double, but in a declared decimal each digit counts."""
    if declared is None or declared.kind != "decimal" or candidate.kind not in ("float32", "float64"):
        return False
    return any(type(value) is Decimal and value != Decimal(repr(float(value))) for value in values)


def _fits_double(values: list[Any], field_type: FieldType) -> bool:
    is_integer = field_type.kind in INTEGER_BITS and not field_type.is_array
    return is_integer and max(map(abs, filter(None, values)), default=0) <= 2**53


def _candidates(values: list[Any], before: ColumnState | None, declared: FieldType | None) -> Iterator[FieldType]:
    """The types to try for a column, best first; none for a new, undeclared column of nulls."""
    if before and (before.type.kind not in _PARSED or declared is None or declared.kind == before.type.kind):
        yield before.type
    kinds = {*map(type, values)} - {type(None)}
    if not (kinds or declared or before):
        return
    preferred = [storage_type(declared, values)] if declared else []
    if kinds == {bool}:
        preferred.append(BOOLEAN)
    elif kinds == {int}:
        preferred += [INT64, decimal_type(PRECISION_MAX, 0)]
    elif kinds <= {int, float, Decimal}:
        preferred.append(FLOAT64)
    yield from (candidate for candidate in preferred if before is None or _widens(before, candidate))
    if kinds <= {int, float, Decimal} and (before is None or _widens(before, storage_type(DECIMAL, values))):
        yield storage_type(DECIMAL, values)
    yield TEXT


def storage_type(declared: FieldType, values: list[Any]) -> FieldType:
    """The closest type that common Parquet readers support."""
    if declared.kind == "json":
        return TEXT
    if declared.kind != "decimal":
        return declared if declared.kind in _ARROW else declared._replace(kind="text")
    if 0 < declared.precision <= PRECISION_MAX:
        return declared
    elements = (element for value in values for element in (value if type(value) is list else [value]))
    digits = [decimal_digits(Decimal(str(number))) for number in elements if type(number) in (int, float, Decimal)]
    before, after = map(max, zip((0, 0), *digits, strict=True))
    scale = min(PRECISION_MAX, max(after, min(DEFAULT_SCALE, PRECISION_MAX - before)))
    return declared._replace(precision=PRECISION_MAX, scale=scale)


def _widens(column: ColumnState, new: FieldType) -> bool:
    """Whether a numeric type holds every value that the column may have had."""
    old = column.type
    if old.is_array != new.is_array:
        return False
    if new.kind == "float64":
        return column.fits_double or old.kind == "float32"
    if bits := INTEGER_BITS.get(old.kind):
        return INTEGER_BITS.get(new.kind, 0) > bits or new.precision - new.scale >= len(str(2 ** (bits - 1)))
    is_wider = new.scale >= old.scale and new.precision - new.scale >= old.precision - old.scale
    return old.kind == new.kind == "decimal" and is_wider
