"""What a factory with 10,000 readings a second costs, beside a plain loop. See factory.yaml.

    python benchmarks/factory.py
    python benchmarks/factory.py --soak                 # ten minutes; fails below the full rate, or if memory grows
    python benchmarks/factory.py --collect modbus       # only the comparison with Telegraf, for one protocol
    python benchmarks/factory.py --alone --overload     # then saturate the MQTT source, and let it recover
    python benchmarks/factory.py --dashboard            # with ten panels that query the SQL endpoint every 5 s

The count and the sum of each source's values are verified in the archive, and the count in PostgreSQL. The simulators,
Mosquitto and PostgreSQL are not measured. If Telegraf is on PATH, both also collect each protocol on its own.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from math import ceil
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import duckdb
import factory_devices as devices
import factory_telegraf
import machine
import psutil
import psycopg
import yaml
from sql_dashboard import refreshing

from headworks.client import Client
from headworks.streams.address import bootstrap_of
from headworks.streams.client.connect import connect
from support.mosquitto import mosquitto
from support.ports import free_port, own_folder
from support.postgresql import NO_SYNC, postgresql
from support.processes import started

HERE = Path(__file__).resolve().parent
PATIENCE_S, SAMPLE_S = 300, 5
PANELS = 10
OVERLOAD = 25  # times the usual rate of MQTT messages
SOAK_S, SOAK_RATE_MIN, SOAK_GROWTH_MAX = 600, 0.99, 0.05  # the last two are fractions
Events = list[tuple[str, float]]  # the key and time of spikes or alarms


class Source(NamedTuple):
    title: str
    stage: str
    field: str  # that its simulator accounts for
    initial_keys: int  # that a collector has once it is connected


SOURCES = {
    "modbus": Source("Modbus", "meters", "r0", devices.METERS),
    "opcua": Source("OPC UA", "plc", "value", devices.TAGS),
    "mqtt": Source("MQTT", "sensors", "celsius", 1),
}


class Factory(NamedTuple):
    directory: Path
    modbus_port: int
    opcua_port: int
    mqtt_port: int
    database: str  # empty if the factory only collects
    simulators: dict[str, devices.Simulator]  # by the field that they account for
    sql_port: int = 0  # of the endpoint, if it has one

    def set_rate(self, rate: int) -> None:
        for simulator in self.simulators.values():
            simulator.rate.value = rate

    def readings(self) -> int:
        counts = {field: simulator.count.value for field, simulator in self.simulators.items()}
        others = sum(simulator.others.value for simulator in self.simulators.values())
        return counts.pop("r0", 0) * devices.REGISTERS + sum(counts.values()) + others

    def sent(self, field: str) -> tuple[int, int]:
        """The count of a field's values, and their sum in hundredths."""
        return self.simulators[field].count.value, self.simulators[field].cents.value

    @property
    def sources(self) -> list[Source]:
        return [source for source in SOURCES.values() if source.field in self.simulators]

    @property
    def initial_keys(self) -> int:
        return sum(source.initial_keys for source in self.sources)


def seconds_until(is_reached: Callable[[], object], what: str) -> float:
    started_at = time.monotonic()
    while not is_reached():
        assert time.monotonic() - started_at < PATIENCE_S, f"timed out waiting for {what}"
        time.sleep(1)
    return time.monotonic() - started_at


