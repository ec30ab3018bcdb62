"""The cluster store engine for Apache ZooKeeper. `log.py` explains the storage layout.

    txn, get, list ─► sequencer ─► one `multi` per group ─► results, then the feed
    commits of other processes ─► log ─► sequencer ─► feed
    lease keepalives ─► ZooKeeper, directly

Each process holds all entries in memory, which suits cluster state but not large data sets.

The guarantees are in `store/engine.py`. Next: `sequencer.py`.
"""

import asyncio
import logging
import secrets
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from typing import Self

from kazoo.exceptions import ConnectionLoss, NodeExistsError, NoNodeError
from msgspec import Struct

from headworks.errors import Unavailable
from headworks.store.errors import LeaseNotFound, NotSent, Unknown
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
from headworks.store.zookeeper.address import ZookeeperAddress
from headworks.store.zookeeper.draft import Draft, LeaseEnd, Rules
from headworks.store.zookeeper.housekeeper import Housekeeper
from headworks.store.zookeeper.log import ZookeeperLog
from headworks.store.zookeeper.sequencer import Request, Sequencer
from headworks.store.zookeeper.session import Create, Rejected, SetData, ZookeeperSession, refusal

CANCEL_RETRY_S = 0.1
TIMEOUT_S = 15.0  # long enough for a leader election in the ensemble
RETRY_S = 0.02
UNPROTECTED = (
    "the store in ZooKeeper was created without authentication, so any client can modify it; to protect it, change "
    "the path in its address"
)

log = logging.getLogger("headworks")


class ZookeeperOptions(Struct, frozen=True, kw_only=True):
    """`folder` is the parent of the store's internal znodes. `timeout_s` limits the wait for the first connection."""

    folder: str = ""
    timeout_s: float = TIMEOUT_S
    quota_bytes: int = 64 << 20
    lease_ttl_s_min: float = 2.0


