"""One connection to an MQTT broker, driven by the calling thread.

It is never reopened, so a message can only be acknowledged on the connection that received it. While the calling
thread is busy, for example with an unavailable target, a second thread sends the keepalives.
"""

import os
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from itertools import compress, repeat
from math import ceil, inf
from operator import ge
from typing import Any
from urllib.parse import unquote, urlsplit

from paho.mqtt.client import Client, MQTTMessage, MQTTv5, MQTTv311
from paho.mqtt.enums import CallbackAPIVersion, MQTTErrorCode
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.subscribeoptions import SubscribeOptions

from headworks.connectors.mqtt.declaration import BROKER_QUEUE
from headworks.connectors.mqtt.runtime.overload import FULL_SHARE_MIN, Bursts, PacketIdGaps, Saturation
from headworks.connectors.mqtt.runtime.packets import DUP, PUBACK, RETAIN, Message, PacketStream, acknowledgements
from headworks.connectors.mqtt.runtime.stalls import StallProbe
from headworks.connectors.mqtt.runtime.window import InflightWindow
from headworks.errors import Unavailable
from headworks.model.stage.specs import Address
from headworks.native import tcp
from headworks.native.polling import is_readable, ready
from headworks.records.event_order import RETAINED
from headworks.records.frames import Frame
from headworks.stage.live_source import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, malformed
from headworks.stage.tls import client_context, unreachable
from headworks.streams.log.record_batch import Record

KEEPALIVE_S = 30
RESPONSE_S = 20.0
CLOSE_S = 2.0
# Never. If an offline session that can expire fails the password check of a reload, Mosquitto 2.0 adds it to its
# expiry list twice, and crashes after the client reconnects.
SESSION_EXPIRY_S = 0xFFFFFFFF
PAYLOAD_BYTES_MAX = 8 << 20
QOS_0_WARNING = "the broker of {} supports only QoS 0, so outages lose messages; to accept that, add the option `qos=0`"
READ_BYTES = 16 << 10  # one TLS record
WINDOW_MIN = 10  # a smaller batch is never taken for a full one
PINGREQ = b"\xc0\x00"
INFLIGHT_MAX = 20  # paho's default, above which it queues messages itself


def new_client_id() -> str:
    """Every broker accepts up to 23 letters and digits."""
    return f"hw{os.urandom(10).hex()}"


def _record(message: Message, time_ms: int) -> Record:
    key, payload, _, flags = message
    record = Record(key, payload[:PAYLOAD_BYTES_MAX], (RETAINED,) if flags & RETAIN else (), time_ms)
    if len(payload) > PAYLOAD_BYTES_MAX:
        return malformed(record, f"the payload of {len(payload):,} bytes was truncated to {PAYLOAD_BYTES_MAX:,}")
    return record


class BatchingClient(Client):
    """paho keeps the session, but sees no messages. This class holds all uses of its private methods."""

    stream: PacketStream
    on_ping_response: Callable[[], None]
    heard_at = inf  # when the broker last sent anything
    _is_disconnected = False

    def read_messages(self) -> list[Message] | None:
        """Read from the socket once; None if nothing has arrived. Call `handle_control` afterwards."""
        try:
            chunk = super()._sock_recv(READ_BYTES)
            self.heard_at = time.monotonic()
        except BlockingIOError:
            return None
        except OSError:
            chunk = b""
        messages = self.stream.feed(chunk)
        self._is_disconnected = not chunk or bool(self.stream.error)
        # For paho's keepalive, under its names from version 2.2 on and before.
        self._last_bytes_received = self._last_msg_in = time.monotonic()
        return messages

    def handle_control(self) -> None:
        """Pass the other packets, and the end of the connection, to paho."""
        while (self.stream.control or self._is_disconnected) and self.socket() is not None:
            self.loop_read()

    def acknowledge(self, packet_ids: list[int]) -> None:
        """Acknowledge QoS 1 messages in one write."""
        self._packet_queue(PUBACK, acknowledgements(packet_ids), 0, 1)

    def ping(self) -> None:
        """Send a ping that paho's keepalive does not wait for."""
        self._packet_queue(PINGREQ[0], PINGREQ, 0, 0)

    def _handle_pingresp(self) -> MQTTErrorCode:
        self.on_ping_response()
        return super()._handle_pingresp()

    def _sock_recv(self, bufsize: int) -> bytes:
        data = bytes(self.stream.control[:bufsize])
        del self.stream.control[:bufsize]
        if not (data or self._is_disconnected):
            raise BlockingIOError
        return data


