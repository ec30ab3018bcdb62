"""An engine proxy whose target can be swapped while in use, as when the cluster store is moved.

    engine = Replaceable()
    store = Store(engine)          # stays valid across moves
    engine.use(other)              # waiting requests go there; watches end with an error
    engine.use(None)               # a move is in progress; requests wait
    engine.lose(error)             # unreachable; requests fail with this error

Leases belong to the engine that granted them, so after a move their holders find that they have ended.

Used by `system/cluster/store/cluster_store.py`.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress

from headworks.errors import Error, Unavailable
from headworks.store.engine import Engine
from headworks.store.errors import LeaseNotFound, Moved, Moving, NotSent, Unknown
from headworks.store.types import (
    Batch,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    Limits,
    List,
    ListResult,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)

RETRY_DELAY_S = 0.1
NONE = Limits("none")


class Replaceable:
    """An `Engine` that delegates to the current engine."""

    def __init__(self) -> None:
        self.has_moved = asyncio.Event()  # set when an error indicates that the store has or may have moved
        self._engine: Engine | None = None
        self._error: Error | None = None  # why there is no engine
        self._changed = asyncio.Event()  # set and replaced on each change
        self._closed = False

    @property
    def limits(self) -> Limits:
        """The limits of the current engine."""
        return self._engine.limits if self._engine is not None else NONE

    def use(self, engine: Engine | None) -> None:
        """Switch to `engine`. The caller must close the previous one."""
        self._set(engine, None)

    def lose(self, error: Error) -> None:
        """Drop the engine, and fail requests with `error`."""
        self._set(None, error)

    def _set(self, engine: Engine | None, error: Error | None) -> None:
        self._engine, self._error = engine, error
        self._changed.set()
        self._changed = asyncio.Event()

    async def get(self, key: str) -> GetResult:
        return await self._execute(lambda engine, _: engine.get(key))

    async def list(self, want: List) -> ListResult:
        return await self._execute(lambda engine, _: engine.list(want))

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        return await self._execute(lambda engine, left_s: engine.txn(txn, left_s), timeout_s)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        try:
            return await self._execute(lambda engine, _: engine.lease(ask))
        except LeaseNotFound:  # a move ends all leases, and `Movable` reports a round trip only once
            self.has_moved.set()
            raise

    async def compact(self, rev: int) -> None:
        await self._execute(lambda engine, _: engine.compact(rev))

    async def status(self) -> Status:
        return await self._execute(lambda engine, _: engine.status())

    async def close(self) -> None:
        """End the watches. The underlying engines are not closed."""
        self._closed = True
        self._set(None, NotSent("cannot use the cluster store: it is closed"))

    async def _execute[T](self, request: Callable[[Engine, float], Awaitable[T]], timeout_s: float | None = None) -> T:
        """Run a request on the current engine. Retries during a move, when the request cannot have taken effect."""
        ends_at = time.monotonic() + (self.limits.timeout_s if timeout_s is None else timeout_s)
        while True:
            changed = self._changed
            engine = await self._wait_for_engine(ends_at)
            try:
                return await request(engine, max(RETRY_DELAY_S, ends_at - time.monotonic()))
            except Unknown:
                raise
            except Unavailable as error:
                if engine is not self._engine and not self._closed:  # replaced before the request took effect
                    continue
                if not isinstance(error, Moving | Moved):
                    raise
                if isinstance(error, Moved):
                    self.has_moved.set()
                if time.monotonic() + RETRY_DELAY_S > ends_at:
                    raise
                with suppress(TimeoutError):
                    async with asyncio.timeout(RETRY_DELAY_S):
                        await changed.wait()

    async def _wait_for_engine(self, ends_at: float) -> Engine:
        """Wait for an engine and return it, or raise the reason why there is none."""
        while self._engine is None:
            if self._error is not None:
                raise self._error
            try:
                async with asyncio.timeout(ends_at - time.monotonic()):
                    await self._changed.wait()
            except TimeoutError:
                raise Unavailable("cannot use the cluster store: no response yet") from None
        return self._engine

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        opened = self._engine.watch(prefix, since) if self._engine is not None else None
        return self._follow(prefix, since, opened, self._changed)

    async def _follow(
        self, prefix: str, since: Token | None, opened: AsyncGenerator[Batch] | None, changed: asyncio.Event
    ) -> AsyncGenerator[Batch]:
        if opened is None:
            engine = await self._wait_for_engine(time.monotonic() + self.limits.timeout_s)
            changed, opened = self._changed, engine.watch(prefix, since)
        replaced = asyncio.create_task(changed.wait())
        try:
            async with aclosing(opened) as changes:
                while (batch := await _next(changes, replaced)) is not None:
                    yield batch
        except Moved:
            self.has_moved.set()
            raise
        finally:
            replaced.cancel()
        if not self._closed:
            raise Moved("cannot resume the watch: the cluster store has moved", hint="reload the state")


async def _next(changes: AsyncGenerator[Batch], replaced: asyncio.Task[bool]) -> Batch | None:
    """The next batch, or None if the watch has ended or the engine was replaced."""
    pending = asyncio.ensure_future(anext(changes, None))
    try:
        await asyncio.wait((pending, replaced), return_when=asyncio.FIRST_COMPLETED)
        return pending.result() if pending.done() else None
    finally:
        if pending.cancel() or pending.cancelled() or pending.exception():
            await asyncio.gather(pending, return_exceptions=True)
