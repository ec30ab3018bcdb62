"""Known pitfalls of the Kafka protocol, tested on the wire with requests from an independent implementation."""

import struct

import pytest
from confluent_kafka import Consumer

from headworks.streams.log.record_batch import Record, pack, read_header, seal, unpack
from headworks.streams.log.transaction_marker import read_end_marker
from support.broker_server import Running, Wire, has_ended
from support.broker_talk import batch, create, fetch, join, now_ms, produce, send_fetch, send_join, send_produce, sync
from support.waiting import TIMEOUT_S, wait_for

RECORD_HEADER = ("producer_id", "producer_epoch", "base_sequence")


def idempotent(records: bytes, producer_id: int, epoch: int, sequence: int, *, transactional: bool = False) -> bytes:
    """The same batch as an idempotent producer would send it."""
    import google_crc32c

    data = bytearray(records)
    if transactional:
        struct.pack_into(">h", data, 21, 0x10)
    struct.pack_into(">qhi", data, 43, producer_id, epoch, sequence)
    struct.pack_into(">I", data, 17, google_crc32c.value(bytes(data[21:])))
    return bytes(data)


# --- the first requests -----------------------------------------------------------------------------------------------


def test_an_unknown_api_versions_version_gets_a_v0_response(wire: Wire) -> None:
    wire.socket.sendall(struct.pack(">ihhih", 13, 18, 99, 7, 2) + b"id" + b"\x00")
    answer = wire.receive()
    correlation, error, count = struct.unpack_from(">ihi", answer)
    assert (correlation, error) == (7, 35)
    assert len(answer) == 10 + 6 * count, "version 0 has neither tags nor throttle time"
    assert (18, 0, 4) in struct.iter_unpack(">hhh", answer[10:])
    assert wire.ask("ApiVersions", 3, client_software_name="a", client_software_version="1").error_code == 0


def test_the_api_versions_response_uses_the_old_header(wire: Wire) -> None:
    wire.send("ApiVersions", 3, client_software_name="a", client_software_version="1")
    assert struct.unpack_from(">ih", wire.receive()) == (1, 0), "correlation and error without tags between them"


def test_the_client_id_keeps_its_old_form_in_flexible_headers(wire: Wire) -> None:
    body = b"\x00\x01" + b"\x00\x00" + b"\x00"  # no topics, two flags, no tags
    head = struct.pack(">hhih", 3, 12, 5, 3) + b"abc" + b"\x00"
    wire.socket.sendall(struct.pack(">i", len(head) + 4) + head + b"\x01" + b"\x00\x00" + b"\x00")
    assert body and struct.unpack_from(">iB", wire.receive()) == (5, 0)


def test_feature_detection_of_old_librdkafka_succeeds(wire: Wire) -> None:
    """KIP-896: Produce 0 means compression, JoinGroup 0 means Kerberos; using Produce 0 is refused."""
    keys = {api.api_key: api.min_version for api in wire.ask("ApiVersions", 0).api_keys}
    assert keys[0] == 0
    assert keys[11] == 0
    create(wire, "old")
    wire.send(
        "Produce",
        0,
        acks=1,
        timeout_ms=1,
        topic_data=[{"name": "old", "partition_data": [{"index": 0, "records": b"x"}]}],
    )
    assert wire.answer("Produce", 0).responses[0].partition_responses[0].error_code == 35


# --- responses --------------------------------------------------------------------------------------------------------


def test_acks_0_has_no_response(wire: Wire) -> None:
    create(wire, "silent")
    send_produce(wire, "silent", batch(b"a"), acks=0)
    wire.send("Heartbeat", 0, group_id="g", generation_id=1, member_id="m")
    assert wire.answer("Heartbeat", 0).error_code == 25
    assert fetch(wire, "silent", 0, wait_ms=60_000).high_watermark == 1


def test_responses_are_sent_in_request_order(wire: Wire, broker: Running) -> None:
    create(wire, "order")
    send_fetch(wire, "order", 0, wait_ms=60_000)
    wire.send("Heartbeat", 0, group_id="g", generation_id=1, member_id="m")
    with Wire(broker.address) as other:
        assert produce(other, "order", batch(b"a")).error_code == 0
    assert wire.answer("Fetch", 12).responses[0].partitions[0].records
    assert wire.answer("Heartbeat", 0).error_code == 25


