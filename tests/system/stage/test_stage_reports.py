"""The status and metrics of a running stage, and the output of `hw stage try`."""

import re
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.ports import free_port
from support.waiting import wait_for

PLATFORM = """
stages:
  orders: {{from: "sqlite:shop.db?table=sales&by=id", to: orders}}
  copy:
    from: orders
    command: [sh, pass.sh]
    env: {{WORD: Ann}}
    to: ["sqlite:copy.db?table=t", "postgresql://writer:${{secret:db}}@127.0.0.1:{port}/plant?table=t"]
"""
COUNTING = """
topics:
  raw: {partitions: 1}
stages:
  count: {from: raw, sql: "select count(*) as n from records", window: 1h, to: counts}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """A platform without declared topics, whose PostgreSQL is unavailable."""
    with site(in_process=True) as test_site:
        with closing(sqlite3.connect(test_site.folder / "shop.db")) as shop:
            shop.executescript(
                "create table sales (id integer, who text); insert into sales values (1, 'Ann'), (2, 'Li')"
            )
        (test_site.folder / "pass.sh").write_text('grep "$WORD" || true')
        (test_site.home / "secrets").mkdir(parents=True)
        (test_site.home / "secrets/db").touch(0o600)
        (test_site.home / "secrets/db").write_text("hunter2@/?%\n")
        test_site.up(PLATFORM.format(port=free_port()))
        delivered = 'delivered_records_total{instance="main/copy",target="sqlite:copy.db?table=t"} 2'
        wait_for(lambda: delivered in test_site.hw("metrics").out, "the records, before a command starts the broker")
        yield test_site


def metrics_of(text: str, stage: str, target: str) -> dict[str, float]:
    """Return the metrics of one target by name suffix."""
    labels = re.escape(f'{{instance="main/{stage}",target="{target}"}}')
    return {name: float(value) for name, value in re.findall(rf"headworks_stage_(\w+){labels} (\S+)", text)}


def test_a_target_that_was_never_reached_is_reported_and_delays_no_other(here: Site) -> None:
    def away() -> list[dict[str, Any]]:
        targets = here.hw("topic", "lag", "--over", "0", "--json").good().json["stages"]
        return [entry for entry in targets if entry["target"].startswith("postgresql") and entry["waiting"]]

    (target,) = wait_for(away, "the report")
    assert target["stage"] == "main/copy" and "cannot reach" in target["problem"] and target["since"]
    outputs = {words: here.hw(*words.split()).out for words in ("metrics", "topic lag --over 0", "graph", "logs")}
    metrics = metrics_of(outputs["metrics"], "copy", target["target"])
    assert metrics["up"] == metrics["delivered_records_total"] == 0
    assert metrics["waiting_records"] >= 2  # the marker of their transaction has an offset, too
    assert 0 < metrics["oldest_waiting_seconds"] < time.time() - target["since"] + 1
    assert "cannot reach" in outputs["topic lag --over 0"] and target["target"] in outputs["graph"]
    assert not any("hunter2" in text for text in outputs.values())


@pytest.mark.parametrize("command", ["ps", "why"])
def test_the_lag_and_its_reason_are_shown(here: Site, command: str) -> None:
    wait_for(lambda: "waiting" in here.units()["copy"]["backlog"], "the report")
    output = here.hw(command, "copy").out
    assert re.search(r"\d records waiting for postgresql\S+, the oldest since \d\d:\d\d; .*cannot reach", output), (
        output
    )
    assert "waiting for sqlite" not in output and "hunter2" not in output


def test_a_table_and_a_program_are_previewed_from_any_directory(here: Site) -> None:
    rows = here.hw("stage", "try", "orders", "--sql", "select who, whom from records", folder=here.root).good()
    assert '{"who":"Li"}' in rows.out and "no record so far has the field `whom`" in rows.err
    passed = here.hw("stage", "try", "copy", folder=here.root).good().out
    assert "Ann" in passed and "Li" not in passed


def test_the_limits_of_the_broker_are_shown(here: Site) -> None:
    limits = {limit["name"]: limit for limit in here.hw("topic", "limits", "--json").good().json["limits"]}
    assert limits.keys() == {"connections", "partitions"}
    assert (
        f'headworks_broker_limit{{resource="connections"}} {limits["connections"]["limit"]}' in here.hw("metrics").out
    )


def test_a_stage_that_is_stopped_is_not_reported_as_connected(here: Site) -> None:
    here.hw("stop", "orders").good()
    assert 'headworks_stage_up{instance="main/orders"' not in here.hw("metrics").out


def test_dead_late_and_lost_records_have_a_metric_each() -> None:
    def at(*hours: float) -> list[Record]:
        return [Record(b"", b"{}", (), int(hour * 3_600_000)) for hour in hours]

    def counts() -> list[float]:
        metrics = metrics_of(test_site.hw("metrics").out, "count", "counts")
        return [metrics[f"{kind}_records_total"] for kind in ("dead", "late", "lost", "delivered")]

    with site(in_process=True) as test_site:
        test_site.up(COUNTING)
        with connect(test_site.hw("status", "--json").json["bootstrap"]) as client:
            producer, now = client.producer(), time.time() / 3600
            wait_for(lambda: any(client.committed(group) for group in client.list_groups()), "the first position")
            test_site.hw("stop", "count").good()
            producer.append("raw", at(now) * 3)
            client.delete_records([("raw", 0)])
            producer.append("raw", at(now - 2) * 4 + at(now, now + 48))
            test_site.hw("start", "count").good()
            wait_for(lambda: counts()[3], "the first window")
            producer.append("raw", at(now - 2) * 2)
            wait_for(lambda: sum(counts()) >= 12, "the late records")
        assert counts() == [3, 2, 3, 4]
        assert "8 received = 4 delivered + 2 late + 1 dead-lettered + 1 in open windows" in why(test_site, "count")


def why(place: Site, stage: str) -> str:
    return " ".join(place.hw("why", stage).out.split())


ACCOUNTED = """
topics: {meters: {}}
stages:
  energy:
    from: meters
    lookup: {sites: "csv:sites.csv"}
    sql: select counter_delta(kwh) as used from records join sites on meter = key where used is not null
    state: {late: skip}
    to: usage
