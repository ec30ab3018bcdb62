"""A PostgreSQL database as `Database`. It works through PgBouncer in transaction mode, too."""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import Any

import msgspec
import psycopg
from psycopg import errors

from headworks.addresses import without_login
from headworks.errors import Conflict, Denied, Error, Refused, Unavailable
from headworks.model.escaping import encode_json
from headworks.stage.columns import Naming
from headworks.stage.tables import COMPUTED, Types, as_bytes, as_text, quoted
from headworks.streams.record_sql import seconds_of

CONNECT_S = 5
ANSWER_MS = 30_000  # after so long without a sign of the server the connection counts as broken
PROBE_S = 10  # without probes that time does not run while we wait for an answer
LOCK_MS = 5000  # so long a new process waits for a transaction of its predecessor
NUMBERS = ("smallint", "integer", "bigint", "numeric", "real", "double precision")

OF_A_RECORD = (
    psycopg.DataError,
    psycopg.IntegrityError,
    errors.DatatypeMismatch,
    errors.ProgramLimitExceeded,
    errors.RaiseException,  # in a trigger
    errors.AssertFailure,
    errors.WithCheckOptionViolation,
)
NOT_LET_IN = (errors.InvalidPassword, errors.InvalidAuthorizationSpecification, errors.InsufficientPrivilege)
_LOCK = "select pg_advisory_xact_lock(%s::integer, number) from unnest(%s::integer[]) number"
_WRITERS = """
select virtualtransaction from pg_locks, pg_class source
where source.oid = to_regclass(%s) and mode = 'RowExclusiveLock'
and database = (select oid from pg_database where datname = current_database())
and (relkind = 'v' or relation = source.oid or relation in (select relid from pg_partition_tree(source.oid))
    or relation in (select objid from pg_depend where classid = 'pg_class'::regclass and refobjid = source.oid))
"""
_OPEN_AT_PRIMARY = """
select id::text from txid_snapshot_xmin(txid_current_snapshot()) oldest,
generate_series(oldest, oldest + age(mod(oldest, 4294967296)::text::xid) - 1) id where txid_status(id) = 'in progress'
"""
_END_HOLDERS = """
select pg_terminate_backend(pid) from pg_locks join pg_stat_activity using (pid)
where locktype = 'advisory' and granted and objsubid = 2 and classid::bigint = %s and objid::bigint = any(%s::bigint[])
and datname = current_database() and usename = session_user and application_name = 'headworks'
"""
_COLUMNS = """
with recursive found as (
    select attnum, attname, attgenerated, atttypid as type from pg_attribute
    where attrelid = to_regclass(%s) and attnum > 0 and not attisdropped
    union all
    select attnum, attname, attgenerated, typbasetype from found join pg_type on oid = type where typtype = 'd'
)
select attname, format_type(type, null), attgenerated <> '' from found join pg_type on oid = type
where typtype <> 'd' order by attnum
"""


