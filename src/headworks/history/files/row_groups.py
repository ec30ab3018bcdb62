"""Reads the rows of an archive's file, skipping the row groups outside a period or a set of keys."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.history.files.decimal_columns import restored_rows, restored_schema
from headworks.history.files.file_index import TIME_MAX, TIME_MIN, group_bounds, may_have_keys, unreadable
from headworks.history.files.storage import Storage, StoredFile

ANY_TIME = range(TIME_MIN, TIME_MAX + 1)
ANY_KEY = ("",)  # as prefixes


class ArchiveFile:
    """The part of pyarrow's `ParquetFile` that readers need. Doubles that are stored as decimals are doubles again."""

    def __init__(self, reader: pq.ParquetFile) -> None:
        self._reader = reader
        self.metadata: pq.FileMetaData = reader.metadata

    @property
    def schema_arrow(self) -> pa.Schema:
        """The columns and the metadata."""
        return restored_schema(self._reader.schema_arrow)

    def read_row_group(self, number: int, columns: Sequence[str] | None = None, **options: Any) -> pa.Table:
        """Columns that the file lacks are omitted."""
        return restored_rows(self._reader.read_row_group(number, columns, **options))

    def iter_batches(self, batch_rows: int, **options: Any) -> Iterator[pa.RecordBatch]:
        """All rows, in their order."""
        for batch in self._reader.iter_batches(batch_rows, **options):
            yield from restored_rows(pa.table(batch)).to_batches()


@contextmanager
def opened(storage: Storage, file: StoredFile) -> Iterator[ArchiveFile]:
    """Raises Corrupt, or FileNotFoundError if the file was deleted or replaced after it was listed."""
    content = storage.content(file)
    source = pa.BufferReader(content) if isinstance(content, bytes) else content
    try:
        with pq.ParquetFile(source, pre_buffer=False) as reader:
            if not isinstance(content, bytes) and content.stat().st_mtime_ns != file.modified_ns:
                raise FileNotFoundError(f"{file.name.text} has just been replaced")
            yield ArchiveFile(reader)
    except FileNotFoundError:
        raise
    except (pa.ArrowException, OSError) as error:
        raise unreadable(file.name.text, error) from error


def row_groups(
    storage: Storage,
    file: StoredFile,
    columns: Sequence[str] | None = None,
    period: range = ANY_TIME,
    key_prefixes: Sequence[str] = ANY_KEY,
) -> Iterator[tuple[int, pa.Table]]:
    """The number and all rows of each group that may match. Columns that the file lacks are omitted."""
    with opened(storage, file) as reader:
        bounds = zip(group_bounds(reader.metadata, "time"), group_bounds(reader.metadata, "key"), strict=True)
        for number, (times, keys) in enumerate(bounds):
            is_outside = times and (times[1] < period.start or times[0] >= period.stop)
            if not is_outside and may_have_keys(keys, key_prefixes):
                yield number, reader.read_row_group(number, columns, use_threads=False)


def is_within(rows: pa.Table, period: range) -> pa.ChunkedArray:
    """Whether each row is in a period."""
    times_ms = rows["time"].cast(pa.int64())
    return pc.and_(pc.greater_equal(times_ms, period.start), pc.less_equal(times_ms, period.stop - 1))


def within(rows: pa.Table, period: range) -> pa.Table:
    """The rows of a period."""
    selected = is_within(rows, period)
    return rows if pc.all(selected).as_py() else rows.filter(selected)
