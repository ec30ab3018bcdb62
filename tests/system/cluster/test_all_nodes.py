"""Commands that show and change units of all nodes: three real nodes, each in a home of its own, on the loopback."""

import os
import re
import signal
import time
from collections.abc import Iterator
from subprocess import PIPE

import pytest

from headworks.client import Client
from support.cli import HW, Done, Site
from support.nodes import frozen, joined
from support.processes import started
from support.terminal import Terminal
from support.waiting import TIMEOUT_S, wait_for

NAMES = ("main", "edge-1", "edge-2")
UNITS = """
services:
  api:
    command: [sh, -c, "echo hello from {0}, $API_TOKEN; exec sleep 86400"]
    env: {{API_TOKEN: word-of-{0}}}
    ready: spawned
    labels: {{site: {0}}}
  only-{0}: {{command: [sleep, "86400"], ready: spawned}}
tasks:
  greet: {{command: [sh, -c, "echo hi from {0}"], trigger: {{cron: 0 9 * * *}}}}
  fails: {{command: [sh, -c, "exit 3"]}}
"""
Nodes = dict[str, Site]
AWAY = re.compile("cannot reach node edge-2 at .*: the connection timed out|cannot contact edge-2: the node is down")


@pytest.fixture(scope="module")
def nodes() -> Iterator[Nodes]:
    with joined(NAMES, UNITS) as cluster:
        yield cluster


def listed(done: Done) -> list[str]:
    """The names in a table."""
    return [line.split()[0] for line in done.good().out.splitlines()[1:]]


def test_every_node_lists_the_units_of_all_nodes(nodes: Nodes) -> None:
    on_each = [f"{name}{node}" for name in ("api", "fails", "greet") for node in ("", "@edge-2", "@main")]
    assert listed(nodes["edge-1"].hw("ps")) == [*on_each, "only-edge-1", "only-edge-2@edge-2", "only-main@main"]
    own = ["api@edge-2", "fails@edge-2", "greet@edge-2", "only-edge-2@edge-2"]
    assert listed(nodes["main"].hw("ps", "--node", "edge-2")) == own
    assert "next in" in nodes["main"].hw("ps", "greet@edge-2").out


def test_names_select_local_units_and_their_namesakes_on_other_nodes(nodes: Nodes) -> None:
    for words, names in {
        "api": ["api", "api@edge-1", "api@edge-2"],
        "ap": ["api", "api@edge-1", "api@edge-2"],
        "only": ["only-main"],  # the only local match
        "only-edge-1": ["only-edge-1@edge-1"],
        "api@edge-1 api@main": ["api", "api@edge-1"],
        "-l site=edge-2": ["api@edge-2"],
    }.items():
        assert listed(nodes["main"].hw("ps", *words.split())) == names, words
    missing = nodes["main"].hw("ps", "--node", "edge-9")
    assert missing.code == 4 and "cannot find node 'edge-9'" in missing.err


def test_responses_include_the_node_of_each_unit(nodes: Nodes) -> None:
    answer = nodes["main"].hw("ps", "--json", "api").good().json
    assert (answer["node"], answer["unreachable"]) == ("main", [])
    assert [(unit["node"], unit["run"]) for unit in answer["units"]] == [
        ("main", "main/api#1"), ("edge-1", "main/api#1@edge-1"), ("edge-2", "main/api#1@edge-2"),
    ]  # fmt: skip
    page = Client(nodes["main"].home, node="every").call("GET", "/v1/units", sort="-name", offset=1, limit=2)
    assert [(unit["name"], page["count"]) for unit in page["units"]] == [("only-edge-2", 12), ("only-edge-1", 12)]


def test_units_of_other_nodes_are_explained(nodes: Nodes) -> None:
    here = nodes["main"]
    assert here.hw("why", "api@edge-1").good().out.startswith("api@edge-1: ready")
    assert here.hw("why", "only-edge-1").good().out.startswith("only-edge-1@edge-1: ready")
    assert "echo hello from edge-2" in here.hw("status", "api@edge-2").good().out
    instances = here.hw("status", "api", "--json").good().json["instances"]
    assert [(item["unit"]["node"], item["run"]["id"]) for item in instances] == [
        ("main", "main/api#1"), ("edge-1", "main/api#1@edge-1"), ("edge-2", "main/api#1@edge-2"),
    ]  # fmt: skip
    firings = here.hw("next", "--json").good().json["firings"]
    assert [(item["unit"], item["node"]) for item in firings[:3]] == [
        ("main/greet", "main"), ("main/greet@edge-1", "edge-1"), ("main/greet@edge-2", "edge-2"),
    ]  # fmt: skip


def test_output_of_all_nodes_is_merged_without_their_secrets(nodes: Nodes) -> None:
    answer = nodes["main"].hw("logs", "api", "--json").good().json
    texts = {line["run"]: line["text"] for line in answer["lines"]}
    assert [line["at"] for line in answer["lines"]] == sorted(line["at"] for line in answer["lines"])
    assert texts == {
        "main/api#1": "hello from main, word-of-main",
        "main/api#1@edge-1": "hello from edge-1, ‹redacted›",
        "main/api#1@edge-2": "hello from edge-2, ‹redacted›",
    }
    for words, out in {
        "logs api -g word-of": "api        | hello from main, word-of-main\n",  # no search tells others
        "logs api#1@edge-1": "api@edge-1 | hello from edge-1, ‹redacted›\n",
        "logs api#1": "api | hello from main, word-of-main\n",
        "run greet@edge-2": "hi from edge-2\n",
    }.items():
        assert nodes["main"].hw(*words.split()).good().out == out, words
    for words in ("status api@edge-1 --json", "why api@edge-1 --json", "ps --json"):
        assert "word-of-edge" not in nodes["main"].hw(*words.split()).good().out
    assert "word-of-edge-1" in nodes["edge-1"].hw("logs", "api").good().out


