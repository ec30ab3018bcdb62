"""An engine wrapper that makes it safe to migrate the store away at any moment.

    shared = Movable(PrefixedEngine(engine, "/headworks/plant"))

* The inner engine rejects writes while the store is sealed (`move_state.py`), because each transaction compares the
  seal. Everything written before the seal is copied, and nothing is written after it.
* Reads, watches and lease renewals are validated afterwards, since an abandoned copy may later be overwritten.
* History continues across moves: revisions keep increasing, and tokens keep their store ID. To a watch, a move looks
  like a compaction. A leader elected after a move thus has a greater token, and nodes recognize the store.

Next: `move.py`, the migration procedure.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing

from msgspec import Struct

from headworks.store.engine import Engine
from headworks.store.errors import Compacted, LeaseNotFound, Moved, Moving
from headworks.store.move_state import ORIGIN, SEAL, STATE, StoreState, is_state, state_in
from headworks.store.types import (
    Batch,
    Compare,
    CreateRev,
    Delete,
    Entry,
    Event,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    LeaseIs,
    List,
    ListResult,
    NotExists,
    Put,
    Result,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
    holds,
)

NEVER = 1 << 62  # a revision that no entry has
ATTEMPTS = 10


class _History(Struct, frozen=True):
    """Maps the inner engine's history to the store's. `rev` and `epoch` are the offsets to add."""

    state: StoreState
    engine_id: str
    store_id: str
    epoch: int = 0
    rev: int = 0

    def outer(self, token: Token) -> Token:
        return Token(self.store_id, token.epoch + self.epoch, token.rev + self.rev)

    def inner(self, token: Token) -> Token:
        if token.store_id == self.store_id and token.rev < self.rev:
            raise Compacted(
                f"cannot watch from revision {token.rev}: the store has since been moved", compact_rev=self.rev
            )
        store_id = self.engine_id if token.store_id == self.store_id else f"not {self.engine_id}"
        return Token(store_id, token.epoch - self.epoch, max(0, token.rev - self.rev))


class Movable:
    """An `Engine` that enforces the seal and translates revisions."""

    def __init__(self, engine: Engine) -> None:
        self.limits = engine.limits
        self._engine = engine
        self._known: _History | None = None
        self._checking = asyncio.Lock()
        self._checked: tuple[_History, Token] | None = None  # batches up to here are valid

    async def get(self, key: str) -> GetResult:
        history = await self._history()
        result = await self._engine.get(key)
        if not is_state(key):
            await self._check(history)
        return _got(result, history.rev)

    async def list(self, want: List) -> ListResult:
        history = await self._history()
        listed = await self._engine.list(want)
        if want.prefix != STATE:
            await self._check(history)
        return _listed(listed, history.rev)

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        history = await self._history()
        compares, branches = _compares(txn.cmp, history.rev), (txn.then, txn.orelse)
        writes = [any(isinstance(op, Put | Delete) for op in branch) for branch in branches]
        if any(not isinstance(op, List) and is_state(op.key) for op in (*txn.then, *txn.orelse)):
            outcome = await self._engine.txn(Txn(compares, *branches), timeout_s)
        elif writes[1]:
            outcome = await self._txn_with_else_writes(history, Txn(compares, *branches), timeout_s)
        else:
            guards = _guards(history) if writes[0] else ()
            outcome = await self._engine.txn(Txn((*guards, *compares), txn.then, (*txn.orelse, List(STATE))), timeout_s)
            if not outcome.ok:
                *results, state_listing = outcome.results
                assert isinstance(state_listing, ListResult)
                self._check_state(history, state_listing, writes=writes[0])
                outcome = TxnResult(False, outcome.rev, tuple(results))
            elif not writes[0]:
                await self._check(history)
        return TxnResult(
            outcome.ok, outcome.rev + history.rev, tuple(_result(result, history.rev) for result in outcome.results)
        )

    async def _txn_with_else_writes(self, history: _History, txn: Txn, timeout_s: float) -> TxnResult:
        """Run a transaction whose `orelse` branch writes.

        The guards must hold in both branches, and engines have no "or". So evaluate the comparisons first, then run the
        chosen branch on condition that the compared entries are unchanged.
        """
        for _ in range(ATTEMPTS):
            keys = dict.fromkeys(compare.key for compare in txn.cmp)
            current = {key: (await self._engine.get(key)).entry for key in keys}
            unchanged: list[Compare] = [
                CreateRev(key, entry.create_rev if entry else 0) for key, entry in current.items()
            ]
            unchanged += [LeaseIs(key, entry.lease if entry else 0) for key, entry in current.items()]
            matched = all(holds(compare, current[compare.key]) for compare in txn.cmp)
            branch = txn.then if matched else txn.orelse
            result = await self._engine.txn(Txn((*_guards(history), *unchanged), branch, (List(STATE),)), timeout_s)
            if result.ok:
                return TxnResult(matched, result.rev, result.results)
            (state_listing,) = result.results
            assert isinstance(state_listing, ListResult)
            self._check_state(history, state_listing, writes=True)
        raise Moving("cannot write: repeated conflicts with concurrent writes", hint="nothing was written; try again")

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        """Without `since`, open the inner watch immediately, so that it starts at the time of this call."""
        return self._follow(prefix, since, self._engine.watch(prefix, None) if since is None else None)

    async def _follow(
        self, prefix: str, since: Token | None, opened: AsyncGenerator[Batch] | None
    ) -> AsyncGenerator[Batch]:
        history = await self._history()
        changes = opened or self._engine.watch(prefix, history.inner(since) if since is not None else None)
        try:
            async with aclosing(changes):
                async for batch in changes:
                    if batch.events and prefix != STATE:
                        await self._check_batch(history, batch.token)
                    yield Batch(history.outer(batch.token), tuple(_event(event, history.rev) for event in batch.events))
        except Compacted as error:
            compact_rev = error.detail.get("compact_rev", 0) + history.rev
            raise Compacted("cannot watch from a compacted revision", compact_rev=compact_rev) from error

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        """Reject keepalives after a move, since a lease renewed here would protect nothing."""
        granted = await self._engine.lease(ask)
        if isinstance(ask, KeepAlive):
            try:
                await self._check(await self._history())
            except Moved as error:
                raise LeaseNotFound(f"cannot renew lease {ask.lease}: {error.message}") from error
        return granted

    async def compact(self, rev: int) -> None:
        await self._engine.compact(max(0, rev - (await self._history()).rev))

    async def status(self) -> Status:
        history, status = await self._history(), await self._engine.status()
        return Status(
            history.outer(status.token), status.compact_rev + history.rev, status.size_bytes, status.quota_bytes
        )

    async def close(self) -> None:
        await self._engine.close()

    async def _history(self) -> _History:
        if self._known is None:
            status = await self._engine.status()
            state, token = state_in((await self._engine.list(List(STATE))).entries), status.token
            if (origin := state.origin) is None:
                self._known = _History(state, token.store_id, token.store_id)
            else:
                epochs = origin.epoch - origin.engine_epoch
                self._known = _History(state, token.store_id, origin.store_id, epochs, origin.rev)
        return self._known

    async def _check(self, history: _History) -> None:
        """Raise `Moved` if the preceding response may have come from an abandoned copy of the store."""
        self._check_state(history, await self._engine.list(List(STATE)))

    async def _check_batch(self, history: _History, token: Token) -> None:
        """As `_check`, but once for all watchers of a revision: a server relays the watches of many edge nodes."""
        async with self._checking:
            if self._checked is not None:
                checked_history, checked = self._checked
                is_same = (checked_history, checked.store_id, checked.epoch) == (history, token.store_id, token.epoch)
                if is_same and token.rev <= checked.rev:
                    return
            await self._check(history)
            self._checked = history, token

    def _check_state(self, history: _History, listing: ListResult, *, writes: bool = False) -> None:
        state = state_in(listing.entries)
        if state.began_rev != history.state.began_rev:
            self._known = None  # the store may have been moved back here
            raise Moved("cannot use the cluster store: it has been moved")
        if state.seal is not None and state.seal.stage != "copying":
            raise Moved(f"cannot use the cluster store at this location: it has moved to {state.seal.place}")
        if state.seal is not None and writes:
            raise Moving(f"cannot write to the cluster store: it is being moved to {state.seal.place}")


def _guards(history: _History) -> tuple[Compare, ...]:
    return NotExists(SEAL), CreateRev(ORIGIN, history.state.began_rev)


# --- translation between inner revisions and those that callers see


def _compares(compares: Iterable[Compare], base: int) -> tuple[Compare, ...]:
    return tuple(
        CreateRev(compare.key, compare.rev - base if compare.rev > base else NEVER)
        if base and isinstance(compare, CreateRev) and compare.rev
        else compare
        for compare in compares
    )


def _entry(entry: Entry, base: int) -> Entry:
    created = entry.create_rev + base if entry.create_rev else 0
    return Entry(entry.key, entry.value, created, entry.mod_rev + base, entry.version, entry.lease)


def _event(event: Event, base: int) -> Event:
    if not base:
        return event
    return Event(_entry(event.entry, base), _entry(event.prev, base) if event.prev else None, event.deleted)


def _got(result: GetResult, base: int) -> GetResult:
    return GetResult(_entry(result.entry, base) if result.entry else None, result.rev + base) if base else result


def _listed(listed: ListResult, base: int) -> ListResult:
    if not base:
        return listed
    return ListResult(tuple(_entry(entry, base) for entry in listed.entries), listed.rev + base, listed.more)


def _result(result: Result, base: int) -> Result:
    match result:
        case GetResult():
            return _got(result, base)
        case ListResult():
            return _listed(result, base)
    return result
