"""Acquires and renews the leases of units that only one node at a time may start.

    cluster store ─► this module ─► loop: `UnitLeased`, `LeaseLost` (core/cluster/leases.py)
                         └────────► boot: the deadlines of exclusive runs (hwboot/leases.py)

Each unit has an entry in the cluster store, attached to one of this node's leases. Units with the same `lease:` share a
lease (`store/kept_lease.py`). A new system process takes over its predecessor's entries. Tasks also have a record from
which another node can resume (`task_store.py`).

A node that cannot commit, as on a full disk, starts nothing. It keeps its running units and releases the others.

Used by `apps/cluster_apps.py`, and by `system/runs/effects.py` before each start of such a unit.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

import msgspec

from headworks.errors import Error, Unavailable
from headworks.model.cluster.leases import LEASES, StartPermit, TaskRecord, UnitHolder, fencing_token
from headworks.model.cluster.placement import UNIT_LEASE_S
from headworks.model.events import LeaseLost, StartWithheld, UnitLeased
from headworks.model.keys import PLATFORM_KEY, names_in
from headworks.model.specs import UnitSpec
from headworks.model.state import State, UnitLease
from headworks.names import unit_of
from headworks.store import CreateRev, Delete, Get, GetResult, LeaseIs, NotExists, Op, Put, Store, Token
from headworks.store.kept_lease import KeptLease, boottime
from headworks.system.cluster.leases.lease_host import Host
from headworks.system.cluster.leases.task_store import TaskStore, keys_of
from headworks.system.cluster.mirror import Mirror, decode, encode
from headworks.system.loop.tasks import repeat, start_task

RETRY_S = 1.0
MARGIN_S = 1.0  # a node treats its leases as expired this much earlier than the store
LEAVE_S = 1.0
KEYS_MAX = 1000  # per lease, on every engine
OLD_BOOT = "the boot process of this node is outdated; run `hw down` and `hw up` on the node"
EXPIRED_REASON = "its lease has expired"
SILENT = "the cluster store is not responding"
RESTORED = "the cluster store was restored, and the unit may still be running on another node"
STUCK_REASON = "this node could not persist its state"
MOVES = UnitLease(0, "it moves to another node", is_elsewhere=True)


class Held(NamedTuple):
    """A unit whose lease this node holds. `created` is the create revision of its entry. `tenure` is as in
    `TaskRecord`, and empty for services.
    """

    unit: UnitSpec
    created: int
    token: int
    lease: KeptLease
    tenure: str = ""


class LeaseEntry(NamedTuple):
    """A unit's lease entry: its create revision if this node now holds it, or else the holder. `was_mine` means that
    this node has held it without interruption.
    """

    created: int = 0
    holder: UnitHolder | None = None
    was_mine: bool = False


class UnitLeases:
    """The unit leases of this node, which `holder` identifies in the store."""

    def __init__(self, holder: UnitHolder, store: Store, host: Host) -> None:
        self._holder, self._store, self._host = holder, store, host
        self._records = TaskStore(holder.node, store, host)
        self._holders = Mirror(store, LEASES, lambda _, data: decode(data, UnitHolder))
        self._wake = asyncio.Event()
        self._holders.on_change.append(self._wake.set)
        self._held: dict[str, Held] = {}
        self._leases: Counter[KeptLease] = Counter()  # the number of units on each lease
        self._grant_lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()
        self._reported: dict[str, UnitLease] = {}  # as last reported to the loop
        self._was_reported = asyncio.Event()  # set and replaced after each change
        self._history, self._changed_at = host.history, 0.0
        self._checked = host.history  # the history in which all held entries were verified
        self._units: dict[str, UnitSpec] = {}
        self._moving: dict[str, set[str]] = {}  # by app: tasks that are moving to other nodes
        self._changed: set[str] = set()  # tasks whose records may be stale
        self._write = asyncio.Event()
        self.is_removed: Callable[[str], bool] = lambda unit: False  # whether the unit was removed from its app
        self.on_moved: Callable[[], None] = lambda: None  # called when a unit is released or `stuck_with` changes
        self.stuck_with: frozenset[str] | None = None  # the units that are kept while commits fail
        self._update_units(host.state)

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        try:
            await asyncio.gather(
                self._holders.follow(),
                repeat(self._turn, self._wake),
                repeat(self._write_changed, self._write),
                self._watch_commits(),
            )
        finally:
            for task in self._tasks:
                task.cancel()

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Schedule lease changes and record writes after a commit."""
        if PLATFORM_KEY in keys:
            self._update_units(state)
            self._wake.set()
        if not self._held:
            return
        changed = self._held.keys() & {unit_of(name) for name in names_in(keys, "processes", "armed")}
        if changed - self._units.keys() or any(map(changed.__contains__, self._all_moving())):
            self._wake.set()
        if tasks := {name for name in changed if self._held[name].tenure}:
            self._changed |= tasks
            self._write.set()

    def _update_units(self, state: State) -> None:
        units, before = state.spec.units if state.spec is not None else {}, self._units
        self._units = {name: unit for name, unit in units.items() if unit.leased and unit.instance_names()}
        for name in self._units.keys() - before.keys():  # reports from before the unit arrived are void
            self._reported.pop(name, None)
            if (held := self._held.get(name)) is not None and held.tenure:
                self._forget(name, held)  # the loop has to take it over again
        self._notify_reported()

    def _notify_reported(self) -> None:
        self._was_reported.set()
        self._was_reported = asyncio.Event()

    async def _turn(self) -> float | None:
        """Release the leases that this node no longer needs, and try to acquire the missing ones."""
        moving = self._all_moving()
        for name, held in self._held.items():
            if name in moving:
                self._report_lease(name, MOVES)
            elif self._reported.get(name) in (None, MOVES) and name in self._units:
                self._report_lease(name, UnitLease(held.token))
        unneeded = {name: held for name, held in self._held.items() if name not in self._units or name in moving}
        if unneeded:
            state = self._host.state
            busy = {instance.unit for instance in state.instances.values() if instance.run is not None}
            busy |= {name for name in moving & self._units.keys() if state.leases.get(name) != MOVES}
            unneeded = {name: held for name, held in unneeded.items() if name not in busy}
        missing = [unit for name, unit in self._units.items() if name not in self._held and name not in moving]
        strays = [name for name in self._own_entries() - self._held.keys() if name not in self._units or name in moving]
        if not unneeded and not missing and not strays:
            return None
        try:
            self._detect_store_change((await self._store.engine.status()).token)
            await asyncio.gather(*(self._release(name, held) for name, held in unneeded.items()))
            await asyncio.gather(*map(self._release_stray, strays))
        except Error as error:
            for unit in missing:
                self._report_lease(unit.full_name, UnitLease(0, error.message))
            return RETRY_S
        await asyncio.gather(*map(self._try_acquire, missing))
        return RETRY_S

    def _detect_store_change(self, token: Token) -> None:
        """Detect a restored or replaced store, which may have lost the units' latest holders."""
        if (token.store_id, token.epoch) != self._history:
            self._changed_at = boottime() if self._history[0] else 0.0
            self._history = token.store_id, token.epoch

    async def _check_history(self) -> None:
        """Verify the held entries after a restore: the store may still renew a lease but have lost its entries."""
        self._detect_store_change((await self._store.engine.status()).token)
        history, held = self._history, dict(self._held)
        if history == self._checked:
            return
        entries = {entry.key: (entry.create_rev, entry.lease) for entry in (await self._store.list(LEASES)).entries}
        for name, holding in held.items():
            if (
                entries.get(f"{LEASES}/{name}") != (holding.created, holding.lease.id)
                and self._held.get(name) is holding
            ):
                self._forget(name, holding)
                self._report_lease(name, UnitLease(0, RESTORED))
        self._checked = history
        self._changed |= held.keys()
        self._write.set()

    # --- acquiring and releasing

    async def _try_acquire(self, unit: UnitSpec) -> None:
        try:
            await self._records.renew(unit.full_name, self._history[1])
            if obstacle := self._acquire_blocker(unit):
                self._report_lease(unit.full_name, UnitLease(0, obstacle))
            else:
                await self._take(unit)
        except Error as error:
            self._report_lease(unit.full_name, UnitLease(0, error.message))

    def _acquire_blocker(self, unit: UnitSpec) -> str:
        """Why this node must not acquire a unit's lease now; empty if it may."""
        if unit.exclusive and not self._host.ends_runs:
            return OLD_BOOT
        if self.stuck_with is not None and unit.full_name not in self.stuck_with:
            return STUCK_REASON
        if self._changed_at and boottime() < self._changed_at + (unit.lease_s or UNIT_LEASE_S):
            return RESTORED
        return self._host.refuses

    async def _take(self, unit: UnitSpec) -> None:
        """Acquire a unit's lease, or report why that failed."""
        name = unit.full_name
        if unit.kind == "task" and self._runs_of({name}) and await self._records.was_held_elsewhere(name):
            self._report_lease(name, UnitLease(0, "a previous run is still active on this node"))
            return
        lease = await self._lease(unit.lease_s or UNIT_LEASE_S)
        try:
            entry = await self._put_entry(f"{LEASES}/{name}", lease)
            if not entry.was_mine and unit.exclusive:  # kill earlier runs: another node may have started one
                await self._host.renew(dict.fromkeys(self._runs_of({name}), 0.0))
            if entry.holder is not None:
                self._report_lease(name, self._held_by(entry.holder))
            elif entry.created:
                await self._begin(unit, entry.created, lease)
        finally:
            if name not in self._held:
                self._leases[lease] -= 1

    async def _begin(self, unit: UnitSpec, created: int, lease: KeptLease) -> None:
        name, token, tenure, record = unit.full_name, fencing_token(self._history[1], created), "", None
        if unit.kind == "task":
            tenure, record = await self._records.begin(name, self._history[1], created)
        self._held[name] = Held(unit, created, token, lease, tenure)
        self._report_lease(name, UnitLease(token), tenure, record)
        await self._renew_runs(lease, {name})

    async def _put_entry(self, key: str, lease: KeptLease) -> LeaseEntry:
        """Create the unit's lease entry, unless another node holds it."""
        own_value = encode(msgspec.structs.replace(self._holder, lease_s=lease.ttl_s))
        result = await self._store.txn((NotExists(key),), (Put(key, own_value, lease.id),), (Get(key),))
        if result.ok:
            return LeaseEntry(result.rev)
        current = result.results[0]
        assert isinstance(current, GetResult) and current.entry is not None
        entry, holder = current.entry, decode(current.entry.value, UnitHolder)
        if not self._is_mine(holder):
            return LeaseEntry(holder=holder)
        if entry.lease == lease.id:  # a response was lost, and a delete may be in flight: recreate the entry
            if not self._runs_of({key.removeprefix(f"{LEASES}/")}):
                await self._delete(key, entry.create_rev, entry.lease)
            return LeaseEntry()
        mine = CreateRev(key, entry.create_rev), LeaseIs(key, entry.lease)  # written by an earlier system process
        if not (await self._store.txn(mine, (Put(key, own_value, lease.id),))).ok:
            return LeaseEntry()  # it has just expired
        return LeaseEntry(entry.create_rev, was_mine=True)

    async def _delete(self, key: str, created: int, lease: int, *more: Op) -> None:
        """Delete an entry of this node. The comparisons keep a delayed request from deleting a newer entry."""
        await self._store.txn((CreateRev(key, created), LeaseIs(key, lease)), (Delete(key), *more))

    def _held_by(self, holder: UnitHolder) -> UnitLease:
        length = f"{holder.lease_s:g} s"
        if holder.node == self._holder.node:
            return UnitLease(0, f"a run from before this node restarted may remain active for up to {length}")
        reason = f"it may still be running on {holder.node} until it exits there or its {length} lease expires"
        return UnitLease(0, reason, is_elsewhere=True)

    async def _release(self, name: str, held: Held) -> None:
        """Release a stopped unit, so that another node need not wait for the lease to expire. A task's record is kept
        for that node, unless the task was removed from its app.
        """
        if name in self._units and held.tenure:
            await self._records.write(name, held.tenure, held.created)
        self._forget(name, held)  # first, so that a lost response leaves a stray entry
        self._reported.pop(name, None)
        record = map(Delete, keys_of(name)) if held.tenure and self.is_removed(name) else ()
        await self._delete(f"{LEASES}/{name}", held.created, held.lease.id, *record)
        self.on_moved()

    def units_of(self, node: str) -> set[str]:
        """The leased units that are, or may still be, running on a node."""
        return {name for name, holder in self._holders.values.items() if holder.node == node}

    def _own_entries(self) -> set[str]:
        """The units that this node holds according to the mirror."""
        return {name for name, holder in self._holders.values.items() if self._is_mine(holder)}

    def _is_mine(self, holder: UnitHolder) -> bool:
        return (holder.node, holder.place) == (self._holder.node, self._holder.place)

    async def _release_stray(self, name: str) -> None:
        """Release an unneeded entry that this node acquired without receiving the response."""
        key = f"{LEASES}/{name}"
        entry = (await self._store.get(key)).entry
        if entry is not None and self._is_mine(decode(entry.value, UnitHolder)) and not self._runs_of({name}):
            await self._delete(key, entry.create_rev, entry.lease)

    def _forget(self, name: str, held: Held) -> None:
        """Stop tracking a held unit, unless it has been reacquired meanwhile."""
        if self._held.get(name) is held:
            del self._held[name]
            self._leases[held.lease] -= 1
            self._wake.set()

    # --- while commits fail

    async def _watch_commits(self) -> None:
        """Release idle units while commits fail. The state is stale then, so boot is asked what still runs."""
        while await self._host.stuck.wait():
            await asyncio.sleep(RETRY_S)  # the next commit may succeed
            while self._host.stuck.is_set():
                with suppress(Error):
                    await self._release_idle()
                await asyncio.sleep(RETRY_S)
            self._set_stuck_with(None)

    async def _release_idle(self) -> None:
        """Release the units that have no live run. A task is kept until the end of its run is committed, because the
        next node might repeat that run.
        """
        state = self._host.state
        await asyncio.gather(*map(self._write_record, list(self._held)))
        alive = await self._host.alive()
        if alive is None or self._host.state is not state or not self._host.stuck.is_set():
            return
        runs = {instance.run.id: instance.unit for instance in state.instances.values() if instance.run is not None}
        units = {name: held.unit for name, held in self._held.items()} | self._units
        kept = {name for run, name in runs.items() if name in units and (run in alive or units[name].kind == "task")}
        self._set_stuck_with(frozenset(kept))
        for name in self._held.keys() - kept:
            held = self._held[name]
            self._forget(name, held)
            self._report_lease(name, UnitLease(0, STUCK_REASON))
            expires_at = held.lease.until + MARGIN_S if name in runs.values() else 0.0
            start_task(self._delete_at(expires_at, name, held), self._tasks)

    def _set_stuck_with(self, units: frozenset[str] | None) -> None:
        if units != self.stuck_with:
            self.stuck_with = units
            self._wake.set()
            self.on_moved()

    async def _delete_at(self, at: float, name: str, held: Held) -> None:
        """Delete an entry at `at`. A start may be in flight to boot, so wait until boot would have killed it."""
        await asyncio.sleep(max(0.0, at - boottime()))
        while not held.lease.is_gone:
            with suppress(Error):
                return await self._delete(f"{LEASES}/{name}", held.created, held.lease.id)
            await asyncio.sleep(RETRY_S)
        return None

    # --- tasks

    def keep_for_now(self, app: str, moved: Iterable[str]) -> set[str]:
        """Mark these units of an app as moving to other nodes. Returns the tasks that this node must keep until it has
        released them and their last run has ended.
        """
        tasks = {name for name in moved if name in self._units and self._units[name].kind == "task"}
        if tasks != self._moving.get(app, set()):
            self._moving[app] = tasks
            self._wake.set()
        return {name for name in tasks if name in self._held or self._runs_of({name})}

    def _all_moving(self) -> set[str]:
        return set().union(*self._moving.values())

    async def _write_changed(self) -> float | None:
        """Write the records of the tasks that have changed."""
        changed, self._changed = self._changed, set()
        try:
            await asyncio.gather(*map(self._write_record, sorted(changed)))
        except Error:
            self._changed |= changed
            return RETRY_S
        return None

    async def _write_record(self, name: str) -> None:
        held = self._held.get(name)
        if held is None or not held.tenure:
            return
        await self._records.renew(name, self._history[1])
        if not await self._records.write(name, held.tenure, held.created) and self._held.get(name) is held:
            self._forget(name, held)
            self._report_lease(name, UnitLease(0, EXPIRED_REASON))

    # --- renewing

    async def _lease(self, length_s: float) -> KeptLease:
        """A lease of this length with room for one more unit. It is renewed for the life of this process."""
        async with self._grant_lock:
            self._leases = Counter(
                {candidate: count for candidate, count in self._leases.items() if not candidate.is_gone}
            )
            usable = (
                candidate
                for candidate, count in self._leases.items()
                if candidate.length_s == length_s and count < KEYS_MAX
            )
            if (lease := next(usable, None)) is None:
                lease = await KeptLease.grant(self._store.engine, length_s, MARGIN_S)
                start_task(self._keep_alive(lease), self._tasks)
            self._leases[lease] += 1
            return lease

    async def _keep_alive(self, lease: KeptLease) -> None:
        async for _ in lease.beats(self._check_history):
            units = {name for name, held in self._held.items() if held.lease is lease}
            if lease.is_gone:  # the store was moved or restored, or the lease expired unnoticed: reacquire
                for name in units:
                    self._forget(name, self._held[name])
                return
            for name in units:
                if self._reported.get(name) != MOVES:
                    token = self._held[name].token if lease.is_sure else 0
                    self._report_lease(name, UnitLease(token, "" if token else lease.trouble or EXPIRED_REASON))
            if not lease.trouble:
                await self._renew_runs(lease, units)

    async def _renew_runs(self, lease: KeptLease, units: set[str]) -> None:
        """Send boot the new deadline for the runs of exclusive units."""
        if runs := self._runs_of({name for name in units if self._held[name].unit.exclusive}):
            await self._host.renew(dict.fromkeys(runs, lease.until))

    def _runs_of(self, units: set[str]) -> list[str]:
        instances = self._host.state.instances.values() if units else ()
        return [instance.run.id for instance in instances if instance.unit in units and instance.run is not None]

    def _report_lease(self, unit: str, new: UnitLease, tenure: str = "", record: TaskRecord | None = None) -> None:
        if self._reported.get(unit) != new:
            self._reported[unit] = new
            if new.token:
                self._host.report(UnitLeased(unit, new.token, tenure, record))
            else:
                self._host.report(LeaseLost(unit, new.reason, new.is_elsewhere))
            self._notify_reported()

    # --- starts

    async def permit(self, run: str) -> StartPermit:
        """Wait until the unit's lease is decided and, for a task, the run is recorded in the store. If the run may not
        start, report it as withheld and raise Unavailable.
        """
        unit = unit_of(run)
        while unit not in self._reported and unit in self._units:
            await self._was_reported.wait()
        held, problem = self._held.get(unit), ""
        if held is not None and held.lease.is_sure:
            try:
                async with asyncio.timeout(held.lease.until - boottime()):
                    await self._write_record(unit)
            except TimeoutError:
                problem = SILENT
            except Error as error:
                problem = error.message
            is_known = not held.tenure or self._records.has(unit, run)
            if not problem and is_known and held is self._held.get(unit) and held.lease.is_sure:
                return StartPermit(held.token, held.lease.until if held.unit.exclusive else 0.0)
        if (reported := self._reported.get(unit, UnitLease())).token or not reported.reason:
            reported = UnitLease(0, problem or (held.lease.trouble if held is not None else "") or EXPIRED_REASON)
            self._report_lease(unit, reported)
        self._host.report(StartWithheld(run, reported.reason))
        raise Unavailable(f"cannot start {run}: {reported.reason}")

    async def leave(self) -> None:
        """End all leases at shutdown, once nothing runs, so that other nodes need not wait for them to expire."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                await asyncio.gather(*map(self._write_record, list(self._held)), return_exceptions=True)
                await asyncio.gather(*(lease.end() for lease in list(self._leases)), return_exceptions=True)
