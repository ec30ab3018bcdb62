"""A cluster of real nodes, each in its own home, connected over the loopback.

The tests share two nodes, `first` and `edge`, and leave them as they were.
"""

import os
import signal
import subprocess
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from headworks.client import Client
from headworks.nodes import invitation
from headworks.nodes.identity import load, save
from support.cli import SLEEPER, Site, site, troubles
from support.ports import free_port
from support.waiting import wait_for


class Nodes(NamedTuple):
    """Two machines."""

    first: Site
    edge: Site


def invite(first: Site) -> str:
    """Return a new join token."""
    return str(first.hw("node", "invite", "--json").good().json["word"])


def join(machine: Site, word: str, name: str) -> None:
    address = f"127.0.0.1:{free_port()}"  # tests run at the same time, and this port must be free after a restart
    machine.hw("node", "join", word, "--node", name, "--address", address, "--label", "site=north").good()


def states(machine: Site) -> dict[str, str]:
    """Return the state of each node, as seen by this node."""
    return {node["name"]: node["state"] for node in Client(machine.home).call("GET", "/v1/nodes")["nodes"]}


@pytest.fixture(scope="module")
def nodes() -> Iterator[Nodes]:
    with site() as first, site() as edge:
        first.up(SLEEPER)
        address = f"127.0.0.1:{free_port()}"
        invitation = first.hw("node", "invite", "--node", "first", "--address", address, "--json").good().json
        assert (invitation["platform"], invitation["node"], invitation["address"]) == ("test", "first", address)
        join(edge, invitation["word"], "edge")
        yield Nodes(first, edge)


def test_each_node_lists_all_nodes(nodes: Nodes) -> None:
    for machine in nodes:
        assert states(machine) == {"first": "up", "edge": "up"}
    table = nodes.edge.hw("node", "ls").good().out.splitlines()
    assert table[1].split()[0] == "edge" and "this node" in table[1] and table[1].endswith("site=north")
    assert "first" in table[2] and " 1" in table[2]  # unit


def test_labels_can_be_changed_on_any_node(nodes: Nodes) -> None:
    changed = nodes.edge.hw("node", "label", "first", "site=", "rack=7", "--json").good().json["nodes"]
    assert [event["labels"] for event in changed] == [{"site": "north"}, {"rack": "7"}]
    wait_for(lambda: "rack=7" in nodes.first.hw("node", "ls").out)
    assert "rack" not in nodes.edge.hw("node", "label", "first", "rack=").good().out
    missing = nodes.edge.hw("node", "label", "edgy", "a=b")
    assert missing.code == 4 and "cannot find node 'edgy'" in missing.err


def test_each_error_is_reported_and_changes_nothing(nodes: Nodes) -> None:
    used = invitation.read(str(nodes.first.hw("node", "invite", "--json").good().json["word"]))
    fresh, nowhere = used._replace(token=bytes(16)), f"127.0.0.1:{free_port()}"
    with site() as other:
        for word, name, text in (
            (used.word[:-5], "new", "cannot read the join token: it is corrupt or incomplete"),
            (fresh.word, "new", "cannot join test: the join token was already used, is more than an hour old"),
            (used.word, "edge", "cannot join test: a node named edge already exists"),
            (used.word, "Edge_2", "cannot use 'Edge_2' as a node name"),
            (
                used._replace(address=nowhere).word,
                "new",
                f"cannot reach node first at {nowhere}: connection refused",
            ),
            (
                used._replace(authority=bytes(16)).word,
                "new",
                f"the server at {used.address} did not issue this join token",
            ),
        ):
            failed = other.hw("node", "join", word, "--node", name)
            assert failed.code and text in failed.err, failed.err
            assert not other.home.exists()
        taken = load(nodes.first.home)
        assert taken is not None
        busy = other.hw("node", "join", used.word, "--node", "new", "--address", taken.address)
        assert f"cannot listen on {taken.address}: address already in use" in busy.err
        assert not other.home.exists() and set(states(nodes.first)) == {"first", "edge"}
    again = nodes.edge.hw("node", "join", used.word, "--node", "new")
    assert again.code == 7 and "this home is already node edge of test" in again.err
    elsewhere = nodes.edge.hw("node", "invite")
    assert elsewhere.code == 2 and "only the first node, first, issues tokens" in elsewhere.err


def test_a_home_of_another_platform_is_left_alone(nodes: Nodes) -> None:
    with site() as other:
        (other.home / "runtime").mkdir(parents=True)
        (other.home / "runtime/platform").write_text("shop\n")
        refused = other.hw("node", "join", invite(nodes.first), "--node", "new")
        assert refused.code == 7 and "this home belongs to platform shop" in refused.err
        assert [path.name for path in (other.home / "runtime").iterdir()] == ["platform"]


