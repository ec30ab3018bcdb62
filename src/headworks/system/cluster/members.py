"""The cluster's member list and heartbeats.

    /node/NAME     a member; removing it locks the node out
    /alive/NAME    leased: the heartbeat, which expires after 6 s, or 5 min for an edge node

Each node watches both prefixes and saves the result to a file, so it can authenticate its peers during a store outage,
even after a restart. Liveness is unknown during an outage.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.errors import Conflict, Corrupt, Error, NotFound, Unavailable
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.cluster.name_claims import WaitingCopy, copy_id
from headworks.nodes.identity import Peer
from headworks.store import CreateRev, Delete, Event, LeaseIs, Put, Store
from headworks.store.errors import LeaseNotFound
from headworks.store.kept_lease import boottime
from headworks.system.cluster.edge.name_claim import NameClaim

NODES, ALIVE, JOINING = "/node", "/alive", "/joining"
ALIVE_S = 6.0
EDGE_ALIVE_S = 300.0  # TCP backoff on a congested link can stall a connection and its successor for minutes
CHALLENGE_S = 10.0  # for a running edge node to restore its deleted heartbeat
RETRY_S = 1.0
FAST_RETRY_S = 0.1
LEAVE_S = 1.0


class Member(msgspec.Struct, frozen=True):
    """`/node/NAME`. `serial` is its certificate's serial number, and `by` is who invited it."""

    address: str
    serial: str
    joined_at: float
    by: str = ""
    labels: dict[str, str] = {}
    draining: bool = False
    edge: bool = False
    knows_edges: bool = True  # 0.6.0 admits edge nodes only if every server has this

    def has_labels(self, labels: dict[str, str]) -> bool:
        """Whether the member has these labels. An empty value requires the label to be absent."""
        return all(self.labels.get(name, "") == value for name, value in labels.items())

    def with_labels(self, labels: dict[str, str]) -> Member:
        """A copy with these labels added. An empty value removes the label."""
        merged = {name: value for name, value in {**self.labels, **labels}.items() if value}
        return msgspec.structs.replace(self, labels=merged)


class Alive(msgspec.Struct, frozen=True):
    """`/alive/NAME`: a node's heartbeat. `place` is its machine's boot id and its home."""

    version: str
    units: int
    started_at: float
    host: str = ""
    place: str = ""


class Seen(msgspec.Struct, frozen=True):
    """The last known state of a member. `alive` is None while it is down; `since_at` is when it went up or down."""

    member: Member
    alive: Alive | None
    since_at: float


def node_key(name: str) -> str:
    """The key of a member record."""
    return f"{NODES}/{name}"


def joining_key(name: str) -> str:
    """The key that marks a member that has not connected yet; see `admission.py`."""
    return f"{JOINING}/{name}"


def last_seen(home: Path) -> dict[str, Seen]:
    """Load the saved member list. If it is lost, it will be read from the store again."""
    return read_json(home / Layout.NODE_MEMBERS, dict[str, Seen], ignores=OSError) or {}


