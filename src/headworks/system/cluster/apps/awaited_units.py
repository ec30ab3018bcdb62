"""Cross-node dependencies: publishes the state of awaited units, and passes that of remote units to the loop.

A unit is published only if another unit names it in `depends_on` or `after` and may run on a different node. Without
such units, nothing is written.

A run may be published again by the next system process, by its task's next node, or by a delayed write. It must not
replace a newer run, or `after` would fire twice. The store therefore records the published runs in an entry that
alternates between two keys, like a task record (`leases/task_store.py`).

The keys are in `model/cluster/remote_dependencies.py`, and the decisions in `core/cluster/remote_dependencies.py`.
"""

import asyncio

from msgspec.structs import replace

from headworks.core.cluster.remote_bindings import grants
from headworks.core.cluster.remote_dependencies import local_instances, merge_remote_instances
from headworks.model.cluster.remote_dependencies import (
    AWAITED,
    REACHED,
    TOLD,
    LastReached,
    NodeInstances,
    Reached,
    RemoteUnits,
)
from headworks.model.events import ReachedPublished, RemoteUnitsSeen
from headworks.model.keys import names_in
from headworks.model.recipes.bindings import provisions_of, remote_clients
from headworks.model.recipes.provisions import Client
from headworks.model.specs import PlatformSpec
from headworks.model.state import State
from headworks.names import run_number, unit_of
from headworks.store import CreateRev, Delete, Op, Put, Store
from headworks.system.cluster.apps.app_registry import ThisNode
from headworks.system.cluster.apps.remote_clients import routed_grants
from headworks.system.cluster.mirror import Mirror, decode, encode
from headworks.system.loop.tasks import repeat

BATCH_DELAY_S = 0.05  # batches changes into one write
RETRY_S = 0.5  # the retry interval while the cluster store is unavailable
TRACKED_NODES_MAX = 100


class AwaitedUnits:
    """This node's side of cross-node dependencies. `started_at` identifies this process, as in its heartbeat."""

    def __init__(self, node: ThisNode, started_at: float) -> None:
        self._node, self._started_at = node, started_at
        self._instances = Mirror(node.store, AWAITED, lambda _, data: decode(data, NodeInstances))
        self._reached = Mirror(node.store, REACHED, lambda _, data: decode(data, Reached))
        self._to_publish, self._to_receive = asyncio.Event(), asyncio.Event()
        self._instances.on_change += [self._to_receive.set, self._to_publish.set]
        self._reached.on_change.append(self._to_receive.set)
        self._spec: PlatformSpec | None = None
        self._units: set[str] = set()  # awaited units
        self._clients: list[Client] = []  # remote clients of local services
        self._grants: set[str] = set()  # needed from other nodes by local units
        self._unpublished: dict[str, Reached] = {}  # includes units that have since left this node
        self._published: dict[str, str] = {}  # the last id written
        self._received: RemoteUnits | None = None
        self.on_commit(node.controller.state, set())

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        turns = repeat(self._publish, self._to_publish), repeat(self._receive, self._to_receive)
        await asyncio.gather(self._instances.follow(), self._reached.follow(), *turns)

    def members_changed(self) -> None:
        """Re-evaluate the remote units after a membership change."""
        self._to_receive.set()

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Queue the changes that other nodes need."""
        changed = {unit_of(name) for name in names_in(keys, "processes", "armed")} if self._units else set()
        if state.spec is not self._spec:
            units = state.spec.units if state.spec is not None else {}
            self._spec, self._units = state.spec, {name for name, unit in units.items() if unit.awaited}
            self._clients = remote_clients(units)
            self._grants = {
                binding.client.grant for unit in units.values() for binding in unit.bindings if binding.node
            }
            self._to_receive.set()
            services = (service for service in provisions_of(units).values() if service.remote_clients)
            self._units.update(*(service.units for service in services))
            changed = self._units
            self._to_publish.set()
        for unit in changed & self._units & state.trigger_states.keys():
            self._unpublished |= state.trigger_states[unit].untold
            self._to_publish.set()

    async def _publish(self) -> None:
        node = self._node
        await self._publish_reached()
        if self._instances.place is not None:
            instances = local_instances(node.controller.state, sorted(self._units), node.name)
            instances += tuple(grants(node.controller.state, self._clients, node.name))
            new = NodeInstances(self._started_at, instances) if instances else NodeInstances()
            if new != self._instances.values.get(node.name, NodeInstances()):
                await node.store.put(f"{AWAITED}/{node.name}", encode(new))
        await asyncio.sleep(BATCH_DELAY_S)

    async def _publish_reached(self) -> None:
        for name, reached in list(self._unpublished.items()):
            if self._published.get(name) != reached.id:
                await _publish_once(self._node.store, name, replace(reached, node=reached.node or self._node.name))
                self._published[name] = reached.id
            self._node.controller.report(ReachedPublished(unit_of(reached.run), (reached.id,)))
            if self._unpublished[name] == reached:
                del self._unpublished[name]

    async def _receive(self) -> float | None:
        name, members = self._node.name, self._node.members
        if self._instances.place is None or self._reached.place is None or not members.is_up(name):
            if members.trouble and self._received is None:
                self._report(RemoteUnits("away"))
            return RETRY_S
        live = {node: seen.alive.started_at for node, seen in members.seen.items() if seen.alive is not None}
        others = {node: published for node, published in self._instances.values.items() if node != name}
        reached = {
            key: run if run.node == name else replace(run, run=f"{run.run}@{run.node}")
            for key, run in self._reached.values.items()
        }
        instances, awaits_route = await routed_grants(merge_remote_instances(others, live), self._grants)
        self._report(RemoteUnits("store", instances, reached))
        await asyncio.sleep(BATCH_DELAY_S)
        return RETRY_S if awaits_route else None

    def _report(self, remote_units: RemoteUnits) -> None:
        if remote_units != self._received:
            self._received = remote_units
            self._node.controller.report(RemoteUnitsSeen(remote_units))


async def _publish_once(store: Store, name: str, run: Reached) -> None:
    """Publish a run, unless it or a later run of its node was already published. The run number and the timestamp must
    both indicate that, because either can go backwards.
    """
    number = run_number(run.run)
    while True:
        entries = sorted((await store.list(f"{TOLD}/{name}")).entries, key=lambda entry: entry.create_rev)
        before = decode(entries[-1].value, LastReached) if entries else LastReached()
        runs = dict(before.runs)
        last = runs.pop(run.node, None)
        if last is not None and number <= last[0] and run.at <= last[1]:
            return
        latest = LastReached(
            dict([*runs.items(), (run.node, (number, run.at))][-TRACKED_NODES_MAX:]), before.serial + 1
        )
        created = {f"{TOLD}/{name}/{turn}": 0 for turn in (0, 1)} | {entry.key: entry.create_rev for entry in entries}
        free, old = sorted(created, key=created.__getitem__)
        ops: list[Op] = [
            Put(f"{REACHED}/{name}", encode(replace(run, serial=latest.serial))),
            Put(free, encode(latest)),
        ]
        ops += [Delete(old)] if created[old] else []
        if (await store.txn([CreateRev(key, rev) for key, rev in created.items()], ops)).ok:
            return
