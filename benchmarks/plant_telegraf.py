"""Telegraf configurations for the workloads of `whole_platform.py`. Readings are buffered in memory only."""

AGENT = """
[agent]
interval = "1s"
flush_interval = "1s"
omit_hostname = true
precision = "1ns"
quiet = true
skip_processors_after_aggregators = true

[[outputs.file]]
files = ["archive.txt"]
"""
DEVICE = """
[[inputs.modbus]]
name = "meter%(number)d"
name_override = "meter"
slave_id = 1
timeout = "3s"
controller = "tcp://127.0.0.1:%(port)d"
holding_registers = [
  {name = "volts", byte_order = "AB", data_type = "UINT16", scale = 1.0, address = [0]},
  {name = "amps", byte_order = "AB", data_type = "UINT16", scale = 1.0, address = [1]},
  {name = "level", byte_order = "AB", data_type = "UINT16", scale = 1.0, address = [2]},
]
"""
WATTS = """
[[processors.starlark]]
source = '''
def apply(metric):
    metric.fields["watts"] = metric.fields["volts"] * metric.fields["amps"]
    return metric
'''
"""
SENSORS = """
[[inputs.mqtt_consumer]]
servers = ["tcp://127.0.0.1:%(port)d"]
topics = ["plant/#"]
topic_tag = ""
qos = 1
persistent_session = true
client_id = "telegraf"
name_override = "readings"
data_format = "json"
tag_keys = ["sensor"]
json_string_fields = ["quality"]

[[processors.starlark]]
namepass = ["readings"]
source = '''
def apply(metric):
    if metric.fields.pop("quality") != "good":
        return None
    metric.fields["fahrenheit"] = metric.fields.pop("celsius") * 1.8 + 32
    return metric
'''

[[aggregators.basicstats]]
namepass = ["readings"]
fieldinclude = ["fahrenheit"]
name_override = "means"
period = "10s"
stats = ["mean", "count"]

[[outputs.postgresql]]
connection = "%(url)s"
"""


def plant(modbus_port: int, mqtt_port: int, url: str) -> str:
    return AGENT + DEVICE % {"number": 0, "port": modbus_port} + SENSORS % {"port": mqtt_port, "url": url}


def meters(modbus_port: int, count: int) -> str:
    return AGENT + "".join(DEVICE % {"number": number, "port": modbus_port} for number in range(count)) + WATTS
