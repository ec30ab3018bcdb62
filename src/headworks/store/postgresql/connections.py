"""The connection pool, and the translation of database errors.

Each request is a single autocommitted statement on any free connection. It therefore works with PgBouncer's transaction
pooling, and the store is never locked while waiting for this process. An idle node keeps one connection.

The address is re-read for each new connection, so a rotated password takes effect. Error messages include only the
server and database.

Next: `reader.py`, `writer.py`.
"""

import asyncio
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict

from headworks.errors import Denied, Error, Refused, Unavailable
from headworks.foundation.postgresql_tls import with_system_cas
from headworks.store.errors import DiskFull, NotSent, Unknown
from headworks.store.postgresql.primary import Primary, ServerConnection, first_line
from headworks.store.postgresql.requests import Row

RESPONSE_TIMEOUT_S = 10.0
IDLE_S = 30.0
LOCKERS = "SELECT pid, query FROM pg_stat_activity WHERE state LIKE 'idle in%' OR wait_event = 'SyncRep'"
FAILOVER_FUNCTIONS = re.compile("pg_control_system|pg_current_wal_lsn|pg_walfile_name")  # see lineage_1 in tables.sql
NO_TABLES = (errors.UndefinedTable, errors.UndefinedFunction, errors.InvalidSchemaName)
STANDBY = (errors.ReadOnlySqlTransaction, errors.ObjectNotInPrerequisiteState)
ENDED = ("08", "57P")  # connection errors; the statement may already have been committed
FATAL_SEVERITIES = ("FATAL", "PANIC")  # likewise: a commit that failed to sync may still be in the WAL


class ConnectionLost(Unavailable):
    """The connection was lost during a read."""


