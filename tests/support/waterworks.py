"""A busy plant for the console's tests and screenshots: MQTT devices with an hour of history, alarms of each severity,
a blocked stage, dead letters and a dashboard. Notifications go to a local receiver.
"""

import json
import math
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

from paho.mqtt import publish

from headworks.client import Client
from headworks.operations.topics.connection import connected
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.mosquitto import Mosquitto, mosquitto
from support.ports import free_port
from support.receivers import HttpServer, http_server
from support.waiting import wait_for

PUMPS = 6
CONFIGURATION = """
console: {listen: "CONSOLE", url: "http://CONSOLE/"}
health: off
topics: {readings: {device_labels: line}, efficiency: {}}
stages:
  sensors: {from: "BROKER/#", units: {celsius: °C, bar: bar, flow: m³/h, kw: kW}, to: readings}
  enrich:
    from: readings
    sql: select round(flow / kw, 2) as m3_per_kwh from records where kw > 0
    to: efficiency
  store: {from: efficiency, sql: select m3_per_kwh from records, to: "sqlite:plant.db?table=efficiency"}
  billing: {from: efficiency, to: "postgresql://billing@CLOSED/erp?table=energy"}
alerts:
  to: RECEIVER
  after: 1s
  rules:
    hot: {topic: readings, when: celsius > 90, severity: critical, message: "{key} is overheating"}
    pressure: {topic: readings, when: bar < 2.5, message: "{key} is losing pressure"}
    flow: {topic: readings, when: flow > 150, severity: info, message: "{key} is above its rated flow"}
dashboards:
  pumps:
    title: Pump house
    topic: readings
    panels:
      - {value: celsius, key: pump-*, title: Bearing temperature}
      - {value: bar, key: pump-*, title: Discharge pressure}
      - {trend: celsius, key: pump-*, title: Bearing temperature}
      - {trend: bar, key: pump-*, title: Discharge pressure}
  energy:
    title: Energy
    panels: [{topic: efficiency, value: m3_per_kwh, unit: m³/kWh}]
"""


def pump_readings(age_s: float = 0.0) -> dict[str, dict[str, float]]:
    """Over the last half hour, pump-3 overheats, pump-5 loses pressure and pump-2 speeds up."""
    drift, at = max(0.0, 1 - age_s / 1800), time.time() - age_s
    readings = {}
    for number in range(1, PUMPS + 1):
        wave = math.sin(at / (150 + 37 * number)) + 0.3 * math.sin(at / 23 + number)
        readings[f"pump-{number}"] = {
            "celsius": round(54 + 3.5 * number + 1.5 * wave + 32 * drift * (number == 3), 1),
            "bar": round(5.4 - 0.25 * number + 0.08 * wave - 2.1 * drift * (number == 5), 2),
            "flow": round(112 + 3 * number + 3 * wave + 40 * drift * (number == 2), 1),
            "kw": round(17 + number + 0.5 * wave, 1),
        }
    return readings


class Waterworks(NamedTuple):
    """The running plant."""

    site: Site
    broker: Mosquitto
    receiver: HttpServer

    def publish(self, readings: Mapping[str, Any]) -> None:
        """Send one MQTT message for each device."""
        messages: Any = [(key, json.dumps(value), 1, False) for key, value in readings.items()]
        publish.multiple(messages, "127.0.0.1", self.broker.port)

    def get(self, path: str) -> Any:
        """Query the platform's API."""
        return Client(self.site.home).call("GET", path)

    def login_link(self, role: str = "operator") -> str:
        """A link for one browser."""
        return str(Client(self.site.home).call("POST", "/v1/console/access", {"role": role})["url"])


@contextmanager
def waterworks() -> Iterator[Waterworks]:
    """Start the plant, and wait until its devices are listed."""
    with site() as here, mosquitto(here.root) as broker, http_server() as receiver:
        text = CONFIGURATION.replace("BROKER", broker.url).replace("RECEIVER", receiver.url)
        here.write(text.replace("CONSOLE", f"127.0.0.1:{free_port()}").replace("CLOSED", f"127.0.0.1:{free_port()}"))
        here.hw("up", str(here.folder), "-d").good()
        for stage in ("sensors", "alert-hot", "alert-pressure", "alert-flow"):
            here.until(stage, "ready")
        plant = Waterworks(here, broker, receiver)

        def is_subscribed() -> bool:
            plant.publish({"well-1": {"celsius": 41.5, "bar": 3.2, "flow": 84.0, "kw": 11.3}})
            return bool(plant.get("/v1/devices")["total"])

        wait_for(is_subscribed, "the first device")
        history = [
            Record(key.encode(), json.dumps(value).encode(), timestamp_ms=int((time.time() - age_s) * 1000))
            for age_s in range(3600, 0, -20)
            for key, value in pump_readings(age_s).items()
        ]
        with connected(Client(here.home)) as (cluster, _):
            cluster.producer().append("readings", history)
        here.hw("topic", "produce", "efficiency", "ERR 17: checksum").good()
        here.hw("console").good()
        plant.publish(pump_readings())
        wait_for(lambda: plant.get("/v1/devices")["total"] > PUMPS, "the pumps")
        yield plant
