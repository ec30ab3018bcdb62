"""Orphaned apps: apps that this node received from a cluster that it has left.

An orphan keeps running. A new cluster adopts it with its first successful deployment of that app. If the deployment
fails, the node returns to its former assignment instead of removing the app.

    /orphan/NODE    the highest release number of each orphan, so that the new cluster continues the numbering

Used by `assignment.py` and `cluster_apps.py`.
"""

import time
from collections.abc import Set

from msgspec.structs import replace

from headworks.core.cluster.apply_assignment import full_release
from headworks.core.cluster.placement import needs_lease
from headworks.core.releases.deployed_apps import release_of, releases_of
from headworks.errors import Corrupt
from headworks.host.process_log import log
from headworks.model.cluster.assignments import AppAssignment, ClusterApp, NodeAssignment
from headworks.model.state import State
from headworks.nodes import former_membership
from headworks.system.cluster.apps.app_registry import AppRegistry, ThisNode
from headworks.system.cluster.apps.leader import SHARES, assignment_key
from headworks.system.cluster.mirror import decode, encode

ORPHANS = "/orphan"
ASSIGNMENT_S = 10.0  # for the leader to assign instances to a node that has just joined


def running_assignment(state: State, app: str) -> AppAssignment | None:
    """The release and the instances that this node runs of an app."""
    deployment = state.deployments.get(app)
    release = release_of(state, app, deployment.current) if deployment is not None else None
    if release is None:
        return None
    units = {unit.name: unit.here for name, unit in release.spec.units.items() if name not in release.elsewhere}
    return AppAssignment(release.number, units, is_back=True)


class OrphanedApps:
    """The orphans of this node. `assignments` holds the state to restore if an adoption fails."""

    def __init__(self, node: ThisNode, registry: AppRegistry) -> None:
        self._node, self._registry = node, registry
        self.yielded: dict[str, set[str]] = {}  # leased units that other nodes are waiting to start, by app
        self._published: dict[str, int] = {}
        self._unassigned_since: dict[str, float] = {}
        try:
            self.assignments = former_membership.load(node.home).orphans
        except Corrupt as error:
            log(error.message)
            self.assignments = {}

    def can_adopt(self, app: str) -> bool:
        """Whether the app is an orphan, and the cluster's release number does not identify other files here."""
        number = self._registry.apps.get(app, ClusterApp()).goal
        shared = self._registry.releases.get(app, {}).get(number)
        local = release_of(self._node.controller.state, app, number)
        return app in self.assignments and (shared is None or local is None or shared.digest == local.digest)

    def track_local_changes(self, managed: Set[str]) -> None:
        """Record local deployments and removals of the orphans that the cluster does not manage yet."""
        state = self._node.controller.state
        current = {
            app: former if app in managed else running_assignment(state, app)
            for app, former in self.assignments.items()
        }
        self._save({app: assignment for app, assignment in current.items() if assignment is not None})

    def in_adoption(self) -> set[str]:
        """The orphans that the cluster is deploying or has deployed."""
        return {app for app in self.assignments if self._registry.is_shared(app) and self.can_adopt(app)}

    async def update_yielded(self, assigned: Set[str]) -> None:
        """Find the leases that unassigned orphans must give up: the deployment would wait for them forever."""
        if self._node.members.cut_off_at:
            return
        apps, state = self.in_adoption() - assigned, self._node.controller.state
        entries = (await self._node.store.list(SHARES)).entries if apps else ()
        assignments = [
            decode(entry.value, NodeAssignment) for entry in entries if entry.key != assignment_key(self._node.name)
        ]
        self.yielded = {}
        for app in apps:
            former = self.assignments[app]
            release = release_of(state, app, former.release)
            leased = {unit.name for unit in full_release(release).values() if needs_lease(unit)} if release else set()
            elsewhere = {
                unit for assignment in assignments if app in assignment.apps for unit in assignment.apps[app].units
            }
            if units := leased & elsewhere & former.units.keys():
                self.yielded[app] = units

    def adopted(self) -> set[str]:
        """The orphans that the cluster has deployed successfully."""
        apps = self._registry.apps
        deployed = (app for app in self.assignments if app in apps and apps[app].current and not apps[app].rollout)
        return set(filter(self.can_adopt, deployed))

    def superseded(self, assigned: Set[str]) -> set[str]:
        """The adopted orphans that run on other nodes only, and must stop here."""
        now, unassigned = time.monotonic(), set() if self._node.members.cut_off_at else self.adopted() - assigned
        self._unassigned_since = {app: self._unassigned_since.get(app, now) for app in unassigned}
        return {app for app, since in self._unassigned_since.items() if now >= since + ASSIGNMENT_S}

    def forget(self, apps: Set[str]) -> None:
        """Treat these as ordinary apps of the cluster."""
        self._save({app: assignment for app, assignment in self.assignments.items() if app not in apps})

    def _save(self, assignments: dict[str, AppAssignment]) -> None:
        if assignments != self.assignments:
            home = self._node.home
            former_membership.save(home, replace(former_membership.load(home), orphans=assignments))
            self.assignments = assignments

    async def publish(self) -> None:
        """Write the release numbers in use to the cluster store."""
        state = self._node.controller.state
        numbers = {app: release.number for app in self.assignments for release in releases_of(state, app)[-1:]}
        if numbers != self._published:
            await self._node.store.put(f"{ORPHANS}/{self._node.name}", encode(numbers))
            self._published = numbers

    async def highest_number(self, app: str) -> int:
        """The highest release number of this app among the orphans of all nodes; 0 if there is none."""
        keys = {f"{ORPHANS}/{name}" for name in self._node.members.seen}
        entries = (entry for entry in (await self._node.store.list(ORPHANS)).entries if entry.key in keys)
        return max((decode(entry.value, dict[str, int]).get(app, 0) for entry in entries), default=0)
