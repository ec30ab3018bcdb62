"""Mutant engines, each a subclass of a real engine with one defect: `lying(ReadsStale, Sqlite)`.

The checker in `store_history.py` must catch all of them. `workload` is the workload that exposes the defect.
"""

import itertools
from collections import defaultdict, deque
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any, ClassVar

import msgspec

from headworks.store import Batch, Delete, GetResult, List, ListResult, Put, Token, TxnResult
from headworks.store.errors import NotSent
from headworks.store.types import Grant, GrantedLease, KeepAlive, Revoke, Txn

EVERY = 5


class Mutant:
    workload: ClassVar[str] = "transact"

    def __init__(self, *args: object) -> None:
        super().__init__(*args)
        self.turns = itertools.count(1)

    def is_turn(self) -> bool:
        """True every fifth time, so that the checker must detect an intermittent defect."""
        return next(self.turns) % EVERY == 0


class LosesAcknowledged(Mutant):
    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        if txn.then and all(isinstance(op, Put) for op in txn.then) and not txn.cmp and self.is_turn():
            rev = (await self.status()).rev + 1
            return TxnResult(True, rev, (1,) * len(txn.then))
        return await super().txn(txn, timeout_s)


class AppliesTwice(Mutant):
    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        await super().txn(txn, timeout_s)
        return await super().txn(txn, timeout_s)


class ReadsStale(Mutant):
    async def get(self, key: str) -> GetResult:
        self.known: dict[str, deque[GetResult]] = getattr(self, "known", defaultdict(lambda: deque(maxlen=3)))
        self.known[key].append(await super().get(key))
        return self.known[key][0]


class ListsStale(Mutant):
    async def list(self, want: List) -> ListResult:
        result = await super().list(want)
        before, self.before = getattr(self, "before", result), result
        return before


class ComparesBlindly(Mutant):
    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        return await super().txn(msgspec.structs.replace(txn, cmp=()) if self.is_turn() else txn, timeout_s)


class TearsTransactions(Mutant):
    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        if len(txn.then) > 1 and not txn.cmp and all(isinstance(op, (Put, Delete)) for op in txn.then[:2]):
            first = await super().txn(Txn(then=txn.then[:1]), timeout_s)
            rest = await super().txn(Txn(then=txn.then[1:]), timeout_s)
            return TxnResult(True, rest.rev, first.results + rest.results)
        return await super().txn(txn, timeout_s)


class FailsAndDoes(Mutant):
    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        done = await super().txn(txn, timeout_s)
        if txn.cmp and self.is_turn():
            raise NotSent("cannot write, it says")
        return done


class NumbersWrongly(Mutant):
    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        done = await super().txn(txn, timeout_s)
        return msgspec.structs.replace(done, rev=done.rev - 1) if done.rev > 1 and self.is_turn() else done


class WatchMutant(Mutant):
    """Filters the real watch through `bend`, which maps each batch to the batches to deliver."""

    def bend(self, batch: Batch) -> list[Batch]:
        raise NotImplementedError

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return self._bent(super().watch(prefix, since))

    async def _bent(self, changes: AsyncGenerator[Batch]) -> AsyncGenerator[Batch]:
        async with aclosing(changes):
            async for batch in changes:
                for bent in self.bend(batch) if batch.events else [batch]:
                    yield bent


class DropsBatches(WatchMutant):
    def bend(self, batch: Batch) -> list[Batch]:
        return [] if self.is_turn() else [batch]


class RepeatsBatches(WatchMutant):
    def bend(self, batch: Batch) -> list[Batch]:
        return [batch] * (2 if self.is_turn() else 1)


class SwapsBatches(WatchMutant):
    held: Batch | None = None

    def bend(self, batch: Batch) -> list[Batch]:
        if self.held is not None:
            held, self.held = self.held, None
            return [batch, held]
        if self.is_turn():
            self.held = batch
            return []
        return [batch]


class SplitsRevisions(WatchMutant):
    def bend(self, batch: Batch) -> list[Batch]:
        return [Batch(batch.token, (event,)) for event in batch.events]


class LosesEvents(WatchMutant):
    def bend(self, batch: Batch) -> list[Batch]:
        return [Batch(batch.token, batch.events[:1])]


class OvertakesWithBookmarks(WatchMutant):
    def bend(self, batch: Batch) -> list[Batch]:
        return [Batch(batch.token), batch]


class ResumesTooLate(Mutant):
    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return super().watch(prefix, since and msgspec.structs.replace(since, rev=since.rev + 1))


class ResumesTooEarly(Mutant):
    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        return super().watch(prefix, since and msgspec.structs.replace(since, rev=max(0, since.rev - 1)))


class EndsLeasesEarly(Mutant):
    workload = "hold"

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        if isinstance(ask, KeepAlive):  # report success regardless
            return GrantedLease(ask.lease, 0.6)
        return await super().lease(ask)


class EndsLeasesInParts(Mutant):
    workload = "hold"

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        granted = await super().lease(ask)
        if isinstance(ask, KeepAlive):
            leased = [entry.key for entry in (await self.list(List("/leased"))).entries if entry.lease == ask.lease]
            if len(leased) > 1:  # the last one goes with the lease
                await self.txn(Txn(then=(Delete(leased[0]),)), 60.0)
        return granted


class ReusesTokens(Mutant):
    workload = "lead"

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        done = await super().txn(txn, timeout_s)
        return msgspec.structs.replace(done, rev=7) if txn.orelse and done.ok else done


class ElectsTwo(Mutant):
    workload = "lead"

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        return await super().txn(msgspec.structs.replace(txn, cmp=()), timeout_s)


class Through:
    """Wraps any open engine as a base class for mutants."""

    def __init__(self, engine: Any) -> None:
        self.engine, self.limits = engine, engine.limits

    def get(self, key: str) -> Any:
        return self.engine.get(key)

    def list(self, want: List) -> Any:
        return self.engine.list(want)

    def txn(self, txn: Txn, timeout_s: float) -> Any:
        return self.engine.txn(txn, timeout_s)

    def watch(self, prefix: str, since: Token | None) -> Any:
        return self.engine.watch(prefix, since)

    def lease(self, ask: Grant | KeepAlive | Revoke) -> Any:
        return self.engine.lease(ask)

    def status(self) -> Any:
        return self.engine.status()


def lying(mutant: type[Mutant], engine: type[Any]) -> type[Any]:
    """Combine an engine with a mutant."""
    return type(mutant.__name__, (mutant, engine), {})


MUTANTS = [
    LosesAcknowledged,
    AppliesTwice,
    ReadsStale,
    ListsStale,
    ComparesBlindly,
    TearsTransactions,
    FailsAndDoes,
    NumbersWrongly,
    DropsBatches,
    RepeatsBatches,
    SwapsBatches,
    SplitsRevisions,
    LosesEvents,
    OvertakesWithBookmarks,
    ResumesTooLate,
    ResumesTooEarly,
    EndsLeasesEarly,
    EndsLeasesInParts,
    ReusesTokens,
    ElectsTwo,
]
