"""A home of format 7, its corrected archive and a backup, all written by 0.5.0 (508334bc), open without loss.

The file has `version: 2`. The archive of `meter` has an import (change 1) and a correction (change 2), and was held
before the last record. The latest totals were 950 for `press` and 171 for `oven`; `used` and `share` keep them in their
state. The rule has an acknowledged open episode for `oven`, and an ended one with a note for `press`. `plcs` reads a
device list and is held, so its devices are known only from the snapshot.

`expected.json` has the responses of 0.5.0. Nothing in the home expires: its limit for silences was raised to a century.
"""

import json
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from headworks.client import Client
from headworks.model.digests import config_digest
from headworks.model.specs import PlatformSpec
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.older_homes import HOMES, assert_kept, broker, unpack, use_free_port
from support.stages import values
from support.waiting import wait_for

COMMIT = "508334bc"
EXPECTED = json.loads((HOMES / COMMIT / "expected.json").read_text())


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as unpacked:
        unpack(COMMIT, unpacked)
        yield unpacked


def test_the_home_opens_whole_and_continues(here: Site) -> None:
    check_contents(here)
    check_continuation(here)


def test_the_backup_restores_whole_and_continues(here: Site) -> None:
    shutil.rmtree(here.home)
    here.hw("restore", str(here.root / "backup.tar.gz")).good()
    use_free_port(here.home)
    check_contents(here)
    check_continuation(here)


def check_contents(here: Site) -> None:
    here.hw("up", "-d", folder=here.root).good()
    spec = msgspec.convert(Client(here.home).config()["spec"], PlatformSpec)
    assert config_digest(spec) == spec.digest
    assert here.hw("store", "get", "/user/colour").good().out.strip() == "blue"
    for topic, records in EXPECTED["topics"].items():
        assert_kept(records, values(broker(here), topic))
    for command in EXPECTED["commands"]:
        arguments, released = command["arguments"], command["result"]
        if arguments[0] == "report":
            released = with_coarse_notes(released)
        if arguments != ["alert", "ls"]:  # that needs the running rule
            assert_kept(released, response(here, *arguments))


def with_coarse_notes(report: dict[str, Any]) -> dict[str, Any]:
    """The meters are read once a day, so their increase per day is an estimate. 0.5.0 has the same values, unmarked."""

    def noted(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [row if row["kwh"] is None else row | {"notes": "kwh: readings too far apart"} for row in rows]

    warning = (
        "a counter's readings are too far apart for the periods, shifts or bands in 6 of 8 rows, "
        "so its increase is an estimate"
    )
    return report | {
        "rows": noted(report["rows"]),
        "totals": noted(report["totals"]),
        "warnings": [*report["warnings"], warning],
    }


def check_continuation(here: Site) -> None:
    """The configuration is applied again, because its stored directory does not exist here."""
    here.hw("up", "-d", str(here.folder)).good()
    here.hw("unhold", "archive").good()
    here.hw("start", "archive", "used", "share", "alert-high").good()

    released = next(command["result"] for command in EXPECTED["commands"] if command["arguments"] == ["alert", "ls"])
    wait_for(lambda: [alarm["state"] for alarm in alarms(here)] == ["active"], "the open alarm")
    decisions = ("about", "text", "raised_at", "taken_by", "taken_at", "note", "labels", "episode")
    assert_kept([{name: alarm[name] for name in decisions} for alarm in released["alerts"]], alarms(here))
    assert_kept(released["ended"], response(here, "alert", "ls")["ended"])

    send(here, "press", day=5, kwh=21)  # a reset
    assert added(here, "usage") == [{"kwh": 21, "half": 10.5, "whole": 10}]
    assert added(here, "shares") == [{"kwh": 21, "oven": 171}]

    recovered_at = send(here, "oven", day=6, kwh=175)
    wait_for(lambda: not alarms(here), "the end of the alarm")
    episodes = response(here, "alert", "history", "rule:high:oven", "--since", "2025-01-01")["episodes"]
    assert [(episode["id"], episode["resolved_at"], episode["note"]) for episode in episodes] == [
        (released["alerts"][0]["episode"], recovered_at, "new burner")
    ]

    wait_for(lambda: response(here, "topic", "history", "meter")["rows"] == 11, "the archive to catch up")
    for change in ("2", "1"):
        here.hw("topic", "correct", "meter", "--undo", change, "--yes").good()
    totals = response(here, "query", "select count(*) as records, max(kw) as kw from history.meter")
    assert totals["rows"] == [{"records": 9, "kw": 9000}]


def response(here: Site, *arguments: str) -> Any:
    return here.hw(*arguments, "--json", env={"TZ": "UTC"}).good().json


def alarms(here: Site) -> list[dict[str, Any]]:
    return [alert for alert in Client(here.home).call("GET", "/v1/alerts?all=1")["alerts"] if alert["rule"]]


def added(here: Site, topic: str) -> list[dict[str, Any]]:
    return wait_for(lambda: values(broker(here), topic)[len(EXPECTED["topics"][topic]) :], f"a new record of {topic}")


def send(here: Site, meter: str, *, day: int, kwh: int) -> float:
    """Send a reading below the rule's limits on a day of March 2025, and return its time."""
    at = datetime(2025, 3, day, 12, tzinfo=UTC).timestamp()
    value = json.dumps({"kwh": kwh, "kw": 5, "line": 2}).encode()
    with connect(broker(here)) as client:
        client.producer().append("meter", [Record(meter.encode(), value, (), round(at * 1000))])
    return at