@pytest.mark.parametrize(
    "frame",
    [
        struct.pack(">i", -5),
        struct.pack(">i", 2**31 - 1),
        struct.pack(">ihhih", 10, 999, 0, 1, 0),
        struct.pack(">ihhih", 10, 3, 99, 1, 0),
        struct.pack(">ihhih", 10, 11, 5, 1, 0),
        struct.pack(">ihhih", 14, 3, 1, 1, 0) + struct.pack(">i", 2**31 - 1),
        struct.pack(">ihhih", 10, 18, 3, 1, 500),
        b"GET / HTTP/1.1\r\n\r\n" * 10,
    ],
)
def test_a_bad_frame_affects_only_its_connection(broker: Running, wire: Wire, frame: bytes) -> None:
    with Wire(broker.address) as bad:
        bad.socket.sendall(frame)
        assert has_ended(bad)
    assert wire.ask("ApiVersions", 0).error_code == 0


# --- reading and writing ----------------------------------------------------------------------------------------------


def test_a_fetch_inside_a_batch_returns_the_whole_batch(wire: Wire) -> None:
    create(wire, "inside")
    produce(wire, "inside", batch(b"a", b"b", b"c"))
    header = read_header(bytes(fetch(wire, "inside", 2).records))
    assert header is not None
    assert (header.base_offset, header.records) == (0, 3)
    beyond = fetch(wire, "inside", 4)
    assert beyond.error_code == 1


def test_a_fetch_response_has_no_session(wire: Wire) -> None:
    create(wire, "session")
    send_fetch(wire, "session", 0)
    assert wire.answer("Fetch", 12).session_id == 0


def test_a_repeated_batch_is_written_once(wire: Wire) -> None:
    create(wire, "idempotent")
    first, second = (idempotent(batch(value), 700, 0, number) for number, value in enumerate((b"a", b"b")))
    assert [produce(wire, "idempotent", payload).base_offset for payload in (first, second, first, second)] == [
        0,
        1,
        0,
        1,
    ]
    assert produce(wire, "idempotent", idempotent(batch(b"d"), 700, 0, 3)).error_code == 45
    unknown = produce(wire, "idempotent", idempotent(batch(b"z"), 701, 0, 1234))
    assert (unknown.error_code, unknown.base_offset) == (0, 2), "an unknown producer may begin with any number"
    assert produce(wire, "idempotent", idempotent(batch(b"e"), 700, 1, 0)).error_code == 0
    assert produce(wire, "idempotent", idempotent(batch(b"f"), 700, 0, 2)).error_code == 47


def test_invalid_produce_requests_are_rejected(wire: Wire) -> None:
    create(wire, "compacted", cleanup_policy="compact")
    assert produce(wire, "compacted", batch(b"no key")).error_code == 87
    assert produce(wire, "compacted", batch(b"a key", key=b"k")).error_code == 0
    mixed = seal(pack([Record(key, b"", (), now_ms()) for key in (b"k", None, b"k", None)]), 0)
    assert [error.batch_index for error in produce(wire, "compacted", mixed).record_errors] == [1, 3]
    create(wire, "small", max_message_bytes="200")
    assert produce(wire, "small", batch(b"x" * 200)).error_code == 10
    broken = bytearray(batch(b"abc"))
    broken[-2] ^= 1
    assert produce(wire, "small", bytes(broken)).error_code == 2


@pytest.mark.parametrize(
    "topic", ["__consumer_offsets", "__transaction_state", "events", "logs", "runtime.system.requests"]
)
def test_internal_topics_take_no_records_from_clients(wire: Wire, topic: str) -> None:
    wire.ask("OffsetFetch", 5, group_id="any", topics=None)  # creates the offsets topic
    assert produce(wire, topic, batch(b"a", key=b"k")).error_code in {3, 17}
    asked = {"name": topic, "num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": []}
    answer = wire.ask("CreateTopics", 5, topics=[asked], timeout_ms=1, validate_only=False)
    assert answer.topics[0].error_code in {17, 36}


def test_a_metadata_request_creates_and_returns_topics_immediately(wire: Wire) -> None:
    def ask(name: str, may_create: bool) -> object:
        topics = [{"topic_id": "00000000-0000-0000-0000-000000000000", "name": name}]
        answer = wire.ask(
            "Metadata", 9, topics=[{"name": name}], allow_auto_topic_creation=may_create,
            include_cluster_authorized_operations=False, include_topic_authorized_operations=False,
        )  # fmt: skip
        assert topics
        return answer.topics[0].error_code, len(answer.topics[0].partitions)

    assert ask("fresh", False) == (3, 0)
    assert ask("fresh", True) == (0, 1)
    assert ask("fresh", False) == (0, 1)
    assert ask("not/a/name", True) == (17, 0)


