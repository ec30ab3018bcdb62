"""Consistent copies of SQLite databases that other programs may be writing to. Used by `operations/backup/`."""

import os
import shutil
import sqlite3
import time
from contextlib import closing
from pathlib import Path

HEADER = b"SQLite format 3\0"
SIDECARS = ("-wal", "-shm", "-journal")
LOCK_S_MAX = 10.0
RETRY_S = 0.002  # SQLite's own backoff grows to 100 ms, and would miss the gaps between a busy writer's commits


def copy_database(source: Path, target: Path) -> bool:
    """Copy one committed state to a new file that needs no journal. Returns False if SQLite cannot read the source.

    The copy holds a read transaction, which delays commits unless the database is in WAL mode. The source is opened
    read-write so that SQLite can roll back a hot journal and remove the WAL files that it creates.
    """
    try:
        uri = f"{source.absolute().as_uri()}?mode=rw"
        with closing(sqlite3.connect(uri, uri=True, isolation_level=None, timeout=0)) as database:
            _begin_read(database)
            if os.path.exists(f"{source.resolve()}-wal"):
                with closing(sqlite3.connect(target)) as copy:
                    copy.execute("PRAGMA synchronous = OFF")
                    database.backup(copy)
            else:  # the shared lock keeps writers out, and a plain copy preserves the checksum
                shutil.copyfile(source, target)
    except sqlite3.Error:
        return False
    return True


def _begin_read(database: sqlite3.Connection) -> None:
    deadline = time.monotonic() + LOCK_S_MAX
    database.execute("BEGIN")
    while True:
        try:
            database.execute("PRAGMA schema_version").fetchall()  # takes the lock without parsing the schema
            return
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY or time.monotonic() > deadline:
                raise
        time.sleep(RETRY_S)
