"""Consistent copies of SQLite databases that other programs may be writing to. Used by `operations/backup/`."""

import os
import shutil
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from typing import Self

HEADER = b"SQLite format 3\0"
SIDECARS = ("-wal", "-shm", "-journal")
LOCK_S_MAX = 10.0
BRIEF_LOCK_S_MAX = 0.5
RETRY_S = 0.002  # SQLite's own backoff grows to 100 ms, and would miss the gaps between a busy writer's commits


class DatabaseSnapshot:
    """A read transaction, which delays commits unless the database is in WAL mode. Raises `sqlite3.Error`.

    The source is opened read-write so that SQLite can roll back a hot journal and remove the WAL files that it creates.
    """

    def __init__(self, source: Path, timeout_s: float) -> None:
        self._source = source
        uri = f"{source.absolute().as_uri()}?mode=rw"
        self._database = sqlite3.connect(uri, uri=True, isolation_level=None, timeout=0)
        try:
            _begin_read(self._database, timeout_s)
        except sqlite3.Error:
            self.close()
            raise

    @classmethod
    def take_unless_locked(cls, source: Path) -> Self | None:
        """A snapshot that can be held for long, because it blocks no writer; otherwise None."""
        try:
            snapshot = cls(source, BRIEF_LOCK_S_MAX)
        except sqlite3.Error:
            return None
        if snapshot._has_log():
            return snapshot
        snapshot.close()
        return None

    def copy_to(self, target: Path) -> bool:
        """Write a new file that needs no journal. Returns False if SQLite cannot read the source."""
        try:
            if self._has_log():
                with closing(sqlite3.connect(target)) as copy:
                    copy.execute("PRAGMA synchronous = OFF")
                    self._database.backup(copy)
            else:  # the shared lock keeps writers out, and a plain copy preserves the checksum
                shutil.copyfile(self._source, target)
        except sqlite3.Error:
            return False
        return True

    def close(self) -> None:
        """End the transaction."""
        self._database.close()

    def _has_log(self) -> bool:
        return os.path.exists(f"{self._source.resolve()}-wal")


def is_database(path: Path) -> bool:
    """Raises OSError. Do not call it while this process has a snapshot: closing a file releases its POSIX locks."""
    if not path.is_file():
        return False
    with open(path, "rb") as file:
        return file.read(len(HEADER)) == HEADER


def copy_database(source: Path, target: Path) -> bool:
    """Copy one committed state to a new file that needs no journal. Returns False if SQLite cannot read the source."""
    try:
        with closing(DatabaseSnapshot(source, LOCK_S_MAX)) as snapshot:
            return snapshot.copy_to(target)
    except sqlite3.Error:
        return False


def _begin_read(database: sqlite3.Connection, timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    database.execute("BEGIN")
    while True:
        try:
            database.execute("PRAGMA schema_version").fetchall()  # takes the lock without parsing the schema
            return
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY or time.monotonic() > deadline:
                raise
        time.sleep(RETRY_S)
