"""The clients behind `hw topic` and units behave the same with the embedded broker and with Apache Kafka."""

import itertools
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

from headworks.errors import Conflict, NotFound, Refused, Unavailable
from headworks.model.specs import TopicSpec
from headworks.streams.client import dead_letters, group_offsets, topics
from headworks.streams.client.connect import connect
from headworks.streams.client.consumer import Consumer
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END, START, WRITER_REPLACED, ConsumerRecord, KafkaClient, Move
from headworks.streams.client.next_records import next_records
from headworks.streams.log.record_batch import Record, header_text
from headworks.streams.protocol.api import Api
from headworks.streams.protocol.groups import LeaveGroup
from headworks.unit.topics import Message, Topics
from support.broker_clients import Confluent
from support.broker_server import Running
from support.waiting import TIMEOUT_S, wait_for


@pytest.fixture
def cluster(place: str) -> Iterator[KafkaClient]:
    with connect(place, TIMEOUT_S) as connected:
        yield connected


@pytest.fixture
def topic(cluster: KafkaClient, name: str) -> str:
    """A declared topic with three partitions."""
    assert topics.declare(cluster, [TopicSpec(name, 3)], embedded=False) == {}
    cluster.persist(lambda: cluster.offsets([(name, number) for number in range(3)], START))
    return name


def test_topic_settings_include_the_defaults_on_request(cluster: KafkaClient, name: str) -> None:
    topics.create(cluster, name, 1, {})
    assert "retention.bytes" not in cluster.topic_configs(name)
    assert cluster.topic_configs(name, with_defaults=True)["retention.bytes"] == "-1"


def test_next_records_skip_markers_and_omit_deleted_offsets(cluster: KafkaClient, topic: str) -> None:
    plain, emptied, transactional = ((topic, number) for number in range(3))
    now_ms = int(time.time() * 1000)
    records = [Record(None, b"1", (), now_ms + number) for number in range(3)]
    producer = cluster.producer()
    producer.append(topic, records, 0)
    producer.append(topic, records, 1)
    cluster.delete_records([emptied])
    producer.append(topic, records, 1)
    writer = cluster.transactions(topic)
    writer.append(topic, records, 2)
    writer.abort()
    wait_for(lambda: cluster.offsets([transactional], END) == {transactional: 4}, "the marker")
    expected = {
        (plain, 0): (0, now_ms),
        (plain, 2): (2, now_ms + 2),
        (emptied, 3): (3, now_ms),
        (transactional, 1): (4, None),
    }
    assert next_records(cluster, [(emptied, 2), *expected]) == expected
    with pytest.raises(Refused):
        next_records(cluster, [(plain, 9)])


def test_topics_converge_to_their_declarations(cluster: KafkaClient, topic: str) -> None:
    spec = TopicSpec(topic, 4, retention_s=3600.0)
    assert topics.declare(cluster, [spec], embedded=False) == {}
    wait_for(lambda: cluster.topic_configs(topic).get("retention.ms") == "3600000", "the new setting")
    wait_for(lambda: len(cluster.topics([topic])[topic].partitions) == 4, "a fourth partition")
    assert topic in topics.declare(cluster, [TopicSpec(topic, 1)], embedded=False)
    cluster.delete_topic(topic)
    wait_for(lambda: topic not in cluster.topics(), "the topic to be gone")


def test_records_round_trip_and_are_partitioned_as_by_other_clients(
    cluster: KafkaClient, topic: str, address: str
) -> None:
    sent = [Record(b"key %d" % number, b"x" * number, (("h", b"1"), ("h", None))) for number in range(300)]
    cluster.producer().append(topic, sent)
    own = {
        record.key: (fetched.partition, record) for fetched in read_all(cluster, topic) for record in fetched.records
    }
    assert {key: (original.value, original.headers) for key, (_, original) in own.items()} == {
        original.key: (original.value, original.headers) for original in sent
    }
    producer = Confluent(address)._producer(partitioner="murmur2_random")  # Kafka's rule, as librdkafka calls it
    seen: dict[bytes, int] = {}
    for original in sent[:20]:
        producer.produce(
            topic, b"", original.key, on_delivery=lambda _, told: seen.update({told.key(): told.partition()})
        )
    producer.flush(TIMEOUT_S)
    assert seen == {original.key: own[original.key][0] for original in sent[:20]}


