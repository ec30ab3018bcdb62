"""Multi-node behaviour of the client for external clusters, on three Apache Kafka nodes."""

import signal
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

import pytest

from headworks.core.scheduling.data_triggers import updated_input
from headworks.errors import Conflict, Denied, Refused, Unavailable
from headworks.model.alarms.rules import RuleSpec
from headworks.model.scheduling.trigger_input import WatchedInput
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import TopicSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import Now
from headworks.streams.client import topics
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, GroupReader, KafkaClient
from headworks.streams.kafka import consumer
from headworks.streams.kafka.connection import ClusterConnection
from headworks.streams.log.record_batch import Record
from headworks.system.scheduling.cluster_topic import ClusterTopic
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.scheduling.topic_records import TopicWatch
from headworks.unit.topics import Topics
from support.apache import FIRST_S, why_not
from support.kafka_cluster import PASSWORD, USER, KafkaCluster, kafka_cluster
from support.ports import free_port
from support.rule_lanes import stage_of_rules
from support.stages import produce, values
from support.waiting import TIMEOUT_S, wait_for

pytestmark = [pytest.mark.timeout(2 * FIRST_S), pytest.mark.slow]
NEW_TOPICS, TAIL_S = 10, 5.0
ACLS = """
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
allow.everyone.if.no.acl.found=true
"""


@pytest.fixture(scope="module")
def nodes() -> Iterator[KafkaCluster]:
    if why_not():
        pytest.skip(why_not())
    with kafka_cluster(ACLS) as started:
        yield started


@pytest.fixture
def client(nodes: KafkaCluster) -> Iterator[KafkaClient]:
    with connect(f"kafka://{nodes.plain}", TIMEOUT_S) as connected:
        yield connected


def test_a_new_topic_can_be_written_and_read_at_once(client: KafkaClient, name: str) -> None:
    """The metadata reaches each broker at a different time."""
    with client.another(TIMEOUT_S) as other:
        writer = other.producer()
        for number in range(NEW_TOPICS):
            topics.create(client, f"{name}-{number}", 3, {})
            writer.append(f"{name}-{number}", [Record(b"k", b"x")], number % 3)
            topic_partition = (f"{name}-{number}", number % 3)
            assert [record.value for batch in other.fetch({topic_partition: 0}, 1000) for record in batch.records] == [
                b"x"
            ]


def refusal(client: KafkaClient, name: str) -> str:
    """Return the error that currently prevents a write."""
    with pytest.raises(Unavailable) as raised:
        client.producer().append(name, [Record(None, b"x")])
    return raised.value.message


def test_one_reachable_bootstrap_server_is_enough(nodes: KafkaCluster, name: str) -> None:
    """The client keeps working after that broker is permanently lost."""
    first = nodes.plain.split(",")[0]
    with connect(f"kafka://127.0.0.1:{free_port()},{first}", TIMEOUT_S) as client:
        topics.create(client, name, 3, {}, 3)
        topics.create(client, f"{name}-lonely", 3, {}, 1)
        topics.create(client, f"{name}-strict", 1, {"min.insync.replicas": "3"}, 3)
        writer = client.producer()
        for partition in range(3):
            writer.append(name, [Record(None, b"before")], partition)
        with client.consumer(f"g-{name}", [name]) as member:
            read: list[bytes | None] = []
            wait_for(
                lambda: read.extend(record.record.value for record in member.read()) or len(read) == 3, "three records"
            )
            nodes.kill(1)
            try:
                for partition in range(3):
                    writer.append(name, [Record(None, b"after")], partition)
                wait_for(
                    lambda: read.extend(record.record.value for record in member.read()) or len(read) == 6, "the others"
                )
                assert member.commit()
                lonely = [(f"{name}-lonely", partition) for partition in range(3)]
                ends, away = client.offsets_and_damage(lonely, END)
                assert (len(ends), len(away)) == (2, 1), "a partition without a node costs the others nothing"
                with connect(f"kafka://{nodes.plain}", 0.0) as hasty:
                    wait_for(
                        lambda: "the topic has 2 in-sync replicas but requires 3" in refusal(hasty, f"{name}-strict"),
                        "the reason",
                    )
            finally:
                nodes.start(1)


