"""The station's SQLite database. Running this module creates the tables (the task `tables`).

All writers use short transactions and wait for the write lock, so a crash never leaves a partial update.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from station import begin, say

TABLES = """
CREATE TABLE IF NOT EXISTS reading (         -- `n` is a gapless sequence number per source
    source TEXT NOT NULL, n INTEGER NOT NULL, name TEXT NOT NULL, at REAL NOT NULL, value REAL NOT NULL,
    PRIMARY KEY (source, n, name)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS reading_at ON reading (at);
CREATE TABLE IF NOT EXISTS taken (           -- consumed offsets; see recorder.py
    cluster TEXT NOT NULL, topic TEXT NOT NULL, next INTEGER NOT NULL, PRIMARY KEY (cluster, topic)
);
CREATE TABLE IF NOT EXISTS minute (          -- per-minute aggregates
    source TEXT NOT NULL, name TEXT NOT NULL, minute INTEGER NOT NULL,
    low REAL NOT NULL, mean REAL NOT NULL, high REAL NOT NULL, count INTEGER NOT NULL,
    PRIMARY KEY (source, name, minute)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS alarm (
    name TEXT NOT NULL, raised_at REAL NOT NULL, cleared_at REAL, text TEXT NOT NULL,
    PRIMARY KEY (name, raised_at)
);
"""


def open_database(folder: Path) -> sqlite3.Connection:
    """Open a connection in autocommit mode. Wrap writes in `with transaction(database):`."""
    database = sqlite3.connect(folder / "station.sqlite", timeout=60, isolation_level=None)
    database.execute("PRAGMA journal_mode = WAL")
    database.execute("PRAGMA synchronous = FULL")  # commits survive a power failure
    database.executescript(TABLES)
    return database


@contextmanager
def transaction(database: sqlite3.Connection) -> Iterator[None]:
    """Run the block atomically. Take the write lock up front, so that concurrent writers wait instead of failing."""
    database.execute("BEGIN IMMEDIATE")
    try:
        yield
    except BaseException:
        database.execute("ROLLBACK")
        raise
    database.execute("COMMIT")


if __name__ == "__main__":
    folder = begin()
    open_database(folder)
    say(f"the tables are in {folder / 'station.sqlite'}")
