"""Decides when the embedded broker runs, and how it is started.

It starts once a topic or stage is declared, its address is configured, topics already exist, or `hw topic` needs it,
and then keeps running. `streams: kafka://…` replaces it with an external cluster. In a cluster, one node runs it for
all (`system/cluster/topics/cluster_topics.py`).

Read next: `own_process.py` (supervision), `headworks/streams/__main__.py` (the broker),
`system/processes/declared_topics.py`.
"""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import msgspec

from headworks.config.cluster_connection import broker_endpoint
from headworks.errors import Conflict
from headworks.foundation import disk_reserve
from headworks.foundation.local_users import uids_of
from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.port_owners import ForeignListener
from headworks.model.specs import PlatformSpec
from headworks.nodes import topic_location
from headworks.nodes.topic_location import TopicLocation
from headworks.streams.access import OTHER_NODE
from headworks.streams.address import bootstrap_of
from headworks.streams.broker.problem_reports import rejected_clients
from headworks.streams.kafka.connection import ClusterConnection
from headworks.system.access.unit_users import unit_users
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.processes.broker_access import AccessWriter
from headworks.system.processes.own_process import OwnProcess, ProcessSpec
from headworks.system.processes.reader_registry import ReaderRegistry
from headworks.system.runs.port_conflicts import PortGuard

EMBEDDED = "embedded"
GRACE_S = 20.0  # to complete pending requests and sync their records
WATCHDOG_S = 60.0
SECRETS_S = 10.0  # interval for rereading passwords
PORT_CHECK_S = 0.5  # the starts within this time share one check of the port
RANK = -1.0  # stops after all units, which may produce until they exit


class OtherNodes(Protocol):
    """This node's view of the topics on other nodes."""

    is_reached: bool
    process: OwnProcess

    @property
    def away(self) -> str: ...
    def changed(self) -> None: ...
    def trouble(self) -> str: ...
    def warning(self) -> str: ...
    async def come_up(self) -> bool: ...


