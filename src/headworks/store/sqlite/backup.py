"""A copy of the store as it was at one instant, while its owner continues to write.

    snapshot = SqliteSnapshot(path)
    snapshot.take()                     # this instant
    snapshot.copy_to(other_path)        # later

An open read transaction sees one state for as long as it lasts, and SQLite's own backup copies what it sees. Who calls
this: `operations/backup/`.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

from headworks.errors import Unavailable
from headworks.store.sqlite.tables import connect, translated

PAGES = 1000  # copied at a time
TAKE_S = 1.0  # the owner may be stopped meanwhile, and hold a lock that it cannot release


class SqliteSnapshot:
    """The state of a store when `take` was called."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            self._db = connect(path, read_only=True)
        except sqlite3.Error as error:
            raise translated(error, f"open the store {path}") from error

    def take(self) -> None:
        """From here on this sees the same state. Raises `Unavailable` when the owner holds a lock for long."""
        try:
            self._db.execute(f"PRAGMA busy_timeout = {TAKE_S * 1000:.0f}")
            self._db.execute("BEGIN")
            self._db.execute("SELECT rev FROM meta").fetchone()  # the transaction begins with the first read
        except sqlite3.Error as error:
            raise translated(error, f"read the store {self._path}") from error

    def entries(self, prefix: str) -> list[tuple[str, bytes]]:
        """The keys and values below a prefix."""
        try:
            query = "SELECT key, value FROM entry WHERE key >= ? AND key < ? ORDER BY key"
            return self._db.execute(query, (f"{prefix}/", f"{prefix}0")).fetchall()
        except sqlite3.Error as error:
            raise translated(error, f"read the store {self._path}") from error

    def copy_to(self, path: Path) -> None:
        """Write this state to a new file. It begins another history: the next revisions are not those that others may
        have seen in this store.
        """
        try:
            with closing(sqlite3.connect(path)) as target:
                self._db.backup(target, pages=PAGES)
                with target:
                    target.execute("UPDATE meta SET epoch = epoch + 1")
                target.execute("PRAGMA journal_mode = DELETE")  # the file alone is complete
        except sqlite3.Error as error:
            raise translated(error, f"copy the store to {path}") from error

    def close(self) -> None:
        """Let the store forget this state."""
        self._db.close()


def format_of(path: Path) -> int:
    """The number of the format that a store has."""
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
