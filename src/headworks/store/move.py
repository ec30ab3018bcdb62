"""Migrates a live cluster store to another engine. At most one location is writable at any time.

    seal the source ─► copy ─► commit with one write to the source ─► unseal the target

The source is authoritative until its seal reads `moved`. That seal is attached to a lease, so if this process dies
first, it expires and the source resumes service. After the commit the target is authoritative, and if this process
cannot unseal it, the first node to connect does. Neither location accepts writes in between.

Leased entries are copied too. Their holders find that the old lease has ended and request a new one. The copies live as
long as a holder may rely on the old lease, so no other node can take what it protects, such as a singleton unit.

Used by `system/cluster/store/cluster_store.py`. `move_state.py` describes the entries.
"""

import asyncio
import secrets
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from itertools import batched

from msgspec import Struct, structs

from headworks.errors import Conflict, Error, Refused, Unavailable
from headworks.foundation.sizes import batches
from headworks.store.engine import Engine
from headworks.store.errors import LeaseNotFound, Unknown
from headworks.store.lease import Lease
from headworks.store.move_state import COPY, ORIGIN, SEAL, Origin, Seal, StoreEndpoint, encode, is_state, state_of
from headworks.store.types import (
    NO_LEASE,
    Compare,
    CreateRev,
    Delete,
    Entry,
    KeepAlive,
    List,
    NotExists,
    Op,
    Put,
    Revoke,
    Txn,
    TxnResult,
)

SEAL_S = 6.0  # how long the source stays sealed if the migrating process dies
LATE_S = SEAL_S + 2.0  # how long that process's commit may still arrive and take effect
REVISION_GAP = 1_000_000_000  # more than the source can gain during the copy
PAGE = 50
OPS_MAX, BYTES_MAX = 60, 300_000  # per transaction
LEASED_MAX = 500  # entries per lease
RETRY_S = 0.5


class Journey(Struct, frozen=True):
    """The parameters of a move.

    `mover` is the node that performs it, in one process at a time. `replace` allows overwriting another platform's
    store.
    """

    id: str
    old: StoreEndpoint
    new: StoreEndpoint
    mover: str = ""
    replace: bool = False


async def move(old: Engine, new: Engine, journey: Journey, reached: Callable[[str], None] = lambda _: None) -> bool:
    """Move the contents of `old` to `new`. Returns False, without copying, if they are the same store.

    `old` is a `Movable` or another node's store, and `new` is an unwrapped engine. `reached` is called with the name of
    each completed step. If this raises, the store has not moved.
    """
    lease = await Lease.grant(old, SEAL_S)
    try:
        sealed_rev = await _seal(old, lease, journey)
        reached("sealed")
        target = await state_of(new)
        if target.seal is not None and target.seal.move == journey.id:
            return False
        copy = _Copy(old, new, journey)
        try:
            await copy.fill()
            reached("copied")
            await _commit(old, journey, sealed_rev)
            reached("moved")
            with suppress(Error):
                await copy.leave_to_holders()
        finally:
            copy.close()
    finally:
        with suppress(Error):
            await lease.revoke()
    with suppress(Error):  # otherwise the first node to connect unseals it
        await unseal(new, journey.id)
    return True


async def _seal(old: Engine, lease: Lease, journey: Journey) -> int:
    """Seal the source and return the seal's revision. Removes this node's stale seal, fencing off its process."""
    state = await state_of(old)
    if state.seal is not None and (state.seal.stage, state.seal.mover) == ("copying", journey.mover):
        await _write(old, (CreateRev(SEAL, state.sealed_rev),), [Delete(SEAL)])
    seal = Put(SEAL, encode(Seal(journey.id, "copying", journey.new, journey.mover)), lease.id)
    result = await _write(old, (NotExists(SEAL),), [seal])
    state = await state_of(old)
    if result.ok and state.number == journey.old.number:
        return result.rev
    if result.ok or (state.seal is not None and state.seal.stage != "copying"):
        raise Conflict("cannot move the cluster store: another move has just completed", hint="try again")
    hint = "wait for it to finish; an interrupted move expires after a few seconds"
    raise Conflict("cannot move the cluster store: another move is in progress", hint=hint, code="store_moving")


