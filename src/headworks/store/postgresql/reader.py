"""Reads the store, and detects when its history has diverged.

Each query returns the store's ID, epoch and revision from the same snapshot as the data. A store that is behind a token
this node has seen, or whose tables are a copy, has lost commits: a backup was restored or a lagging standby was
promoted. The reader then starts a new epoch before it returns, which invalidates the tokens and leaders of the lost
commits.

Next: `writer.py`, which passes the latest known token to each commit for the same reason.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from headworks.errors import Unavailable
from headworks.store.errors import Compacted, HistoryLost
from headworks.store.postgresql.connections import Connections
from headworks.store.postgresql.requests import Row, batches_of, bounds, entries_of, list_result
from headworks.store.types import Batch, GetResult, List, ListResult, Status, Token
from headworks.store.validation import below

READS_MAX = 2  # concurrent reads; each needs a connection
ATTEMPTS = 3
PAGE_REVS = 5_000
PAGE_BYTES = 4 << 20
ENTRY = "e.key, e.value, e.create_rev, e.mod_rev, e.version, e.lease"
POSITION_CTE = """
WITH place AS MATERIALIZED (
  SELECT store_id, epoch, rev, lineage = headworks.lineage_1() AS is_same, compact_rev FROM headworks.meta
) """
GET = f"{POSITION_CTE} SELECT p.*, {ENTRY} FROM place p LEFT JOIN headworks.entry e ON e.key = %s"
LIST = f"""{POSITION_CTE} SELECT p.*, {ENTRY} FROM place p LEFT JOIN (
  SELECT * FROM headworks.entry WHERE key >= %s AND key < %s AND key > %s ORDER BY key LIMIT %s::bigint
) e ON true ORDER BY e.key"""
HISTORY = f"""{POSITION_CTE} SELECT p.*, h.last_rev, h.rev, h.at, h.key, h.value, h.create_rev, h.version, h.lease,
    h.old_value, h.old_create_rev, h.old_mod_rev, h.old_version, h.old_lease
  FROM place p LEFT JOIN (
    SELECT *, max(rev) OVER () AS last_rev,
      sum(octet_length(value) + coalesce(octet_length(old_value), 0))
        OVER (ORDER BY rev RANGE BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
    FROM headworks.history WHERE rev > %s::bigint AND rev <= %s::bigint AND key >= %s AND key < %s
  ) h ON coalesce(h.bytes_before, 0) < {PAGE_BYTES} ORDER BY h.rev, h.at"""
STATUS = f"""{POSITION_CTE} SELECT p.*, (
  SELECT sum(pg_total_relation_size(c.oid))::bigint FROM pg_class c
  WHERE c.relnamespace = 'headworks'::regnamespace AND c.relkind = 'r'
) FROM place p"""
LOCK = "SELECT headworks.lock_1(%s, %s::bigint, %s::bigint)"


class TableReader:
    """`place` is the latest token seen in any response."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._reading = asyncio.Semaphore(READS_MAX)
        self.place = Token("", 0, 0)

    def note(self, store_id: str, epoch: int, rev: int) -> None:
        """Record the token from a response. Responses may arrive out of order."""
        if store_id != self.place.store_id or (epoch, rev) > (self.place.epoch, self.place.rev):
            self.place = Token(store_id, epoch, rev)

    async def rows(self, statement: str, values: Sequence[Any] = ()) -> list[Row]:
        """Run a statement that begins with `POSITION_CTE`. If the history has diverged, start a new epoch and retry."""
        for _ in range(ATTEMPTS):
            known = self.place
            rows = await self._connections.ask(statement, values)
            store_id, epoch, rev, is_same = rows[0][:4]
            if is_same and (store_id != known.store_id or (epoch, rev) >= (known.epoch, known.rev)):
                self.note(store_id, epoch, rev)
                return rows
            await self._connections.ask(LOCK, (known.store_id, known.epoch, known.rev), writes=True)
        message = f"cannot use {self._connections.name}: its revision history keeps changing"
        raise Unavailable(message, hint="make sure that only one server accepts writes")

    async def get(self, key: str) -> GetResult:
        async with self._reading:
            rows = await self.rows(GET, (key,))
        return GetResult(next(iter(entries_of(rows)), None), rows[0][2])

    async def list(self, want: List) -> ListResult:
        async with self._reading:
            rows = await self.rows(LIST, bounds(want))
        return list_result(want, entries_of(rows), rows[0][2])

    async def status(self) -> Status:
        async with self._reading:
            ((store_id, epoch, rev, _, compact_rev, size_bytes),) = await self.rows(STATUS)
        return Status(Token(store_id, epoch, rev), compact_rev, size_bytes)

    async def history(self, prefix: str, after: Token, upto: int) -> tuple[tuple[Batch, ...], int]:
        """A page of the batches in (after, upto], and the last revision covered."""
        end = min(upto, after.rev + PAGE_REVS)
        async with self._reading:
            rows = await self.rows(HISTORY, (after.rev, end, *below(prefix)))
        store_id, epoch, _, _, compact_rev, last_rev = rows[0][:6]
        if (store_id, epoch) != (after.store_id, after.epoch):
            raise HistoryLost(
                "cannot resume the watch: the revision history of the store changed", hint="reload the state"
            )
        if after.rev < compact_rev:
            raise Compacted(
                f"cannot read from revision {after.rev}: history begins at {compact_rev}", compact_rev=compact_rev
            )
        if last_rev is None:
            return (), end
        batches = tuple(batches_of(store_id, epoch, (row[6:] for row in rows)))
        return batches, end if batches[-1].rev == last_rev else batches[-1].rev
