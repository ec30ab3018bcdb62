"""Holds the records of open windows, compressed, in a temporary SQLite database.

SQLite spills to an unlinked file only when its page cache is full, so a stage that keeps up writes nothing to disk.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import chain

from headworks.errors import Unavailable
from headworks.records.packed_records import pack_records, unpack_records
from headworks.streams.log.record_batch import Record

CACHE_KB = 64 * 1024


class WindowBuffer:
    """Not thread-safe. `count` is the number of buffered records."""

    def __init__(self) -> None:
        self.count = 0
        self._database = sqlite3.connect("", isolation_level=None, check_same_thread=False)
        self._database.executescript(
            f"pragma journal_mode = off; pragma secure_delete = off; pragma cache_size = -{CACHE_KB};"
            "create table chunks(end_ms integer, part integer, size integer, data blob);"
            "create index by_window on chunks(end_ms);"
            "begin"  # never committed, because a commit may flush the cache
        )

    def add(self, end_ms: int, partition: int, records: Sequence[Record]) -> None:
        """Append records to a window."""
        data = pack_records(records)
        with _storage_errors():
            self._database.execute("insert into chunks values (?, ?, ?, ?)", (end_ms, partition, len(records), data))
        self.count += len(records)

    def read(self, end_ms: int) -> Iterator[tuple[int, Sequence[Record]]]:
        """The records of a window in read order, in chunks with their partition."""
        with _storage_errors():
            query = "select part, data from chunks where end_ms = ? order by rowid"
            for partition, data in self._database.execute(query, (end_ms,)):
                yield partition, unpack_records(data)

    def records(self, end_ms: int) -> Iterator[Record]:
        """Like `read`, without the partitions."""
        return chain.from_iterable(records for _, records in self.read(end_ms))

    def remove(self, end_ms: int) -> int:
        """Discard a window and return its number of records."""
        with _storage_errors():
            ((count,),) = self._database.execute("select sum(size) from chunks where end_ms = ?", (end_ms,))
            self._database.execute("delete from chunks where end_ms = ?", (end_ms,))
        self.count -= count
        return int(count)

    def close(self) -> None:
        """Release the memory and the temporary file."""
        self._database.close()


@contextmanager
def _storage_errors() -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as error:
        hint = "free space in /var/tmp, or set TMPDIR in the stage's `env`"
        raise Unavailable(f"cannot buffer the records of open windows: {error}", hint=hint) from error
