"""Embedded topics on two machines: `first` stores them, and `edge` uses them as if they were its own.

The tests share the nodes, and run in this order.
"""

import json
import os
import signal
import subprocess
from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, Producer

from headworks.client import Client
from headworks.exit_codes import Exit
from headworks.streams.client.connect import connect
from support.cli import SLEEPER, Site
from support.machines import machines, power_off
from support.node_topics import WRITER, given, is_reading, lines, values
from support.waiting import TIMEOUT_S, wait_for

pytestmark = pytest.mark.ordered

EDGE = """
topics:
  numbers: {}
  levels: {schema: level.json}
services:
  writer: {command: [python, writer.py, numbers], ready: spawned, depends_on: {gate: succeeded}}
tasks:
  gate: {command: [sh, -c, "until test -e go; do sleep 0.05; done"], trigger: on-start}
  counter:
    command: [sh, -c, "cat $HEADWORKS_RECORDS >> counted"]
    trigger: {data: {topic: numbers, mode: batch, count: 500, within: 200ms}}
stages:
  copy: {from: numbers, to: copied}
"""
NOBODY = 65534
LIST = """
import socket, struct, sys
client = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
request = struct.pack(">hhihi", 3, 1, 1, -1, -1)  # Metadata, of all topics
client.sendall(struct.pack(">i", len(request)) + request)
print(client.recv(65536))
"""


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with machines("first", "edge") as cluster:
        first, edge = cluster
        assert not (first.home / "runtime/broker/pid").exists() and not (edge.home / "runtime/link").exists()
        (edge.folder / "writer.py").write_text(WRITER)
        (edge.folder / "level.json").write_text(json.dumps({"type": "object", "required": ["level"]}))
        edge.write(f"shared_topics: '*'{EDGE}")
        edge.hw("up", str(edge.folder), "-d").good()
        wait_for(lambda: is_reading(first, "trigger.main/counter"), "the trigger")
        yield cluster


def bootstrap(machine: Site) -> str:
    return str(Client(machine.home).call("GET", "/v1/topics")["bootstrap"])


def why(machine: Site, unit: str) -> str:
    return " ".join(machine.hw("why", unit).out.split())


def test_an_unchanged_client_writes_on_one_node_and_reads_on_the_other(nodes: list[Site]) -> None:
    first, edge = nodes
    producer, large = Producer({"bootstrap.servers": bootstrap(edge)}), os.urandom(900_000)
    (broker,) = producer.list_topics(timeout=TIMEOUT_S).brokers.values()
    assert f"{broker.host}:{broker.port}" == bootstrap(edge) != bootstrap(first), "no client goes around the link"
    producer.produce("pictures", large)
    assert producer.flush(TIMEOUT_S) == 0
    for machine in nodes:
        settings = {"group.id": machine.root.name, "auto.offset.reset": "earliest"}
        consumer = Consumer({"bootstrap.servers": bootstrap(machine), **settings})
        consumer.subscribe(["pictures"])
        record = consumer.poll(TIMEOUT_S)
        consumer.close()
        assert record is not None and record.value() == large
    assert (first.home / "data/pictures-0").exists() and not (edge.home / "data").exists()


def test_a_schema_declared_on_one_node_is_enforced_on_the_other(nodes: list[Site]) -> None:
    first, edge = nodes
    first.hw("topic", "produce", "levels", '{"level":1}').good()
    assert "level" in first.hw("topic", "produce", "levels", "{}").err
    assert values(edge, "levels") == ['{"level":1}']
    assert [record["name"] for record in Client(edge.home).call("GET", "/v1/records", filter="lev")["topics"]] == [
        "levels"
    ]


def test_the_storing_node_tracks_readers_on_other_nodes(nodes: list[Site]) -> None:
    first, _ = nodes
    with connect(bootstrap(first)) as client:
        readers = {("numbers", 0): (0, '["main.copy.to.copied", "trigger.main/counter"]')}
        wait_for(lambda: client.committed("hw.readers.edge") == readers, "the published readers")
    wait_for(lambda: json.loads((first.home / "runtime/broker/readers").read_text())["nodes"] == ["edge"], "the node")
    assert "hw.readers" not in first.hw("topic", "lag").out