@contextmanager
def factory(only: Source | None = None, *, niceness: int = 0, is_mixed: bool = False) -> Iterator[Factory]:
    directory, modbus_port, opcua_port = own_folder("home", prefix="hw-bench-"), free_port(), free_port()
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        hub = stack.enter_context(
            mosquitto(directory, "max_inflight_messages 0\nmax_queued_messages 0\nlog_dest stderr")
        )
        kinds = {
            "r0": (devices.meters, devices.METERS, modbus_port),
            "value": (devices.plc, devices.TAGS, opcua_port),
            "celsius": (devices.sensors, devices.SENSORS, hub.port),
        }
        fields = [only.field] if only else kinds
        simulators = {
            field: stack.enter_context(devices.simulated(*kinds[field], niceness, is_mixed=is_mixed))
            for field in fields
        }
        database = "" if only else stack.enter_context(postgresql(NO_SYNC)).url("factory")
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
    if plant.sql_port:
        config["sql"] = {"listen": f"127.0.0.1:{plant.sql_port}"}
    if not plant.database:
        config["stages"] = {source.stage: config["stages"][source.stage] for source in plant.sources}
        config["stages"]["archive"] = {"from": "readings", "to": "parquet:archive/?every=10s"}
        config["alerts"]["rules"] = {}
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
        while offsets and not done.is_set():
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
        return Client(home).call("GET", "/v1/devices?limit=1")["total"] >= plant.initial_keys

    with ExitStack() as stack:
        stack.callback(hw, "down")
        hw("up", ".", "--wait")
        seconds_until(has_all_devices, "the first readings")
        reader.start()
        stack.callback(reader.join)
        stack.callback(done.set)
        if plant.sql_port:
            token = hw("access", "add", "grafana", "--role", "viewer", "--token").split()[-1]
            url = f"postgresql://grafana:{token}@127.0.0.1:{plant.sql_port}/headworks"
            times_s = stack.enter_context(refreshing(url, [*map(devices.tag_name, range(PANELS))]))
            stack.callback(
                lambda: print(f"A refresh took {statistics.median(times_s):.1f} s, at most {max(times_s):.1f} s.\n")
            )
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


@contextmanager
def telegraf(plant: Factory, _: Events) -> Iterator[int]:
    site, (source,) = plant.directory / "site", plant.sources
    configurations = {
        "meters": factory_telegraf.meters(plant.modbus_port),
        "plc": factory_telegraf.plc(plant.opcua_port),
        "sensors": factory_telegraf.sensors(plant.mqtt_port),
    }
    (site / "telegraf.conf").write_text(configurations[source.stage])

    def has_all_devices() -> bool:
        assert process.poll() is None, "Telegraf has exited"
        return factory_telegraf.series_count(site) >= plant.initial_keys

    with started(["telegraf", "--config", "telegraf.conf"], cwd=site) as process:
        seconds_until(has_all_devices, "the first readings")
        yield process.pid


def collect_spikes(plant: Factory, spikes: Events) -> None:
    for simulator in plant.simulators.values():
        while not simulator.spikes.empty():
            spikes.append(simulator.spikes.get())


class Measurement(NamedTuple):
    readings_per_s: float
    cores: float
    memory_mb: list[float]  # PSS at intervals of `SAMPLE_S`

    def median_mb(self, start: float = 0, end: float = 1) -> float:
        """The memory between two fractions of the run."""
        count = len(self.memory_mb)
        return statistics.median(self.memory_mb[int(start * count) : ceil(end * count)])


