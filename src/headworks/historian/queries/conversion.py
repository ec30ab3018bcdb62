"""Converts the chunks of a topic to Parquet files, and reuses the results of earlier queries.

Topics are converted by the code of the Parquet target. So a topic and its archive have the same columns, and types
come from all records read, whereas DuckDB's JSON reader would round values that do not fit its guess.

The conversion of a chunk is a pure function of its records, the time range, the topic's schema, the columns of the
chunks before it, and the installed code. The cache key covers all of these, so a cached result equals a fresh one.

Most groups of records add no column and change no type. Of those, only the columns that the query uses are converted.
The inferred type of an omitted column can then be outdated, so that column must not be read. The cache entry lists
the omitted columns, and a query that needs one of them replaces the entry with a complete one.
"""

import gc
import hashlib
import os
import re
from collections.abc import Iterable, Iterator, Sequence, Set
from contextlib import suppress
from decimal import Decimal
from functools import cache, partial
from operator import itemgetter
from pathlib import Path
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.historian.queries.cache import QueryCache
from headworks.historian.queries.scan import ALL_TIME
from headworks.history.files.column_values import ColumnValues
from headworks.history.files.odd_values import SUFFIX
from headworks.history.files.parquet_columns import TIME, Columns, ColumnState, key_column, typed_column
from headworks.history.topic_chunks import CHUNK_OFFSETS, Chunk, TopicPart, chunks_in
from headworks.host import installed_code
from headworks.model.records.field_types import TEXT, FieldType
from headworks.model.specs import TopicSchema
from headworks.operations.topics.as_read import TopicReader
from headworks.records.sql.rows import plain_value
from headworks.records.sql.statements import METADATA_COLUMNS
from headworks.records.typed_records import declared_types, decode_sparse_columns
from headworks.stage.transforms.decoding import avro_decoder, with_schema_types
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Fields, Record

GROUP_RECORDS_MAX, GROUP_BYTES_MAX = CHUNK_OFFSETS + 8192, 8 << 20  # converted at once
_CODE = ("historian/queries", "history", "model", "operations/topics", "records", "signals", "stage", "streams")
_NUMBERS = frozenset({int, float, Decimal})
_key_of, _value_of, _headers_of, _time_of = map(itemgetter, range(4))
_as_record = partial(tuple.__new__, Record)
_VOLATILE = re.compile(r"random|now|current_|localtime|(date|time|day|epoch)\s*\(\s*\)|strftime", re.IGNORECASE)


class _Inferred(msgspec.Struct):
    """The state that one chunk passes to the next. `numeric`: the columns that had a number."""

    columns: dict[str, ColumnState] = {}
    spellings: dict[str, str] = {}
    numeric: list[str] = []
    placeholders: dict[str, str] = {}
    odd_columns: dict[str, str] = {}


class _Converted(msgspec.Struct):
    """The result for one chunk. `unparsed`: how many of its `rows` have no fields. `omitted` is case-folded."""

    files: list[bytes]
    rows: int
    unparsed: int
    inferred: _Inferred
    omitted: frozenset[str]


class _ObservedColumns(Columns):
    """Also counts the records that have no fields, and notes the columns that had a number."""

    def __init__(self, inferred: _Inferred) -> None:
        super().__init__(pa.schema([]))
        self._columns, self._spellings = dict(inferred.columns), dict(inferred.spellings)
        self._odd_columns = dict(inferred.odd_columns)
        self.numeric, self.unparsed, self.placeholders = set(inferred.numeric), 0, dict(inferred.placeholders)
        self.omitted = set[str]()

    @classmethod
    def of(cls, schema: pa.Schema) -> _ObservedColumns:
        columns = Columns(schema)
        return cls(_Inferred(columns._columns, columns._spellings, odd_columns=columns._odd_columns))

    @property
    def inferred(self) -> _Inferred:
        numeric = sorted(self.numeric)
        return _Inferred(self._columns, self._spellings, numeric, self.placeholders, self._odd_columns)

    def _table(self, records: Sequence[Record], decoded: ColumnValues) -> pa.Table:
        table = super()._table(records, decoded)
        for name in set(table.column_names[2:]) - self.numeric - {"headers"}:
            if {*map(type, decoded.column(name))} & _NUMBERS:
                self.numeric.add(name)
        if "value" in table.column_names:
            self.unparsed += sum(
                value is not None and value == plain_value(record)
                for value, record in zip(decoded.column("value"), records, strict=True)
            )
        return table

    def partial_table(self, records: Sequence[Fields], used: Set[str]) -> pa.Table | None:
        """The `key`, `time` and `used` columns of `table`. None if it would add a column or change a used one."""
        if any(self._spellings.get(name.casefold()) != name for name in self._columns if name != "headers"):
            return None  # two columns differ only in case
        fields = {name: _field_of(name) for name in self._spellings.values() if name not in METADATA_COLUMNS}
        declared = _declared_types(records, {field for name, field in fields.items() if name in self._columns})
        if declared is None:
            return None
        names = [name for name in fields if name.casefold() in used or name not in self._columns]
        values = list(map(_value_of, records))
        if (columns := decode_sparse_columns(values, [*fields.values()], [fields[name] for name in names])) is None:
            return None
        arrays = {"key": _key_column(records), "time": pa.array(list(map(_time_of, records)), TIME)}
        for name, column in zip(names, columns, strict=True):
            if name not in self._columns:  # the field has always been null
                if column.count(None) < len(column):
                    return None
            elif (array := self._unchanged_column(name, column, declared.get(fields[name]))) is not None:
                arrays[name] = array
            else:
                return None
        self.omitted |= {"headers", *(name.casefold() for name in self._columns if name not in arrays)}
        schema = self.schema
        return pa.Table.from_arrays(list(arrays.values()), schema=pa.schema(map(schema.field, arrays)))

    def _unchanged_column(self, name: str, values: list[Any], declared: FieldType | None) -> pa.Array | None:
        """None if the values would change anything that has been inferred about the column."""
        before = self._columns[name]
        kinds = {*map(type, values)}
        if kinds & _NUMBERS and name not in self.numeric:
            return None
        if str in kinds and declared is None and before.type != TEXT:
            if name not in self.placeholders:
                return None
            values = self._without_placeholders(name, values)
        column = typed_column(values, before, declared)
        return column[0] if column and column[1] == before else None