async def _commit(old: Engine, journey: Journey, sealed_rev: int) -> None:
    """Record in the source that the store has moved. Returns or raises only once the outcome is certain."""
    moved = Put(SEAL, encode(Seal(journey.id, "moved", journey.new, journey.mover)))
    while True:
        try:
            if (await _write(old, (CreateRev(SEAL, sealed_rev),), [moved])).ok or await _has_moved(old, journey):
                return
        except Unknown:
            if await _has_moved(old, journey):
                return
            continue
        hint = "try again; the store was not moved"
        raise Unavailable("cannot move the cluster store: its current location stopped responding", hint=hint)


async def _has_moved(old: Engine, journey: Journey) -> bool:
    while True:
        try:
            seal = (await state_of(old)).seal
            return seal is not None and (seal.move, seal.stage) == (journey.id, "moved")
        except Unavailable:
            await asyncio.sleep(RETRY_S)


async def unseal(engine: Engine, move: str) -> None:
    """Make the target of a committed move writable."""
    state = await state_of(engine)
    if state.copy == move and state.seal is not None:
        await _write(engine, (CreateRev(COPY, state.copy_rev),), [Delete(SEAL), Delete(COPY)])


async def rename(engine: Engine, endpoint: StoreEndpoint) -> None:
    """Record a new address for the same store. Nodes that use the store switch to it."""
    state = await state_of(engine)
    if state.origin is None:
        raise Refused(f"cannot use the store at {endpoint}: it is incomplete", hint="nothing was changed")
    origin = encode(structs.replace(state.origin, place=endpoint))
    unchanged = CreateRev(ORIGIN, state.began_rev), CreateRev(COPY, state.copy_rev)
    if not (await _write(engine, unchanged, [Put(ORIGIN, origin), Delete(SEAL), Delete(COPY)])).ok:
        raise Conflict(f"cannot use the store at {endpoint}: it is being moved", hint="try again")


async def reinitialize(engine: Engine, endpoint: StoreEndpoint) -> None:
    """Turn a sealed location into an empty store. Its new id keeps a later move from overwriting the original."""
    for part in _parts([Delete(entry.key) async for entry in _entries(engine)]):
        await _write(engine, (), part)
    epoch = (await engine.status()).token.epoch
    origin = Origin(endpoint, secrets.token_hex(16), epoch, 0, epoch)
    await _write(engine, (), [Put(ORIGIN, encode(origin)), Delete(SEAL), Delete(COPY)])


async def restore(engine: Engine, entries: dict[str, bytes], origin: Origin, endpoint: StoreEndpoint) -> None:
    """Replace the contents of an unused location with a snapshot taken at `origin`. It stays sealed until complete.

    The new epoch signals to the nodes that writes may have been lost. It grows even if a snapshot is restored twice.
    """
    await _write(engine, (), [Put(SEAL, encode(Seal("", "moved", origin.place))), Delete(ORIGIN), Delete(COPY)])
    stale = [Delete(entry.key) async for entry in _entries(engine)]
    for part in (*_parts(stale), *_parts(Put(key, value) for key, value in entries.items())):
        await _write(engine, (), part)
    epoch, rev = origin.epoch + endpoint.number, origin.rev + endpoint.number * REVISION_GAP
    restored = Origin(endpoint, origin.store_id, epoch, rev, (await engine.status()).token.epoch)
    await _write(engine, (), [Put(ORIGIN, encode(restored)), Delete(SEAL)])


