"""Hosted Kafka and `hw topic migrate`. The tests share the nodes and run in order; `e` is an edge node."""

import json
import shutil
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing

import pytest

from headworks.client.boot import pid_of
from headworks.config.recipes.definitions import read_definitions
from headworks.config.secrets import read_secret
from headworks.errors import Denied
from headworks.nodes import topic_location
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.hosted.admin import BrokerAdmin
from headworks.streams.kafka.connection import ClusterConnection
from headworks.streams.log.record_batch import Record
from support import conda
from support.background import settle
from support.cli import HW, Site, site
from support.hosted_kafka import SLOW_S, append, client_of, kafka_service
from support.machines import machines, power_off
from support.node_topics import given, is_reading, values
from support.ports import free_port
from support.recipes import IDLE, QUICK, deploy, environment_of
from support.waiting import wait_for

pytestmark = [pytest.mark.ordered, pytest.mark.timeout(3 * SLOW_S)]
Cluster = dict[str, Site]
TRIGGER = """
tasks:
  count-%s:
    command: [sh, -c, "cat $HEADWORKS_RECORDS >> counted"]
    trigger: {data: {topic: readings, mode: batch, count: 500, within: 200ms}}
"""
PLATFORM = """
topics: {readings: {}, copied: {}}
stages:
  copy: {from: readings, to: copied}
  save: {from: copied, to: "sqlite:saved.db?table=saved"}
"""
UPLINK = f"""
topics: {{buffer: {{}}}}
stages:
  uplink: {{from: buffer, to: "shared:readings", node: e, {QUICK}}}
"""
PORTS = [free_port() for _ in range(12)]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    conda.jars("kafka")
    with machines(*"abce", edges=["e"]) as sites:
        nodes = dict(zip("abce", sites, strict=True))
        for node in sites:
            node.root.chmod(0o711)
        assert "cannot find a replicated Kafka" in nodes["a"].hw("topic", "migrate", "kafka").err
        apply(nodes["a"], "abc")
        nodes["b"].up("topics: {readings: {}}" + TRIGGER % "b")
        deploy(nodes["a"], "field", UPLINK).good()
        wait_for(lambda: all(is_reading(nodes["a"], f"trigger.main/count-{name}") for name in "ab"))
        yield nodes
        for node in sites:  # the last member would wait for its grace period
            if pid_of(node.home):
                power_off(node)


def apply(node: Site, members: str) -> None:
    kafka = kafka_service(members, PORTS)
    node.write(f"services:\n  kafka: {kafka}\n  bound: {{{IDLE}, bind: [kafka]}}\n{PLATFORM}{TRIGGER % 'a'}")
    node.hw("apply", str(node.folder), timeout_s=SLOW_S).good()


def admin_of(node: Site, password: str = "") -> BrokerAdmin:
    port = read_definitions(node.home)["kafka"].members[0].ports["port"]
    return BrokerAdmin(port, password or read_secret(str(node.home), "kafka.admin.password") or "", SLOW_S)


def replica_sets(node: Site) -> set[frozenset[int]]:
    with admin_of(node) as admin:
        return {frozenset(ids) for state in admin.partitions().values() for ids in (state.replicas, state.in_sync)}


def produce(cluster: Cluster, number: int) -> None:
    cluster["e"].hw("topic", "produce", "buffer", json.dumps({"n": number})).good()


def has_caught_up(edge: Site) -> bool:
    partitions = edge.hw("topic", "lag", "--topic", "buffer", "--json").good().json["partitions"]
    return [partition["lag"] for partition in partitions] == [0]


def assert_delivered_once(cluster: Cluster, last: int) -> None:
    def saved() -> list[int]:
        with closing(sqlite3.connect(cluster["a"].folder / "saved.db")) as database:
            return [number for (number,) in database.execute("select n from saved")]

    numbers, counted = list(range(1, last + 1)), [cluster[name].folder / "counted" for name in "ab"]
    try:
        wait_for(lambda: last in saved() and all(len(given(file)) >= last for file in counted), timeout_s=SLOW_S / 3)
    except AssertionError:
        for command in ("status", "ps", "topic lag", "logs copy", "logs save", "logs kafka"):
            result = cluster["a"].hw(*command.split())
            print(f"$ hw {command}\n{result.out}{result.err}")
        raise
    assert saved() == numbers
    assert [given(file) for file in counted] == [[str({"n": number}) for number in numbers]] * 2