def test_a_producer_discovers_new_partitions(cluster: KafkaClient, name: str) -> None:
    topics.create(cluster, name, 1, {})
    writer = cluster.producer()
    records = [Record(b"%d" % number, b"") for number in range(20)]
    assert set(writer.append(name, records)) == {0}
    cluster.add_partitions(name, 8)
    wait_for(lambda: len(writer.append(name, records)) > 1, "records in new partitions")


def test_sequence_numbers_wrap_around(broker: Running, name: str) -> None:
    with EmbeddedClient(broker.address, TIMEOUT_S) as cluster:
        topics.create(cluster, name, 2, {})
        writer = cluster.producer()
        writer.append(name, [Record(None, b"")], 1)
        writer._next[name, 0] = 2**31 - 3  # a partition accepts any initial sequence number
        for offset in range(0, 10, 2):
            assert writer.append(name, [Record(None, b"")] * 2, 0) == {0: offset}


class Counting(EmbeddedClient):
    """Counts its requests."""

    asked = 0

    def ask(self, kind: type[Api], request: Any, wait_s: float = 0.0) -> Any:
        self.asked += 1
        return super().ask(kind, request, wait_s)


def test_offsets_of_many_partitions_are_one_request(broker: Running, name: str) -> None:
    with Counting(broker.address, TIMEOUT_S) as cluster:
        topics.create(cluster, name, 200, {})
        places, before = [(name, number) for number in range(200)], cluster.asked
        assert cluster.offsets(places, END) == dict.fromkeys(places, 0)
        assert cluster.asked == before + 1


FORKS = """
import multiprocessing, os, sys, warnings
from headworks.unit.topics import Topics
warnings.filterwarnings("ignore", ".*is multi-threaded", DeprecationWarning)  # librdkafka has threads
place, topic = sys.argv[1:]
topics = Topics(place, "main/a", 60.0)
def write(number): topics.write(topic, number)
write(0)
with multiprocessing.get_context("fork").Pool(3) as pool:
    pool.map(write, range(1, 10))
if os.fork() == 0:
    write(10)
    sys.exit()
assert os.wait()[1] == 0
write(11)
reader = topics.read(topic)
print(next(reader).json())
"""


