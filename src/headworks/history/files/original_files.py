"""The files that a stage writes as records arrive: their contents, their name prefix and their latest commit."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain, takewhile
from typing import BinaryIO, NamedTuple

lazy import pyarrow as pa
lazy import pyarrow.parquet as pq

from headworks.model.stage.positions import Position
from headworks.model.stage.specs import stage_of_group
from headworks.records.packed_records import pack_records, unpack_records
from headworks.streams.log import record_batch
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns
lazy from headworks.history.files.parquet_columns import Columns

RECORDS_MAX = 200_000  # of one file
BYTES_MAX = 64 * 1024 * 1024  # of the records of one file
GROUP_RECORDS_MAX, GROUP_BYTES_MAX = 8192, 2 * 1024 * 1024  # of a row group, which is decoded at once


class RecordBuffer:
    """The records of the next file, by row group. Complete groups are compressed."""

    def __init__(self) -> None:
        self.count, self.size_bytes = 0, 0
        self._packed: list[bytes] = []
        self._group, self._group_bytes = record_batch.Columns([], [], [], [], []), 0

    def add(self, records: Sequence[Record]) -> None:
        """Append records."""
        self.count += len(records)
        whole, start = RecordColumns.of(records), 0
        while part := whole[start : start + GROUP_RECORDS_MAX - len(self._group.keys)]:
            size_bytes = part.size_bytes
            if self._group_bytes + size_bytes >= GROUP_BYTES_MAX:
                sizes = (len(key or b"") + len(value or b"") for key, value in zip(part.keys, part.values, strict=True))
                sums = list(takewhile((GROUP_BYTES_MAX - self._group_bytes).__gt__, accumulate(sizes)))
                part = part[: len(sums) + 1]
                size_bytes = part.size_bytes
            for column, added in zip(self._group, part.columns, strict=True):
                column.extend(added)  # type: ignore[attr-defined]
            self._group_bytes += size_bytes
            start += len(part)
            if len(self._group.keys) >= GROUP_RECORDS_MAX or self._group_bytes >= GROUP_BYTES_MAX:
                self._pack_group()

    def _pack_group(self) -> None:
        packed = pack_records(RecordColumns.from_columns(self._group), is_dense=True)
        self._packed.append(packed)
        self.size_bytes += self._group_bytes + len(packed)  # the latter accounts for the headers
        self._group, self._group_bytes = record_batch.Columns([], [], [], [], []), 0

    def groups(self) -> Iterator[Sequence[Record]]:
        """The records by row group."""
        yield from map(unpack_records, self._packed)
        if self._group.keys:
            yield RecordColumns.from_columns(self._group)

    def write(self, file: BinaryIO, columns: Columns, metadata: Mapping[bytes, str | bytes]) -> None:
        """Write the records as one Parquet file."""
        while not self._write_groups(file, columns, metadata):
            file.seek(0)
            file.truncate()

    def _write_groups(self, file: BinaryIO, columns: Columns, metadata: Mapping[bytes, str | bytes]) -> bool:
        """Return False if a later row group changed the schema. Columns only widen, so a later pass succeeds."""
        tables = map(columns.table, self.groups())
        first = next(tables)
        with pq.ParquetWriter(file, first.schema.with_metadata(metadata), compression="zstd") as writer:
            for table in chain([first], tables):
                if is_stable := table.schema.equals(first.schema, check_metadata=True):
                    writer.write_table(table)
        return bool(is_stable)


class Footer(NamedTuple):
    """The schema and metadata of a file. `columns` is a serialized Arrow schema, or empty before the first file."""

    columns: bytes
    metadata: Mapping[bytes, bytes]


class Encoded(NamedTuple):
    """The files of a commit. `last` is a file that has only the `footer`. For the rest, see `Columns`."""

    contents: list[bytes]
    footer: Footer
    last: bytes
    widened: dict[str, tuple[str, str]]  # the former and the new type of a column
    placeholders: dict[str, str]
    separated: dict[str, str]
    mixed: set[str]


class Head(NamedTuple):
    """The original files up to `number` have the records before `positions`, and at most the columns of `schema`."""

    number: int
    positions: dict[int, Position]
    schema: pa.Schema


def file_prefix(group: str) -> str:
    """The start of the file names of the stage with this consumer group."""
    return stage_of_group(group).removeprefix("main.")
