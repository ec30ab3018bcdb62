"""Cluster apps: wires up the components that run apps across nodes.

    app_registry.py        apps and requests in the cluster store
    leader.py              computes the assignments of all nodes
    assignment.py          applies this node's assignment and reports the result
    release_fetch.py       downloads releases from other nodes
    leases/unit_leases.py  leases for units that run on one node at a time
    awaited_units.py       `depends_on` and `after` between nodes
    cluster_status.py compares the assignments with the reports
    cluster_tree.py   informational entries in the store

An app becomes a cluster app when it is deployed in a cluster of several nodes and one of its units sets `node:`. All
other apps stay local.

Used by `membership.py` and `system/api/deployment/cluster_apps.py`.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator, Mapping
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from headworks.core.cluster.placement import needs_lease
from headworks.core.cluster.storage_pins import storage_moves
from headworks.core.releases.deployed_apps import release_of, releases_of
from headworks.core.releases.release_history import cluster_history, local_history
from headworks.core.releases.upgrade_waves import migrations, needs
from headworks.errors import Conflict, Error, Refused
from headworks.model.cluster.assignments import (
    AppAssignment,
    ClusterApp,
    ClusterRelease,
    Hold,
    NodeAssignment,
    NodeReport,
    PlacedUnit,
    Wanted,
)
from headworks.model.cluster.leases import UnitHolder
from headworks.model.cluster.placement import may_move, same_placement
from headworks.model.events import ReleasePrepared
from headworks.model.keys import name_in
from headworks.model.releases.releases import FROM_CHECKOUT, Release
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.model.scheduling.triggers import After, Cron, Data, Every, File, StoreChange, Trigger
from headworks.model.specs import UnitSpec
from headworks.model.state import Request, State
from headworks.names import split_app, unit_of, without_app
from headworks.native.clocks import boot_id
from headworks.nodes.identity import edge_denied
from headworks.system.cluster.apps.app_registry import SEEN_S, AppRegistry, ThisNode, access_key
from headworks.system.cluster.apps.assignment import OwnAssignment
from headworks.system.cluster.apps.awaited_units import AwaitedUnits
from headworks.system.cluster.apps.cluster_status import ClusterStatus
from headworks.system.cluster.apps.cluster_tree import ProcessTree
from headworks.system.cluster.apps.leader import REPORTS, SHARES, Leader
from headworks.system.cluster.apps.release_fetch import ReleaseFetch
from headworks.system.cluster.apps.remote_clients import RemoteClients
from headworks.system.cluster.edge.edge_grants import EdgeGrants, release_access
from headworks.system.cluster.fleet.check_ins import CheckIns
from headworks.system.cluster.fleet.version_convergence import VersionConvergence
from headworks.system.cluster.leases.lease_host import ThisHost
from headworks.system.cluster.leases.unit_leases import UnitLeases
from headworks.system.cluster.members import update
from headworks.system.cluster.mirror import decode, encode

COMMIT_S = 60.0


LIST_S, POLL_INTERVAL_S = 2.0, 0.1
EVERYWHERE = "it runs on every node"


class ClusterApps:
    """This node's components and operations for cluster apps."""

    def __init__(
        self, node: ThisNode, started_at: float, store_units: Callable[[State, str], Awaitable[set[str]]]
    ) -> None:
        self._store_units = store_units
        self.name = node.name
        self.registry = AppRegistry(node.store)
        self.edges, self._node = EdgeGrants(node.members, self.registry), node
        self.fetch = ReleaseFetch(node, self.registry)
        self.share = OwnAssignment(node, self.fetch, self.registry)
        self.fetch.has_from_others = lambda app: app in self.share.apps() or self.share.orphans.can_adopt(app)
        self.awaited = AwaitedUnits(node, started_at)
        self.remote_clients = RemoteClients(node, self.registry)
        self.check_ins = CheckIns(node, self.registry, self.share.last_report)
        self.leader = Leader(node, self.registry, self.check_ins)
        self.status = ClusterStatus(node, self.registry)
        self._versions = VersionConvergence(node)
        self._tree = ProcessTree(node, self.registry, self.share.apps)
        host = ThisHost(node.controller, node.boot, self.share)
        self.leases = UnitLeases(UnitHolder(node.name, f"{boot_id()}:{node.home}"), node.store, host)
        self.share.with_moving, self.leases.on_moved = self._with_moving, self.share.request_reconcile
        self.share.stuck_with = lambda: self.leases.stuck_with
        self.leases.is_removed = self._is_removed
        self.registry.mirror.on_change.append(self.share.request_reconcile)
        self._store, self._members, self._controller = node.store, node.members, node.controller

    def work(self) -> list[Coroutine[Any, Any, None]]:
        """The coroutines that run while this node is a member."""
        return [
            self.registry.mirror.follow(),
            self.fetch.follow(),
            self.share.follow(),
            self.leases.follow(),
            self.awaited.follow(),
            self.remote_clients.follow(),
            *(() if self._node.edge else (self.leader.run(), self.status.follow(), self._tree.follow())),
            *(() if self._node.edge else (self._versions.follow(),)),
        ]

    def close(self) -> None:
        """Release resources when the node leaves the cluster or the process exits."""
        self.fetch.close()
        self._versions.jobs.close()

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Pass a local commit to the components."""
        self.share.on_commit(state, keys)
        self.fetch.on_commit(state, keys)
        self.leases.on_commit(state, keys)
        self.awaited.on_commit(state, keys)
        self.remote_clients.on_commit(state, keys)
        self._tree.on_commit(state, keys)

    def members_changed(self) -> None:
        """Notify the components that a node joined, left or changed its labels."""
        self.leader.members_changed()
        self.edges.members_changed()
        self.fetch.members_changed()
        self.status.changed.set()
        self._versions.jobs.changed.set()
        self.awaited.members_changed()

    def _with_moving(self, app: str, assignment: AppAssignment | None) -> AppAssignment | None:
        """Extend the assignment with tasks that are moving to another node and have not been handed over yet."""
        state = self._controller.state
        desired, deployment = assignment.units if assignment is not None else {}, state.deployments.get(app)
        units = state.spec.units if state.spec is not None else {}
        unassigned = [
            name for name, unit in units.items() if unit.app == app and unit.leased and unit.name not in desired
        ]
        kept = self.leases.keep_for_now(app, [name for name in unassigned if not self._is_removed(name)])
        if not kept or deployment is None:
            return assignment
        assignment = assignment or AppAssignment(
            deployment.current, {}, self.registry.apps.get(app, ClusterApp()).request
        )
        return replace(assignment, units={**assignment.units, **{without_app(name): None for name in kept}})

    def _is_removed(self, unit: str) -> bool:
        """Whether the unit was removed from its app, rather than moved to another node."""
        app, name = split_app(unit)
        if (current := self.registry.apps.get(app)) is None:
            return False  # the app's state has not been read yet
        release = self.registry.releases.get(app, {}).get(current.goal)
        return not current.goal or (release is not None and name not in release.units)

    # --- API operations

    def nodes(self) -> list[str]:
        """The names of all nodes."""
        return sorted(self._members.seen)

    def is_up(self, node: str) -> bool:
        """Whether a node is sending heartbeats."""
        return self._members.is_up(node)

    async def shares(self) -> Mapping[str, NodeAssignment]:
        """The leader's assignments by node; empty while the cluster store is unavailable."""
        return {node: assignment for node, (assignment, _) in (await self.stored_assignments()).items()}

    async def stored_assignments(self) -> Mapping[str, tuple[NodeAssignment, int]]:
        """The assignments with their revisions, which nodes report once they have applied them."""
        return await self._listed(SHARES, NodeAssignment)

    async def reports(self) -> Mapping[str, NodeReport]:
        """The latest report of each node; empty while the cluster store is unavailable."""
        return {node: report for node, (report, _) in (await self._listed(REPORTS, NodeReport)).items()}

    async def _listed[Value](self, prefix: str, kind: type[Value]) -> Mapping[str, tuple[Value, int]]:
        if not self._members.cut_off_at:
            with suppress(Error, TimeoutError):
                async with asyncio.timeout(LIST_S):
                    entries = (await self._store.list(prefix)).entries
                return {name_in(entry.key): (decode(entry.value, kind), entry.mod_rev) for entry in entries}
        return {}

    @property
    def trouble(self) -> str:
        """Why the cluster store is unavailable; empty if it is available."""
        return self._members.trouble if self._members.cut_off_at else ""

    async def has_store(self, wait_s: float) -> bool:
        """Wait up to `wait_s` for the cluster store, and return whether it is available."""
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while self.trouble:
                    await asyncio.sleep(POLL_INTERVAL_S)
        return not self.trouble

    def reason(self, app: str, instance: str, node: str) -> str:
        """Why an instance stays on a drained node; empty if it can move."""
        state, unit = self.registry.apps.get(app, ClusterApp()), unit_of(instance)
        release = self.registry.releases.get(app, {}).get(state.current)
        placed = release.units.get(unit) if release is not None else None
        if placed is not None and placed.node is not None and placed.node.every:
            return EVERYWHERE
        return state.reasons.get(instance, "")

    async def drain(self, node: str, *, draining: bool) -> None:
        """Start or stop draining a node."""
        await update(self._store, node, lambda member: replace(member, draining=draining))
        await self._members.until(lambda seen: node not in seen or seen[node].member.draining == draining, SEEN_S)

    def has(self, app: str) -> bool:
        """Whether this is a cluster app. False if this node has a local app with the same name."""
        return app in self.share.apps() or (self.registry.is_shared(app) and not self.has_local_app(app))

    def had(self, app: str) -> bool:
        """Whether this is a removed cluster app, whose releases can be reactivated."""
        return app in self.registry.releases and app not in self._controller.state.deployments

    def has_local_app(self, app: str) -> bool:
        """Whether this node has a local app with this name."""
        if self.registry.is_shared(app) and self.share.orphans.can_adopt(app):
            return False
        return app in self._controller.state.deployments and app not in self.share.apps()

    def concerns(self, release: Release) -> bool:
        """Whether a release goes to the cluster: one of its units sets `node:`, or the app is already a cluster app."""
        app, has_choice = release.app, any(unit.node is not None for unit in release.spec.units.values())
        is_orphan = app in self.share.orphans.assignments
        if has_choice and self.registry.is_shared(app) and self.has_local_app(app) and not is_orphan:
            hint = (
                f"remove the local app with `hw app rm {app}`; run `hw app ls` on another node to see the cluster app"
            )
            text = f"cannot deploy {app} to the cluster: this node has a local app with the same name"
            raise Conflict(text, hint=hint, code="two_apps")
        return self.has(app) or (has_choice and len(self._members.seen) > 1)

    async def deploy(self, release: Release, by: str) -> tuple[int, Wanted]:
        """Deploy a locally built release to the cluster. Returns its number and the request."""
        app, state, registry = release.app, self._controller.state, self.registry
        if self._node.edge:
            raise edge_denied(self.name, f"deploy {app} to the cluster")
        if problem := next(problems(release), ""):
            raise Refused(f"cannot deploy {app} {release.name} to the cluster: {problem}", code="bad_release")
        await self._protect_store(app, "deploy", {unit.name for unit in release.spec.units.values()})
        new, known, deployment = {}, registry.releases.get(app, {}), state.deployments.get(app)
        old = release_of(state, app, deployment.current) if deployment is not None else None
        if old is not None and not registry.is_shared(app) and app not in self.share.orphans.assignments:
            new[old.number] = self._shared(old, alone=True)
        same = [
            number for number, other in known.items() if (other.name, other.digest) == (release.name, release.digest)
        ]
        reserved = await self.share.orphans.highest_number(app)
        same = [number for number in same if not known[number].alone and number > reserved]
        if FROM_CHECKOUT in release.source:  # a return to earlier files must record its own commit
            same = [number for number in same if number == registry.apps.get(app, ClusterApp()).current]
        used = max((other.number for other in releases_of(state, app)), default=0)
        number = same[-1] if same else registry.new_number(app, max(used, reserved))
        await self._prepared(release, number)
        if not same:
            new[number] = self._shared(release)
        await registry.publish(app, {number: other for number, other in new.items() if number not in known})
        access = await asyncio.to_thread(release_access, self._node.home, release)
        await self._store.put(access_key(app, number), encode(access))
        return number, await self._request_release(app, number, by, before=max(new.keys() - {number}, default=0))

    def check_storage(self, app: str, target: Release | ClusterRelease) -> None:
        """Refuse a release that would start a unit on another node than its volume or data directory."""
        state, known = self._controller.state, self.registry.releases.get(app, {})
        if app in self.registry.apps and not self.has_local_app(app):
            shared = self.registry.apps[app]
            numbers = (*cluster_history(shared, known).active, shared.goal)
            history = [known[number] for number in numbers if number in known]
        elif app in self.share.orphans.assignments:
            return  # the placement of a lost cluster is unknown
        else:
            local = filter(None, (release_of(state, app, number) for number in local_history(state, app).active))
            history = [self._shared(release, alone=True) for release in local]
        if not any(unit.storage for release in history for unit in release.units.values()):
            return
        if isinstance(target, Release):
            is_local, identity = not self.concerns(target), (target.name, target.digest)
            same = [old for old in known.values() if (old.name, old.digest) == identity and not old.alone]
            target = same[-1] if same and not is_local else self._shared(target, alone=is_local)
        if moves := "; ".join(dict.fromkeys(storage_moves(history, target))):
            hint = (
                f"keep the previous `node:`, or run `hw app stop {app}`, copy the data to the new node, repeat this "
                f"command with --allow-move, and run `hw app start {app}`"
            )
            raise Conflict(f"cannot change {app} to {target.name}: {moves}", hint=hint, code="moves_storage")

    async def _prepared(self, release: Release, number: int) -> None:
        event = ReleasePrepared(replace(release, number=number))
        await self._controller.ask(event, lambda state: release_of(state, release.app, number) is not None, COMMIT_S)

    def _shared(self, release: Release, *, alone: bool = False) -> ClusterRelease:
        known = self.registry.releases.get(release.app, {}) if self.registry.is_shared(release.app) else {}
        homes = [other.home for _, other in sorted(known.items()) if other.home in self._members.seen]
        home = homes[-1] if homes else self.name
        order = migrations(release.spec.units)
        units = {unit.name: PlacedUnit.of(unit, order.get(name)) for name, unit in release.spec.units.items()}
        return ClusterRelease(
            release.name, release.digest, home, units, release.source, release.by, release.at, alone,
            release.installation or None,
        )  # fmt: skip

    async def hold(self, app: str, by: str, *, held: bool) -> Request:
        """Stop or start all units of an app on all nodes."""
        if held:
            await self._protect_store(app, "stop")
        hold = Hold(f"r-{secrets.token_hex(5)}", held, by, self._controller.now().wall)
        await self.registry.hold(app, hold)
        return Request(hold.request, "hold" if held else "unhold", (), by, hold.at)

    async def want(self, app: str, number: int, by: str, *, is_back: bool = False) -> Wanted:
        """Request a release by number. Number 0 removes the app."""
        release = self.registry.releases.get(app, {}).get(number)
        await self._protect_store(app, "change" if number else "remove", release.units if release is not None else ())
        return await self._request_release(app, number, by, is_back=is_back)

    async def _protect_store(self, app: str, verb: str, remaining: Collection[str] = ()) -> None:
        """Refuse a change after which none of the app's units that serve the cluster store would remain."""
        current = self.registry.releases.get(app, {}).get(self.registry.apps.get(app, ClusterApp()).current)
        if current is not None and current.units.keys() <= set(remaining):
            return
        serving = await self._store_units(self._controller.state, app)
        if serving and serving.isdisjoint(remaining):
            unit = f"{app}/{min(serving)}"
            raise Conflict(
                f"cannot {verb} {app}: this would stop {unit}, which serves the cluster store",
                hint=f"move the store first (`hw store move ADDRESS`), or use `hw stop {unit}` for maintenance",
                code="serves_store",
            )

    async def _request_release(
        self, app: str, number: int, by: str, *, is_back: bool = False, before: int = 0
    ) -> Wanted:
        now = self._controller.now()
        desired = Wanted(f"r-{secrets.token_hex(5)}", number, by, now.wall, is_back, before=before)
        await self.registry.want(app, desired)
        return desired