class Zookeeper:
    """The ZooKeeper `Engine`. Create it with `await Zookeeper.open(lambda: "zookeeper://…")`."""

    def __init__(self, address: Callable[[], ZookeeperAddress], options: ZookeeperOptions) -> None:
        self.limits = Limits("zookeeper", lease_ttl_s_min=options.lease_ttl_s_min, timeout_s=TIMEOUT_S)
        self._quota_bytes = options.quota_bytes
        self._session = ZookeeperSession(address)
        self._log = ZookeeperLog(self._session, address().root, options.folder)
        self._sequencer = Sequencer(self._session, self._log, Rules(self.limits, options.quota_bytes))
        self._housekeeping: asyncio.Task[None] | None = None
        self._closed = False

    @classmethod
    async def open(cls, address: Callable[[], str], options: ZookeeperOptions | None = None) -> Self:
        """Connect, and open or create the store. `address` (see `address.py`) is called again if the password is
        rejected.
        """
        options = options or ZookeeperOptions()
        engine = cls(lambda: ZookeeperAddress.parse(address()), options)
        try:
            async with asyncio.timeout(options.timeout_s):
                await engine._sequencer.open()
                if ZookeeperAddress.parse(address()).user:
                    await engine._check_protection()
        except BaseException as error:
            await engine.close()
            if isinstance(error, TimeoutError):
                hint = f"check that ZooKeeper is running at {engine._session.hosts} and is reachable from this machine"
                reason = engine._timeout_reason(options.timeout_s)
                raise Unavailable(f"cannot open the store: {reason}", hint=hint) from None
            raise
        housekeeper = Housekeeper(engine._session, engine._log, engine._sequencer)
        engine._housekeeping = asyncio.create_task(housekeeper.run(), name="store housekeeper")
        return engine

    async def get(self, key: str) -> GetResult:
        result = await self._read(lambda draft: draft.txn(Txn(then=(Get(key),))).results[0])
        assert isinstance(result, GetResult)
        return result

    async def list(self, want: List) -> ListResult:
        result = await self._read(lambda draft: draft.txn(Txn(then=(want,))).results[0])
        assert isinstance(result, ListResult)
        return result

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        size_bytes = sum(len(op.key) + len(op.value) for op in (*txn.then, *txn.orelse) if isinstance(op, Put))
        return await self._execute(lambda draft: draft.txn(txn), timeout_s, size_bytes)

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        """Without a token, start at this process's revision, which may include others' most recent commits."""
        return self._sequencer.history.watch(prefix, since)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        if isinstance(ask, Revoke):
            end = LeaseEnd(ask.lease)
            await self._execute(lambda draft: draft.end_lease(end), self.limits.timeout_s)
            return GrantedLease(ask.lease, 0.0)
        self._check_open()
        try:
            async with asyncio.timeout(self.limits.timeout_s):
                return await self._touch_lease(ask)
        except TimeoutError:
            hint = "restore the connection before the lease expires"
            raise Unavailable("cannot reach ZooKeeper to renew a lease", hint=hint) from None

    async def compact(self, rev: int) -> None:
        await self._execute(lambda draft: draft.compact(rev), self.limits.timeout_s)

    async def status(self) -> Status:
        head, size_bytes = await self._read(lambda draft: (draft.head, draft.size_bytes))
        token = Token(head.store_id, head.epoch, head.rev)
        return Status(token, head.compact_rev, size_bytes, self._quota_bytes)

    async def close(self) -> None:
        """Complete the queued writes if ZooKeeper responds, then end the session."""
        if self._closed:
            return
        self._closed = True
        if self._housekeeping is not None:
            while self._housekeeping.cancel():  # a TaskGroup loses a cancellation that races with a task's error
                await asyncio.wait([self._housekeeping], timeout=CANCEL_RETRY_S)
            await asyncio.gather(self._housekeeping, return_exceptions=True)
        await self._sequencer.close(self.limits.timeout_s)
        await self._session.close()

    def _check_open(self) -> None:
        if self._closed:
            raise NotSent("cannot use the store: it is closed")

    async def _read[T](self, work: Callable[[Draft], T]) -> T:
        """Like `_execute`, for a read-only request."""
        try:
            return await self._execute(work, self.limits.timeout_s)
        except (NotSent, Unknown) as error:
            if self._closed:
                raise
            raise Unavailable(f"cannot read the store: {self._timeout_reason(self.limits.timeout_s)}") from error

    async def _execute[T](self, work: Callable[[Draft], T], timeout_s: float, size_bytes: int = 0) -> T:
        """Run a request on the sequencer. On timeout, the error indicates whether it may still be applied."""
        self._check_open()
        request = Request(work, asyncio.get_running_loop().create_future(), size_bytes)
        self._sequencer.submit(request)
        try:
            async with asyncio.timeout(timeout_s):
                result: T = await request.answer
                return result
        except TimeoutError:
            if self._sequencer.withdraw(request):
                raise NotSent(f"cannot write: {self._timeout_reason(timeout_s)}", hint="nothing was written") from None
            message = f"cannot determine whether the write was committed: {self._timeout_reason(timeout_s)}"
            raise Unknown(message, hint="read the affected keys to check") from None
        except asyncio.CancelledError:
            self._sequencer.withdraw(request)
            raise

    async def _touch_lease(self, ask: Grant | KeepAlive) -> GrantedLease:
        """Create or touch a lease's znode. Both are idempotent, so they are retried until ZooKeeper responds."""
        lease = secrets.randbits(62) | 1 if isinstance(ask, Grant) else ask.lease
        path = self._log.lease_path(lease)
        while True:
            await self._session.ready()
            try:
                if isinstance(ask, Grant):
                    ttl_s = max(ask.ttl_s, self.limits.lease_ttl_s_min)
                    await self._session.multi([Create(path, b"%r" % ttl_s)])
                else:
                    data, _ = await self._session.get(path)
                    ttl_s = float(data)
                    await self._session.multi([SetData(path, data)])
                return GrantedLease(lease, ttl_s)
            except ConnectionLoss:
                await asyncio.sleep(RETRY_S)
            except (NoNodeError, Rejected) as error:
                reason = error.reason if isinstance(error, Rejected) else error
                if isinstance(reason, NodeExistsError):  # an earlier attempt succeeded
                    return GrantedLease(lease, ttl_s)
                if not isinstance(reason, NoNodeError):
                    raise refusal(reason) from None
                raise LeaseNotFound(
                    f"cannot renew lease {lease}: it has expired or was revoked", hint="request a new lease"
                ) from None

    async def _check_protection(self) -> None:
        """Warn if the store is world-writable. ACLs are set at creation, so adding a login later protects nothing."""
        with suppress(ConnectionLoss):
            if await self._session.is_open_to_all(self._log.head_path):
                log.warning("%s", UNPROTECTED)

    def _timeout_reason(self, timeout_s: float) -> str:
        return self._session.obstacle or f"no response from ZooKeeper within {timeout_s:g} s"
