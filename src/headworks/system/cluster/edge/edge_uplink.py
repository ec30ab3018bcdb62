"""An edge node's connection to the cluster store, through any server.

Servers relay the store wherever it is, so an edge node needs neither its address nor its password, and does not follow
migrations. The servers come from the member list, which `members.py` watches and saves.

Used by `store/cluster_store.py`.
"""

import asyncio
import random
from collections.abc import Callable

from headworks.errors import Denied
from headworks.nodes.calls import connect
from headworks.nodes.identity import Peer
from headworks.store.link import Connection
from headworks.store.remote import Remote
from headworks.store.replaceable import Replaceable
from headworks.system.cluster.peers import Membership


class EdgeUplink:
    """Chooses the server for each new connection. `on_removed` is called once this node is no longer a member."""

    def __init__(self, nodes: Membership, on_removed: Callable[[], None]) -> None:
        self._nodes, self._on_removed = nodes, on_removed
        self._attempt = random.getrandbits(16)  # spreads a fleet over the servers
        self._rejected_by: set[str] = set()

    async def run(self, engine: Replaceable) -> None:
        """Serve the requests of `engine`. Runs until it is cancelled."""
        remote = Remote(self._connect, slow_link=True)
        engine.use(remote)
        try:
            await asyncio.Event().wait()
        finally:
            await remote.close()

    def _servers(self) -> list[Peer]:
        """The known servers, including the address from the join token or from `hw node address --first`."""
        identity, members = self._nodes.identity, self._nodes.members
        assert identity is not None and members is not None
        servers = set(members.servers())
        if not servers or identity.first_node in members.seen:
            servers.add(identity.first_peer)
        return sorted(servers)

    async def _connect(self) -> Connection:
        """Connect to the next server, round-robin."""
        assert self._nodes.identity is not None
        self._attempt += 1
        servers = self._servers()
        server = servers[self._attempt % len(servers)]
        try:
            connection = await connect(self._nodes.identity, server)
        except Denied:  # a single server may have an outdated member list
            self._rejected_by.add(server.name)
            if 2 * len(self._rejected_by) > len({peer.name for peer in servers}):
                self._on_removed()
            raise
        self._rejected_by.clear()
        return connection
