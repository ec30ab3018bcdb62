"""An MQTT subscription as a source. Messages are acknowledged only after the topic has stored them.

The session's client id and filters are stored with the position, so they follow a stage that is renamed or fails over.
The home has a copy for a target that is new or was deleted. Only the position also has the time of the last batch.
Read next: `connection.py`.
"""

import logging
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import closing
from math import inf
from operator import itemgetter
from urllib.parse import parse_qsl, urlencode

from paho.mqtt.client import topic_matches_sub

from headworks.connector_api.claims import digest
from headworks.connectors.mqtt.declaration import BROKER_QUEUE, filters_in, without_share
from headworks.connectors.mqtt.runtime.connection import QOS_0_WARNING, MqttConnection, new_client_id
from headworks.connectors.mqtt.runtime.stalls import StallProbe
from headworks.errors import Error
from headworks.foundation.control_characters import escape_controls
from headworks.model.signals.device_readings import SourceStatus
from headworks.model.signals.validity import Recovery
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position
from headworks.native.machine import machine_id
from headworks.records.event_order import RETAINED
from headworks.records.frames import value_bytes
from headworks.stage import memory
from headworks.stage.live_source import ANY_DEVICE, BATCH_RECORDS_MAX, Connection, LiveSource, Unread
from headworks.stage.missed_input import Cause
from headworks.stage.positions.writer import fetch_home
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

PREVIEW_S = 5.0
LINGER_S = 0.05  # after a small read, so that the next messages share a wake-up
BUSY_S = 0.25  # while the window fills faster than this, a long pause could overflow the broker's queue
BUSY_LINGER_S = 0.003
SMALL_RECORDS, SMALL_BYTES = 10, 64 * 1024  # a larger read may have filled the broker's send window
RECENT_MAX = 3 * BATCH_RECORDS_MAX  # messages whose redelivery is recognized
TOPIC_BYTES_SHOWN = 100
log = logging.getLogger("headworks")


