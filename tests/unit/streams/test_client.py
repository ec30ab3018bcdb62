"""The parts of the Kafka client that need no broker."""

import subprocess
import sys

import pytest

from headworks.errors import Conflict, NotFound, Refused, Unavailable
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.operations.topics.export_import import without_producer
from headworks.streams.client import dead_letters
from headworks.streams.client.consumer import assign_ranges
from headworks.streams.client.embedded_cluster import address_of
from headworks.streams.client.errors import check
from headworks.streams.client.records import committed, undamaged
from headworks.streams.client.topics import configs_of
from headworks.streams.log.partitioner import partition_of
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.record_batch import Record, header_text, pack, read_header, seal, unpack


def test_keys_are_partitioned_like_other_clients() -> None:
    from kafka.partitioner.default import murmur2

    for size in range(40):
        key = bytes(range(200, 200 + size))
        assert partition_of(key, 1_000_003) == (murmur2(key) & 0x7FFFFFFF) % 1_000_003


def test_partitions_are_assigned_in_ranges() -> None:
    shares = assign_ranges({"b": ["x", "y"], "a": ["x"], "c": ["x"]}, {"x": 5, "y": 1})
    assert shares == {"a": {"x": [0, 1]}, "b": {"x": [2, 3], "y": [0]}, "c": {"x": [4]}}
    assert assign_ranges({"a": ["x"], "b": ["x"]}, {"x": 1}) == {"a": {"x": [0]}, "b": {}}


def batch(offset: int, producer: int, attributes: int) -> bytes:
    data = bytearray(seal(pack([Record(None, b"v")]), offset, (producer, 0, 0)))
    data[21:23] = attributes.to_bytes(2, "big")
    return bytes(data)


def test_aborted_transactions_are_skipped() -> None:
    """Producer 7 aborts at 0 and commits at 3. A trailing partial batch is left for the next fetch."""
    control = 0x20 | TRANSACTIONAL
    kinds = [(7, TRANSACTIONAL), (8, TRANSACTIONAL), (7, control), (7, TRANSACTIONAL), (-1, 0)]
    data = b"".join(batch(offset, *kind) for offset, kind in enumerate(kinds))
    batches = [(header.base_offset, counts) for header, _, counts in committed(data + data[:30], [(0, 7)])]
    assert batches == [(0, False), (1, True), (2, False), (3, True), (4, True)]


@pytest.mark.parametrize(
    ("byte", "bit", "left"),
    [(0, 1, 2), (7, 1, 2), (7, 2, 1), (7, 8, 2), (8, 64, 2), (11, 1, 2), (16, 2, 2), (20, 1, 2), (-1, 1, 2)],
)
def test_corrupt_batches_are_never_returned(byte: int, bit: int, left: int) -> None:
    """Of five, the third is damaged: in its offset (also so that it looks like another one), length or content."""
    batches = [bytearray(batch(offset, -1, 0)) for offset in range(5)]
    whole = [header.base_offset for header, _, _ in undamaged(committed(b"".join(batches), []), 0, 5)]
    assert whole == [0, 1, 2, 3, 4]
    batches[2][byte] ^= bit
    offsets = [header.base_offset for header, _, _ in undamaged(committed(b"".join(batches), []), 0, 5)]
    assert offsets == [0, 1, 2, 3, 4][:left]


def test_a_batch_stays_valid_without_its_producer() -> None:
    data = batch(0, 7, TRANSACTIONAL)
    header = read_header(data)
    assert header is not None
    changed = without_producer(header, data)
    after = read_header(changed)
    assert after is not None and (after.producer_id, after.attributes) == (-1, 0)
    assert changed[61:] == data[61:] and changed[27:43] == data[27:43]
    plain = seal(pack([Record(None, b"v")]), 0)
    assert changed == plain and without_producer(after, plain) == plain


SPEC = TopicSpec("raw", accepts=(1,), schema=TopicSchema('{"type": "object"}', "1.2"))


def test_records_carry_provenance_headers() -> None:
    record = dead_letters.with_provenance(Record(None, b"{}", (("hw-producer", b"me"),)), "a-consumer", SPEC)
    assert record.headers == (("hw-producer", b"me"), ("hw-version", b"1.2"), ("hw-schema", b"raw/1.2"))
    assert dead_letters.fault(record, SPEC) == ""


