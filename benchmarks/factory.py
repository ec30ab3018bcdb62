"""What a factory with 10,000 readings a second costs, beside a plain loop. See factory.yaml.

    python benchmarks/factory.py --seconds 600
    python benchmarks/factory.py --alone --overload     # then saturate the MQTT source, and let it recover

The count and the sum of each source's values are verified in the archive, and the count in PostgreSQL. The simulators,
Mosquitto and PostgreSQL are not measured.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import duckdb
import factory_devices as devices
import machine
import psutil
import psycopg
import yaml

from headworks.client import Client
from headworks.streams.address import bootstrap_of
from headworks.streams.client.connect import connect
from support.mosquitto import mosquitto
from support.ports import free_port, own_folder
from support.postgresql import NO_SYNC, postgresql
from support.processes import started

HERE = Path(__file__).resolve().parent
PATIENCE_S, SAMPLE_S = 300, 5
OVERLOAD = 25  # times the usual rate of MQTT messages
Events = list[tuple[str, float]]  # the key and time of spikes or alarms


class Factory(NamedTuple):
    directory: Path
    modbus_port: int
    opcua_port: int
    mqtt_port: int
    database: str
    simulators: dict[str, devices.Simulator]  # by the field that they account for

    def set_rate(self, rate: int) -> None:
        for simulator in self.simulators.values():
            simulator.rate.value = rate

    def readings(self) -> int:
        counts = {field: simulator.count.value for field, simulator in self.simulators.items()}
        return counts.pop("r0") * devices.REGISTERS + sum(counts.values())


def seconds_until(is_reached: Callable[[], object], what: str) -> float:
    started_at = time.monotonic()
    while not is_reached():
        assert time.monotonic() - started_at < PATIENCE_S, f"timed out waiting for {what}"
        time.sleep(1)
    return time.monotonic() - started_at


@contextmanager
def factory() -> Iterator[Factory]:
    directory, modbus_port, opcua_port = own_folder("home", prefix="hw-bench-"), free_port(), free_port()
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        hub = stack.enter_context(
            mosquitto(directory, "max_inflight_messages 0\nmax_queued_messages 0\nlog_dest stderr")
        )
        simulators = {
            "r0": stack.enter_context(devices.simulated(devices.meters, devices.METERS, modbus_port)),
            "value": stack.enter_context(devices.simulated(devices.plc, devices.TAGS, opcua_port)),
            "celsius": stack.enter_context(devices.simulated(devices.sensors, devices.SENSORS, hub.port)),
        }
        database = stack.enter_context(postgresql(NO_SYNC)).url("factory")
        (directory / "site").mkdir()
        yield Factory(directory, modbus_port, opcua_port, hub.port, database, simulators)


def write_configuration(plant: Factory) -> list[str]:
    """Returns the names of the rules."""
    site, config = plant.directory / "site", yaml.safe_load((HERE / "factory.yaml").read_text())
    config["vars"] = {
        "mqtt": f"mqtt://127.0.0.1:{plant.mqtt_port}",
        "plc": f"opc.tcp://127.0.0.1:{plant.opcua_port}",
        "database": plant.database,
    }
    (site / "platform.yaml").write_text(yaml.safe_dump(config, sort_keys=False))
    meters = (f"meter{n},{devices.meter_host(n)},{plant.modbus_port}\n" for n in range(devices.METERS))
    (site / "meters.csv").write_text("name,host,port\n" + "".join(meters))
    registers = (f"r{n},holding,{n},uint16,0.01\n" for n in range(devices.REGISTERS))
    (site / "registers.csv").write_text("name,table,address,type,scale\n" + "".join(registers))
    tags = (f"{name},s={name}\n" for name in map(devices.tag_name, range(devices.TAGS)))
    (site / "tags.csv").write_text("name,node\n" + "".join(tags))
    return list(config["alerts"]["rules"])


def follow_alarms(home: Path, rules: Sequence[str], alarms: Events, done: threading.Event) -> None:
    offsets = {(f"alerts.{rule}", 0): 0 for rule in rules}
    with connect(bootstrap_of(str(home), "embedded"), 60) as client:
        while not done.is_set():
            for batch in client.fetch(dict(offsets), 500):
                offsets[batch.topic, 0] = batch.following
                values = [json.loads(record.value) for record in batch.records]
                alarms += [(value["subject"], time.time()) for value in values if value["state"] == "firing"]


@contextmanager
def headworks(plant: Factory, alarms: Events) -> Iterator[int]:
    home, done = plant.directory / "home", threading.Event()
    env = {"PATH": os.environ["PATH"], "HOME": str(plant.directory), "HEADWORKS_HOME": str(home)}
    reader = threading.Thread(target=follow_alarms, args=(home, write_configuration(plant), alarms, done))

    def hw(*words: str) -> str:
        command = [Path(sys.executable).with_name("hw"), *words]
        result = subprocess.run(
            command, env=env, cwd=plant.directory / "site", capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def has_all_devices() -> bool:
        return Client(home).call("GET", "/v1/devices?limit=1")["total"] >= devices.METERS + devices.TAGS

    with ExitStack() as stack:
        stack.callback(hw, "down")
        hw("up", ".", "--wait")
        seconds_until(has_all_devices, "the first readings")
        reader.start()
        stack.callback(reader.join)
        stack.callback(done.set)
        yield int((home / "runtime/boot/pid").read_text().split()[0])


@contextmanager
def plain_loop(plant: Factory, alarms: Events) -> Iterator[int]:
    code = f"import sys; sys.path.insert(0, {str(HERE)!r}); import factory_loop; factory_loop.main(*sys.argv[1:])"
    site, arguments = plant.directory / "site", (plant.modbus_port, plant.opcua_port, plant.mqtt_port, plant.database)
    with started([sys.executable, "-c", code, *map(str, arguments)], cwd=site) as process:
        seconds_until((site / "alarms").exists, "the first readings")
        yield process.pid
        process.terminate()
        process.wait()
    alarms += [(key, float(at)) for key, at in map(str.split, (site / "alarms").read_text().splitlines())]


def collect_spikes(plant: Factory, spikes: Events) -> None:
    for simulator in plant.simulators.values():
        while not simulator.spikes.empty():
            spikes.append(simulator.spikes.get())


def measure(plant: Factory, root: int, seconds: int, spikes: Events) -> dict[str, float]:
    processes = [psutil.Process(root), *psutil.Process(root).children(recursive=True)]
    pids = [process.pid for process in processes]
    cpu_s, readings, started_at, memory_mb = machine.cost(pids).cpu_s, plant.readings(), time.monotonic(), []
    for _ in range(max(2, seconds // SAMPLE_S)):
        time.sleep(SAMPLE_S)
        memory_mb.append(machine.memory_mb(pids))
        collect_spikes(plant, spikes)
    took_s, half = time.monotonic() - started_at, len(memory_mb) // 2
    assert all(process.is_running() for process in processes), "a process has exited"
    return {
        "readings per second": (plant.readings() - readings) / took_s,
        "CPU, % of a core": (machine.cost(pids).cpu_s - cpu_s) / took_s * 100,
        "PSS in the first half, MB": statistics.median(memory_mb[:half]),
        "PSS in the second half, MB": statistics.median(memory_mb[half:]),
    }


def overload(plant: Factory) -> str:
    def conditions() -> list[str]:
        listed = Client(plant.directory / "home").platform()["conditions"]
        return [item["id"] for item in listed if item["id"].startswith(("stage-missed:", "stage-delay:"))]

    assert not conditions(), conditions()
    plant.simulators["celsius"].rate.value = OVERLOAD
    raised_s = seconds_until(lambda: "stage-missed:main/sensors" in conditions(), "the condition")
    plant.set_rate(1)
    cleared_s = seconds_until(lambda: not conditions(), "the recovery")
    raised = f"At {OVERLOAD} times the MQTT rate, the saturation was reported after {raised_s:.0f} s."
    return f"{raised} All conditions had cleared {cleared_s:.0f} s after the overload."


def has_all_windows(plant: Factory) -> bool:
    sent = sum(simulator.count.value for simulator in plant.simulators.values())
    with psycopg.connect(plant.database) as database, suppress(psycopg.errors.UndefinedTable):
        return database.execute("select sum(n) from means").fetchone() == (sent,)
    return False


def verify_archive(plant: Factory) -> None:
    table = f"read_parquet('{plant.directory}/site/archive/*.parquet', union_by_name=true)"
    for field, simulator in plant.simulators.items():
        stored = duckdb.sql(f"select count(*), sum(round({field} * 100)) from {table} where {field} > 0").fetchall()
        assert stored == [(simulator.count.value, simulator.cents.value)], (field, stored, simulator.count.value)


def latencies_s(spikes: Events, alarms: Events) -> list[float]:
    """Fails if a spike has raised no alarm."""
    raised = defaultdict[str, list[float]](list)
    for key, at in alarms:
        raised[key].append(at)
    return sorted(raised[key].pop(0) - at for key, at in spikes)


def bytes_per_reading(plant: Factory, pattern: str) -> float:
    return sum(path.stat().st_size for path in plant.directory.glob(pattern)) / plant.readings()


def run(contender: Callable, options: argparse.Namespace, remarks: list[str]) -> dict[str, float]:
    spikes, alarms, is_platform = Events(), Events(), contender is headworks
    with factory() as plant:
        with contender(plant, alarms) as root:
            plant.set_rate(1)
            time.sleep(options.warm_up)
            figures = measure(plant, root, options.seconds if is_platform else options.loop_seconds, spikes)
            log = "home/**/readings-0/*.log" if is_platform else "site/readings.log"
            figures["bytes per reading in the log"] = bytes_per_reading(plant, log)
            if options.overload and is_platform:
                remarks.append(overload(plant))
            plant.set_rate(0)
            seconds_until(lambda: has_all_windows(plant), "the last window")
        verify_archive(plant)
        figures["bytes per reading in the archive"] = bytes_per_reading(plant, "site/archive/*.parquet")
    taken_s = latencies_s(spikes, alarms)
    return figures | {
        "reading to alarm, median, s": statistics.median(taken_s),
        "reading to alarm, p99, s": taken_s[len(taken_s) * 99 // 100],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=int, default=60, help="of the measurement")
    parser.add_argument("--loop-seconds", type=int, default=60, help="the same for the plain loop")
    parser.add_argument("--warm-up", type=float, default=10, help="seconds before it")
    parser.add_argument("--alone", action="store_true", help="without the plain loop")
    parser.add_argument("--overload", action="store_true", help="afterwards, saturate the MQTT source")
    options = parser.parse_args()
    print(f"{machine.describe()}\n")
    remarks = list[str]()
    theirs = {} if options.alone else run(plain_loop, options, remarks)
    ours = run(headworks, options, remarks)
    print("| | Headworks | plain loop | Headworks ÷ loop |\n|---|---|---|---|")
    for name, value in ours.items():
        form = ",.0f" if value >= 30 else ".1f"
        baseline = f"{theirs[name]:{form}} | {value / theirs[name]:.2f}" if theirs else "– | –"
        print(f"| {name} | {value:{form}} | {baseline} |")
    print("", *remarks, sep="\n")


if __name__ == "__main__":
    main()