def test_a_client_discovers_all_brokers_from_one(nodes: KafkaCluster, name: str) -> None:
    """Addresses without `kafka://` work too, for compatibility."""
    topics = Topics(nodes.plain.split(",")[0], "main/a", TIMEOUT_S)
    for number in range(9):
        topics.write(name, number, f"k{number}")
    assert sorted(record.json() for record in islice(topics.read(name), 9)) == list(range(9))


def test_records_of_all_brokers_arrive_without_delay(client: KafkaClient, name: str) -> None:
    """Fetching from the leaders sequentially would wait for each in turn."""
    topics.create(client, name, 3, {}, 1)
    writer = client.producer()
    with client.another(TIMEOUT_S) as other, other.consumer(f"g-{name}", [name], END) as member:
        wait_for(lambda: list(member.read(10)) or len(member.places) == 3, "a share")
        for partition in (0, 1, 2, 2, 1, 0):
            sent = threading.Timer(0.2, writer.append, (name, [Record(None, b"x")], partition))
            sent.start()
            began_at = time.monotonic()
            partitions = [record.partition for record in member.read(round(3000 * TIMEOUT_S))]
            assert partitions == [partition]
            assert time.monotonic() - began_at < TIMEOUT_S
            sent.join()


def test_valid_records_are_not_reported_as_corrupt(client: KafkaClient, name: str) -> None:
    """At the end of a partition, a response may contain records beyond its high watermark."""
    topics.create(client, name, 1, {}, 3)
    over, sent = threading.Event(), [0, 0]

    def write(number: int) -> None:
        with client.another(TIMEOUT_S) as own:
            writer = own.producer()
            while not over.is_set():
                writer.append(name, [Record(None, b"x")])
                sent[number] += 1

    writers = [threading.Thread(target=write, args=(number,)) for number in range(len(sent))]
    at, until = 0, time.monotonic() + TAIL_S
    try:
        for thread in writers:
            thread.start()
        while time.monotonic() < until:
            for batch in client.fetch({(name, 0): at}, 100):
                assert [record.offset for record in batch.records] == list(range(at, batch.following))
                at = batch.following
    finally:
        over.set()
        for thread in writers:
            thread.join(TIMEOUT_S)
    assert at > 0 and client.offsets([(name, 0)], END) == {(name, 0): sum(sent)}


def test_a_restarted_consumer_keeps_its_partitions(client: KafkaClient, name: str) -> None:
    """Static membership leaves the other members undisturbed."""
    topics.create(client, name, 4, {}, 1)

    def share(member: GroupReader) -> bool:
        return not list(member.read(10)) and len(member.places) == 2

    with client.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name], instance="b") as other:
        with client.consumer(f"g-{name}", [name], instance="a") as first:
            wait_for(lambda: all([share(first), share(other)]), "both to have a share")
            own_places, others_places = set(first.places), other.places
        with client.consumer(f"g-{name}", [name], instance="a") as again:
            wait_for(lambda: share(again), "its share")
            assert set(again.places) == own_places
            assert share(other) and other.places is others_places, "nothing was dealt again"


def test_a_paused_member_reads_its_next_assignment(client: KafkaClient, name: str) -> None:
    """After an outage during long processing, the cluster may reassign the partitions as soon as processing ends."""
    topics.create(client, name, 1, {})
    writer = client.producer()
    writer.append(name, [Record(b"k", b"0")])
    with client.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name]) as member:
        assert isinstance(member, consumer.ClusterConsumer)
        received: list[bytes | None] = []

        def read() -> int:
            received.extend(record.record.value for record in member.read())
            return len(received)

        wait_for(lambda: read() == 1, "the first record")
        assert member.commit() and member._consumer is not None
        given = member._consumer.assignment()
        member._consumer.pause(given)
        member._revoked(member._consumer, given)
        member._consumer.unassign()
        member._assigned(member._consumer, given)
        writer.append(name, [Record(b"k", b"1")])
        wait_for(lambda: read() == 2, "the next record")
    assert received == [b"0", b"1"]