def test_forked_processes_can_produce(cluster: KafkaClient, topic: str, place: str) -> None:
    """Each child opens its own connection and exits normally, even in the middle of reading."""
    done = subprocess.run(
        [sys.executable, "-c", FORKS, place, topic], capture_output=True, text=True, timeout=4 * TIMEOUT_S, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    fetched = sorted(int(record.value) for fetched in read_all(cluster, topic) for record in fetched.records)
    assert fetched == list(range(12))


def read_all(cluster: KafkaClient, topic: str) -> list:  # type: ignore[type-arg]
    places = cluster.offsets([(topic, part.number) for part in cluster.topics([topic])[topic].partitions], START)
    ends, end_offsets = cluster.offsets(list(places), END), []
    while any(places[topic_partition] < ends[topic_partition] for topic_partition in places):
        for batch in cluster.fetch(places, 100):
            end_offsets.append(batch)
            places[batch.topic, batch.partition] = batch.following
    return end_offsets


def test_only_committed_records_are_read(cluster: KafkaClient, topic: str, address: str) -> None:
    user = Confluent(address)
    user.transaction(f"{topic}-a", topic, [b"no"] * 5, commit=False)
    user.transaction(f"{topic}-b", topic, [b"yes"] * 5, commit=True)
    received = wait_for(
        lambda: [record.value for received in read_all(cluster, topic) for record in received.records], "records"
    )
    assert received == [b"yes"] * 5


def test_records_and_position_commit_atomically(cluster: KafkaClient, topic: str) -> None:
    writer = cluster.transactions(f"t-{topic}")
    writer.append(topic, [Record(b"k", b"taken back")])
    writer.abort()
    writer.append(topic, [Record(b"k", b"left half done")])
    successor = cluster.transactions(f"t-{topic}")
    successor.append(topic, [Record(b"k", b"done")])
    successor.commit(f"g-{topic}", {(topic, 1): 7})
    with pytest.raises(Conflict):
        writer.append(topic, [Record(b"k", b"too late")])
    wait_for(lambda: group_offsets.committed_offsets(cluster, f"g-{topic}") == {(topic, 1): 7}, "the position")
    received = wait_for(
        lambda: [record.value for received in read_all(cluster, topic) for record in received.records], "records"
    )
    assert received == [b"done"]


@pytest.mark.parametrize("count", [1, 50_000])
def test_a_fenced_writer_fails_on_every_attempt(cluster: KafkaClient, topic: str, count: int) -> None:
    """The error reports fencing, not rejected records, whether it occurs after the last record or mid-stream."""
    writer = cluster.transactions(f"t-{topic}")
    cluster.transactions(f"t-{topic}")
    for _ in range(2):
        with pytest.raises(Conflict) as raised:
            writer.append(topic, [Record(b"k", b"too late")] * count)
        assert raised.value.code in WRITER_REPLACED


def test_members_share_a_topic_and_lose_nothing(topic: str, place: str) -> None:
    seen: list[tuple[int, int, int]] = []
    over = threading.Event()

    def work(number: int) -> None:
        with connect(place, TIMEOUT_S) as own, own.consumer(f"g-{topic}", [topic]) as member:
            while not over.is_set():
                seen.extend((number, record.partition, record.record.offset) for record in member.read(100))
                member.commit()

    threads = [threading.Thread(target=work, args=(number,)) for number in range(2)]
    counter = itertools.count()
    with connect(place, TIMEOUT_S) as own:
        writer = own.producer()

        def both_have_read() -> bool:
            writer.append(topic, [Record(b"%d" % next(counter), b"") for _ in range(10)])
            return {number for number, _, _ in seen} == {0, 1}

        try:
            for thread in threads:
                thread.start()
            wait_for(both_have_read, "both members to read")
            written = {
                (fetched.partition, record.offset) for fetched in read_all(own, topic) for record in fetched.records
            }
            wait_for(lambda: {record[1:] for record in seen} == written, "all records to be read")
            # A member that was starved for a whole session cannot commit, so its records are read again.
            wait_for(
                lambda: [lag.records for lag in group_offsets.lags(own, [f"g-{topic}"])] == [0] * 3,
                "all to be on record",
            )
        finally:
            over.set()
            for thread in threads:
                thread.join(TIMEOUT_S)


def test_one_members_missing_topic_does_not_block_the_group(cluster: KafkaClient, topic: str, place: str) -> None:
    """The group leader assigns the topics of all members, and discovers one topic late."""
    joined, over = threading.Event(), threading.Event()

    def read_late() -> None:
        with connect(place, TIMEOUT_S) as own, own.consumer(f"g-{topic}", [f"late-{topic}"]) as member:
            while not over.is_set():
                assert list(member.read(100)) == []
                joined.set()

    with cluster.consumer(f"g-{topic}", [topic]) as leader:
        list(leader.read(0))
        thread = threading.Thread(target=read_late)
        thread.start()
        try:
            wait_for(lambda: list(leader.read(10)) or joined.is_set(), "the other member to join")
            cluster.producer().append(topic, [Record(b"", b"still read")], 0)
            assert wait_for(lambda: [record.record.value for record in leader.read(100)]) == [b"still read"]
        finally:
            over.set()
            thread.join(TIMEOUT_S)


class Interrupted(Consumer):
    """Loses its connection after joining, before it receives its assignment."""

    interrupted = False

    def _begin(self, assignment: bytes) -> None:
        if self.interrupted:
            raise Unavailable("cannot reach the broker")
        super()._begin(assignment)


def test_an_evicted_member_does_not_rewind_the_group_offset(broker: Running, name: str) -> None:
    cluster = EmbeddedClient(broker.address, TIMEOUT_S)
    topics.create(cluster, name, 1, {})
    cluster.producer().append(name, [Record(b"", b"x")] * 9, 0)
    with cluster.another(0.0) as own, Interrupted(own, f"g-{name}", [name]) as member:
        assert len(wait_for(lambda: list(member.read(100)))) == 9
        member.places[name, 0] = 5
        leaving = [LeaveGroup.Request.Member(member=member._id)]
        cluster.ask(LeaveGroup, LeaveGroup.Request(group=f"g-{name}", members=leaving))
        cluster.commit_offsets(f"g-{name}", {(name, 0): 8})
        assert not member.commit(), "its session has ended"
        member.interrupted = True
        for _ in range(4):
            with pytest.raises(Unavailable):
                list(member.read(0))
        assert group_offsets.committed_offsets(cluster, f"g-{name}") == {(name, 0): 8}


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_group_reads_new_records_after_a_topic_is_emptied(cluster: KafkaClient, name: str, policy: str) -> None:
    """Includes an inactive group that would start at the end if it were new."""
    topics.create(cluster, name, 1, {"cleanup.policy": policy, "retention.ms": "7200000"})
    writer = cluster.producer()
    writer.append(name, [Record(b"%d" % number, b"old") for number in range(12)], 0)
    cluster.commit_offsets(f"g-{name}", {(name, 0): 12})
    topics.empty(cluster, name)
    before = {"cleanup.policy": policy, "retention.ms": "7200000"}
    wait_for(lambda: cluster.topic_configs(name) == before, "the settings as they were")
    writer.append(name, [Record(b"%d" % number, b"new") for number in range(5)], 0)
    assert sum(lag.records for lag in group_offsets.lags(cluster, [f"g-{name}"])) == 5
    assert [record.record.value for record in _some(cluster, name, 5, END)] == [b"new"] * 5


def _some(cluster: KafkaClient, name: str, count: int, first: int) -> list[ConsumerRecord]:
    with cluster.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name], first) as member:
        received: list[ConsumerRecord] = []
        wait_for(lambda: received.extend(member.read(100)) or len(received) >= count, "the records")
        return received


