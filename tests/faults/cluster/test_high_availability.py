"""The high-availability guide: three servers with hosted etcd and Kafka fail while an edge node produces records."""

import json
import os
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AclBindingFilter, AdminClient
from kafka import KafkaConsumer, TopicPartition

from headworks.config.cluster_connection import connection_of
from headworks.errors import Denied
from headworks.nodes import topic_location
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from headworks.system.cluster.members import ALIVE_S
from headworks.system.cluster.topics.hosted_topics import admin_connection
from support import conda, exclusive
from support.background import settle
from support.cli import Site, site
from support.edge_nodes import deploy, with_store
from support.etcd import program
from support.foreign_clients import QUICK_JAVA
from support.hosted_kafka import append
from support.machines import machines, power_off
from support.node_topics import lines, values
from support.ports import free_port, free_ports
from support.recipes import QUICK
from support.waiting import wait_for

SLOW_S = 300
pytestmark = pytest.mark.timeout(6 * SLOW_S)
SENSOR = """
import itertools, sys, time
from headworks.unit import topics
with open(sys.argv[1], "a", buffering=1) as acknowledged:
    for number in itertools.count(time.monotonic_ns() // 1000):  # keeps increasing across restarts
        topics.write("buffer", number)
        acknowledged.write(f"{number}\\n")
        time.sleep(0.5)
"""
FIELD = """
topics: {{buffer: {{}}}}
services:
  sensor: {{command: [python, sensor.py, {acknowledged}], node: box, ready: spawned, {quick}}}
  billing:
    command: [python3, -IS, beats.py, "1e9"]
    env: {{BEATS: {beats}}}
    node: any
    exclusive: true
    ready: spawned
    {quick}
stages:
  uplink: {{from: buffer, to: "shared:readings", node: box, {quick}}}
  downlink: {{from: "shared:commands", to: inbox, node: box, {quick}}}
"""


class Workload:
    """A producer on the edge node and a singleton on the servers. Both keep their own evidence in files."""

    def __init__(self, directory: Path) -> None:
        self.acknowledged, self.beats = directory / "acknowledged", directory / "beats"

    def deploy(self, server: Site, release: str) -> str:
        (server.root / "field").mkdir()
        (server.root / "field/sensor.py").write_text(SENSOR)
        (server.root / "field/beats.py").write_text(exclusive.PROGRAM)
        units = FIELD.format(acknowledged=self.acknowledged, beats=self.beats, quick=QUICK)
        return str(deploy(server, "field", units, release).good().err)

    def check(self, server: Site, synced: str) -> None:
        """Both make progress without duplicates, and `hw status` reports exactly these members as in sync."""
        count, size = len(lines(self.acknowledged)), self.beats.stat().st_size
        wait_for(lambda: synced_members(server) == [synced] * 2, f"{synced} to be in sync", timeout_s=SLOW_S)
        wait_for(lambda: tolerance(server)["survives_node_loss"] == (len(synced) == 3), "the verdict")
        wait_for(lambda: lines(self.acknowledged)[count:], "a new record")
        expected = list(map(int, lines(self.acknowledged)))
        arrived = wait_for(lambda: expected[-1] in (read := readings(server)) and read, "delivery", timeout_s=SLOW_S)
        assert arrived == sorted({*arrived, *expected})
        wait_for(lambda: self.beats.stat().st_size > size, "the singleton", timeout_s=SLOW_S)
        lives = exclusive.lives(self.beats)
        assert not list(exclusive.overlaps(lives, lives[0].unit))


def readings(server: Site) -> list[int]:
    """Read with a client that Headworks does not use."""
    admin, partition, numbers = admin_connection(server.home), TopicPartition("readings", 0), []
    consumer = KafkaConsumer(
        bootstrap_servers=list(admin.servers),
        security_protocol="SASL_PLAINTEXT",
        sasl_mechanism=admin.mechanism,
        sasl_plain_username=admin.username,
        sasl_plain_password=admin.password,
        isolation_level="read_committed",
    )
    with closing(consumer):
        consumer.assign([partition])
        consumer.seek(partition, 0)
        end = consumer.end_offsets([partition])[partition]
        while consumer.position(partition) < end:
            numbers += [int(record.value) for record in consumer.poll(200).get(partition, ())]
    return numbers


def tolerance(server: Site) -> Any:
    return server.hw("status", "--json").json["fault_tolerance"]


def synced_members(server: Site) -> list[str]:
    return [
        "".join(sorted(member["node"] for member in service["members"] if member["state"] == "synced"))
        for service in tolerance(server)["services"]
    ]


def node_status(server: Site, name: str) -> Any:
    return next(node for node in server.hw("node", "status", "--json").good().json["nodes"] if node["name"] == name)


def acls_of(server: Site, user: str) -> list[Any]:
    """Ask as the admin. The user's own client may open a new connection at any time, which fails once it is deleted."""
    admin = admin_connection(server.home)
    client = AdminClient(
        {
            "bootstrap.servers": ",".join(admin.servers),
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": admin.mechanism,
            "sasl.username": admin.username,
            "sasl.password": admin.password,
        }
    )
    of_user = AclBindingFilter("ANY", None, "ANY", f"User:{user}", None, "ANY", "ANY")
    return client.describe_acls(of_user).result()


