"""A small plant whose devices feed one platform of each version, and the results that a user sees on each.

All platforms have the same configuration and read the same servers at the same time. Each step waits for its effect on
every platform, so the results do not depend on timing. The configuration uses only the features of 0.3.0.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple
from urllib.request import ProxyHandler, Request, build_opener

from asyncua import ua
from pymodbus.client import ModbusTcpClient

from support.differential.plant_results import Platform
from support.modbus import modbus_server
from support.mosquitto import Mosquitto, mosquitto
from support.opcua import NAMESPACE, add_variable, opcua_server
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

CONFIG = """
zone: Asia/Tokyo
topics:
  parts: {retention: forever, partitions: 1}
  plc: {partitions: 1}
stages:
  meter:
    from: modbus://127.0.0.1:<modbus>/2?every=1s
    fields: {volts: holding 0 uint16 * 0.01, celsius: holding 2 int16 * 0.1, unit: input 10 uint16}
    to: meter
  gateway: {from: "<opcua>", fields: {exact: s=exact, slow: s=slow, frozen: s=frozen}, to: plc}
  sensors:
    from: <mqtt>/rooms/+
    fields: {key: $topic.1, celsius: value float}
    to: rooms
  counters:
    from: webhook:/parts
    listen: {http: "tcp://127.0.0.1:<webhook>"}
    fields: {key: machine, time: at age=36500d, scrap: scrap int, total: total int}
    to: parts
  yield:
    from: parts
    sql: select scrap / total as ratio, 100 * scrap / total as percent, total - previous.total as more from records
    to: yields
  archive: {from: parts, to: "parquet:archive/?every=0.2s"}
alerts:
  after: 0s
  to: <receiver>
  rules:
    overvoltage: {topic: meter, when: volts > 250}
    tripped: {topic: plc, when: value > 0}
    hot: {topic: rooms, when: celsius > 30, until: celsius < 25}
    scrap: {topic: parts, when: scrap / total > 0.05}
"""
ALARMS = ("overvoltage:meter", "tripped:exact", "hot:attic", "scrap:lathe")  # that every version raises
SLOW_CLOCK = timedelta(minutes=10)
FROZEN_CLOCK = timedelta(hours=1)  # how long ago it stopped
# Midnight is at 15:00 UTC in the platform's zone, and at 05:00 UTC in that of the user.
PARTS = [
    {"machine": "press", "at": "2025-03-01T03:00:00", "scrap": 7, "total": 90},
    {"machine": "press", "at": "2025-03-01T14:30:00Z", "scrap": 9, "total": 70},
    {"machine": "lathe", "at": "2025-03-01T15:30:00Z", "scrap": 40, "total": 40},
    {"machine": "press", "at": "2025-03-02T02:00:00Z", "scrap": 0, "total": 0},
    {"machine": "lathe", "at": "2025-03-02T06:00:00Z", "scrap": 1, "total": 80},
]


class Devices(NamedTuple):
    """The servers that all platforms read. `variables` are those of the OPC UA server, named after their clocks."""

    modbus_port: int
    opcua_port: int
    variables: dict[str, Any]
    mqtt: Mosquitto
    started_at: datetime

    def set_volts(self, volts: int) -> None:
        with ModbusTcpClient("127.0.0.1", port=self.modbus_port, timeout=TIMEOUT_S) as client:
            assert not client.write_register(0, volts * 100, device_id=2).isError()

    def set_variable(self, clock: str, value: int) -> None:
        now = datetime.now(UTC)
        time = {"exact": now, "slow": now - SLOW_CLOCK, "frozen": self.started_at - FROZEN_CLOCK}[clock]
        self.variables[clock].write_data_value(ua.DataValue(ua.Variant.from_python(value), SourceTimestamp=time))


@contextmanager
def running_devices(directory: Path) -> Iterator[Devices]:
    modbus_port, opcua_port = free_port(), free_port()
    with modbus_server(modbus_port), opcua_server(opcua_port) as opcua, mosquitto(directory) as mqtt:
        variables = {
            clock: add_variable(opcua.nodes.objects, f"ns=2;s={clock}", f"2:{clock}", 0)
            for clock in ("exact", "slow", "frozen")
        }
        devices = Devices(modbus_port, opcua_port, variables, mqtt, datetime.now(UTC))
        devices.set_volts(230)
        for clock in variables:
            devices.set_variable(clock, 0)
        mqtt.publish("rooms/attic", [b"21.50"], retain=True)
        yield devices


def configuration(devices: Devices, platform: Platform) -> str:
    addresses = {
        "modbus": devices.modbus_port,
        "opcua": f"opc.tcp://127.0.0.1:{devices.opcua_port}?namespace={NAMESPACE}",
        "mqtt": devices.mqtt.url,
        "webhook": platform.webhook_port,
        "receiver": f"{platform.receiver.url}/",
    }
    text = CONFIG
    for name, address in addresses.items():
        text = text.replace(f"<{name}>", str(address))
    return text


def run_shift(devices: Devices, platforms: list[Platform]) -> None:
    """Start the platforms, let every device violate its rule and recover, and wait for the last notification."""

    def everywhere(condition: Callable[[Platform], object], what: str) -> None:
        for platform in platforms:
            wait_for(lambda platform=platform: condition(platform), f"{what} in {platform.version}")

    def await_records(topic: str, count: int) -> None:
        everywhere(lambda platform: len(platform.records(topic)) >= count, f"{count} records of {topic}")

    def set_variables(value: int) -> None:
        """The rule reads `exact` last, so its alarm shows that the rule has also read the others."""
        count = len(platforms[0].records("plc"))
        devices.set_variable("slow", value)
        devices.set_variable("frozen", value)
        await_records("plc", count + 2)
        devices.set_variable("exact", value)

    def await_notifications(kind: str) -> None:
        everywhere(lambda platform: platform.has_notified(kind, ALARMS), f"{kind} for {ALARMS}")

    for platform in platforms:
        platform.site.up(configuration(devices, platform))
    for topic, count in (("meter", 1), ("plc", 3), ("rooms", 1)):
        await_records(topic, count)

    devices.set_volts(253)
    set_variables(1)
    devices.mqtt.publish("rooms/attic", [b"31", b"n/a", b"27.5"])
    for platform in platforms:
        _post(platform, PARTS[:3])
    await_notifications("AlertRaised")

    devices.set_volts(229)
    set_variables(0)
    devices.mqtt.publish("rooms/attic", [b"19"])
    for platform in platforms:
        _post(platform, PARTS[3:])
    await_notifications("AlertSolved")
    everywhere(lambda platform: not platform.open_alarms(), "the end of all alarms")
    await_records("yields", len(PARTS))
    everywhere(lambda platform: platform.archived_rows() == len(PARTS), "the archive")


def _post(platform: Platform, parts: list[dict[str, Any]]) -> None:
    request = Request(f"http://127.0.0.1:{platform.webhook_port}/parts", json.dumps(parts).encode())
    request.add_header("Content-Type", "application/json")
    build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT_S).close()
