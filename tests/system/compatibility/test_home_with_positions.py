"""A home of format 8, its Redis data and a backup, all written by 0.6.0 (9fc39e59), open without loss.

The file has `version: 2`. The notebook has edited and deleted notes and views. `ovens` has collected in two spans, and
its lists were saved as Windows-1252 without an `encoding`. The merged archive of `meter` has an import (change 1), a
correction (change 2) and a renamed key (change 3). The alarm of `kiln` is open, and that of `press` has ended.

`ovens` is held, and so are four stages with unread input:

* `logger` has read four rows of two files. One more row follows, and then an unfinished line.
* `from-redis` has read three of the five entries of the stream `orders`.
* `to-redis` and `archive` have written all records of `meter` but the last. The position of `to-redis` is in Redis.

`expected.json` has the responses of 0.6.0. Nothing in the home expires.
"""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from headworks.client import Client
from headworks.connector_api.lists import device_lists
from headworks.model.digests import config_digest
from headworks.model.specs import PlatformSpec
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.console import Console
from support.older_homes import (
    HOMES,
    assert_kept,
    assert_responses_kept,
    broker,
    response,
    restore_backup,
    stored_units,
    unpack,
)
from support.platform import Platform
from support.redis import Server, redis_server
from support.stages import values
from support.waiting import wait_for

COMMIT = "9fc39e59"
EXPECTED = json.loads((HOMES / COMMIT / "expected.json").read_text())


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as unpacked:
        unpack(COMMIT, unpacked)
        yield unpacked


def test_the_home_opens_whole_and_continues(here: Site) -> None:
    here.hw("up", "-d", folder=here.root).good()
    check_contents(here)
    check_continuation(here)


def test_the_backup_restores_whole_and_continues(here: Site) -> None:
    restore_backup(here)
    here.hw("up", "-d", folder=here.root).good()
    here.hw("access", "resume").good()
    check_contents(here)
    check_continuation(here)


def check_contents(here: Site) -> None:
    spec = msgspec.convert(Client(here.home).config()["spec"], PlatformSpec)
    assert config_digest(spec) == spec.digest
    assert_responses_kept(here, EXPECTED)
    assert here.hw("store", "get", "/user/colour").good().out.strip() == "blue"
    assert here.hw("logs", "inventory", "--raw").good().out == "counted\n"

    ovens = stored_units(here)["main/ovens"]["stage"]
    devices = [(row["name"], row["hall"], row["rating"]) for row in device_lists.unpack(ovens["devices"])]
    assert devices == [("oven-1", "Süd", "250 °C"), ("oven-2", "Nord", "300 °C")]
    assert [(row["name"], row["unit"]) for row in device_lists.unpack(ovens["tags"])] == [("celsius", "°C")]

    console = Console(Platform(here.home))
    statuses = {
        name: console.call("GET", "/api/v1/views", authorization=f"Bearer {token}").status
        for name, token in EXPECTED["tokens"].items()
    }
    assert statuses == {"wallboard": 200, "gone": 401}


def check_continuation(here: Site) -> None:
    check_files(here)
    with redis_server("--dir", str(here.root / "redis")) as redis:
        apply_again(here, redis)
        check_redis(here, redis)
        check_state_and_alarms(here)
        check_archive(here)
        # Unpacking gave the logs other inodes, which `logger` reports. No other stage suspects a loss or a repetition.
        alerts = [alert["about"] for alert in response(here, "alert", "ls")["alerts"]]
        assert [about for about in alerts if "stage" in about and "main/logger" not in about] == []


def check_files(here: Site) -> None:
    here.hw("unhold", "logger").good()
    wait_for(lambda: added(here, "tank"), "the unread row")
    with (here.home / "volumes/main/logger/tank-2025-03-02.csv").open("a") as log:
        log.write(".5\n")
    wait_for(lambda: added(here, "tank")[-1]["litres"] == 15.5, "the finished line")
    assert [row["litres"] for row in added(here, "tank")] == [14.5, 15.5]


def apply_again(here: Site, redis: Server) -> None:
    """The stored port of Redis and the rule's directory do not exist here."""
    file = here.folder / "platform.yaml"
    text = re.sub(r"redis_port: \d+", f"redis_port: {redis.port}", file.read_text())
    file.write_text(re.sub(r"csv:\w+\.csv", r"\g<0>?encoding=windows-1252", text))
    here.hw("up", "-d", str(here.folder)).good()
    here.hw("unhold", "from-redis", "to-redis", "archive").good()
    here.hw("start", "alert-high").good()


def check_redis(here: Site, redis: Server) -> None:
    """The stages authenticate with a stored secret. A source identifies Redis by its address, which has changed."""
    here.hw("stage", "replay", "from-redis", "--from", "stored", "--yes").good()
    redis.run("xadd", "orders", "*", "order", "6")
    wait_for(lambda: {"order": 6} in added(here, "orders"), "the new entry")
    assert added(here, "orders") == [{"order": 4}, {"order": 5}, {"order": 6}]

    wait_for(lambda: redis.entries("meter")[-1]["kwh"] == "960", "the unwritten record")
    assert redis.entries("meter")[:-1] == EXPECTED["streams"]["meter"]


def check_state_and_alarms(here: Site) -> None:
    released = EXPECTED["alerts"]
    wait_for(lambda: [alarm["state"] for alarm in alarms(here)] == ["active"], "the open alarm")
    decisions = ("about", "text", "raised_at", "taken_by", "taken_at", "note", "labels", "episode")
    assert_kept([{name: alarm[name] for name in decisions} for alarm in released["alerts"]], alarms(here))
    assert_kept(released["ended"], response(here, "alert", "ls")["ended"])

    recovered_at = datetime(2025, 3, 6, 12, tzinfo=UTC).timestamp()
    reading = json.dumps({"kwh": 175, "kw": 5, "line": 2}).encode()
    with connect(broker(here)) as client:
        client.producer().append("meter", [Record(b"kiln", reading, (), round(recovered_at * 1000))])
    assert wait_for(lambda: added(here, "usage"), "the next increase") == [{"kwh": 175 - 171, "half": 87.5}]
    wait_for(lambda: not alarms(here), "the end of the alarm")
    episodes = response(here, "alert", "history", "rule:high:kiln", "--since", "2025-01-01")["episodes"]
    assert [(episode["id"], episode["resolved_at"]) for episode in episodes] == [
        (released["alerts"][0]["episode"], recovered_at)
    ]


def check_archive(here: Site) -> None:
    wait_for(lambda: response(here, "topic", "history", "meter")["rows"] == 13, "the archive to catch up")
    for change in ("3", "2"):
        here.hw("topic", "correct", "meter", "--undo", change, "--yes").good()
    sql = "select key, count(*) as records, max(kw) as kw from history.meter group by key order by key"
    assert response(here, "query", sql)["rows"] == [
        {"key": "kiln", "records": 4, "kw": 60},
        {"key": "old-press", "records": 4, "kw": None},
        {"key": "press", "records": 5, "kw": 9000},
    ]


def alarms(here: Site) -> list[dict[str, Any]]:
    return [alert for alert in Client(here.home).call("GET", "/v1/alerts?all=1")["alerts"] if alert["rule"]]


def added(here: Site, topic: str) -> list[dict[str, Any]]:
    return values(broker(here), topic)[len(EXPECTED["topics"][topic]) :]
