"""An app grows from one node to two: draining for maintenance, and dependencies across nodes.

The tests share the two nodes and run in order.
"""

import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.cli import Done, Site
from support.machines import machines
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

SHOP = """
version: 2
app: shop
services:
  api:
    command: [sh, -c, "trap 'while [ -e {root}/busy ]; do sleep 0.1; done; exit' TERM; sleep 86400 & wait"]
    node: any
    instances: 2
    ready: spawned
    stop: {{grace: 10m}}
    upgrade: {{healthy_for: 100ms}}
"""
PLANT = """
version: 2
app: plant
services:
  web:
    command: [sleep, "86400"]
    depends_on: {{db: {{condition: ready, follow: stop}}}}
    ready: spawned
    upgrade: {{healthy_for: 100ms, deadline: 10m}}
  db:
    command: [sleep, "86400"]
    node: edge
    ready: {{exec: [test, -e, "{root}/open"], within: 10m}}
    upgrade: {{healthy_for: 100ms, deadline: 10m}}
tasks:
  fetch: {{command: ["true"], node: edge}}
  count:
    command: [sh, -c, 'echo "$HEADWORKS_AFTER $(cat "$HEADWORKS_RECORDS")" >> {root}/counted']
    node: any
    trigger: {{after: {{fetch: succeeded}}}}
"""


def deploy(machine: Site, text: str, *options: str) -> Done:
    folder = machine.root / "app"
    folder.mkdir(exist_ok=True)
    (folder / "app.yaml").write_text(text.format(root=machine.root))
    return machine.hw("deploy", str(folder), *options)


def programs(machine: Site, app: str) -> set[str]:
    """The instances of an app that have a process on a node."""
    return {name for name, unit in machine.units().items() if unit["app"] == app and unit["pid"]}


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Site]]:
    with machines("first", "edge", alone=lambda first: deploy(first, SHOP).good()) as cluster:
        yield cluster


def test_the_join_command_can_be_copied_from_a_narrow_terminal(nodes: list[Site]) -> None:
    (line,) = nodes[0].hw("node", "invite", env={"HEADWORKS_COLUMNS": "80"}).good().out.splitlines()
    assert line.startswith("hw node join ") and len(line) > 80


def test_an_existing_release_is_distributed_to_a_new_node(nodes: list[Site]) -> None:
    deploy(nodes[0], SHOP).good()
    wait_for(lambda: [len(programs(machine, "shop")) for machine in nodes] == [1, 1], "an instance on each node")


def test_a_node_is_not_drained_until_its_programs_have_exited(nodes: list[Site]) -> None:
    first, edge = nodes
    busy = first.root / "busy"
    busy.touch()
    try:
        wait_for(lambda: "is stopping on edge" in first.hw("node", "drain", "edge", "--timeout", "0.5").err, "its end")
        done = first.hw("node", "drain", "edge", "--timeout", "0.5")
        assert done.code == 124 and "empty" not in done.out
    finally:
        busy.unlink()
    assert first.hw("node", "drain", "edge").good().out == "edge is empty\n"
    assert not programs(edge, "shop")
    first.hw("node", "drain", "edge", "--end").good()


def test_a_service_waits_for_a_remote_dependency_whose_node_is_fetching_the_release(nodes: list[Site]) -> None:
    first, _ = nodes
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(deploy, first, PLANT)
        try:
            wait_for(
                lambda: "needs plant/db@edge to be ready (it is starting)" in first.hw("why", "plant/web").out, "a wait"
            )
            assert not programs(first, "plant")
        finally:
            (first.root / "open").touch()
        done.result().good()
    assert programs(first, "plant") == {"web"}


def test_a_service_restarts_and_stops_with_its_remote_dependency(nodes: list[Site]) -> None:
    first, edge = nodes
    assert first.units()["web"]["run"] == "plant/web#1"
    edge.hw("restart", "plant/db").good()
    wait_for(lambda: first.until("web", "ready")["run"] == "plant/web#2", "its restart")
    edge.hw("stop", "plant/db").good()
    wait_for(lambda: not programs(first, "plant"), "its stop")
    edge.hw("start", "plant/db").good()
    assert first.until("web", "ready")["run"] == "plant/web#3"


def test_a_task_starts_once_after_each_run_on_another_node_also_when_it_moves(nodes: list[Site]) -> None:
    first, edge = nodes
    counted = first.root / "counted"
    counted.touch()
    for number, drained in enumerate(("first", "edge"), 1):
        first.hw("node", "drain", drained)
        edge.hw("run", "plant/fetch").good()
        wait_for(lambda number=number: f"plant/fetch#{number}" in counted.read_text(), "the run after it")
        first.hw("node", "drain", drained, "--end").good()
    lines = counted.read_text().splitlines()
    assert [line.split()[0] for line in lines] == ["plant/fetch#1", "plant/fetch#2@edge"]
    assert all('"kind":"RunEnded"' in line for line in lines)


def test_a_service_is_notified_of_a_crash_on_another_node(nodes: list[Site]) -> None:
    first, edge = nodes
    deploy(first, PLANT.replace("follow: stop", "follow: end")).good()
    first.until("web", "ready")
    (first.root / "open").unlink()  # its next run does not become ready
    os.kill(edge.until("db", "ready")["pid"], signal.SIGKILL)
    wait_for(lambda: "web" not in programs(first, "plant"), "its stop")
    (first.root / "open").touch()
    first.until("web", "ready")
