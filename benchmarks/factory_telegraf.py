"""Telegraf as a collector of the devices in `factory.py`. It appends line protocol to a file, without syncing it."""

import re
from pathlib import Path

import factory_devices as devices

OUTPUT = "readings.txt"
GUARANTEES = (
    "Headworks commits each reading to a log, keeps the latest values, and writes a Parquet archive exactly once. "
    "Telegraf buffers in memory, which a crash loses, and writes text. It has no transactions and no latest values."
)
AGENT = f"""
[agent]
interval = "1s"
flush_interval = "1s"
metric_buffer_limit = 100000
omit_hostname = true
precision = "1ns"
quiet = true
skip_processors_after_aggregators = true

[[outputs.file]]
files = ["{OUTPUT}"]
"""
METER = """
[[inputs.modbus]]
name = "meter{number}"
slave_id = 1
timeout = "3s"
controller = "tcp://{host}:{port}"
holding_registers = [{registers}]
"""
REGISTER = '{{name = "r{0}", byte_order = "AB", data_type = "UFIXED", scale = 0.01, address = [{0}]}}'
PLC = """
[[inputs.opcua_listener]]
endpoint = "opc.tcp://127.0.0.1:{port}"
security_policy = "None"
security_mode = "None"
subscription_interval = "1s"
request_timeout = "60s"
timestamp = "source"
"""
NODE = """
[[inputs.opcua_listener.nodes]]
name = "value"
namespace = "2"
identifier_type = "s"
identifier = "{0}"
default_tags = {{tag = "{0}"}}
"""
SENSORS = """
[[inputs.mqtt_consumer]]
servers = ["tcp://127.0.0.1:{port}"]
topics = ["plant/#"]
qos = 1
persistent_session = true
client_id = "telegraf"
data_format = "json"
"""


def meters(port: int) -> str:
    registers = ", ".join(map(REGISTER.format, range(devices.REGISTERS)))
    return AGENT + "".join(
        METER.format(number=number, host=devices.meter_host(number), port=port, registers=registers)
        for number in range(devices.METERS)
    )


def plc(port: int) -> str:
    nodes = "".join(NODE.format(devices.tag_name(number)) for number in range(devices.TAGS))
    return AGENT + PLC.format(port=port) + nodes


def sensors(port: int) -> str:
    return AGENT + SENSORS.format(port=port)


def written(directory: Path) -> bytes:
    """The complete lines of the output."""
    path = directory / OUTPUT
    return path.read_bytes().rpartition(b"\n")[0] if path.exists() else b""


def series_count(directory: Path) -> int:
    """The number of devices that have a line."""
    return len({line.partition(b" ")[0] for line in written(directory).splitlines()})


def stored(directory: Path, field: str) -> tuple[int, int]:
    """The count of a field's values other than 0, and their sum in hundredths."""
    cents = [round(float(text) * 100) for text in re.findall(rb"[ ,]%b=([\d.]+)" % field.encode(), written(directory))]
    return len(cents) - cents.count(0), sum(cents)
