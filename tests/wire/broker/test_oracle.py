"""Our codecs produce the same bytes as another implementation, for every advertised message and version."""

from uuid import uuid4

import pytest

from headworks.streams.protocol import fetch, produce
from headworks.streams.protocol.api import Api, ApiVersions
from headworks.streams.protocol.fields import decode, encode
from headworks.streams.protocol.registry import APIS
from support.broker_oracle import UNKNOWN, message, oracle

SEEDS = range(6)
BY_HAND = {produce.Produce, fetch.Fetch, ApiVersions}
DESCRIBED = [kind for kind in APIS.values() if kind not in BY_HAND | UNKNOWN]


@pytest.mark.parametrize("kind", DESCRIBED, ids=lambda kind: kind.name)
def test_declared_messages_match_the_oracle_bytes(kind: type[Api]) -> None:
    for part, ours in (("Request", kind.Request), ("Response", kind.Response)):
        for version in range(kind.first, kind.last + 1):
            flexible = version >= kind.flexible
            for seed in SEEDS:
                oracle_bytes = bytes(message(kind.name + part, version, seed).encode(version=version))
                read = decode(ours, oracle_bytes, 0, version, flexible=flexible)
                assert bytes(encode(read, version, flexible=flexible)) == oracle_bytes, (part, version, seed)


def body(kind: type[Api], response: object, version: int) -> bytes:
    return b"".join(kind.write(response, version))


@pytest.mark.parametrize("version", range(12))
def test_produce_messages_match_the_oracle(version: int) -> None:
    for seed in SEEDS:
        oracle_request = message("ProduceRequest", version, seed)
        read = produce.Produce.read(memoryview(oracle_request.encode(version=version)), 0, version)
        assert read.acks == oracle_request.acks
        assert read.transaction == (oracle_request.transactional_id if version >= 3 else None)
        assert [(topic_partition, bytes(records)) for topic_partition, records in read.batches] == [
            ((topic.name, element.index), bytes(element.records or b""))
            for topic in oracle_request.topic_data
            for element in topic.partition_data
        ]
    refused = produce.PartitionOutcome(("töpic", 4), 87, message="no key", faults=[(1, "why"), (300, "ü" * 200)])
    answer = [
        produce.PartitionOutcome(("töpic", 3), 0, 2**40, 17, 5),
        refused,
        produce.PartitionOutcome(("b", 0), 0, 1),
    ]
    seen = oracle("ProduceResponse").decode(body(produce.Produce, answer, version), version=version)
    assert [topic.name for topic in seen.responses] == ["töpic", "b"]
    first, second = seen.responses[0].partition_responses
    assert (first.index, first.error_code, first.base_offset) == (3, 0, 2**40)
    assert (second.index, second.error_code) == (4, 87)
    if version >= 2:
        assert first.log_append_time_ms == 17
    if version >= 5:
        assert first.log_start_offset == 5
    if version >= 8:
        assert (first.error_message, second.error_message) == (None, "no key")
        assert not first.record_errors
        faults = [(element.batch_index, element.batch_index_error_message) for element in second.record_errors]
        assert faults == [(1, "why"), (300, "ü" * 200)]