def write_gaps(client: KafkaClient) -> None:
    """Offsets: 0-1 deleted, 2-3 aborted, 4 committed, 6 in an open transaction, 7 behind it."""
    for topic in ("gaps", "emptied"):
        client.create_topic(topic, 2, {"retention.ms": "-1", "durability": "each"})
        client.producer().append(topic, [Record(b"k", b"deleted")] * 2, 0)
        client.delete_records([(topic, 0)])
    transaction = client.transactions("writer")
    transaction.append("gaps", [Record(b"k", b"aborted")], 0)
    transaction.abort()
    transaction.append("gaps", [Record(b"k", b"committed", (("h", b"v"),), 1234)], 0)
    transaction.commit("reader", {("gaps", 0): 5}, metadata={("gaps", 0): "note"})
    transaction.append("gaps", [Record(b"k", b"open")], 0)
    client.producer().append("gaps", [Record(None, b"plain")], 0)


def test_the_records_of_a_bound_unit_are_not_overwritten(cluster: Cluster) -> None:
    connection = ClusterConnection.from_environment(environment_of(cluster["a"], "bound"), "KAFKA_")
    assert connection is not None
    with connect(connection, SLOW_S) as client:
        client.producer().append("copied", [Record(None, b"foreign")])
        assert "with other records" in cluster["a"].hw("topic", "migrate", "kafka").err
        client.delete_topic("copied")


