"""A platform reads an edge node of Eclipse Tahu through Mosquitto."""

import threading
import time
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from headworks.client import Client
from support.cli import site
from support.machines import power_off
from support.mosquitto import mosquitto
from support.sparkplug import edge_node
from support.waiting import wait_for

PLATFORM = """
stages:
  edge: {from: "%s/spBv1.0/#?format=sparkplug&rebirth=true", to: readings}
alerts:
  after: 1s
  rules:
    cold: {topic: readings, key: "*:Celsius", when: value < -100}
reports:
  area: {topic: readings, per: total, measures: {area: {integral: value, time_unit: 1s}}}
"""
CELSIUS = "plant/edge/oven:Celsius"
UNIT = {"engUnit": {"type": "String", "value": "°C"}}
TABLE = {"numOfColumns": 2, "columns": ["kg", "lot"], "types": ["Int32", "String"], "rows": [[-7, "A"]]}
MOTOR = {"templateRef": "Motor", "isDefinition": False, "metrics": [{"name": "rpm", "type": "Float", "value": 0.1}]}
BIRTHS = {
    "": [{"name": "Node Control/Rebirth", "type": "Boolean", "value": False}],
    "oven": [
        {"name": "Celsius", "alias": 1, "type": "Int16", "value": -40, "properties": UNIT},
        {"name": "Total", "alias": 2, "type": "Int64", "value": -5_000_000_000},
        {"name": "On", "alias": 3, "type": "Boolean", "value": True},
        {"name": "Batch", "alias": 4, "type": "DataSet", "value": TABLE},
        {"name": "Fan", "alias": 5, "type": "Template", "value": MOTOR},
    ],
}
VALUES = {"Celsius": -40, "Total": -5_000_000_000, "On": 1, "Batch.0.kg": -7, "Batch.0.lot": "A", "Fan.rpm": 0.1}


def celsius(value, **settings):
    return {"alias": 1, "type": "Int16", "value": value, **settings}


@contextmanager
def changing(node):
    """A temporary session learns of a node only from its messages."""
    done = threading.Event()

    def send():
        while not done.wait(0.3):
            node.send("oven", celsius(-40))

    (thread := threading.Thread(target=send)).start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@pytest.mark.slow
def test_births_changes_restarts_and_deaths(tmp_path):
    def tiles():
        devices = Client(here.home).call("GET", "/v1/devices")["devices"]
        return {
            device["key"].partition(":")[2]: reading["value"] if reading["state"] == "good" else reading["state"]
            for device in devices
            for reading in device["readings"]
            if reading["field"] != "status"
        }

    def two_seconds():
        start_s = int(time.time()) + 1
        wait_for(lambda: time.time() > start_s + 2)
        return start_s, start_s + 2

    def measured(period):
        start, end = (datetime.fromtimestamp(at, UTC).isoformat() for at in period)
        rows = here.hw("report", "area", "--from", start, "--until", end, "--json").good().json["rows"]
        return next((row["area"], row["coverage"], row["notes"]) for row in rows if row["key"] == CELSIUS)

    def alerts():
        return here.hw("alert", "ls", "--json").out

    with mosquitto(tmp_path) as broker, edge_node(tmp_path, broker.url, BIRTHS) as node, site() as here:
        with changing(node):
            address = f"{broker.url}?format=sparkplug&rebirth=true"
            here.hw("init", str(tmp_path / "new"), "--from", address).good()
            assert CELSIUS in (tmp_path / "new/platform.yaml").read_text()
            here.up(PLATFORM % broker.url)
            wait_for(lambda: tiles() == VALUES, "the births")
            tried = here.hw("stage", "try", "edge").good()
            assert CELSIUS in tried.out and "fields:" not in tried.err
        assert set(node.lines) == {"born", '[["Node Control/Rebirth","Boolean",true]]'}
        assert "°C" in here.hw("values", "devices").good().out

        power_off(here)
        here.hw("up", "-d", "--wait").good()
        wait_for(lambda: tiles() == VALUES, "the births of the remembered node")
        alive = two_seconds()
        old = celsius(-300, isHistorical=True, timestamp=int(time.time() * 1000) - 3_600_000)
        node.send("oven", old, {"alias": 3, "type": "Boolean", "value": False})
        wait_for(lambda: tiles() == VALUES | {"On": 0}, "the change without the historical value")
        assert "rule:cold" not in alerts()
        node.send("oven", celsius(-200))
        wait_for(lambda: "rule:cold" in alerts(), "the alarm")

        node.process.kill()
        wait_for(lambda: set(tiles().values()) == {"bad"}, "the will")
        dead = two_seconds()
        wait_for(lambda: "death certificate" in alerts(), "the node's alert")
        assert "rule:cold" in alerts() and "device:edge:plant/edge/oven" not in alerts()
        assert [measured(alive), measured(dead)] == [(-80, 1, ""), (None, 0, "")]
        stored = here.hw("query", "select count(*) as n from readings where value = -300", "--json").good()
        assert stored.json["rows"] == [{"n": 1}]