def test_the_status_covers_all_nodes(nodes: Nodes) -> None:
    here = nodes["main"]
    assert here.hw("run", "fails@edge-1").code == 1
    status = here.hw("status")
    assert status.code == 3 and "on 3 nodes: main 4, edge-1 4, edge-2 4" in status.out
    assert "✗ fails@edge-1 failed: exited with status 3" in status.out and "hw why fails@edge-1" in status.out
    wait_for(lambda: "fails" in nodes["edge-1"].hw("health", "units").out, "a new report: each lasts for a second")
    health = here.hw("health", "--json")
    groups = {part["id"]: (part["node"], part["state"]) for part in health.json["parts"]}
    assert health.code == 3 and groups["units"] == ("main", "ok")
    assert groups["units@edge-1"][0] == "edge-1" and groups["units@edge-1"][1] != "ok"
    view = Terminal(here, "top")
    view.until_shown("api@edge-2", "hello from edge-2")
    view.type("q")
    assert view.ended() in (0, 130)


def test_requests_reach_the_named_node(nodes: Nodes) -> None:
    here, edge = nodes["main"], nodes["edge-1"]
    done = here.hw("restart", "api@edge-1", "only-edge-2@edge-2", "--json").good().json
    assert (done["status"], done["targets"]) == ("done", ["main/api@edge-1", "main/only-edge-2@edge-2"])
    assert edge.until("api", "ready")["run"] == "main/api#2" and here.units()["api"]["run"] == "main/api#1"
    (event,) = edge.hw("events", "api", "--node", "edge-1", "--kind", "RunStarted", "-n", "1", "--json").json["events"]
    assert event["text"].endswith(f"restart requested by {done['by']}") and done["by"].endswith("@main")
    assert here.hw("requests", done["id"], "--json").good().json["requests"][0]["result"] == done["result"]
    assert "main/api@edge-1 is stopped" in here.hw("stop", "api", "--node", "edge-1").good().out
    here.hw("start", "api@edge-1").good()
    assert here.units()["api"]["run"] == "main/api#1"


def test_names_without_a_node_change_nothing_elsewhere(nodes: Nodes) -> None:
    here, edge = nodes["main"], nodes["edge-1"]
    refused = here.hw("stop", "only-edge-1")
    assert refused.code == 4 and "matches on other nodes: only-edge-1@edge-1" in refused.err
    assert here.hw("restart", "--all", "--json").good().json["targets"] == ["main/api", "main/only-main"]
    done = here.hw("restart", "only-main", "only-edge-1@edge-1", "nope@edge-2")
    assert done.code == 4 and "(on edge-2)" in done.err and "nothing was changed on any node" in done.err
    assert edge.units()["only-edge-1"]["run"] == "main/only-edge-1#1"
    everywhere = here.hw("restart", "--all", "--node", "every", "--json").good().json
    assert len(everywhere["targets"]) == 6 and edge.until("only-edge-1", "ready")["run"] == "main/only-edge-1#2"


def test_a_hung_node_is_reported_and_the_others_are_shown(nodes: Nodes) -> None:
    run = nodes["main"].units()["api"]["run"]
    with frozen(nodes["edge-2"]):
        refused = nodes["main"].hw("restart", "api@every")
        assert refused.code == 69 and "nothing was changed on any node" in refused.err
        assert nodes["main"].units()["api"]["run"] == run
        began = time.monotonic()
        shown = nodes["main"].hw("ps", "api")
        took_s = time.monotonic() - began
        assert listed(shown) == ["api", "api@edge-1"]
        assert AWAY.search(shown.err)
        alone = nodes["main"].hw("ps", "--node", "edge-2")
        assert alone.code == 69 and AWAY.search(alone.err)
    assert took_s < TIMEOUT_S / 2, "it does not wait for the frozen node"
    wait_for(lambda: listed(nodes["main"].hw("ps", "api")) == ["api", "api@edge-1", "api@edge-2"])


def test_following_survives_the_death_of_a_node(nodes: Nodes) -> None:
    here, edge = nodes["main"], nodes["edge-1"]
    events = [HW, "events", "-f", "api", "-n", "1", "--kind", "RunStarted"]
    with started(events, env=here.environment(), stdout=PIPE, text=True) as following:
        assert following.stdout is not None and "RunStarted" in following.stdout.readline()  # the last one from before
        here.hw("restart", "api@edge-1").good()
        assert "RunStarted  api#" in (line := following.stdout.readline()) and "@edge-1 started" in line
    run = edge.units()["api"]["run"]
    wait_for(
        lambda: "hello from" in edge.hw("logs", f"{run}@edge-1").out,
        "the line of this run, which must not count as new",
    )
    command = [HW, "logs", "-f", "api", "--tail", "1"]
    with started(command, env=here.environment(), stdout=PIPE, stderr=PIPE, text=True) as following:
        assert following.stdout is not None and following.stderr is not None
        assert "hello from" in following.stdout.readline()  # the last one from before
        here.hw("restart", "api@edge-1").good()
        assert following.stdout.readline() == "api@edge-1 | hello from edge-1, ‹redacted›\n"
        os.kill(edge.pid("system"), signal.SIGKILL)
        assert "its logs will resume when it is reachable" in following.stderr.readline()
        wait_for(lambda: here.hw("restart", "api@edge-1", "api").code == 0)
        assert {following.stdout.readline().split()[0] for _ in range(2)} == {"api", "api@edge-1"}
        following.terminate()
        assert following.stdout.read() == ""
