"""Finds the primary, the writable one among the servers in an address, and connects to it.

A server is accepted only after it has responded to a query. libpq's own selection relies on parameters sent at login,
but PgBouncer accepts logins while its server is down, and reports the parameters cached from the first login.

Next: `connections.py`.
"""

import asyncio
import os
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import psycopg
from psycopg import errors
from psycopg.conninfo import conninfo_attempts_async, timeout_from_conninfo

from headworks.native import polling
from headworks.store.postgresql.requests import Row

READ_ONLY = "SELECT current_setting('transaction_read_only')"
USUAL: dict[str, Any] = {  # defaults, which the address can override
    "application_name": "headworks",
    "connect_timeout": 5,
    "tcp_user_timeout": 10_000,
    "keepalives_idle": 10,
    "keepalives_interval": 3,
    "keepalives_count": 3,
}


class ServerConnection(psycopg.AsyncConnection[Row]):
    """`in_doubt`: the server has stopped waiting for a standby, so a failover may undo the last commit."""

    in_doubt = False
    is_aborted = False
    idle_since = 0.0

    def notice(self, notice: errors.Diagnostic) -> None:
        """Detect the warning that the server has stopped waiting for a synchronous standby."""
        if notice.source_function == "SyncRepWaitForLSN":
            self.in_doubt = True

    async def ask(self, statement: str, values: Sequence[Any], timeout_s: float) -> list[Row]:
        """Run one statement and return its rows. A timeout aborts the connection, and cancellation also closes it.

        The query runs in its own task, because a cancelled driver would wait several seconds for an unresponsive
        server.
        """
        query = asyncio.create_task(self._rows(statement, values))
        query.add_done_callback(lambda done: done.cancelled() or done.exception())
        timer = asyncio.get_running_loop().call_later(timeout_s, self.abort)
        try:
            return await asyncio.shield(query)
        except asyncio.CancelledError:
            self.abort()
            query.add_done_callback(lambda _: self.pgconn.finish())
            raise
        finally:
            timer.cancel()

    async def _rows(self, statement: str, values: Sequence[Any]) -> list[Row]:
        cursor = self.cursor(binary=True)
        await cursor.execute(statement.encode(), values)
        return await cursor.fetchall()

    def abort(self) -> None:
        """Shut down the socket, so that the current statement fails immediately without involving the server."""
        if not self.closed:
            self.is_aborted = True
            with socket.socket(fileno=os.dup(self.fileno())) as sock, suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def is_usable(self) -> bool:
        """Whether the next request may use it."""
        is_idle = not self.closed and self.info.transaction_status == psycopg.pq.TransactionStatus.IDLE
        return is_idle and not (self.in_doubt or self.is_aborted)

    def is_stale(self) -> bool:
        """Whether the server has sent unsolicited data, which usually means that it is closing the connection."""
        return polling.is_readable(self)


class Primary:
    """Tries the last known primary first. After a failover, each new connection would otherwise wait for a machine that
    may be off, for longer than a lease renewal may take.
    """

    def __init__(self) -> None:
        self._last: tuple[object, ...] = ()

    async def connect(self, address: dict[str, Any]) -> ServerConnection:
        """Connect to the primary. Raises `psycopg.Error` with the reason that each server was rejected."""
        options = {**USUAL, **address, "client_encoding": "UTF8"}
        if "service" in options:  # only libpq knows the servers in that file
            options.setdefault("target_session_attrs", "read-write")
        reasons: list[str] = []
        for attempt in sorted(await conninfo_attempts_async(options), key=lambda host: _server(host) != self._last):
            try:
                connection = await _connect(attempt)
            except psycopg.Error as error:
                reasons.append(first_line(error))
            else:
                self._last = _server(attempt)
                return connection
        raise psycopg.OperationalError("; ".join(dict.fromkeys(reasons)))


def first_line(error: psycopg.Error) -> str:
    """The first line of a driver error, tidied for use in a message."""
    return " ".join(str(error).split("\n")[0].split()).removeprefix("connection failed: ")


def _server(attempt: dict[str, Any]) -> tuple[object, ...]:
    return tuple(attempt.get(name) for name in ("host", "hostaddr", "port"))


async def _connect(attempt: dict[str, Any]) -> ServerConnection:
    name = ":".join(str(part) for part in (attempt.get("host") or "the server", attempt.get("port")) if part)
    try:  # prepared statements do not survive a pool
        connection = await ServerConnection.connect(**attempt, autocommit=True, prepare_threshold=None)
    except errors.ConnectionTimeout as error:
        raise psycopg.OperationalError(f"{name}: {error}") from error
    connection.add_notice_handler(connection.notice)
    try:
        rows = await connection.ask(READ_ONLY, (), timeout_from_conninfo(attempt))
    except psycopg.Error as error:
        await connection.close()
        reason = "timed out" if connection.is_aborted else first_line(error)
        raise psycopg.OperationalError(f"{name}: {reason}") from error
    if rows != [("off",)]:
        await connection.close()
        raise psycopg.OperationalError(f"{name} is a standby or is read-only")
    return connection
