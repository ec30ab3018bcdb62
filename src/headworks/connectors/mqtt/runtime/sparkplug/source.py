"""An MQTT source with `format=sparkplug`. Read next: `network.py`.

It uses a clean session, as the specification demands of a host: queued messages would be useless without their births.
It publishes no state of its own, and with the option `rebirth`, one command.
"""

import logging
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from math import inf

import msgspec
from paho.mqtt.client import topic_matches_sub

from headworks.connector_api.discovery import Discovery, DiscoveryRequest, FoundDevice
from headworks.connectors.mqtt.declaration import SPARKPLUG_ROOT, filters_in, reorder_timeout_ms
from headworks.connectors.mqtt.runtime.connection import MqttConnection, new_client_id
from headworks.connectors.mqtt.runtime.sparkplug.network import Network
from headworks.connectors.mqtt.runtime.sparkplug.payloads import rebirth_request
from headworks.errors import Error, NotFound
from headworks.foundation.control_characters import escape_controls
from headworks.foundation.sizes import pluralize
from headworks.model.signals.device_readings import DeviceFault, SourceStatus
from headworks.model.stage.specs import Address
from headworks.records.event_order import HISTORICAL
from headworks.stage import incidents, memory
from headworks.stage.interface import Preview
from headworks.stage.live_source import ANY_DEVICE, BATCH_RECORDS_MAX, MALFORMED, Connection, LiveSource, Unread
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

PREVIEW_S = 5.0
CHECK_S = 1.0
REBIRTH_S, REBIRTH_S_MAX = 10.0, 3600.0  # between the requests to one node; the wait doubles with each
REBIRTHS_MAX = 20  # in one check
REMEMBERED_MAX = 2000  # nodes and devices
REMEMBER_S = 5.0
_INVENTORY = "sparkplug"  # its key in the stage's memory
log = logging.getLogger("headworks")


@dataclass(slots=True)
class _Requests:
    """The requests for the rebirth of one node. A death, a return or a new connection ends a long wait."""

    last_at: float = -inf
    wait_s: float = 0.0
    is_dead: bool = False

    def shorten(self) -> None:
        self.wait_s = min(self.wait_s, REBIRTH_S)

    def note(self, now: float) -> None:
        """A node that has needed no request for twice its wait begins with the shortest again."""
        is_repeated = now < self.last_at + 2 * self.wait_s
        self.last_at, self.wait_s = now, min(2 * self.wait_s, REBIRTH_S_MAX) if is_repeated else REBIRTH_S


class Listener:
    """Receives the records of a network. Methods raise Unavailable; the next `receive` then connects again."""

    def __init__(self, address: Address, network: Network, client_id: str = "") -> None:
        self._address, self.network, self._client_id = address, network, client_id or new_client_id()
        self._connection: MqttConnection | None = None
        self._heard_ms = 0
        self._check_at = 0.0
        self._requests = dict[str, _Requests]()  # by node
        self._may_request = address.options.get("rebirth") == "true"
        self.connected_s = 0.0
        self.faults = dict[str, DeviceFault]()  # is replaced, so another thread may read it

    @property
    def unread(self) -> Unread | None:
        """The messages in the broker's queue, or else those that wait for a missing one."""
        if self._connection is None:
            return None
        if (since_s := self._connection.saturation.since) is not None:
            return Unread(BATCH_RECORDS_MAX, since_s)
        return Unread(self.network.held_count, time.monotonic()) if self.network.held_count else None

    def receive(self, wait_s: float) -> list[Record]:
        """Wait for up to this time."""
        if self._connection is None:
            self._connect()
            records = self.network.disconnect(self._heard_ms) if self._heard_ms else []
            self._heard_ms = _now_ms()
            self._note_faults()
            return records
        connection, records = self._connection, list[Record]()
        try:
            if is_due := time.monotonic() >= self._check_at:
                self._request_rebirths(connection)
            messages = connection.receive(min(wait_s, CHECK_S))
            connection.take_fingerprints()
            connection.acknowledge()  # a clean session would not get them again anyway
        except Error:
            self.close()
            raise
        self._heard_ms = _now_ms() - round(max(0.0, time.monotonic() - connection.heard_at) * 1000)
        for message in messages:
            records += self.network.receive(message)
        if is_due:
            self._check_at = time.monotonic() + CHECK_S
            records += self.network.expire(_now_ms())
            self._note_faults()
        return records

    def close(self) -> None:
        self.connected_s = 0.0
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _connect(self) -> None:
        options, connecting_s = self._address.options, time.monotonic()
        self._connection = MqttConnection(self._address, self._client_id, is_persistent=False)
        try:
            self._connection.connect()
            for topics in filters_in(self._address.resource, options.get("also", "")):
                self._connection.subscribe(topics, int(options.get("qos", 1)))
        except Error:
            self.close()
            raise
        self.connected_s = connecting_s
        for requests in self._requests.values():
            requests.shorten()

    def _note_faults(self) -> None:
        remedy = "; check that the node runs, and that the stage may publish NCMD" if self._may_request else ""
        self.faults = self.network.faults(remedy or "; restart the node, or add the option `rebirth=true`")

    def _request_rebirths(self, connection: MqttConnection) -> None:
        """Those that have waited longest come first, so silent nodes do not crowd out the others."""
        now, nodes, due = time.monotonic(), self.network.nodes if self._may_request else {}, list[str]()
        self._requests = {path: self._requests.get(path) or _Requests() for path in nodes}
        for path, requests in self._requests.items():
            if requests.is_dead != nodes[path].is_dead:
                requests.is_dead = nodes[path].is_dead
                requests.shorten()
            if nodes[path].needs_birth and now >= requests.last_at + requests.wait_s:
                due.append(path)
        for path in sorted(due, key=lambda path: self._requests[path].last_at)[:REBIRTHS_MAX]:
            self._requests[path].note(now)
            log.info("requesting a rebirth of %s", escape_controls(path))
            list(connection.publish([("", _topic(path, "NCMD"), rebirth_request(_now_ms()))], 0, retain=False))


