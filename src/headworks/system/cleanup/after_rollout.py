"""Follows up on finished rollouts: raises an alert for a failed one, and deletes the releases that exceed `keep:`.

Both are derived from the stored state on every node, so neither depends on the client that started the deployment.
"""

import asyncio
import time
from collections.abc import Iterator

from headworks.core.releases import release_alerts
from headworks.host.process_log import log
from headworks.model.events import HistoryEvent
from headworks.model.health.conditions import Condition
from headworks.model.keys import names_in
from headworks.model.releases.releases import OF_FILES
from headworks.model.state import State
from headworks.system.cleanup.release_retention import ReleaseRetention
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import repeat

RECHECK_S = 600.0  # a run or a build that used an old release may have ended


class AfterRollout:
    """The background task of the system process."""

    def __init__(self, context: SystemContext) -> None:
        self._controller, self._nodes = context.controller, context.nodes
        self._retention = ReleaseRetention(context)
        self._changed = asyncio.Event()
        self._controller.on_commit.append(self._on_commit)

    async def follow(self) -> None:
        """Run until cancelled. Start it after `Nodes.start`, or cluster apps count as single-node apps."""
        await self._controller.first_turn_done.wait()
        await repeat(self._turn, self._changed)

    def _on_commit(self, _: State, keys: set[str]) -> None:
        if names_in(keys, "releases", "upgrade"):
            self._changed.set()

    async def _turn(self) -> float | None:
        cluster, state = self._nodes.apps, self._controller.state
        if cluster is not None and self._changed.set not in cluster.registry.mirror.on_change:
            cluster.registry.mirror.on_change.append(self._changed.set)
        apps = sorted({release.app for release in state.releases.values()} - {OF_FILES})
        self._controller.conditions.set("deployments", self._faults(state, apps))
        for app in apps:
            deployment = self._controller.state.deployments.get(app)
            if deployment is None or deployment.rollout is None:
                await self._prune(app)
        return RECHECK_S if apps else None

    def _faults(self, state: State, apps: list[str]) -> Iterator[Condition]:
        cluster, now = self._nodes.apps, self._controller.now().wall
        yield from release_alerts.paused_faults(state)
        yield from release_alerts.first_run_faults(state)
        for app in apps:
            if cluster is None or not (cluster.has(app) or cluster.had(app)):
                yield from release_alerts.local_faults(state, app, now)
            elif (shared := cluster.registry.apps.get(app)) is not None:
                yield from release_alerts.cluster_faults(app, shared, cluster.registry.releases.get(app, {}), now)

    async def _prune(self, app: str) -> None:
        try:
            async with self._controller.applying:  # a rollback must not select a directory that is being deleted
                removed = await asyncio.to_thread(self._retention.prune, app)
        except OSError as error:
            log(f"cannot delete old releases of {app}: {error}")
            return
        if removed:
            if self._nodes.apps is not None:
                self._nodes.apps.fetch.rescan()
            text = f"deleted old releases of {app}: {', '.join(removed)}"
            self._controller.report(HistoryEvent("ReleasesPruned", app, time.time(), text, {"removed": removed}))
