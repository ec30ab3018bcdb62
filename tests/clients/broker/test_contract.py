"""The Kafka contract: one suite, run by three clients against our broker and against Apache Kafka.

Topic and group names are never reused, so tests can share a server.
"""

import itertools
import time
from collections.abc import Iterator

import pytest

from headworks.streams.client import group_offsets
from headworks.streams.client.embedded import EmbeddedClient
from support.broker_clients import NAMES, Client, Member, client, take_until
from support.broker_server import Wire
from support.broker_talk import create
from support.waiting import TIMEOUT_S, wait_for


@pytest.fixture(params=NAMES)
def user(request: pytest.FixtureRequest, address: str) -> Iterator[Client]:
    with client(request.param, address) as resource:
        yield resource


@pytest.fixture
def cluster(address: str) -> Iterator[EmbeddedClient]:
    with EmbeddedClient(address, TIMEOUT_S) as connected:
        yield connected


@pytest.fixture
def topic(address: str, name: str) -> str:
    """A topic with two partitions."""
    with Wire(address) as wire:
        create(wire, name, 2)
        partitions = wait_for(lambda: _leaders(wire, name) == 2, "leaders of the partitions")
        assert partitions
    return name


def _leaders(wire: Wire, name: str) -> int:
    asked = {
        "allow_auto_topic_creation": False,
        "include_cluster_authorized_operations": False,
        "include_topic_authorized_operations": False,
    }
    answer = wire.ask("Metadata", 9, topics=[{"name": name}], **asked)
    return sum(partition.error_code == 0 and partition.leader_id >= 0 for partition in answer.topics[0].partitions)


def test_records_round_trip(user: Client, topic: str) -> None:
    """Keys, values, headers and timestamps are preserved, in order within a partition."""
    sent = [(None, b"no key"), (b"k", None), (b"k", b""), (b"k", b"\x00\xff" * 500)]
    headers, at_ms = [("a", b"1"), ("a", b"2")], int(time.time() * 1000) - 5000
    offsets = user.send(topic, sent, partition=1, headers=headers, timestamp_ms=at_ms)
    member = user.join(f"g-{topic}", topic)
    seen = take_until(member, lambda records: len(records) >= len(sent))
    member.close()
    assert [(record.partition, record.offset) for record in seen] == [(1, offset) for offset in offsets]
    assert [(record.key, record.value) for record in seen] == sent
    assert {record.headers for record in seen} == {tuple(headers)}
    assert {record.timestamp_ms for record in seen} == {at_ms}


def test_compressed_records_round_trip(user: Client, topic: str) -> None:
    sent = [(b"k", b"text " * number) for number in range(1, 50)]
    for compression in user.compressions:
        user.send(topic, sent, partition=0, compression=compression)
    member = user.join(f"g-{topic}", topic)
    expected = sent * len(user.compressions)
    seen = take_until(member, lambda records: len(records) >= len(expected))
    assert [(record.key, record.value) for record in seen] == expected
    member.close()


def test_a_group_resumes_at_its_committed_offset(user: Client, topic: str) -> None:
    user.send(topic, [(None, b"%d" % number) for number in range(10)], partition=0)
    first = user.join(f"g-{topic}", topic)
    take_until(first, lambda records: len(records) >= 10)
    first.commit()
    first.close()
    user.send(topic, [(None, b"new")], partition=0)
    second = user.join(f"g-{topic}", topic)
    assert [record.value for record in take_until(second, lambda records: len(records) >= 1)] == [b"new"]
    second.close()


def _shared(members: list[Member]) -> list[set[int]]:
    """Poll the members, which drives rebalances, until each partition has exactly one owner."""

    def once() -> bool:
        for member in members:
            member.take()
        owned = [member.assigned() for member in members]
        return all(owned) and sorted(itertools.chain(*owned)) == [0, 1]

    wait_for(once, "partitions with one owner each", timeout_s=2 * TIMEOUT_S)
    return [member.assigned() for member in members]


def test_members_share_partitions_and_take_over(user: Client, topic: str) -> None:
    first = user.join(f"g-{topic}", topic)
    assert _shared([first]) == [{0, 1}]
    second = user.join(f"g-{topic}", topic)
    assert sorted(map(len, _shared([first, second]))) == [1, 1]
    first.close()
    assert _shared([second]) == [{0, 1}]
    second.close()


def test_an_aborted_transaction_is_not_seen(user: Client, topic: str, name: str) -> None:
    user.transaction(f"t-{name}", topic, [b"aborted"] * 3, commit=False)
    user.transaction(f"t-{name}", topic, [b"committed"] * 3, commit=True)
    careful = user.join(f"c-{topic}", topic, committed=True)
    values = [record.value for record in take_until(careful, lambda records: len(records) >= 3)]
    assert values == [b"committed"] * 3
    careful.close()
    careless = user.join(f"u-{topic}", topic)
    assert len(take_until(careless, lambda records: len(records) >= 6)) == 6
    careless.close()


def test_positions_move_with_the_transaction(user: Client, topic: str, name: str, cluster: EmbeddedClient) -> None:
    """Exactly-once consume-transform-produce."""
    group = f"g-{topic}"
    user.send(topic, [(None, b"in")] * 3, partition=0)
    for commit in (False, True):
        member = user.join(group, topic)
        assert len(take_until(member, lambda records: len(records) >= 3)) == 3, "the aborted move did not count"
        user.move(f"t-{name}", member, f"{topic}-out", [b"out"] * 3, commit=commit)
        member.close()
    wait_for(lambda: group_offsets.committed_offsets(cluster, group).get((topic, 0)) == 3, "the move to be complete")
    user.send(topic, [(None, b"last")], partition=0)
    member = user.join(group, topic)
    assert [record.value for record in take_until(member, lambda records: len(records) >= 1)] == [b"last"]
    member.close()
    out = user.join(f"o-{topic}", f"{topic}-out", committed=True)
    assert [record.value for record in take_until(out, lambda records: len(records) >= 3)] == [b"out"] * 3
    out.close()


@pytest.fixture
def compacted(address: str, name: str) -> str:
    with Wire(address) as wire:
        create(wire, name, cleanup_policy="compact")
        wait_for(lambda: _leaders(wire, name) == 1, "the leader")
    return name


def test_a_compacted_topic_requires_keys(user: Client, compacted: str) -> None:
    assert user.send(compacted, [(b"k", b"v")]) == [0]
    with pytest.raises(RuntimeError):
        user.send(compacted, [(None, b"v")])


def test_a_topic_is_created_on_first_write(user: Client, name: str) -> None:
    assert user.send(name, [(None, b"first")]) == [0]