class _Copy:
    """The copy at the target, which replaces any previous contents."""

    def __init__(self, old: Engine, new: Engine, journey: Journey) -> None:
        self._old, self._new, self._journey = old, new, journey
        self._claim_guard: tuple[Compare, ...] = ()  # guard: no other move has claimed the target
        self._leased: list[tuple[float, list[Entry]]] = []  # the TTL and entries of each lease
        self._leases: list[Lease] = []

    async def fill(self) -> None:
        """Copy all entries and verify the copy."""
        status = await self._old.status()
        await self._begin(status.token.store_id)
        await self._empty()
        plain, leased = dict[str, bytes](), defaultdict[int, list[Entry]](list)
        async for entry in _entries(self._old):
            if entry.lease == NO_LEASE:
                plain[entry.key] = entry.value
            else:
                leased[entry.lease].append(entry)
        for lease, entries in leased.items():
            with suppress(LeaseNotFound):  # just expired
                ttl_s = (await self._old.lease(KeepAlive(lease))).ttl_s
                self._leased += [(ttl_s, list(batch)) for batch in batched(entries, LEASED_MAX)]
        await self._lease(LATE_S)
        await self._put([Put(key, value) for key, value in plain.items()])
        token, target_token = status.token, (await self._new.status()).token
        origin = Origin(self._journey.new, token.store_id, token.epoch, token.rev + REVISION_GAP, target_token.epoch)
        await self._put([Put(ORIGIN, encode(origin))])
        if {entry.key: entry.value async for entry in _entries(self._new) if entry.lease == NO_LEASE} != plain:
            raise self._concurrent_write_error()
        for copied in self._leases:
            await copied.keep_alive()

    async def _begin(self, store_id: str) -> None:
        """Seal and claim the target."""
        state, journey = await state_of(self._new), self._journey
        target_id = state.origin.store_id if state.origin is not None else (await self._new.status()).token.store_id
        if target_id != store_id and not journey.replace and (await self._new.list(List("/", limit=1))).entries:
            message = (
                f"cannot move the cluster store to {journey.new}: the location holds the store of another "
                "platform with the same name"
            )
            hint = "choose another database or path, or overwrite that store with `hw store move ADDRESS --replace`"
            raise Refused(message, hint=hint, code="store_in_use")
        seal = Put(SEAL, encode(Seal(journey.id, "filling", journey.old, journey.mover)))
        await _write(self._new, (), [seal, Delete(COPY)])
        result = await _write(self._new, (NotExists(COPY),), [seal, Put(COPY, journey.id.encode())])
        if not result.ok:
            raise self._concurrent_write_error()
        self._claim_guard = (CreateRev(COPY, result.rev),)
        if state.origin is not None:
            await self._put([Delete(ORIGIN)])

    async def _empty(self) -> None:
        """Delete the target's old entries and revoke their leases, so that former holders cannot renew them."""
        stale = [entry async for entry in _entries(self._new)]
        for lease in {entry.lease for entry in stale} - {NO_LEASE}:
            with suppress(LeaseNotFound):
                await self._new.lease(Revoke(lease))
        await self._put([Delete(entry.key) for entry in stale])

    async def _lease(self, longer_s: float) -> None:
        """Attach the leased entries to new leases, with TTLs extended by `longer_s`."""
        for ttl_s, entries in self._leased:
            lease = await Lease.grant(self._new, ttl_s + longer_s)
            self._leases.append(lease)
            await self._put([Put(entry.key, entry.value, lease.id) for entry in entries])

    async def leave_to_holders(self) -> None:
        """Restore the original TTLs, which suffice now that no holder can renew an old lease."""
        await self._lease(0.0)

    def close(self) -> None:
        """Stop renewing the leases."""
        for lease in self._leases:
            lease.release()

    async def _put(self, ops: Iterable[Put | Delete]) -> None:
        for part in _parts(ops):
            if not (await _write(self._new, self._claim_guard, part)).ok:
                raise self._concurrent_write_error()

    def _concurrent_write_error(self) -> Error:
        message = f"cannot move the cluster store to {self._journey.new}: another program is writing to that location"
        return Conflict(message, hint="the store was not moved")


async def _write(engine: Engine, compares: tuple[Compare, ...], ops: Iterable[Op]) -> TxnResult:
    return await engine.txn(Txn(compares, tuple(ops)), engine.limits.timeout_s)


async def _entries(engine: Engine) -> AsyncIterator[Entry]:
    """All entries except the move state."""
    after: str | None = None
    more = True
    while more:
        page = await engine.list(List("/", PAGE, after))
        for entry in page.entries:
            if not is_state(entry.key):
                yield entry
        more, after = page.more, page.entries[-1].key if page.entries else after


def _parts(ops: Iterable[Put | Delete]) -> Iterator[list[Put | Delete]]:
    """Split operations into batches that every engine accepts."""
    return batches(ops, lambda op: len(op.key) + (len(op.value) if isinstance(op, Put) else 0), BYTES_MAX, OPS_MAX)