class MqttConnection:
    """Methods raise Unavailable when the connection fails."""

    def __init__(self, address: Address, client_id: str, *, is_persistent: bool, verb: str = "read") -> None:
        self._address, self._is_persistent, self._verb = address, is_persistent, verb
        self.is_v5 = address.options.get("version", "5") == "5"
        self._client = client = BatchingClient(
            CallbackAPIVersion.VERSION2,
            client_id,
            clean_session=None if self.is_v5 else not is_persistent,
            protocol=MQTTv5 if self.is_v5 else MQTTv311,
            reconnect_on_failure=False,
            manual_ack=True,
        )
        client.stream = PacketStream(is_v5=self.is_v5)
        client.on_connect = client.on_subscribe = client.on_unsubscribe = self._on_response
        client.on_message, client.on_disconnect = self._on_message, self._on_disconnect
        client.on_publish = self._on_response
        self._lock, self._closed = threading.RLock(), threading.Event()  # the lock guards the socket
        self._polled_at = time.monotonic()
        self.limits: Any = None  # the properties of the broker's CONNACK; most are absent
        self._responses = deque[tuple[Any, Any, Any]]()
        self._records: list[Sequence[Record]] = []
        self._count = 0  # of the records in these parts
        self._unacknowledged: list[int] = []
        self._uncompleted: list[int] = []  # of QoS 2
        self._fingerprints: list[tuple[int, bool]] = []
        self._size_bytes = self._batch_records = self._batch_bytes = 0
        self.qos_0_topic = b""  # of the first message with QoS 0, which brokers do not queue
        self.has_received_qos_1 = False
        self.saturation = Saturation()
        self.gaps = PacketIdGaps()
        self.stalls: StallProbe | None = None  # set by a source whose records have their arrival time
        self.bursts = Bursts(int(address.options.get("broker_queue", BROKER_QUEUE)))
        client.on_ping_response = self.saturation.responded
        self.window = InflightWindow()
        self._cause = "the connection was closed"
        self._hint = "check the port and TLS settings; for an older broker, add the option `version=3.1.1`"

    @property
    def heard_at(self) -> float:
        """The monotonic time at which the connection last worked. A cut link is noticed up to a minute later."""
        return self._client.heard_at

    def connect(self) -> bool:
        """Return whether the broker has resumed a session."""
        url, settings = urlsplit(self._address.place), dict[str, Any]()
        if url.username:
            self._client.username_pw_set(unquote(url.username), url.password and unquote(url.password))
        if is_tls := url.scheme == "mqtts":
            self._client.tls_set_context(client_context(self._address.options))
        if self.is_v5:
            properties = Properties(PacketTypes.CONNECT)
            properties.ReceiveMaximum = BATCH_RECORDS_MAX
            properties.SessionExpiryInterval = SESSION_EXPIRY_S if self._is_persistent else 0
            settings = {"clean_start": not self._is_persistent, "properties": properties}
        try:
            self._client.connect(url.hostname or "", url.port or (8883 if is_tls else 1883), KEEPALIVE_S, **settings)
        except OSError as error:
            raise unreachable(self._address.shown, error, self._address.options) from error
        if isinstance(connection := self._client.socket(), socket.socket):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sent_at = time.monotonic()
        flags, reason, self.limits = self._response()
        self.window = InflightWindow(time.monotonic() - sent_at)
        if reason.is_failure:
            self._hint = self._hint if "version" in str(reason) else "check the user name, password and `client_id`"
            raise self._error(f"the broker refused the connection: {reason}")
        self._hint = "if this repeats, check that no other client uses the same `client_id`"
        threading.Thread(target=self._keep_alive, name="mqtt-keepalive", daemon=True).start()
        return bool(flags.session_present)

    def subscribe(self, topics: str, qos: int) -> int:
        """Return the granted QoS. Never use 2, with which paho confirms a message before passing it on."""
        with self._lock:
            if self.is_v5:
                retained = SubscribeOptions.RETAIN_SEND_IF_NEW_SUB
                self._client.subscribe(topics, options=SubscribeOptions(qos, retainHandling=retained))
            else:
                self._client.subscribe(topics, qos)
        if (reason := self._response()[1][0]).is_failure:
            self._hint = "check the broker's access control list"
            raise self._error(f"the broker refused the subscription to {topics}: {reason}")
        return int(reason.value)

    def unsubscribe(self, topics: str) -> None:
        """Remove a filter from the session."""
        with self._lock:
            self._client.unsubscribe(topics)
        self._response()

    def publish(
        self,
        messages: Iterable[tuple[str, str, bytes]],
        qos: int,
        *,
        retain: bool,
        lifetime_s: Callable[[str], float] = lambda _: inf,
    ) -> Iterator[tuple[str, Any]]:
        """Send messages, each an id, a topic and a payload, and yield the ids with the broker's reason codes.

        A message whose `lifetime_s` is 0 at its turn is omitted. An MQTT 5 broker expires the others in its queues.
        """
        self._hint = "check the broker's log, and its limits on QoS, retained messages and message size"
        inflight, window = dict[int, str](), min(INFLIGHT_MAX, getattr(self.limits, "ReceiveMaximum", INFLIGHT_MAX))
        unsent = deque(messages)
        while unsent or inflight:
            while unsent and len(inflight) < window:
                message_id, topic, payload = unsent.popleft()
                if left_s := lifetime_s(message_id):
                    with self._lock:
                        sent = self._client.publish(topic, payload, qos, retain, self._expiry(left_s))
                        inflight[sent.mid] = message_id
            if inflight:
                packet_id, reason, _ = self._response()
                yield inflight.pop(packet_id), reason

    def _expiry(self, lifetime_s: float) -> Properties | None:
        if not self.is_v5 or lifetime_s == inf:
            return None
        properties = Properties(PacketTypes.PUBLISH)
        properties.MessageExpiryInterval = ceil(lifetime_s)
        return properties

    def receive(self, wait_s: float) -> Sequence[Record]:
        """Wait for one message, and add those that have already arrived."""
        self.window.reading(time.monotonic())
        self._poll(0.0 if self._records else wait_s)
        while self._records and self._count < BATCH_RECORDS_MAX and self._size_bytes < BATCH_BYTES_MAX:
            if not self._read():
                break
        self._batch_records += self._count
        self._batch_bytes += self._size_bytes
        records, self._records = Frame.joined(self._records), []
        self._count = self._size_bytes = 0
        return records

    def take_fingerprints(self) -> list[tuple[int, bool]]:
        """A hash and the DUP flag of each QoS 1 message since the previous call."""
        fingerprints, self._fingerprints = self._fingerprints, []
        return fingerprints

    def acknowledge(self) -> int:
        """Acknowledge all received messages. Returns the seconds of saturation that this batch has revealed."""
        with self._lock:
            if self._unacknowledged:
                self._client.acknowledge(self._unacknowledged)
            for packet_id in self._uncompleted:
                self._client.ack(packet_id, 2)
        self._unacknowledged.clear()
        self._uncompleted.clear()
        self.window.acknowledged(time.monotonic())
        size = min(max(self.window.size or BATCH_RECORDS_MAX, WINDOW_MIN), BATCH_RECORDS_MAX)
        self.bursts.acknowledged(size)
        fill = min(1.0, max(self._batch_records / size, self._batch_bytes / BATCH_BYTES_MAX))
        self._batch_records = self._batch_bytes = 0
        if fill >= FULL_SHARE_MIN:
            with self._lock:
                self._client.ping()
            self.saturation.pinged()
        return self.saturation.acknowledged(fill, time.monotonic())

    def close(self) -> None:
        """Disconnect. Closing a socket with unread data resets it, which can discard the last acknowledgements."""
        with self._lock:
            self._closed.set()
        if (connection := self._client.socket()) is None:
            return
        with suppress(OSError), closing(connection), socket.socket(fileno=socket.dup(connection.fileno())) as duplicate:
            self._client.disconnect()
            deadline = time.monotonic() + CLOSE_S
            while (left_s := deadline - time.monotonic()) > 0 and is_readable(duplicate, left_s):
                if not duplicate.recv(BATCH_BYTES_MAX):
                    break

    def _poll(self, wait_s: float) -> None:
        client = self._client
        if (connection := client.socket()) is None:
            raise self._error(client.stream.error or self._cause)
        if not self._read():
            if isinstance(connection, socket.socket):  # with Nagle's algorithm, a broker would stall for 40 ms
                tcp.acknowledge_now(connection)
            began_at = time.monotonic()
            wait_s = min(wait_s, self._probe(began_at))
            ready([connection], [connection] if client.want_write() else [], timeout_s=wait_s)
            self.saturation.waited(time.monotonic() - began_at)
            self._read()
        with self._lock:
            client.loop_write()
            client.loop_misc()
            self._polled_at = time.monotonic()

    def _probe(self, now: float) -> float:
        """Ping a silent broker. Returns the time until the next ping."""
        if self.stalls is None:
            return inf
        if now >= self.stalls.ping_at:
            with self._lock:
                self._client.ping()
            self.stalls.pinged(now)
        return self.stalls.ping_at - now

    def _read(self) -> bool:
        """Return whether anything has arrived."""
        with self._lock:
            if self._client.socket() is None or (messages := self._client.read_messages()) is None:
                return False
            self._unacknowledged += self._add(messages)
            self._client.handle_control()
        if self.stalls is not None:
            self.stalls.heard(self._client.heard_at)
        return True

    def _add(self, messages: list[Message]) -> list[int]:
        """Turn messages into records, and return their packet ids."""
        if not messages:
            return []
        keys, payloads, all_ids, flags = zip(*messages, strict=True)
        now_ms = time.time_ns() // 1_000_000
        if any(flags) or max(map(len, payloads)) > PAYLOAD_BYTES_MAX:
            self._records.append([_record(message, now_ms) for message in messages])
        else:
            self._records.append(Frame.from_fields(list(keys), list(payloads), [()] * len(keys), [now_ms] * len(keys)))
        self._count += len(messages)
        self._size_bytes += sum(map(len, keys)) + sum(map(len, payloads))
        fingerprints = map(hash, zip(all_ids, keys, payloads, strict=True))
        self._fingerprints += compress(zip(fingerprints, map(ge, flags, repeat(DUP)), strict=True), all_ids)
        packet_ids = list(filter(None, all_ids))
        if len(packet_ids) < len(messages) and not self.qos_0_topic:
            self.qos_0_topic = keys[all_ids.index(0)]
        if packet_ids:
            self.has_received_qos_1 = True
            self.gaps.observe(packet_ids)
            self.bursts.received(len(packet_ids), self.saturation.batch_idle_s)
            self.window.received(time.monotonic(), len(packet_ids))
        return packet_ids

    def _keep_alive(self) -> None:
        """Bypasses paho, which would read the response and all messages before it. They must stay in the broker."""
        interval_s = (self._client.keepalive or KEEPALIVE_S) / 5
        while not self._closed.wait(interval_s):
            with self._lock, suppress(OSError):
                if self._closed.is_set() or (connection := self._client.socket()) is None:
                    return
                if time.monotonic() - self._polled_at > interval_s and not self._client.want_write():
                    connection.send(PINGREQ)

    def _response(self) -> tuple[Any, Any, Any]:
        """Queued messages may precede the response, so each of them extends the timeout."""
        count, deadline = -1, 0.0
        while not self._responses:
            if count != self._count:
                count, deadline = self._count, time.monotonic() + RESPONSE_S
            if time.monotonic() > deadline:
                raise self._error(f"no response within {RESPONSE_S:.0f} s")
            self._poll(1.0)
        return self._responses.popleft()

    def _error(self, cause: str) -> Unavailable:
        return Unavailable(f"cannot {self._verb} {self._address.shown}: {cause}", hint=self._hint)

    def _on_response(self, _client: Client, _data: object, flags: Any, reason: Any, properties: object) -> None:
        self._responses.append((flags, reason, properties))

    def _on_disconnect(self, _client: Client, _data: object, _flags: object, reason: Any, _properties: object) -> None:
        if reason.is_failure and reason != "Unspecified error":
            self._cause = f"the connection was closed: {reason}"

    def _on_message(self, _client: Client, _data: object, message: MQTTMessage) -> None:
        """Only for QoS 2, which a session has if another client has subscribed in it."""
        try:
            key = message.topic.encode()
        except UnicodeDecodeError as error:
            key = bytes(error.object)
        flags = DUP * bool(message.dup) | RETAIN * bool(message.retain)
        self._uncompleted += self._add([(key, bytes(message.payload), message.mid, flags)])