@pytest.mark.parametrize(
    ("version", "value", "told"),
    [(b"1.9", b"{}", ""), (b"2.0", b"{}", "accepts only 1"), (b"1.0", b"[]", "must be object"), (None, b"{}", "")],
)
def test_readers_take_the_versions_that_they_accept(version: bytes | None, value: bytes, told: str) -> None:
    headers = () if version is None else (("hw-version", version),)
    reason = dead_letters.fault(Record(None, value, headers), SPEC)
    assert told in reason and bool(told) == bool(reason)


def test_dead_letters_round_trip() -> None:
    record = Record(b"k", b"v", (("a", b"1"),), 5, 17)
    dead = dead_letters.dead(record, ("raw", 2), "group", 3, "no")
    assert header_text(dead, "hw-dead-offset") == "17" and dead_letters.header_text(dead, "hw-dead-reason") == "no"
    assert dead_letters.alive(dead) == record
    twice = dead_letters.redriven(dead_letters.dead(dead_letters.redriven(dead), ("raw", 2), "group", 3, "no"))
    assert twice.headers == (("a", b"1"), ("hw-redriven-time", b"5"), ("hw-redriven", b"2"))


def test_declarations_map_to_kafka_settings() -> None:
    assert configs_of(TopicSpec("a", retention_s=60.0), embedded=False) == {
        "cleanup.policy": "delete", "retention.ms": "60000", "retention.bytes": "-1", "segment.ms": "10000",
    }  # fmt: skip
    large = TopicSpec("a", retention_bytes=80 * 1024**2, settings={"segment.ms": "5", "compression.type": "zstd"})
    configs = configs_of(large, embedded=False)
    assert {name: configs[name] for name in ("segment.bytes", "segment.ms", "compression.type")} == {
        "segment.bytes": str(10 * 1024**2), "segment.ms": "5", "compression.type": "zstd",
    }  # fmt: skip
    assert configs_of(TopicSpec("a", compact=True), embedded=False)["max.compaction.lag.ms"] == "3600000"
    assert configs_of(TopicSpec("a", compact=True, retention_s=None), embedded=True)["cleanup.policy"] == "compact"
    assert configs_of(SPEC, embedded=True)["record.schema"] == '{"type": "object"}'


def test_errors_include_a_hint() -> None:
    for error, kind in (
        *((later, Unavailable) for later in (6, 78, 89, 103)),  # Kafka calls them retriable
        (3, NotFound),
        (25, Conflict),
        (87, Refused),
    ):
        with pytest.raises(kind, match="cannot write"):
            check(error, "write")
    check(0, "write")


def test_the_broker_message_is_appended_to_the_error() -> None:
    for operation, broker_message, expected in (
        (
            "write to one",
            "cannot take a batch of 9 bytes: the limit is 8",
            "cannot write to one: cannot take a batch of",
        ),
        ("create the topic a", "cannot create 'a': it exists", "cannot create the topic a: it exists"),
        ("create the topic a", "There are no nodes.", "cannot create the topic a: There are no nodes."),
        ("create the topic a", None, "cannot create the topic a: Kafka error code 42"),
    ):
        with pytest.raises(Refused, match=f"^{expected}"):
            check(42, operation, broker_message)


def test_broker_addresses_are_parsed() -> None:
    assert [address_of(text) for text in ("k1:9092", "[::1]:1")] == [("k1", 9092), ("::1", 1)]
    with pytest.raises(Refused, match="expected HOST:PORT"):
        address_of("k1")


def test_records_of_sealed_batches_are_the_same() -> None:
    records = [Record(b"k", b"v", (("h", None),), 7, 0)]
    assert unpack(seal(pack(records), 0, (5, 1, 9))) == records


def test_a_missing_cluster_client_reports_its_install_command() -> None:
    code = """
import sys
sys.modules["confluent_kafka"] = None
from headworks.errors import Refused
from headworks.streams.client.connect import connect
try:
    connect("kafka://k1:9092")
except Refused as error:
    print(error.code, error)
"""
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert result.startswith("missing_package cannot use an external Kafka cluster")
    assert " 'confluent-kafka" in result
