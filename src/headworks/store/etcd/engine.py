"""The etcd engine: maps requests to etcd's API, and derives the information that etcd does not report.

    engine = await Etcd.open(lambda: "etcd://k1:2379,k2:2379,k3:2379")

Each read is confirmed by a quorum. Lease requests use separate connections, so that queued large writes cannot delay a
keepalive. See `store/engine.py` for the guarantees and `address.py` for the address syntax.

Next: `gateway.py` for failover, `history.py` for watches.
"""

import asyncio
import logging
import math
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from typing import Self

import msgspec

from headworks.errors import Unavailable
from headworks.store.errors import Compacted, LeaseNotFound, NotSent, QuotaExceeded, TooLarge, Unknown
from headworks.store.etcd.address import EtcdAddress
from headworks.store.etcd.changes import changes
from headworks.store.etcd.gateway import Gateway
from headworks.store.etcd.history import EtcdHistory
from headworks.store.etcd.identity import identify, status_of, token_of
from headworks.store.etcd.keys import Keys
from headworks.store.etcd.messages import (
    Compaction,
    EtcdResponse,
    KeepAliveResponse,
    LeaseRequest,
    LeaseResponse,
    Operation,
    Range,
    RangeResponse,
    TxnRequest,
    TxnResponse,
)
from headworks.store.types import (
    Batch,
    Get,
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
from headworks.store.validation import below

REQUESTS_MAX, LEASE_REQUESTS_MAX = 32, 4
READ_S, VERSION_S = 10.0, 2.0
# The first patch releases that neither serve stale reads after a member was suspended nor renew revoked leases.
PATCH_VERSION_MIN = {"3.4": 42, "3.5": 28, "3.6": 9}
# A member's gateway connects to that member as a client, presenting the member's own certificate.
OWN_CLIENT = (
    "if this persists, check that the etcd members' certificates allow clientAuth and are signed by a CA they trust"
)

log = logging.getLogger("headworks")


class Etcd:
    """The etcd `Engine`. Create it with `open`."""

    def __init__(self, gateway: Gateway, lease_gateway: Gateway, keys: Keys, token: Token, compact: bool) -> None:
        self.limits = Limits("etcd")
        self._keys = keys
        self._gateway, self._lease_gateway = gateway, lease_gateway
        self._history = EtcdHistory(gateway, keys, token)
        self._compact_revs: dict[int, int] = defaultdict(lambda: 1)  # by epoch
        upkeep = (self._history.follow(), self._history.keep_up(compact=compact))
        self._tasks = [asyncio.create_task(work) for work in upkeep]
        self._is_closed = False

    @classmethod
    async def open(cls, address: Callable[[], str], scope: str = "/") -> Self:
        """Connect to a cluster. Raises `Unavailable` if it does not respond.

        `address` is called for each login, so a rotated password takes effect. All keys used must be below `scope`,
        which spares the engine from watching other programs' keys.
        """

        def read() -> EtcdAddress:
            return EtcdAddress.parse(address())

        gateway, keys = Gateway(read, REQUESTS_MAX), Keys(read().root, scope)
        try:
            token = await identify(gateway, keys.identity, None, write=True)
        except Unavailable as error:
            error.hint = error.hint or (OWN_CLIENT if read().certificate else "")
            raise
        if fault := version_fault((await status_of(gateway)).version):
            log.warning("%s", fault)
        return cls(gateway, Gateway(read, LEASE_REQUESTS_MAX), keys, token, read().compact)

    async def get(self, key: str) -> GetResult:
        op = Get(key)
        result = self._keys.found(op, await self._range(self._keys.reading(op)))
        assert isinstance(result, GetResult)
        return result

    async def list(self, want: List) -> ListResult:
        result = self._keys.found(want, await self._range(self._keys.reading(want)))
        assert isinstance(result, ListResult)
        return result

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        self._check_open()
        await self._check_leases(txn)
        compares = [self._keys.compare(compare) for compare in txn.cmp]
        request = TxnRequest(compares, self._keys.branch(txn.then), self._keys.branch(txn.orelse))
        if not txn.then and not txn.orelse:  # a member would evaluate an empty transaction without a quorum
            request.success = [Operation(request_range=Range(self._keys.identity, keys_only=True))]
        try:
            response = await self._gateway.send("/v3/kv/txn", request, TxnResponse, timeout_s)
        except QuotaExceeded as error:  # etcd can apply a write that fitted on arrival and still report this
            message = "cannot determine whether the write was committed: the etcd database is full"
            raise Unknown(message, hint=error.hint) from error
        self._history.see(response.header.revision)
        ops = txn.then if response.succeeded else txn.orelse
        results = self._keys.results(ops, response.responses) if ops else ()
        return TxnResult(response.succeeded, response.header.revision, results)

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        """Without `since`, the watch may include what others committed just before the call."""
        assert self._keys.first <= self._keys.encode(below(prefix)[0]) < self._keys.end, "the prefix is out of scope"
        return self._watch(prefix, since or self._history.now)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        self._check_open()
        gateway = self._lease_gateway
        match ask:
            case Grant(ttl_s):
                request = LeaseRequest(TTL=math.ceil(ttl_s))
                response = await gateway.repeat("/v3/lease/grant", request, LeaseResponse, READ_S)
            case KeepAlive(lease):
                request = LeaseRequest(lease)
                response = (await gateway.repeat("/v3/lease/keepalive", request, KeepAliveResponse, READ_S)).result
                if not response.TTL:  # etcd reports a missing lease as a TTL of 0
                    raise LeaseNotFound(
                        f"cannot find lease {lease}", hint="request a new lease; this one has expired or was revoked"
                    )
            case Revoke(lease):
                await gateway.send("/v3/lease/revoke", LeaseRequest(lease), EtcdResponse, self.limits.timeout_s)
                return GrantedLease(lease, 0.0)
        return GrantedLease(response.ID, response.TTL)

    async def compact(self, rev: int) -> None:
        """Compact the whole etcd cluster, including the history of other programs' keys."""
        newest = (await self._range(Range(self._keys.identity))).header.revision
        with suppress(Compacted):  # already compacted further
            await self._gateway.repeat("/v3/kv/compaction", Compaction(min(rev, newest)), EtcdResponse, READ_S)
        self._history.forget(min(rev, newest))

    async def status(self) -> Status:
        identity, status = await asyncio.gather(self._range(Range(self._keys.identity)), status_of(self._gateway))
        if not identity.kvs:
            raise NotSent(
                "cannot find the store in etcd: its identity record was deleted", hint="try again in a few seconds"
            )
        token = msgspec.structs.replace(token_of(identity.kvs[0]), rev=identity.header.revision)
        return Status(token, await self._compact_rev(token), status.dbSize, status.dbSizeQuota)

    async def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._history.close()
        self._gateway.close()
        self._lease_gateway.close()

    async def _watch(self, prefix: str, since: Token) -> AsyncGenerator[Batch]:
        await self._history.reach(since)
        async with aclosing(self._history.feed.watch(prefix, since)) as batches:
            async for batch in batches:
                yield batch

    async def _range(self, request: Range) -> RangeResponse:
        self._check_open()
        response = await self._gateway.repeat("/v3/kv/range", request, RangeResponse, READ_S)
        self._history.see(response.header.revision)
        return response

    async def _compact_rev(self, now: Token) -> int:
        """Find the compaction revision. A failed read does not report it, but a rejected watch does."""
        known = self._compact_revs[now.epoch]
        try:
            await self._range(Range(self._keys.identity, revision=known, keys_only=True))
        except Compacted:
            try:
                async with aclosing(changes(self._gateway, self._keys, Token(now.store_id, now.epoch, known))) as watch:
                    await anext(watch, None)
            except Compacted as error:
                self._compact_revs[now.epoch] = error.detail["compact_rev"]
        return self._compact_revs[now.epoch]

    async def _check_leases(self, txn: Txn) -> None:
        """Enforce the limit on keys per lease. etcd has none, and would delete any number at once."""
        leased = defaultdict[int, set[str]](set)
        for op in (*txn.then, *txn.orelse):
            if isinstance(op, Put) and op.lease:
                leased[op.lease].add(op.key)
        limit = self.limits.lease_keys_max
        for lease, keys in leased.items():
            request = LeaseRequest(lease, keys=True)
            response = await self._gateway.repeat("/v3/lease/timetolive", request, LeaseResponse, READ_S)
            if (count := len(keys.union(map(self._keys.decode, response.keys)))) > limit:
                raise TooLarge(f"cannot attach {count} keys to one lease", hint=f"the limit is {limit}")

    def _check_open(self) -> None:
        if self._is_closed:
            raise NotSent("cannot use the store: it is closed")


def version_fault(version: str) -> str:
    """A warning if this etcd version has known consistency bugs. Empty for fixed and unknown versions."""
    series, _, patch = version.rpartition(".")
    fixed_patch = PATCH_VERSION_MIN.get(series, 0)
    if not patch.isdecimal() or int(patch) >= fixed_patch:
        return ""
    problem = f"etcd {version} may return stale data and renew expired leases"
    return f"{problem}; install {series}.{fixed_patch} or newer"


async def version_faults(address: str) -> list[str]:
    """The distinct `version_fault` messages of all members that respond in time."""
    cluster = EtcdAddress.parse(address)

    async def fault_of(member: EtcdAddress) -> str:
        gateway = Gateway(lambda: member, 1)
        try:
            async with asyncio.timeout(VERSION_S):
                return version_fault((await status_of(gateway)).version)
        except Unavailable, TimeoutError:
            return ""
        finally:
            gateway.close()

    members = (msgspec.structs.replace(cluster, members=(member,)) for member in cluster.members)
    return sorted(set(await asyncio.gather(*map(fault_of, members))) - {""})
