"""The reference engine: a minimal implementation of the contract, which the embedded engine must match.

The state is a dictionary and a list of past batches. Nothing awaits between a read and a write, so transactions are
isolated by construction. If another engine responds differently, either that engine is wrong or the contract suite has
a gap. Listing sorts all keys, for simplicity.
"""

import asyncio
import itertools
import math
import secrets
import time
import uuid
from collections.abc import AsyncGenerator, Iterable

from headworks.store.errors import Compacted, HistoryLost, LeaseNotFound, NotSent, TooLarge
from headworks.store.movable import Movable
from headworks.store.move_state import STATE
from headworks.store.types import (
    Batch,
    Delete,
    Entry,
    Event,
    Get,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    Limits,
    List,
    ListResult,
    Op,
    Put,
    Result,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
    holds,
)
from headworks.store.validation import below

type Events = list[Event]

BOOKMARK_EVERY_S = 5.0
HISTORY_REVS = 10_000  # kept at least; twice as many at most
LIMITS = Limits("memory", ops_max=100_000, compares_max=100_000, txn_bytes_max=256 << 20, timeout_s=60.0)


def boottime() -> float:
    """Seconds since boot, including suspend time, so that a lease cannot outlive a suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Memory:
    """See `engine.Engine`. `store_id` and `epoch` name the history; the tests open a "restored" one with them."""

    def __init__(self, *, limits: Limits = LIMITS, store_id: str | None = None, epoch: int = 1) -> None:
        self.limits = limits
        self._store_id = store_id or uuid.uuid4().hex
        self._epoch = epoch
        self._entries: dict[str, Entry] = {}
        self._compact_rev = 0
        self._history: list[Batch] = []  # one for each revision above compact_rev
        self._leases: dict[int, tuple[float, float]] = {}  # id: (ttl_s, ends at)
        self._lease_ids = itertools.count(secrets.randbits(60))  # those of two engines differ
        self._changed = asyncio.Event()
        self._closed = False

    def restored(self) -> Memory:
        """A backup of this moment, with its leases, as the next epoch."""
        copy = Memory(limits=self.limits, store_id=self._store_id, epoch=self._epoch + 1)
        copy._entries, copy._compact_rev = dict(self._entries), self._rev + 1000
        copy._leases = {lease: (ttl_s, math.inf) for lease, (ttl_s, _) in self._leases.items()}
        return copy

    @property
    def _rev(self) -> int:
        return self._compact_rev + len(self._history)

    async def get(self, key: str) -> GetResult:
        self._check_open()
        return GetResult(self._entries.get(key), self._rev)

    async def list(self, want: List) -> ListResult:
        self._check_open()
        start, end = below(want.prefix)
        keys = sorted(key for key in self._entries if start <= key < end and (want.after is None or key > want.after))
        entries = tuple(self._entries[key] for key in keys[: want.limit])
        return ListResult(entries, self._rev, len(entries) < len(keys))

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        self._check_open()
        ok = all(holds(compare, self._entries.get(compare.key)) for compare in txn.cmp)
        branch = txn.then if ok else txn.orelse
        self._check_leases(branch)
        answers = {at: await self._read(op) for at, op in enumerate(branch) if isinstance(op, (Get, List))}
        events: list[Event] = []
        results = tuple(answers[at] if at in answers else self._write(op, events) for at, op in enumerate(branch))
        if events:
            self._commit(events)
        return TxnResult(ok, self._rev, results)

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return self._follow(prefix, since or self._token(self._rev))

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        self._check_open()
        if isinstance(ask, Grant):
            lease = next(self._lease_ids)
            ttl_s = max(ask.ttl_s, self.limits.lease_ttl_s_min)
        else:
            lease = ask.lease
            if lease not in self._leases:
                raise LeaseNotFound(f"cannot find the lease {lease}", hint="it ended; ask for a new one")
            ttl_s = self._leases[lease][0]
        if isinstance(ask, Revoke):
            self._end_lease(lease)
        else:
            self._leases[lease] = (ttl_s, boottime() + ttl_s)
            if isinstance(ask, Grant):
                asyncio.get_running_loop().call_later(ttl_s, self._expire, lease)
        return GrantedLease(lease, ttl_s)

    async def compact(self, rev: int) -> None:
        if rev > self._compact_rev:
            self._forget(min(rev, self._rev))

    async def status(self) -> Status:
        return Status(self._token(self._rev), self._compact_rev)

    async def close(self) -> None:
        self._closed = True
        self._changed.set()

    def _token(self, rev: int) -> Token:
        return Token(self._store_id, self._epoch, rev)

    def _check_open(self) -> None:
        if self._closed:
            raise NotSent("cannot use the store: it is closed")

    def _check_leases(self, branch: tuple[Op, ...]) -> None:
        leased = [op for op in branch if isinstance(op, Put) and op.lease]
        for lease in {op.lease for op in leased}:
            if lease not in self._leases:
                raise LeaseNotFound(f"cannot put under the lease {lease}: it ended", hint="ask for a new one")
            keys = {entry.key for entry in self._entries.values() if entry.lease == lease}
            keys.update(op.key for op in leased if op.lease == lease)
            if len(keys) > self.limits.lease_keys_max:
                raise TooLarge(
                    f"cannot put {len(keys)} keys under one lease", hint=f"at most {self.limits.lease_keys_max}"
                )

    async def _read(self, op: Get | List) -> Result:
        return await (self.list(op) if isinstance(op, List) else self.get(op.key))

    def _write(self, op: Op, events: Events) -> int:
        """Apply one write, record its events, and return the number of changed keys."""
        match op:
            case Put(key, value, lease):
                old = self._entries.get(key)
                created, version = (old.create_rev, old.version + 1) if old else (self._rev + 1, 1)
                self._entries[key] = Entry(key, value, created, self._rev + 1, version, lease)
                events.append(Event(self._entries[key], old))
                return 1
            case Delete(key):
                return self._delete([key], events)
        raise AssertionError(f"{op} is not a write")

    def _delete(self, keys: Iterable[str], events: Events) -> int:
        deleted = [self._entries.pop(key) for key in keys if key in self._entries]
        events.extend(Event(Entry(old.key, b"", 0, self._rev + 1, 0), old, deleted=True) for old in deleted)
        return len(deleted)

    def _forget(self, rev: int) -> None:
        self._history = self._history[rev - self._compact_rev :]
        self._compact_rev = rev

    def _commit(self, events: Events) -> None:
        self._history.append(Batch(self._token(self._rev + 1), tuple(events)))
        if len(self._history) >= 2 * HISTORY_REVS:
            self._forget(self._rev - HISTORY_REVS)
        self._changed.set()
        self._changed = asyncio.Event()

    def _expire(self, lease: int) -> None:
        """Expire a lease, or check again later if it was renewed."""
        if lease in self._leases and not self._closed:
            left_s = self._leases[lease][1] - boottime()
            if left_s <= 0:
                self._end_lease(lease)
            else:
                asyncio.get_running_loop().call_later(left_s, self._expire, lease)

    def _end_lease(self, lease: int) -> None:
        del self._leases[lease]
        events: list[Event] = []
        self._delete(sorted(key for key, entry in self._entries.items() if entry.lease == lease), events)
        if events:
            self._commit(events)

    async def _follow(self, prefix: str, since: Token) -> AsyncGenerator[Batch]:
        start, end = below(prefix)
        at = since.rev
        if (since.store_id, since.epoch) != (self._store_id, self._epoch):
            raise HistoryLost("cannot follow from this token: it is of another history", hint="load the state again")
        while not self._closed:
            changed = self._changed
            while at < self._rev:
                if at < self._compact_rev:
                    raise Compacted(
                        f"cannot follow from {at}: history begins at {self._compact_rev}", compact_rev=self._compact_rev
                    )
                batch = self._history[at - self._compact_rev]
                at = batch.rev
                if events := tuple(event for event in batch.events if start <= event.key < end):
                    yield Batch(batch.token, events)
            if at <= self._rev:
                yield Batch(self._token(at))
            try:
                async with asyncio.timeout(BOOKMARK_EVERY_S):
                    await changed.wait()
            except TimeoutError:
                pass


class Deaf(Movable):
    """An engine whose watches do not report a move."""

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return super().watch("/nothing" if prefix == STATE else prefix, since)
