"""Shared topics: one node stores the embedded topics, and the others reach its broker through the topic link.

    /topics/place        the node that stores them; written when a node first needs topics
    /topics/own/NODE     a node that uses local topics instead
    /topics/kafka        the service to which they were migrated (`hosted_topics.py`)

The storing node is the first node or, in a cluster without one, the node that first needs topics. Only a user changes
it. A node that already has records keeps its local topics until a user decides otherwise. During a cluster store
outage, the saved location stays in effect (`nodes/topic_location.py`).

Used by `topics_start.py`. Read next: `nodes/topic_link.py`, `processes/broker.py`.
"""

import asyncio
import hashlib
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.core.releases.deployed_apps import topics_of
from headworks.errors import Corrupt, Error, Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.process_log import log
from headworks.model.events import Requested
from headworks.model.specs import TopicSpec, UnitSpec
from headworks.model.state import Instance, Request, State
from headworks.nodes import identity as identities
from headworks.nodes import topic_location
from headworks.nodes.identity import Identity, Peer, require_server
from headworks.nodes.topic_calls import LinkSettings, calling_context, open_link
from headworks.nodes.topic_location import Choice, HostedKafka, TopicLocation, needs_other_node, role_of, uses_shared
from headworks.store import CreateRev, Delete, Put, Store
from headworks.streams.access import BrokerUser
from headworks.streams.address import LOOPBACK_HOST, free_port
from headworks.streams.handover import NodeClient
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.edge.edge_kafka import EdgeKafka
from headworks.system.cluster.members import Member, last_seen
from headworks.system.cluster.membership import Nodes
from headworks.system.cluster.mirror import Mirror, decode, encode
from headworks.system.cluster.topics import hosted_topics
from headworks.system.loop.tasks import repeat, start_task
from headworks.system.processes.broker import RANK, WATCHDOG_S, Broker
from headworks.system.processes.declared_topics import with_converted_schemas
from headworks.system.processes.own_process import OwnProcess, ProcessSpec
lazy from headworks.config.cluster_connection import connection_of
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.topics import declare
lazy from headworks.system.scheduling.topic_source import next_offset

TOPICS, PLACE, OWN, KAFKA = "/topics", "place", "own/", "kafka"
# between probes of the storing node: normally, and while it is starting
PROBE_INTERVAL_S, FAST_PROBE_INTERVAL_S = 3.0, 0.2
BROKER_START_S = 20.0  # for a live node to start its broker
STORE_S = 5.0
WHY_S = 2.0  # how long `hw why` waits for the storing node
GRACE_S = 2.0
MIGRATION_S, PORTS_S = 1.0, 15.0  # between checks for the end of a migration, and for replaced Kafka members
BY = "a change of this node's topic location"


class Named(msgspec.Struct, frozen=True):
    """An entry below `/topics`."""

    node: str


def _decode_entry(name: str, data: bytes) -> Named | HostedKafka:
    return decode(data, HostedKafka) if name == KAFKA else decode(data, Named)