class MqttSource(LiveSource):
    """See `LiveSource`. The key of a record is the MQTT topic."""

    has_sender_queue = notes_time = True

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._address, self._report = route.source, route.report
        self._qos, self._extra_filters = int(route.source.options.get("qos", 1)), route.source.options.get("also", "")
        self._filters = filters_in(route.source.resource, self._extra_filters)
        self._connection: MqttConnection | None = None
        self._session: dict[str, str] = {}
        self._session_note = self._noted_ms = ""
        self._linger_until = self._busy_until = self._confirmed_at = 0.0
        self._recent = deque[int](maxlen=RECENT_MAX)
        self._has_subscribed = False
        self._resumed_filters = list[str]()  # those of the session before this connection
        self._qos_0_topic = ""  # among others with QoS 1, in this connection or in the previous one

    @property
    def advice(self) -> str:
        """See `LiveSource`."""
        if not self._qos_0_topic:
            return ""
        return (
            f"{self._qos_0_topic} is published with QoS 0, so after an outage all values of this stage without an "
            "interval are unconfirmed; publish it with QoS 1, or read it in a stage of its own"
        )

    def status(self) -> SourceStatus:
        return SourceStatus(is_starting=not self._has_subscribed)

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        """See `Source`. The delivery stores a new client id before its first use."""
        stored = dict(parse_qsl(known[0].note if known else memory.recall(memory.SESSION)))
        machine = digest(*machine_id())
        previous = stored.get("client", "")
        is_copy = previous and stored.get("machine") != machine and _may_share_broker(fetch_home())
        client_id = self._address.options.get("client_id") or ("" if is_copy else previous) or new_client_id()
        if previous and client_id != previous:
            self._report(f"the MQTT client id has changed; messages queued for `client_id={previous}` are not read")
        if self._connection is None or client_id != self._session["client"]:
            self.close()
            self._session = stored if client_id == previous else {}
            self._noted_ms = self._session.pop("at", "")
            self.previous_run_at = int(self._noted_ms) / 1000 if self._noted_ms.isdecimal() else 0.0
            self._store(client=client_id, machine=machine)
        return super().resume(known)

    def receive(self, wait_s: float) -> Sequence[Record]:
        try:
            if self._connection is None:
                self._connection = MqttConnection(self._address, self._session["client"], is_persistent=True)
                self._connection.stalls = None if self.has_device_time else StallProbe()
                connecting_s = time.monotonic()
                self.connection = Connection(connecting_s, self._subscribe(self._connection))
                self._has_subscribed = True
            if (linger_s := self._linger_until - time.monotonic()) > 0:
                time.sleep(linger_s)
                self._connection.saturation.waited(linger_s)
            records = self._connection.receive(wait_s)
        except Error:
            if self._connection is not None:
                self.note_outage(self._connection.heard_at)
            self.close()
            raise
        if self._connection.stalls and (stalled_since := self._connection.stalls.take_stall()) is not None:
            self.note_outage(stalled_since - wait_s)  # the wait does not count as an outage otherwise
        if self._connection.qos_0_topic:
            self._note_qos_0(self._connection)
        if self._resumed_filters and records:
            records = [item for item in records if RETAINED not in item.headers or not self._was_subscribed(item)]
            if not (records or self.is_holding):  # no commit will follow, and the broker's window may be full
                self._connection.acknowledge()
        self._report_duplicates(self._connection)
        self.missed.add(Cause.DROPPED_BY_BROKER, self._connection.gaps.take_missing())
        if bursts := self._connection.bursts.take_count():
            self._report_bursts(bursts)
        is_small = 0 < len(records) < SMALL_RECORDS and value_bytes(records) < SMALL_BYTES
        if is_small and not self._connection.window.is_limiting:
            now = time.monotonic()
            self._linger_until = now + (BUSY_LINGER_S if now < self._busy_until else LINGER_S)
        return self._with_backlog(records, self._connection.saturation.since)

    def _with_backlog(self, records: Sequence[Record], saturated_since_s: float | None) -> Sequence[Record]:
        """The protocol does not show the length of the broker's queue, only that it never empties."""
        if saturated_since_s is None:
            self.unread = {}
            return records
        self.unread = {ANY_DEVICE: Unread(BATCH_RECORDS_MAX, saturated_since_s)}
        return self.as_queued(records, saturated_since_s)

    def _note_qos_0(self, connection: MqttConnection) -> None:
        if not self._session.get("unqueued"):
            self._store(unqueued="1")
        if connection.has_received_qos_1 and not self._session.get("mixed"):
            self._qos_0_topic = escape_controls(connection.qos_0_topic[:TOPIC_BYTES_SHOWN].decode(errors="replace"))
            self._store(mixed=self._qos_0_topic)

    def _was_subscribed(self, record: Record) -> bool:
        """A new filter repeats the retained messages that the session has received, possibly before newer ones."""
        topic = (record.key or b"").decode(errors="replace")
        return any(topic_matches_sub(topics, topic) for topics in self._resumed_filters)

    def _report_bursts(self, count: int) -> None:
        """Without a declared limit, a burst may be harmless, so it raises no condition."""
        is_declared = "broker_queue" in self._address.options
        if not is_declared and Cause.BURSTS.name.lower() not in self.missed.totals:
            log.warning(
                "a burst may have lost messages if the broker of %s queues only about %d; "
                "set the option `broker_queue` to its limit to monitor this",
                self._address.shown,
                BROKER_QUEUE,
            )
        self.missed.add(Cause.BURSTS, count, weight=float(is_declared))

    def _report_duplicates(self, connection: MqttConnection) -> None:
        """They are not dropped, because a new message may have the same packet ID and content."""
        receipts = connection.take_fingerprints()
        if any(fingerprint in self._recent for fingerprint, _ in filter(itemgetter(1), receipts)):
            self._report(
                f"the broker of {self._address.shown} has resent messages after a lost connection; "
                "they are stored twice"
            )
        self._recent.extend(map(itemgetter(0), receipts))

    def suspend(self) -> None:
        """See `Suspendable`. After a disconnect, the broker would resend the batch that is being retried."""

    def sender_blocked_at(self) -> float:
        return inf if self._connection is None else self._connection.window.full_at

    def _subscribe(self, connection: MqttConnection) -> Recovery:
        """Returns what the session has kept. A broker queues a message only if it was also published with QoS 1."""
        session = self._session
        was_queueing = int(session.get("qos") or 1) and not session.get("unqueued")
        previous = filters_in(session["filter"], session.get("also", "")) if session.get("filter") else []
        is_resumed = connection.connect()
        if not is_resumed:
            self.note_empty_queue()
            self.note_time()
        if previous and not is_resumed and self._qos:
            self._report(f"the broker of {self._address.shown} has lost the session; messages may be missing")
        qos = self._qos
        has_changed = previous != list(self._filters) or int(session.get("qos") or 1) != qos
        self._resumed_filters = previous if is_resumed and has_changed else []
        self._qos_0_topic = session.get("mixed", "")
        can_keep = is_resumed and not connection.is_v5 and int(session.get("qos") or 1) == qos
        for topics in self._filters:
            if not (can_keep and topics in previous):  # MQTT 3.1.1 would resend retained messages
                qos = min(qos, connection.subscribe(topics, self._qos))
        for topics in previous if is_resumed else ():
            if topics not in self._filters:
                connection.unsubscribe(topics)
        self.warning = QOS_0_WARNING.format(self._address.shown) if qos < self._qos else ""
        self._store(
            filter=self._address.resource, also=self._extra_filters, qos="" if qos else "0", unqueued="", mixed=""
        )
        log.info("subscribed to %s as %s", self._address.shown, self._session["client"])
        if not (is_resumed and qos and was_queueing):
            return "none"
        return "history" if self.has_device_time else "values"

    def _store(self, **fields: str) -> None:
        self._session |= fields
        self._session_note = urlencode({name: value for name, value in self._session.items() if value})
        memory.remember(memory.SESSION, self._session_note)
        self._update_note()

    def note_time(self) -> None:
        self._noted_ms = str(time.time_ns() // 1_000_000)
        self._update_note()

    def _update_note(self) -> None:
        self.note = f"{self._session_note}&at={self._noted_ms}" if self._noted_ms else self._session_note

    def confirm(self) -> None:
        now = time.monotonic()
        if now - self._confirmed_at < min(self.interval_s / 2, BUSY_S):
            self._busy_until = now + 4 * BUSY_S
        self._confirmed_at = now
        if self._connection is not None:
            self.missed.add(Cause.SATURATED_SECONDS, self._connection.acknowledge())

    def newest(self, count: int) -> list[Record]:
        """See `Previewable`. Uses a temporary session, and takes no messages from a shared subscription."""
        records = list[Record]()
        with closing(MqttConnection(self._address, new_client_id(), is_persistent=False)) as connection:
            connection.connect()
            for topics in self._filters:
                connection.subscribe(without_share(topics), self._qos)
            deadline = time.monotonic() + PREVIEW_S
            while len(records) < count and (left_s := deadline - time.monotonic()) > 0:
                records += connection.receive(left_s)
                connection.acknowledge()
        return records[:count]

    def close(self) -> None:
        self.connection = Connection()
        self.unread = {}
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def _may_share_broker(home: StageHome) -> bool:
    """Whether the stage of the original home may still use the session that this one has inherited."""
    return home.placement != "chosen" and not home.has_own_source
