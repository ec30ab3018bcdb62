"""Starts `cluster_topics.py` once the home is a cluster member. A standalone platform never imports it."""

import asyncio
from contextlib import suppress
from pathlib import Path

from headworks.errors import Error
from headworks.home import Layout
from headworks.model.keys import PLATFORM_KEY
from headworks.model.state import State
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.membership import Nodes
from headworks.system.loop.tasks import start_task
from headworks.system.processes.broker import Broker
lazy from headworks.system.cluster.topics.cluster_topics import ClusterTopics


class NodeTopics:
    """Owns the `ClusterTopics`. `shared` is None until this home is a cluster member."""

    def __init__(self, home: str, nodes: Nodes, broker: Broker, boot: BootConnection) -> None:
        self.shared: ClusterTopics | None = None
        self._parts = home, nodes, broker, boot
        self._task: asyncio.Task[None] | None = None
        nodes.on_changed = self._changed

    async def start(self) -> None:
        """Determine the topic location before the first unit starts."""
        if any(Path(self._parts[0], name).exists() for name in (Layout.NODE_IDENTITY, Layout.NODE_TOPICS)):
            with suppress(Error, OSError):  # a full disk; retried later
                await self._changed().update()

    def _changed(self) -> ClusterTopics:
        if self.shared is None:
            self.shared = self._parts[2].others = ClusterTopics(*self._parts)
            self._task = start_task(self.shared.follow())
        self.shared.changed()
        return self.shared

    def on_commit(self, _: State, keys: set[str]) -> None:
        """Re-evaluate the need for topics after a configuration change."""
        if PLATFORM_KEY in keys and self.shared is not None:
            self.shared.changed()

    def close(self) -> None:
        """Stop as this process exits. The link keeps running."""
        if self._task is not None:
            self._task.cancel()