def test_a_killed_migration_resumes_the_embedded_topics(cluster: Cluster) -> None:
    first = cluster["a"]
    with pytest.raises(Denied), admin_of(first, "wrong") as admin:
        admin.topics()
    assert "a stores them" in cluster["b"].hw("topic", "migrate", "kafka").err
    produce(cluster, 1)
    assert_delivered_once(cluster, 1)
    command = [HW, "topic", "migrate", "kafka"]
    with subprocess.Popen(command, env=first.environment(), cwd=first.folder, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        assert any(b"verifying" in line for line in process.stderr)
        process.kill()
    assert "resume it with `hw topic migrate kafka`" in " ".join(first.hw("status").out.split())
    first.hw("topic", "migrate", "kafka", "--abort").good()
    produce(cluster, 2)
    assert_delivered_once(cluster, 2)


def test_offsets_and_positions_survive_the_migration(cluster: Cluster) -> None:
    first, edge = cluster["a"], cluster["e"]
    first.hw("stop", "save").good()
    produce(cluster, 3)
    wait_for(lambda: "3" in "".join(values(first, "copied")))
    power_off(edge)
    with client_of(first) as client:
        write_gaps(client)
        client.create_topic("latest", 1, {"cleanup.policy": "compact"})
        client.create_topic("bulk", 3, {"segment.bytes": str(1 << 22)})
        for _ in range(50):
            client.producer().append("bulk", [Record(None, bytes(1000))] * 1000)
    result = first.hw("topic", "migrate", "kafka", "--json", timeout_s=SLOW_S).good().json
    assert (result["copied"]["records"], result["unconfirmed"]) == (50_008, ["e"])
    assert replica_sets(first) == {frozenset({1, 2, 3})}
    assert values(cluster["b"], "gaps") == ["committed", "plain"]
    with client_of(cluster["c"]) as client:
        assert next(client.fetch({("gaps", 0): 2})).records[0] == Record(b"k", b"committed", (("h", b"v"),), 1234, 4)
        assert client.topic_configs("latest")["cleanup.policy"] == "compact"
        assert client.committed("reader") == {("gaps", 0): (5, "note")}
        assert [client.offsets([("emptied", 0)], edge) for edge in (START, END)] == [{("emptied", 0): 2}] * 2
        assert client.producer().append("gaps", [Record(None, b"new")], 0) == {0: 9}
    first.hw("start", "save").good()
    edge.hw("up", "-d")
    produce(cluster, 4)
    assert_delivered_once(cluster, 4)
    assert cluster["b"].hw("topic", "migrate", "kafka", "--json").good().json["copied"] is None
    wait_for(lambda: first.hw("status").good())


def test_a_backup_of_one_member_restores_records_and_positions(cluster: Cluster) -> None:
    first, archive = cluster["a"], str(cluster["a"].root / "backup.tar")
    append(first, "saved")
    produce(cluster, 5)
    assert_delivered_once(cluster, 5)
    settle(first.home, timeout_s=SLOW_S)
    result = first.hw("backup", archive, "--json").good().json
    assert (result["complete"], result["topics"]) == (True, [])
    append(first, "too-late")
    uplink = cluster["e"].until("uplink", "ready")["pid"]
    for name in "abc":
        power_off(cluster[name])
    shutil.rmtree(first.home)
    first.hw("restore", archive, timeout_s=SLOW_S).good()
    first.hw("up", "-d")
    assert "this member of kafka is not" in first.hw("backup", archive, "--overwrite").err
    first.hw("service", "recover", "kafka", "--yes", timeout_s=SLOW_S).good()
    assert replica_sets(first) == {frozenset({1})}
    assert values(first, "gaps") == ["committed", "plain", "new"]
    assert [values(first, "cuts").count(value) for value in ("saved", "too-late")] == [3, 0]
    with client_of(first) as client:
        assert client.committed("reader") == {("gaps", 0): (5, "note")}
    cluster["b"].hw("up", "-d")
    wait_for(lambda: cluster["e"].until("uplink", "ready")["pid"] != uplink, "a restart with the new ports")
    produce(cluster, 6)
    assert_delivered_once(cluster, 6)


def test_a_recovered_member_is_replicated_again(cluster: Cluster) -> None:
    cluster["c"].hw("up", "-d")
    wait_for(lambda: len(read_definitions(cluster["c"].home)["kafka"].members) == 1)
    apply(cluster["a"], "abc")
    assert replica_sets(cluster["a"]) == {frozenset({1, 4, 5})}


def test_a_new_node_inherits_the_topics_and_replaces_a_lost_member(cluster: Cluster) -> None:
    first = cluster["a"]
    power_off(cluster["c"])
    produce(cluster, 7)
    assert_delivered_once(cluster, 7)
    first.hw("node", "rm", "c").good()
    with site() as new:
        new.root.chmod(0o711)
        token = first.hw("node", "invite", "--json").good().json["word"]
        new.hw("node", "join", token, "--node", "d", "--address", f"127.0.0.1:{free_port()}").good()
        wait_for(lambda: values(new, "gaps") == ["committed", "plain", "new"])
        apply(first, "abd")
        assert replica_sets(first) == {frozenset({1, 4, 6})}
        first.hw("stop", "kafka@a").good()
        produce(cluster, 8)
        assert_delivered_once(cluster, 8)
        assert values(new, "gaps") == ["committed", "plain", "new"]
        wait_for(lambda: has_caught_up(cluster["e"]))  # as the manual requires before Kafka is abandoned
        power_off(new)


def test_the_cluster_returns_to_embedded_topics(cluster: Cluster) -> None:
    first = cluster["a"]
    assert "holds the cluster's topics" in first.hw("service", "rm", "kafka", "--yes").err
    assert "would be left behind" in first.hw("node", "topics", "here").err
    first.hw("stop", "kafka", "--force", timeout_s=SLOW_S).good()
    first.hw("node", "topics", "here", "--yes").good()
    wait_for(lambda: all(topic_location.read(cluster[name].home).kafka is None for name in "be"))
    last = len(given(first.folder / "counted")) + 1
    produce(cluster, last)
    assert_delivered_once(cluster, last)
    assert json.loads("".join(values(cluster["b"], "readings"))) == {"n": last}
    assert list(first.home.glob("volumes/main/kafka.*/data/gaps-0"))
    assert "bound to bound.a\n" in first.hw("service", "rm", "kafka", "--yes").err