def _declared_types(records: Sequence[Fields], fields: Set[str]) -> dict[str, FieldType] | None:
    """None if the records disagree, or declare another field or a type for which fractions are decoded differently."""
    declared = dict[str, FieldType]()
    for headers in set(map(_headers_of, records)):
        for field, field_type in declared_types(Record(headers=headers)).items():
            is_decoded_differently = field_type.kind in ("json", "decimal")
            if is_decoded_differently or field not in fields or declared.setdefault(field, field_type) != field_type:
                return None
    return declared


def _key_column(records: Sequence[Fields]) -> pa.Array:
    keys = list(map(_key_of, records))
    try:
        return pa.array(keys, pa.string())
    except pa.ArrowInvalid:  # a key is not UTF-8
        return key_column(keys)


def _field_of(column: str) -> str:
    """The usual field of a column. A field such as `time` has the column `value_time`."""
    field = column.removeprefix("value_")
    return field if field.casefold() in METADATA_COLUMNS else column


class TopicConversion:
    """Writes the records of one topic to files in a directory, which are listed in `paths`.

    With `used`, the case-folded names in a query, the files may lack other columns. Those are listed in `omitted`.
    """

    def __init__(
        self, name: str, reader: TopicReader, directory: Path, query_cache: QueryCache, used: Set[str] | None = None
    ) -> None:
        self._name, self._reader, self._directory, self._cache = name, reader, directory, query_cache
        self._avro, self._inferred = avro_decoder(os.environ), _Inferred()
        self.paths, self.rows, self.unparsed = list[Path](), 0, 0
        self.omitted = set[str]()
        self._used = None if used is None or any(map(_depends_on_other_columns, used)) else used
        gc.set_threshold(10 * GROUP_RECORDS_MAX)  # records have no cycles, and scanning them is expensive

    @property
    def columns(self) -> list[str]:
        """The names of the columns so far, besides `key` and `time`."""
        return list(self._inferred.columns)

    @property
    def mixed(self) -> list[str]:
        """The string columns that also had numbers."""
        columns, numeric = self._inferred.columns, self._inferred.numeric
        return [name for name, column in columns.items() if column.type == FieldType("text") and name in numeric]

    @property
    def placeholders(self) -> dict[str, str]:
        """An example for each column in which a placeholder became null."""
        return self._inferred.placeholders

    @property
    def _schema(self) -> TopicSchema | None:
        return self._reader.spec.schema if self._reader.spec else None

    def continue_from(self, schema: pa.Schema) -> None:
        """Start with the columns of the topic's archive, so that the records get the types that it will give them."""
        self._inferred = _ObservedColumns.of(schema).inferred

    def add_parts(self, cluster: KafkaClient, parts: Iterable[TopicPart], keys: Sequence[str] = ()) -> Iterator[None]:
        """Add the records of these parts of the topic, and yield after each chunk."""
        for ranges, times, is_missing in parts:
            for chunk in chunks_in(cluster, ranges, is_missing):
                self.add_chunk(chunk, times, keys)
                yield

    def add_chunk(self, chunk: Chunk, period: range, keys: Sequence[str] = ()) -> None:
        """Add the records of a chunk that are in the period. Those without one of `keys` may be omitted."""
        if period != ALL_TIME:  # the overlap is the same for all periods that contain the chunk
            times = self._times(chunk)
            if not (period := range(max(period.start, times.start), min(period.stop, times.stop))):
                return
            period = ALL_TIME if period == times else period
        schema = self._schema
        key = _key(chunk.digest, period.start, period.stop - 1, self._name, schema, self._inferred, keys)
        is_pure = not self._avro and not (schema and _VOLATILE.search(" ".join(schema.convert.values())))
        if is_pure and (cached := self._cache.get(key)):
            converted = msgspec.msgpack.decode(cached, type=_Converted)
            if not converted.omitted or (self._used is not None and self._used.isdisjoint(converted.omitted)):
                self._add(converted)
                return
            self._used = None  # queries of this topic differ, so complete entries pay
        batches = chunk.groups(records_min=1)
        if period != ALL_TIME:
            since, until = period.start, period.stop
            batches = ([record for record in batch if since <= _time_of(record) < until] for batch in batches)
        if encoded := {key.encode() for key in keys}:
            batches = (_with_keys(batch, encoded) for batch in batches)
        converted = self._convert(_groups(batches), self._used)
        if is_pure and chunk.is_cacheable and self._schema == schema:  # the reader follows changes of the schema
            self._cache.put(key, msgspec.msgpack.encode(converted))
        self._add(converted)

    def add_records(self, records: list[Record]) -> None:
        """Add one file, even if there are no records."""
        self._add(self._convert([records], used=None))

    def add_columns(self, records: list[Record]) -> None:
        """Add a file without rows, which has the columns and types that these records would add."""
        columns = _ObservedColumns(self._inferred)
        decoded = records
        if self._avro or self._schema:
            decoded = []
            for record in records:
                with suppress(Refused):  # it is not part of the query
                    decoded.append(self._decode(record))
        if self.paths and self._used is not None and columns.partial_table(decoded, self._used) is not None:
            return  # they add nothing that the query uses
        pq.write_table(columns.table(decoded).slice(0, 0), file := pa.BufferOutputStream())
        self._add(_Converted([file.getvalue().to_pybytes()], 0, 0, columns.inferred, frozenset()))

    def _times(self, chunk: Chunk) -> range:
        """Batch headers lack the oldest timestamp, so finding it unpacks the chunk."""
        key = _key(chunk.digest)
        if (bounds := self._cache.get(key)) is None:
            times = [record.timestamp_ms for record in chunk.records()]
            bounds = msgspec.msgpack.encode((min(times, default=0), max(times, default=-1)))
            if chunk.is_cacheable:
                self._cache.put(key, bounds)
        oldest_ms, newest_ms = msgspec.msgpack.decode(bounds)
        return range(oldest_ms, newest_ms + 1)

    def _convert(self, groups: Iterable[Sequence[Fields]], used: Set[str] | None) -> _Converted:
        columns, files, rows = _ObservedColumns(self._inferred), [], 0
        for group in groups:
            records = list(map(self._decode, map(_as_record, group))) if self._avro or self._schema else group
            table = None if used is None else columns.partial_table(records, used)
            if table is None:
                table = columns.table(list(map(_as_record, records)))
            pq.write_table(table, file := pa.BufferOutputStream(), use_dictionary=False, write_statistics=False)
            files.append(file.getvalue().to_pybytes())
            rows += len(group)
        return _Converted(files, rows, columns.unparsed, columns.inferred, frozenset(columns.omitted))

    def _decode(self, record: Record) -> Record:
        """Decode as a stage does. A failure ends the query, because skipping the record would falsify it."""
        try:
            converted = self._reader.convert(self._avro(record) if self._avro else record)
            return with_schema_types(converted, schema) if (schema := self._schema) else converted
        except Refused as error:
            message = f"cannot read record {record.offset} of {self._name}: {error.message}"
            raise Refused(message, hint="exclude the record with --from or --until") from error

    def _add(self, converted: _Converted) -> None:
        for data in converted.files:
            self.paths.append(self._directory / f"{len(self.paths)}.parquet")
            self.paths[-1].write_bytes(data)
        self._inferred = converted.inferred
        self.rows += converted.rows
        self.unparsed += converted.unparsed
        self.omitted |= converted.omitted