def test_a_node_that_dies_is_reported_as_down(nodes: Nodes) -> None:
    for process in ("boot", "system"):
        os.kill(nodes.edge.pid(process), signal.SIGKILL)
    wait_for(lambda: states(nodes.first)["edge"] == "down")
    assert "down since" in nodes.first.hw("node", "ls").out
    nodes.edge.hw("up", "-d").good()
    wait_for(lambda: states(nodes.first)["edge"] == "up")


def test_a_clean_node_shutdown_is_detected_immediately(nodes: Nodes) -> None:
    assert "1 other node keeps running" in nodes.edge.hw("down").good().err
    assert states(nodes.first)["edge"] == "down"
    nodes.edge.hw("up", "-d").good()
    wait_for(lambda: states(nodes.first)["edge"] == "up")


def test_an_unavailable_first_node_is_reported_and_reconnected(nodes: Nodes) -> None:
    assert "1 other node keeps running on its own until" in nodes.first.hw("down").good().err
    wait_for(lambda: states(nodes.edge) == {"first": "down", "edge": "up"})
    result = nodes.edge.hw("node", "ls").good()
    assert "the cluster store" in result.err
    assert troubles(nodes.edge, "nodes") and "the cluster store" in troubles(nodes.edge, "nodes")[0]
    nodes.first.hw("up", "-d").good()
    wait_for(lambda: set(states(nodes.edge).values()) == {"up"} == set(states(nodes.first).values()))


def test_nodes_reconnect_after_their_addresses_change(nodes: Nodes) -> None:
    """The addresses of both nodes change, as after new DHCP leases."""
    before = load(nodes.edge.home)
    assert before is not None
    nodes.edge.hw("down").good()
    gone = f"192.0.2.1:{before.address.rpartition(':')[2]}"  # no machine has this one; nothing is sent there
    save(nodes.edge.home, before._replace(address=gone, follows=True, first_address=f"127.0.0.1:{free_port()}"))
    nodes.edge.hw("up", "-d").good()
    wait_for(lambda: set(states(nodes.edge).values()) == {"up"} == set(states(nodes.first).values()))
    assert load(nodes.edge.home) == before._replace(follows=True)


def test_a_cloned_home_leaves_without_removing_its_original(nodes: Nodes) -> None:
    with site() as copy:
        subprocess.run(["cp", "-a", nodes.edge.home / "runtime/node", copy.root / "node"], check=True)
        (copy.home / "runtime").mkdir(parents=True)
        (copy.root / "node").rename(copy.home / "runtime/node")
        copy.hw("up", "-d").good()
        copy.hw("node", "rm", "edge").good()
        assert states(copy) == {}
        wait_for(lambda: states(nodes.first) == {"first": "up", "edge": "up"} == states(nodes.edge), "both nodes")


def test_a_removed_node_is_refused_and_can_join_again(nodes: Nodes) -> None:
    kept = nodes.first.hw("node", "rm", "first")
    assert kept.code == 2 and "it is the first node, which holds the cluster store" in kept.err
    nodes.first.hw("node", "rm", "edge").good()
    assert states(nodes.first) == {"first": "up"}
    wait_for(lambda: "was removed from test" in nodes.edge.hw("node", "ls").good().err)
    assert "this node was removed from test" in nodes.edge.hw("status").out
    invited = invitation.read(invite(nodes.first))
    other_card = f"127.0.0.1:{free_port()} {invited.address}"  # a machine with two names both of its addresses
    join(nodes.edge, invited._replace(address=other_card).word, "edge")
    assert states(nodes.first) == {"first": "up", "edge": "up"} == states(nodes.edge)


def test_a_node_can_leave(nodes: Nodes) -> None:
    nodes.edge.hw("node", "rm", "edge").good()
    assert states(nodes.first) == {"first": "up"} and states(nodes.edge) == {}
    assert "has a single node" in nodes.edge.hw("node", "ls").good().err
    join(nodes.edge, invite(nodes.first), "edge")
    assert states(nodes.first) == {"first": "up", "edge": "up"}


def test_another_node_replaces_a_lost_first_node(nodes: Nodes) -> None:
    """Must run last in this file, because it changes the shared platform."""
    nodes.edge.up(SLEEPER)
    nodes.first.hw("down").good()
    wait_for(lambda: states(nodes.edge) == {"first": "down", "edge": "up"})
    asked = nodes.edge.hw("node", "invite")
    assert "only the first node, first, issues tokens" in asked.err and "`hw node rm edge --force`" in asked.err
    before = nodes.edge.units()["sleeper"]["pid"]
    nodes.edge.hw("node", "rm", "edge", "--force").good()
    address = f"127.0.0.1:{free_port()}"
    invitation = nodes.edge.hw("node", "invite", "--node", "edge", "--address", address, "--json").good().json
    assert (invitation["node"], invitation["address"]) == ("edge", address)
    assert nodes.edge.units()["sleeper"]["pid"] == before
