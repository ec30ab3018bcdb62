"""The baseline of `factory.py`: the same work in one plain Python loop, with the usual client libraries.

Once a second it syncs the new readings to a log, acknowledges them and checks the thresholds. It has no recovery code.
"""

import asyncio
import json
import signal
import threading
import time
from collections import defaultdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg
import pyarrow as pa
import pyarrow.parquet as pq
from asyncua import Client, ua
from factory_devices import METERS, NAMESPACE, REGISTERS, TAGS, meter_host, tag_name
from plant_loop import append, deadlines, subscribe
from pymodbus.client import ModbusTcpClient

WINDOW_S, FILE_ROWS = 10, 200_000
THRESHOLDS = {f"r{number}": (90, 95) for number in range(REGISTERS)} | {"value": (90,), "celsius": range(90, 100)}
SCHEMA = pa.schema([("key", pa.string()), *((name, pa.float64()) for name in ("time", *THRESHOLDS))])
Row = dict[str, Any]


async def follow_tags(port: int, inbox: list[Row], subscribed: threading.Event) -> None:
    def changed(node: Any, value: float, _data: object) -> None:
        inbox.append({"key": node.nodeid.Identifier, "time": time.time(), "value": value})

    async with Client(f"opc.tcp://127.0.0.1:{port}", timeout=60, watchdog_intervall=60) as client:
        namespace = await client.get_namespace_index(NAMESPACE)
        subscription = await client.create_subscription(500, SimpleNamespace(datachange_notification=changed))
        nodes = [client.get_node(ua.NodeId(tag_name(number), namespace)) for number in range(TAGS)]
        await subscription.subscribe_data_change_many(nodes, queuesize=100)
        subscribed.set()
        await asyncio.Event().wait()


def taken(inbox: list[Any]) -> list[Any]:
    items = inbox[:]
    del inbox[: len(items)]
    return items


def poll(number: int, meter: ModbusTcpClient) -> Row:
    values = meter.read_holding_registers(0, count=REGISTERS).registers
    return {"key": f"meter{number}", "time": time.time()} | {f"r{n}": value / 100 for n, value in enumerate(values)}


def is_violation(row: Row) -> bool:
    return any(value > limit for name, value in row.items() for limit in THRESHOLDS.get(name, ()))


def main(modbus_port: str, opcua_port: str, mqtt_port: str, url: str) -> None:
    """Runs until SIGTERM."""
    stopping, subscribed = threading.Event(), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    changes, messages, archive = list[Row](), list[Any](), list[pa.RecordBatch]()
    threading.Thread(target=asyncio.run, args=[follow_tags(int(opcua_port), changes, subscribed)], daemon=True).start()
    hub = subscribe(int(mqtt_port), messages, receive_max=20_000)
    meters = [ModbusTcpClient(meter_host(number), port=int(modbus_port)) for number in range(METERS)]
    window = defaultdict[str, list[float]](list)
    subscribed.wait()
    Path("archive").mkdir()
    with psycopg.connect(url, autocommit=True) as database, Path("readings.log").open("ab", buffering=0) as log:
        database.execute("create table means (key text, mean float8, n bigint)")
        for second, deadline in enumerate(deadlines(), 1):
            while (left_s := deadline - time.monotonic()) > 0:
                hub.loop(left_s)
            rows = [poll(number, meter) for number, meter in enumerate(meters)] + taken(changes)
            rows += [{"key": item.topic, "time": time.time(), **json.loads(item.payload)} for item in messages]
            append(log, [json.dumps(rows).encode()])
            for message in taken(messages):
                hub.ack(message.mid, message.qos)
            with Path("alarms").open("a") as alarms:
                alarms.writelines(f"{row['key']} {time.time()}\n" for row in filter(is_violation, rows))
            for row in rows:
                if value := row.get("r0") or row.get("value") or row.get("celsius"):
                    window[row["key"]].append(value)
            if second % WINDOW_S == 0:
                with database.cursor().copy("copy means from stdin") as copy:
                    for key, values in window.items():
                        copy.write_row((key, sum(values) / len(values), len(values)))
                window.clear()
            archive.append(pa.RecordBatch.from_pylist(rows, SCHEMA))
            if (is_last := stopping.is_set()) or sum(map(len, archive)) >= FILE_ROWS:
                pq.write_table(pa.Table.from_batches(taken(archive)), f"archive/{second}.parquet", compression="zstd")
            if is_last:
                return