def _depends_on_other_columns(name: str) -> bool:
    """`headers` lists the invalid fields of a record, and `x_text` holds the odd values of `x`."""
    return name == "headers" or SUFFIX in name


def _with_keys(records: list[Fields], keys: Set[bytes]) -> list[Fields]:
    """Also keeps binary keys, because they have another text."""
    return [record for record in records if (key := _key_of(record)) in keys or not (key or b"").isascii()]


def _groups(batches: Iterable[list[Fields]]) -> Iterator[list[Fields]]:
    """A group ends with the record that reaches a limit, wherever the batches end."""
    group, size_bytes = list[Fields](), 0
    for batch in batches:
        batch_bytes = sum(map(len, filter(None, map(_value_of, batch))))
        if len(group) + len(batch) <= GROUP_RECORDS_MAX and size_bytes + batch_bytes < GROUP_BYTES_MAX:
            group += batch
            size_bytes += batch_bytes
            continue
        for record in batch:
            if len(group) >= GROUP_RECORDS_MAX or size_bytes >= GROUP_BYTES_MAX:
                yield group
                group, size_bytes = [], 0
            group.append(record)
            size_bytes += len(_value_of(record) or b"")
    if group:
        yield group


def _key(*inputs: object) -> str:
    return hashlib.sha256(msgspec.msgpack.encode((code_versions(), inputs))).hexdigest()


@cache
def code_versions() -> tuple[str, ...]:
    """Part of every cache key."""
    return installed_code.digest(_CODE), pa.__version__, msgspec.__version__
