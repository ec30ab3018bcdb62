"""A point-in-time copy of the store, taken while its owner keeps writing.

    snapshot = SqliteSnapshot(path)
    snapshot.take()                     # fixes the point in time
    snapshot.copy_to(other_path)        # later

An open read transaction sees a fixed state, which SQLite's backup API then copies. Used by `operations/backup/`.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from headworks.errors import Unavailable
from headworks.store.sqlite.tables import connect, translate_error

PAGES = 1000  # copied at a time
LOCK_TIMEOUT_S = 1.0  # the owner may be suspended while holding a lock


class SqliteSnapshot:
    """The state of a store when `take` was called."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.format = 0  # known after `take`
        try:
            self._db = connect(path, read_only=True)
        except sqlite3.Error as error:
            raise translate_error(error, f"open the store {path}") from error

    def take(self) -> None:
        """Start the read transaction. Raises `Unavailable` if the owner holds a lock for too long."""
        try:
            self._db.execute(f"PRAGMA busy_timeout = {LOCK_TIMEOUT_S * 1000:.0f}")
            self._db.execute("BEGIN")
            row = self._db.execute("SELECT format FROM meta").fetchone()  # the transaction begins with the first read
            self.format = row[0] if row else 0
        except sqlite3.Error as error:
            raise translate_error(error, f"read the store {self._path}") from error

    def entries(self, prefix: str) -> list[tuple[str, bytes]]:
        """The keys and values below a prefix."""
        try:
            query = "SELECT key, value FROM entry WHERE key >= ? AND key < ? ORDER BY key"
            return self._db.execute(query, (f"{prefix}/", f"{prefix}0")).fetchall()
        except sqlite3.Error as error:
            raise translate_error(error, f"read the store {self._path}") from error

    def copy_to(self, path: Path) -> None:
        """Write the snapshot to a new file. It gets a new epoch, because its later revisions will diverge from those
        that clients may have seen in this store.
        """
        try:
            with closing(sqlite3.connect(path)) as target:
                self._db.backup(target, pages=PAGES)
                with target:
                    target.execute("UPDATE meta SET epoch = epoch + 1")
                target.execute("PRAGMA journal_mode = DELETE")  # make the file self-contained
        except sqlite3.Error as error:
            raise translate_error(error, f"copy the store to {path}") from error

    def close(self) -> None:
        """Release the snapshot."""
        self._db.close()


def format_of(path: Path) -> int:
    """The format version of a store file."""
    try:
        with closing(connect(path, read_only=True)) as db:
            return int(db.execute("SELECT format FROM meta").fetchone()[0])
    except (sqlite3.Error, TypeError) as error:
        raise Unavailable(f"cannot read the store {path}: {error}") from error


def integrity_problem(path: Path) -> str:
    """The first defect in a store's file, or an empty string."""
    try:
        with closing(connect(path, read_only=True)) as db:
            verdict = str(db.execute("PRAGMA integrity_check(1)").fetchone()[0])
    except sqlite3.Error as error:
        return str(error)
    return "" if verdict == "ok" else verdict