class ClusterTopics:
    """Chooses this node's topic location, runs the link, and monitors the storing node."""

    def __init__(self, home: str, nodes: Nodes, broker: Broker, boot: BootConnection) -> None:
        self._home, self._nodes, self._broker = home, nodes, broker
        self._identity: Identity | None = None
        self._members: dict[str, Member] = {}
        self._store: Store | None = None
        self._mirror: Mirror[Named | HostedKafka] | None = None
        self._following: asyncio.Task[None] | None = None
        self._update_lock = asyncio.Lock()
        self._wake, self._probe_requested = asyncio.Event(), asyncio.Event()
        self._is_free = False  # the local broker has exited, so the link can bind its address
        self._settings = self._written = b""  # of the link
        self.is_reached, self._failed_at, self._probed_at = False, 0.0, 0.0
        self._outage, self._moving = "", MovingTopics(home)
        self._edge_kafka = EdgeKafka(home, nodes)
        self.process = OwnProcess(boot, "@link", self._wanted)
        self.process.on_up += [self._probe_requested.set, broker.reached]
        broker.process.on_up.append(self.changed)
        boot.on_seen.append(self._boot_seen)

    async def _boot_seen(self, *_: object) -> None:
        """A broker or a link of an earlier system process may still run."""
        self.changed()

    def changed(self) -> None:
        """Schedule an update after a change to the members, the configuration or the need for topics."""
        self._wake.set()

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        try:
            await asyncio.gather(
                repeat(self._turn, self._wake),
                repeat(self._check_link, self._probe_requested),
                self.process.follow(),
                self._edge_kafka.follow(),
            )
        finally:
            self._follow(None)

    # --- topic location

    async def _turn(self) -> float | None:
        self._follow(self._nodes.shared)
        await self.update()
        self._edge_kafka.update(self._broker.topic_place.kafka)
        if self._wanted() is None:
            await self.process.stop()
        if (self._broker.is_elsewhere or self._broker.is_paused) and not self._is_free:
            await self._broker.process.stop()
            return FAST_PROBE_INTERVAL_S
        try:
            async with asyncio.timeout(STORE_S):
                await self._publish_location()
        except Error, TimeoutError:  # the store is unavailable
            return STORE_S
        location = self._broker.topic_place
        if self._broker.is_paused or (location.kafka and not location.kafka_url):
            return MIGRATION_S
        return PORTS_S if location.kafka else None

    @property
    def _published_kafka(self) -> HostedKafka | None:
        entry = self._mirror.values.get(KAFKA) if self._mirror is not None else None
        return entry if isinstance(entry, HostedKafka) else None

    def has_switched(self) -> bool:
        """Whether the migration is in the cluster store, and no service of this node has the old address."""
        location, instances = self._broker.topic_place, self._broker.controller.state.instances.values()
        runs = {instance.run.id for instance in instances if instance.run is not None}
        is_published = self._published_kafka is not None and not self._published_kafka.ended
        return is_published and bool(location.kafka_url) and runs.isdisjoint(location.stale_runs)

    def _follow(self, store: Store | None) -> None:
        if store is not self._store:
            if self._following is not None:
                self._following.cancel()
            self._store, self._mirror, self._following = store, None, None
            if store is not None:
                self._mirror = Mirror(store, TOPICS, _decode_entry)
                self._mirror.on_change.append(self.changed)
                self._following = start_task(self._mirror.follow())

    async def update(self, chosen: Choice | None = None, migrated_to: HostedKafka | None = None) -> None:
        """Update the topic location. If the broker accepts a record while it shuts down, the topics stay local."""
        async with self._update_lock:
            has_ended, members = not self._broker.process.run, self._nodes.members
            seen = members.seen if members is not None else last_seen(Path(self._home))
            self._members = {name: node.member for name, node in seen.items()}
            before = self._broker.topic_place
            entry = self._mirror.values.get(PLACE) if self._mirror is not None else None
            known = replace(before, node=entry.node, is_needed=True) if entry is not None else before
            known = known if chosen is None else replace(known, chosen=chosen)
            if migrated_to is not None and before.kafka is None:
                if not (self._broker.is_paused and has_ended):
                    raise Refused("cannot switch to Kafka: the topics are not paused", hint="run `hw topic migrate`")
                known = replace(known, kafka=replace(migrated_to, node=before.here, generation=known.ended_migrations))
            elif kafka := self._published_kafka:
                known = hosted_topics.with_published(known, kafka)
            self._identity, location = await asyncio.to_thread(self._update_location, known, before)
            is_paused = location.role == "stores" and not location.kafka and hosted_topics.is_migrating(self._home)
            if is_paused != self._broker.is_paused:
                self._broker.is_paused = is_paused
                self._broker.process.wake.set()
            self._is_free = has_ended and not self._broker.process.run
            if location != before:
                self._on_moved(before, location)
            is_switch = location.role != "own" and _kafka_ports(location) != _kafka_ports(before)
            self._restart_stages(location, is_new=is_switch or location.shared_address != before.shared_address)
            self.process.wake.set()
            self._probe_requested.set()

    def _update_location(self, known: TopicLocation, before: TopicLocation) -> tuple[Identity | None, TopicLocation]:
        """Load this node's identity, then compute and save its topic location. Runs in a thread."""
        try:
            identity = identities.load(self._home)
        except Corrupt:  # `hw status` reports this, and the location stays unchanged
            return None, before
        if identity is None:
            topic_location.remove(self._home)
            return None, TopicLocation()
        if before.kafka and before.role == "stores" and known.ended_migrations > before.ended_migrations:
            hosted_topics.set_obsolete_topics_aside(Path(self._home), before.kafka.service)
        node = known.node if known.is_needed else identity.first_node
        chosen = "" if node == identity.name else known.chosen  # the choice did not cover the records it will store
        if identity.edge:  # it must keep working while it is offline
            chosen = "own"
        has_records = not chosen and node != identity.name and any(with_records(Path(self._home)))
        role = role_of(node, identity.name, chosen, has_records=has_records)
        port = known.port or (free_port(Path(self._home)) if role == "own" else 0)
        location = TopicLocation(role, node, identity.name, known.is_needed, chosen, port, known.stale_runs)
        location = replace(location, ended_migrations=known.ended_migrations)
        if location.shared_address != before.shared_address:
            location = replace(location, stale_runs=tuple(running_stages(self._broker.controller.state)))
        if known.kafka is not None:
            kafka = hosted_topics.with_current_ports(self._home, known.kafka)
            location = replace(
                location, kafka=kafka, kafka_url=hosted_topics.prepare_access(identity, kafka) or known.kafka_url
            )
        if _kafka_ports(location) != _kafka_ports(before) or (location.kafka_url and role != before.role):
            clients = running_clients(self._broker.controller.state, only_shared=role == before.role == "own")
            location = replace(location, stale_runs=tuple(clients))
        if location != topic_location.read(self._home):
            topic_location.save(self._home, location)
        return identity, location

    def _on_moved(self, before: TopicLocation, location: TopicLocation) -> None:
        if (location.role, location.node) != (before.role, before.node):
            self.is_reached, self._outage, self._failed_at = False, "", 0.0
            if location.is_needed or location.role == "own":
                log(describe_location(location))
        self._broker.move(location)

    def _restart_stages(self, location: TopicLocation, *, is_new: bool) -> None:
        """Restart the units that resolved `shared:` before it changed. They would otherwise write to a local topic of
        that name, and the records would never reach the shared one. Each gets its own request, so none waits.
        """
        controller = self._broker.controller
        if location.here and (is_new or location.stale_runs) and not controller.state.shutting_down:
            was_migrated = location.kafka_url or location.ended_migrations
            running = running_clients(controller.state) if was_migrated else running_stages(controller.state)
            for run, instance in running.items():
                if is_new or run in location.stale_runs:
                    name = f"t-{hashlib.blake2b(run.encode(), digest_size=5).hexdigest()}"
                    request = Request(name, "restart", (instance.name,), BY, controller.now().wall)
                    controller.report(Requested(request))

    async def _publish_location(self) -> None:
        """Publish the storing node if none is set and topics are needed, and whether this node has local topics."""
        location, mirror, store = self._broker.topic_place, self._mirror, self._store
        if mirror is None or store is None or mirror.place is None or not location.here:
            return
        is_needed = location.is_needed or self._broker.is_needed() or self._is_needed_for_edges(location.here)
        is_edge = self._identity is not None and self._identity.edge
        if PLACE not in mirror.values and not self._broker.external and is_needed and not is_edge:
            key, node = f"{TOPICS}/{PLACE}", location.node if location.node in self._members else location.here
            await store.txn((CreateRev(key, 0),), (Put(key, encode(Named(node))),))
        published, is_server = self._published_kafka, self._identity is not None and not self._identity.edge
        if is_server and location.kafka and (not published or published.rank < location.kafka.rank):
            await store.put(f"{TOPICS}/{KAFKA}", encode(location.kafka))
        is_own, name = location.role == "own" and not self._broker.external, f"{OWN}{location.here}"
        if is_own != (name in mirror.values):
            key = f"{TOPICS}/{name}"
            await store.txn((), (Put(key, encode(Named(location.here))) if is_own else Delete(key),))

    def _is_needed_for_edges(self, local_node: str) -> bool:
        """All servers see this need at once. Only the oldest live one acts, so that the location is predictable."""
        members = self._nodes.members
        if members is None or not any(user.groups for user in self._edges().values()):
            return False
        live = (server.name for server in members.servers() if members.is_up(server.name))
        return local_node == min(live, key=lambda name: (members.seen[name].member.joined_at, name), default="")

    # --- API operations

    def with_own_topics(self) -> list[str]:
        """The nodes that use local topics."""
        location, entries = self._broker.topic_place, self._mirror.values if self._mirror is not None else {}
        published = {entry.node for name, entry in entries.items() if name.startswith(OWN)} - {
            location.here,
            location.node,
        }
        return sorted((published & self._members.keys()) | ({location.here} if location.role == "own" else set()))

    async def choose(self, choice: Choice) -> None:
        """Switch this node between local and shared topics."""
        location = self._broker.topic_place
        if choice != "own":
            require_server(self._identity, "give up the local topics")
        if location.role == "stores" and choice == "own":
            hint = "run `hw node topics here` on another node first; nothing was changed"
            raise Refused(
                f"cannot switch {location.here} to local topics: it stores the topics of the whole cluster", hint=hint
            )
        await self.update(choice)
        self.changed()

    async def store_here(self) -> None:
        """Make this node store the shared topics, which ends a migration. No records are copied."""
        require_server(self._identity, "store the topics of the cluster")
        local_node, store = self._broker.topic_place.here, self._nodes.shared
        assert store is not None
        try:
            async with asyncio.timeout(STORE_S):
                changes = [Put(f"{TOPICS}/{PLACE}", encode(Named(local_node)))]
                if kafka := self._broker.topic_place.kafka:
                    changes.append(Put(f"{TOPICS}/{KAFKA}", encode(replace(kafka, ended=True))))
                await store.txn((), changes)
                while self._broker.topic_place.node != local_node or self._broker.topic_place.kafka:
                    await asyncio.sleep(FAST_PROBE_INTERVAL_S / 4)
        except (TimeoutError, Unavailable) as error:
            text = f"cannot make {local_node} the node that stores the topics: the cluster store is not responding"
            text += f" ({error.message})" if isinstance(error, Unavailable) else ""
            raise Unavailable(text, hint="run `hw node topics` to check whether the change took effect") from None

    def warning(self) -> str:
        """A warning if this node uses local topics without a user having chosen that."""
        location = self._broker.topic_place
        if location.role != "own" or location.chosen or not location.node or location.node == location.here:
            return ""
        text = (
            f"{location.here} keeps its local topics because they contain records, while other nodes use the topics "
            f"on {location.node}"
        )
        return f"{text}; see `hw node topics`"

    # --- availability of the storing node

    def trouble(self) -> str:
        """Why the topics on another node are unavailable. Reads the link's log."""
        return self.process.trouble() or self._outage

    @property
    def away(self) -> str:
        """Why the storing node is unavailable; empty unless an outage has been confirmed."""
        return self._outage

    async def outage_for(self, unit: UnitSpec) -> str:
        """Probe the storing node on behalf of a stage or trigger, and describe any outage. Unlike `away`, this has no
        grace period and also covers nodes with local topics.
        """
        location = self._broker.topic_place
        if self._broker.external or location.kafka or not needs_other_node(unit, location.role):
            return ""
        try:
            async with asyncio.timeout(WHY_S):
                reason = await self._probe(location)
        except TimeoutError:
            reason = f"no response within {WHY_S:g} s"
        return reason and _outage_text(location, reason)

    async def come_up(self) -> bool:
        """Wait until the topics are available, or a new probe shows that they are not."""
        started_at = time.monotonic()
        self.changed()
        self._probe_requested.set()
        while time.monotonic() < started_at + 2 * BROKER_START_S and self._broker.is_elsewhere:
            if self._probed_at >= started_at and (self._outage or (self.is_reached and self.process.up.is_set())):
                return self.is_reached
            if await asyncio.to_thread(self.process.trouble):
                break
            await asyncio.sleep(FAST_PROBE_INTERVAL_S / 10)
        return False

    async def _check_link(self) -> float | None:
        location, started_at = self._broker.topic_place, time.monotonic()
        if not self._broker.is_elsewhere or not (location.is_needed or self._broker.is_needed()):
            self.is_reached, self._outage, self._failed_at = False, "", 0.0
            return (
                await self._moving.turn(self._broker.controller.state, location)
                if self.process.run or location.kafka_url
                else None
            )
        reason = await self._probe(location)
        if location.node != self._broker.topic_place.node:
            return 0.0
        was_reached, self.is_reached, self._probed_at = self.is_reached, not reason, started_at
        if not reason:
            if self._outage:
                log(f"the topics on {location.node} are available again")
                self._broker.controller.conditions.notify()
            self._outage, self._failed_at = "", 0.0
            if not was_reached:
                self._broker.reached()
            return PROBE_INTERVAL_S
        self._failed_at = self._failed_at or started_at
        if self._may_be_starting(location) and not self._outage and started_at < self._failed_at + BROKER_START_S:
            return FAST_PROBE_INTERVAL_S
        text = _outage_text(location, reason)
        if not self._outage:
            log(text)
            self._broker.controller.conditions.notify()
        self._outage = text
        return PROBE_INTERVAL_S / 3

    def _may_be_starting(self, location: TopicLocation) -> bool:
        """Whether a failed probe may only mean that the remote broker or this node is still starting."""
        members = self._nodes.members
        if members is None:
            return not self._nodes.removed_from
        return not members.trouble and (not location.node or members.is_up(location.node))

    async def _probe(self, location: TopicLocation) -> str:
        if self._nodes.removed_from:
            return f"this node was removed from the cluster; run `hw node rm {location.here}` on it to use local topics"
        if self._identity is None or not location.node:
            return "no node has been chosen to store them yet, which requires the cluster store"
        if (peer := self._peer(location)) is None:
            return "that node has left the cluster; run `hw node topics here` to store the topics on this node"
        try:
            context = await asyncio.to_thread(calling_context, self._identity)
            _, writer = await open_link(context, self._identity.platform, peer, NodeClient((LOOPBACK_HOST, 0)))
        except Unavailable as error:
            return error.message.removeprefix(f"cannot use the topics of {peer.name}: ")
        writer.transport.abort()
        return ""

    def _peer(self, location: TopicLocation) -> Peer | None:
        if self._identity is None or location.role == "stores":
            return None
        if location.node and location.node == self._identity.first_node:
            return self._identity.first_peer
        return Peer(location.node, self._members[location.node].address) if location.node in self._members else None

    # --- the link

    def _wanted(self) -> ProcessSpec | None:
        location, broker = self._broker.topic_place, self._broker
        if (
            self._identity is None
            or broker.external
            or location.kafka
            or not (location.is_needed or broker.is_needed())
        ):
            return None
        if location.role == "stores" and self._members.keys() <= {location.here}:
            return None
        local_addresses = [broker.bootstrap()] if location.role == "uses" and self._is_free else []
        settings = LinkSettings(
            self._peer(location),
            {name: member.serial for name, member in self._members.items() if not member.edge},
            frozenset(broker.unit_users()),
            broker.is_closed_to_guests,
            edges=self._edges(),
        )
        addresses = (*local_addresses, *([f"{LOOPBACK_HOST}:{location.port}"] if location.port else []))
        self._settings = msgspec.json.encode(settings, order="sorted")
        return ProcessSpec(
            folder=Path(self._home, Layout.LINK_FOLDER),
            module="headworks.nodes.topic_link",
            arguments=(self._home, *addresses),
            code=(*installed_code.BROKER, "nodes"),
            grace_s=GRACE_S,
            rank=RANK,
            watchdog_s=WATCHDOG_S,
            settings=" ".join((self._identity.serial, location.node, *addresses)),  # clients reconnect after a change
            prepare=self._prepare,
        )

    def _edges(self) -> dict[str, BrokerUser]:
        return self._nodes.apps.edges.broker_users() if self._nodes.apps is not None else {}

    def _prepare(self) -> None:
        if (settings := self._settings) != self._written:
            Path(self._home, Layout.LINK_FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
            files.replace(Path(self._home, Layout.LINK_SETTINGS), settings, durable=False)
            self._written = settings


class MovingTopics:
    """Declares the topics of movable units on the shared broker when this node has local topics. Such units still use
    the shared topics, and no other node may have their app.
    """

    def __init__(self, home: str) -> None:
        self._home = Path(home)
        self._done: tuple[str, dict[str, TopicSpec]] = "", {}

    async def turn(self, state: State, location: TopicLocation) -> float | None:
        """Declare any changed topics. Returns the delay until a retry, or None."""
        units = state.spec.units.values() if state.spec is not None and location.shared_address else ()
        apps = {unit.app for unit in units if uses_shared(unit)} & state.deployments.keys()
        desired = {name: topic for app in apps for name, topic in topics_of(state, state.deployments[app]).items()}
        if desired and (location.node, desired) != self._done:
            try:
                await asyncio.to_thread(self._declare, location, desired)
            except Error:  # the storing node is unavailable; the unit or its trigger reports that
                return PROBE_INTERVAL_S
            self._done = location.node, desired
        return None

    def _declare(self, location: TopicLocation, desired: dict[str, TopicSpec]) -> None:
        with connect(connection_of(self._home, location.kafka_url) or location.shared_address, 0) as client:
            specs = [with_converted_schemas(self._home, topic) for topic in desired.values()]
            for name, fault in declare(client, specs, embedded=not location.kafka_url).items():
                log(f"shared topic {name} differs from its declaration: {fault}")


def _kafka_ports(location: TopicLocation) -> tuple[int, ...]:
    """The bootstrap ports that units receive. Units restart when these change, as all old ones may be gone."""
    return location.kafka.ports if location.kafka and location.kafka_url else ()


def _outage_text(location: TopicLocation, reason: str) -> str:
    return (
        f"the {'shared ' * (location.role == 'own')}topics on {location.node or 'another node'} "
        f"are unavailable: {reason}"
    )


def running_stages(state: State) -> dict[str, Instance]:
    """The stage instances that are running and not being stopped, by run id."""
    units = state.spec.units if state.spec is not None else {}
    stages = {name for name, unit in units.items() if unit.stage is not None}
    return _running(state, stages)


def running_clients(state: State, *, only_shared: bool = False) -> dict[str, Instance]:
    """The same for all services that get a broker address, or only for those known to use the shared topics."""
    units = state.spec.units.values() if state.spec is not None else ()
    clients = [
        unit for unit in units if unit.kind != "task" and unit.uses_topics and unit.streams.startswith("embedded")
    ]
    return _running(
        state, {unit.full_name for unit in clients if not only_shared or unit.stage or unit.access or uses_shared(unit)}
    )


def _running(state: State, units: set[str]) -> dict[str, Instance]:
    instances = (
        (instance for instance in state.instances.values() if instance.unit in units and instance.up) if units else ()
    )
    return {
        instance.run.id: instance for instance in instances if instance.run is not None and instance.run.stop_at is None
    }


def with_records(home: Path) -> Iterator[str]:
    """The local topics that have ever received a record, once per such partition."""
    for directory in (home / Layout.TOPICS).glob("*-*"):
        try:
            is_empty = directory.name.startswith("__") or not next_offset(directory)
        except Error, OSError:  # an unreadable partition may hold records
            is_empty = False
        if not is_empty:
            yield directory.name.rpartition("-")[0]


def describe_location(location: TopicLocation) -> str:
    """Describe a topic location for the user."""
    if location.role == "stores":
        return "this node stores the topics of all nodes"
    if location.role == "uses":
        return f"this node uses the topics of {location.node}"
    return f"this node uses local topics; other nodes use the topics of {location.node or 'another node'}"
