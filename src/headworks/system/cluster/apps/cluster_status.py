"""Cluster status: watches the assignments and reports of all nodes, and reports their differences as faults.

Every node does this, not only the leader, so that alerts work on whichever node sends them, and without a leader.
The comparison is in `core/cluster/convergence.py`.
"""

import asyncio
import time

from headworks.core.cluster import convergence
from headworks.core.cluster.view import Cluster
from headworks.model.cluster.assignments import NodeAssignment, NodeReport
from headworks.model.cluster.placement import Node
from headworks.system.cluster.apps.app_registry import AppRegistry, ThisNode
from headworks.system.cluster.apps.leader import REPORTS, SHARES
from headworks.system.cluster.mirror import Mirror, decode
from headworks.system.loop.tasks import repeat

COMPONENT = "cluster"
RECHECK_S = 5.0  # while there are faults: losing the store causes no notification
IDLE_FACTOR = 10  # pause after each comparison, as a multiple of its CPU time


class ClusterStatus:
    """This node's view of the desired and the actual state of all cluster apps."""

    def __init__(self, node: ThisNode, registry: AppRegistry) -> None:
        self._members, self._faults, self._registry = node.members, node.controller.conditions, registry
        self._assignments = Mirror(node.store, SHARES, lambda _, data: decode(data, NodeAssignment))
        self._reports = Mirror(node.store, REPORTS, lambda _, data: decode(data, NodeReport))
        self.changed = asyncio.Event()
        for mirror in (self._assignments, self._reports, registry.mirror):
            mirror.on_change.append(self.changed.set)

    def cluster(self) -> Cluster | None:
        """The last known state; None until it has been read from the cluster store."""
        if any(mirror.place is None for mirror in (self._assignments, self._reports, self._registry.mirror)):
            return None
        nodes = {
            name: Node(
                name,
                seen.member.labels,
                draining=seen.member.draining,
                edge=seen.member.edge,
                gone_at=None if seen.alive else 0.0,
                capabilities=frozenset(self._reports.values.get(name, NodeReport()).capabilities),
            )
            for name, seen in self._members.seen.items()
        }
        return Cluster(
            nodes,
            self._registry.apps,
            releases=self._registry.releases,
            shares={key.partition("/")[0]: assignment for key, assignment in self._assignments.values.items()},
            reports=dict(self._reports.values),
        )

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        try:
            await asyncio.gather(
                self._assignments.follow(), self._reports.follow(), repeat(self._compare, self.changed)
            )
        finally:
            self._faults.set(COMPONENT, [])

    async def _compare(self) -> float | None:
        started_at, cluster = time.thread_time(), self.cluster()
        faults = list(convergence.faults(cluster)) if cluster is not None else []
        self._faults.set(COMPONENT, faults, stale=bool(self._members.trouble))
        await asyncio.sleep(IDLE_FACTOR * (time.thread_time() - started_at))
        return RECHECK_S if faults else None