class Members:
    """This node's view of the members, and its own heartbeat, which `make_heartbeat` supplies."""

    def __init__(
        self, home: Path, name: str, store: Store, make_heartbeat: Callable[[], Alive], alive_s: float = ALIVE_S
    ) -> None:
        self._file, self._name, self._store, self._make_heartbeat = (
            home / Layout.NODE_MEMBERS,
            name,
            store,
            make_heartbeat,
        )
        self._alive_s, self._lease = alive_s, -1
        self._copied_at = 0.0  # when another home was first seen running as this node
        self.claim: NameClaim | None = None  # of an edge node
        self.takeovers = 0  # of the name, from another copy
        self._entries: dict[str, dict[str, bytes]] = {}  # the store's current entries, by prefix
        self.seen: dict[str, Seen] = last_seen(home)
        self.were_up: set[str] = set()  # nodes seen up since this node connected
        self.trouble = ""  # why the store is unavailable
        self.cut_off_at = time.time()  # when the outage began; 0 while the store is available
        self._connected_at = 0.0
        self._updated = asyncio.Event()  # set and replaced when `seen` changes
        self.changed = asyncio.Event()  # set it to rewrite this node's heartbeat
        self.on_change: Callable[[set[str]], None] = lambda removed: None
        self.on_connection: Callable[[], None] = lambda: None  # the store was lost or has recovered

    async def is_member(self, name: str, serial: str) -> bool:
        """Whether this certificate belongs to a member. Unknown ones are looked up in the store."""
        if (seen := self.seen.get(name)) is not None and is_same(seen.member, serial):
            return True
        try:
            value = (await self._store.get(node_key(name))).value
        except Error:
            return False
        return value is not None and is_same(_decoded(value, Member), serial)

    async def until(self, holds: Callable[[dict[str, Seen]], bool], wait_s: float) -> None:
        """Wait up to `wait_s` for `holds(seen)` to become true."""
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while not holds(self.seen):
                    await self._updated.wait()

    def connected_s(self) -> float:
        """How long this node has been connected to the cluster store."""
        return time.monotonic() - self._connected_at if self._connected_at and not self.trouble else 0.0

    def may_be_copy(self) -> bool:
        """Whether another home holds this node's heartbeat, or the first attempt to take it is still in progress."""
        is_waiting = self.claim is not None and bool(self.claim.state)
        return is_waiting or bool(self._copied_at) or not (self._connected_at or self.trouble)

    def check_holds_name(self) -> None:
        """Raise Unavailable if this edge node must not write its status, because another copy may do so."""
        if self.claim is not None and (self._copied_at or not self._connected_at):
            raise Unavailable(self.trouble or f"checking whether a copy of {self._name} is running")

    def is_edge(self, name: str) -> bool:
        """Whether a member is an edge node."""
        return name in self.seen and self.seen[name].member.edge

    def servers(self) -> list[Peer]:
        """The members that are not edge nodes, as last seen."""
        return [Peer(name, seen.member.address) for name, seen in self.seen.items() if not seen.member.edge]

    def is_up(self, name: str) -> bool:
        """Whether a node was up when last seen."""
        return name in self.seen and self.seen[name].alive is not None

    async def follow(self, prefix: str) -> None:
        """Watch one prefix until cancelled."""
        while True:
            try:
                rev = -1
                async for batch in self._store.watch(prefix):
                    if rev < 0:  # list after the watch has started, so that no change is missed
                        listing = await self._store.list(prefix)
                        self._entries[prefix], rev = {entry.key: entry.value for entry in listing.entries}, listing.rev
                        self._update()
                    if events := [event for event in batch.events if event.entry.mod_rev > rev]:
                        _apply(self._entries[prefix], events)
                        self._update()
            except Error:
                pass  # `stay_alive` reports the outage
            await asyncio.sleep(RETRY_S)

    def _update(self) -> None:
        """Rebuild `seen` from the store's entries. `since_at` changes when a node goes up or down."""
        if len(self._entries) < 2:
            return
        if not self.trouble:
            self.cut_off_at = 0.0
        now, seen = time.time(), dict[str, Seen]()
        for key, value in self._entries[NODES].items():
            name = key.removeprefix(f"{NODES}/")
            heartbeat, before = self._entries[ALIVE].get(f"{ALIVE}/{name}"), self.seen.get(name)
            try:
                member, alive = _decoded(value, Member), _decoded(heartbeat, Alive) if heartbeat is not None else None
            except Corrupt as error:
                log(f"{error.message}; ignoring node {name}")
                continue
            is_unchanged = before is not None and (before.alive is None) == (alive is None)
            seen[name] = Seen(member, alive, before.since_at if before and is_unchanged else now)
        own = seen[self._name].alive if self._name in seen else None
        if self.claim and self._connected_at and (own is None or own.place != self._make_heartbeat().place):
            self.changed.set()  # see `_challenge`
        self.were_up |= {name for name, node in seen.items() if node.alive is not None}
        if seen == self.seen:
            return
        serials = {name: entry.member.serial for name, entry in seen.items()}  # a name may have been reused meanwhile
        removed = {name for name, entry in self.seen.items() if entry.member.serial != serials.get(name)}
        self.seen = seen
        self.on_change(removed)
        self._updated.set()
        self._updated = asyncio.Event()
        try:
            files.replace(self._file, msgspec.json.encode(seen), durable=True)
        except OSError as error:  # a full disk; the list can be read from the store again
            log(f"cannot write {self._file}: {error.strerror}")

    async def stay_alive(self) -> None:
        """Maintain this node's heartbeat lease until cancelled."""
        while True:
            try:
                await self._hold_lease()
                self._on_disconnected("cannot reach the cluster store: no response")
            except LeaseNotFound:  # the store was moved
                await asyncio.sleep(FAST_RETRY_S)
                continue
            except Error as error:
                self._on_disconnected(error.message)
            await asyncio.sleep(RETRY_S)

    async def _hold_lease(self) -> None:
        lease = await self._store.lease(self._alive_s)
        self._lease = lease.id
        try:
            lost = asyncio.create_task(lease.lost.wait())
            while lease.is_alive():
                self.changed.clear()
                await self._write_heartbeat(lease.id)
                if self.trouble:
                    log("the cluster store is available again")
                if self.trouble or not self._connected_at:
                    self._connected_at = time.monotonic()
                    self.on_connection()
                self.trouble, self.cut_off_at = "", 0.0
                changed = asyncio.create_task(self.changed.wait())
                await asyncio.wait((lost, changed), return_when=asyncio.FIRST_COMPLETED)
                changed.cancel()
            if boottime() < lease.deadline():
                raise LeaseNotFound("cannot renew the heartbeat lease of this node: it has expired")
        finally:
            lost.cancel()
            lease.release()

    async def _write_heartbeat(self, lease: int) -> None:
        """Write the heartbeat. Raises Conflict while a copy of this home is running, which would duplicate its work."""
        if self.claim is not None:
            await self._contest(self.claim, lease)
        if copy := await self._duplicate_heartbeat():
            text = f"cannot run as {self._name}: a copy of this home is running as {self._name} on {copy.host}"
            raise Conflict(text, hint="stop one of them", code="copy_runs")
        key, heartbeat = f"{ALIVE}/{self._name}", self._make_heartbeat()
        entry = (await self._store.get(key)).entry
        # A delayed write must not move the entry from a newer lease to the old one, with which it would expire.
        same = (CreateRev(key, 0),) if entry is None else (CreateRev(key, entry.create_rev), LeaseIs(key, entry.lease))
        if not (await self._store.txn(same, (Put(key, msgspec.json.encode(heartbeat), lease),))).ok:
            await self._write_heartbeat(lease)  # the old entry has just expired

    async def _contest(self, claim: NameClaim, lease: int) -> None:
        """If another copy of this edge node runs, or has run beside this one, wait until an operator chooses."""
        heartbeat = self._make_heartbeat()
        own = WaitingCopy(copy_id(heartbeat.place), heartbeat.host[:255], max(0.0, heartbeat.started_at))
        await claim.verdict(own.id)
        if not claim.state and await self._challenge():
            await claim.publish(own, lease)
        if not claim.state:
            return
        self._copied_at = self._copied_at or time.monotonic()
        self.trouble = ""  # so that the new reason is logged
        command = f"hw node choose {self._name}"
        self._on_disconnected(f"a copy of this home runs as {self._name}; this one, {own.id}, waits for `{command}`")
        await self._store.txn((LeaseIs(f"{ALIVE}/{self._name}", lease),), (Delete(f"{ALIVE}/{self._name}"),))
        await claim.await_choice(own, lease)
        self.takeovers += 1
        await self._challenge()

    async def _challenge(self) -> bool:
        """Delete another home's heartbeat, which may be from before a reboot. Returns whether that home restores it."""
        key, place = f"{ALIVE}/{self._name}", self._make_heartbeat().place
        entry = (await self._store.get(key)).entry
        if entry is None or _decoded(entry.value, Alive).place == place:
            return False
        self._copied_at = time.monotonic()
        await self._store.txn((CreateRev(key, entry.create_rev),), (Delete(key),))
        await asyncio.sleep(CHALLENGE_S)
        return (await self._store.get(key)).entry is not None

    async def _duplicate_heartbeat(self) -> Alive | None:
        """The heartbeat of another home that runs as this node. This home's own heartbeat from before a power failure
        looks the same, but expires soon.
        """
        own_location = self._make_heartbeat().place
        while True:
            value = (await self._store.get(f"{ALIVE}/{self._name}")).value
            other = _decoded(value, Alive) if value is not None else None
            if other is None or other.place == own_location:
                self._copied_at = 0.0
                return None
            self._copied_at = self._copied_at or time.monotonic()
            # same boot id, so no power failure
            is_here = other.place.partition(":")[0] == own_location.partition(":")[0]
            if is_here or time.monotonic() > self._copied_at + self._alive_s + RETRY_S:
                return other
            await asyncio.sleep(RETRY_S)

    async def has_copy(self) -> bool:
        """Whether this home is a copy of the node, and the original runs."""
        return bool(self.claim and self.claim.state) or await self._duplicate_heartbeat() is not None

    def _on_disconnected(self, reason: str) -> None:
        if not self.trouble:
            log(f"{reason}; this node keeps running independently and will retry")
            self.on_connection()
        self.trouble, self.cut_off_at = reason, self.cut_off_at or time.time()
        self.were_up.clear()

    async def leave(self) -> None:
        """Delete the heartbeat, if the store is available, so that other nodes see the shutdown at once."""
        is_waiting = self.claim is not None and self.claim.state
        if self.trouble and not is_waiting:
            return
        with suppress(Error, TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                if self.claim is not None and is_waiting:
                    await self.claim.withdraw(copy_id(self._make_heartbeat().place))
                key = f"{ALIVE}/{self._name}"
                await self._store.txn((LeaseIs(key, self._lease),), (Delete(key),))


async def update(shared: Store, name: str, change: Callable[[Member], Member], new: Member | None = None) -> None:
    """Update a member record. If there is none, start from `new`, or raise NotFound without it."""
    entry = (await shared.get(node_key(name))).entry
    member = _decoded(entry.value, Member) if entry is not None else new
    if member is None:
        raise not_found(name)
    changed = change(member)
    if entry is None or changed != _decoded(entry.value, Member):
        compare = CreateRev(node_key(name), entry.create_rev if entry is not None else 0)
        if not (await shared.txn((compare,), (Put(node_key(name), msgspec.json.encode(changed)),))).ok:
            raise not_found(name)


def not_found(name: str) -> NotFound:
    """The error for an unknown node."""
    return NotFound(f"cannot find node {name[:80]!r}", hint="list the nodes with `hw node ls`", code="no_such_node")


def is_same(member: Member, serial: str) -> bool:
    """Whether this is the serial number of the member's certificate."""
    return int(member.serial, 16) == int(serial, 16)


def _apply(entries: dict[str, bytes], events: list[Event]) -> None:
    for event in events:
        if event.deleted:
            entries.pop(event.key, None)
        else:
            entries[event.key] = event.entry.value


def _decoded[Value](value: bytes, kind: type[Value]) -> Value:
    try:
        return msgspec.json.decode(value, type=kind)
    except msgspec.DecodeError as error:
        raise Corrupt(f"cannot read an entry of the cluster store: {error}") from error
