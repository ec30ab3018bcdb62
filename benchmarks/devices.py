"""The CPU time of a stage that polls a list of Modbus or S7 devices, or subscribes to OPC UA tags, once a second.

    python benchmarks/devices.py modbus --count 300 --dead 100
    python benchmarks/devices.py modbus --count 100 --separate    # a stage for each device
    python benchmarks/devices.py s7 --count 100
    python benchmarks/devices.py opcua --count 5000

The whole platform counts, including its broker and live values. The simulators do not.
"""

import argparse
import asyncio
import random
import struct
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import json

import psutil
from asyncua import ua

from headworks.home import Layout
from headworks.unit.calls import Endpoint, call_once
from support.cli import Site, site
from support.modbus_fleet import modbus_fleet
from support.opcua import add_variable, opcua_server
from support.ports import free_port
from support.snap7_server import snap7_server
from support.waiting import wait_for

FIELDS = json.dumps({f"r{n}": f"holding {n} int16 * 0.1" for n in range(10)})


@contextmanager
def modbus(here: Site, options: argparse.Namespace) -> Iterator[str]:
    with modbus_fleet(options.count) as fleet:
        fleet.silent = {(device, 1) for device in range(options.dead)}
        hosts = [f"127.0.0.1:{port}" for port in fleet.ports]
        sources = [f"'modbus://{host}'" for host in hosts] if options.separate else [f"'modbus://*', hosts: {hosts}"]
        yield "".join(
            f"  s{n}: {{from: {source}, fields: {FIELDS}, to: readings}}\n" for n, source in enumerate(sources)
        )


@contextmanager
def s7(here: Site, options: argparse.Namespace) -> Iterator[str]:
    """Each device has 20 values, and its own connection. The server accepts all 256 combinations of rack and slot."""
    fields = {f"real{n}": f"DB1.DBD{4 * n} REAL" for n in range(12)}
    fields |= {f"int{n}": f"MW{2 * n} INT * 0.1" for n in range(4)} | {f"bit{n}": f"I0.{n}" for n in range(4)}
    reals = struct.pack(">12f", *(random.uniform(0, 100) for _ in range(12)))
    with snap7_server(port := free_port(), {1: reals, "M": random.randbytes(8), "I": b"\x05"}):
        rows = [f"plc{n},127.0.0.1:{port},{n // 32},{n % 32}\n" for n in range(options.count)]
        (here.folder / "hosts.csv").write_text("name,host,rack,slot\n" + "".join(rows))
        yield f"  plcs: {{from: 's7://*', hosts: 'csv:hosts.csv', fields: {json.dumps(fields)}, to: readings}}\n"


@contextmanager
def opcua(here: Site, options: argparse.Namespace) -> Iterator[str]:
    async def change(server: Any) -> None:
        while True:
            now = datetime.now(UTC)
            for node in nodes:
                value = ua.DataValue(ua.Variant.from_python(round(random.uniform(0, 100), 2)), SourceTimestamp=now)
                await server.write_attribute_value(node.nodeid, value)
            await asyncio.sleep(1 - time.time() % 1)

    with opcua_server(port := free_port()) as server:
        folders = [server.nodes.objects.add_folder(2, f"Line{n}") for n in range(100)]
        nodes = [add_variable(folders[n % 100], f"ns=2;s=Tag{n}", f"Tag{n}", 0.0) for n in range(options.count)]
        rows = [f"tag{n},ns=2;s=Tag{n}\n" for n in range(options.count)]
        (here.folder / "tags.csv").write_text("name,node\n" + "".join(rows))
        changing = asyncio.run_coroutine_threadsafe(change(server.aio_obj), server.tloop.loop)
        yield f"  plc: {{from: 'opc.tcp://127.0.0.1:{port}', tags: 'csv:tags.csv', to: readings}}\n"
        changing.cancel()


def get(here: Site, path: str) -> Any:
    return json.loads(call_once(Endpoint(str(here.home / Layout.SYSTEM_SOCKET), ""), "GET", path))


def totals(here: Site) -> tuple[float, ...]:
    """The time, the CPU seconds of the platform and of its system process, the records, and their bytes."""
    boot = psutil.Process(here.pid("boot"))
    cpu_s = {process.pid: sum(process.cpu_times()[:2]) for process in (boot, *boot.children(recursive=True))}
    records = sum(target["delivered"] for (target,) in get(here, "/v1/stages")["stages"].values())
    size_bytes = sum(len(path.read_bytes().rstrip(b"\0")) for path in here.home.rglob("readings-0/*.log"))
    return time.monotonic(), sum(cpu_s.values()), cpu_s[here.pid("system")], records, size_bytes


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("source", choices=["modbus", "opcua", "s7"])
    parser.add_argument("--count", type=int, default=300)
    parser.add_argument("--dead", type=int, default=0, help="Modbus devices that never respond")
    parser.add_argument("--separate", action="store_true", help="one stage for each Modbus device")
    parser.add_argument("--seconds", type=float, default=20)
    options = parser.parse_args()
    with site() as here, {"modbus": modbus, "opcua": opcua, "s7": s7}[options.source](here, options) as stages:
        here.up(f"stages:\n{stages}")
        wait_for(lambda: get(here, "/v1/devices")["total"] == options.count)
        before = totals(here)
        time.sleep(options.seconds)
        wall_s, cpu_s, system_s, records, size_bytes = (
            new - old for new, old in zip(totals(here), before, strict=True)
        )
        began_at = time.monotonic()
        get(here, "/v1/devices")
        page_ms = 1000 * (time.monotonic() - began_at)
    print(f"{records / wall_s:,.0f} records/s, {cpu_s / wall_s:.1%} of a core (system process {system_s / wall_s:.1%})")
    print(
        f"per record: {cpu_s / records * 1e6:.0f} µs, {size_bytes / records:.1f} bytes; device page: {page_ms:.0f} ms"
    )


if __name__ == "__main__":
    main()
