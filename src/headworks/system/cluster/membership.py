"""Cluster membership of this home: creating, joining and leaving a cluster.

The first `hw node invite` creates the first node and the certificate authority; `hw node join` adds the other nodes.
A member runs the components below. They are imported lazily, so that a standalone platform starts faster.

    listener.py               accepts connections from other nodes
    store/cluster_store.py    the connection to the cluster store
    members.py                the member list and heartbeats
    peers.py                  requests to other nodes
    admission.py              issues and redeems join tokens
    addresses.py              propagates address changes
    apps/cluster_apps.py      cluster apps
    ports/published_ports.py  services that are reachable from every node

Called by `system/api/cluster/nodes.py`.
"""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

import headworks
from headworks.config.store_address import EMBEDDED
from headworks.core.cluster.remote_dependencies import ALONE
from headworks.core.cluster.restart_order import awaited_nodes
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.foundation.addresses import is_loopback, join_host_port
from headworks.host.process_log import log
from headworks.model.access.secrets import SEALED
from headworks.model.cluster.name_claims import CLAIMS, WaitingCopy
from headworks.model.events import HistoryEvent, RemoteClientsSeen, RestartWaitEnded
from headworks.model.keys import PLATFORM_KEY
from headworks.model.recipes.bindings import remote_clients
from headworks.model.state import Request, State
from headworks.native.clocks import boot_id
from headworks.nodes import former_membership
from headworks.nodes import identity as identities
from headworks.nodes.identity import Identity, KeyFiles, Peer, checked_name, host_and_port, require_server, usual_name
from headworks.store import Delete, Store
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.edge.name_claim import NameClaim
from headworks.system.cluster.fleet.own_status import OwnStatus
from headworks.system.cluster.members import (
    ALIVE,
    ALIVE_S,
    EDGE_ALIVE_S,
    NODES,
    Alive,
    Members,
    joining_key,
    node_key,
    not_found,
    update,
)
from headworks.system.cluster.mirror import Mirror, decode
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task
from headworks.system.runs.start_permits import StartPermits
lazy from headworks.nodes import joining, own_address
lazy from headworks.nodes.certificates import made
lazy from headworks.nodes.invitation import Invitation, read
lazy from headworks.system.cluster import admission
lazy from headworks.system.cluster.addresses import Addresses
lazy from headworks.system.cluster.admission import check_edge_labels
lazy from headworks.system.cluster.apps.app_registry import ThisNode
lazy from headworks.system.cluster.apps.cluster_apps import ClusterApps
lazy from headworks.system.cluster.apps.rolling_restarts import RollingRestarts
lazy from headworks.system.cluster.edge.tunnels import keep_tunnels
lazy from headworks.system.cluster.listener import NodeListener, is_closing, keep_in_boot, open_socket, release_socket
lazy from headworks.system.cluster.peers import Peers
lazy from headworks.system.cluster.ports.published_ports import PublishedPorts
lazy from headworks.system.cluster.store.cluster_store import ClusterStore, discard_moved_store
lazy from headworks.system.cluster.store.store_location import StoreLocation, save_store_location
lazy from headworks.system.cluster.store.store_move import move_store, store_of_invitation
lazy from headworks.system.cluster.store.store_server import serving_units
lazy from headworks.system.transport.server import Server

JOINED_S = 30.0  # for a new node to reach the cluster store
RETRY_S = 5.0
ONE_NODE = "add a node with `hw node invite`"
SEEN_S = 5.0  # for this node to observe its own change
PROPAGATION_S = 1.0  # for a change to reach the affected nodes


class Settings(msgspec.Struct, frozen=True):
    """The user's settings for a node. Omitted values stay unchanged or get a default."""

    node: str = ""
    address: str = ""  # where other nodes reach it
    listen: str = ""  # where its system process listens
    labels: dict[str, str] = {}

    def with_defaults(self, former: former_membership.FormerMembership) -> Settings:
        """Complete these settings from the node's former membership. An explicit port replaces both former ports."""
        (host, port), (former_host, former_port) = host_and_port(self.address), host_and_port(former.address)
        address, listen = self.address, self.listen
        if former_port and not port and not listen:
            address = join_host_port(host or former_host, former_port)
            is_proxied = former_port != host_and_port(former.listen)[1]
            listen = former.listen if is_proxied or not host else ""
        labels = {name: value for name, value in {**former.labels, **self.labels}.items() if value}
        return Settings(self.node or former.node, address, listen, labels)


