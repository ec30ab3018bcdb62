"""Address changes: keeps nodes reachable after one of them gets a new address.

Each node maintains its own address in the cluster store. Unless the user configured a host, the node switches to the
machine's new address when the old one disappears, for example after a new DHCP lease.

Other nodes cannot read the store while they have the first node's old address, so the first node notifies those that
appear to be down. They accept the new address only after authenticating the first node there.

Used by `membership.py`.
"""

import asyncio
import json
import time
from contextlib import suppress
from typing import Any, Protocol

from msgspec.structs import replace

from headworks.errors import Error, NotFound, Refused
from headworks.foundation.addresses import is_loopback, join_host_port
from headworks.foundation.durations import backoff_s
from headworks.host.process_log import log
from headworks.nodes import own_address
from headworks.nodes.calls import call
from headworks.nodes.identity import Identity, host_and_port
from headworks.store import Store
from headworks.system.cluster.members import Member, joining_key, update
from headworks.system.cluster.peers import Membership, Peers, Question

POLL_INTERVAL_S = 2.0
NOTIFY_TIMEOUT_S = 3.0  # the timeout of a notification
PAUSE_S_MIN, PAUSE_S_MAX = 2.0, 300.0  # backoff between notifications to a node that is down
FIRST_PATH = "/v1/nodes/first"


class _Nodes(Membership, Protocol):
    @property
    def shared(self) -> Store | None: ...
    @property
    def peers(self) -> Peers: ...
    def save(self, **changes: Any) -> Identity: ...


class Addresses:
    """Tracks this node's address. On the first node, also sends it to nodes that are down."""

    def __init__(self, nodes: _Nodes) -> None:
        self._nodes = nodes
        self._is_registered = False  # whether this process has registered in the store
        self._address = ""  # at the previous check
        self._announcements: dict[str, tuple[float, int]] = {}  # by node: time of the next attempt, and attempt count

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        while True:
            if (identity := self._nodes.identity) is not None:
                try:
                    if identity.follows and not own_address.is_local_address(host_and_port(identity.address)[0]):
                        host = await asyncio.to_thread(host_seen_by, self._peer_addresses(identity))
                        log(f"the address of this machine changed to {host}")
                        self._take(host)
                    await self.announce()
                except Error, OSError:
                    pass  # the cluster store or the network is unavailable
                if identity.first:
                    await asyncio.gather(*(self._send_address(name) for name in self._due_for_notification(identity)))
            await asyncio.sleep(POLL_INTERVAL_S)

    def _take(self, host: str) -> None:
        """Save a new host for this node, keeping the port."""
        if (identity := self._nodes.identity) is not None:
            address = join_host_port(host, host_and_port(identity.address)[1])
            self._nodes.save(address=address, **({"first_address": address} if identity.first else {}))

    async def reached_at(self, address: str) -> None:
        """Replace the guessed address with the one at which the first joining machine reached this node."""
        identity, members, host = self._nodes.identity, self._nodes.members, host_and_port(address)[0]
        is_first = identity is not None and identity.follows and members is not None and len(members.seen) <= 1
        if is_first and own_address.is_local_address(host) and not is_loopback(host):
            self._take(host)
            await self.announce()

    async def announce(self) -> None:
        """Publish this node's address. The first node also creates its own member record if it is missing."""
        identity, shared, members = self._nodes.identity, self._nodes.shared, self._nodes.members
        if identity is None or shared is None or members is None:
            return
        known = members.seen.get(identity.name)
        is_current = known is not None and known.member.address == identity.address
        if self._is_registered and (is_current or identity.edge):
            return
        new = Member(identity.address, identity.serial, time.time()) if identity.first else None
        with suppress(NotFound):  # this node was removed
            if not identity.edge:  # only servers write member records
                await update(shared, identity.name, lambda member: replace(member, address=identity.address), new)
            await shared.delete(joining_key(identity.name))
            self._is_registered = True

    async def find_first(self, identity: Identity, address: str) -> Identity:
        """Save a new address for the first node. Raises an error if that node does not respond there."""
        if not identity.first_node:
            text = "cannot change the address of the first node: a cluster with an external store has no first node"
            raise Refused(text, hint="use `hw store move ADDRESS` to change the address of the store")
        (host, port), (known_host, known_port) = host_and_port(address), host_and_port(identity.first_address)
        first = identity.first_peer._replace(address=join_host_port(host or known_host, port or known_port))
        await asyncio.to_thread(lambda: call(identity, first, "GET", "/v1/nodes"))
        return self._nodes.save(first_address=first.address)

    def _peer_addresses(self, identity: Identity) -> list[str]:
        """The addresses of the nodes that connect to this one."""
        if identity.first_address and not identity.first:
            return [identity.first_address]
        members = self._nodes.members
        seen = members.seen if members is not None else {}
        return [node.member.address for name, node in seen.items() if name != identity.name and not node.member.edge]

    def _due_for_notification(self, identity: Identity) -> list[str]:
        """The nodes that may have an outdated address for this one and whose backoff has elapsed."""
        members, now = self._nodes.members, time.monotonic()
        down = [name for name, seen in members.seen.items() if seen.alive is None] if members is not None else []
        self._announcements = {name: attempt for name, attempt in self._announcements.items() if name in down}
        if self._address != identity.address:
            self._address, self._announcements = identity.address, {}
            self._nodes.peers.close()  # connections from the old address are dead
        due = []
        for name in down:
            retry_at, tries = self._announcements.get(name, (0.0, 0))
            if name != identity.name and now >= retry_at and not self._nodes.peers.is_edge(name):
                self._announcements[name] = now + backoff_s(tries + 1, PAUSE_S_MIN, PAUSE_S_MAX), tries + 1
                due.append(name)
        return due

    async def _send_address(self, name: str) -> None:
        identity = self._nodes.identity
        if identity is not None:
            body = json.dumps({"first": identity.address}).encode()
            try:
                await self._nodes.peers.ask(name, Question("PUT", FIRST_PATH, body), NOTIFY_TIMEOUT_S)
            except Error:
                pass  # the node is down


def host_seen_by(others: list[str]) -> str:
    """This machine's address as seen from `others`. Raises OSError or Refused if there is no network."""
    if not others:
        return own_address.usual()
    hosts = []
    for other in others:
        with suppress(OSError):  # no route
            hosts.append(own_address.source_address_for(other))
    if not hosts:
        raise OSError("no other node is reachable")
    return min(hosts, key=is_loopback)  # some nodes may run on this machine
