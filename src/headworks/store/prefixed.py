"""An engine that confines all keys to a prefix of another engine, and hides the rest of that store.

    shared = Store(PrefixedEngine(store.engine, "/shared"))       # its /node/a is /shared/node/a of `store`

Election keys are prefixed too. Revisions and leases are shared with the whole store, so other writers cause gaps in the
revisions. Transactions are limited to what every engine accepts, so that the data can move to any engine. The prefix
counts towards the inner engine's key length.

Next: `served.py`, which exposes it to other nodes.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from msgspec.structs import replace

from headworks.store.engine import Engine
from headworks.store.errors import NotSent
from headworks.store.types import (
    Batch,
    Entry,
    Event,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    Limits,
    List,
    ListResult,
    Op,
    Result,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)
from headworks.store.validation import check_key


class PrefixedEngine:
    """An `Engine` under a key prefix. With `owner`, it is the inner engine's only user, and `close` closes both."""

    def __init__(self, engine: Engine, prefix: str, *, owner: bool = False) -> None:
        check_key(prefix)
        self._engine = engine
        self._prefix = prefix
        self._owner = owner
        self._closed = False
        inner = engine.limits
        self.limits = Limits(
            inner.engine, lease_ttl_s_min=inner.lease_ttl_s_min, timeout_s=inner.timeout_s, format=inner.format
        )

    async def get(self, key: str) -> GetResult:
        self._check_open()
        return self._got(await self._engine.get(self._prefix + key))

    async def list(self, want: List) -> ListResult:
        self._check_open()
        return self._listed(await self._engine.list(self._inner_list(want)))

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        self._check_open()
        inner = Txn(
            tuple(replace(compare, key=self._prefix + compare.key) for compare in txn.cmp),
            tuple(map(self._inner_op, txn.then)),
            tuple(map(self._inner_op, txn.orelse)),
        )
        result = await self._engine.txn(inner, timeout_s)
        return TxnResult(result.ok, result.rev, tuple(map(self._result, result.results)))

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return self._follow(self._engine.watch(self._inner_prefix(prefix), since))

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        self._check_open()
        return await self._engine.lease(ask)

    async def compact(self, rev: int) -> None:
        """Does nothing without `owner`, because the history is shared and others may be watching it."""
        self._check_open()
        if self._owner:
            await self._engine.compact(rev)

    async def status(self) -> Status:
        self._check_open()
        return await self._engine.status()

    async def close(self) -> None:
        """Without `owner`, a watch ends at its next batch or bookmark."""
        self._closed = True
        if self._owner:
            await self._engine.close()

    def _check_open(self) -> None:
        if self._closed:
            raise NotSent("cannot use the store: it is closed")

    def _inner_prefix(self, prefix: str) -> str:
        return self._prefix if prefix == "/" else self._prefix + prefix

    def _inner_list(self, request: List) -> List:
        return List(
            self._inner_prefix(request.prefix),
            request.limit,
            None if request.after is None else self._prefix + request.after,
        )

    def _inner_op(self, op: Op) -> Op:
        return self._inner_list(op) if isinstance(op, List) else replace(op, key=self._prefix + op.key)

    async def _follow(self, changes: AsyncGenerator[Batch]) -> AsyncGenerator[Batch]:
        async with aclosing(changes):
            async for batch in changes:
                if self._closed:
                    return
                yield Batch(batch.token, tuple(map(self._event, batch.events)))

    def _entry(self, entry: Entry) -> Entry:
        key = entry.key[len(self._prefix) :]
        return Entry(key, entry.value, entry.create_rev, entry.mod_rev, entry.version, entry.lease)

    def _event(self, event: Event) -> Event:
        return Event(self._entry(event.entry), self._entry(event.prev) if event.prev else None, event.deleted)

    def _got(self, result: GetResult) -> GetResult:
        return result if result.entry is None else GetResult(self._entry(result.entry), result.rev)

    def _listed(self, listed: ListResult) -> ListResult:
        return ListResult(tuple(map(self._entry, listed.entries)), listed.rev, listed.more)

    def _result(self, result: Result) -> Result:
        match result:
            case GetResult():
                return self._got(result)
            case ListResult():
                return self._listed(result)
        return result