@pytest.mark.parametrize("version", range(4, 19))
def test_fetch_messages_match_the_oracle(version: int) -> None:
    """From version 13 on, topics are named by their ids."""
    named = "topic_id" if version >= 13 else "topic"
    for seed in SEEDS:
        oracle_request = message("FetchRequest", version, seed)
        read = fetch.Fetch.read(memoryview(oracle_request.encode(version=version)), 0, version)
        limits = (read.wait_ms, read.bytes_min, read.bytes_max, read.isolation)
        assert limits == (
            oracle_request.max_wait_ms,
            oracle_request.min_bytes,
            oracle_request.max_bytes,
            oracle_request.isolation_level,
        )
        assert read.session == ((oracle_request.session_id, oracle_request.session_epoch) if version >= 7 else (0, -1))
        assert [
            (name, [(element.number, element.offset, element.bytes_max) for element in all_])
            for name, all_ in read.topics
        ] == [
            (
                getattr(topic, named),
                [
                    (element.partition, element.fetch_offset, element.partition_max_bytes)
                    for element in topic.partitions
                ],
            )
            for topic in oracle_request.topics
        ]
    topics: list[fetch.TopicKey] = [uuid4(), uuid4()] if version >= 13 else ["töpic", "b"]
    fetched = fetch.FetchedPartition(1, 0, 100, 90, 5, [(7, 50), (8, 60)], b"a batch")
    answer = fetch.FetchResponse(
        [
            (topics[0], [fetched, fetch.FetchedPartition(2, 1)]),
            (topics[1], [fetch.FetchedPartition(0, records=b"x" * 300)]),
        ]
    )
    seen = oracle("FetchResponse").decode(body(fetch.Fetch, answer, version), version=version)
    assert [getattr(topic, named) for topic in seen.responses] == topics
    first, second = seen.responses[0].partitions
    assert (first.partition_index, first.high_watermark, first.last_stable_offset) == (1, 100, 90)
    assert [(element.producer_id, element.first_offset) for element in first.aborted_transactions] == [(7, 50), (8, 60)]
    assert bytes(first.records) == b"a batch"
    assert (second.error_code, bytes(second.records or b"")) == (1, b"")
    assert bytes(seen.responses[1].partitions[0].records) == b"x" * 300


@pytest.mark.parametrize("version", range(5))
def test_api_versions_responses_match_the_oracle(version: int) -> None:
    answer = ApiVersions.Response(APIS.values())
    seen = oracle("ApiVersionsResponse").decode(body(ApiVersions, answer, version), version=version)
    assert seen.error_code == 0
    assert {api.api_key: (api.min_version, api.max_version) for api in seen.api_keys} == {
        kind.key: (kind.first, kind.last) for kind in APIS.values()
    }


def test_advertised_api_versions_are_pinned() -> None:
    """The minimum versions equal Kafka 4's. Only Fetch has versions that use topic ids, which some clients need."""
    assert {kind.name: (kind.first, kind.last) for kind in APIS.values()} == {
        "Produce": (0, 11), "Fetch": (4, 18), "ListOffsets": (1, 8), "Metadata": (0, 12), "OffsetCommit": (2, 9),
        "OffsetFetch": (1, 9), "FindCoordinator": (0, 5), "JoinGroup": (0, 9), "Heartbeat": (0, 4),
        "LeaveGroup": (0, 5), "SyncGroup": (0, 5), "DescribeGroups": (0, 5), "ListGroups": (0, 5),
        "ApiVersions": (0, 4), "CreateTopics": (2, 7), "DeleteTopics": (1, 6), "DeleteRecords": (0, 2),
        "InitProducerId": (0, 4), "OffsetForLeaderEpoch": (2, 4), "AddPartitionsToTxn": (0, 3),
        "AddOffsetsToTxn": (0, 3), "EndTxn": (0, 3), "TxnOffsetCommit": (0, 3), "DescribeConfigs": (1, 4),
        "AlterConfigs": (0, 2), "DescribeLogDirs": (1, 4), "CreatePartitions": (0, 3), "DeleteGroups": (0, 2),
        "IncrementalAlterConfigs": (0, 1), "OffsetDelete": (0, 0), "DescribeCluster": (0, 1),
        "DescribeProducers": (0, 0), "DescribeTransactions": (0, 0), "ListTransactions": (0, 1),
        "ElectLeaders": (0, 2), "ListPartitionReassignments": (0, 0), "DescribeAcls": (1, 3), "CreateAcls": (1, 3),
        "DeleteAcls": (1, 3), "DescribeClientQuotas": (0, 1), "ConsumerGroupHeartbeat": (0, 1),
        "WriteTxnMarkers": (1, 1), "DescribeUserScramCredentials": (0, 0), "SaslHandshake": (0, 1),
        "SaslAuthenticate": (0, 2), "AlterReplicaLogDirs": (1, 2), "AlterPartitionReassignments": (0, 0),
        "AlterClientQuotas": (0, 1), "AlterUserScramCredentials": (0, 0), "CreateDelegationToken": (1, 3),
        "RenewDelegationToken": (1, 2), "ExpireDelegationToken": (1, 2), "DescribeDelegationToken": (1, 3),
    }  # fmt: skip
