"""Our parsers of MQTT messages and OPC UA data changes, against the encoders of paho and asyncua and random bytes."""

import struct
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import pairwise

import pytest
from asyncua import ua
from asyncua.common.utils import Buffer
from asyncua.ua.ua_binary import struct_from_binary, struct_to_binary
from hypothesis import given
from hypothesis import strategies as st
from paho.mqtt.properties import VariableByteIntegers

from headworks.connectors.mqtt.runtime.packets import Message, PacketStream, acknowledgements
from headworks.connectors.opcua.runtime.changes import UNIFORM_CHANGES_MIN, parse_published
from headworks.connectors.opcua.runtime.session import Reading, decode

BLOBS = st.binary(max_size=20) | st.sampled_from([120, 127, 128, 16_380, 16_384]).map(bytes)
MESSAGES = st.tuples(BLOBS, BLOBS, st.integers(0, 0xFFFF), st.sampled_from([0, 1, 8, 9]))
CONTROLS = st.sampled_from([b"\xd0\x00", b"\x90\x03\x00\x01\x01", b"\x34\x05\x00\x01a\x00\x01"])
CUTS = st.lists(st.integers(0, 300))


def with_length(data: bytes) -> bytes:
    return bytes(VariableByteIntegers.encode(len(data))) + data


def publish(message: Message, properties: bytes | None) -> bytes:
    topic, payload, packet_id, flags = message
    body = len(topic).to_bytes(2) + topic + (packet_id.to_bytes(2) if packet_id else b"")
    body += (b"" if properties is None else with_length(properties)) + payload
    return bytes([0x30 | flags | 2 * bool(packet_id)]) + with_length(body)


def parsed(data: bytes, cuts: list[int], is_v5: bool) -> tuple[list[Message], bytes, bool]:
    stream = PacketStream(is_v5=is_v5)
    chunks = [data[start:end] for start, end in pairwise([0, *sorted(cuts), None])]
    return [message for chunk in chunks for message in stream.feed(chunk)], bytes(stream.control), bool(stream.error)


@given(st.lists(MESSAGES | CONTROLS, max_size=8), st.none() | BLOBS, CUTS)
def test_mqtt_packets_survive_any_fragmentation(
    packets: list[Message | bytes], properties: bytes | None, cuts: list[int]
) -> None:
    data = b"".join(packet if isinstance(packet, bytes) else publish(packet, properties) for packet in packets)
    messages = [packet for packet in packets if isinstance(packet, tuple)]
    control = b"".join(packet for packet in packets if isinstance(packet, bytes))
    assert parsed(data, cuts, properties is not None) == (messages, control, False)


@given(st.lists(st.sampled_from([0, 0, 1, 2, 4, 6, 0x30, 0x32, 0x80, 0xFF]), max_size=60).map(bytes), st.booleans())
def test_random_bytes_never_crash_the_mqtt_parser(data: bytes, is_v5: bool) -> None:
    whole, bytewise = parsed(data, [], is_v5), parsed(data, list(range(len(data))), is_v5)
    assert whole[:2] == bytewise[:2]


@pytest.mark.parametrize(
    "bad", ["3000", "3003000561", "3206000161000000", "300400016105", "30ffffffff01", "3003000161"]
)
def test_nothing_is_read_after_a_malformed_message(bad: str) -> None:
    good = publish(message := (b"a", b"1", 1, 0), b"")
    assert parsed(good + bytes.fromhex(bad) + good, [20], True) == ([message], b"", True)


def test_acknowledgements_keep_their_order() -> None:
    assert acknowledgements([258, 1, 1]).hex() == "400201024002000140020001"


def numbers(kind: int) -> st.SearchStrategy[ua.Variant]:
    notation = f"<{'?bBhHiIqQfd'[kind - 1]}"
    contents = st.binary(min_size=8, max_size=8) | st.just(b"\xff" * 8)
    return contents.map(lambda data: ua.Variant(struct.unpack_from(notation, data)[0], ua.VariantType(kind)))


TIMES = st.none() | st.datetimes(datetime(1601, 1, 1), timezones=st.just(UTC))
NUMBERS = st.integers(1, 11).flatmap(numbers)
VALUES = st.builds(
    ua.DataValue,
    NUMBERS | st.sampled_from([None, "text", [1.5, 2.5], b"\0"]).map(ua.Variant.from_python),
    st.none() | st.sampled_from([0, 0, 0x480, 0x40000000, 0x808C0000]).map(ua.StatusCode),
    TIMES,
    TIMES,
    st.sampled_from([None, None, None, 7]),
    st.sampled_from([None, None, None, 7]),
)


def response_with(values: list[ua.DataValue]) -> bytes:
    response = ua.PublishResponse()
    response.Parameters.SubscriptionId, response.Parameters.AvailableSequenceNumbers = 5, [8, 9]
    changes = ua.DataChangeNotification([ua.MonitoredItemNotification(*item) for item in enumerate(values)])
    expired = ua.StatusChangeNotification(ua.StatusCode(ua.StatusCodes.BadTimeout))
    response.Parameters.NotificationMessage.SequenceNumber = 9
    response.Parameters.NotificationMessage.NotificationData = [changes, expired, changes]
    return struct_to_binary(response.Parameters)


@st.composite
def scans(draw: st.DrawFn) -> list[ua.DataValue]:
    """Values of one type and with the same parts, among which one may differ."""
    first, kind = draw(VALUES), draw(st.integers(1, 11))
    values = [replace(first, Value=draw(numbers(kind))) for _ in range(UNIFORM_CHANGES_MIN)]
    for other in draw(st.lists(VALUES | TIMES.map(lambda at: replace(values[0], SourceTimestamp=at)), max_size=1)):
        values.insert(draw(st.integers(0, len(values))), other)
    return values


@given(st.lists(VALUES, max_size=8) | scans())
def test_opcua_changes_equal_those_of_asyncua(values: list[ua.DataValue]) -> None:
    data = response_with(values)
    expected = struct_from_binary(ua.PublishResult, Buffer(data)).NotificationMessage.NotificationData
    subscription_id, message = parse_published(Buffer(data))
    changes = [(handle, Reading(value, *rest)) for handle, value, rest in zip(*message.changes, strict=True)]
    assert repr(changes) == repr([(item.ClientHandle, decode(item.Value)) for item in expected[0].MonitoredItems] * 2)
    assert (subscription_id, message.number, message.status) == (5, 9, "BadTimeout")


@given(st.lists(VALUES, max_size=3) | scans(), st.integers(0, 500))
def test_a_truncated_opcua_response_is_never_read_in_part(values: list[ua.DataValue], length: int) -> None:
    with suppress(ua.UaError):
        assert len(parse_published(Buffer(response_with(values)[:length]))[1].changes.values) == 2 * len(values)


def test_a_split_mqtt_message_is_returned_with_its_last_byte() -> None:
    data = publish(message := (b"a", b"1", 1, 0), None)
    assert parsed(data * 2, [len(data) + 3], False) == ([message] * 2, b"", False)