def problems(release: Release) -> Iterator[str]:
    """The reasons why a release cannot be deployed to the cluster."""
    units = release.spec.units
    for name, unit in units.items():
        short, others = without_app(name), {dependency for dependency in needs(unit) if dependency in units}
        for other in sorted(
            dependency for dependency in others if not same_placement(unit.node, units[dependency].node)
        ):
            if reason := _colocation_reason(unit, units[other]):
                yield f"{short} {reason}"
        if not may_move(unit.node):
            continue
        for trigger in unit.triggers if unit.kind == "task" else ():
            if reason := _node_affinity_reason(unit, trigger):
                yield f"{short} can run on several nodes, but {reason}; set `node:` to a single node"
        bound = {other for binding in unit.bindings for other in binding.dependencies}  # dropped on other nodes
        if outside := next((other for other in needs(unit) if other not in units and other not in bound), ""):
            yield f"{short} can run on several nodes, but depends on {outside}, which is not part of the app"


def _colocation_reason(unit: UnitSpec, other: UnitSpec) -> str:
    """Why a unit must run on the same node as its dependency; empty if it need not."""
    if other.full_name not in _started_by(unit):
        return ""
    if other.node is not None and other.node.every:
        return f"starts after {other.name}, which runs on every node; set `node: every` on both"
    if unit.kind == "task" and may_move(unit.node) and not needs_lease(unit):
        return (
            f"starts after {other.name} and would run again after moving to another node; set `concurrency:` to "
            "prevent this"
        )
    return ""


def _node_affinity_reason(unit: UnitSpec, trigger: Trigger) -> str:
    """Why this trigger ties a task to one node; empty if it does not."""
    if isinstance(trigger, File):
        return f"the files in {trigger.folder} are local to one machine"
    if isinstance(trigger, StoreChange):
        return f"the keys under {trigger.prefix} are local to each node"
    if isinstance(trigger, Data) and trigger.topic == EVENTS_TOPIC:
        return f"topic {trigger.topic} is local to each node"
    if isinstance(trigger, Cron | Every | Data) and not needs_lease(unit):
        return "its trigger would fire on each of them unless `concurrency:` is set"
    return ""


def _started_by(unit: UnitSpec) -> set[str]:
    return {name for trigger in unit.triggers if isinstance(trigger, After) for name in trigger.units}
