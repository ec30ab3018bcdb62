"""Leader election with fencing tokens. There are no locks, since a lock cannot notice that its holder was suspended.

The leader of `<name>` is the process that created `/_cs/elect/<name>` with its lease. The creation revision increases
with each leader and serves as the fencing *token*. The leader writes through `Leadership.txn`, which compares that
revision, so the store rejects writes from a leader that was replaced while suspended. Other resources are given the
token and reject smaller ones.

Next: `store.py`.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Any, Protocol

from headworks.store.engine import Engine
from headworks.store.errors import Compacted, LeaseNotFound
from headworks.store.lease import Lease
from headworks.store.types import (
    Batch,
    Compare,
    CreateRev,
    Delete,
    Entry,
    Get,
    GetResult,
    NotExists,
    Op,
    Put,
    Token,
    Txn,
    TxnResult,
)
from headworks.store.validation import RESERVED, check_key

ELECTIONS = RESERVED + "/elect"
RANK_DELAY_S = 0.02


class _Store(Protocol):
    """The subset of `Store` that elections use."""

    engine: Engine

    async def txn(self, cmp: Iterable[Compare], then: Iterable[Op], *, timeout_s: float | None) -> TxnResult: ...


def election_key(name: str) -> str:
    key = f"{ELECTIONS}/{name}"
    check_key(key)
    return key


class Leadership:
    """Held until `lost` is set, `resign()` is called, or the store deletes the election key.

    `token` is a string that sorts numerically. Later leaders have greater tokens, even after a restore from backup.
    """

    def __init__(self, store: _Store, name: str, lease: Lease, token: Token) -> None:
        self.name = name
        self.lease = lease
        self.token = f"{token.epoch:08x}.{token.rev:016x}"
        self._store = store
        self._guard = CreateRev(election_key(name), token.rev)
        self._resigned = False

    @property
    def lost(self) -> asyncio.Event:
        """Set when the lease is lost, after which another candidate may lead."""
        return self.lease.lost

    def guard(self) -> Compare:
        """A comparison that holds only while this leadership lasts. Include it in all the leader's writes."""
        return self._guard

    def is_leader(self) -> bool:
        """A cheap local check that avoids useless work. Only `guard` is reliable."""
        return not self._resigned and self.lease.is_alive()

    async def txn(
        self,
        cmp: Iterable[Compare] = (),
        then: Iterable[Op] = (),
        *,
        timeout_s: float | None = None,
    ) -> TxnResult:
        """`Store.txn` with the guard added, so `ok` is also false if leadership has been lost."""
        return await self._store.txn((self._guard, *cmp), then, timeout_s=timeout_s)

    async def resign(self) -> None:
        """Give up leadership immediately, but keep the lease."""
        self._resigned = True
        await self._store.engine.txn(
            Txn((self._guard,), (Delete(self._guard.key),)), self._store.engine.limits.timeout_s
        )


async def elect(store: _Store, name: str, lease: Lease, info: bytes = b"", rank: int = 0) -> Leadership:
    """Wait until the holder of `lease` is elected.

    `info` identifies this candidate to others. Candidates with a higher `rank` wait slightly longer, so 0 is preferred.
    """
    key = election_key(name)
    claim = Txn((NotExists(key),), (Put(key, info, lease.id),), (Get(key),))
    while True:
        token = (await store.engine.status()).token
        result = await store.engine.txn(claim, store.engine.limits.timeout_s)
        holder = None if result.ok else _entry_of(result)
        if result.ok or (holder is not None and holder.lease == lease.id):
            created_rev = holder.create_rev if holder else result.rev
            if not lease.is_alive():  # it may have expired during the request
                raise _lost(name)
            return Leadership(store, name, lease, Token(token.store_id, token.epoch, created_rev))
        vacant = asyncio.create_task(_until_deleted(store.engine.watch(ELECTIONS, token), key, result.rev))
        await _first(vacant, asyncio.create_task(lease.lost.wait()))
        if lease.lost.is_set():
            raise _lost(name)
        if rank:
            await asyncio.sleep(rank * RANK_DELAY_S)


async def end_predecessor(store: _Store, name: str, info: bytes) -> None:
    """Depose an earlier process of this candidate, which the caller knows to be dead.

    This avoids waiting for its lease to expire. Its writes are fenced off like those of any replaced leader.
    """
    key = election_key(name)
    entry = (await store.engine.get(key)).entry
    if entry is not None and entry.value == info:
        await store.engine.txn(Txn((CreateRev(key, entry.create_rev),), (Delete(key),)), store.engine.limits.timeout_s)


def _lost(name: str) -> LeaseNotFound:
    return LeaseNotFound(f"cannot become the leader of {name!r}: the lease has expired", hint="request a new lease")


async def _first(*tasks: asyncio.Task[Any]) -> None:
    """Wait for the first task to finish, cancel the others, and propagate its exception."""
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in done:
        task.result()


def _entry_of(result: TxnResult) -> Entry | None:
    """The existing election entry that made the claim fail."""
    read = result.results[0]
    assert isinstance(read, GetResult)
    return read.entry


async def _until_deleted(changes: AsyncGenerator[Batch], key: str, after_rev: int) -> None:
    """Wait until the key is deleted after `after_rev`, or until the history needed to tell is compacted."""
    async with aclosing(changes):
        try:
            async for batch in changes:
                if any(event.key == key and event.deleted and batch.rev > after_rev for event in batch.events):
                    return
        except Compacted:
            return
