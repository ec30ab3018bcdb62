"""Messages in the formats of real devices and services, each with its stage keys and the rows that must result.

The messages follow the vendors' published examples. The rows were worked out from the messages, without Headworks.
"""

import json
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

ARRIVAL = "the arrival time"  # in place of a row's time
AT = datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=10)
LOCAL, ISO, UNIX = f"{AT.astimezone(ZoneInfo('Asia/Kolkata')):%FT%T}", f"{AT:%FT%T}", int(AT.timestamp())
LOGGER = f"{AT + timedelta(hours=1):%F %T}"  # on standard time all year


class Device(NamedTuple):
    """`rows` have the key, the time, and then the `columns`. `route`: an MQTT topic, or the target of a request."""

    source: str
    keys: str
    route: str
    messages: list[str]
    columns: dict[str, str]
    rows: list[tuple[Any, ...]]
    warnings: tuple[str, ...] = ()


def _uplink(time: str, count: int, decoded: Any) -> str:
    device = {"tenantName": "Plant", "deviceName": "silo", "devEui": "0101010101010101", "tags": {}}
    gateways = [{"gatewayId": "0016c001f153a14c", "rssi": -36, "snr": 10.5}]
    event = {"deduplicationId": "3ac7e3c4-4401-4b8d-9386-a5c902f9202d", "time": time, "deviceInfo": device}
    return json.dumps(event | {"devAddr": "00189440", "fCnt": count, "fPort": 1, "rxInfo": gateways, **decoded})