def measure(plant: Factory, root: int, seconds: int, spikes: Events) -> Measurement:
    processes = [psutil.Process(root), *psutil.Process(root).children(recursive=True)]
    pids = [process.pid for process in processes]
    cpu_s, readings, started_at, memory_mb = machine.cost(pids).cpu_s, plant.readings(), time.monotonic(), []
    for _ in range(max(2, seconds // SAMPLE_S)):
        time.sleep(SAMPLE_S)
        memory_mb.append(machine.memory_mb(pids))
        collect_spikes(plant, spikes)
    took_s = time.monotonic() - started_at
    assert all(process.is_running() for process in processes), "a process has exited"
    return Measurement((plant.readings() - readings) / took_s, (machine.cost(pids).cpu_s - cpu_s) / took_s, memory_mb)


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


def archived(site: Path, field: str) -> tuple[int, int]:
    """Like `Factory.sent`."""
    if not any(site.glob("archive/*.parquet")):
        return 0, 0
    table = f"read_parquet('{site}/archive/*.parquet', union_by_name=true)"
    return duckdb.sql(f"select count(*), sum(round({field} * 100)) from {table} where {field} > 0").fetchall()[0]


def latencies_s(spikes: Events, alarms: Events) -> list[float]:
    """Fails if a spike has raised no alarm."""
    missed = missed_spikes(spikes, alarms)
    assert not missed, f"{missed.total()} of {len(spikes)} spikes raised no alarm: {list(missed)[:10]}"
    raised = defaultdict[str, list[float]](list)
    for key, at in alarms:
        raised[key].append(at)
    return sorted(raised[key].pop(0) - at for key, at in spikes)


def missed_spikes(spikes: Events, alarms: Events) -> Counter[str]:
    return Counter(key for key, _ in spikes) - Counter(key for key, _ in alarms)


def bytes_per_reading(plant: Factory, pattern: str) -> float:
    return sum(path.stat().st_size for path in plant.directory.glob(pattern)) / plant.readings()


def soak_failures(measured: Measurement, remarks: list[str]) -> list[str]:
    """The first quarter is left out, because buffers and caches are still filling."""
    planned = devices.METERS * devices.REGISTERS + devices.TAGS + devices.SENSORS
    growth = measured.median_mb(0.75, 1) / measured.median_mb(0.25, 0.5) - 1
    quarters = ", ".join(f"{measured.median_mb(number / 4, (number + 1) / 4):.0f}" for number in range(4))
    verdict = "flat" if growth <= SOAK_GROWTH_MAX else "not flat"
    remarks.append(f"Memory is {verdict}: {quarters} MB by quarter, {growth:+.1%} from the second to the last.")
    failures = [f"memory grew by more than {SOAK_GROWTH_MAX:.0%}"] if growth > SOAK_GROWTH_MAX else []
    if measured.readings_per_s < SOAK_RATE_MIN * planned:
        failures.append(f"the rate was {measured.readings_per_s:,.0f} readings a second instead of {planned:,}")
    return failures


def run(contender: Callable, options: argparse.Namespace, remarks: list[str]) -> tuple[Measurement, dict[str, float]]:
    spikes, alarms, is_platform = Events(), Events(), contender is headworks
    with factory(niceness=options.niceness, is_mixed=options.mixed) as collecting:
        plant = collecting._replace(sql_port=free_port()) if options.dashboard else collecting
        with contender(plant, alarms) as root:
            plant.set_rate(1)
            plant.simulators["celsius"].rate.value = options.mqtt_rate
            time.sleep(options.warm_up)
            measured = measure(plant, root, options.seconds if is_platform else options.loop_seconds, spikes)
            log_bytes = bytes_per_reading(plant, "home/**/readings-0/*.log" if is_platform else "site/readings.log")
            if options.overload and is_platform:
                remarks.append(overload(plant))
            plant.set_rate(0)
            seconds_until(lambda: has_all_windows(plant), "the last window")
            if not options.overload:  # which may drop spikes
                collect_spikes(plant, spikes)
            if is_platform:
                seconds_until(lambda: not missed_spikes(spikes, alarms), "the alarms of all spikes")
        for field in plant.simulators:
            stored = archived(plant.directory / "site", field)
            assert stored == plant.sent(field), f"{field}: the archive has {stored} instead of {plant.sent(field)}"
        archive_bytes = bytes_per_reading(plant, "site/archive/*.parquet")
    taken_s = latencies_s(spikes, alarms)
    if is_platform:
        remarks.append(f"All {plant.readings():,} readings were stored, and all {len(spikes):,} spikes raised alarms.")
    return measured, {
        "readings per second": measured.readings_per_s,
        "CPU, % of a core": measured.cores * 100,
        "PSS in the first half, MB": measured.median_mb(0, 0.5),
        "PSS in the second half, MB": measured.median_mb(0.5, 1),
        "bytes per reading in the log": log_bytes,
        "bytes per reading in the archive": archive_bytes,
        "reading to alarm, median, s": statistics.median(taken_s),
        "reading to alarm, p99, s": taken_s[len(taken_s) * 99 // 100],
    }


def compare_factories(options: argparse.Namespace) -> None:
    remarks = list[str]()
    theirs = {} if options.alone else run(plain_loop, options, remarks)[1]
    measured, ours = run(headworks, options, remarks)
    failures = soak_failures(measured, remarks) if options.soak else []
    print("| | Headworks | plain loop | Headworks ÷ loop |\n|---|---|---|---|")
    for name, value in ours.items():
        form = ",.0f" if value >= 30 else ".1f"
        baseline = f"{theirs[name]:{form}} | {value / theirs[name]:.2f}" if theirs else "– | –"
        print(f"| {name} | {value:{form}} | {baseline} |")
    print("", *remarks, "", sep="\n")
    if failures:
        sys.exit(f"The soak test failed: {', and '.join(failures)}.")


def collect(contender: Callable, source: Source, options: argparse.Namespace) -> Measurement:
    """Only collect and store one source, and verify the count and the sum of its values."""
    stored = archived if contender is headworks else factory_telegraf.stored
    with factory(source, niceness=options.niceness) as plant, contender(plant, Events()) as root:
        plant.set_rate(1)
        time.sleep(options.warm_up)
        measured = measure(plant, root, options.collect_seconds, Events())
        plant.set_rate(0)
        site, field = plant.directory / "site", source.field
        seconds_until(lambda: stored(site, field) == plant.sent(field), f"{contender.__name__} to store every {field}")
    return measured


def compare_collectors(names: Collection[str], options: argparse.Namespace) -> None:
    has_peer = not options.alone and shutil.which("telegraf")
    print("| collected alone | readings per second | CPU per reading, µs | Telegraf | Headworks ÷ Telegraf ", end="")
    print("| PSS, MB | Telegraf |\n|---|---|---|---|---|---|---|")
    for source in map(SOURCES.__getitem__, names):
        ours = collect(headworks, source, options)
        our_us = ours.cores / ours.readings_per_s * 1e6
        their_cpu, their_memory = "– | –", "–"
        if has_peer:
            theirs = collect(telegraf, source, options)
            their_us = theirs.cores / theirs.readings_per_s * 1e6
            their_cpu, their_memory = f"{their_us:.1f} | {our_us / their_us:.2f}", f"{theirs.median_mb():.0f}"
        memory = f"{ours.median_mb():.0f} | {their_memory}"
        print(f"| {source.title} | {ours.readings_per_s:,.0f} | {our_us:.1f} | {their_cpu} | {memory} |", flush=True)
    if has_peer:
        print(f"\n{factory_telegraf.GUARANTEES}")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--seconds", type=int, help=f"of the measurement; 60, or {SOAK_S} with --soak")
    parser.add_argument("--loop-seconds", type=int, default=60, help="the same for the plain loop")
    parser.add_argument("--collect-seconds", type=int, default=30, help="the same for each collector")
    parser.add_argument("--warm-up", type=float, default=10, help="seconds before it")
    parser.add_argument("--alone", action="store_true", help="without the plain loop and Telegraf")
    parser.add_argument("--overload", action="store_true", help="afterwards, saturate the MQTT source")
    parser.add_argument("--soak", action="store_true", help="run alone, and require the full rate and flat memory")
    parser.add_argument("--mixed", action="store_true", help="run alone, with four OPC UA types and 2 %% bad readings")
    parser.add_argument("--dashboard", action="store_true", help="run alone, while a dashboard queries the history")
    parser.add_argument("--mqtt-rate", type=int, default=1, help="messages per second of each sensor")
    parser.add_argument("--niceness", type=int, default=0, help="of the simulators; -10 keeps their rate on a busy CPU")
    parser.add_argument("--collect", nargs="+", choices=SOURCES, help="only compare the collection of these protocols")
    options = parser.parse_args()
    options.seconds = options.seconds or (SOAK_S if options.soak else 60)
    options.alone |= options.soak or options.mixed or options.dashboard
    print(f"{machine.describe()}\n")
    if not options.collect:
        compare_factories(options)
    if options.collect or (not options.alone and shutil.which("telegraf")):
        compare_collectors(options.collect or SOURCES, options)


if __name__ == "__main__":
    main()