class Connections:
    """`address` returns the `postgresql://…` URL, including the password."""

    def __init__(self, address: Callable[[], str]) -> None:
        self._address = address
        self._idle: list[ServerConnection] = []
        self._closed = False
        self._primary = Primary()
        self.name = name_of(parse_address(address()))

    async def ask(self, statement: str, values: Sequence[Any] = (), *, writes: bool = False) -> list[Row]:
        """Run one statement and return its rows. If the connection is lost, a write raises `Unknown` and a read is
        retried once.
        """
        if not writes:
            with suppress(ConnectionLost):
                return await self._execute(statement, values, writes=False)
        return await self._execute(statement, values, writes=writes)

    async def _execute(self, statement: str, values: Sequence[Any], *, writes: bool) -> list[Row]:
        connection = await self._acquire()
        try:
            rows = await connection.ask(statement, values, RESPONSE_TIMEOUT_S)
        except psycopg.Error as error:
            if connection.is_aborted or isinstance(error, STANDBY):  # idle connections go to the same server
                await connection.close()
                await self._close_idle()
            else:
                await self._release(connection)
            if connection.is_aborted:
                raise self._lost(f"no response within {RESPONSE_TIMEOUT_S:g} s", writes=writes) from None
            problem = self._translated(error, writes=writes)
            raise ConnectionLost(problem.message) if connection.closed and not writes else problem from error
        except Exception:  # values that cannot be sent
            await self._release(connection)
            raise
        await self._release(connection)
        if connection.in_doubt:
            raise self._lost("the commit may not have reached a standby", writes=writes)
        return rows

    async def run(self, script: str) -> None:
        """Run several statements as one transaction."""
        connection = await self._acquire()
        try:
            await connection.execute(script.encode())
        except psycopg.Error as error:
            raise self._translated(error, writes=True) from error
        finally:
            await self._release(connection)

    async def ready(self) -> None:
        """Ensure that a connection is available. An error here means that nothing was sent."""
        await self._release(await self._acquire())

    async def close(self) -> None:
        """Close the idle connections. The others are closed when they are released."""
        self._closed = True
        await self._close_idle()

    async def _close_idle(self) -> None:
        while self._idle:
            await self._idle.pop().close()

    async def _acquire(self) -> ServerConnection:
        """Get an idle connection or open a new one. If this fails, nothing was sent."""
        if self._closed:
            raise NotSent("cannot use the store: it is closed")
        while self._idle:
            connection = self._idle.pop()
            if not connection.is_stale():
                return connection
            await connection.close()
        try:
            return await self._primary.connect(parse_address(with_system_cas(self._address())))
        except psycopg.Error as error:
            raise self._translated(error, writes=False) from error

    async def _release(self, connection: ServerConnection) -> None:
        now = time.monotonic()
        if self._closed or not connection.is_usable():
            await connection.close()
        else:
            connection.idle_since = now
            self._idle.append(connection)
        while self._idle and self._idle[0].idle_since < now - IDLE_S:
            await self._idle.pop(0).close()

    def _lost(self, reason: str, *, writes: bool) -> Error:
        if writes:
            return Unknown(
                f"cannot determine whether the write was committed to {self.name}: {reason}",
                hint="read the affected keys to check",
            )
        return Unavailable(f"cannot reach {self.name}: {reason}")

    def _translated(self, error: psycopg.Error, *, writes: bool) -> Error:
        """Translate a driver error. An ordinary error response means that the statement was rolled back."""
        text = first_line(error)
        if writes and error.diag.severity_nonlocalized in FATAL_SEVERITIES:
            return self._lost(text, writes=True)
        if isinstance(error, errors.InsufficientPrivilege) and (function := FAILOVER_FUNCTIONS.search(text)):
            hint = f"as an administrator, run in this database: GRANT EXECUTE ON FUNCTION {function[0]} TO the_user"
            return Denied(f"cannot use {self.name}: {text}", hint=hint)
        if isinstance(error, errors.InsufficientPrivilege):
            return Denied(f"cannot use {self.name}: {text}", hint="CREATE SCHEMA headworks AUTHORIZATION the_user")
        if "wal_level" in text or (FAILOVER_FUNCTIONS.search(text) and not isinstance(error, STANDBY)):
            hint = "the store detects failovers with pg_control_system, pg_current_wal_lsn and pg_walfile_name"
            return Denied(f"cannot use {self.name}: {text}", hint=f"{hint}; the server must allow them")
        if isinstance(error, NO_TABLES):
            hint = "restore a backup; units keep running in the meantime"
            return Unavailable(f"cannot use {self.name}: the store's tables are missing", hint=hint)
        if isinstance(error, STANDBY):
            return Unavailable(f"cannot use {self.name}: it is a standby", hint="list all servers in the address")
        if isinstance(error, errors.DiskFull):
            return DiskFull(
                f"cannot write to {self.name}: its disk is full", hint="free some disk space; nothing was written"
            )
        if isinstance(error, errors.LockNotAvailable):
            hint = (
                "end the open transaction or restore the synchronous standby; to find the blocking session, run: "
                f"{LOCKERS}"
            )
            return NotSent(f"cannot write to {self.name}: timed out waiting for a lock", hint=hint)
        state = error.sqlstate or ""
        if not state or state.startswith(ENDED):
            return self._lost(text, writes=writes)
        return Unavailable(f"cannot use {self.name}: {text}")


def parse_address(address: str) -> dict[str, Any]:
    """Parse an address into connection options."""
    try:
        options = conninfo_to_dict(address)
    except psycopg.ProgrammingError, UnicodeDecodeError:  # their messages may reveal part of the password
        options = {"host": "@"}
    if any("@" in str(options.get(part, "")) for part in ("host", "port", "dbname")):  # part of an unescaped password
        hint = "use the form postgresql://USER@HOST/DATABASE; in the password, encode % as %25, @ as %40 and / as %2F"
        raise Refused("cannot parse the address of the cluster store", hint=hint)
    return options


def name_of(options: dict[str, Any]) -> str:
    """Server and database, for messages."""
    hosts = str(options.get("host") or options.get("hostaddr") or "localhost").split(",")
    ports = str(options.get("port") or "").split(",")
    servers = [
        f"{host}:{port}" if port else host for host, port in zip(hosts, [*ports, *[""] * len(hosts)], strict=False)
    ]
    return f"postgresql://{','.join(servers)}/{options.get('dbname') or options.get('user') or ''}"


async def cancel_and_wait(task: asyncio.Task[None]) -> None:
    """Cancel a task and wait for it to finish."""
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task
