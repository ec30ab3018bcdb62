"""A bakery of 40 devices with ten days of history, for the Trends page's journey and screenshots.

Two days ago, the exhaust fan of line 3 failed. Its oven overheated, and the belt stopped for 70 minutes. That morning,
the sensor of the oven was invalid for half an hour.
"""

import json
import math
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from paho.mqtt import publish

from headworks.client import Client
from headworks.operations.topics.connection import connected
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.mosquitto import mosquitto
from support.waiting import wait_for

ZONE = ZoneInfo("Europe/Berlin")
LINES, STOPPED_LINE = 10, 3
MINUTE_S, HOUR_S, DAY_S = 60, 3600, 86400
STOP_DAY = (datetime.now(ZONE) - timedelta(days=2)).replace(hour=0, minute=0, second=0, microsecond=0)
FAILED_AT = int(STOP_DAY.replace(hour=13, minute=40).timestamp())
STOPPED_AT, RESTARTED_AT = FAILED_AT + 30 * MINUTE_S, FAILED_AT + 100 * MINUTE_S
INVALID = range(FAILED_AT - 300 * MINUTE_S, FAILED_AT - 270 * MINUTE_S)
FIELDS = ("celsius", "setpoint", "mode", "rpm", "kw", "running")
CONFIGURATION = """
version: 2
platform: bakery
zone: Europe/Berlin
console: {zone: Europe/Berlin}
health: off
topics: {readings: {device_labels: [line]}}
stages:
  sensors: {from: "BROKER/#", units: {celsius: °C, setpoint: °C, rpm: 1/min, kw: kW}, device_interval: 1h, to: readings}
  archive: {from: readings, to: "parquet:${data_dir}/", data: true}
alerts:
  after: 0s
  rules:
    hot: {topic: readings, when: celsius > 245, severity: critical, message: "{key} is too hot"}
"""


def _ramp(value: float, start: float, length: float) -> float:
    return min(1.0, max(0.0, (value - start) / length))


def line_readings(line: int, at: int) -> dict[str, dict[str, Any]]:
    """The four devices of a line, which bakes bread from 05:00 and rolls from 11:00 to 21:00."""
    local = datetime.fromtimestamp(at, ZONE)
    hour, noise = local.hour + local.minute / 60, random.Random(at + line).gauss
    since_failure = at - FAILED_AT if line == STOPPED_LINE else -DAY_S
    is_stopped = STOPPED_AT - FAILED_AT <= since_failure < RESTARTED_AT - FAILED_AT
    fan = 1 - _ramp(since_failure, 0, 420) + _ramp(since_failure, 4500, 180)
    excess = 58 * _ramp(since_failure, 120, 1700) - 128 * _ramp(since_failure, 1850, 2600)
    excess += 70 * _ramp(since_failure, 4700, 1300)
    warmth = _ramp(hour, 4, 0.9) - _ramp(hour, 21, 2.9) ** 0.6
    wave = math.sin(at / 410 + line) + 0.6 * math.sin(at / 1130)
    celsius = 120 + warmth * (100 - 15 * _ramp(hour, 11, 0.4)) + excess + 1.3 * wave + noise(0, 0.35)
    is_baking = 5 <= hour < 21 and not is_stopped
    mode = "fault" if is_stopped else ("standby", "bread", "rolls")[is_baking * (1 + (hour >= 11))]
    is_heating = 4 <= hour < 21 and not 1800 <= since_failure < 4700
    kw = 6 + is_heating * (38 - 2.5 * wave + 22 * (hour < 4.9 or 4700 <= since_failure < 6000)) + noise(0, 0.5)
    setpoint = 120 if not 4 <= hour < 21 else 220 - 15 * (hour >= 11)
    return {
        f"oven-{line}": {"celsius": round(celsius, 1), "setpoint": setpoint, "mode": mode},
        f"fan-{line}": {"rpm": round(fan * (600 + 820 * warmth + noise(0, 9)))},
        f"meter-{line}": {"kw": round(kw, 1)},
        f"belt-{line}": {"running": is_baking},
    }


def _history(until: int, step_s: int) -> str:
    """The line that stopped is sampled every `step_s`, and the others every six hours."""
    rows = [f"time,device,quality,{','.join(FIELDS)}"]
    for line in range(1, LINES + 1):
        step = step_s if line == STOPPED_LINE else 6 * HOUR_S
        for at in range((until - 10 * DAY_S) // step * step, until, step):
            for key, fields in line_readings(line, at).items():
                quality = "bad" if key == f"oven-{STOPPED_LINE}" and at in INVALID else "good"
                rows.append(",".join([str(at), key, quality, *(str(fields.get(name, "")).lower() for name in FIELDS)]))
    return "\n".join(rows) + "\n"


def _raise_alarm(client: Client, step_s: int) -> None:
    """Rules do not read loaded history, so the readings of the stop also arrive as a backlog."""
    key = f"oven-{STOPPED_LINE}"
    records = [
        Record(key.encode(), json.dumps(line_readings(STOPPED_LINE, at)[key]).encode(), timestamp_ms=1000 * at)
        for at in range(FAILED_AT, RESTARTED_AT, step_s)
    ]
    wait_for(lambda: all(rule["evaluating"] for rule in client.call("GET", "/v1/thresholds")["rules"]), "the rule")
    with connected(client) as (cluster, _):
        cluster.producer().append("readings", records)
    wait_for(lambda: client.call("GET", "/v1/alerts")["ended"], "the end of the alarm")


@contextmanager
def line_stop(step_s: int = 5 * MINUTE_S) -> Iterator[Site]:
    """Start the plant and its console. Each device has sent one live reading."""
    with site() as here, mosquitto(here.root) as broker:
        (here.folder / "platform.yaml").write_text(CONFIGURATION.replace("BROKER", broker.url))
        here.hw("up", str(here.folder), "--wait").good()
        client, now = Client(here.home), int(time.time())
        (file := here.root / "history.csv").write_text(_history(now, step_s))
        here.hw("topic", "load", "readings", str(file), "--key-column", "device", "--yes").good()
        _raise_alarm(client, step_s)
        messages: Any = [
            (key, json.dumps(fields | {"line": line}), 1, False)
            for line in range(1, LINES + 1)
            for key, fields in line_readings(line, now).items()
        ]
        publish.multiple(messages, "127.0.0.1", broker.port)
        wait_for(lambda: client.call("GET", "/v1/devices")["total"] == len(messages), "the devices")
        here.hw("console").good()
        yield here