def test_a_reader_continues_in_a_topic_that_was_created_again(cluster: KafkaClient, name: str) -> None:
    topics.create(cluster, name, 1, {})
    cluster.producer().append(name, [Record(None, b"old")] * 12, 0)
    with cluster.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name]) as member:
        assert len(wait_for(lambda: list(member.read(100)), "the old records")) == 12
        topics.renew(cluster, name)
        cluster.producer().append(name, [Record(None, b"new")] * 5, 0)
        received = wait_for(lambda: list(member.read(100)), "the new records")
        assert [record.record.value for record in received] == [b"new"] * 5
        assert member.commit()
        assert group_offsets.committed_offsets(cluster, f"g-{name}") == {(name, 0): 5}


def test_a_reader_waits_while_its_topic_is_missing(cluster: KafkaClient, name: str) -> None:
    """The topic is deleted and recreated shortly afterwards, without an error in the reader."""
    topics.create(cluster, name, 1, {})
    cluster.producer().append(name, [Record(None, b"old")] * 12, 0)

    def create_again() -> None:
        topics.create(cluster, name, 1, {})
        cluster.producer().append(name, [Record(None, b"new")] * 5, 0)

    with cluster.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name]) as member:
        assert len(wait_for(lambda: list(member.read(100)), "the old records")) == 12
        cluster.delete_topic(name)
        wait_for(lambda: name not in cluster.topics(), "the topic to be gone")
        later = threading.Timer(0.5, create_again)
        later.start()
        received: list[ConsumerRecord] = []
        while not received:  # without `wait_for`, which would let an error pass
            received = list(member.read(100))
        assert [record.record.value for record in received] == [b"new"] * 5
        later.join()


