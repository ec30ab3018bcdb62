"""Task records in the cluster store, written by the node that holds the task's lease.

A record is written before a run starts and after each change to the task. A delayed write, possibly from a process that
has since died, must not replace a newer record, or a scheduled run would be repeated. Each record is therefore a new
entry that replaces exactly its predecessor, alternating between two keys.

A restored store has stale records. The task's last holder rewrites its record before any node may acquire the task.

Used by `unit_leases.py`. The contents of a record and the takeover are in `core/cluster/task_records.py`.
"""

import asyncio
from collections import defaultdict
from typing import Protocol

from msgspec.structs import replace

from headworks.core.cluster.task_records import record_of
from headworks.errors import Unavailable
from headworks.model.cluster.leases import LEASES, TASKS, TaskRecord
from headworks.model.state import Now, State, TriggerState
from headworks.store import CreateRev, Delete, Entry, Get, GetResult, Op, Put, Store
from headworks.system.cluster.mirror import decode, encode

TRIES = 5


class HasState(Protocol):
    """Provides this node's state and clock."""

    @property
    def state(self) -> State:
        """The last committed state."""

    def now(self) -> Now:
        """The current time."""


def keys_of(unit: str) -> tuple[str, str]:
    """The two keys between which a task's record alternates."""
    return f"{TASKS}/{unit}/0", f"{TASKS}/{unit}/1"


def _began(tenure: str) -> tuple[int, int]:
    """The epoch and revision at which a tenure began. Later tenures compare greater."""
    epoch, _, revision = tenure.rpartition(":")[2].partition(".")
    return int(epoch), int(revision)


class TaskStore:
    """Reads and writes the task records of one node."""

    def __init__(self, node: str, store: Store, host: HasState) -> None:
        self._node, self._store, self._host = node, store, host
        self._written: dict[str, TaskRecord] = {}
        # by task: the create revisions of its two keys; 0 if absent
        self._create_revisions: dict[str, dict[str, int]] = {}
        self._renewed: dict[str, int] = {}  # by task: the epoch in which `renew` last completed
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    def _own_tenure(self, unit: str) -> str:
        return self._host.state.trigger_states.get(unit, TriggerState(unit)).tenure

    async def _read(self, unit: str) -> Entry | None:
        """Return the newest record, and cache the create revisions of both keys."""
        entries = {entry.key: entry for entry in (await self._store.list(f"{TASKS}/{unit}")).entries}
        self._create_revisions[unit] = {key: entries[key].create_rev if key in entries else 0 for key in keys_of(unit)}
        return max(entries.values(), key=lambda entry: entry.create_rev, default=None)

    async def was_held_elsewhere(self, unit: str) -> bool:
        """Whether another node has held the task since this one did."""
        entry = await self._read(unit)
        return entry is not None and decode(entry.value, TaskRecord).tenure != self._own_tenure(unit)

    async def begin(self, unit: str, epoch: int, created: int) -> tuple[str, TaskRecord | None]:
        """Begin a tenure after acquiring a task's lease. Returns its name and the record to take over, which is None if
        the local state is the newest.
        """
        self._written.pop(unit, None)
        own_tenure, entry = self._own_tenure(unit), await self._read(unit)
        if entry is None:
            return own_tenure or f"{self._node}:{epoch}.{created}", None
        record, new = decode(entry.value, TaskRecord), f"{self._node}:{epoch}.{entry.create_rev}"
        if own_tenure and own_tenure in (record.tenure, new):  # `new`: already taken over, and unchanged since
            return own_tenure, None
        return new, record

    async def write(self, unit: str, tenure: str, created: int) -> bool:
        """Store a task's record if it has changed. Returns False if this node has lost the lease."""
        async with self._locks[unit]:
            state = self._host.state
            spec, before = state.unit(unit), self._written.get(unit)
            if spec is None or self._own_tenure(unit) != tenure:
                return True  # the loop has not taken it over yet, or has removed it
            record = record_of(state, spec, self._node, self._host.now())
            if before is not None and before == replace(record, at=before.at):
                return True
            self._written.pop(unit, None)  # the outcome is unknown until the store responds
            for _ in range(TRIES):
                if (done := await self._replace(unit, encode(record), created)) is not None:
                    if done:
                        self._written[unit] = record
                    return done
        raise Unavailable(f"cannot save the task state of {unit}: repeated conflicts with delayed writes")

    async def renew(self, unit: str, epoch: int) -> None:
        """Rewrite a record from an earlier epoch, unless another node has held the task since. Otherwise the next
        holder would repeat every scheduled run since the backup. This needs no lease, because it starts nothing.
        """
        async with self._locks[unit]:
            own_tenure = self._own_tenure(unit)
            if not own_tenure or _began(own_tenure)[0] >= epoch or self._renewed.get(unit) == epoch:
                return
            for _ in range(TRIES):
                entry = await self._read(unit)
                state, other = (
                    self._host.state,
                    decode(entry.value, TaskRecord).tenure if entry is not None else own_tenure,
                )
                if (spec := state.unit(unit)) is None or (other != own_tenure and _began(other) >= _began(own_tenure)):
                    break
                self._written.pop(unit, None)
                if await self._replace(unit, encode(record_of(state, spec, self._node, self._host.now())), None):
                    break
            else:
                raise Unavailable(f"cannot save the task state of {unit}: repeated conflicts with concurrent writes")
            self._renewed[unit] = epoch

    async def _replace(self, unit: str, value: bytes, created: int | None) -> bool | None:
        """Replace the last record, provided that the lease entry has the create revision `created`. Returns None if the
        last record was not the expected one.
        """
        revisions = self._create_revisions.pop(unit, None)
        if revisions is None:
            await self._read(unit)
            revisions = self._create_revisions.pop(unit)
        old, new = sorted(revisions, key=lambda key: (-revisions[key], key))
        lease = f"{LEASES}/{unit}"
        compares = [CreateRev(key, rev) for key, rev in {lease: created, **revisions}.items() if rev is not None]
        ops: list[Op] = [Put(new, value), *([Delete(old)] if revisions[old] else [])]
        result = await self._store.txn(compares, ops, (Get(lease),))
        if result.ok:
            self._create_revisions[unit] = {old: 0, new: result.rev}
            return True
        lease_result = result.results[0]
        assert isinstance(lease_result, GetResult)
        return None if lease_result.entry is not None and lease_result.entry.create_rev == created else False

    def has(self, unit: str, run: str) -> bool:
        """Whether the last written record contains this run."""
        record = self._written.get(unit)
        return record is not None and any(
            instance.run is not None and instance.run.id == run for instance in record.instances
        )
