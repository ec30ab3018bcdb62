"""Decides whether a run that needs a lease may start, even before it is known whether this home is a node.

`effects.py` requests permits, and `system/cluster/leases/unit_leases.py` grants them.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable

from headworks.errors import Unavailable
from headworks.model.cluster.leases import StartPermit
from headworks.model.events import LeaseLost, StartWithheld
from headworks.names import instance_of, unit_of
from headworks.system.loop.controller import Controller
lazy from headworks.system.cluster.apps.cluster_apps import ClusterApps

NO_NODE = "this node is no longer in the cluster"


class LeasedStarts:
    """Starts runs that need a lease, serialized per instance.

    After a reconnect to boot, a start is requested again, possibly while the first request still waits for the cluster
    store. Both must reach the same outcome. A start that was requeued has become another run, and must not proceed. A
    run that boot has started must not be requeued, even if the response was lost and the lease has expired, or its
    scheduled time would run twice.

    `has_begun` asks boot whether it has a run, and raises `Unavailable` while disconnected.
    """

    def __init__(
        self, permit: Callable[[str], Awaitable[StartPermit]], has_begun: Callable[[str], Awaitable[bool]]
    ) -> None:
        self._permit, self._has_begun = permit, has_begun
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)  # by instance
        self._requeued: dict[str, str] = {}  # by instance: its last requeued run
        self._permitted: dict[str, str] = {}  # by instance: its last run that may have reached boot

    async def start(self, run: str, begin: Callable[[StartPermit], Awaitable[None]]) -> None:
        """Call `begin` if the run may start."""
        instance = instance_of(run)
        async with self._locks[instance]:
            if self._requeued.get(instance) == run:
                return
            if self._permitted.get(instance) == run and await self._has_begun(run):
                return  # boot's events inform the loop
            try:
                permit = await self._permit(run)
            except Unavailable:
                self.put_back(run)
                return
            self._permitted[instance] = run
            await begin(permit)

    def put_back(self, run: str) -> None:
        """Record that a run was withheld, so that a repeated request does not start it."""
        self._requeued[instance_of(run)] = run


class StartPermits:
    """Obtains permits from this node's leases, if the home is in a cluster."""

    def __init__(self, apps: Callable[[], ClusterApps | None], controller: Controller) -> None:
        self.nodes_are_known = asyncio.Event()
        self._apps, self._controller = apps, controller
        controller.effects.permit = self.permit

    async def permit(self, run: str) -> StartPermit:
        """Wait until a run may start. Raises Unavailable if it may not, in which case the start is requeued."""
        await self.nodes_are_known.wait()
        if (apps := self._apps()) is None:
            self._controller.report(LeaseLost(unit_of(run), NO_NODE), StartWithheld(run, NO_NODE))
            raise Unavailable(f"cannot start {run}: {NO_NODE}")
        return await apps.leases.permit(run)