class Broker:
    """The platform's broker: embedded in this or another node, or external."""

    def __init__(self, home: str, controller: Controller, boot_connection: BootConnection) -> None:
        self._home, self.controller = home, controller
        self._directory = Path(home) / Layout.BROKER_FOLDER
        self._is_requested = False
        self.is_paused = False  # by `hw topic migrate`
        self._guests = b""
        self._port_guard = PortGuard(home)
        self._port_checked: tuple[PlatformSpec | None, float] = (None, 0.0)
        self._other_broker: ForeignListener | None = None
        self._access = AccessWriter(home)
        self.readers = ReaderRegistry(Path(home))
        self.process = OwnProcess(boot_connection, "@broker", self._wanted)
        self.topic_place = topic_location.read(home)
        self.others: OtherNodes | None = None  # set once this home joins a cluster
        self.on_moved: list[Callable[[], None]] = []  # called when the topics move or become reachable
        controller.on_commit.append(self.process.on_commit)

    @property
    def _platform(self) -> PlatformSpec:
        return self.controller.state.spec or PlatformSpec("", {}, shared_topics=())

    @property
    def engine(self) -> str:
        """The applied `engines: {streams: …}`, or the address of the migrated topics."""
        return self.topic_place.engine(self._platform.engines.get("streams", EMBEDDED))

    @property
    def external(self) -> bool:
        """Whether the topics are in an external cluster."""
        return self.engine.startswith("kafka")

    @property
    def is_elsewhere(self) -> bool:
        """Whether the topics are in the embedded broker of another node."""
        return self.topic_place.role == "uses" and not self.external

    @property
    def is_remote(self) -> bool:
        """Whether the topics are stored outside this home."""
        return self.external or self.is_elsewhere

    @property
    def away(self) -> str:
        """Why the node that stores the topics is unavailable; empty otherwise."""
        return self.others.away if self.others is not None and self.is_elsewhere else ""

    def move(self, location: TopicLocation) -> None:
        """Switch to a new topic location, which may hold different topics."""
        self.topic_place = location
        self.process.wake.set()
        self.reached()

    def reached(self) -> None:
        """Wake the components that are waiting for the topics."""
        for callback in self.on_moved:
            callback()

    @property
    def state(self) -> str:
        """`off`, `starting`, `up` or `external`. A reachable broker on another node counts as external."""
        if self.external:
            return "external"
        if self.is_elsewhere and self.others is not None:
            if self.others.is_reached and self.others.process.up.is_set():
                return "external"
            return "starting" if self.others.process.run else "off"
        return self.process.state

    def bootstrap(self) -> str:
        """Return the bootstrap address for clients."""
        return bootstrap_of(self._home, self.engine)

    def place(self) -> str | ClusterConnection:
        """Return the connection settings, including passwords. Raises Refused if one is unreadable, or Conflict."""
        self.check_port()
        return broker_endpoint(self._home, self.engine)

    def check_port(self) -> None:
        """Raise Conflict if clients would reach the broker of another platform, as in a restored copy. Blocks."""
        spec, (checked_spec, checked_at) = self.controller.state.spec, self._port_checked
        if self.process.up.is_set():
            self._other_broker = None
        elif spec is not checked_spec or time.monotonic() - checked_at > PORT_CHECK_S:
            listener = self._port_guard.find([int(self.bootstrap().rpartition(":")[2])]) if self._wanted() else None
            self._other_broker = listener if listener is not None and listener.is_broker else None
            self._port_checked = spec, time.monotonic()
        if (other := self._other_broker) is not None:
            hint = "stop that platform, or set another address with `engines: {streams: 'embedded://HOST:PORT'}`"
            raise Conflict(f"the broker's {other}", hint=hint)

    async def come_up(self) -> bool:
        """Start the broker if necessary, and return whether it is ready."""
        self._is_requested = True
        if self.is_paused:
            return False
        if self.others is not None:
            self.others.changed()
            if self.is_elsewhere and ((is_up := await self.others.come_up()) or self.is_elsewhere):
                return is_up
        if self.external:
            return True
        try:
            await asyncio.to_thread(self.check_port)
        except Conflict:
            return False
        return await self.process.come_up()

    def trouble(self) -> str:
        """Why the embedded broker does not start, or cannot be reached; empty if there is no problem."""
        if self.is_paused:
            return "the topics are paused by `hw topic migrate`"
        if self.is_elsewhere and self.others is not None:
            return self.others.trouble()
        if self._other_broker is not None and self._wanted():
            return f"the broker cannot start: {self._other_broker}"
        return "" if self.external else self.process.trouble()

    def warning(self) -> str:
        """Conditions that deserve attention although the topics are usable."""
        warnings = [self._node_warning()]
        if self.state == "up" and (clients := rejected_clients(Path(self._home))):
            warnings.append(f"the broker disconnected {' and '.join(clients)}; use the protocol of Kafka 2.1 or later")
        return "; ".join(filter(None, warnings))

    def _node_warning(self) -> str:
        """Warn about cluster behaviour that may surprise the user."""
        if self.others is None or self.external:
            return ""
        if self.is_elsewhere and (spec := self._platform.broker) is not None and (spec.users or spec.listen):
            warning = "this node's `broker:` settings have no effect" + " except for `local_login`" * spec.local_login
            return f"{warning}: {self.topic_place.node} stores the topics, so its settings apply"
        return self.others.warning()

    def is_needed(self) -> bool:
        """Whether this node needs topics."""
        is_needed = self._is_requested or self.process.run or self._platform.topics or self.engine != EMBEDDED
        is_needed = is_needed or self._platform.broker is not None
        is_needed = is_needed or any(unit.stage is not None for unit in self._platform.units.values())
        return bool(is_needed) or self._has_topics()

    def _wanted(self) -> ProcessSpec | None:
        is_for_others = self.topic_place.role == "stores" and self.topic_place.is_needed
        if self.is_paused or (self.topic_place.kafka and self.topic_place.role != "own"):
            return None
        if self.is_remote or not (is_for_others or self.is_needed()):
            return None
        return ProcessSpec(
            folder=self._directory,
            module="headworks.streams",
            arguments=(self._home,),
            code=installed_code.BROKER,
            grace_s=GRACE_S,
            rank=RANK,
            watchdog_s=WATCHDOG_S,
            settings=self.engine,
            refresh_s=SECRETS_S if self._platform.broker is not None else None,
            prepare=self._prepare,
        )

    def unit_users(self) -> list[int]:
        """The UIDs of the units that may use all topics."""
        return list(uids_of(unit_users(self._platform)))

    @property
    def is_closed_to_guests(self) -> bool:
        """Whether this node denies other local users access to some topics."""
        spec = self._platform.broker
        return "*" not in self._platform.shared_topics or (spec is not None and spec.local_login)

    def declare_readers(self) -> None:
        """Store the readers of the applied configuration. Blocks."""
        if (spec := self.controller.state.spec) is not None:
            self.readers.declare(spec.units.values(), has_own_topics=self.topic_place.role == "own")

    def _has_topics(self) -> bool:
        return any(not partition.name.startswith("__") for partition in Path(self._home, Layout.TOPICS).glob("*-*"))

    def _prepare(self) -> None:
        """Write the broker's address, readers, credentials and guest topics to the files that it polls."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.bootstrap()
        self.check_port()
        self.declare_readers()
        self._access.write(self._platform.broker)
        users = [*self.unit_users(), OTHER_NODE]  # also outside a cluster: a new node may connect before the next poll
        guests = msgspec.json.encode({"topics": self._platform.shared_topics, "users": users})
        if guests != self._guests:
            disk_reserve.replace(Path(self._home, Layout.BROKER_GUESTS), guests, durable=False)
            self._guests = guests