def test_offsets_are_listed_by_timestamp(wire: Wire) -> None:
    create(wire, "times")
    start = now_ms() - 10_000
    for number in range(3):
        produce(wire, "times", batch(b"a", timestamp_ms=start + number * 1000))

    def find(timestamp: int) -> tuple[int, int]:
        partition = {"partition_index": 0, "current_leader_epoch": -1, "timestamp": timestamp}
        topics = [{"name": "times", "partitions": [partition]}]
        response = wire.ask("ListOffsets", 7, replica_id=-1, isolation_level=0, topics=topics).topics[0].partitions[0]
        return response.offset, response.timestamp

    assert find(start + 500) == (1, start + 1000)
    assert find(start + 1000) == (1, start + 1000)
    assert find(start + 9000) == (-1, -1)
    assert find(-1) == (3, -1)
    assert find(-2) == (0, -1)
    assert find(-3) == (2, start + 2000)


def test_settings_are_described_with_their_defaults(wire: Wire) -> None:
    create(wire, "settings", retention_ms="1000")
    resource = {"resource_type": 2, "resource_name": "settings", "configuration_keys": None}
    answer = wire.ask("DescribeConfigs", 4, resources=[resource], include_synonyms=True, include_documentation=True)
    configs = {config.name: config for config in answer.results[0].configs}
    assert (configs["retention.ms"].value, configs["retention.ms"].config_source) == ("1000", 1)
    assert (configs["cleanup.policy"].value, configs["cleanup.policy"].config_source) == ("delete", 5)
    assert [(config.value, config.source) for config in configs["retention.ms"].synonyms] == [
        ("1000", 1),
        ("604800000", 5),
    ]
    assert configs["durability"].documentation


# --- groups -----------------------------------------------------------------------------------------------------------


def test_a_member_id_is_demanded_only_from_version_4_on(wire: Wire) -> None:
    asked = {"session_timeout_ms": 60_000, "protocol_type": "consumer", "protocols": [{"name": "a", "metadata": b""}]}
    old = wire.ask("JoinGroup", 3, group_id="old", rebalance_timeout_ms=1000, member_id="", **asked)
    assert (old.error_code, old.generation_id) == (0, 1)
    new = wire.ask("JoinGroup", 4, group_id="new", rebalance_timeout_ms=1000, member_id="", **asked)
    assert (new.error_code, bool(new.member_id)) == (79, True)
    assert (
        wire.ask("JoinGroup", 4, group_id="new", rebalance_timeout_ms=1000, member_id=new.member_id, **asked).error_code
        == 0
    )


def test_a_client_that_disconnects_while_joining_delays_no_other_member(broker: Running, wire: Wire) -> None:
    """One client never uses its member id, and another exits while waiting. Their sessions would last a minute."""
    first = join(wire, "gone")
    sync(wire, "gone", first, {first.member_id: b"all"})
    me = {"group_id": "gone", "generation_id": 1, "member_id": first.member_id, "group_instance_id": None}
    with Wire(broker.address) as unused, Wire(broker.address) as waits:
        for client in (unused, waits):
            send_join(client, "gone")
        assert unused.answer("JoinGroup", 9).error_code == 79
        send_join(waits, "gone", waits.answer("JoinGroup", 9).member_id)
        wait_for(lambda: wire.ask("Heartbeat", 4, **me).error_code == 27, "the rebalance")
    wire.ask("Heartbeat", 4, **me)  # by this response, the broker has seen both disconnect
    again = join(wire, "gone", first.member_id)
    assert (again.generation_id, [member.member_id for member in again.members]) == (2, [first.member_id])


def test_the_new_group_protocol_is_refused_at_once(broker: Running, wire: Wire) -> None:
    """With any other response, librdkafka would silently wait forever."""
    create(wire, "new-protocol")
    settings = {"bootstrap.servers": broker.address, "group.id": "new-protocol", "group.protocol": "consumer"}
    consumer = Consumer(settings)
    consumer.subscribe(["new-protocol"])
    answer = consumer.poll(TIMEOUT_S)
    consumer.close()
    assert answer is not None and "Fatal error: Broker: API version not supported" in answer.error().str()


