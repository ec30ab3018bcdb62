"""Disk space of the embedded store: it stays writable on a full disk, and shrinks after a peak.

The store owns the space that it needs, so no other program can take it:
* The database keeps free pages, its *headroom*. On a full disk it may not grow, so that every checkpoint succeeds, and
  history is dropped whenever the headroom runs low.
* The write-ahead log is preallocated. On a full disk it is checkpointed after each commit, and thus reused.
* SQLite deletes that log and its index on closing. On a full disk they come from the reserve
  (`foundation/disk_reserve.py`).

`FileSpace` belongs to the writer thread.
"""

import sqlite3
from contextlib import suppress
from pathlib import Path

from headworks.foundation import disk_reserve
from headworks.foundation.disk_space import disk_space, is_full
from headworks.native.files import allocate
from headworks.store.sqlite.tables import Tables, open_database

CHECKPOINT_BYTES = 8 << 20
INDEX_BYTES = 32 << 10  # the smallest `-shm` file
OPEN_ATTEMPTS = 3
PAGES_MAX = (1 << 30) - 1  # SQLite's default
VACUUM_FREE_BYTES_MIN = 8 << 20
VACUUM_USED_BYTES_MAX = 128 << 20  # writes wait while this much is copied


def open_with_reserve(path: Path) -> sqlite3.Connection:
    """Like `open_database`, also on a full disk. SQLite reallocates the index, so another writer can make it fail."""
    log, index = Path(f"{path}-wal"), Path(f"{path}-shm")
    for _ in range(OPEN_ATTEMPTS):
        if not is_full(path.parent):
            break
        if not _size_bytes(log) and not disk_reserve.take(log, disk_reserve.LARGE_BYTES_MIN):
            disk_reserve.take(log, INDEX_BYTES)
        if _size_bytes(index) < INDEX_BYTES:  # so no connection uses it
            disk_reserve.take(index, INDEX_BYTES)
        with suppress(sqlite3.OperationalError):
            return open_database(path)
    return open_database(path)


def _size_bytes(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0


class FileSpace:
    """Checkpoints, headroom and vacuuming. Without `headroom_bytes`, a full disk simply refuses writes."""

    def __init__(self, path: Path, tables: Tables, headroom_bytes: int) -> None:
        self._path, self._tables, self._db, self._headroom_bytes = path, tables, tables.db, headroom_bytes
        self._is_full = False
        self._may_vacuum = True  # one attempt between two regular checkpoints
        self._page_bytes, self._secure_delete = self._pragma("page_size"), self._pragma("secure_delete")
        self._pragma(f"journal_size_limit = {2 * CHECKPOINT_BYTES}")

    def before_commit(self) -> None:
        """Forbid or allow growth when the disk has filled up or recovered."""
        if self._headroom_bytes and is_full(self._path.parent) != self._is_full:
            self._is_full = not self._is_full
            self._pragma(f"max_page_count = {self._pragma('page_count') if self._is_full else PAGES_MAX}")
            self._pragma(f"secure_delete = {0 if self._is_full else self._secure_delete}")  # it writes freed pages
            self._checkpoint()

    @property
    def needs_pages(self) -> bool:
        """Whether history must be dropped to keep the store writable."""
        return self._is_full and self._free_bytes() < self._headroom_bytes / 2

    def maintain(self) -> None:
        """Call this between transactions. Raises sqlite3.Error."""
        if self._is_full or self._tables.written_bytes >= CHECKPOINT_BYTES:
            self._checkpoint()
            self._may_vacuum = True
        if self._is_full:
            return
        if self._may_vacuum and self._is_bloated():
            self._may_vacuum = False
            self._db.execute("VACUUM")
            self._checkpoint()
        if self._free_bytes() < self._headroom_bytes / 2:
            self._add_free_pages()
        log = Path(f"{self._path}-wal")
        if _size_bytes(log) < 2 * self._headroom_bytes:
            with suppress(OSError), log.open("r+b") as file:  # SQLite holds no locks on this file
                allocate(file.fileno(), 2 * self._headroom_bytes)

    def _is_bloated(self) -> bool:
        """Whether two thirds of the file are unused, and the disk has space for a copy of the rest."""
        free_bytes = self._free_bytes()
        if free_bytes < VACUUM_FREE_BYTES_MIN:
            return False
        used_bytes = self._tables.size_bytes()
        space_bytes = disk_space(self._path.parent).free_bytes
        return used_bytes <= min(free_bytes / 2, space_bytes / 3, VACUUM_USED_BYTES_MAX)

    def _add_free_pages(self) -> None:
        """Write pages and free them again. One transaction would leave a sparse file."""
        self._db.execute("CREATE TABLE IF NOT EXISTS headroom (zeros BLOB)")
        self._db.execute("REPLACE INTO headroom (rowid, zeros) VALUES (1, zeroblob(?))", (self._headroom_bytes,))
        self._checkpoint()
        self._db.execute("DROP TABLE headroom")
        self._checkpoint()

    def _checkpoint(self) -> None:
        self._tables.written_bytes = 0
        try:
            self._pragma("wal_checkpoint(PASSIVE)")
        except sqlite3.OperationalError as error:
            if error.sqlite_errorname != "SQLITE_FULL":  # then the log keeps the commits until there is space
                raise

    def _free_bytes(self) -> int:
        return self._pragma("freelist_count") * self._page_bytes

    def _pragma(self, text: str) -> int:
        return int(self._db.execute(f"PRAGMA {text}").fetchall()[0][0])
