"""Describes pools for `hw status` (`api/monitoring/platform.py`) and `hw why` (`explanations.py`). Pure.

Slots are allocated in `core/scheduling/pools.py`.
"""

from heapq import nsmallest

import msgspec

from headworks.core.scheduling import pools
from headworks.model.scheduling.pools import PoolUse
from headworks.model.state import Instance, State

NAMED_MAX = 5  # runs and waiting instances listed


class PoolShape(msgspec.Struct, frozen=True):
    """A pool on one node. `runs` and `next` list the first five of `used` and `waiting`.

    `declared` is false if only a deployed app refers to the pool, which then has one slot.
    """

    name: str
    slots: int
    used: int
    waiting: int
    runs: list[str]
    next: list[str]
    declared: bool = True
    node: str | msgspec.UnsetType = msgspec.UNSET  # set in merged responses


def pool_shapes(state: State) -> list[PoolShape]:
    """All pools, by name."""
    return [_shape(state, name, state.pools[name]) for name in sorted(state.pools)]


def _shape(state: State, name: str, use: PoolUse) -> PoolShape:
    runs = (run for instance in use.running if (run := state.instances[instance].run) is not None)
    oldest = [run.id for run in nsmallest(NAMED_MAX, runs, key=lambda run: (run.intended_at, run.id))]
    queued = [instance for _, instance in use.waiting[:NAMED_MAX]]
    declared = state.spec is not None and name in state.spec.pools
    return PoolShape(name, use.slots, len(use.running), len(use.waiting), oldest, queued, declared)


def awaited_pool(state: State, instance: Instance) -> PoolShape | None:
    """Return the pool in which an instance is waiting for a slot, if any."""
    pool = pools.pool_of(state, instance)
    return _shape(state, pool, state.pools[pool]) if pool in state.pools and pools.is_queued(instance, pool) else None


def about_pool(state: State, instance: Instance) -> list[str]:
    """Describe the runs that hold the slots an instance is waiting for, or the slot that it holds."""
    if (pool := awaited_pool(state, instance)) is None:
        name = instance.run.pool if instance.run is not None else ""
        if instance.run is None or (use := state.pools.get(name)) is None:
            return []
        others = f" ({len(use.waiting)} waiting)" if use.waiting else ""
        return [f"{instance.run.id} holds a slot in pool {name}{others}"]
    more = f" and {pool.used - len(pool.runs)} more" if pool.used > len(pool.runs) else ""
    sentences = [
        f"the pool has {pool.slots} slot{'' if pool.slots == 1 else 's'}, used by {', '.join(pool.runs)}{more}"
    ]
    if not pool.declared:
        sentences.append(f"the pool is not declared in this node's platform.yaml; add `pools: {{{pool.name}: NUMBER}}`")
    return sentences


def queue_position(state: State, instance: Instance) -> str:
    """Describe an instance's position in its pool's queue, or return an empty string if it is not queued."""
    if (pool := awaited_pool(state, instance)) is None:
        return ""
    ahead = pools.ahead_of(state, instance, pool.name)
    if not ahead:
        return "takes the next free slot"
    return f"queued for a slot behind {pool.next[0] if ahead == 1 else f'{ahead} other instances'}"