alerts:
  rules:
    high: {topic: meters, key: "m*", when: kwh > 1}
"""


def test_every_record_is_accounted_for() -> None:
    readings = [(1, 0, 5000), (1, 2, 5002), (1, 1, 5001), (1, 3, 5003), (1, 4, '"broken"'), (2, 0, 7)]
    now_ms = int(time.time() * 1000)
    with site(in_process=True) as test_site:
        (test_site.folder / "sites.csv").write_text("meter,site\nplant/m1,North\n")
        test_site.up(ACCOUNTED)
        with connect(test_site.hw("status", "--json").json["bootstrap"]) as client:
            records = [
                Record(b"plant/m%d" % m, f'{{"kwh":{kwh}}}'.encode(), (), now_ms + at) for m, at, kwh in readings
            ]
            client.producer().append("meters", records)
        wait_for(lambda: "6 received" in why(test_site, "energy"), "the counts")
        assert "= 2 delivered + 1 filtered + 1 unmatched in a lookup + 1 late + 1 dead-lettered" in why(
            test_site, "energy"
        )
        assert test_site.hw("topic", "tail", "usage", "--raw").out.split() == ['{"used":2}', '{"used":1}']
        metrics = test_site.hw("metrics").out
        outcomes = re.findall(r'outcome_records_total\{instance="main/energy".*\} (\d+)', metrics)
        assert sum(map(int, outcomes)) == metrics_of(metrics, "energy", "usage")["received_records_total"] == 6
        wait_for(lambda: "6 received = 0 delivered + 6 filtered" in why(test_site, "alert-high"), "the rule's counts")
        conditions = test_site.hw("status", "--json").good().json["conditions"]
        assert any("no key so far matches `m*`" in condition["text"] for condition in conditions)
