"""platform.yaml moves the cluster store to PostgreSQL, after which the cluster survives losing the first node.

The tests share two nodes, `first` and `edge`, and a server, and run in order.
"""

import asyncio
import subprocess
from collections.abc import Iterator
from typing import NamedTuple

import pytest
from websockets.exceptions import ConnectionClosed

from headworks.client import Client
from headworks.nodes.calls import connect
from headworks.nodes.identity import Peer, load
from support.cli import HW, SLEEPER, Site, site, troubles
from support.etcd import etcd_cluster
from support.machines import machines, power_off
from support.ports import free_port
from support.postgresql import Server, postgresql
from support.waiting import wait_for
from support.zookeeper import zookeeper

pytestmark = pytest.mark.ordered

APP = """
version: 2
app: shop
release: "1.0"
services:
  api: {command: [sleep, "86400"], node: any, instances: 2, ready: spawned, upgrade: {healthy_for: 100ms}}
"""
KEY = "/shared/user/bread"


class Plant(NamedTuple):
    """Two nodes, and the server to which their store is moved."""

    first: Site
    edge: Site
    server: Server
    url: str


@pytest.fixture(scope="module")
def plant() -> Iterator[Plant]:
    with postgresql() as server, machines("first", "edge") as (first, edge):
        yield Plant(first, edge, server, server.url("plant"))


def states(machine: Site) -> dict[str, str]:
    """Return the state of each node, as seen by this node."""
    return {node["name"]: node["state"] for node in Client(machine.home).call("GET", "/v1/nodes")["nodes"]}


def value(machine: Site) -> str:
    return machine.hw("store", "get", KEY).good().out


def running(machine: Site) -> set[str]:
    return {name for name, unit in machine.units().items() if unit["app"] == "shop" and unit["ready"]}


def test_entries_under_shared_are_visible_on_all_nodes(plant: Plant) -> None:
    plant.first.hw("store", "put", KEY, "rye").good()
    assert value(plant.edge) == "rye"
    plant.edge.hw("store", "put", KEY, "oat").good()
    assert value(plant.first) == "oat"
    assert KEY in plant.edge.hw("store", "ls", "/shared/user").good().out
    assert "/shared/node/edge" in plant.edge.hw("store", "ls", "/shared").good().out
    refused = plant.edge.hw("store", "put", "/shared/node/edge", "x")
    assert refused.code == 8 and "the key is reserved for the platform" in refused.err
    assert plant.edge.hw("store", "ls").good().out == "no matching entries\n"


def test_a_node_without_the_store_does_not_report_the_caller_as_removed(plant: Plant) -> None:
    """During a move, a node may reach the new host before that host has switched."""
    first, edge = load(plant.first.home), load(plant.edge.home)
    assert first is not None and edge is not None

    async def ask() -> None:
        connection = await connect(first, Peer(edge.name, edge.address))
        with pytest.raises(ConnectionClosed, match="does not hold the cluster store"):
            await connection.recv()

    asyncio.run(ask())


def test_an_unusable_store_address_changes_nothing(plant: Plant) -> None:
    nowhere = f"postgresql://tester@127.0.0.1:{free_port()}/plant"
    plant.first.write(f'{SLEEPER}engines: {{store: "{nowhere}"}}')
    refused = plant.first.hw("apply", str(plant.first.folder))
    assert refused.code == 69 and "connection refused" in refused.err.lower()
    assert states(plant.edge) == {"first": "up", "edge": "up"} and value(plant.edge) == "oat"


def test_applying_another_address_moves_the_store_for_all_nodes(plant: Plant) -> None:
    plant.first.write(f'{SLEEPER}engines: {{store: "{plant.url}"}}')
    planned = plant.first.hw("plan", str(plant.first.folder))
    assert f"engines.store: embedded → {plant.url}" in planned.out
    plant.first.hw("apply", str(plant.first.folder)).good()
    for machine in plant[:2]:
        assert value(machine) == "oat" and set(states(machine).values()) == {"up"}
    plant.edge.hw("store", "put", KEY, "spelt").good()
    assert value(plant.first) == "spelt"


