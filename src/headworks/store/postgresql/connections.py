"""Connections to the database, and what their errors mean.

Each request is one statement, which is a transaction of its own, on whichever connection is free. So it does not matter
whether PgBouncer gives the next one to another connection of the server, and the store is never locked while it waits
for this process. At rest a node has one connection.

The address is asked for each time a connection is made, so a new password is used from then on. Errors name the server
and the database only.

Next: `reader.py`, `writer.py`.
"""

from __future__ import annotations

import asyncio
import os
import select
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_to_dict

from headworks.errors import Denied, Error, Refused, Unavailable
from headworks.store.errors import DiskFull, NotSent, Unknown
from headworks.store.postgresql.requests import Row

ANSWER_S = 10.0
IDLE_S = 30.0
USUAL_PORT = "5432"
USUAL: dict[str, Any] = {  # unless the address says otherwise
    "application_name": "headworks",
    "connect_timeout": 5,
    "target_session_attrs": "read-write",  # of several servers, the one that is no standby
    "tcp_user_timeout": 10_000,
    "keepalives_idle": 10,
    "keepalives_interval": 3,
    "keepalives_count": 3,
}
NO_TABLES = (errors.UndefinedTable, errors.UndefinedFunction, errors.InvalidSchemaName)
STANDBY = (errors.ReadOnlySqlTransaction, errors.ObjectNotInPrerequisiteState)
ENDED = ("08", "57P")  # of the connection, not of the statement: it may have been committed before
GIVES_UP = ("FATAL", "PANIC")  # the same, whatever the reason: a commit that could not be synced may be in the log


class ConnectionLost(Unavailable):
    """The connection ended while something was read."""


class ServerConnection(psycopg.AsyncConnection[Row]):
    """`in_doubt`: the server has stopped waiting for a standby, so a failover may undo the last commit."""

    in_doubt = False
    is_aborted = False
    idle_since = 0.0

    def notice(self, notice: errors.Diagnostic) -> None:
        """What the server says beside its answers."""
        if notice.source_function == "SyncRepWaitForLSN":
            self.in_doubt = True

    def abort(self) -> None:
        """End what is under way: it fails at once, without a word to the server."""
        if not self.closed:
            self.is_aborted = True
            with socket.socket(fileno=os.dup(self.fileno())) as line, suppress(OSError):
                line.shutdown(socket.SHUT_RDWR)

    def is_usable(self) -> bool:
        """Whether the next request may use it."""
        is_idle = not self.closed and self.info.transaction_status == psycopg.pq.TransactionStatus.IDLE
        return is_idle and not (self.in_doubt or self.is_aborted)

    def is_stale(self) -> bool:
        """Whether the server has said something unasked: most likely that it ends the connection."""
        poll = select.poll()
        poll.register(self.fileno(), select.POLLIN)
        return bool(poll.poll(0))


