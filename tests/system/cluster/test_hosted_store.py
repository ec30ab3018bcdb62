"""A cluster that hosts its own etcd store in an app. The tests share the cluster and run in order."""

import asyncio
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import pytest

from headworks.client import Client
from headworks.errors import Unavailable
from headworks.model.cluster.assignments import Hold
from headworks.nodes.identity import load
from headworks.store import open_cluster
from headworks.store.etcd.engine import version_fault
from headworks.system.cluster.mirror import encode
from support.cli import Site, troubles
from support.etcd import program
from support.machines import machines
from support.ports import free_port
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

APP = """
version: 2
app: coord
services:
  etcd:
    command: [{etcd}, --data-dir, "${{data_dir}}/etcd", --listen-peer-urls, "http://127.0.0.1:{peer_port}",
              --listen-client-urls, "{url}", --advertise-client-urls, "{url}"]
    node: edge
    ready: {{http: "{url}/health"}}
    upgrade: {{healthy_for: 100ms}}
"""


class Cluster(NamedTuple):
    """Two nodes, and the address of the etcd on `edge`."""

    main: Site
    edge: Site
    address: str


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with machines("main", "edge") as (main, edge):
        server = f"127.0.0.1:{free_port()}"
        (main.folder / "coord").mkdir()
        text = APP.format(etcd=program("etcd"), url=f"http://{server}", peer_port=free_port())
        (main.folder / "coord/app.yaml").write_text(text)
        main.hw("deploy", "coord").good()
        yield Cluster(main, edge, f"etcd://{server}")


def addresses(machine: Site) -> dict[str, str]:
    return {node["name"]: node["address"] for node in Client(machine.home).call("GET", "/v1/nodes")["nodes"]}


def test_a_move_needs_force_if_a_running_node_is_unreachable(cluster: Cluster) -> None:
    identity = load(cluster.edge.home)
    assert identity is not None

    def advertise(address: str) -> None:
        cluster.edge.hw("node", "address", address, "--listen", identity.listen).good()
        wait_for(lambda: addresses(cluster.main)["edge"] == address, "the new address")

    advertise(f"127.0.0.1:{free_port()}")
    refused = cluster.main.hw("store", "move", cluster.address)
    assert refused.code == 2 and "edge could not be reached" in " ".join(refused.err.split())
    assert not cluster.main.hw("node", "ls", "--json").json["store"]
    cluster.main.hw("store", "move", cluster.address, "--force").good()
    wait_for(lambda: cluster.edge.hw("node", "ls", "--json").json["store"] == cluster.address, "edge to follow")
    advertise(identity.address)


def test_doctor_checks_store_version(cluster: Cluster) -> None:
    """The move and the doctor report an unsafe version."""
    warning = version_fault(subprocess.check_output([program("etcd"), "--version"], text=True).split()[2])
    assert " ".join(cluster.main.hw("store", "move", cluster.address).good().err.split()) == warning
    assert troubles(cluster.edge, "store-version") == ([warning] if warning else [])


def test_the_app_that_serves_the_store_cannot_be_stopped_or_removed(cluster: Cluster) -> None:
    pid = cluster.edge.until("etcd", "ready")["pid"]
    without_etcd = 'version: 2\napp: coord\nservices: {other: {command: [sleep, "999"], node: any}}'
    (cluster.main.folder / "coord/app.yaml").write_text(without_etcd)
    for machine, *command in (
        (cluster.main, "app", "stop"),
        (cluster.edge, "app", "rm"),
        (cluster.main, "deploy"),
    ):
        refused = machine.hw(*command, "coord")
        assert refused.code == 7 and "coord/etcd, which serves the cluster store" in " ".join(refused.err.split())
    assert cluster.edge.units()["etcd"]["pid"] == pid


def test_a_local_unhold_recovers_a_store_that_was_stopped_anyway(cluster: Cluster) -> None:
    async def stop_app_without_the_guard() -> None:
        store = await open_cluster(cluster.address, "/headworks/test")
        with suppress(Unavailable):  # etcd may stop before it responds
            await store.put("/app/coord/hold", encode(Hold("r-old", True, "ann", time.time())))
        await store.close()

    asyncio.run(stop_app_without_the_guard())
    cluster.edge.until("etcd", "inactive")
    cluster.edge.hw("unhold", "coord/etcd@edge").good()
    pid = cluster.edge.until("etcd", "ready")["pid"]
    wait_for(lambda: not cluster.main.hw("node", "ls", "--json").json["warning"], "the store")
    cluster.main.hw("app", "start", "coord").good()
    assert cluster.edge.units()["etcd"]["pid"] == pid


def test_a_removed_node_starts_a_separate_cluster(cluster: Cluster) -> None:
    """`main` kept the store before the move, so both its files and its own store refer to the old cluster."""
    cluster.edge.hw("node", "rm", "main").good()
    wait_for(lambda: "was removed" in cluster.main.hw("node", "ls").err, "main to notice its removal")
    cluster.main.hw("node", "invite").good()
    wait_for(lambda: addresses(cluster.main).keys() == {"main"}, "the new cluster")
    assert not cluster.main.hw("node", "ls", "--json").json["store"]
    refused = cluster.main.hw("store", "move", cluster.address)
    assert refused.code == 2 and "holds the store of another platform" in " ".join(refused.err.split())
    assert addresses(cluster.edge).keys() == {"edge"}
