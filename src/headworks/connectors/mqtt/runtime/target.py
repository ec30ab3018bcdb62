"""An MQTT topic as a target. The position is committed after the broker has acknowledged the messages."""

import time
from collections.abc import Mapping, Sequence

import msgspec

from headworks.connectors.mqtt.declaration import PLACEHOLDER
from headworks.connectors.mqtt.runtime.connection import QOS_0_WARNING, MqttConnection, new_client_id
from headworks.errors import Refused, Unavailable
from headworks.model.stage.positions import Position
from headworks.stage.group_target import GroupTarget
from headworks.stage.interface import RolledBack
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

IDLE_S = 10.0  # then it disconnects, because an idle stage would not notice a lost connection
TOPIC_BYTES_MAX, TOPIC_LEVELS_MAX = 65535, 200  # Mosquitto disconnects at more levels
HEADER_BYTES_MAX = 15  # of a PUBLISH packet, besides topic and payload
BAD_CONTENT = (0x90, 0x99)  # reason codes: invalid topic name, invalid payload format
_FIELDS = msgspec.json.Decoder(dict[str, msgspec.Raw])


class MqttTarget(GroupTarget):
    """See `GroupTarget`."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._address, options = route.target, route.target.options
        self._qos, self._retain = int(options.get("qos", 1)), options.get("retain") == "true"
        self._connection: MqttConnection | None = None
        self._used_at, self._packet_bytes_max, self.warning = 0.0, 0, ""

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        """See `Target`. Connects, so that wrong settings are reported before the first record."""
        self._connected()
        return super().open(source, partitions)

    def send(self, partition: int, records: Mapping[str, Record]) -> None:
        connection = self._connected()
        try:
            messages = [(record_id, *self._message(record)) for record_id, record in records.items()]
        except Refused as error:
            raise RolledBack(error.message, self._find_rejected) from error
        failures = []
        qos = 0 if self.warning else self._qos
        responses = connection.publish(
            messages, qos, retain=self._retain, lifetime_s=lambda id: self.lifetime_s(id, records[id])
        )
        for record_id, reason in responses:
            if reason.is_failure:
                failures.append((self._message(records[record_id])[0], reason))
            else:
                self._accepted.add(record_id)
        self._used_at = time.monotonic()
        for topic, reason in failures:
            message = f"cannot publish to {topic} at {self._address.shown}: {reason}"
            if reason.value in BAD_CONTENT:
                raise RolledBack(message, self._find_rejected)
            raise Unavailable(message, hint="check the broker's access control list and quotas")

    def tick(self) -> None:
        super().tick()
        if time.monotonic() - self._used_at > IDLE_S:
            self._disconnect()

    def close(self) -> None:
        self._disconnect()
        super().close()

    def _connected(self) -> MqttConnection:
        if self._connection is None:
            self._connection = MqttConnection(self._address, new_client_id(), is_persistent=False, verb="publish to")
            self._connection.connect()
            limits, self._used_at = self._connection.limits, time.monotonic()
            self._packet_bytes_max = getattr(limits, "MaximumPacketSize", 1 << 28)
            is_limited = getattr(limits, "MaximumQoS", 1) < self._qos
            self.warning = QOS_0_WARNING.format(self._address.shown) if is_limited else ""
        return self._connection

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _find_rejected(self, groups: Sequence[Sequence[Record]]) -> dict[int, str]:
        reasons = {}
        for index, records in enumerate(groups):
            try:
                for record in records:
                    self._message(record)
            except Refused as error:
                reasons[index] = error.message
        return reasons

    def _message(self, record: Record) -> tuple[str, bytes]:
        """The topic and payload. Raises Refused for a message over which a broker would close the connection."""
        template, field = self._address.resource, self._address.options.get("payload")
        topic = PLACEHOLDER.sub(lambda match: _topic_part(record, match[1]), template)
        is_valid = topic.isprintable() and not {"+", "#"} & {*topic} and (topic[0] != "$" or template[0] == "$")
        if not is_valid or len(topic.encode()) > TOPIC_BYTES_MAX or topic.count("/") >= TOPIC_LEVELS_MAX:
            raise Refused(f"{topic[:200]!r} is not a valid MQTT topic")
        payload = _field_text(record, field).encode() if field and record.value is not None else record.value or b""
        if HEADER_BYTES_MAX + len(topic.encode()) + len(payload) > self._packet_bytes_max:
            raise Refused(f"the message exceeds the MQTT broker's limit of {self._packet_bytes_max:,} bytes")
        return topic, payload


def _topic_part(record: Record, name: str) -> str:
    """Only the key may span several levels, so that a field cannot address the topic of another device."""
    try:
        text = (record.key or b"").decode() if name == "key" else _field_text(record, name)
    except UnicodeDecodeError as error:
        raise Refused("the key is not valid UTF-8, so it cannot be part of an MQTT topic") from error
    if not text or (name != "key" and "/" in text):
        raise Refused(f"`{name}` {'contains a slash' if text else 'is empty'}, so it cannot fill the MQTT topic")
    return text


def _field_text(record: Record, name: str) -> str:
    """A string without its quotes, or any other JSON value with all its digits."""
    try:
        text = bytes(_FIELDS.decode(record.value or b"")[name]).decode()
        if text != "null":
            return str(msgspec.json.decode(text)) if text.startswith('"') else text
    except msgspec.DecodeError, KeyError, UnicodeDecodeError, RecursionError:
        pass
    raise Refused(f"the record has no value for `{name}`")