class PostgresqlDatabase:
    """`Database` for the server at a URL."""

    types = Types("text", "timestamptz", "numeric", "double precision", "boolean", "numeric")
    naming = Naming(63, frozenset({"tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"}))
    mark = "%s"
    overriding = "overriding system value"

    def __init__(self, url: str) -> None:
        self._url = url
        self._name = without_login(url).removeprefix("postgresql://")
        self._made: psycopg.Connection[tuple[Any, ...]] | None = None

    def name(self, name: str) -> str:
        """See `Database`. The client takes a single `%` for a value."""
        return quoted(name).replace("%", "%%")

    def connect(self) -> None:
        """See `Database`."""
        if self._made is None:
            with self._translated_errors():
                self._made = psycopg.connect(
                    self._url,
                    connect_timeout=CONNECT_S,
                    tcp_user_timeout=ANSWER_MS,
                    keepalives_idle=PROBE_S,
                    keepalives_interval=PROBE_S,
                    prepare_threshold=None,  # prepared statements do not survive a pool
                    application_name="headworks",
                    client_encoding=None if "client_encoding=" in self._url else "utf8",
                )

    @property
    def _open(self) -> psycopg.Connection[tuple[Any, ...]]:
        if self._made is None:
            raise Unavailable(f"cannot use {self._name}: it is closed")
        return self._made

    def lock(self, group: str, partitions: Iterable[int], *, take_over: bool = False) -> None:
        """See `Database`. Each transaction of a stage holds advisory locks, by which a successor finds its session."""
        keys = (zlib.crc32(group.encode()) >> 1, sorted(partitions))
        with self._translated_errors():
            if not take_over:
                self._open.execute(_LOCK, keys)
            elif not self._lock_in_time(keys):
                self._open.execute(_END_HOLDERS, keys)
                if not self._lock_in_time(keys):
                    told = f"cannot write to {self._name}: another process of this stage has a transaction open"
                    raise Unavailable(told, hint="end that process, or its session in the database")

    def _lock_in_time(self, keys: tuple[int, list[int]]) -> bool:
        self._open.execute(f"set local lock_timeout = {LOCK_MS}".encode())
        try:
            self._open.execute(_LOCK, keys)
        except errors.LockNotAvailable:
            self._open.rollback()
            return False
        return True

    def execute(self, statement: str, values: Sequence[Any] = ()) -> int:
        """See `Database`."""
        with self._translated_errors():
            return self._open.execute(statement.encode(), values).rowcount

    def insert(self, statement: str, rows: Iterable[Sequence[Any]]) -> None:
        """See `Database`."""
        with self._translated_errors(), self._open.cursor() as cursor:
            cursor.executemany(statement.encode(), rows)

    def select(self, statement: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        """See `Database`."""
        with self._translated_errors():
            return self._open.execute(statement.encode(), values).fetchall()

    def rows(self, table: str, by: str, where: str, values: Sequence[Any]) -> Iterator[tuple[Any, bytes]]:
        """See `Database`."""
        self.execute("set local bytea_output = hex")
        chosen = f"select * from {table} {where}"  # first: without an index each row of the table would become JSON
        statement = f"select {by}, row_to_json(found.*)::text from ({chosen}) found order by 1"
        with self._translated_errors(), self._open.cursor() as cursor:
            for number, row in cursor.stream(statement.encode(), values):
                yield number, row.encode()

    def columns(self, table: str) -> dict[str, str]:
        """See `Database`. A domain counts as the type that it is made of."""
        found = self.select(_COLUMNS, (".".join(map(quoted, table.split("."))),))
        return {name: COMPUTED if is_computed else type for name, type, is_computed in found}

    def value(self, value: Any, type: str) -> Any:
        """See `Database`. The server reads texts as whatever their column is."""
        if type in ("json", "jsonb"):
            return value if isinstance(value, str) and _is_json(value) else encode_json(value).decode()
        if isinstance(value, list) and type.endswith("[]"):
            return _array(value)
        if isinstance(value, bool):
            return int(value) if type in NUMBERS else value
        if isinstance(value, int | float) and type.startswith(("timestamp", "date")):
            try:
                at = datetime.fromtimestamp(seconds_of(value), UTC)
            except (ValueError, OverflowError, OSError) as error:
                raise Refused(f"cannot use {value} as a time") from error
            return at if type.endswith("with time zone") else at.replace(tzinfo=None)  # not in the session's zone
        if type == "boolean" and value in (0, 1):  # as SQLite's queries make them
            return bool(value)
        return as_bytes(value) if type == "bytea" else as_text(value)

    def writers(self, table: str) -> set[str]:
        """See `Database`. Who takes a number has locked the table or its sequence. For a view each writer of the
        database counts, and on a standby, which has none of these locks, each open transaction of the primary.
        """
        if self.select("select pg_is_in_recovery()") == [(True,)]:
            found = self.select(_OPEN_AT_PRIMARY)
        else:
            found = self.select(_WRITERS, (".".join(map(quoted, table.split("."))),))
        return {name for (name,) in found}

    def commit(self) -> None:
        """See `Database`."""
        with self._translated_errors():
            self._open.commit()

    def close(self) -> None:
        """See `Database`."""
        if self._made is not None:
            with suppress(psycopg.Error):
                self._made.close()
        self._made = None

    @contextmanager
    def _translated_errors(self) -> Iterator[None]:
        """Errors of PostgreSQL as ours."""
        try:
            yield
        except psycopg.Error as error:
            raise self._ours(error) from error
        except UnicodeEncodeError as error:
            raise Refused(f"{self._name} does not take it: {error}") from error

    def _ours(self, error: psycopg.Error) -> Error:
        told = str(error).strip().partition("\n")[0].removeprefix("ERROR:  ")
        if isinstance(error, NOT_LET_IN):
            return Denied(f"{self._name} does not let us in: {told}")
        if isinstance(error, OF_A_RECORD):
            return Refused(f"{self._name} does not take it: {told}")
        if isinstance(error, psycopg.ProgrammingError):
            return Conflict(f"cannot use {self._name}: {told}")
        return Unavailable(f"cannot reach {self._name}: {told}")


def _is_json(text: str) -> bool:
    try:
        msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError):
        return False
    return True


def _array(value: Any) -> str:
    """A list as the text of an array, which fits each type of elements."""
    if isinstance(value, list):
        return "{" + ",".join(map(_array, value)) + "}"
    return "NULL" if value is None else '"' + str(as_text(value)).replace("\\", "\\\\").replace('"', '\\"') + '"'