def test_features_limited_to_the_storing_node_are_refused_with_a_hint(nodes: list[Site]) -> None:
    first, edge = nodes
    assert values(first, "events")
    assert "available only on first" in edge.hw("topic", "tail", "events").err, "they may hold secrets"
    assert "run this command on first" in edge.hw("topic", "limits").err
    assert "it stores the topics of the whole cluster" in first.hw("node", "topics", "own").err
    assert "write `shared:levels`" in edge.hw("topic", "tail", "Shared: levels").err
    assert "--yes to remove 1 record from levels" in edge.hw("topic", "empty", "shared:levels").good().err
    assert "--yes" in edge.hw("node", "topics", "here").err
    assert edge.hw("node", "topics").good().out.splitlines() == [
        "first stores the topics",
        "edge uses the topics on first",
    ]


def test_no_record_is_lost_or_duplicated_when_the_storing_node_dies(nodes: list[Site]) -> None:
    first, edge = nodes
    acknowledged = edge.folder / "acknowledged"

    def more() -> None:
        before = len(lines(acknowledged))
        wait_for(lambda: len(lines(acknowledged)) > before + 10, "records")

    (edge.folder / "go").touch()
    more()
    writer = edge.units()["writer"]["pid"]
    os.kill(edge.pid("link"), signal.SIGKILL)
    more()
    power_off(first)
    away = "the topics on first are unavailable: cannot reach node first"
    assert away in why(edge, "copy"), "at once"
    refused = edge.hw("topic", "produce", "numbers", "0")
    assert refused.code == Exit.UNREACHABLE and away in refused.err
    assert away in edge.hw("status").out and away in why(edge, "counter")
    expected_message = (
        "copied: cannot reach the topics on node first (check that first is up and reachable with `hw node ls`)"
    )
    wait_for(lambda: expected_message in why(edge, "copy"), "the stage to name the node")
    wait_for(lambda: "topics on node first; retrying" in edge.hw("logs", "writer").out, "the program to name it")
    first.hw("up", str(first.folder), "-d").good()
    more()
    (edge.folder / "enough").touch()
    wait_for((edge.folder / "done").exists, "the last record")
    written = lines(acknowledged)
    wait_for(lambda: given(edge.folder / "counted")[-1] == values(first, "copied")[-1] == written[-1], "the readers")
    assert values(first, "numbers") == written
    assert values(edge, "copied") == written
    assert given(edge.folder / "counted") == written
    assert edge.units()["writer"]["pid"] == writer
    wait_for(lambda: not Client(edge.home).platform()["topics_trouble"], "the end of the trouble")
    wait_for(lambda: "topics on first are unavailable" not in why(edge, "copy"), "the end of it for the stage")


def as_guest(machine: Site) -> str:
    """Return the result of accessing the topics as another user of the machine."""
    command = ["/usr/bin/python3", "-I", "-c", LIST, bootstrap(machine).rpartition(":")[2]]
    return subprocess.run(command, user=NOBODY, cwd="/", capture_output=True, text=True, check=False).stdout


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_a_node_that_closes_its_topics_to_other_users_keeps_them_out(nodes: list[Site]) -> None:
    edge = nodes[1]
    nodes[0].up(f"shared_topics: '*'{SLEEPER}")
    wait_for(lambda: "levels" in as_guest(edge), "the shared topics")
    edge.write(EDGE)
    edge.hw("apply", str(edge.folder)).good()
    wait_for(lambda: as_guest(edge) == "b''\n", "the refusal")
    assert values(edge, "levels")


def test_a_node_that_was_removed_loses_the_topics(nodes: list[Site]) -> None:
    first, edge = nodes
    first.hw("node", "rm", "edge").good()
    wait_for(lambda: "this node was removed" in edge.hw("topic", "ls").err, "the refusal")
    edge.hw("node", "rm", "edge").good()
    wait_for(lambda: edge.hw("topic", "produce", "levels", '{"level":2}').good(), "its own topic")
    assert values(edge, "levels") == ['{"level":2}'] and values(first, "levels") == ['{"level":1}']