class SparkplugSource(LiveSource):
    """See `LiveSource`. The home remembers the nodes, so a restart neither overlooks them nor ends their alerts."""

    has_fixed_fields = True

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self.address = route.source
        self._listener: Listener | None = None
        self._remember_at = 0.0

    @property
    def time_warning(self) -> str:
        return str(self._listener.network.clocks) if self._listener else ""

    @property
    def is_holding(self) -> bool:
        return super().is_holding or self._must_release

    @property
    def _must_release(self) -> bool:
        """Whether the stage stops while records wait for a missing message or a delayed sample."""
        return self._stopping.is_set() and self._listener is not None and self._listener.network.is_holding

    def batch_due_at(self) -> float:
        return inf if self._must_release else super().batch_due_at()

    def status(self) -> SourceStatus:
        listener = self._listener
        return SourceStatus(
            faults=listener.faults if listener else {},
            is_list=True,
            is_exhaustive=True,
            is_starting=not self.connection.since_s,
            reports_changes=True,
        )

    def receive(self, wait_s: float) -> Sequence[Record]:
        if self._listener is None:
            network = Network(self._remembered(), _now_ms(), reorder_ms=reorder_timeout_ms(self.address))
            self._listener = Listener(self.address, network, self.address.options.get("client_id", ""))
        try:
            records = self._listener.network.release() if self._must_release else self._listener.receive(wait_s)
        finally:
            self.connection = Connection(self._listener.connected_s)
            unread = self._listener.unread
            self.unread = {ANY_DEVICE: unread} if unread else {}
        while self._listener.network.incidents:
            path, text = self._listener.network.incidents.popitem()
            incidents.report(text, key=f"clock:{path}")
        if time.monotonic() >= self._remember_at:
            self._remember(self._listener.network)
        return records

    def suspend(self) -> None:
        """See `Suspendable`. After a disconnect, each node would have to repeat its births."""

    def close(self) -> None:
        self.connection = Connection()
        if self._listener is not None:
            self._listener.close()
            self._remember(self._listener.network)

    def _remember(self, network: Network) -> None:
        self._remember_at = time.monotonic() + REMEMBER_S
        nodes_first = sorted(network.inventory.items(), key=lambda entry: entry[0].count("/"))
        memory.remember(_INVENTORY, msgspec.json.encode(dict(nodes_first[:REMEMBERED_MAX])).decode())

    def _remembered(self) -> dict[str, int]:
        """Those that the filters still match."""
        filters, known = filters_in(self.address.resource, self.address.options.get("also", "")), dict[str, int]()
        with suppress(msgspec.DecodeError):
            known = msgspec.json.decode(memory.recall(_INVENTORY), type=dict[str, int])
        return {
            path: since_ms
            for path, since_ms in known.items()
            if any(topic_matches_sub(topics, _topic(path, "NBIRTH")) for topics in filters)
        }


def sample(address: Address, wait_s: float) -> Preview:
    """The latest current reading of each metric within this time, in a temporary session."""
    latest, problem = dict[bytes | None, Record](), ""
    with closing(Listener(address, Network(reorder_ms=reorder_timeout_ms(address)))) as listener:
        deadline = time.monotonic() + wait_s
        while (left_s := deadline - time.monotonic()) > 0:
            for record in listener.receive(left_s):
                if reason := dict(record.headers).get(MALFORMED):
                    problem = reason.decode()
                elif HISTORICAL not in record.headers:
                    latest[record.key] = record
    warnings = [f"{path}: {fault.reason}" for path, fault in list(listener.faults.items())[:1]] or [problem]
    if not (latest or warnings[0]):
        warnings = [f"no Sparkplug node has sent anything within {wait_s:g} s"]
    return Preview(list(latest.values()), warning=escape_controls(warnings[0]))


def preview(source: SparkplugSource, count: int) -> Preview:
    """For `hw stage try`."""
    sampled = sample(source.address, PREVIEW_S)
    return sampled._replace(records=sampled.records[:count])


def discover(request: DiscoveryRequest) -> Discovery:
    """See `connector_api/discovery.py`. One stage reads all nodes, including later ones."""
    records, _, warning = sample(request.address, request.wait_s)
    if not records:
        hint = f"{warning}; you can also listen longer, as with `--wait 60`"
        raise NotFound(f"cannot find a Sparkplug metric on {request.address.shown}", hint=hint)
    description = f"{pluralize(len(records), 'metric')} so far"
    device = FoundDevice(messages=records[: request.points_max], name="sparkplug", description=description)
    return Discovery([device._replace(needs_fields=False)], [warning])


def _topic(path: str, kind: str) -> str:
    group, _, rest = path.partition("/")
    return f"{SPARKPLUG_ROOT}/{group}/{kind}/{rest}"


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