DEVICES = {
    "tasmota": Device(
        "{mqtt}/tele/+/SENSOR",
        "fields: {time: Time, key: $topic.1, celsius: AM2301.Temperature float, energy_*: ENERGY float}",
        "tele/attic/SENSOR",
        [
            '{"Time":"1970-01-01T00:00:07","AM2301":{"Temperature":nan},"ENERGY":{"Total":15.349,"Power":0}}',
            f'{{"Time":"{LOCAL}","AM2301":{{"Temperature":21.5}},"ENERGY":{{"Total":15.350,"Power":1200}}}}\0',
        ],
        {"celsius": "double", "energy_Total": "double", "energy_Power": "double"},
        [("attic", ARRIVAL, None, 15.349, 0.0), ("attic", AT, 21.5, 15.35, 1200.0)],
        ("never set",),
    ),
    "zigbee": Device(
        "{mqtt}/zigbee2mqtt/+",
        "fields: {time: last_seen, temperature: float, volts: voltage * 0.001, linkquality: int16, state: bool}",
        "zigbee2mqtt/Veranda 01",
        [
            '{"battery":100,"linkquality":39,"temperature":null,"voltage":null,"state":"OFF"}',
            f'{{"last_seen":"{ISO}.250Z","linkquality":42,"temperature":16,"voltage":3005,"state":"ON"}}',
        ],
        {"temperature": "double", "volts": "double", "linkquality": "int16", "state": "bool"},
        [
            ("zigbee2mqtt/Veranda 01", ARRIVAL, None, None, 39, False),
            ("zigbee2mqtt/Veranda 01", AT + timedelta(milliseconds=250), 16.0, 3.005, 42, True),
        ],
        ("a record has none",),
    ),
    "shelly1": Device(  # without any declaration
        "{mqtt}/shellies/+/relay/0/power",
        "",
        "shellies/plug/relay/0/power",
        ["unavailable", "9.50", "1200.00"],
        {"value": "double"},
        [("shellies/plug/relay/0/power", ARRIVAL, watts) for watts in (None, 9.5, 1200.0)],
        ("the placeholder 'unavailable'",),
    ),
    "shelly2": Device(
        "{mqtt}/+/events/rpc",
        'fields: {key: src, time: params.ts, watts: "params.switch:0.apower float",'
        ' output: "params.switch:0.output bool"}',
        "pro4pm/events/rpc",
        [
            '{"src":"pro4pm","method":"NotifyStatus","params":{"ts":4.21,"switch:0":{"id":0,"output":true}}}',
            f'{{"src":"pro4pm","method":"NotifyStatus","params":{{"ts":{UNIX}.04,"switch:0":{{"apower":8.9}}}}}}',
        ],
        {"watts": "double", "output": "bool"},
        [("pro4pm", ARRIVAL, None, True), ("pro4pm", AT + timedelta(milliseconds=40), 8.9, None)],
        ("never set",),
    ),
    "chirpstack": Device(
        "webhook:/lora",
        "fields: {key: deviceInfo.devEui, time: time, event: $query.event text, address: devAddr text,"
        " rssi: rxInfo.0.rssi int, level: object.level float null=65535}",
        "/lora?event=up",
        [
            _uplink(f"{ISO}.775023242+00:00", 0, {}),
            _uplink(f"{ISO}Z", 1, {"object": {"level": 65535}}),
            _uplink("2106-02-07T06:28:15Z", 2, {"object": {"level": "3.25"}}),
        ],
        {"event": "string", "address": "string", "rssi": "int64", "level": "double"},
        [
            ("0101010101010101", time, "up", "00189440", -36, level)
            for time, level in [(AT + timedelta(milliseconds=775), None), (AT, None), (ARRIVAL, 3.25)]
        ],
        ("in the future",),
    ),
    "github": Device(
        "webhook:/github?signature=github&secret=${{secret:github}}",
        "fields: {event: $header.X-GitHub-Event text, run: workflow_run.id int,"
        " ended: workflow_run.updated_at timestamptz}",
        "/github",
        [f'{{"action":"completed","workflow_run":{{"id":9007199254740993,"updated_at":"{ISO}Z"}}}}'],
        {"event": "string", "run": "int64", "ended": "timestamp[us, tz=UTC]"},
        [(None, ARRIVAL, "workflow_run", 9007199254740993, AT)],
    ),
    "ecowitt": Device(
        "webhook:/report",
        "fields: {time: dateutc zone=UTC, celsius: tempf * 0.5 - 15 null=-9999, model: text}",
        "/report",
        [f"tempf={tempf}&dateutc={at}&model=GW1000+Pro" for tempf, at in [(-9999, "now"), (70.2, f"{AT:%F+%T}")]],
        {"celsius": "double", "model": "string"},
        [(None, ARRIVAL, None, "GW1000 Pro"), (None, AT, 20.1, "GW1000 Pro")],
        ("'now' is not a time",),
    ),
    "telegraf": Device(
        "webhook:/write",
        "format: influx",
        "/write",
        [f"disk,host=007,path=/mnt/a\\ b free=12,inodes=7i {UNIX}000000000\ndisk,host=008,path=/ free=0.5,inodes=8i"],
        {"measurement": "string", "host": "string", "path": "string", "free": "double", "inodes": "integer"},
        [(None, AT, "disk", "007", "/mnt/a b", 12.0, 7), (None, ARRIVAL, "disk", "008", "/", 0.5, 8)],
    ),
    "prices": Device(  # one page for each message
        "{api}/prices#every=1h&items=data",
        'fields: {time: start format=ms, zip: text, price: "decimal(6,2)"}',
        "",
        [
            json.dumps({"data": [{"start": UNIX * 1000, "zip": "01067", "price": price}]})
            for price in ("n/a", "9.50", 1200)
        ],
        {"zip": "string", "price": "decimal128(6, 2)"},
        [(None, AT, "01067", price) for price in (None, Decimal("9.50"), Decimal("1200.00"))],
        ("'n/a' is not a valid decimal(6,2)",),
    ),
    "sunspec": Device(  # see `SUNSPEC` in modbus.py
        "{modbus}/1?every=1h",
        "fields: {volts: holding 40079 uint16 sf=40082, watts: holding 40083 int16 sf=40084 null=0x8000}",
        "",
        [],
        {"volts": "double", "watts": "double", "quality": "string"},
        [("sunspec", ARRIVAL, 230.1, None, "bad")],
    ),
    "campbell": Device(  # a file for each message; `keys` has the values of --field
        "",
        "time=TIMESTAMP zone=+01:00;celsius=AirT_Avg float null=-7999;record=RECORD int",
        "",
        [
            '"TOA5","Mast","CR1000X","4711","CR1000X.Std.05","CPU:mast.CR1X","1234","Table10"\r\n'
            f'"TIMESTAMP","RECORD","AirT_Avg"\r\n"TS","RN","Deg C"\r\n"","","Avg"\r\n{rows}'
            for rows in (f'"{LOGGER}",1,"NAN"\r\n', f'"{LOGGER}",2,-7999\r\n"{LOGGER}",3,-12.5\r\n')
        ],
        {"celsius": "double", "record": "int64"},
        [(None, AT, None, 1), (None, AT, None, 2), (None, AT, -12.5, 3)],
    ),
}
