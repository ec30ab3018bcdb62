"""What a whole platform costs at low rates, beside a plain loop and, if it is on PATH, Telegraf. Needs root.

    python benchmarks/whole_platform.py
    python benchmarks/whole_platform.py --hw ../older/.venv/bin/hw --alone      # a baseline

Each run writes to an ext4 loop device of its own. Mosquitto, PostgreSQL and the Modbus server are not counted. Use an
otherwise idle machine: load merges commits, which hides their cost.
"""

import argparse
import itertools
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import plant_telegraf
import psutil
import psycopg
import yaml
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

from support.modbus import modbus_server
from support.mosquitto import mosquitto
from support.ports import free_port, own_folder
from support.postgresql import NO_SYNC, postgresql
from support.processes import started
from support.waiting import wait_for

HERE = Path(__file__).resolve().parent
SENSORS, DEVICES, IDLE_STAGES = 200, 10, 20
DISK_BYTES, SECTOR_BYTES = 1 << 30, 512
FLASH, FLASH_SETTING = "Headworks, `commit_interval: 10s`", {"commit_interval": "10s"}
WATTS = "select volts * amps as watts from records"
LATENCY = """
select percentile_cont(array[0.5, 0.99])
within group (order by extract(epoch from pg_xact_commit_timestamp(xmin)) - sent)
from readings where sent between %s and %s
"""
Contender = Callable[
    [Path], AbstractContextManager[int]
]  # runs in a directory, and yields the root of its process tree


@contextmanager
def disk() -> Iterator[Path]:
    """A new file system. It is initialised completely, or the kernel would do that during the measurement."""
    root = own_folder("disk/home", prefix="hw-bench-")
    image, directory = root / "image", root / "disk"
    try:
        directory.mkdir()
        with image.open("wb") as file:
            file.truncate(DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image], check=True)
        subprocess.run(["mount", "-o", "loop,noatime", image, directory], check=True)
        try:
            yield directory
        finally:
            subprocess.run(["umount", "--lazy", directory], check=True)
    finally:
        shutil.rmtree(root, ignore_errors=True)


def disk_counters(directory: Path) -> tuple[int, int]:
    """The bytes written to the device and its cache flushes, including what is still in the page cache."""
    subprocess.run(["sync", "--file-system", directory], check=True)
    device = directory.stat().st_dev
    fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return int(fields[6]) * SECTOR_BYTES, int(fields[15])


def measure(pid: int, directory: Path, seconds: float) -> str:
    """The cells for CPU, memory, wake-ups, syncs and writes."""
    pids = [pid, *(child.pid for child in psutil.Process(pid).children(recursive=True))]
    (first_bytes, first_flushes), before, started_at = disk_counters(directory), machine.cost(pids), time.monotonic()
    time.sleep(seconds)
    after, took_s = machine.cost(pids), time.monotonic() - started_at
    last_bytes, last_flushes = disk_counters(directory)
    cells = (
        f"{(after.cpu_s - before.cpu_s) / took_s * 100:.2f}",
        f"{machine.memory_mb(pids):.0f}",
        f"{(after.wakes - before.wakes) / took_s:.0f}",
        f"{(last_flushes - first_flushes) / took_s:.1f}",
        f"{(last_bytes - first_bytes) / took_s * 86400 / 1e9:.1f}",
    )
    return " | ".join(cells)


