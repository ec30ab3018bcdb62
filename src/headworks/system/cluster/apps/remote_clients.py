"""Bindings across nodes: accounts on the service's node, and routes on the client's.

Read next: `core/cluster/remote_bindings.py`.
"""

import asyncio

from msgspec.structs import replace

from headworks.core.cluster.remote_bindings import required_clients
from headworks.foundation.procfs import tcp_sockets
from headworks.host.port_owners import LISTENING
from headworks.model.cluster.remote_dependencies import OtherInstance
from headworks.model.events import RemoteClientsSeen
from headworks.model.keys import PLATFORM_KEY, names_in
from headworks.model.recipes.bindings import remote_clients
from headworks.model.recipes.provisions import Client
from headworks.model.state import State
from headworks.system.cluster.apps.app_registry import AppRegistry, ThisNode
from headworks.system.loop.tasks import repeat

Reports = dict[str, tuple[OtherInstance, ...]]


class RemoteClients:
    """Keeps the accounts in step with the cluster apps. They stay in force while the store is unavailable."""

    def __init__(self, node: ThisNode, registry: AppRegistry) -> None:
        self._node, self._registry = node, registry
        self._changed = asyncio.Event()
        registry.mirror.on_change.append(self._changed.set)

    def on_commit(self, _: State, keys: set[str]) -> None:
        """Compare again after a change of the configuration or the releases."""
        if PLATFORM_KEY in keys or names_in(keys, "releases"):
            self._changed.set()

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        await repeat(self._reconcile, self._changed)

    def required(self) -> tuple[Client, ...] | None:
        """The clients that the cluster apps need, or None until the store has been read."""
        node, registry = self._node, self._registry
        if registry.mirror.place is None:
            return None
        return required_clients(node.controller.state, node.name, registry.apps, registry.releases)

    async def _reconcile(self) -> None:
        spec, clients = self._node.controller.state.spec, self.required()
        if spec is not None and clients is not None and set(clients) != set(remote_clients(spec.units)):
            self._node.controller.report(RemoteClientsSeen(clients))


async def routed_grants(reports: Reports, needed: set[str]) -> tuple[Reports, bool]:
    """Drop the grants that this node does not need, and hold back those whose ports it does not listen on yet.

    Also returns whether any grant is held back.
    """
    routed = {name: entries for name, entries in reports.items() if name in needed or not entries[0].ports}
    if not needed:
        return routed, False
    listening = {sock.port for sock in await asyncio.to_thread(tcp_sockets) if sock.state == LISTENING}
    reason = ", whose port is not published to this node yet (both nodes need `hw install-nginx`)"
    grants = needed & routed.keys()
    for name in grants:
        routed[name] = tuple(
            replace(grant, holds=(), why=reason) if grant.holds and not listening.issuperset(grant.ports) else grant
            for grant in routed[name]
        )
    return routed, any(routed[name] != reports[name] for name in grants)
