"""Servers know which edge node sent a record, and their windows cope with a node that is late or removed."""

import json
import re
import shlex

from support.edge_nodes import deploy
from support.machines import machines
from support.waiting import wait_for

FIELD = """
topics: {buffer: {}, readings: {%s}, totals: {}}
stages:
  uplink: {from: buffer, to: "shared:readings", node: {every: {role: edge}}}
  totals:
    from: readings
    to: totals
    window: 1s
    upstream_timeout: %s
    sql: select headers ->> 'hw-node' as key, sum(n) as n from records group by 1
    node: hub
  archive: {from: totals, to: "parquet:${data_dir}/?every=1s", data: true, node: hub}
"""


def records(site, topic):
    lines = site.hw("topic", "tail", topic, "--from", "earliest", "--json").good().out.splitlines()
    return [record for line in lines for record in json.loads(line)["records"]]


def total(hub, node):
    query = f"select coalesce(sum(n), 0) from history.totals where key = '{node}'"
    return int(hub.hw("query", query, "--csv").good().out.split()[-1])


def send(station, *options, n=1):
    station.hw("topic", "produce", "buffer", json.dumps({"n": n}), "--key", "tank", *options).good()


def status(site):
    return " ".join(site.hw("status").out.split())


def test_origins_shared_keys_and_late_nodes():
    with machines("hub", "north", "south", edges=("north", "south")) as (hub, north, south):
        assert "several nodes can send equal keys" in deploy(hub, "field", FIELD % ("", "1s")).err
        deploy(hub, "field", FIELD % ("per_node: false", "1s")).good()
        for count, station in enumerate((north, south, north), 1):
            send(station, "--header", "hw-node=south")
            wait_for(lambda count=count: len(records(hub, "readings")) == count)
        assert [item["headers"]["hw-node"] for item in records(hub, "readings")] == ["north", "south", "north"]
        wait_for(lambda: "north and south both write the key 'tank'" in status(hub), "the shared key")
        wait_for(lambda: (total(hub, "north"), total(hub, "south")) == (2, 1), "the totals")

        south.hw("stop", "field/uplink").good()
        send(south, n=100)
        wait_for(lambda: send(north) or "windows close without south" in status(hub), "the skipped node")
        wait_for(lambda: send(north) or total(hub, "north") > 2, "a later window")
        south.hw("start", "field/uplink").good()
        advice = wait_for(lambda: re.search(r"hw (stage recompute \S+ --from \S+)", hub.hw("status", "--json").out))
        assert total(hub, "south") == 1
        hub.hw(*shlex.split(advice[1]), "--yes", "--force").good()  # the window may have no row of north
        assert total(hub, "south") == 101

        deploy(hub, "field", FIELD % ("per_node: true", "1d"), release="2").good()
        south.hw("down").good()
        hub.hw("node", "rm", "south", "--force").good()  # its last check-in may precede the delivery
        send(north, n=1000)
        wait_for(lambda: total(hub, "north") > 1000, "a window without the removed node")
        wait_for(lambda: "both write the key" not in status(hub), "separate devices")
