"""A home of format 6, its Parquet archives and a backup, all written by 0.4.0 (c3be34bd), open without loss.

The stage `used` has turned the readings of two meters into increases; the last ones were 990 for `press` and 171 for
`oven`. `archive` has merged two days, and was held before the last two records. The earlier ones are only in its files.
Both meters have an open alarm: one is acknowledged and one silenced. `plcs` reads a device list, and is held.

`expected.json` has the responses of 0.4.0. Nothing in the home expires: its limit for silences was raised to a century.
"""

import json
import re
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
from support.console import Console
from support.modbus import modbus_server
from support.older_homes import HOMES, assert_kept, broker, unpack, use_free_port
from support.platform import Platform
from support.ports import free_port
from support.stages import values
from support.waiting import wait_for

COMMIT = "c3be34bd"
EXPECTED = json.loads((HOMES / COMMIT / "expected.json").read_text())


@pytest.fixture
def here() -> Iterator[Site]:
    with site() as unpacked:
        unpack(COMMIT, unpacked)
        yield unpacked


def test_the_home_opens_whole_and_continues(here: Site) -> None:
    start_stored_configuration(here)
    check_grants(here)
    check_queries(here, EXPECTED["queries"])
    check_continuation(here)


def test_the_backup_restores_whole_and_continues(here: Site) -> None:
    shutil.rmtree(here.home)
    here.hw("restore", str(here.root / "backup.tar.gz")).good()
    use_free_port(here.home)
    start_stored_configuration(here)
    assert all(grant["suspended"] for grant in here.hw("access", "ls", "--json").good().json["grants"])
    here.hw("access", "resume").good()
    check_grants(here)
    check_queries(here, [query for query in EXPECTED["queries"] if query["arguments"][0].startswith("select *")])
    check_continuation(here)


def start_stored_configuration(here: Site) -> None:
    here.hw("up", "-d", folder=here.root).good()
    spec = msgspec.convert(Client(here.home).config()["spec"], PlatformSpec)
    assert config_digest(spec) == spec.digest
    assert here.hw("store", "get", "/user/colour").good().out.strip() == "blue"
    assert values(broker(here), "volts") == EXPECTED["volts"]
    assert_kept(EXPECTED["silences"], here.hw("alert", "silences", "--json").good().json["silences"])


def check_grants(here: Site) -> None:
    assert_kept(EXPECTED["grants"], here.hw("access", "ls", "--json").good().json["grants"])
    console = Console(Platform(here.home))
    statuses = {
        name: console.call("GET", "/api/v1/units", authorization=f"Bearer {token}").status
        for name, token in EXPECTED["tokens"].items()
    }
    assert statuses == {"wallboard": 200, "gone": 401}


def check_queries(here: Site, queries: list[dict[str, Any]]) -> None:
    for query in queries:
        result = here.hw("query", *query["arguments"], "--json", env={"TZ": "UTC"}).good().json
        assert_kept(query["result"], result)


def check_continuation(here: Site) -> None:
    """The configuration is applied again, because its stored directory and port do not exist here.

    The file gets the upgrade steps for `version: 1`.
    """
    port = free_port()
    file = here.folder / "platform.yaml"
    upgraded = file.read_text().replace("version: 1\n", "").replace(" / ", " // ")
    file.write_text(re.sub(r"plc_port: \d+", f"plc_port: {port}", upgraded))
    with modbus_server(port):
        here.hw("up", "-d", str(here.folder)).good()
        here.hw("unhold", "plcs", "archive").good()
        here.hw("start", "plcs", "archive", "used", "alert-high").good()
        polls = wait_for(lambda: good_polls(here)[len(EXPECTED["volts"]) :], "the next poll")
        assert polls[0] in EXPECTED["volts"]
        here.hw("stop", "plcs").good()

    wait_for(lambda: [alarm["state"] for alarm in alarms(here)] == ["active"] * 2, "the alarms")
    decisions = ("about", "text", "severity", "raised_at", "taken_by", "taken_at", "note", "silence")
    assert_kept([{name: alarm[name] for name in decisions} for alarm in EXPECTED["alerts"]], alarms(here))

    send(here, ("press", 2, 915), ("press", 4, 20), ("oven", 4, 175))  # a late reading, a rollover and an increase
    wait_for(lambda: len(values(broker(here), "usage")) >= 4, "the next increases")
    increases = [(record["kwh"], record["half"]) for record in values(broker(here), "usage")]
    assert increases == [(69, 495), (61, 85), (30, 10), (4, 87)]
    wait_for(lambda: [alarm["key"] for alarm in alarms(here)] == ["press"], "the end of one alarm")

    def totals() -> list[dict[str, Any]]:
        sql = "select count(*) as records, sum(kwh) as kwh from archive"
        return [row for row in here.hw("query", sql, "--json").good().json["rows"] if row["records"] >= 11]

    assert wait_for(totals, "the archive to catch up") == [{"records": 11, "kwh": (20 + 1000 - 900) + (175 - 100)}]


def good_polls(here: Site) -> list[dict[str, Any]]:
    return [poll for poll in values(broker(here), "volts") if poll["quality"] == "good"]


def alarms(here: Site) -> list[dict[str, Any]]:
    return [alert for alert in Client(here.home).call("GET", "/v1/alerts?all=1")["alerts"] if alert["rule"]]


def send(here: Site, *readings: tuple[str, int, int]) -> None:
    """Each reading has a meter, a day of March 2025 and a value."""
    records = []
    for meter, day, kwh in readings:
        time_ms = round(datetime(2025, 3, day, 12, tzinfo=UTC).timestamp() * 1000)
        records.append(Record(meter.encode(), json.dumps({"kwh": kwh, "site": "Köln"}).encode(), (), time_ms))
    with connect(broker(here)) as client:
        client.producer().append("meter", records)