def test_sync_group_always_returns_the_assignment(wire: Wire) -> None:
    joined = join(wire, "shares")
    for _ in range(2):
        assert bytes(sync(wire, "shares", joined, {joined.member_id: b"all"}).assignment) == b"all"


def test_offset_commit_metadata_round_trips(wire: Wire) -> None:
    create(wire, "commits")
    partition = {
        "partition_index": 0,
        "committed_offset": 5,
        "committed_leader_epoch": 3,
        "committed_metadata": "note",
    }
    answer = wire.ask(
        "OffsetCommit", 8, group_id="simple", generation_id_or_member_epoch=-1, member_id="", group_instance_id=None,
        topics=[{"name": "commits", "partitions": [partition]}],
    )  # fmt: skip
    assert answer.topics[0].partitions[0].error_code == 0
    response = wire.ask("OffsetFetch", 7, group_id="simple", topics=None, require_stable=True).topics[0].partitions[0]
    assert (response.committed_offset, response.committed_leader_epoch, response.metadata) == (5, 3, "note")


# --- transactions -----------------------------------------------------------------------------------------------------


def test_read_committed_stops_at_open_transactions_and_lists_aborted_ones(wire: Wire) -> None:
    create(wire, "tx")
    produce(wire, "tx", batch(b"before"))
    me = wire.ask(
        "InitProducerId", 4, transactional_id="t", transaction_timeout_ms=60_000, producer_id=-1, producer_epoch=-1
    )
    ids = {"producer_id": me.producer_id, "producer_epoch": me.producer_epoch}
    records = idempotent(batch(b"x"), me.producer_id, me.producer_epoch, 0, transactional=True)
    assert produce(wire, "tx", records, transaction="t").error_code == 48, "the partition was not added"
    added = wire.ask(
        "AddPartitionsToTxn",
        3,
        v3_and_below_transactional_id="t",
        v3_and_below_producer_id=me.producer_id,
        v3_and_below_producer_epoch=me.producer_epoch,
        v3_and_below_topics=[{"name": "tx", "partitions": [0]}],
    )
    assert added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == 0
    assert produce(wire, "tx", records, transaction="t").error_code == 0
    produce(wire, "tx", batch(b"after"))
    seen = fetch(wire, "tx", 0, isolation=1)
    assert (seen.last_stable_offset, seen.high_watermark) == (1, 3)
    assert [record.value for record in unpack(bytes(seen.records))] == [b"before"]
    assert wire.ask("EndTxn", 3, transactional_id="t", committed=False, **ids).error_code == 0
    seen = fetch(wire, "tx", 1, isolation=1)
    assert seen.last_stable_offset == 4
    assert [(transaction.producer_id, transaction.first_offset) for transaction in seen.aborted_transactions] == [
        (me.producer_id, 1)
    ]
    marker = fetch(wire, "tx", 3)
    assert read_end_marker(bytes(marker.records)) == (False, 0)
    assert wire.ask("EndTxn", 3, transactional_id="t", committed=False, **ids).error_code == 0, "once more"
    assert wire.ask("EndTxn", 3, transactional_id="t", committed=True, **ids).error_code == 48


def test_a_replaced_producer_gets_a_fencing_error(wire: Wire) -> None:
    """An error about the transaction instead would make librdkafka begin a new one."""
    create(wire, "fenced")
    asked = {"transactional_id": "f", "transaction_timeout_ms": 60_000, "producer_id": -1, "producer_epoch": -1}
    old, new = (wire.ask("InitProducerId", 4, **asked) for _ in range(2))
    assert (old.producer_id, old.producer_epoch + 1) == (new.producer_id, new.producer_epoch)
    records = idempotent(batch(b"x"), old.producer_id, old.producer_epoch, 0, transactional=True)
    assert produce(wire, "fenced", records, transaction="f").error_code == 47


def test_an_expired_transactional_id_gets_a_new_producer_id(wire: Wire) -> None:
    """The id expires after seven idle days. The client then sends its former producer id, or 0."""
    asked = {"transactional_id": "i", "transaction_timeout_ms": 60_000}
    me = wire.ask("InitProducerId", 4, **asked, producer_id=0, producer_epoch=0)
    assert (me.error_code, me.producer_id > 0, me.producer_epoch) == (0, True, 0)
    again = wire.ask("InitProducerId", 4, **asked, producer_id=me.producer_id, producer_epoch=0)
    assert (again.error_code, again.producer_id, again.producer_epoch) == (0, me.producer_id, 1)
