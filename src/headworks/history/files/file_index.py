"""The time range, keys and columns of each file of an archive, so that readers open only the files they need.

The index is a cache of the footers, stored beside the files by whoever has read enough of them. An entry applies only
while its file has the same size and modification time, so archives of older versions and moved files need no care.
"""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Corrupt
from headworks.history.files.decimal_columns import holds_doubles, restored_schema
from headworks.history.files.lineage import POSITIONS, WRITTEN_ROWS, Commit
from headworks.history.files.origin import ORIGIN, file_origin
from headworks.history.files.parquet_columns import TIME
from headworks.history.files.storage import Storage, StoredFile

UNSAVED_MAX = 32  # footers that the next reader has to read again
TIME_MIN, TIME_MAX = -(2**63), 2**63 - 1


class Summary(NamedTuple):
    """The content of a file. Bounds are inclusive. `keys`: the lowest and highest, for a merged file."""

    size_bytes: int
    modified_ns: int
    rows: int
    oldest_ms: int
    newest_ms: int
    keys: tuple[str, str] | None
    schema: int  # equal numbers mean equal columns
    is_stage_output: bool
    origin: str
    has_decimals: bool  # in place of doubles
    commit: Commit | None  # of an original file

    def overlaps(self, period: range) -> bool:
        """Whether it may have rows of a period."""
        return self.rows > 0 and self.newest_ms >= period.start and self.oldest_ms < period.stop


class _Stored(msgspec.Struct):
    files: dict[str, Summary] = {}
    schemas: list[bytes] = []


class FileIndex:
    """Reads missing entries on demand."""

    def __init__(self, storage: Storage) -> None:
        self._storage, self._stored, self._unsaved = storage, _Stored(), 0
        with suppress(zlib.error, msgspec.DecodeError):
            self._stored = msgspec.msgpack.decode(zlib.decompress(storage.read_index()), type=_Stored)

    def summary(self, file: StoredFile) -> Summary:
        """Raises Corrupt."""
        known = self._stored.files.get(file.name.text)
        if known is None or known.size_bytes != file.size_bytes or known.modified_ns != file.modified_ns:
            known = self._stored.files[file.name.text] = self._read(file)
            self._unsaved += 1
        return known

    def schema(self, file: StoredFile) -> pa.Schema:
        """The columns of a file, without its metadata."""
        return pa.ipc.read_schema(pa.py_buffer(self._stored.schemas[self.summary(file).schema]))

    def fill(self, needed: Sequence[StoredFile]) -> Iterator[None]:
        """Yields after each footer that had to be read."""
        for file in needed:
            before = self._unsaved
            self.summary(file)
            if self._unsaved > before:
                yield

    def save(self, listed: Sequence[StoredFile]) -> None:
        """Store the entries of the files that still exist, if enough are new."""
        if self._unsaved > UNSAVED_MAX:
            names = {file.name.text for file in listed}
            self._stored.files = {name: entry for name, entry in self._stored.files.items() if name in names}
            self._storage.write_index(zlib.compress(msgspec.msgpack.encode(self._stored), 1))
            self._unsaved = 0

    def _read(self, file: StoredFile) -> Summary:
        try:
            footer = self._storage.footer(file)
            stored = footer.schema.to_arrow_schema()
        except FileNotFoundError:
            raise
        except (pa.ArrowException, OSError, ValueError) as error:
            raise unreadable(file.name.text, error) from error
        schema = restored_schema(stored)
        if (columns := schema.remove_metadata().serialize().to_pybytes()) not in self._stored.schemas:
            self._stored.schemas.append(columns)
        is_ours = schema.names[:2] == ["key", "time"] and schema.types[:2] == [pa.string(), TIME]
        times = _file_bounds(footer, "time") if is_ours else None
        oldest_ms, newest_ms = times or (TIME_MIN, TIME_MAX)
        keys = _file_bounds(footer, "key") if is_ours and file.name.day else None
        number = self._stored.schemas.index(columns)
        is_output = is_ours and (times is not None or not footer.num_rows)
        origin, metadata = file_origin(footer), footer.metadata or {}
        kept = {name: metadata[name] for name in (POSITIONS, WRITTEN_ROWS, ORIGIN) if name in metadata}
        return Summary(
            file.size_bytes,
            file.modified_ns,
            footer.num_rows,
            oldest_ms,
            newest_ms,
            keys,
            number,
            is_output,
            origin,
            has_decimals=any(map(holds_doubles, stored)),
            commit=Commit(kept, footer.num_rows) if file.name.is_original else None,
        )


def group_bounds(footer: pq.FileMetaData, column: str) -> Iterator[tuple[Any, Any] | None]:
    """The lowest and highest `key` or `time` of each row group; None if they are unknown."""
    index = footer.schema.names.index(column)
    for number in range(footer.num_row_groups):
        statistics = footer.row_group(number).column(index).statistics
        if not (statistics and statistics.has_min_max):
            yield None
        else:
            yield (statistics.min_raw, statistics.max_raw) if column == "time" else (statistics.min, statistics.max)


def _file_bounds(footer: pq.FileMetaData, column: str) -> tuple[Any, Any] | None:
    known = list(filter(None, group_bounds(footer, column)))
    if not known or len(known) < footer.num_row_groups:
        return None
    return min(low for low, _ in known), max(high for _, high in known)


def may_have_keys(bounds: tuple[str, str] | None, prefixes: Sequence[str]) -> bool:
    """Whether a key within the bounds can start with one of the prefixes."""
    return bounds is None or any(bounds[0][: len(prefix)] <= prefix <= bounds[1] for prefix in prefixes)


def unreadable(name: str, error: Exception) -> Corrupt:
    """The error for a damaged file."""
    return Corrupt(f"cannot read {name}: {error}", hint="restore the file, or move it away")
