"""An SQLite file as `Database`."""

import re
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from headworks.errors import Conflict, Error, Refused, Unavailable
from headworks.stage.databases.database import COMPUTED, NO_UNIQUE_INDEX, quoted

BUSY_S = 10.0  # busy timeout while another program writes
SIDECAR_SUFFIXES = ("-wal", "-shm")  # the write-ahead log and its index
GENERATED = (2, 3)  # `hidden` in `table_xinfo`


class SqliteDatabase:
    """`Database` for a file, which is switched to WAL mode so that readers never block.

    With `only_reads`, the file is left unchanged and its writers can continue.
    """

    mark = "?"

    def __init__(self, path: str, *, only_reads: bool = False) -> None:
        self._path, self._read_only = path, only_reads
        self._connection: sqlite3.Connection | None = None
        self._files: dict[str, tuple[int, int] | None] = {}  # identities of the open files, by suffix

    def name(self, name: str) -> str:
        return quoted(name)

    def connect(self) -> None:
        if self._connection is not None:
            self._check_file()
            return
        path = Path(self._path).absolute()
        with self._translated_errors():
            if not self._read_only:
                path.parent.mkdir(parents=True, exist_ok=True)
            location = re.sub("^file://(?!/)", "file:////", path.as_uri())  # SQLite accepts a UNC host only in the path
            uri = f"{location}?mode={'ro' if self._read_only else 'rwc'}"
            connection = sqlite3.connect(uri, timeout=BUSY_S, isolation_level=None, check_same_thread=False, uri=True)
            connection.text_factory = lambda data: data.decode(errors="replace")  # SQLite does not validate text
            if not self._read_only:
                connection.execute("pragma journal_mode = wal")
                connection.execute("pragma synchronous = full")
                connection.execute("pragma fullfsync = on")  # for macOS
                connection.execute("pragma schema_version").fetchall()  # opens the log
            self._connection, self._files = (
                connection,
                {suffix: self._identity(suffix) for suffix in ("", *SIDECAR_SUFFIXES)},
            )

    def _identity(self, suffix: str) -> tuple[int, int] | None:
        try:
            status = Path(self._path + suffix).stat()
        except OSError:
            return None
        return status.st_dev, status.st_ino

    def _is_in_place(self, suffix: str = "") -> bool:
        return self._identity(suffix) == self._files[suffix]

    def _check_file(self) -> None:
        """SQLite would otherwise keep using a file that has been moved, replaced or deleted."""
        if not self._is_in_place():
            raise Unavailable(f"cannot use {self._path}: the file was moved, replaced or deleted")

    @property
    def _open(self) -> sqlite3.Connection:
        """The connection, with an immediate transaction unless it is read-only."""
        if self._connection is None:
            raise Unavailable(f"cannot use {self._path}: the connection is closed")
        if not self._connection.in_transaction:
            self._check_file()
            if not self._read_only:
                self._connection.execute("begin immediate")
        return self._connection

    def lock(self, group: str, partitions: Iterable[int], *, take_over: bool = False) -> None:
        """A no-op: the first statement locks the whole file, and another process cannot break that lock."""

    def execute(self, statement: str, values: Sequence[Any] = ()) -> int:
        with self._translated_errors():
            return self._open.execute(statement, values).rowcount

    def select(self, statement: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        with self._translated_errors():
            return self._open.execute(statement, values).fetchall()

    def columns(self, table: str) -> dict[str, str]:
        schema, _, name = table.rpartition(".")
        prefix = f"{quoted(schema)}." if schema else ""
        rows = self.select(f"pragma {prefix}table_xinfo({quoted(name)})")
        return {row[1]: COMPUTED if row[6] in GENERATED else row[2].lower() for row in rows}

    def commit(self) -> None:
        with self._translated_errors():
            if self._connection is not None and self._connection.in_transaction:
                self._check_file()
                self._connection.execute("commit")

    def close(self) -> None:
        if self._connection is not None:
            if not self._read_only and not self._is_in_place():
                self._complete_moved(self._connection)
            self._connection.close()
        self._connection = None

    def _complete_moved(self, connection: sqlite3.Connection) -> None:
        """Checkpoint a moved database. Its WAL keeps the old name, and must not be applied to a new file there."""
        with self._translated_errors():
            connection.rollback()
            ((is_busy, _, _),) = connection.execute("pragma wal_checkpoint(full)")
            if is_busy:
                raise Unavailable(
                    f"cannot checkpoint the database formerly at {self._path}: another process is using it"
                )
            for suffix in filter(self._is_in_place, SIDECAR_SUFFIXES):
                Path(self._path + suffix).unlink(missing_ok=True)

    @contextmanager
    def _translated_errors(self) -> Iterator[None]:
        """Translate SQLite errors to those of `headworks.errors`."""
        try:
            yield
        except (sqlite3.IntegrityError, sqlite3.DataError, OverflowError) as error:
            raise Refused(f"{self._path} rejected the data: {error}") from error
        except sqlite3.Error as error:
            raise _translate_error(f"cannot use {self._path}: {error}", error) from error
        except OSError as error:
            raise Unavailable(f"cannot use {self._path}: {(error.strerror or 'unknown error').lower()}") from error


def _translate_error(message: str, error: sqlite3.Error) -> Error:
    if str(error) == "database is locked":
        return Unavailable(
            message, hint="another process has a transaction open; if it is suspended, resume or stop it"
        )
    if str(error) == "unable to open database file":
        hint = "its directory must exist and be writable; with `data: true`, the stage can write to `${data_dir}`"
        return Unavailable(message, hint=hint)
    if "ON CONFLICT clause does not match" in str(error):
        return Conflict(message, code=NO_UNIQUE_INDEX)
    is_permanent = (
        isinstance(error, sqlite3.ProgrammingError) or "no such" in str(error) or "has no column" in str(error)
    )
    return Conflict(message) if is_permanent else Unavailable(message)