class JoinedNode(Struct):
    """The components that exist exactly while this home is a member of a cluster."""

    identity: Identity
    cluster_store: ClusterStore
    members: Members
    addresses: Addresses
    apps: ClusterApps
    published: PublishedPorts
    claims: Mirror[WaitingCopy]  # on a server: the copies of edge nodes that wait for their name
    sealed: Mirror[bytes]  # on an edge node: the secrets that are queued for it

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Notify the components of a committed state change."""
        if PLATFORM_KEY in keys:
            self.members.changed.set()
            self.cluster_store.file_changed.set()
        self.apps.on_commit(state, keys)
        self.published.on_commit(state, keys)

    async def delete_member(self, name: str) -> None:
        """Delete a node's registration and heartbeat from the cluster store."""
        store = self.cluster_store.store
        if (await store.get(node_key(name))).entry is None:
            raise not_found(name)
        await store.txn((), (Delete(node_key(name)), Delete(f"{ALIVE}/{name}"), Delete(joining_key(name))))

    async def deregister(self, *, force: bool) -> None:
        """Remove this node from the member list, unless this home is only a copy of it."""
        name = self.identity.name
        try:
            if not await self.members.has_copy():
                await self.delete_member(name)
        except Unavailable as error:
            hint = f"use `hw node rm {name} --force` to leave without notifying the other nodes; nothing was changed"
            if not force:
                raise Unavailable(error.message, hint=hint) from error

    def as_former(self, *, is_copy: bool) -> former_membership.FormerMembership:
        """The defaults for the next cluster. The name and address of a copied home belong to its original."""
        identity = self.identity
        host, port = host_and_port(identity.address)
        keeps_ports = not is_copy or port != host_and_port(identity.listen)[1]
        seen = self.members.seen.get(identity.name)
        return former_membership.FormerMembership(
            platform=identity.platform,
            node="" if is_copy else identity.name,
            address=join_host_port("" if is_copy or identity.follows else host, port) if keeps_ports else "",
            listen=identity.listen if keeps_ports else "",
            labels=seen.member.labels if seen is not None else {},
            orphans=self.apps.share.running_assignments(),
        )


