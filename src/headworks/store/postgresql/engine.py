"""The cluster store engine for PostgreSQL.

    txn ─► writer ─► one statement and one commit per group ─► headworks.commit_1 ─► results
    get, list ─► reader                                   follower ─► polls the revision ─► feed, leases

The guarantees are in `store/engine.py`, and `tables.sql` explains how the schema provides them. While the database is
unavailable, requests fail, watches wait, and leases do not expire.

Next: `tables.sql`.
"""

import asyncio
import secrets
from collections.abc import AsyncGenerator, Callable
from functools import partial
from pathlib import Path
from typing import Self

import msgspec

from headworks.errors import Refused
from headworks.store.errors import LeaseNotFound, NotSent
from headworks.store.kept_lease import boottime
from headworks.store.postgresql.connections import Connections, cancel_and_wait
from headworks.store.postgresql.follower import COMPACT, Follower
from headworks.store.postgresql.reader import LOCK, TableReader
from headworks.store.postgresql.requests import end_request, txn_request, txn_result
from headworks.store.postgresql.writer import GroupCommit
from headworks.store.sqlite.retention import Retention
from headworks.store.types import (
    Batch,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    Limits,
    List,
    ListResult,
    Put,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)

FORMAT = 1
TABLES = Path(__file__).with_name("tables.sql")
ABOUT = """
SELECT current_setting('server_encoding'),
       to_regprocedure('headworks.commit_1(jsonb,bytea[],int,text,bigint,bigint)') IS NOT NULL"""
# A session waiting for an absent standby does not notice that its client has disconnected, and keeps its locks. So a
# renewal waits for its lease's row and a grant for a common advisory lock, both with a short timeout. Otherwise each
# attempt would leak a session until the server ran out of connections.
BEAT = """
WITH asked AS MATERIALIZED (
  SELECT %s::bigint AS lease, %s::bigint AS beat, %s::float8 AS ttl_s, set_config('lock_timeout', '2s', true)
), turn AS MATERIALIZED (
  SELECT lease, beat, ttl_s, CASE WHEN ttl_s IS NOT NULL THEN pg_advisory_xact_lock(5210446133) END FROM asked
) SELECT headworks.beat_1(lease, beat, ttl_s) FROM turn"""


class PostgresqlOptions(msgspec.Struct, frozen=True, kw_only=True):
    """History is kept for `history_s` or `history_revs`, whichever is longer. `clock` times lease expiry."""

    history_s: float = 3600.0
    history_revs: int = 10_000
    lease_ttl_s_min: float = 2.0
    clock: Callable[[], float] = boottime


class Postgresql:
    """The PostgreSQL `Engine`. Create it with `await Postgresql.open(address)`."""

    def __init__(self, connections: Connections, reader: TableReader, options: PostgresqlOptions) -> None:
        self.limits = Limits("postgresql", lease_ttl_s_min=options.lease_ttl_s_min)
        self._connections = connections
        self._reader = reader
        clock = options.clock
        self._follower = Follower(connections, reader, Retention(options.history_s, options.history_revs), clock)
        self._writer = GroupCommit(connections, reader, self.limits.lease_keys_max, self._follower.on_commit)
        self._following = asyncio.create_task(self._follower.run(self._writer), name="cluster store: follow")
        self._leasing = asyncio.Semaphore(1)
        self._closed = False

    @classmethod
    async def open(cls, address: Callable[[], str], options: PostgresqlOptions | None = None) -> Self:
        """Connect, and create the tables if they are missing. `address` returns the URL, including the password."""
        connections = Connections(address)
        try:
            ((encoding, has_schema),) = await connections.ask(ABOUT)
            if encoding != "UTF8":
                message = f"cannot use {connections.name}: the encoding {encoding} is not supported"
                raise Refused(message, hint="createdb --encoding=UTF8 --template=template0")
            if not has_schema:
                await connections.run(TABLES.read_text())
            ((format,),) = await connections.ask("SELECT format FROM headworks.meta")
            if format > FORMAT:
                message = (
                    f"cannot use {connections.name}: it has format {format}, but this version supports format {FORMAT}"
                )
                raise Refused(message, hint="update Headworks on this node")
            await connections.ask(LOCK, ("", 0, 0), writes=True)  # proves that this user may write
            reader = TableReader(connections)
            await reader.status()
        except BaseException:
            await connections.close()
            raise
        return cls(connections, reader, options or PostgresqlOptions())

    async def get(self, key: str) -> GetResult:
        return await self._reader.get(key)

    async def list(self, want: List) -> ListResult:
        return await self._reader.list(want)

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        size_bytes = sum(len(op.value) for op in (*txn.then, *txn.orelse) if isinstance(op, Put))
        rows = await self._writer.do(partial(txn_request, txn), size_bytes, timeout_s)
        return txn_result(txn, rows, self.limits.lease_keys_max)

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return self._follower.watch(prefix, since or self._reader.place)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        self._check_open()
        if isinstance(ask, Revoke):
            rows = await self._writer.do(partial(end_request, ask.lease, None), 0, self.limits.timeout_s)
            if rows[-1][5] == "no lease":
                raise LeaseNotFound(f"cannot revoke lease {ask.lease}: it has already expired or been revoked")
            return GrantedLease(ask.lease, 0.0)
        if isinstance(ask, Grant):
            lease, requested_s = secrets.randbits(62) | 1, max(ask.ttl_s, self.limits.lease_ttl_s_min)
        else:
            lease, requested_s = ask.lease, None
        async with self._leasing:
            ((ttl_s,),) = await self._connections.ask(BEAT, (lease, secrets.randbits(62), requested_s), writes=True)
        if ttl_s is None:
            raise LeaseNotFound(
                f"cannot renew lease {lease}: it has expired or was revoked", hint="request a new lease"
            )
        return GrantedLease(lease, ttl_s)

    async def compact(self, rev: int) -> None:
        token = self._reader.place
        await self._connections.ask(COMPACT, (rev, token.store_id, token.epoch, token.rev), writes=True)

    async def status(self) -> Status:
        return await self._reader.status()

    async def close(self) -> None:
        """Complete the queued writes, then close the connections."""
        if self._closed:
            return
        self._closed = True
        self._follower.close()
        await cancel_and_wait(self._following)
        await self._writer.close()
        await self._connections.close()

    def _check_open(self) -> None:
        if self._closed:
            raise NotSent("cannot use the store: it is closed")
