"""The platform's own downtime is not measured: after a crash, after a restore, and behind an edge node."""

import time
from datetime import UTC, datetime

import pytest

from support.cli import site
from support.machines import machines, power_off
from support.mosquitto import mosquitto
from support.tunnels import wait_for_tunnel, with_openssh
from support.waiting import wait_for

REPORT = """
reports:
  flow: {topic: readings, per: total, measures: {seconds: {time_in: value > 0, time_unit: 1s}}}
"""
SOURCE = '{from: "mqtt://127.0.0.1:%d/pumps/#?qos=0", to: %s, device_interval: changes%s}'
APP = """
version: 2
app: field
topics: {buffer: {}, readings: {}}
stages:
  pumps: %s
  uplink: {from: buffer, to: "shared:readings", node: north}
"""


def measured(platform, start_s, end_s):
    """The running time and the coverage of a period."""
    start, end = (datetime.fromtimestamp(at, UTC).isoformat() for at in (start_s, end_s))
    rows = platform.hw("report", "flow", "--from", start, "--until", end, "--json").good().json["rows"]
    return [(row["seconds"], row["coverage"], row["notes"]) for row in rows]


def two_seconds():
    """A period that begins after the call."""
    start_s = int(time.time()) + 1
    wait_for(lambda: time.time() > start_s + 2)
    return start_s, start_s + 2


def start_pump(broker, node):
    def is_reported():
        broker.publish("pumps/p1", [b'{"value": 36}'])
        return node.hw("values", "devices", "--json").good().json["devices"]

    wait_for(is_reported, "the device")


def wait_for_saved_spans(node, after_s):
    path = node.home / "runtime/data/spans/@alive.json"
    wait_for(lambda: path.exists() and path.stat().st_mtime > after_s, "the saved spans")


def test_a_crash_lowers_the_coverage_also_in_a_backup(tmp_path):
    with mosquitto(tmp_path) as broker, site() as here:
        here.up(f"stages:\n  pumps: {SOURCE % (broker.port, 'readings', '')}{REPORT}")
        start_pump(broker, here)
        collected = two_seconds()
        assert measured(here, *collected) == [(2, 1, "")]
        wait_for_saved_spans(here, 0)
        power_off(here)
        outage = two_seconds()
        here.hw("up", "-d", "--wait").good()
        assert measured(here, *outage) == [(None, 0, "")]
        assert measured(here, *two_seconds()) == [(None, 0, "")]  # the pump may have stopped meanwhile
        here.hw("backup", str(backup := tmp_path / "backup.tar")).good()
        here.hw("down").good()
        with site() as other:
            other.hw("restore", str(backup)).good()
            other.hw("up", "-d", "--wait").good()
            assert measured(other, *outage) == [(None, 0, "")]


@pytest.mark.slow
def test_a_server_knows_when_an_edge_node_was_collecting(tmp_path):
    with with_openssh(), mosquitto(tmp_path) as broker, machines("hub", "north", edges=("north",)) as (hub, north):
        platform = hub.folder / "platform.yaml"
        platform.write_text(platform.read_text() + REPORT)
        hub.hw("apply").good()
        wait_for_tunnel(hub, "north")
        (hub.root / "field").mkdir()
        (hub.root / "field/app.yaml").write_text(APP % (SOURCE % (broker.port, "buffer", ", node: north")))
        hub.hw("deploy", str(hub.root / "field"), timeout_s=300).good()
        start_pump(broker, north)
        collected = two_seconds()
        north.hw("down").good()
        outage = two_seconds()
        north.hw("up", "-d").good()
        expected = [(2, 1, ""), (None, 0, "")]
        wait_for(lambda: [*measured(hub, *collected), *measured(hub, *outage)] == expected, "its spans", timeout_s=180)
        north.hw("down").good()
        hub.hw("down").good()
        hub.hw("up", "-d").good()
        assert [*measured(hub, *collected), *measured(hub, *outage)] == expected
