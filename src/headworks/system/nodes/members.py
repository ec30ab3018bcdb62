"""Members: the nodes of the platform, as the shared store tells them.

    /node/NAME     a member; removing it locks the node out
    /alive/NAME    leased: a node that dies is missed after 6 s, an edge node after 5 min

Each node watches both, and keeps what it saw last in a file. So it knows its callers while the store is away, also
after a restart. Only the store can say who lives: while it is away, that is not known.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import msgspec

from headworks import files
from headworks.errors import Conflict, Corrupt, Error, NotFound
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.nodes.identity import Peer
from headworks.store import CreateRev, Delete, Event, LeaseIs, Put, Store
from headworks.store.errors import LeaseNotFound
from headworks.store.kept_lease import boottime

NODES, ALIVE, JOINING = "/node", "/alive", "/joining"
ALIVE_S = 6.0
EDGE_ALIVE_S = 300.0  # TCP backoff on a congested link can stall a connection and its successor for minutes
CHALLENGE_S = 10.0  # for a running edge node to restore its deleted heartbeat
AGAIN_S = 1.0
SOON_S = 0.1
LEAVE_S = 1.0
Value = TypeVar("Value")


class Member(msgspec.Struct, frozen=True):
    """`/node/NAME`. `serial`: of its certificate. `by`: who invited it."""

    address: str
    serial: str
    joined_at: float
    by: str = ""
    labels: dict[str, str] = {}
    draining: bool = False
    edge: bool = False
    knows_edges: bool = False  # its version enforces the permissions of edge nodes

    def has_labels(self, labels: dict[str, str]) -> bool:
        """Whether it has these, and none of those with an empty value."""
        return all(self.labels.get(name, "") == value for name, value in labels.items())

    def with_labels(self, labels: dict[str, str]) -> Member:
        """This member with these, too, and without those with an empty value."""
        merged = {name: value for name, value in {**self.labels, **labels}.items() if value}
        return msgspec.structs.replace(self, labels=merged)


class Alive(msgspec.Struct, frozen=True):
    """`/alive/NAME`: what a living node says of itself. `place`: its home, and the start of its machine."""

    version: str
    units: int
    started_at: float
    host: str = ""
    place: str = ""


class Seen(msgspec.Struct, frozen=True):
    """A member as it was seen last. `alive` is None when it is down; `since_at`: since when it is up or down."""

    member: Member
    alive: Alive | None
    since_at: float


def node_key(name: str) -> str:
    """Where a member is kept."""
    return f"{NODES}/{name}"


def joining_key(name: str) -> str:
    """Where a member is noted that has not used the shared store yet: `admission.py` says why."""
    return f"{JOINING}/{name}"


def last_seen(home: Path) -> dict[str, Seen]:
    """The members as this node saw them last."""
    try:
        return msgspec.json.decode((home / Layout.NODE_MEMBERS).read_bytes(), type=dict[str, Seen])
    except (OSError, msgspec.DecodeError):
        return {}  # the store tells it again


class Members:
    """What this node knows of all. `about` says what it tells of itself."""

    def __init__(
        self, home: Path, name: str, store: Store, about: Callable[[], Alive], alive_s: float = ALIVE_S
    ) -> None:
        self._file, self._name, self._store, self._about = home / Layout.NODE_MEMBERS, name, store, about
        self._alive_s, self._lease = alive_s, -1
        self._copied_at = 0.0  # since when another home is seen to run as this node
        self._entries: dict[str, dict[str, bytes]] = {}  # by prefix, as the store has them now
        self.seen: dict[str, Seen] = last_seen(home)
        self.were_up: set[str] = set()  # as the store has said since this node is connected
        self.trouble = ""  # why nothing is known of others
        self.cut_off_at = time.time()  # since when; 0 while the shared store answers
        self._connected_at = 0.0
        self._updated = asyncio.Event()  # set when `seen` changes; then there is a new one
        self.changed = asyncio.Event()  # set it when this node has something else to tell of itself
        self.on_change: Callable[[set[str]], None] = lambda removed: None
        self.on_connection: Callable[[], None] = lambda: None  # the store was lost or has recovered

    async def is_member(self, name: str, serial: str) -> bool:
        """Whether this certificate is that of a member. One that is not known yet is looked up in the store."""
        if (seen := self.seen.get(name)) is not None and is_same(seen.member, serial):
            return True
        try:
            found = (await self._store.get(node_key(name))).value
        except Error:
            return False
        return found is not None and is_same(_decoded(found, Member), serial)

    async def until(self, holds: Callable[[dict[str, Seen]], bool], wait_s: float) -> None:
        """Wait until this is true of `seen`, but not longer: the store may be away."""
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while not holds(self.seen):
                    await self._updated.wait()

    def connected_s(self) -> float:
        """For how long this node has been connected to the shared store."""
        return time.monotonic() - self._connected_at if self._connected_at and not self.trouble else 0.0

    def may_be_copy(self) -> bool:
        """Whether another home holds this node's heartbeat, or the first attempt to take it is still in progress."""
        return bool(self._copied_at) or not (self._connected_at or self.trouble)

    def is_edge(self, name: str) -> bool:
        """Whether a member is an edge node."""
        return name in self.seen and self.seen[name].member.edge

    def servers(self) -> list[Peer]:
        """The members that are not edge nodes, as last seen."""
        return [Peer(name, seen.member.address) for name, seen in self.seen.items() if not seen.member.edge]

    def is_up(self, name: str) -> bool:
        """Whether a node lives, as far as is known."""
        return name in self.seen and self.seen[name].alive is not None

    async def follow(self, prefix: str) -> None:
        """Watch one kind of entries. Runs until it is cancelled."""
        while True:
            try:
                rev = -1
                async for batch in self._store.watch(prefix):
                    if rev < 0:  # from now on nothing is missed
                        found = await self._store.list(prefix)
                        self._entries[prefix], rev = {entry.key: entry.value for entry in found.entries}, found.rev
                        self._update()
                    if events := [event for event in batch.events if event.entry.mod_rev > rev]:
                        _apply(self._entries[prefix], events)
                        self._update()
            except Error:
                pass  # `stay_alive` tells it
            await asyncio.sleep(AGAIN_S)

    def _update(self) -> None:
        """Take over what the store says. `since_at` changes when a node comes or goes."""
        if len(self._entries) < 2:
            return
        if not self.trouble:
            self.cut_off_at = 0.0
        now, seen = time.time(), dict[str, Seen]()
        for key, value in self._entries[NODES].items():
            name = key.removeprefix(f"{NODES}/")
            living, before = self._entries[ALIVE].get(f"{ALIVE}/{name}"), self.seen.get(name)
            try:
                member, alive = _decoded(value, Member), _decoded(living, Alive) if living is not None else None
            except Corrupt as error:
                log(f"{error.message}; ignoring node {name}")
                continue
            stays = before is not None and (before.alive is None) == (alive is None)
            seen[name] = Seen(member, alive, before.since_at if before and stays else now)
        if self._alive_s > CHALLENGE_S and self._connected_at and f"{ALIVE}/{self._name}" not in self._entries[ALIVE]:
            self.changed.set()  # see `_challenge`
        self.were_up |= {name for name, one in seen.items() if one.alive is not None}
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
        except OSError as error:  # a full disk: the store tells it again
            log(f"cannot write {self._file}: {error.strerror}")

    async def stay_alive(self) -> None:
        """Hold the lease that shows others that this node lives. Runs until it is cancelled."""
        while True:
            try:
                await self._hold_lease()
                self._lost("cannot reach the cluster store: no response")
            except LeaseNotFound:  # the store was moved
                await asyncio.sleep(SOON_S)
                continue
            except Error as error:
                self._lost(error.message)
            await asyncio.sleep(AGAIN_S)

    async def _hold_lease(self) -> None:
        lease = await self._store.lease(self._alive_s)
        self._lease = lease.id
        try:
            lost = asyncio.create_task(lease.lost.wait())
            while lease.is_alive():
                self.changed.clear()
                await self._say_alive(lease.id)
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

    async def _say_alive(self, lease: int) -> None:
        """Write what this node says of itself. Raises Conflict while a copy of its home runs elsewhere: both would do
        the same work.
        """
        if self._alive_s > CHALLENGE_S and not self._connected_at and not self._copied_at:
            await self._challenge()
        if copy := await self._copy():
            text = f"cannot run as {self._name}: a copy of this home is running as {self._name} on {copy.host}"
            raise Conflict(text, hint="stop one of them", code="copy_runs")
        key, about = f"{ALIVE}/{self._name}", self._about()
        entry = (await self._store.get(key)).entry
        # If this write arrives late, it must not take the entry from a newer lease: it would end with the old one.
        same = (CreateRev(key, 0),) if entry is None else (CreateRev(key, entry.create_rev), LeaseIs(key, entry.lease))
        if not (await self._store.txn(same, (Put(key, msgspec.json.encode(about), lease),))).ok:
            await self._say_alive(lease)  # the old entry has just ended

    async def _challenge(self) -> None:
        """Delete a heartbeat from before a reboot instead of waiting for a long lease. A running copy restores it."""
        key = f"{ALIVE}/{self._name}"
        entry = (await self._store.get(key)).entry
        if entry is not None and _decoded(entry.value, Alive).place != self._about().place:
            self._copied_at = time.monotonic()
            await self._store.txn((CreateRev(key, entry.create_rev),), (Delete(key),))
            await asyncio.sleep(CHALLENGE_S)

    async def _copy(self) -> Alive | None:
        """Another home that runs as this node. What this one has written before its machine lost power looks the same,
        but ends soon.
        """
        own = self._about().place
        while True:
            value = (await self._store.get(f"{ALIVE}/{self._name}")).value
            other = _decoded(value, Alive) if value is not None else None
            if other is None or other.place == own:
                self._copied_at = 0.0
                return None
            self._copied_at = self._copied_at or time.monotonic()
            is_here = other.place.partition(":")[0] == own.partition(":")[0]  # on a machine that has not lost power
            if is_here or time.monotonic() > self._copied_at + self._alive_s + AGAIN_S:
                return other
            await asyncio.sleep(AGAIN_S)

    async def has_copy(self) -> bool:
        """Whether this home is a copy of the node, and the original runs."""
        return await self._copy() is not None

    def _lost(self, reason: str) -> None:
        if not self.trouble:
            log(f"{reason}; this node keeps running independently and will retry")
            self.on_connection()
        self.trouble, self.cut_off_at = reason, self.cut_off_at or time.time()
        self.were_up.clear()

    async def leave(self) -> None:
        """Tell others at once that this node goes down, if the store answers."""
        if self.trouble:
            return
        with suppress(Error, TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                key = f"{ALIVE}/{self._name}"
                await self._store.txn((LeaseIs(key, self._lease),), (Delete(key),))


async def update(shared: Store, name: str, change: Callable[[Member], Member], new: Member | None = None) -> None:
    """Change a member. `new`: what it is if there is none; without it, NotFound is raised."""
    entry = (await shared.get(node_key(name))).entry
    known = _decoded(entry.value, Member) if entry is not None else new
    if known is None:
        raise not_found(name)
    changed = change(known)
    if entry is None or changed != _decoded(entry.value, Member):
        compare = CreateRev(node_key(name), entry.create_rev if entry is not None else 0)
        if not (await shared.txn((compare,), (Put(node_key(name), msgspec.json.encode(changed)),))).ok:
            raise not_found(name)


def not_found(name: str) -> NotFound:
    """The error for a name that no node has."""
    return NotFound(f"cannot find node {name[:80]!r}", hint="list the nodes with `hw node ls`", code="no_such_node")


def is_same(member: Member, serial: str) -> bool:
    """Whether a certificate with this serial number is that of the member."""
    return int(member.serial, 16) == int(serial, 16)


def _apply(known: dict[str, bytes], events: list[Event]) -> None:
    for event in events:
        if event.deleted:
            known.pop(event.key, None)
        else:
            known[event.key] = event.entry.value


def _decoded(value: bytes, kind: type[Value]) -> Value:
    try:
        return msgspec.json.decode(value, type=kind)
    except msgspec.DecodeError as error:
        raise Corrupt(f"cannot read an entry of the cluster store: {error}") from error
