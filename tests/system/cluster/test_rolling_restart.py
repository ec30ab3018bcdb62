"""`hw restart` of a service on several nodes restarts one node at a time."""

import os
import signal
from collections.abc import Iterator
from itertools import pairwise

import pytest

from headworks.client import Client
from headworks.errors import Refused
from support.cli import Site
from support.nodes import joined
from support.waiting import wait_for

UNITS = """
services:
  web: {{command: [sh, -c, "test -e broken && exit 1; exec sleep 86400"], ready: {{alive: 1s}}}}
"""


@pytest.fixture(scope="module")
def nodes() -> Iterator[dict[str, Site]]:
    with joined(("main", "a", "b"), UNITS) as sites:
        yield sites


def runs(nodes: dict[str, Site]) -> dict[str, str]:
    return {name: machine.until("web", "ready")["run"] for name, machine in nodes.items()}


def last_event_at(machine: Site, node: str, kind: str) -> float:
    events = machine.hw("events", "web", "--node", node, "--kind", kind, "-n", "1", "--json").good().json["events"]
    return float(events[-1]["at"])


def test_each_node_waits_for_the_previous_one_even_if_the_coordinator_crashes(nodes: dict[str, Site]) -> None:
    before = runs(nodes)
    request = nodes["main"].hw("restart", "web@every", "--detach", "--json").good().json
    os.kill(nodes["main"].pid("system"), signal.SIGKILL)
    wait_for(lambda: Client(nodes["a"].home).request(request["id"], wait_s=1)["status"] == "done", "the restart")
    assert not runs(nodes).items() & before.items()
    for earlier, later in pairwise(("a", "b", "main")):
        ready_at = last_event_at(nodes[earlier], earlier, "RunStarted") + 1
        assert last_event_at(nodes[later], later, "RunStopped") > ready_at


def test_a_failure_cancels_the_restart_on_the_remaining_nodes(nodes: dict[str, Site]) -> None:
    remaining = {name: nodes[name] for name in ("b", "main")}
    before = runs(remaining)
    (nodes["a"].folder / "broken").touch()
    failed = nodes["main"].hw("restart", "web@every", "--json")
    assert failed.code == 1
    assert "main/web@b was not restarted because the restart of main/web@a did not succeed" in failed.json["result"]
    assert runs(remaining) == before


def test_a_held_instance_does_not_block_the_others(nodes: dict[str, Site]) -> None:
    nodes["a"].hw("hold", "web").good()
    before = nodes["main"].units()["web"]["run"]
    client = Client(nodes["main"].home)
    client.call("POST", "/v1/requests", {"verb": "restart", "targets": ["web@a", "web@main"]})
    wait_for(lambda: nodes["main"].until("web", "ready")["run"] != before, "the restart")


@pytest.mark.parametrize("order", ["a", ["main"], ["unknown"], [{}]])
def test_a_request_can_wait_only_for_other_nodes(nodes: dict[str, Site], order: object) -> None:
    body = {"verb": "restart", "targets": ["web"], "args": {"after_nodes": order}}
    with pytest.raises(Refused, match="a list of other nodes"):
        Client(nodes["main"].home).call("POST", "/v1/requests", body)