def test_records_may_be_as_large_as_the_topic_allows(client: KafkaClient, name: str) -> None:
    topics.create(client, name, 1, {"max.message.bytes": "4000000"})
    writer = client.producer()
    writer.append(name, [Record(None, b"x" * 3_000_000)] * 3)
    assert sum(len(batch.records) for batch in client.fetch({(name, 0): 0}, 1000)) > 0
    with client.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name]) as member:
        read: list[int] = []
        wait_for(lambda: read.extend(len(record.record.value or b"") for record in member.read()) or len(read) == 3)
        assert read == [3_000_000] * 3
    with pytest.raises(Refused, match="the batch exceeds the topic's size limit"):
        writer.append(name, [Record(None, b"x" * 5_000_000)])


def test_a_member_may_process_a_large_batch_slowly(
    client: KafkaClient, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each record is quick, but the whole batch exceeds the member's timeout."""
    for setting, value in {"SESSION_MS": 6000, "REBALANCE_MS": 6000, "IDLE_S": 2.0, "IDLE_CHECK_S": 0.2}.items():
        monkeypatch.setattr(consumer, setting, value)
    topics.create(client, name, 1, {})
    client.producer().append(name, [Record(None, b"%d" % number) for number in range(16)])
    with client.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name]) as member:
        read: list[int] = []
        while len(read) < 16:
            for record in member.read():
                read.append(int(record.record.value or b""))
                time.sleep(1.0)
                assert member.commit()
    assert read == list(range(16))


def test_the_newer_of_two_members_with_one_name_stays(client: KafkaClient, name: str) -> None:
    topics.create(client, name, 1, {})
    client.producer().append(name, [Record(None, b"x")])
    with client.another(TIMEOUT_S) as own, own.consumer(f"g-{name}", [name], instance="a") as old:
        wait_for(lambda: list(old.read(10)), "its share")
        with client.consumer(f"g-{name}", [name], instance="a") as new:
            wait_for(lambda: list(new.read(10)) or new.places, "the share of the new one")
            with pytest.raises(Conflict, match="another consumer is using the instance id a"):
                for _ in range(1000):
                    list(old.read(round(20 * TIMEOUT_S)))


def test_connecting_to_the_wrong_listener_is_reported(nodes: KafkaCluster) -> None:
    ca = str(nodes.folder / "ca.pem")
    for servers, tls, expected_message in (
        (nodes.tls, False, "may require TLS"),
        (nodes.sasl, True, "may require a password"),
    ):
        connection = ClusterConnection((servers.split(",")[0],), tls=tls, ca=ca if tls else "")
        with connect(connection, 0.0) as client, pytest.raises(Unavailable, match=expected_message):
            client.topics()


def test_a_trigger_connects_again_with_a_corrected_password(nodes: KafkaCluster) -> None:
    passwords = iter(("wrong", PASSWORD))

    def place() -> ClusterConnection:
        return ClusterConnection(
            tuple(nodes.sasl.split(",")), tls=True, ca=str(nodes.folder / "ca.pem"),
            mechanism="PLAIN", username=USER, password=next(passwords),
        )  # fmt: skip

    topic = ClusterTopic(place, "not-there")
    with pytest.raises(Denied):
        topic.id()
    assert topic.id() == ""
    topic.close()