def test_offsets_of_an_active_group_cannot_be_reset(cluster: KafkaClient, topic: str, place: str) -> None:
    cluster.producer().append(topic, [Record(None, b"x")] * 10, 0)
    group = f"g-{topic}"
    with connect(place, TIMEOUT_S) as own, own.consumer(group, [topic]) as member:
        assert len(list(member.read(5000))) == 10 and member.commit()
        with pytest.raises(Conflict):
            cluster.commit_offsets(group, {(topic, 0): 3})
        with pytest.raises(Conflict, match=r"it has an active consumer \('.+' on \w"):
            group_offsets.check_no_members(cluster, group)
    wait_for(lambda: cluster.count_members(group) == 0, "the member to leave")
    cluster.commit_offsets(group, group_offsets.offsets_at(cluster, topic, 0, 3))
    assert group_offsets.committed_offsets(cluster, group)[topic, 0] == 3
    assert sum(lag.records for lag in group_offsets.lags(cluster, [group], topic)) == 7


@pytest.mark.parametrize("first", ["reader", "writer"])
def test_a_queue_works_whichever_client_comes_first(place: str, name: str, first: str) -> None:
    """The topic may not exist yet. Each record arrives once and in order while writes continue."""
    arrived: list[int] = []

    def read() -> None:
        for message in Topics(place, f"main/{name}", 2 * TIMEOUT_S).read(name):
            arrived.append(message.json())
            if arrived[-1] == 99:
                return

    reader, writer = threading.Thread(target=read, daemon=True), Topics(place, "main/writer", TIMEOUT_S)
    if first == "reader":
        reader.start()
    for number in range(50):
        writer.write(name, number)
    if first == "writer":
        reader.start()
    wait_for(lambda: len(arrived) == 50, "what was written so far")
    for number in range(50, 100):
        writer.write(name, number)
    reader.join(TIMEOUT_S)
    assert arrived == list(range(100))


def test_a_record_that_fails_becomes_a_dead_letter(cluster: KafkaClient, topic: str, place: str) -> None:
    user = Topics(place, "main/reader", TIMEOUT_S)
    user.specs = {topic: TopicSpec(topic, attempts=2, backoff_s=0.01, accepts=(1,))}
    user.write(topic, {"n": 1}, "k")
    user.write(topic, {"n": 2}, "k")
    user.write(topic, {"n": 3}, "k", {"hw-version": "2.0"})
    user.write(topic, {"n": 4}, "k")
    tried: list[int] = []

    class Enough(BaseException):
        """Ends the reader from within."""

    def handle(message: Message) -> None:
        tried.append(message.json()["n"])
        if tried[-1] == 2:
            raise ValueError("two is odd here")
        if tried[-1] == 4:
            raise Enough

    with pytest.raises(Enough):
        user.each(topic, handle)
    assert tried == [1, 2, 2, 4]
    dead = [record for fetched in read_all(cluster, topic + dead_letters.DEAD) for record in fetched.records]
    assert [(header_text(letter, "hw-dead-attempts"), letter.value) for letter in dead] == [
        ("2", b'{"n":2}'),
        ("0", b'{"n":3}'),
    ]
    assert header_text(dead[0], "hw-dead-reason") == "ValueError: two is odd here"


def test_missing_resources_raise_not_found(cluster: KafkaClient, name: str) -> None:
    with pytest.raises(NotFound, match="unknown topic"):
        cluster.topics([name])


def test_offsets_of_several_groups_move_atomically_unless_fenced(cluster: KafkaClient, topic: str) -> None:
    groups, topic_partition = (f"{topic}-one", f"{topic}-two"), (topic, 0)
    writer = cluster.transactions(topic)
    writer.commit_moves([Move(group, {topic_partition: 1}, {topic_partition: group}) for group in groups])
    cluster.transactions(topic)
    with pytest.raises(Conflict):
        writer.commit_moves([Move(group, {topic_partition: 2}, {}) for group in groups])
    assert [cluster.committed(group, [topic_partition])[topic_partition] for group in groups] == [
        (1, group) for group in groups
    ]