@contextmanager
def headworks(hw: Path, config: dict[str, object], directory: Path) -> Iterator[int]:
    (site := directory / "site").mkdir()
    (site / "platform.yaml").write_text(yaml.safe_dump({"platform": "plant", **config}, sort_keys=False))
    env = {"PATH": os.environ["PATH"], "HOME": str(directory), "HEADWORKS_HOME": str(directory / "home")}

    def run(*words: str) -> None:
        done = subprocess.run([hw, *words], env=env, cwd=site, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    try:
        run("up", ".", "--wait")
        yield int((directory / "home/runtime/boot/pid").read_text().split()[0])
        run("status")  # a failed stage would be cheap
    finally:
        run("down", "--force")


@contextmanager
def program(command: Sequence[object], directory: Path) -> Iterator[int]:
    with started(list(map(str, command)), cwd=directory) as process:
        yield process.pid
        assert process.poll() is None, f"{command[0]} has exited"


def loop(*arguments: object) -> Contender:
    code = f"import sys; sys.path.insert(0, {str(HERE)!r}); import plant_loop; plant_loop.main(*sys.argv[1:])"
    return partial(program, [sys.executable, "-c", code, *arguments])


def telegraf(config: str, directory: Path) -> AbstractContextManager[int]:
    (directory / "telegraf.conf").write_text(config)
    return program(["telegraf", "--config", "telegraf.conf"], directory)


@contextmanager
def sensors(port: int) -> Iterator[None]:
    """Publishes evenly spread readings."""
    client, done = Client(CallbackAPIVersion.VERSION2), threading.Event()
    client.connect("127.0.0.1", port)
    client.loop_start()

    def publish() -> None:
        started_at = time.monotonic()
        for n in itertools.count():
            if done.wait(started_at + n / SENSORS - time.monotonic()):
                return
            sensor = f"s{n % SENSORS:03}"
            value = {"n": n, "sensor": sensor, "celsius": 21.53, "quality": "good", "sent": round(time.time(), 3)}
            client.publish(f"plant/{sensor}", json.dumps(value, separators=(",", ":")), qos=1)

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
        client.disconnect()
        client.loop_stop()


def run_plant(contender: Contender, mqtt_port: int, url: str, options: argparse.Namespace) -> str:
    with (
        disk() as directory,
        contender(directory) as pid,
        sensors(mqtt_port),
        psycopg.connect(url, autocommit=True) as database,
    ):

        def has_reading(after: float) -> bool:
            with suppress(psycopg.errors.UndefinedTable, psycopg.errors.UndefinedColumn):
                return bool(database.execute("select 1 from readings where sent > %s limit 1", [after]).fetchone())
            return False

        wait_for(partial(has_reading, 0.0), "the first reading")
        time.sleep(options.warm_up)
        started_at, cells, ended_at = time.time(), measure(pid, directory, options.seconds), time.time()
        wait_for(partial(has_reading, ended_at), "the last reading")
        period = [started_at, ended_at]
        numbers = [n for (n,) in database.execute("select n from readings where sent between %s and %s", period)]
        assert len(numbers) == len(set(numbers)) == max(numbers) - min(numbers) + 1, "lost or repeated readings"
        ((median_s, p99_s),) = database.execute(LATENCY, period).fetchone()
    return f"{cells} | {median_s:.2f} / {p99_s:.2f}"


def run_alone(contender: Contender, warm_up_s: float, seconds: float) -> str:
    with disk() as directory, contender(directory) as pid:
        time.sleep(warm_up_s)
        return f"{measure(pid, directory, seconds)} |"


def plant_rows(modbus_port: int, options: argparse.Namespace) -> Iterator[tuple[str, str]]:
    with postgresql((*NO_SYNC, "-c", "track_commit_timestamp=on")) as server:
        for number, name in enumerate(programs(options)):
            url, directory = server.url(f"plant{number}"), own_folder(prefix="hw-bench-")
            try:
                with mosquitto(directory, "max_inflight_messages 1000") as hub:
                    config = yaml.safe_load((HERE / "plant.yaml").read_text())
                    config["vars"] = {"mqtt": hub.url, "device": f"modbus://127.0.0.1:{modbus_port}/1", "database": url}
                    config |= FLASH_SETTING if name == FLASH else {}
                    contender = {
                        "plain loop": loop("plant", modbus_port, hub.port, url),
                        "Telegraf": partial(telegraf, plant_telegraf.plant(modbus_port, hub.port, url)),
                    }.get(name, partial(headworks, options.hw, config))
                    yield name, run_plant(contender, hub.port, url, options)
            finally:
                shutil.rmtree(directory)


def modbus_rows(modbus_port: int, options: argparse.Namespace) -> Iterator[tuple[str, str]]:
    fields = {name: f"holding {address} uint16" for address, name in enumerate(("volts", "amps", "level"))}
    stages = dict[str, object]()
    for n in range(DEVICES):
        stages[f"meter{n}"] = {"from": f"modbus://127.0.0.1:{modbus_port}/1", "fields": dict(fields), "to": f"meter{n}"}
        stages[f"watts{n}"] = {"from": f"meter{n}", "sql": WATTS, "to": f"watts{n}"}
    contenders = {
        "Headworks": partial(headworks, options.hw, {"stages": stages}),
        FLASH: partial(headworks, options.hw, {"stages": stages, **FLASH_SETTING}),
        "plain loop": loop("meters", modbus_port, DEVICES),
        "Telegraf": partial(telegraf, plant_telegraf.meters(modbus_port, DEVICES)),
    }
    for name in programs(options):
        yield name, run_alone(contenders[name], options.warm_up, options.seconds)


def idle_rows(_modbus_port: int, options: argparse.Namespace) -> Iterator[tuple[str, str]]:
    stages = {f"watts{n}": {"from": "quiet", "sql": WATTS, "to": f"watts{n}"} for n in range(IDLE_STAGES)}
    contender = partial(headworks, options.hw, {"topics": {"quiet": {}}, "stages": stages})
    yield "Headworks", run_alone(contender, options.settle, options.seconds)


def programs(options: argparse.Namespace) -> list[str]:
    """Older versions of Headworks lack the flash setting."""
    explained = subprocess.run([options.hw, "explain", "commit_interval"], capture_output=True, check=False)
    peers = [] if options.alone else ["plain loop", *(["Telegraf"] if shutil.which("telegraf") else [])]
    return ["Headworks", *([FLASH] if explained.returncode == 0 else []), *peers]


WORKLOADS = {
    "plant": ("plant", plant_rows),
    "modbus": (f"{DEVICES} Modbus devices", modbus_rows),
    "idle": (f"{IDLE_STAGES} idle stages", idle_rows),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--hw", type=os.path.abspath, default=Path(sys.executable).with_name("hw"))
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--alone", action="store_true", help="without the plain loop and Telegraf")
    parser.add_argument("--seconds", type=float, default=20, help="of each measurement")
    parser.add_argument("--warm-up", type=float, default=3, help="seconds before it")
    parser.add_argument("--settle", type=float, default=25, help="seconds before the measurement of idle stages")
    options = parser.parse_args()
    if os.geteuid():
        parser.error("mounting a loop device needs root")
    print(f"{machine.describe()}, {options.seconds:g} s each\n")
    print("| workload | program | CPU % | PSS MB | wake-ups/s | syncs/s | GB/day | latency s: median / p99 |")
    print("|---|---|---|---|---|---|---|---|")
    with modbus_server(port := free_port()):
        for title, rows in map(WORKLOADS.get, options.only):
            for name, cells in rows(port, options):
                print(f"| {title} | {name} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