class Connections:
    """`address`: gives the `postgresql://…` with its password."""

    def __init__(self, address: Callable[[], str]) -> None:
        self._address = address
        self._idle: list[ServerConnection] = []
        self._closed = False
        self._last_server = "", ""  # that has accepted a connection: its host and port
        self.name = name_of(parsed(address()))

    async def ask(self, statement: str, values: Sequence[Any] = (), *, writes: bool = False) -> list[Row]:
        """The rows of one statement. A write whose answer is lost ends with `Unknown`; a read is tried once more."""
        if not writes:
            with suppress(ConnectionLost):
                return await self._ask(statement, values, writes=False)
        return await self._ask(statement, values, writes=writes)

    async def _ask(self, statement: str, values: Sequence[Any], *, writes: bool) -> list[Row]:
        """The driver would wait some seconds for a silent server when it is cancelled; so it gets a task of its own."""
        connection = await self._take()
        answer = asyncio.create_task(self._execute(connection, statement, values))
        answer.add_done_callback(lambda done: done.cancelled() or done.exception())
        late = asyncio.get_running_loop().call_later(ANSWER_S, connection.abort)
        try:
            rows = await asyncio.shield(answer)
        except psycopg.Error as error:
            if connection.is_aborted:
                raise self._lost(f"no answer in {ANSWER_S:g} s", writes=writes) from None
            problem = self._translated(error, writes=writes)
            raise ConnectionLost(problem.message) if connection.closed and not writes else problem from error
        except asyncio.CancelledError:
            connection.abort()
            raise
        finally:
            late.cancel()
        if connection.in_doubt:
            raise self._lost("a standby may not have it", writes=writes)
        return rows

    async def _execute(self, connection: ServerConnection, statement: str, values: Sequence[Any]) -> list[Row]:
        try:
            cursor = connection.cursor(binary=True)
            await cursor.execute(statement.encode(), values)
            return await cursor.fetchall()
        finally:
            await self._give_back(connection)

    async def run(self, script: str) -> None:
        """Several statements as one transaction."""
        connection = await self._take()
        try:
            await connection.execute(script.encode())
        except psycopg.Error as error:
            raise self._translated(error, writes=True) from error
        finally:
            await self._give_back(connection)

    async def ready(self) -> None:
        """Have a free connection. An error here means that nothing was sent."""
        await self._give_back(await self._take())

    async def close(self) -> None:
        """Close the idle ones; the others follow when they are given back."""
        self._closed = True
        while self._idle:
            await self._idle.pop().close()

    async def _take(self) -> ServerConnection:
        """Nothing was sent when this fails."""
        if self._closed:
            raise NotSent("cannot use the store: it is closed")
        while self._idle:
            connection = self._idle.pop()
            if not connection.is_stale():
                return connection
            await connection.close()
        options = {**USUAL, **beginning_with(self._last_server, parsed(self._address())), "client_encoding": "UTF8"}
        try:  # prepared statements do not survive a pool
            connection = await ServerConnection.connect(**options, autocommit=True, prepare_threshold=None)
        except psycopg.Error as error:
            raise self._translated(error, writes=False) from error
        self._last_server = connection.info.host, str(connection.info.port)
        connection.add_notice_handler(connection.notice)
        return connection

    async def _give_back(self, connection: ServerConnection) -> None:
        now = time.monotonic()
        if self._closed or not connection.is_usable():
            await connection.close()
        else:
            connection.idle_since = now
            self._idle.append(connection)
        while self._idle and self._idle[0].idle_since < now - IDLE_S:
            await self._idle.pop(0).close()

    def _lost(self, why: str, *, writes: bool) -> Error:
        if writes:
            return Unknown(f"cannot tell whether the write is in {self.name}: {why}", hint="read to find out")
        return Unavailable(f"cannot reach {self.name}: {why}")

    def _translated(self, error: psycopg.Error, *, writes: bool) -> Error:
        """Errors of the server's answer mean that the statement was undone."""
        text = " ".join(str(error).split("\n")[0].split()).removeprefix("connection failed: ")
        if writes and error.diag.severity_nonlocalized in GIVES_UP:
            return self._lost(text, writes=True)
        if isinstance(error, errors.InsufficientPrivilege):
            return Denied(f"cannot use {self.name}: {text}", hint="CREATE SCHEMA headworks AUTHORIZATION the_user")
        if isinstance(error, NO_TABLES):
            hint = "restore a backup; the nodes keep what they run meanwhile"
            return Unavailable(f"cannot use {self.name}: the tables of the store are gone", hint=hint)
        if isinstance(error, STANDBY):
            return Unavailable(f"cannot use {self.name}: it is a standby", hint="name all servers in the address")
        if isinstance(error, errors.DiskFull):
            return DiskFull(f"cannot write to {self.name}: its disk is full", hint="make room; nothing was written")
        if isinstance(error, errors.LockNotAvailable):
            hint = "end the open transaction: SELECT pid, query FROM pg_stat_activity WHERE state LIKE 'idle in%'"
            return NotSent(f"cannot write to {self.name}: it was locked for too long", hint=hint)
        state = error.sqlstate or ""
        if not state or state.startswith(ENDED):
            return self._lost(text, writes=writes)
        return Unavailable(f"cannot use {self.name}: {text}")


def parsed(address: str) -> dict[str, Any]:
    """The options in an address."""
    try:
        options = conninfo_to_dict(address)
    except (psycopg.ProgrammingError, UnicodeDecodeError):  # whose text may show a part of the password
        options = {"host": "@"}
    if any("@" in str(options.get(part, "")) for part in ("host", "port", "dbname")):  # a part of the password
        hint = "like postgresql://USER@HOST/DATABASE; in a password write % as %25, @ as %40, / as %2F"
        raise Refused("cannot read the address of the shared store", hint=hint)
    return options


def beginning_with(server: tuple[str, str], options: dict[str, Any]) -> dict[str, Any]:
    """The options with this server as the first one. After a failover each new connection would otherwise wait for a
    machine that may be switched off, longer than the renewal of a lease may take.
    """
    lists = {name: str(options[name]).split(",") for name in ("host", "hostaddr", "port") if name in options}
    lists = {name: parts for name, parts in lists.items() if len(parts) > 1}
    ports = lists.get("port", [])
    for at, host in enumerate(lists.get("host") or lists.get("hostaddr", ())):
        if host == server[0] and (at >= len(ports) or (ports[at] or USUAL_PORT) == server[1]):
            return options | {name: ",".join(parts[at:] + parts[:at]) for name, parts in lists.items()}
    return options


def name_of(options: dict[str, Any]) -> str:
    """Server and database, for messages."""
    hosts = str(options.get("host") or options.get("hostaddr") or "localhost").split(",")
    ports = str(options.get("port") or "").split(",")
    places = [
        f"{host}:{port}" if port else host for host, port in zip(hosts, [*ports, *[""] * len(hosts)], strict=False)
    ]
    return f"postgresql://{','.join(places)}/{options.get('dbname') or options.get('user') or ''}"


async def closed(task: asyncio.Task[None]) -> None:
    """End this task, whatever it does."""
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task
