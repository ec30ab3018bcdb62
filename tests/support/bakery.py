"""Forty MQTT devices on three lines, for the wall display's tests and screenshots. They report every two seconds."""

import json
import math
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from paho.mqtt import publish

from headworks.client import Client
from headworks.operations.topics.connection import connected
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.mosquitto import Mosquitto, mosquitto
from support.ports import free_port
from support.waiting import wait_for

OVENS, BELTS = 30, 10
INTERVAL_S = 2
CONFIGURATION = """
console: {listen: "CONSOLE"}
health: off
topics: {readings: {device_labels: [line]}, power: {}}
stages:
  sensors: {from: "BROKER/#", units: {celsius: °C, setpoint: °C}, to: readings}
  meter: {from: readings, sql: select amps * 0.4 as kw from records where amps > 0, to: power}
alerts:
  after: 1s
  rules:
    hot: {topic: readings, when: celsius > high, severity: critical, message: "{key} is too hot"}
    cold: {topic: readings, when: Celsius < 160, labels: line=3, message: "{key} is too cold"}
dashboards:
  hall:
    title: Baking hall
    topic: readings
    panels:
      - {value: celsius, labels: line=1, title: Line 1}
      - {value: celsius, labels: line=2, title: Line 2}
      - {value: celsius, labels: line=3, title: Line 3}
      - {value: running, words: [stopped, running], title: Conveyors}
      - {trend: celsius, labels: line=2, title: Line 2}
      - trend: celsius
        key: oven-14
        title: Oven 14
        compare: [{field: setpoint}, {topic: power, field: kw, title: power, unit: kW}]
  details:
    topic: readings
    panels:
      - {value: kw, topic: power, unit: kW, decimals: 2}
      - {value: running}
      - {value: line}
      - {value: amps}
      - {trend: celsius}
"""


def readings_at(at: float, started_at: float) -> dict[str, dict[str, Any]]:
    """Before the start, oven-14 overheats twice and stays hot, and oven-27 cools down."""
    age_s = max(0.0, started_at - at)
    drift = max(0.0, 1 - age_s / 1200)
    excursions = {14: 75 * drift + 55 * math.exp(-(((age_s - 2300) / 220) ** 2)), 27: -50 * drift}
    readings: dict[str, dict[str, Any]] = {}
    for number in range(1, OVENS + 1):
        wave = math.sin(at / (90 + 11 * number) + number) + 0.3 * math.sin(at / 23 + number)
        setpoint = 175 + 5 * (number * 7 % 10)
        excursion = excursions.get(number, 0)
        readings[f"oven-{number}"] = {
            "line": (number + 9) // 10,
            "celsius": round(setpoint + 1.5 * wave + 1.3 * min(0, excursion) + 0.9 * max(0, excursion), 2),
            "setpoint": setpoint,
            "high": 245,
            "amps": round(60 - 0.6 * wave + 18 * math.tanh(excursion / 8), 1),
        }
    belts = {f"belt-{number}": {"line": 1 + number % 3, "running": number != 7} for number in range(1, BELTS + 1)}
    return readings | belts


class Bakery:
    """The running plant. `overrides` replace fields of a device, and a `silent` one sends nothing."""

    def __init__(self, here: Site, broker: Mosquitto) -> None:
        self.site = here
        self.broker = broker
        self.client = Client(here.home)
        self.started_at = time.time()
        self.overrides: dict[str, dict[str, Any]] = {}
        self.silent: set[str] = set()

    def login_link(self) -> str:
        """A link for one viewer."""
        return str(self.client.call("POST", "/v1/console/access", {"role": "viewer"})["url"])

    def wait_for_interval(self, key: str) -> None:
        wait_for(lambda: self.client.call("GET", f"/v1/devices?key={key}")["devices"][0]["interval_s"], "its interval")

    def switch_off(self, key: str) -> None:
        """Stop a device once the platform has learned its interval."""
        self.wait_for_interval(key)
        self.silent.add(key)

    def report_until(self, stop: threading.Event) -> None:
        while not stop.is_set():
            messages: Any = [
                (key, json.dumps(fields | self.overrides.get(key, {})), 1, False)
                for key, fields in readings_at(time.time(), self.started_at).items()
                if key not in self.silent
            ]
            with suppress(OSError):  # a test has stopped the broker
                publish.multiple(messages, "127.0.0.1", self.broker.port)
            stop.wait(INTERVAL_S)

    def store_last_hour(self, step_s: int) -> None:
        history = [
            Record(key.encode(), json.dumps(fields).encode(), timestamp_ms=at * 1000)
            for at in range(int(self.started_at) - 3600, int(self.started_at), step_s)
            for key, fields in readings_at(at, self.started_at).items()
        ]
        with connected(self.client) as (cluster, _):
            for start in range(0, len(history), 1000):
                cluster.producer().append("readings", history[start : start + 1000])


@contextmanager
def bakery(history_step_s: int = 15) -> Iterator[Bakery]:
    """Start the plant, and wait until its devices are listed."""
    with site() as here, mosquitto(here.root) as broker:
        here.write(CONFIGURATION.replace("BROKER", broker.url).replace("CONSOLE", f"127.0.0.1:{free_port()}"))
        here.hw("up", str(here.folder), "-d").good()
        for stage in ("sensors", "meter", "alert-hot", "alert-cold"):
            here.until(stage, "ready")
        here.hw("console").good()
        plant = Bakery(here, broker)
        plant.store_last_hour(history_step_s)
        stop = threading.Event()
        devices = threading.Thread(target=plant.report_until, args=(stop,))
        devices.start()
        try:
            wait_for(lambda: plant.client.call("GET", "/v1/devices")["total"] == OVENS + BELTS, "the devices")
            yield plant
        finally:
            stop.set()
            devices.join()
