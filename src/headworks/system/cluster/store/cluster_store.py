"""The cluster store: connects to it, and follows it when it moves.

By default, the first node hosts it under `/shared` in its local store and serves it at `/v1/nodes/store`. It can also
be on a database server. Unit state is in each node's local store, so a disconnected node keeps working.

The store can be migrated (`store_move.py`). A node that missed a migration learns the new location from the old store,
or by polling other nodes while it is disconnected.
"""

import asyncio
import itertools
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

import msgspec
from msgspec.structs import replace

from headworks.errors import Corrupt, Denied, Error, from_dict
from headworks.foundation import files
from headworks.foundation.durations import span
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.specs import Publish
from headworks.nodes.calls import STORE_PATH, connect
from headworks.nodes.identity import Identity, Peer
from headworks.store import Store, open_cluster
from headworks.store.engine import Engine
from headworks.store.follower import StoreFollower
from headworks.store.movable import Movable
from headworks.store.move import reinitialize
from headworks.store.move_state import StoreEndpoint, state_of
from headworks.store.prefixed import PrefixedEngine
from headworks.system.cluster.peers import Membership, Peers, Question
from headworks.system.cluster.store.store_location import (
    StoreLocation,
    StoreNotice,
    StoreSecret,
    newest,
    read_store_location,
    referenced_secrets,
    save_store_location,
    with_texts,
)
from headworks.system.loop.tasks import start_task
lazy from headworks.migrations.specs import current_address
lazy from headworks.store.remote import Remote
lazy from headworks.system.cluster.edge.edge_uplink import EdgeUplink

LOCAL_PREFIX = "/shared"  # the prefix in the hosting node's local store
SERVER = "/headworks"  # the prefix on a server, followed by the platform name
PEER_POLL_S = 10.0
DOWN_PEER_POLL_TURNS = 6
REQUEST_TIMEOUT_S = 5.0
CONFIG_RETRY_S = 30.0


class _Nodes(Membership, Protocol):
    @property
    def peers(self) -> Peers: ...
    def refused(self) -> None: ...
    def configured_store(self) -> str: ...
    async def follow_file(self, configured: str) -> None: ...
    def on_store_switched(self, keeper: Peer, new_place: str) -> None: ...


