"""An `edge` node buffers readings locally and receives commands. Shared topics with passwords or an external store."""

import os

import pytest

from headworks.client import Client
from headworks.exit_codes import Exit
from support.cli import SLEEPER, Site
from support.machines import machines, power_off
from support.node_topics import WRITER, lines, values
from support.other_users import as_nobody, is_answered, read_as_shop
from support.postgresql import postgresql
from support.waiting import wait_for

pytestmark = pytest.mark.slow

ORDERS = f"topics: {{orders: {{}}}}{SLEEPER}"
USERS = 'users: {shop: {password: "${secret:shop}", read: orders}}'
SENSOR = """
topics: {buffer: {}}
services:
  writer: {command: [python, writer.py, buffer], ready: spawned}
stages:
  uplink: {from: buffer, to: "shared:readings"}
  downlink: {from: "shared:commands", to: inbox}
"""
CONTROL = """
version: 2
app: control
release: "1.0"
topics: {{readings: {{}}, commands: {{}}, seen: {{}}}}
services:
  watch:
    command: [sh, -c, "hw topic produce seen $HEADWORKS_HOME && exec sleep 86400"]
    node: any
    ready: spawned
stages:
  decide: {{from: "{source}", to: commands, node: any}}
"""


def more(edge: Site) -> None:
    file = edge.folder / "acknowledged"
    before = len(lines(file))
    wait_for(lambda: len(lines(file)) > before + 10, "records")


def finish(edge: Site) -> list[str]:
    """Stop the writer and return its records."""
    (edge.folder / "enough").touch()
    wait_for((edge.folder / "done").exists, "the last record")
    return lines(edge.folder / "acknowledged")


def deploy_control(machine: Site, source: str) -> None:
    folder = machine.root / "control"
    folder.mkdir()
    (folder / "app.yaml").write_text(CONTROL.format(source=source))
    machine.hw("deploy", str(folder)).good()


def stage_pids(machine: Site) -> set[int]:
    return {machine.units()[name]["pid"] for name in ("uplink", "downlink")}


def test_running_stages_deliver_to_shared_topics_after_their_node_gets_local_topics() -> None:
    """The steps of the manual in the wrong order, and without the restart that `hw node topics` asks for."""
    with machines("first", "edge") as (first, edge):
        edge.up(SENSOR.replace("[python, writer.py, buffer]", '[sleep, "86400"]'))
        edge.hw("topic", "produce", "buffer", "1").good()
        wait_for(lambda: values(first, "readings") == ["1"], "the record")
        program = edge.units()["writer"]["pid"]
        edge.hw("node", "topics", "own").good()
        wait_for(lambda: edge.hw("topic", "produce", "buffer", "2").good(), "its own topic")
        wait_for(lambda: values(first, "readings") == ["1", "2"], "the record of its own topic")
        assert "readings" not in edge.hw("topic", "ls").good().out
        assert edge.units()["writer"]["pid"] == program

        edge.hw("topic", "produce", "shared:readings", "3").good()
        assert values(edge, "shared:readings") == values(first, "shared:readings") == ["1", "2", "3"]
        assert "use `shared:NAME` for a topic on first" in edge.hw("topic", "tail", "readings").err
        for words in (("rm", "--yes"), ("empty", "--yes"), ("redrive",), ("lag", "--topic")):
            refused = edge.hw("topic", *words, "shared:readings")
            assert refused.code == Exit.USAGE and "run this command on first" in refused.err, words
        rows = first.hw("topic", "lag", "--over", "0", "--json").good().json["partitions"]
        assert {row["topic"] for row in rows} == {"buffer"}, "a stage does not read the topic that it writes"

        stages = stage_pids(edge)
        edge.hw("node", "topics").good()
        assert stage_pids(edge) == stages, "one restart is enough"
        edge.hw("node", "topics", "here", "--yes").good()
        edge.hw("topic", "produce", "buffer", "4").good()
        wait_for(lambda: values(edge, "readings")[-1] == "4", "the record on the node that stores them now")


