"""Homes written by older commits open without loss. `docs/reference/compatibility.md` lists the versions.

Each directory of `support/homes` is named after its commit. It holds a home as `hw down` left it, and what that
commit's commands reported: output, requests, events, records in every compression, positions, entries, values, states.
"""

import json
import time
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from headworks.client import Client
from headworks.model.digests import config_digest
from headworks.model.specs import PlatformSpec
from support.cli import Site, site
from support.older_homes import HOMES, unpack
from support.waiting import wait_for


@pytest.fixture(scope="module", params=["423e72b"])
def opened(request: pytest.FixtureRequest) -> Iterator[tuple[Site, dict[str, Any]]]:
    """The older home, started by the current code, and its recorded earlier state."""
    folder = HOMES / request.param
    with site() as here:
        unpack(request.param, here)
        here.hw("up", "-d").good()
        yield here, json.loads((folder / "expected.json").read_text())


def test_units_keep_their_states(opened: tuple[Site, dict[str, Any]]) -> None:
    here, before = opened
    names = {name for name, (state, _) in before["ps"].items() if state == "ready"}
    assert names == {"web.1", "web.2", "talker"}
    for name in names:
        here.until(name, "ready")
    state = {name: unit["found"] for name, unit in here.units().items()}
    assert state["held"] == state["stopped"] == "inactive"
    assert "paused" in here.hw("why", "nightly").good().out


def test_an_older_configuration_does_not_count_as_changed(opened: tuple[Site, dict[str, Any]]) -> None:
    """`hw plan` and `hw doctor` compare digests. Fields that are new since then must not change them."""
    spec = msgspec.convert(Client(opened[0].home).config()["spec"], PlatformSpec)
    assert config_digest(spec) == spec.digest


def test_history_output_and_entries_are_preserved(opened: tuple[Site, dict[str, Any]]) -> None:
    here, before = opened
    events = here.hw("events", "-n", "1000", "--json").json["events"]
    assert [[item["seq"], item["kind"], item["about"], item["text"]] for item in events][
        : len(before["events"])
    ] == before["events"]
    requests = here.hw("requests", "-a", "--json").json["requests"]
    assert [[item["id"], item["verb"], item["status"]] for item in requests][: len(before["requests"])] == before[
        "requests"
    ]
    wait_for(lambda: set(before["logs"]) <= set(here.hw("logs", "--raw").out.splitlines()), "the older output")
    assert here.hw("store", "get", "/user/recipes/bread").good().out == before["store"]
    values = {item["name"]: item["value"] for item in here.hw("values", "ls", "--json").json["values"]}
    assert values == before["values"]


def test_topics_keep_their_records_and_readers_their_offsets(opened: tuple[Site, dict[str, Any]]) -> None:
    here, before = opened
    assert sorted(here.hw("topic", "tail", "orders", "-n", "1000", "--raw").good().out.splitlines()) == before["orders"]
    assert here.hw("topic", "tail", "recipes", "--raw").good().out == before["recipes"]
    (lag,) = here.hw("topic", "lag", "billing", "--json").json["partitions"]
    assert [lag["group"], lag["partition"], lag["offset"], lag["lag"]] == before["lag"][0]
    assert here.hw("topic", "produce", "recipes", "[]").code == 2, "its schema is kept, too"


def test_shared_data_reports_and_sessions_are_preserved(opened: tuple[Site, dict[str, Any]]) -> None:
    here = opened[0]
    client = Client(here.home)
    record = client.call("GET", "/v1/shared/main/menu")["records"][0]
    assert (record["id"], record["sent_by"], record["data"]) == (1, "main/talker", '{"name": "Stout"}')
    reports = client.call("GET", "/v1/reports/talker")["reports"]
    assert [item["kind"] for item in reports if item["run"] == "main/talker#1"] == ["spawn", "own", "exit"]
    (session,) = client.call("GET", "/v1/sessions?all=1")["sessions"]
    assert (session["id"], session["by"]) == ("a186f1", "root")
    requests = here.hw("requests", "--sessions", "-a", "--json").good().json["requests"]
    assert {item["id"]: item["result"] for item in requests}["a186f1-2"] == "south"


def test_schedules_resume_where_they_stopped(opened: tuple[Site, dict[str, Any]]) -> None:
    """`often` runs every hour: the first hour that the older version has not covered is the first one on record."""
    here, covered_until = opened[0], 1798064261.92

    def firsts() -> list[float]:
        events = here.hw("events", "often", "-n", "1000", "--json").json["events"]
        return [event["data"]["first"] for event in events if event["kind"] in ("ScheduleFired", "ScheduleSkipped")]

    due_at = (covered_until // 3600 + 1) * 3600
    if time.time() > due_at:
        assert min(wait_for(firsts, "the missed hours")) == due_at
    else:  # this clock is behind the one that wrote the home
        assert firsts() == []
