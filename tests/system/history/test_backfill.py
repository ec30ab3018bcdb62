"""A platform fills its outages from the history of node-opcua, whose own list of values is the truth."""

import json
import time
from datetime import UTC, datetime
from itertools import pairwise

import pytest

from headworks.client import Client
from support.cli import site
from support.machines import power_off
from support.node_opcua import node_opcua
from support.opcua import NAMESPACE
from support.opcua_reader import threaded_relay
from support.waiting import wait_for

PLATFORM = """
stages:
  plc:
    from: opc.tcp://127.0.0.1:%d?namespace=%s&every=50ms&backfill=1h
    fields: {counter: s=Counter, constant: s=A.v1}
    to: readings
reports:
  area: {topic: readings, per: total, measures: {area: {integral: value, time_unit: 1s}}}
"""


@pytest.mark.slow
def test_outages_and_crashes_are_filled(tmp_path):
    def truth():
        lines = (tmp_path / "counter.log").read_text().splitlines()
        return [(int(value), int(time_ms)) for value, time_ms in map(str.split, lines)]

    def catch_up():
        def newest():
            records = Client(here.home).call("GET", "/v1/records/readings", key="counter", limit=1)["records"]
            return max((json.loads(record["value"])["value"] or 0 for record in records), default=0)

        expected = truth()[-1][0] + 3
        wait_for(lambda: newest() > expected, "the current values", timeout_s=180)

    with (
        node_opcua(tmp_path, history=100_000, stepMs=200) as port,
        threaded_relay(port) as (relay, call),
        site() as here,
    ):
        here.up(PLATFORM % (relay.port, NAMESPACE))
        catch_up()
        start_s, first = int(time.time()) + 1, truth()[-1][0]
        wait_for((here.home / "runtime/data/spans/@alive.json").exists, "the saved spans")
        call(relay.cut)
        cut_at = time.time()
        wait_for(lambda: time.time() > cut_at + 13, "the session to be given up")
        call(relay.restore)
        catch_up()
        power_off(here)
        here.hw("up", "-d", "--wait").good()
        end_s, last = int(time.time()), truth()[-1][0]
        catch_up()

        start, end = (datetime.fromtimestamp(at, UTC).isoformat() for at in (start_s, end_s))

        def report():
            rows = here.hw("report", "area", "--from", start, "--until", end, "--json").good().json["rows"]
            return {row["key"]: row for row in rows}

        wait_for(lambda: report()["counter"]["coverage"] == 1, "the outages to close")
        rows = report()
        stored = here.hw("query", "select value from readings where key = 'counter' order by time, value", "--json")
        assert "does not cover the last outage of constant" in here.hw("status").out
    values = [row["value"] for row in stored.good().json["rows"] if row["value"] >= first]
    assert [(value, following) for value, following in pairwise(values) if following != value + 1] == []
    assert values[0] == first and values[-1] >= last
    area = sum(
        value * max(0, min(following_ms, end_s * 1000) - max(time_ms, start_s * 1000))
        for (value, time_ms), (_, following_ms) in pairwise(truth())
    )
    assert (rows["counter"]["area"], rows["counter"]["notes"]) == (pytest.approx(area / 1000, rel=1e-4), "")
    assert rows["constant"]["coverage"] < 1 - 13 / (end_s - start_s)
