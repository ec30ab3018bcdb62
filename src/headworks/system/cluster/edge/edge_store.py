"""The cluster store as an edge node sees it: any engine, restricted by the rules in `edge_keys.py`.

Hidden keys read as absent. The node may use only its own leases, because revoking another node's would start a second
copy of a singleton. Ownership is recorded in the store, so a lease can be renewed through any server:

    /edge-lease/NODE/ID    attached to that lease

Served by `api/cluster/served_store.py`.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

import msgspec
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.store.engine import Engine
from headworks.store.errors import HistoryLost, LeaseNotFound, NotSent
from headworks.store.types import (
    Batch,
    Delete,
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
    Put,
    Result,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)
from headworks.system.cluster.edge.edge_grants import EdgeGrants
from headworks.system.cluster.edge.edge_keys import DEPENDS_ON_GRANT, EdgeKeys
from headworks.system.cluster.members import NODES, Member, Members

OWNED_LEASES = "/edge-lease"
LEASES_MAX = 256  # per node
BOOKMARK_S = 4.0


class EdgeView:
    """A restricted `store.engine.Engine`. `moves` counts store migrations, after which lease IDs can be reused."""

    def __init__(
        self, engine: Engine, node: str, members: Members, grants: EdgeGrants, moves: Callable[[], int]
    ) -> None:
        self._engine, self._node, self._members, self._grants, self._moves = engine, node, members, grants, moves
        self._serial = members.seen[node].member.serial
        self._renewable: set[tuple[int, int]] = set()  # saves a read per heartbeat
        self._grant_lock = asyncio.Lock()

    @property
    def limits(self) -> Limits:
        """The limits of the underlying engine."""
        return self._engine.limits

    def _keys(self) -> EdgeKeys:
        seen = self._members.seen.get(self._node)
        if seen is None or seen.member.serial != self._serial:
            raise NotSent(f"cannot use the cluster store: {self._node} was removed from the cluster")
        return EdgeKeys(self._node, self._grants.of(self._node), self._is_server)

    def _is_server(self, name: str) -> bool:
        return name in self._members.seen and not self._members.is_edge(name)

    async def get(self, key: str) -> GetResult:
        keys, result = self._keys(), await self._engine.get(key)
        return GetResult(_visible_entry(keys, result.entry), result.rev)

    async def list(self, want: List) -> ListResult:
        keys = self._keys()
        return _filtered(keys, await self._engine.list(replace(want, limit=None)), want.limit)

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        keys = self._keys()
        for compare in txn.cmp:
            if not keys.may_read(compare.key):
                raise keys.denied(f"compare {compare.key}")
        then, orelse = (tuple(_checked(keys, op) for op in ops) for ops in (txn.then, txn.orelse))
        for lease in {op.lease for op in (*then, *orelse) if isinstance(op, Put) and op.lease}:
            await self._check_owner(lease)
        done = await self._engine.txn(Txn(txn.cmp, then, orelse), timeout_s)
        ops = txn.then if done.ok else txn.orelse
        return replace(done, results=tuple(_result(keys, *pair) for pair in zip(ops, done.results, strict=True)))

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return self._follow(prefix, self._keys(), self._engine.watch(prefix, since))

    async def _follow(self, prefix: str, initial: EdgeKeys, batches: AsyncGenerator[Batch]) -> AsyncGenerator[Batch]:
        bookmark_at: float | None = None  # the first bookmark means "caught up", so only the engine may send it
        async with aclosing(batches):
            async for batch in batches:
                keys = self._keys()
                is_same = (keys.grant.apps, keys.grant.services) == (initial.grant.apps, initial.grant.services)
                if not is_same and prefix.split("/")[1] in DEPENDS_ON_GRANT:
                    raise HistoryLost(f"cannot continue the watch: the permissions of {self._node} have changed")
                if events := tuple(
                    Event(entry, None, event.deleted)
                    for event in batch.events
                    if (entry := _visible_entry(keys, event.entry))
                ):
                    yield Batch(batch.token, events)
                elif not batch.events or (bookmark_at is not None and time.monotonic() > bookmark_at + BOOKMARK_S):
                    bookmark_at = time.monotonic()
                    yield Batch(batch.token)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        self._keys()
        if isinstance(ask, Grant):
            return await self._grant(ask)
        if (known := (self._moves(), ask.lease)) not in self._renewable or isinstance(ask, Revoke):
            await self._check_owner(ask.lease)
            if len(self._renewable) >= LEASES_MAX:
                self._renewable.clear()
            self._renewable.add(known)
        return await self._engine.lease(ask)

    async def _grant(self, request: Grant) -> GrantedLease:
        prefix = f"{OWNED_LEASES}/{self._node}"
        async with self._grant_lock:
            if len((await self._engine.list(List(prefix))).entries) >= LEASES_MAX:
                raise Refused(f"cannot grant a lease: {self._node} has reached the limit of {LEASES_MAX}")
            granted = await self._engine.lease(request)
            record = Put(f"{prefix}/{granted.lease}", b"", granted.lease)
            await self._engine.txn(Txn(then=(record,)), self.limits.timeout_s)
        return granted

    async def _check_owner(self, lease: int) -> None:
        if (await self._engine.get(f"{OWNED_LEASES}/{self._node}/{lease}")).entry is None:
            raise LeaseNotFound(f"cannot use lease {lease}: it has expired or belongs to another node")

    async def compact(self, rev: int) -> None:
        raise self._keys().denied("compact the cluster store")

    async def status(self) -> Status:
        return await self._engine.status()

    async def close(self) -> None:
        """The underlying engine stays open."""


def _visible_entry(keys: EdgeKeys, entry: Entry | None) -> Entry | None:
    if entry is None or not _is_visible(keys, entry):
        return None
    return replace(entry, value=keys.readable(entry.key, entry.value))


def _is_visible(keys: EdgeKeys, entry: Entry) -> bool:
    """A member record is judged by its value: the server's member list may not have caught up with this change."""
    if keys.may_read(entry.key):
        return True
    try:
        return entry.key.startswith(f"{NODES}/") and not (
            entry.value and msgspec.json.decode(entry.value, type=Member).edge
        )
    except msgspec.DecodeError:
        return False


def _checked(keys: EdgeKeys, op: Op) -> Op:
    match op:
        case Put(key, value, lease):
            return Put(key, keys.check_write(key, value), lease)
        case Delete(key):
            keys.check_write(key, None)
        case List():
            return replace(op, limit=None)
    return op


def _result(keys: EdgeKeys, op: Op, result: Result) -> Result:
    if isinstance(op, List) and isinstance(result, ListResult):
        return _filtered(keys, result, op.limit)
    if isinstance(result, GetResult):
        return GetResult(_visible_entry(keys, result.entry), result.rev)
    return result


def _filtered(keys: EdgeKeys, result: ListResult, limit: int | None) -> ListResult:
    entries = tuple(shown for entry in result.entries if (shown := _visible_entry(keys, entry)))
    return ListResult(entries[:limit], result.rev, limit is not None and len(entries) > limit)