def test_each_reading_yields_one_command_despite_crashes_and_moves() -> None:
    with machines("first", "edge") as (first, edge):
        edge.hw("node", "topics", "own").good()
        first.hw("node", "drain", "first").good()
        deploy_control(first, "shared:readings")
        wait_for(lambda: str(edge.home) in values(first, "seen"), "a record of the service on the edge")
        (edge.folder / "writer.py").write_text(WRITER)
        edge.up(SENSOR)
        wait_for(lambda: values(edge, "inbox"), "commands from the stage on the edge")
        power_off(first)
        assert "the shared topics on first are unavailable: cannot reach" in " ".join(
            edge.hw("why", "uplink").out.split()
        )
        assert "topics on first are unavailable" not in edge.hw("why", "writer").out, (
            "it only uses those of its own node"
        )
        more(edge)
        expected_message = "shared:readings: cannot reach the topics on node first"
        wait_for(lambda: expected_message in edge.hw("logs", "uplink").out, "the stage to name the node")
        refused = edge.hw("topic", "tail", "shared:readings")
        assert refused.code == Exit.UNREACHABLE and "the topics on first" in refused.err
        first.hw("up", str(first.folder), "-d").good()
        first.hw("node", "drain", "first", "--end").good()
        first.hw("node", "drain", "edge").good()
        more(edge)
        written = finish(edge)
        (edge.folder / "writer.py").write_text("import time; time.sleep(86400)")
        power_off(edge)
        edge.hw("up", str(edge.folder), "-d").good()
        wait_for(lambda: values(edge, "inbox")[-1] == written[-1], "the last command")
        assert values(first, "readings") == values(first, "commands") == values(edge, "inbox") == written
        assert written[-1] in edge.hw("stage", "try", "downlink", "-n", "1").good().out


def test_the_storing_node_is_replaced_while_a_server_keeps_the_shared_store() -> None:
    with postgresql() as server, machines("first", "edge") as (first, edge):
        first.hw("store", "move", server.url("plant")).good()
        wait_for(
            lambda: "whichever node needs them first" in edge.hw("node", "topics").good().out, "no node to be the first"
        )
        edge.up(ORDERS)
        edge.hw("topic", "produce", "orders", "1").good()
        assert first.hw("node", "topics").good().out.splitlines()[0] == "edge stores the topics"
        assert values(first, "orders") == ["1"] and not (first.home / "data").exists()

        server.kill()
        for machine in (first, edge):
            power_off(machine)
        edge.hw("up", str(edge.folder), "-d").good()
        first.hw("up", str(first.folder), "-d").good()
        wait_for(lambda: values(first, "orders") == ["1"], "the topics without the shared store")
        refused = first.hw("node", "topics", "here", "--yes")
        assert refused.code == Exit.UNREACHABLE and "the cluster store is not responding" in refused.err, refused.err
        server.start()

        power_off(edge)
        assert "the topics on edge are unavailable" in first.hw("topic", "ls").err
        wait_for(lambda: "it stores the cluster's topics" in first.hw("node", "rm", "edge").err, "the refusal")
        wait_for(lambda: first.hw("node", "topics", "here", "--yes").good(), "the shared store")
        first.up(ORDERS)
        first.hw("topic", "produce", "orders", "2").good()
        assert values(first, "orders") == ["2"]
        edge.hw("up", str(edge.folder), "-d").good()
        wait_for(lambda: "edge keeps its local topics" in edge.hw("status").out, "the warning")
        assert (values(edge, "orders"), values(edge, "shared:orders")) == (["1"], ["2"])


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_other_users_of_another_machine_log_in_as_users_of_the_storing_node() -> None:
    with machines("first", "edge") as (first, edge):
        for machine, password in ((first, "hunter2"), (edge, "wrong")):
            secret = machine.home / "secrets/shop"
            secret.parent.mkdir(mode=0o700, exist_ok=True)
            secret.touch(mode=0o600)
            secret.write_text(f"{password}\n")
        first.up(f"broker: {{local_login: true, {USERS}}}\n{ORDERS}")
        edge.hw("topic", "produce", "orders", "1").good()  # the platform's own user needs no password
        address = Client(edge.home).call("GET", "/v1/topics")["bootstrap"]
        assert is_answered(address)

        def check() -> None:
            wait_for(lambda: not as_nobody(lambda: is_answered(address)), "the refusal")
            assert as_nobody(lambda: read_as_shop(address)) == "1"
            assert "_AUTHENTICATION" in as_nobody(lambda: read_as_shop(address, "wrong"))
            assert values(edge, "orders") == ["1"]

        check()
        first.up(f"broker: {{{USERS}}}\n{ORDERS}")
        edge.write(f"shared_topics: '*'{SLEEPER}")
        edge.hw("up", str(edge.folder), "-d").good()
        wait_for(lambda: as_nobody(lambda: is_answered(address)), "guests to be let in")
        edge.write(f"shared_topics: '*'\nbroker: {{local_login: true, {USERS}}}{SLEEPER}")
        edge.hw("up", str(edge.folder), "-d").good()
        check()
        assert "no effect except for `local_login`: first stores the topics, so its settings apply" in " ".join(
            edge.hw("status").out.split()
        )
