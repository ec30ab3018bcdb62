"""Pools: a concurrency limit shared by several tasks. Pure.

A run holds a slot from the decision to start it until all its processes have exited. Otherwise unblocked starts queue
for a slot in FIFO order. A start that waits for a dependency, a retry or the end of a pause is not in the queue, so it
blocks no other.

Slots and queue are derived from the stored instances; `State.pools` is only an index that avoids scanning them. A
change to one instance touches at most one other, the next in the queue.

Called by core/supervision/supervise.py (`has_turn`), core/draft.py (`update_pools`) and core/apply_config.py
(`rebuild_pools`). `system/views/pools.py` reports the state.
"""

from bisect import bisect_left, insort
from typing import NamedTuple

from headworks.model.scheduling.pools import Place, PoolUse
from headworks.model.state import Instance, State, Status

UNDECLARED_SLOTS = 1  # for a pool that a deployed app uses but this node's platform.yaml does not declare


class _Claim(NamedTuple):
    """The pools in which an instance holds a slot, and the one in which it is queued, with its sort key."""

    slots: frozenset[str] = frozenset()
    queue: tuple[str, Place] | None = None


def waiting_reason(pool: str) -> str:
    """The reason for a queued instance. It omits the position, or each start would update the whole queue."""
    return f"no slot of the pool {pool} is free"


def is_queued(instance: Instance, pool: str) -> bool:
    """Whether an instance waits for a slot of this pool, and for nothing else."""
    return instance.status is Status.WAITING and bool(instance.starts) and instance.reason == waiting_reason(pool)


def ahead_of(state: State, instance: Instance, pool: str) -> int:
    """The number of instances ahead of this one; the whole queue if it is not queued yet."""
    waiting = state.pools[pool].waiting
    return bisect_left(waiting, (instance.since_at, instance.name)) if is_queued(instance, pool) else len(waiting)


def has_turn(state: State, instance: Instance, pool: str) -> bool:
    """Whether a slot is free that no other instance has waited for longer."""
    return ahead_of(state, instance, pool) < state.pools[pool].free


def pool_of(state: State, instance: Instance) -> str:
    """An instance's pool in the applied configuration, or an empty string."""
    spec = state.spec.units.get(instance.unit) if state.spec is not None else None
    return spec.pool if spec is not None else ""


def _claim(state: State, instance: Instance | None) -> _Claim:
    """A run counts in both the pool that it started in and its task's current pool."""
    if instance is None:
        return _Claim()
    pool = pool_of(state, instance)
    if instance.run is not None:
        return _Claim(frozenset({pool, instance.run.pool} & state.pools.keys()))
    return _Claim(queue=(pool, (instance.since_at, instance.name))) if pool and is_queued(instance, pool) else _Claim()


def rebuild_pools(state: State) -> dict[str, PoolUse]:
    """Rebuild all declared or referenced pools from the instances, after a configuration change or a restart."""
    if state.spec is None:
        return {}
    named = {unit.pool: UNDECLARED_SLOTS for unit in state.spec.units.values() if unit.pool}
    pools = {name: PoolUse(slots) for name, slots in (named | state.spec.pools).items()}
    pool_state = State(state.spec, pools=pools)
    for instance in state.instances.values() if pools else ():
        claim = _claim(pool_state, instance)
        for pool in claim.slots:
            pools[pool].running.add(instance.name)
        if claim.queue is not None:
            pools[claim.queue[0]].waiting.append(claim.queue[1])
    for use in pools.values():
        use.waiting.sort()
    return pools


def with_turn(state: State) -> list[str]:
    """The queued instances for which a slot is free."""
    return [name for use in state.pools.values() for _, name in use.waiting[: use.free]]


def update_pools(state: State, copied: set[str], old: Instance | None, new: Instance) -> list[str]:
    """Update `state.pools` for a changed instance, and return the instances that may now have a slot.

    `copied` holds the pools that this turn has already copied.
    """
    before, after = _claim(state, old), _claim(state, new)
    if before == after:
        return []
    changed = {*before.slots, *after.slots, *(claim.queue[0] for claim in (before, after) if claim.queue is not None)}
    for pool in changed - copied:
        state.pools[pool] = state.pools[pool].copy()
        copied.add(pool)
    for pool in before.slots:
        state.pools[pool].running.discard(new.name)
    for pool in after.slots:
        state.pools[pool].running.add(new.name)
    if before.queue is not None:
        waiting = state.pools[before.queue[0]].waiting
        del waiting[bisect_left(waiting, before.queue[1])]
    if after.queue is not None:
        insort(state.pools[after.queue[0]].waiting, after.queue[1])
    uses = (state.pools[pool] for pool in changed)  # instances further ahead were already touched
    return [use.waiting[use.free - 1][1] for use in uses if 0 < use.free <= len(use.waiting)]