def check_permissions_and_revoke(server: Site, box: Site) -> None:
    assert [path.name for path in (box.home / "secrets").glob("[!.]*")] == ["edge.kafka.password"]
    location = topic_location.read(box.home)
    (served,) = json.loads(with_store(box, server, lambda store: store.get("/serves/b")).value).values()
    assert served["port"] in location.kafka.ports
    account = connection_of(box.home, location.kafka_url)

    def is_rejected() -> bool:
        try:
            with connect(account, 30) as client:
                client.topics()
        except Denied:
            return True
        return False

    with connect(account, 30) as client:
        assert set(client.topics()) == {"commands", "readings"}
        with pytest.raises(Denied):
            client.producer().append("commands", [Record(value=b"3")])
        with pytest.raises(Denied):
            client.delete_topic("readings")
        with pytest.raises(Denied):
            client.transactions("field.uplink.to.kafka.shared.readings.box2:all")
    assert acls_of(server, account.username)
    server.hw("node", "rm", "box", "--force").good()
    wait_for(lambda: not acls_of(server, account.username), "open connections to lose their permissions")
    wait_for(is_rejected, "the user's deletion")


def set_up(first: Site, workload: Workload) -> None:
    first.hw("store", "host", *"abc", "--port", str(free_ports(12)), timeout_s=SLOW_S).good()
    variables = {"port": free_ports(4), "controller_port": free_ports(4), "java_options": " ".join(QUICK_JAVA)}
    services = f"services: {{kafka: {{use: kafka, nodes: [a, b, c], vars: {json.dumps(variables)}}}}}\n"
    workload.deploy(first, "1")  # only the edge node needs topics, so the servers must agree on their location
    wait_for(lambda: values(first, "readings"), "the first record")
    first.write(services + "topics: {commands: {}, salaries: {}}")
    first.hw("apply", timeout_s=SLOW_S).good()
    first.hw("topic", "produce", "commands", "1").good()
    wait_for(lambda: tolerance(first)["risks"] == ["only a has the embedded topics"], "the verdict")
    first.hw("topic", "migrate", "kafka", timeout_s=SLOW_S).good()


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[list[Site], Workload]]:
    """Three servers and an edge node, with the workload running."""
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}:{Path(program('etcd')).parent}")
    conda.jars("kafka")
    with machines(*"abc", "box", edges=["box"]) as nodes:
        a, b, c, box = nodes
        workload = Workload(box.root)
        for node in (a, b, c):
            node.root.chmod(0o711)
        set_up(a, workload)
        workload.check(b, "abc")
        yield list(nodes), workload


def test_records_and_singletons_survive_lost_servers(cluster: tuple[list[Site], Workload]) -> None:
    """One server fails, and then the others lose power. Only one of the two that restart has all records."""
    (a, b, c, box), workload = cluster
    append(b, "before")
    settle(b.home, timeout_s=SLOW_S)
    power_off(a)
    workload.check(b, "bc")

    append(b, "during")
    for node in (b, c):
        power_off(node)
    for node in (a, b):
        node.hw("up", "-d")
    append(a, "after")
    assert sorted(values(a, "cuts")) == sorted(["before", "during", "after"] * 3)
    for node in (a, b, box):  # the last Kafka member would wait for its grace period
        power_off(node)


@pytest.mark.slow
def test_servers_fail_in_turn_and_together_and_one_is_replaced(cluster: tuple[list[Site], Workload]) -> None:
    (a, b, c, box), workload = cluster
    with site() as d:
        d.root.chmod(0o711)
        for name, victim, witness in zip("abc", (a, b, c), (b, c, a), strict=True):
            power_off(victim)
            workload.check(witness, "abc".replace(name, ""))
            victim.hw("up", "-d")
            workload.check(victim, "abc")

        for node in (a, b, c, box):
            power_off(node)
        for node in (box, c, b, a):
            node.hw("up", "-d")
        workload.check(c, "abc")

        lost_at = time.time()
        power_off(a)
        workload.check(b, "bc")
        wait_for(lambda: node_status(b, "a")["state"] == "down", "the heartbeat to expire")
        assert node_status(b, "a")["last_contact_at"] > lost_at - ALIVE_S

        box.hw("down").good()  # it misses the replacement of its inviter, and two releases
        b.hw("node", "rm", "a").good()
        token = b.hw("node", "invite", "--json").good().json["word"]
        d.hw("node", "join", token, "--node", "d", "--address", f"127.0.0.1:{free_port()}").good()
        b.hw("store", "host", *"bcd", timeout_s=SLOW_S).good()
        b.hw("service", "replace", "kafka", "a", "d", timeout_s=SLOW_S).good()
        assert "pending on box (offline)" in workload.deploy(d, "2")
        assert "pending on box (offline)" in workload.deploy(b, "3")
        d.hw("topic", "produce", "commands", "2").good()
        box.hw("up", "-d")
        wait_for(lambda: node_status(d, "box")["apps"][0]["release"] == "3", "the release", timeout_s=SLOW_S)
        workload.check(d, "bcd")
        wait_for(lambda: values(box, "inbox") == ["1", "2"], "the commands", timeout_s=SLOW_S)

        check_permissions_and_revoke(b, box)
        for node in (b, c, d, box):  # the last Kafka member would wait for its grace period
            power_off(node)