def test_an_unavailable_store_server_is_reported_and_reconnected(plant: Plant) -> None:
    plant.server.kill()
    expected_message = "has been unavailable for"
    wait_for(lambda: expected_message in plant.edge.hw("node", "ls").err)
    (trouble,) = troubles(plant.edge, "nodes")
    assert f"127.0.0.1:{plant.server.port}/plant" in trouble and "cluster deployments are suspended" in trouble
    assert expected_message in " ".join(plant.edge.hw("status").out.split())
    wait_for(
        lambda: expected_message in " ".join(plant.edge.hw("health").out.split()),
        "a new report: each lasts for a second",
    )
    plant.server.start()
    wait_for(lambda: set(states(plant.edge).values()) == {"up"} == set(states(plant.first).values()))
    assert value(plant.edge) == "spelt" and not troubles(plant.edge, "nodes")


@pytest.mark.slow
@pytest.mark.parametrize("step", ["copied", "moved"])
def test_a_move_that_was_interrupted_continues_with_the_same_command(plant: Plant, step: str) -> None:
    edge = plant.edge
    goal = "embedded" if Client(edge.home).call("GET", "/v1/nodes/store")["place"]["address"] else plant.url
    before = edge.pid("system")
    (edge.home / "runtime/system/die_at").write_text(step)
    edge.hw("store", "move", goal)
    assert edge.hw("store", "move", goal).good().out.startswith("the cluster store is ")
    assert edge.pid("system") != before
    for machine in plant[:2]:
        assert value(machine) == "spelt"
    wait_for(lambda: set(states(plant.edge).values()) == {"up"} == set(states(plant.first).values()))


def use_all_commands(writer: Site, reader: Site) -> None:
    """`hw store put`, `watch`, `ls`, `get` and `rm`."""
    key, log_file = "/shared/user/watched", reader.root / "told"
    with log_file.open("wb") as out:
        watching = subprocess.Popen([HW, "store", "watch", key], env=reader.environment(), stdout=out)
    try:
        wait_for(
            lambda: writer.hw("store", "put", key, "1").good() and f"  {key}\n" in log_file.read_text(), "the change"
        )
        assert key in reader.hw("store", "ls", "/shared/user").good().out and reader.hw("store", "get", key).out == "1"
        writer.hw("store", "rm", key).good()
        wait_for(lambda: f"  {key}  removed\n" in log_file.read_text(), "the removal")
        assert key not in reader.hw("store", "ls", "/shared/user").good().out
    finally:
        watching.terminate()
        watching.wait()


@pytest.mark.slow
def test_the_store_migrates_between_all_engines(plant: Plant) -> None:
    with etcd_cluster() as etcd, zookeeper() as keeper:
        for address in (etcd.address("plant"), keeper.url("/plant"), "embedded", keeper.url("/plant"), plant.url):
            plant.edge.hw("store", "move", address).good()
            plant.first.hw("store", "put", KEY, address).good()
            assert value(plant.edge) == address
            use_all_commands(plant.first, plant.edge)
            wait_for(lambda: set(states(plant.edge).values()) == {"up"} == set(states(plant.first).values()))
    plant.edge.hw("store", "put", KEY, "spelt").good()


@pytest.mark.slow
def test_the_cluster_survives_the_permanent_loss_of_the_first_node(plant: Plant) -> None:
    """Its instances are replaced, and another node admits a new node and removes the lost one."""
    folder = plant.first.root / "shop"
    folder.mkdir()
    (folder / "app.yaml").write_text(APP)
    plant.first.hw("deploy", str(folder)).good()
    assert sorted([*running(plant.first), *running(plant.edge)]) == ["api.1", "api.2"]
    power_off(plant.first)
    wait_for(lambda: running(plant.edge) == {"api.1", "api.2"})
    word = plant.edge.hw("node", "invite", "--json").good().json["word"]
    with site() as third:
        third.hw("node", "join", word, "--node", "third", "--address", f"127.0.0.1:{free_port()}").good()
        plant.edge.hw("node", "rm", "first").good()
        wait_for(lambda: states(third) == {"edge": "up", "third": "up"} == states(plant.edge))
        assert value(third) == "spelt"
