"""`Database` for PostgreSQL. It also works through PgBouncer in transaction mode."""

import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from psycopg import errors

from headworks.errors import Conflict, Denied, Error, Refused, Unavailable
from headworks.foundation.addresses import strip_credentials
from headworks.foundation.postgresql_tls import TLS_HINT, has_tls_mode, with_verification
from headworks.stage.databases.database import COMPUTED, NO_UNIQUE_INDEX, quoted

CONNECT_S = 5
RESPONSE_TIMEOUT_MS = 30_000  # the connection is considered broken after this long without an acknowledgement
PROBE_S = 10  # without keepalives, that timeout does not run while waiting for a response
LOCK_MS = 5000  # how long a new process waits for its predecessor's transaction

RECORD_ERRORS = (
    psycopg.DataError,
    psycopg.IntegrityError,
    errors.DatatypeMismatch,
    errors.ProgramLimitExceeded,
    errors.RaiseException,  # in a trigger
    errors.AssertFailure,
    errors.WithCheckOptionViolation,
)
ACCESS_ERRORS = (errors.InvalidPassword, errors.InvalidAuthorizationSpecification, errors.InsufficientPrivilege)
_LOCK = "select pg_advisory_xact_lock(%s::integer, number) from unnest(%s::integer[]) number"
_END_HOLDERS = """
select pg_terminate_backend(pid) from pg_locks join pg_stat_activity using (pid)
where locktype = 'advisory' and granted and objsubid = 2 and classid::bigint = %s and objid::bigint = any(%s::bigint[])
and datname = current_database() and usename = session_user and application_name = 'headworks'
"""
_COLUMNS = """
with recursive resolved as (
    select attnum, attname, attgenerated, atttypid as type, atttypmod as size, atthasdef or attidentity <> '' as filled
    from pg_attribute where attrelid = to_regclass(%s) and attnum > 0 and not attisdropped
    union all
    select attnum, attname, attgenerated, typbasetype, typtypmod, true
    from resolved join pg_type on oid = type where typtype = 'd'
)
select attname, case attgenerated when '' then format_type(type, null) else %s end, format_type(type, size), filled
from resolved join pg_type on oid = type
where typtype <> 'd' order by attnum
"""


def qualified(table: str) -> str:
    """A quoted table name, for use as a parameter or in a statement without parameters."""
    return ".".join(map(quoted, table.split(".")))


class PostgresqlDatabase:
    """`Database` for the server at a URL."""

    mark = "%s"

    def __init__(self, url: str) -> None:
        self._url = url
        self._name = strip_credentials(url).removeprefix("postgresql://")
        self._connection: psycopg.Connection[tuple[Any, ...]] | None = None

    def name(self, name: str) -> str:
        """Quote an identifier, and escape `%`, which psycopg would read as a placeholder."""
        return quoted(name).replace("%", "%%")

    def connect(self) -> None:
        """See `Database`. A server that has closed the connection may have been restored since."""
        with self._translated_errors():
            if self._connection is not None:
                self._connection.pgconn.consume_input()  # detects that without blocking or sending anything
            else:
                self._connection = psycopg.connect(
                    with_verification(self._url),
                    connect_timeout=CONNECT_S,
                    tcp_user_timeout=RESPONSE_TIMEOUT_MS,
                    keepalives_idle=PROBE_S,
                    keepalives_interval=PROBE_S,
                    prepare_threshold=None,  # prepared statements do not survive a pool
                    application_name="headworks",
                    client_encoding=None if "client_encoding=" in self._url else "utf8",
                )

    @property
    def _open(self) -> psycopg.Connection[tuple[Any, ...]]:
        if self._connection is None:
            raise Unavailable(f"cannot use {self._name}: the connection is closed")
        return self._connection

    def lock(self, group: str, partitions: Iterable[int], *, take_over: bool = False) -> None:
        """See `Database`. Each transaction of a stage holds advisory locks, by which a successor finds its session."""
        keys = (zlib.crc32(group.encode()) >> 1, sorted(partitions))
        with self._translated_errors():
            if not take_over:
                self._open.execute(_LOCK, keys)
            elif not self._lock_with_timeout(keys):
                self._open.execute("set local role none")  # only the login role may terminate its own sessions
                self._open.execute(_END_HOLDERS, keys)
                self._open.rollback()  # restores the role that must own new tables
                if not self._lock_with_timeout(keys):
                    message = f"cannot write to {self._name}: another process of this stage has a transaction open"
                    raise Unavailable(message, hint="stop that process or terminate its database session")

    def _lock_with_timeout(self, keys: tuple[int, list[int]]) -> bool:
        self._open.execute(f"set local lock_timeout = {LOCK_MS}".encode())
        try:
            self._open.execute(_LOCK, keys)
        except errors.LockNotAvailable:
            self._open.rollback()
            return False
        return True

    def execute(self, statement: str, values: Sequence[Any] = ()) -> int:
        with self._translated_errors():
            return self._open.execute(statement.encode(), values).rowcount

    def select(self, statement: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        with self._translated_errors():
            return self._open.execute(statement.encode(), values).fetchall()

    def columns(self, table: str) -> dict[str, str]:
        """A domain is reported as its base type."""
        return {name: type for name, type, *_ in self._column_definitions(table)}

    def _column_definitions(self, table: str) -> list[tuple[Any, ...]]:
        """Each column's name, type, type with modifiers, and whether it may have a default."""
        return self.select(_COLUMNS, (qualified(table), COMPUTED))

    def commit(self) -> None:
        with self._translated_errors():
            self._open.commit()

    def close(self) -> None:
        if self._connection is not None:
            with suppress(psycopg.Error):
                self._connection.close()
        self._connection = None

    @contextmanager
    def _translated_errors(self) -> Iterator[None]:
        """Translate psycopg errors to those of `headworks.errors`."""
        try:
            yield
        except psycopg.Error as error:
            raise self._translate_error(error) from error
        except UnicodeEncodeError as error:
            raise Refused(f"{self._name} rejected the data: {error}") from error

    def _translate_error(self, error: psycopg.Error) -> Error:
        message = str(error).strip().partition("\n")[0].removeprefix("ERROR:  ")
        if isinstance(error, ACCESS_ERRORS):
            return Denied(f"{self._name} denied access: {message}")
        if isinstance(error, RECORD_ERRORS):
            return Refused(f"{self._name} rejected the data: {message}")
        if isinstance(error, psycopg.ProgrammingError | psycopg.NotSupportedError | errors.DependentObjectsStillExist):
            code = NO_UNIQUE_INDEX if isinstance(error, errors.InvalidColumnReference) else None
            return Conflict(f"cannot use {self._name}: {message}", code=code)
        is_unverified = not has_tls_mode(self._url) and ("certificate" in message or "SSL was required" in message)
        return Unavailable(f"cannot reach {self._name}: {message}", hint=TLS_HINT if is_unverified else "")