def test_a_trigger_backlog_survives_leader_changes(nodes: KafkaCluster, client: KafkaClient, name: str) -> None:
    """First the new leader has all records; then it lacks the tail, whose offsets are reused."""
    topics.create(client, name, 1, {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}, 2)
    trigger = Data(topic=name, mode="batch", count=500)
    watch = TopicWatch(StreamsEngine("", f"kafka://{nodes.plain}"), "main/a", trigger)
    watched = WatchedInput()

    def look() -> list[int]:
        nonlocal watched
        now = Now(time.monotonic(), time.time())
        with suppress(Unavailable):
            event = watch.poll(watched if watched.places else None, now)
            watched = watched if event is None else updated_input(event, watched, now)
        return [arrival.number for arrival in watched.pending]

    def write(*values: int) -> None:
        client.producer().append(name, [Record(None, b"%d" % value) for value in values], 0)

    def in_sync() -> int:
        return len(client.topics([name])[name].partitions[0].in_sync)

    part = client.topics([name])[name].partitions[0]
    first, (second,) = part.leader, (node for node in part.in_sync if node != part.leader)
    wait_for(lambda: look() or watched.places, "the trigger to begin")
    write(0, 1, 2)
    wait_for(lambda: look() == [0, 1, 2], "the first records")
    nodes.kill(first)
    try:
        write(3)
        wait_for(lambda: look() == [0, 1, 2, 3], "the record of the next leader")
    finally:
        nodes.start(first)
    wait_for(lambda: in_sync() == 2, "both copies", timeout_s=3 * TIMEOUT_S)
    nodes.kill(first)
    try:
        write(4, 5, 6)
        wait_for(lambda: look() == [0, 1, 2, 3, 4, 5, 6], "the records that one node has")
        nodes.kill(second)
    finally:
        nodes.start(first)
    try:
        wait_for(lambda: look() == [0, 1, 2, 3], "the trigger to notice what is gone", timeout_s=3 * TIMEOUT_S)
        write(14, 15, 16, 17)
        wait_for(lambda: look() == [0, 1, 2, 3, 4, 5, 6, 7], "what came instead")
    finally:
        nodes.start(second)
    watch.close()


def test_authorization_failures_are_reported(nodes: KafkaCluster, client: KafkaClient, name: str) -> None:
    topics.create(client, name, 1, {})
    words = ("--add", "--allow-principal", "User:somebody", "--operation", "All")
    nodes.run("org.apache.kafka.tools.AclCommand", *words, "--topic", name, "--group", f"g-{name}")
    connection = ClusterConnection(
        tuple(nodes.sasl.split(",")), tls=True, ca=str(nodes.folder / "ca.pem"),
        mechanism="PLAIN", username=USER, password=PASSWORD,
    )  # fmt: skip
    with connect(connection, TIMEOUT_S) as user:
        assert name not in user.topics()
        expected_message = "lacks an ACL permission for the topic"
        with pytest.raises(Denied, match=expected_message):
            user.topics([name])
        with pytest.raises(Denied, match=expected_message):
            user.producer().append(name, [Record(None, b"x")])
        with pytest.raises(Denied, match="lacks an ACL permission for the group"):
            list(user.consumer(f"g-{name}", [name]).read(int(TIMEOUT_S * 1000)))  # the refusal ends the wait
        assert expected_message in topics.declare(user, [TopicSpec(name)], embedded=False)[name]


def test_an_unavailable_cluster_is_reported_promptly() -> None:
    began_at = time.monotonic()
    with connect(f"kafka://127.0.0.1:{free_port()}", 0.0) as client, pytest.raises(Unavailable) as raised:
        client.topics()
    assert "cannot reach the broker at 127.0.0.1:" in raised.value.message
    assert "connection refused" in raised.value.message
    assert time.monotonic() - began_at < TIMEOUT_S / 4


def test_rules_share_their_stage_and_survive_its_kill(
    nodes: KafkaCluster, client: KafkaClient, name: str, tmp_path: Path
) -> None:
    topics.create(client, name, 2, {})
    specs = {
        rule: StageSpec(name, (f"{name}.{rule}",), rule=RuleSpec(rule, when=when))
        for rule, when in {"plain": "n > 5", "sql": "n + 1 > 6"}.items()
    }
    stage = stage_of_rules(tmp_path, nodes.plain, specs)
    stage.env |= ClusterConnection.from_url(address := f"kafka://{nodes.plain}").environment()
    states = list[str]()
    for number, state in ((9, "firing"), (1, "resolved"), (9, "firing")):
        stage.start()
        try:
            produce(address, name, [{"key": "a", "n": number}])
            states.append(state)
            for rule in specs:
                wait_for(lambda rule=rule: [value["state"] for value in values(address, f"{name}.{rule}")] == states)
        finally:
            stage.end(signal.SIGKILL)