class Nodes:
    """This home's cluster membership. On a standalone platform, `joined` and the shortcuts to its fields are None."""

    def __init__(self, home: str, local_store: Store, controller: Controller, boot: BootConnection) -> None:
        self.joined: JoinedNode | None = None
        self.own_status = OwnStatus()
        self.secret_queued = asyncio.Event()
        self.on_routes_changed: Callable[[], None] = lambda: None
        self.on_members_changed: list[Callable[[], None]] = []
        self.on_changed: Callable[[], object] = lambda: None  # also called on joining and leaving
        self.member_turn: Callable[[Request], Awaitable[str]]  # set by `serving.py`
        self.removed_from = ""  # the cluster that has removed this node
        self.trouble = ""  # why other nodes cannot reach this one
        self._home, self._local_store, self._controller, self._boot = home, local_store, controller, boot
        self._server: Callable[[], Server]
        self._listener: NodeListener | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._listening: asyncio.Task[None]
        self._permits = StartPermits(lambda: self.apps, controller)
        self._change_lock = asyncio.Lock()  # serialises membership changes
        self._started_at = time.time()

    @property
    def identity(self) -> Identity | None:
        """This node's identity."""
        return self.joined.identity if self.joined else None

    @property
    def shared(self) -> Store | None:
        """The cluster store."""
        return self.joined.cluster_store.store if self.joined else None

    @property
    def shared_store(self) -> ClusterStore | None:
        """The location and connection state of the cluster store."""
        return self.joined.cluster_store if self.joined else None

    @property
    def members(self) -> Members | None:
        """The members of the cluster."""
        return self.joined.members if self.joined else None

    @property
    def apps(self) -> ClusterApps | None:
        """The cluster apps."""
        return self.joined.apps if self.joined else None

    @cached_property
    def peers(self) -> Peers:
        """The client for requests to other nodes."""
        return Peers(self)

    # --- component lifecycle

    async def start(self, server: Callable[[], Server]) -> None:
        """Resume this home's membership, if any. `server` creates the API server for other nodes."""
        self._server = server
        self._permits.nodes_are_known.set()
        try:
            identity = identities.load(self._home)
        except Error as error:
            self.trouble = error.message
            log(f"{error}; continuing as a standalone platform")
            identity = None
        if identity is not None:
            self._begin(identity)
        else:
            self._report_standalone()

    def _report_standalone(self) -> None:
        self._controller.report(ALONE)
        if (spec := self._controller.state.spec) is not None and remote_clients(spec.units):
            self._controller.report(RemoteClientsSeen(()))
        for request in filter(awaited_nodes, self._controller.state.requests.values()):
            self._controller.report(RestartWaitEnded(request.id, "this node has left the cluster"))

    def _begin(self, identity: Identity, sock: socket.socket | None = None) -> JoinedNode:
        self.trouble = self.removed_from = ""
        cluster_store = ClusterStore(self._home, self._local_store, self, identity.first_node)
        alive_s = EDGE_ALIVE_S if identity.edge else ALIVE_S
        members = Members(Path(self._home), identity.name, cluster_store.store, self._heartbeat, alive_s)
        if identity.edge:
            members.claim = NameClaim(Path(self._home), identity, cluster_store.store)
        members.on_change, members.on_connection = self._members_changed, self._controller.conditions.notify
        this_node = ThisNode(
            self._home, identity.name, cluster_store.store, members, self._controller, self._boot, edge=identity.edge
        )
        apps = ClusterApps(this_node, self._started_at, partial(serving_units, cluster_store, self.peers))
        apps.edges.on_change.append(self._grants_changed)
        published = PublishedPorts(this_node, lambda: self.identity, cluster_store, apps.edges)
        published.on_change = self.on_routes_changed
        claims = Mirror(cluster_store.store, CLAIMS, lambda _, data: decode(data, WaitingCopy))
        claims.on_change.append(self._controller.conditions.notify)
        sealed = Mirror(cluster_store.store, f"{SEALED}/{identity.name}", lambda _, data: data)
        sealed.on_change.append(self.secret_queued.set)
        node = self.joined = JoinedNode(
            identity, cluster_store, members, Addresses(self), apps, published, claims, sealed
        )
        self._controller.on_commit.append(node.on_commit)
        self._boot.on_seen.append(self._boot_seen)
        work: list[Coroutine[Any, Any, None]] = [members.follow(NODES), members.follow(ALIVE)]
        work += [members.stay_alive(), node.addresses.follow(), *apps.work(), published.follow()]
        work.append(RollingRestarts(self._controller, self.peers, self.member_turn).follow())
        work.append(apps.check_ins.follow(self.own_status))
        if identity.edge:
            work += [keep_tunnels(lambda: node.identity, members), sealed.follow()]
        else:
            work.append(claims.follow())
        cluster_store.start()
        self._tasks = [start_task(coroutine) for coroutine in work]
        self._listening = start_task(self._listen(identity, members, sock))
        self.on_changed()
        return node

    def _grants_changed(self) -> None:
        self.on_changed()
        for callback in self.on_members_changed:
            callback()

    async def _listen(self, identity: Identity, members: Members, sock: socket.socket | None) -> None:
        """Start the listener, retrying until the address is free."""
        while self._listener is None:
            try:
                if sock is None:
                    sock, _ = await asyncio.to_thread(open_socket, self._home, identity.listen)
                self._listener = NodeListener(self._server(), identity, members.is_member, sock)
                self._listener.knows_members = lambda: not members.cut_off_at
                self._listener.has_edges = lambda: any(map(members.is_edge, members.seen))
            except (Unavailable, OSError) as error:  # another program has the port, or a certificate is missing
                problem = (
                    f"cannot accept connections from other nodes: {error}"
                    if isinstance(error, OSError)
                    else error.message
                )
                if problem != self.trouble:
                    log(f"{problem}; retrying")
                self.trouble = problem
                await asyncio.sleep(RETRY_S)
        self.trouble = ""
        await asyncio.to_thread(keep_in_boot, self._home, identity.listen, self._listener.sock)

    async def _boot_seen(self, *_: object) -> None:
        """Hand the socket to a new boot process."""
        if self._listener is not None and self.identity is not None:
            await asyncio.to_thread(keep_in_boot, self._home, self.identity.listen, self._listener.sock)

    async def _stop_components(self, *, is_over: bool) -> None:
        """Stop the components. With `is_over`, also tell the other nodes at once that this one is down."""
        if (node := self.joined) is None:
            return
        tasks = *self._tasks, self._listening
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._controller.on_commit.remove(node.on_commit)
        self._boot.on_seen.remove(self._boot_seen)
        node.apps.close()
        if "peers" in vars(self):
            self.peers.close()
        if self._listener is not None:
            await self._listener.close()
        if is_over:
            await node.apps.leases.leave()
            await node.members.leave()
        await node.cluster_store.close()
        self.joined, self._listener, self.trouble = None, None, ""

    async def close(self) -> None:
        """Stop the components as this process exits. Leases are given up only if the platform is shutting down."""
        if self.identity is not None:
            await self._stop_components(is_over=await asyncio.to_thread(is_closing, self._home))

    def _heartbeat(self) -> Alive:
        spec = self._controller.state.spec
        units, location = len(spec.units) if spec is not None else 0, f"{boot_id()}:{self._home}"
        return Alive(headworks.__version__, units, self._started_at, socket.gethostname(), location)

    def refused(self) -> None:
        """Handle this node's removal from the cluster. Its files are kept, so the next start checks again."""
        if self.identity is not None and not self.removed_from:
            log(f"this node was removed from {self.identity.platform}; its units keep running")
            self.removed_from = self.identity.platform
            start_task(self._retire())

    async def _retire(self) -> None:
        async with self._change_lock:
            if self.joined is not None and self.removed_from:  # unless it has rejoined meanwhile
                await self._disconnect(self.joined)

    def _members_changed(self, removed: set[str]) -> None:
        """Disconnect removed nodes, and track the first node's address."""
        if (node := self.joined) is None:
            return
        if node.identity.name not in node.members.seen and not node.identity.first:
            self.refused()
            return
        node.apps.members_changed()
        node.published.members_changed()
        if self._listener is not None:
            for name in removed:  # the delay lets a node that removed itself receive the response
                self._listener.disconnect(name, PROPAGATION_S)
                self.peers.tunnels.remove(name)
        first = node.members.seen.get(node.identity.first_node)
        if first is not None and first.member.address != node.identity.first_address:
            self.save(first_address=first.member.address)

    def save(self, **changes: Any) -> Identity:
        """Update and persist this node's identity."""
        node = self._require_joined()
        node.identity = identities.save(self._home, node.identity._replace(**changes))
        self.on_changed()
        return node.identity

    # --- changes

    async def invite(self, settings: Settings, by: str, *, edge: bool = False) -> Invitation:
        """Issue a join token. The first one creates the cluster, with this node as its first node."""
        async with self._change_lock:
            if (node := self.joined) is None:
                node = await self._become_first(settings)
            else:
                admission.check_key(node.identity)
                await self._change(node, settings)
            await self.follow_file(self.configured_store())
            return await admission.invite(node.identity, node.cluster_store.store, by, edge=edge)

    def configured_store(self) -> str:
        """`engines: {store: …}` of the applied platform.yaml."""
        spec = self._controller.state.spec
        return spec.engines.get("store", EMBEDDED) if spec is not None else EMBEDDED

    async def follow_file(self, configured: str) -> None:
        """Move the cluster store if platform.yaml configures a new location. Raises an error if the move fails."""
        if self.shared_store is not None and configured != self.shared_store.known.file:
            await move_store(self.shared_store, configured)

    def store_error(self) -> str | None:
        """Why the cluster store is unavailable; empty if it is available, and None on a standalone platform."""
        return self.shared_store.trouble() if self.shared_store is not None else None

    def on_store_switched(self, keeper: Peer, new_place: str) -> None:
        """Handle a switch to the store. `keeper` becomes the first node; `new_place` is set after a migration."""
        if new_place:
            text = f"the cluster store moved to {new_place}"
            log(text)
            self._controller.report(HistoryEvent("StoreMoved", "platform", self._controller.now().wall, text))
        if (node := self.joined) is None:
            return
        if node.identity.first_peer != keeper:
            self.save(first_node=keeper.name, first_address=keeper.address)
        node.members.changed.set()  # its lease stayed in the old store

    async def _become_first(self, settings: Settings) -> JoinedNode:
        if self.removed_from:  # its files still point to that cluster's store
            identities.remove(self._home)
            self.removed_from = ""
        spec, former = self._controller.state.spec, former_membership.load(self._home)
        platform = (spec.name if spec is not None else "") or former.platform or Path(self._home).name
        settings = settings.with_defaults(former)
        name = checked_name(settings.node or usual_name())
        await discard_moved_store(self._local_store, name)
        address, listen, sock = await self._open(settings, own_address.usual)
        assert sock is not None
        try:
            new = await asyncio.to_thread(lambda: made("first", platform=platform, name=name))
            keys = KeyFiles(new["certificate"], new["key"], new["authority"], new["authority_key"])
            follows = not host_and_port(settings.address)[0]
            identity = Identity(name, platform, address, listen, name, address, new["serial"], follows)
            identity = identities.save(self._home, identity, keys)
        except BaseException:
            sock.close()
            raise
        node = self._begin(identity, sock)
        await node.addresses.announce()
        await self.label(name, settings.labels)
        return node

    async def join(self, join_token: str, settings: Settings) -> None:
        """Join a cluster with the token `join_token`. Waits for this node's heartbeat to appear in the store."""
        invitation = await asyncio.to_thread(joining.located, read(join_token))
        async with self._change_lock:
            await asyncio.to_thread(joining.check_home, self._home, invitation)
            settings = settings.with_defaults(former_membership.load(self._home))
            name = checked_name(settings.node or usual_name())
            authority = await asyncio.to_thread(joining.authority_of, invitation)
            may_join = await asyncio.to_thread(
                lambda: joining.request_join(invitation, authority, name=name, check=True)
            )
            store = await store_of_invitation(invitation, may_join)
            if self.joined is not None:  # it was removed from its cluster
                await self._disconnect(self.joined)
            if may_join.get("edge") and not settings.listen:  # only its tunnels connect
                settings = msgspec.structs.replace(settings, listen="127.0.0.1")
            address, listen, sock = await self._open(
                settings, lambda: own_address.source_address_for(invitation.address)
            )
            assert sock is not None
            try:
                csr = await asyncio.to_thread(lambda: made("request", name=name))
                fields = {"name": name, "request": csr["request"], "address": address, "labels": settings.labels}
                admitted = await asyncio.to_thread(lambda: joining.request_join(invitation, authority, **fields))
                keys = KeyFiles(admitted["certificate"], csr["key"], authority, store.authority_key)
                follows = not host_and_port(settings.address)[0]
                cluster_fields = store.place.node, store.node_address, admitted["serial"], follows
                identity = Identity(
                    name, invitation.platform, address, listen, *cluster_fields, edge=admitted.get("edge", False)
                )
                location = StoreLocation(store.place, "", store.secrets, self.configured_store(), store.routes)
                save_store_location(Path(self._home), location)
                identity = identities.save(self._home, identity, keys)
            except BaseException:
                sock.close()
                raise
            node = self._begin(identity, sock)
            node.apps.share.accept()  # discard any assignment from a former membership
            await node.members.until(lambda seen: name in seen and seen[name].alive is not None, JOINED_S)

    async def _open(
        self, settings: Settings, usual_host: Callable[[], str], before: str = ""
    ) -> tuple[str, str, socket.socket | None]:
        """Return the advertised address, the listen address and the socket, which is None if `before` still applies."""
        host, port = host_and_port(settings.address)
        host = host or await asyncio.to_thread(usual_host)
        given_host, given_port = host_and_port(settings.listen)
        given_port = given_port or port or host_and_port(before)[1]
        listen = join_host_port(given_host if settings.listen else host if is_loopback(host) else "", given_port)
        sock = None
        if listen != before:
            sock, listen = await asyncio.to_thread(open_socket, self._home, listen)
        return join_host_port(host, port or host_and_port(listen)[1]), listen, sock

    async def change(self, settings: Settings, first_address: str = "") -> None:
        """Change this node's address, or the address at which it reaches the first node."""
        async with self._change_lock:
            node = self._require_joined()
            if first_address and not node.identity.first:
                await node.addresses.find_first(node.identity, first_address)
            await self._change(node, settings)

    async def _change(self, node: JoinedNode, settings: Settings) -> None:
        identity = node.identity
        if settings.node not in ("", identity.name):
            raise Conflict(
                f"cannot rename this node to {settings.node}: it has already joined as {identity.name}",
                code="is_member",
            )
        await self.label(identity.name, settings.labels)
        if not settings.address and not settings.listen:
            return
        before = identity.listen
        address, listen, sock = await self._open(settings, lambda: host_and_port(identity.address)[0], before)
        follows = identity.follows and not host_and_port(settings.address)[0]
        first = {"first_address": address} if identity.first else {}
        identity = self.save(address=address, listen=listen, follows=follows, **first)
        with suppress(Error):  # retried once the cluster store is available
            await node.addresses.announce()
        if sock is not None:
            await asyncio.sleep(PROPAGATION_S)
            self._listening.cancel()
            if self._listener is not None:
                await self._listener.close()
                self._listener = None
            await self._release_listener(before)
            self._listening = start_task(self._listen(identity, node.members, sock))

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Remove a node from the cluster. The other nodes reject it from then on, but its units keep running. With
        `force`, this node leaves even if the cluster store is unavailable.
        """
        async with self._change_lock:
            if (
                self.removed_from
                and (own_identity := identities.load(self._home)) is not None
                and own_identity.name == name
            ):
                identities.remove(self._home)
                self.removed_from = ""
                return
            node = self._require_joined()
            identity = node.identity
            if name != identity.name:
                require_server(identity, f"remove {name}")
            others = node.members.seen.keys() - {identity.name}
            if name == identity.first_node and (others or not identity.first):
                hint = (
                    "remove the other nodes first"
                    if identity.first
                    else f"to remove this node instead, run `hw node rm {identity.name}`"
                )
                raise Refused(f"cannot remove {name}: it is the first node, which holds the cluster store", hint=hint)
            if name == identity.name:
                await self._leave(node, force=force)
            else:
                await node.delete_member(name)
                await node.members.until(lambda seen: name not in seen, SEEN_S)

    async def _leave(self, node: JoinedNode, *, force: bool) -> None:
        """Make this home a standalone platform again."""
        is_copy = False
        with suppress(Error, TimeoutError):
            async with asyncio.timeout(PROPAGATION_S):
                is_copy = await node.members.has_copy()
        former = node.as_former(is_copy=is_copy)
        if not force or not node.members.cut_off_at:
            await node.deregister(force=force)
        former_membership.save(self._home, former)
        await node.published.stop()
        await self._stop_components(is_over=False)
        identities.remove(self._home)
        self.removed_from = ""  # it may have observed its own removal meanwhile
        await self._release_listener(node.identity.listen)

    async def _disconnect(self, node: JoinedNode) -> None:
        """Stop acting as a member after another node has removed this one."""
        try:
            former_membership.save(self._home, node.as_former(is_copy=False))
        except OSError as error:
            log(f"cannot record the settings of this node: {error.strerror}")
        await node.published.stop()
        await self._stop_components(is_over=False)
        await self._release_listener(node.identity.listen)

    async def _release_listener(self, listen: str) -> None:
        self._report_standalone()
        self.on_changed()
        await asyncio.to_thread(release_socket, self._home, listen)

    async def label(self, name: str, labels: dict[str, str]) -> None:
        """Add labels to a node. An empty value removes the label."""
        if labels:
            node = self._require_joined()
            require_server(node.identity, "change labels")
            if node.members.is_edge(name):
                check_edge_labels(name, labels)
            await update(node.cluster_store.store, name, lambda member: member.with_labels(labels))
            await node.members.until(lambda seen: name in seen and seen[name].member.has_labels(labels), SEEN_S)

    def _require_joined(self) -> JoinedNode:
        if self.joined is None:
            raise NotFound(
                "cannot find any nodes: this platform is not part of a cluster", hint=ONE_NODE, code="one_node"
            )
        return self.joined
