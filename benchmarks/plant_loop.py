"""The baseline of `whole_platform.py`: the same work in one plain Python loop.

Once a second it appends the new readings to a log and syncs it. Only then does it acknowledge messages, and store
results together with the log position. That is all that a recovery would need; the recovery itself is left out.
"""

import json
import os
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO

from pymodbus.client import ModbusTcpClient

ModbusTcpClient._run_async = False  # the default starts a thread for each client, which would inflate the baseline

WINDOW_S = 10
TABLES = """
create table readings (n bigint, sensor text, sent float8, fahrenheit float8);
create table means (key text, mean float8, n bigint);
create table meter (volts bigint, amps bigint, level bigint);
create table positions as select 0::bigint as position;
"""


def deadlines() -> Iterator[float]:
    deadline = time.monotonic()
    while True:
        yield (deadline := deadline + 1)


def poll(device: ModbusTcpClient) -> dict[str, int]:
    return dict(zip(("volts", "amps", "level"), device.read_holding_registers(0, count=3).registers, strict=True))


def append(log: BinaryIO, lines: Sequence[bytes]) -> None:
    log.write(b"".join(line + b"\n" for line in lines))
    os.fdatasync(log.fileno())


def meters(log: BinaryIO, port: int, count: int) -> None:
    devices = [ModbusTcpClient("127.0.0.1", port=port) for _ in range(count)]
    for deadline in deadlines():
        readings = map(poll, devices)
        append(log, [json.dumps({**row, "watts": row["volts"] * row["amps"]}).encode() for row in readings])
        time.sleep(max(0.0, deadline - time.monotonic()))


def subscribe(port: int, inbox: list[Any], receive_max: int = 1000) -> Any:
    from paho.mqtt.client import CallbackAPIVersion, Client, MQTTv5, PacketTypes, Properties

    client = Client(CallbackAPIVersion.VERSION2, "loop", protocol=MQTTv5, manual_ack=True)
    client.on_message = lambda _client, _data, message: inbox.append(message)
    properties = Properties(PacketTypes.CONNECT)
    properties.ReceiveMaximum, properties.SessionExpiryInterval = receive_max, 3600
    client.connect("127.0.0.1", port, clean_start=False, properties=properties)
    client.subscribe("plant/#", qos=1)
    return client


def plant(log: BinaryIO, modbus_port: int, mqtt_port: int, url: str) -> None:
    import psycopg
    import pyarrow as pa
    import pyarrow.parquet as pq

    inbox, window = list[Any](), defaultdict[str, list[float]](list)
    client, device = subscribe(mqtt_port, inbox), ModbusTcpClient("127.0.0.1", port=modbus_port)
    archive = list[tuple[int, str, float, float]]()
    with psycopg.connect(url) as database, database.cursor() as cursor:
        cursor.execute(TABLES)
        try:
            for second, deadline in enumerate(deadlines(), 1):
                while (left_s := deadline - time.monotonic()) > 0:
                    client.loop(left_s)
                meter = poll(device)
                append(log, [json.dumps(meter).encode(), *(message.payload for message in inbox)])
                with cursor.copy("copy readings from stdin") as copy:
                    for message in inbox:
                        client.ack(message.mid, message.qos)
                        if (value := json.loads(message.payload))["quality"] == "good":
                            archive.append((value["n"], value["sensor"], value["sent"], value["celsius"] * 1.8 + 32))
                            window[value["sensor"]].append(archive[-1][3])
                            copy.write_row(archive[-1])
                inbox.clear()
                if second % WINDOW_S == 0:
                    means = [(key, sum(values) / len(values), len(values)) for key, values in window.items()]
                    cursor.executemany("insert into means values (%s, %s, %s)", means)
                    window.clear()
                cursor.execute("insert into meter values (%s, %s, %s)", list(meter.values()))
                cursor.execute("update positions set position = %s", [log.tell()])
                database.commit()
        finally:  # like the stage, which writes a file every hour and at shutdown
            columns = zip(("n", "sensor", "sent", "fahrenheit"), zip(*archive, strict=True), strict=False)
            pq.write_table(pa.table(dict(columns)), "archive.parquet")


def main(workload: str, modbus_port: str, *arguments: str) -> None:
    """Runs until SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with Path("readings.log").open("ab", buffering=0) as log:
        if workload == "plant":
            plant(log, int(modbus_port), int(arguments[0]), arguments[1])
        else:
            meters(log, int(modbus_port), int(arguments[0]))