class ClusterStore:
    """The connection to the cluster store. `store` remains valid across migrations."""

    def __init__(self, home: str, local_store: Store, nodes: _Nodes, first_node: str) -> None:
        self.home, self.own, self._nodes = Path(home), local_store, nodes
        self.known = _read(self.home, first_node)
        self.follower = StoreFollower(self.known.place, self.open_at)
        self.follower.store_id = self.known.store_id
        self.follower.on_arrival = self._on_switched
        self.store = Store(self.follower.engine)
        self.on_kept: Callable[[], None] = lambda: None  # called when `known` changes
        self.published: Callable[[], dict[str, Publish] | None] = lambda: None  # this node's ready services
        self.on_published: Callable[[str, dict[str, Publish]], None] = lambda node, services: None  # another node's
        self.moving = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []
        self.file_changed = asyncio.Event()  # set when a new configuration is applied
        self._served = Movable(PrefixedEngine(local_store.engine, LOCAL_PREFIX))

    @property
    def identity(self) -> Identity:
        """This node's identity."""
        assert self._nodes.identity is not None
        return self._nodes.identity

    @property
    def place(self) -> StoreEndpoint:
        """The last known location of the store."""
        return self.follower.place

    @property
    def answers(self) -> bool:
        """Whether this node can use the store."""
        members = self._nodes.members
        return self.follower.error is None and members is not None and not members.cut_off_at

    def trouble(self) -> str:
        """Describe a store outage and its effects; empty if the store is available."""
        members = self._nodes.members
        reason = self.follower.error.message if self.follower.error is not None else members.trouble if members else ""
        if not reason or members is None or not members.cut_off_at:
            return ""
        for_s = span(time.time() - members.cut_off_at)
        waits = "units keep running, but failover and cluster deployments are suspended"
        return f"the cluster store ({self.place}) has been unavailable for {for_s}; {waits} ({reason})"

    def live_peers(self) -> list[str]:
        """The other servers that appear to be up."""
        members = self._nodes.members
        return [
            name
            for name in self._nodes.peers.names
            if members is not None and members.is_up(name) and not members.is_edge(name)
        ]

    def start(self) -> None:
        """Start the background tasks that connect to the store."""
        if self.identity.edge:
            self._tasks = [start_task(EdgeUplink(self._nodes, self._nodes.refused).run(self.follower.engine))]
            return
        self._tasks = [
            start_task(coroutine) for coroutine in (self.follower.run(), self._poll_peers(), self._follow_file())
        ]

    async def close(self) -> None:
        """Disconnect when the node leaves the cluster or the process exits."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self.store.close()

    # --- opening

    async def open_at(self, endpoint: StoreEndpoint) -> Engine:
        """Open the store at `endpoint`. The engine connects and reconnects automatically."""
        if not endpoint.address:
            return (
                Movable(PrefixedEngine(self.own.engine, LOCAL_PREFIX))
                if endpoint.node == self.identity.name
                else self._remote(endpoint)
            )
        return Movable(await self.open_server(endpoint.address, self.known.secrets))

    async def open_server(self, address: str, secrets: dict[str, StoreSecret]) -> Engine:
        """Open the engine on a server. Local passwords take precedence if this node's platform.yaml configures that
        server; otherwise those from other nodes do.
        """

        def known() -> dict[str, StoreSecret]:
            local_secrets, others = referenced_secrets(self.home, address), newest(secrets, self.known.secrets)
            is_configured_here = current_address(self.known.file) == current_address(address)
            return {**others, **local_secrets} if is_configured_here else {**local_secrets, **others}

        return await open_server(self.identity.platform, address, known)

    def _remote(self, endpoint: StoreEndpoint) -> Engine:
        async def connected() -> Any:
            try:
                return await connect(self.identity, self.keeper(endpoint.node))
            except Denied:
                self._nodes.refused()
                raise

        return Remote(connected)

    def keeper(self, node: str) -> Peer:
        """The node that hosts the store, at its current address."""
        members = self._nodes.members
        if node != self.identity.first_node and members is not None and node in members.seen:
            return Peer(node, members.seen[node].member.address)
        return Peer(node, self.identity.first_address)

    async def served(self) -> Engine | None:
        """The engine to serve to other nodes: the store, or its sealed predecessor. None if it was never here."""
        if self.place.node == self.identity.name:
            return self._served
        state = await state_of(self._served)  # after a move here, other nodes may switch before this one
        return self._served if state.seal is not None or state.origin is not None else None

    async def _follow_file(self) -> None:
        """Act on a platform.yaml that was applied while this node was down. Otherwise `hw apply` does that itself."""
        while True:
            self.file_changed.clear()
            configured, wait_s = self._nodes.configured_store(), None
            if configured != self.known.file:
                try:
                    await self._nodes.follow_file(configured)
                    self.keep(replace(self.known, file=configured))
                except Error as error:
                    log(f"{error}; retrying")
                    wait_s = CONFIG_RETRY_S
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self.file_changed.wait()

    # --- exchanging store notices

    def _on_switched(self, endpoint: StoreEndpoint) -> None:
        """Record that the follower has switched to `endpoint`."""
        is_new = endpoint.number != self.known.place.number
        self.keep(replace(self.known, place=endpoint, store_id=self.follower.store_id))
        self._nodes.on_store_switched(
            self.keeper(endpoint.node) if endpoint.node else Peer("", ""), str(endpoint) if is_new else ""
        )

    def keep(self, known: StoreLocation) -> None:
        """Save the store location."""
        if known != self.known:
            self.known = known
            self.on_kept()
            save_store_location(self.home, known)

    def notice(self) -> StoreNotice:
        """The details that other nodes need to connect. For a store on a server, this includes the CA key."""
        endpoint = self.place
        secrets = (
            newest(self.known.secrets, referenced_secrets(self.home, endpoint.address)) if endpoint.address else {}
        )
        address = self.keeper(endpoint.node).address if endpoint.node else ""
        key = self.authority_key() if endpoint.address else ""
        routes = self.known.routes if self.answers else ()
        return StoreNotice(
            endpoint, secrets, node_address=address, authority_key=key, routes=routes, published=self.published()
        )

    def authority_key(self) -> str:
        """The CA key; empty if this node does not have it."""
        try:
            return (self.home / Layout.NODE_AUTHORITY_KEY).read_text()
        except FileNotFoundError:
            return ""

    def learn(self, notice: StoreNotice) -> None:
        """Save the passwords and CA key from a notice, and its routes unless the local ones are current."""
        if notice.authority_key and not self.authority_key():
            files.replace((self.home / Layout.NODE_AUTHORITY_KEY), notice.authority_key.encode(), durable=True)
        is_current = self.answers and notice.place.number <= self.place.number
        routes = self.known.routes if is_current else notice.routes or self.known.routes
        self.keep(replace(self.known, secrets=newest(self.known.secrets, notice.secrets), routes=routes))

    async def take(self, notice: StoreNotice, wait_s: float) -> None:
        """Switch to the location in a notice, unless this node already has a newer one."""
        self.learn(notice)
        self.follower.go(notice.place, notice.move)
        await self.follower.arrived(notice.place, wait_s)

    async def _poll_peers(self) -> None:
        """Poll other nodes for the store's location while it is unavailable. Otherwise, occasionally poll those that
        appear to be down, in case this node has missed a migration.
        """
        for turn in itertools.count():
            names = self._nodes.peers.names
            if self.answers and (self.authority_key() or not self.place.address):
                names = sorted(set(names) - set(self.live_peers())) if turn % DOWN_PEER_POLL_TURNS == 0 else []
            for notice in await asyncio.gather(*(self.ask(name, "GET", None, REQUEST_TIMEOUT_S) for name in names)):
                if notice is not None and notice.place.number >= self.place.number:
                    self.learn(notice)
                    self.follower.go(notice.place, notice.move)
            await asyncio.sleep(PEER_POLL_S)

    async def ask(
        self, name: str, method: str, notice: StoreNotice | None, timeout_s: float, query: str = ""
    ) -> StoreNotice | None:
        """Exchange notices with a node. Returns None if it is unreachable, and raises the error if it rejects one."""
        if self.identity.edge or (self._nodes.members is not None and self._nodes.members.is_edge(name)):
            return None  # notices contain the CA key and passwords, and redirect the receiver
        body = msgspec.json.encode(notice) if notice is not None else b""
        try:
            reply = await self._nodes.peers.ask(name, Question(method, f"{STORE_PATH}{query}", body), timeout_s)
        except Error:
            return None
        if reply.status >= 400:
            if notice is None:  # no longer a member
                return None
            raise from_dict(msgspec.json.decode(reply.body))
        response = msgspec.json.decode(reply.body, type=StoreNotice)
        if response.published is not None:
            self.on_published(name, response.published)
        return response


async def open_server(platform: str, address: str, secrets: Callable[[], dict[str, StoreSecret]]) -> Engine:
    """Open the engine on a server, under the platform's prefix. `secrets` is called for each connection."""
    prefix = f"{SERVER}/{platform}"
    return (await open_cluster(address, prefix, lambda text: with_texts(text, secrets()))).engine


async def discard_moved_store(own: Store, node: str) -> None:
    """Prepare for a new cluster. A store that has moved away from this node would redirect to the former cluster."""
    engine = PrefixedEngine(own.engine, LOCAL_PREFIX)
    if (await state_of(engine)).seal is not None:
        await reinitialize(engine, StoreEndpoint(node=node))


def _read(home: Path, first_node: str) -> StoreLocation:
    try:
        location = read_store_location(home)
    except Corrupt as error:
        log(str(error))
        location = None
    return location or StoreLocation(StoreEndpoint(node=first_node))
