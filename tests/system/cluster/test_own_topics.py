"""Node-local topics: records from before a join, buffering while offline, and a record trigger that changes nodes."""

from contextlib import ExitStack

import pytest

from headworks.client import Client
from headworks.errors import Unavailable
from headworks.exit_codes import Exit
from headworks.streams.client.embedded import EmbeddedClient
from support.cli import SLEEPER, Site, site
from support.machines import machines, power_off
from support.node_topics import WRITER, deploy_counter, given, is_reading, lines, values
from support.nodes import frozen
from support.ports import free_port
from support.waiting import wait_for

pytestmark = pytest.mark.slow

TOPIC = f"topics: {{orders: {{}}}}{SLEEPER}"
BUFFER = """
topics: {buffer: {}}
services:
  writer: {command: [python, writer.py, buffer], ready: spawned}
stages:
  forward: {from: buffer, to: "shared:readings"}
"""


def join(first: Site, machine: Site, name: str) -> None:
    word = first.hw("node", "invite", "--json").good().json["word"]
    machine.hw("node", "join", word, "--node", name, "--address", f"127.0.0.1:{free_port()}").good()


def test_a_joining_node_keeps_using_its_own_records_until_reconfigured() -> None:
    with machines("first") as (first,), site() as edge, site() as empty:
        for machine in (first, edge, empty):
            machine.up(TOPIC)
        first.hw("topic", "produce", "orders", "of-first").good()
        edge.hw("topic", "produce", "orders", "of-edge").good()
        join(first, edge, "edge")
        join(first, empty, "empty")
        wait_for(lambda: values(empty, "orders") == ["of-first"], "the shared topics")
        assert values(edge, "orders") == ["of-edge"]
        assert "edge keeps its local topics" in edge.hw("status").out
        wait_for(lambda: "edge has its own local topics" in first.hw("node", "topics").out, "the news")

        for machine in (edge, empty):  # as a version before shared topics has left them
            machine.hw("down").good()
            (machine.home / "runtime/node/topics.json").unlink()
            machine.hw("up", str(machine.folder), "-d").good()
        assert (values(edge, "orders"), values(empty, "orders")) == (["of-edge"], ["of-first"])

        refused = edge.hw("node", "topics", "shared")
        assert refused.code == Exit.CONFLICT and "records of orders would be left behind" in refused.err
        edge.hw("topic", "export", "orders", str(edge.root / "orders")).good()
        assert "remain on disk" in edge.hw("node", "topics", "shared", "--yes").good().out
        assert values(edge, "orders") == ["of-first"]
        edge.hw("topic", "import", str(edge.root / "orders"), "edge.orders").good()
        assert values(first, "edge.orders") == ["of-edge"]

        edge.hw("node", "topics", "here", "--yes").good()
        wait_for(lambda: values(empty, "orders") == ["of-edge"], "the topics of the other node")
        wait_for(lambda: "first keeps its local topics" in first.hw("status").out, "the warning")
        assert values(first, "orders") == ["of-first"]
        assert "it stores the cluster's topics" in first.hw("node", "rm", "edge").err
        assert "edge still stores the topics" in first.hw("node", "drain", "edge").err
        first.hw("node", "rm", "edge", "--force").good()
        wait_for(lambda: "that node has left the cluster" in empty.hw("topic", "ls").err, "the reason")


def test_nodes_buffer_during_a_storing_node_outage_and_deliver_exactly_once() -> None:
    with machines("first", "north", "south") as (first, *edges):
        for edge in edges:
            edge.hw("node", "topics", "own").good()
            (edge.folder / "writer.py").write_text(
                WRITER.replace("argv[1], number", f"argv[1], ['{edge.root.name}', number]")
            )
            edge.up(BUFFER)
        wait_for(
            lambda: all(any(edge.root.name in value for value in values(first, "readings")) for edge in edges), "both"
        )
        power_off(first)
        for edge in edges:
            file = edge.folder / "acknowledged"
            before = len(lines(file))
            wait_for(lambda file=file, before=before: len(lines(file)) > before + 50, "records without the other node")
            (edge.folder / "enough").touch()
            wait_for((edge.folder / "done").exists, "the last record")
        first.hw("up", str(first.folder), "-d").good()
        for edge in edges:
            written = [f'["{edge.root.name}",{number}]' for number in lines(edge.folder / "acknowledged")]
            wait_for(lambda last=written[-1]: last in values(first, "readings"), "the buffer to be delivered")
            assert [value for value in values(first, "readings") if edge.root.name in value] == written


def test_a_record_trigger_continues_wherever_its_task_moves() -> None:
    """From the files of the storing node, through the link, and on a node with topics of its own."""
    names = "first", "edge", "apart"
    with machines(*names) as nodes:
        first = nodes[0]
        nodes[2].hw("node", "topics", "own").good()
        file, written = deploy_counter(first), list[str]()
        wait_for(lambda: is_reading(first, "trigger.count/counter"), "the trigger")
        for name, machine in (*zip(names, nodes, strict=True), ("first", first)):
            first.hw("node", "drain", name, "--end").good()
            for other in sorted(set(names) - {name}):
                written.append(str(len(written)))
                nodes[1].hw("topic", "produce", "numbers", written[-1]).good()
                first.hw("node", "drain", other).good()
            written.append(str(len(written)))
            first.hw("topic", "produce", "numbers", written[-1]).good()
            wait_for(lambda: given(file)[-1] == written[-1], f"the run on {name}")
            assert given(file) == written and lines(file)[-1].startswith(f"{machine.home} ")


def test_a_node_that_is_removed_loses_its_connections_while_others_keep_theirs() -> None:
    with machines("first", "edge", "stolen") as (first, edge, stolen), ExitStack() as closing:
        places = [Client(node.home).call("POST", "/v1/topics")["bootstrap"] for node in (edge, stolen)]
        member, removed = (closing.enter_context(EmbeddedClient(address, 0)) for address in places)
        assert member.topics([]) == removed.topics([]) == {}
        with frozen(stolen):  # it does nothing about its removal itself
            first.hw("node", "rm", "stolen").good()

            def is_refused() -> bool:
                try:
                    return bool(removed.topics([]))
                except Unavailable:
                    removed.close()
                return "does not recognize stolen as a cluster member" in (stolen.home / "runtime/link/log").read_text()

            wait_for(is_refused, "the refusal")
        assert member.topics([]) == {}


def test_removing_a_server_warns_of_its_own_topics() -> None:
    with machines("first") as (first,), site() as east:
        for machine in (first, east):
            machine.up(TOPIC)
            machine.hw("topic", "produce", "orders", "1").good()
        join(first, east, "east")
        wait_for(lambda: "east has its own local topics" in first.hw("node", "topics").out, "the role of east")
        assert "east has its own topics" in first.hw("node", "rm", "east").good().err
