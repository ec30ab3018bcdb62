"""Converts the chunks of a topic to Parquet files, and reuses the results of earlier queries.

Topics are converted by the code of the Parquet target. So a topic and its archive have the same columns, and types
come from all records read, whereas DuckDB's JSON reader would round values that do not fit its guess.

The conversion of a chunk is a pure function of its records, the time range, the topic's schema, the columns of the
chunks before it, and the installed code. The cache key covers all of these, so a cached result equals a fresh one.
"""

from __future__ import annotations

import gc
import hashlib
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from functools import cache
from pathlib import Path

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Refused
from headworks.historian.queries.cache import QueryCache
from headworks.historian.queries.scan import ALL_TIME
from headworks.history.files.column_values import ColumnValues
from headworks.history.files.parquet_columns import Columns, ColumnState
from headworks.history.topic_chunks import CHUNK_OFFSETS, Chunk, TopicPart, chunks_in
from headworks.host import installed_code
from headworks.model.records.field_types import FieldType
from headworks.model.specs import TopicSchema
from headworks.operations.topics.as_read import TopicReader
from headworks.records.sql.rows import plain_value
from headworks.stage.transforms.decoding import avro_decoder, with_schema_types
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record

GROUP_RECORDS_MAX, GROUP_BYTES_MAX = CHUNK_OFFSETS + 8192, 8 << 20  # converted at once
_CODE = ("historian/queries", "history", "model", "operations/topics", "records", "signals", "stage", "streams")
_VOLATILE = re.compile(r"random|now|current_|localtime|(date|time|day|epoch)\s*\(\s*\)|strftime", re.IGNORECASE)


class _Inferred(msgspec.Struct):
    """The state that one chunk passes to the next. `numeric`: the columns that had a number."""

    columns: dict[str, ColumnState] = {}
    spellings: dict[str, str] = {}
    numeric: list[str] = []
    placeholders: dict[str, str] = {}
    edition: int = 1
    odd_columns: dict[str, str] = {}


class _Converted(msgspec.Struct):
    """The result for one chunk. `unparsed`: how many of its `rows` have no fields."""

    files: list[bytes]
    rows: int
    unparsed: int
    inferred: _Inferred


class _ObservedColumns(Columns):
    """Also counts the records that have no fields, and notes the columns that had a number."""

    def __init__(self, inferred: _Inferred) -> None:
        super().__init__(pa.schema([]), inferred.edition)
        self._edition = inferred.edition
        self._columns, self._spellings = dict(inferred.columns), dict(inferred.spellings)
        self._odd_columns = dict(inferred.odd_columns)
        self.numeric, self.unparsed, self.placeholders = set(inferred.numeric), 0, dict(inferred.placeholders)

    @classmethod
    def of(cls, schema: pa.Schema, edition: int) -> _ObservedColumns:
        columns = Columns(schema)
        return cls(_Inferred(columns._columns, columns._spellings, edition=edition, odd_columns=columns._odd_columns))

    @property
    def inferred(self) -> _Inferred:
        numeric = sorted(self.numeric)
        return _Inferred(self._columns, self._spellings, numeric, self.placeholders, self._edition, self._odd_columns)

    def _table(self, records: Sequence[Record], decoded: ColumnValues) -> pa.Table:
        table = super()._table(records, decoded)
        for name in set(table.column_names[2:]) - self.numeric - {"headers"}:
            if {*map(type, decoded.column(name))} & {int, float, Decimal}:
                self.numeric.add(name)
        if "value" in table.column_names:
            self.unparsed += sum(
                value is not None and value == plain_value(record)
                for value, record in zip(decoded.column("value"), records, strict=True)
            )
        return table


class TopicConversion:
    """Writes the records of one topic to files in a directory, which are listed in `paths`."""

    def __init__(self, name: str, reader: TopicReader, directory: Path, query_cache: QueryCache) -> None:
        self._name, self._reader, self._directory, self._cache = name, reader, directory, query_cache
        self._avro, self._inferred = avro_decoder(os.environ), _Inferred()
        self.paths, self.rows, self.unparsed = list[Path](), 0, 0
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

    def continue_from(self, schema: pa.Schema, edition: int) -> None:
        """Start with the columns of the topic's archive, so that the records get the types that it will give them."""
        self._inferred = _ObservedColumns.of(schema, edition).inferred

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
            self._add(msgspec.msgpack.decode(cached, type=_Converted))
            return
        since, until = period.start, period.stop
        records = (record for record in chunk.records() if since <= record.timestamp_ms < until)
        if encoded := {key.encode() for key in keys}:  # a binary key has another text
            records = (record for record in records if record.key in encoded or not (record.key or b"").isascii())
        converted = self._convert(_groups(records))
        if is_pure and chunk.is_cacheable and self._schema == schema:  # the reader follows changes of the schema
            self._cache.put(key, msgspec.msgpack.encode(converted))
        self._add(converted)

    def add_records(self, records: list[Record]) -> None:
        """Add one file, even if there are no records."""
        self._add(self._convert([records]))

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

    def _convert(self, groups: Iterable[list[Record]]) -> _Converted:
        columns, files, rows = _ObservedColumns(self._inferred), [], 0
        for group in groups:
            table = columns.table(list(map(self._decode, group)) if self._avro or self._schema else group)
            pq.write_table(table, file := pa.BufferOutputStream(), use_dictionary=False, write_statistics=False)
            files.append(file.getvalue().to_pybytes())
            rows += len(group)
        return _Converted(files, rows, columns.unparsed, columns.inferred)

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


def _groups(records: Iterable[Record]) -> Iterator[list[Record]]:
    group, size_bytes = list[Record](), 0
    for record in records:
        if len(group) >= GROUP_RECORDS_MAX or size_bytes >= GROUP_BYTES_MAX:
            yield group
            group, size_bytes = [], 0
        group.append(record)
        size_bytes += len(record.value or b"")
    if group:
        yield group


def _key(*inputs: object) -> str:
    return hashlib.sha256(msgspec.msgpack.encode((code_versions(), inputs))).hexdigest()


@cache
def code_versions() -> tuple[str, ...]:
    """Part of every cache key."""
    return installed_code.digest(_CODE), pa.__version__, msgspec.__version__
