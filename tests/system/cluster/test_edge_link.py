"""The connectivity of an edge node. The tests share one cluster and run in order."""

import shutil
import socket
from collections.abc import Iterator

import pytest

from headworks.client import Client
from headworks.exit_codes import Exit
from headworks.nodes.identity import host_and_port, load
from headworks.system.cluster.members import last_seen
from support.cli import Site, site
from support.etcd import etcd_cluster
from support.machines import machines, power_off
from support.nodes import frozen
from support.ports import free_port
from support.tunnels import ssh_processes, wait_for_tunnel, with_openssh
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

PROBE = 'services: {sleeper: {command: [sh, -c, "echo measured; exec sleep 86400"], ready: spawned}}'


@pytest.fixture(scope="module")
def store_address() -> Iterator[str]:
    with etcd_cluster() as etcd:
        yield etcd.address("link")


@pytest.fixture(scope="module")
def cluster(store_address: str) -> Iterator[list[Site]]:
    """`b` joins after the edge node."""
    with with_openssh(), machines("a", "box", "b", edges=["box"]) as sites:
        sites[1].up(PROBE)
        yield sites


def heartbeat_of_box(server: Site) -> float | None:
    alive = last_seen(server.home)["box"].alive
    return alive.started_at if alive else None


def test_every_server_reaches_the_edge_node(cluster: list[Site]) -> None:
    a, box, b = cluster
    for server in (a, b):
        wait_for_tunnel(server, "box")
        assert "sleeper" in server.hw("ps", "--node", "box").good().out
        assert "measured" in server.hw("logs", "sleeper@box").good().out
        pid = box.units()["sleeper"]["pid"]
        server.hw("restart", "sleeper@every").good()
        assert box.units()["sleeper"]["pid"] != pid
        assert all(process.uids().effective for process in ssh_processes(server))
    assert not box.hw("ps").good().err and not box.hw("logs").good().err


def test_a_killed_tunnel_is_reopened(cluster: list[Site]) -> None:
    a, box, _ = cluster
    killed = ssh_processes(box)
    for process in killed:
        process.kill()
    wait_for(lambda: len(set(ssh_processes(box)) - set(killed)) == 2, "new tunnels")
    wait_for_tunnel(a, "box")


def test_a_silent_edge_node_is_reported_and_skipped(cluster: list[Site]) -> None:
    a, box, _ = cluster
    with frozen(box):
        assert "1 edge node unreachable" in a.hw("status").good().out
        skipped = a.hw("restart", "--all", "--node", "every")
        assert skipped.code == Exit.UNMET and "did not receive the request" in skipped.err


def test_an_offline_edge_node_fails_only_commands_that_name_it(cluster: list[Site]) -> None:
    a, box, _ = cluster
    before = heartbeat_of_box(a)
    power_off(box)
    wait_for(lambda: not ssh_processes(a), "the tunnel to close")
    (missing,) = a.hw("status", "--json").good().json["unreachable"]
    assert missing["node"] == "box" and missing["edge"]
    skipped = a.hw("restart", "sleeper@every")
    assert skipped.code == Exit.UNMET and "did not receive the request" in skipped.err
    for command in ("restart", "logs"):
        assert a.hw(command, "sleeper@box").code == Exit.UNREACHABLE
    box.up(PROBE)
    wait_for(lambda: heartbeat_of_box(a) not in (None, before), "the heartbeat")


def test_a_copy_cannot_replace_a_running_edge_node(cluster: list[Site]) -> None:
    a, box, _ = cluster
    with site() as copy:
        shutil.copytree(box.home / "runtime/node", copy.home / "runtime/node")
        copy.up(PROBE)
        wait_for(lambda: "a copy of this home" in (copy.home / "runtime/system/log").read_text(), "the conflict")
        wait_for(lambda: last_seen(a.home)["box"].alive.place.endswith(str(box.home)), "the original's heartbeat")
        assert not ssh_processes(copy)
        wait_for(lambda: "another machine claims to be node box" in a.hw("status").out, "the alert")
        active, waiting = a.hw("node", "choose", "box", "--json").good().json["copies"]
        assert (active["state"], waiting["state"]) == ("active", "waiting") and waiting["id"] in copy.hw("status").out
        assert a.hw("node", "choose", "box", "abcdef").code == Exit.NOT_FOUND
        for chosen, home in ((waiting, copy.home), (active, box.home)):
            a.hw("node", "choose", "box", chosen["id"]).good()
            wait_for(lambda home=home: last_seen(a.home)["box"].alive.place.endswith(str(home)), "the takeover")
            wait_for(lambda: "rejected" in a.hw("node", "choose", "box").out, "the claim of the other one")
        assert "clone:box" not in [item["id"] for item in a.hw("status", "--json").json["conditions"]]


def test_an_edge_node_follows_a_store_move_a_new_address_and_a_lost_server(
    cluster: list[Site], store_address: str
) -> None:
    a, box, b = cluster
    a.hw("store", "move", store_address).good()
    address = f"127.0.0.1:{free_port()}"
    b.hw("node", "address", address).good()
    wait_for(lambda: last_seen(box.home)["b"].member.address == address, "the new address")
    before = wait_for(lambda: heartbeat_of_box(b), "the heartbeat in the new store")
    power_off(a)
    wait_for(lambda: last_seen(box.home)["a"].alive is None, "the edge node to use the other server")
    power_off(box)
    box.up(PROBE)
    wait_for(lambda: heartbeat_of_box(b) not in (None, before), "the heartbeat through a saved address")
    wait_for_tunnel(b, "box")
    assert load(box.home).listen.startswith("127.0.0.1:")


def test_removal_closes_the_tunnel(cluster: list[Site]) -> None:
    _, box, b = cluster
    wait_for_tunnel(b, "box")
    port = host_and_port(Client(b.home).node_addresses()["box"])
    with frozen(box), socket.create_connection(port, 60) as connection:
        b.hw("node", "rm", "box", "--force").good()
        assert connection.recv(1) == b""
        wait_for(lambda: not ssh_processes(b), "sshd to exit")
