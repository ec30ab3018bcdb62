"""The CPU time of every interface (commands, API, console and SQL), on a small plant and on a large one.

    python benchmarks/interfaces.py
    python benchmarks/interfaces.py --devices 30 --only console SQL

The small plant has three devices with five signals. Each device of the large one has 160 numbers, 32 booleans and
8 strings; its rules, services, episodes and history grow with `--devices`. A time includes the client and the whole
platform, less the platform's idle rate. An interface that costs what it returns has similar times on both plants.
"""

import argparse
import csv
import json
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psycopg
from tables import Results, Row, table

from headworks.client import Client
from support import costs
from support.cli import Site, site
from support.console import call
from support.modbus_fleet import modbus_fleet
from support.ports import free_port
from support.sql_endpoint import add_token, is_listening
from support.waiting import wait_for

POLL_S = 600  # so that no round of polls falls into a measurement
IDLE_SAMPLES = 5  # of a second each; the lowest counts
START_S_MAX = 600.0
HISTORY_MINUTES = 20
RECORDS_PER_DEVICE = 70  # for `hw topic produce`
KEY = "device-1"
TEXT_REGISTER = int.from_bytes(b"AA") - 1000  # from here on, the registers of unit 1 hold ASCII (see `Fleet`),
FLEET_DEVICES = 50  # unless a fleet has more devices

type Operations = dict[str, Callable[[], object]]


class Size(NamedTuple):
    """The numbers of a plant's parts. `numbers`, `booleans` and `strings` are the signals of each device."""

    devices: int
    numbers: int
    booleans: int
    strings: int
    rules: int
    services: int

    def fields(self) -> dict[str, str]:
        """The Modbus fields of a device."""
        numbers = {f"number{n}": f"holding {n} uint16 * 0.1" for n in range(self.numbers)}
        booleans = {f"state{n}": f"holding {n // 16} bit{n % 16}" for n in range(self.booleans)}
        strings = {f"text{n}": f"holding {TEXT_REGISTER + n} string1" for n in range(self.strings)}
        return numbers | booleans | strings


SMALL = Size(devices=3, numbers=3, booleans=1, strings=1, rules=1, services=1)


def large(devices: int) -> Size:
    """300 devices have 60,000 signals, 20 rules and 200 services."""
    return Size(devices, numbers=160, booleans=32, strings=8, rules=max(1, devices // 15), services=devices * 2 // 3)


class Plant(NamedTuple):
    """A configured plant, and the port of its SQL endpoint."""

    here: Site
    size: Size
    sql_port: int

    def hw(self, *words: str) -> None:
        self.here.hw(*words, timeout_s=START_S_MAX).good()


@contextmanager
def plant_of(size: Size) -> Iterator[Plant]:
    """Write the files of a plant, and serve its devices. Each rule raises an alarm for each device."""
    with ExitStack() as stack:
        ports: list[int] = []
        while len(ports) < size.devices:
            ports += stack.enter_context(modbus_fleet(FLEET_DEVICES)).ports
        here = stack.enter_context(site())
        here.starts = True  # the start of `hw` is part of a command's cost
        plant = Plant(here, size, free_port())
        _write_csv(here.folder / "hosts.csv", _hosts(ports[: size.devices]))
        _write_csv(here.folder / "past.csv", _past_readings(size))
        _write_csv(here.folder / "notes.csv", [["n"], *([n] for n in range(RECORDS_PER_DEVICE * size.devices))])
        here.write("".join(f"{key}: {json.dumps(value)}\n" for key, value in _configuration(plant).items()))
        yield plant


def _configuration(plant: Plant) -> dict[str, Any]:
    size = plant.size
    source = {"from": f"modbus://*/1?every={POLL_S}s", "hosts": "csv:hosts.csv", "fields": size.fields()}
    rules = {f"high-{n}": {"topic": "readings", "when": f"number{n % size.numbers} >= 0"} for n in range(size.rules)}
    return {
        "topics": {"readings": {"history": "30d"}, "notes": {}},
        "stages": {"devices": source | {"to": "readings"}},
        "alerts": {"rules": rules},
        "reports": {"levels": {"topic": "readings", "per": "day", "measures": {"highest": {"max": "number0"}}}},
        "services": {f"idle-{n}": {"command": ["sleep", "86400"], "ready": "spawned"} for n in range(size.services)},
        "sql": {"listen": f"127.0.0.1:{plant.sql_port}"},
        "console": {"listen": f"127.0.0.1:{free_port()}"},
    }


def _hosts(ports: list[int]) -> list[list[object]]:
    return [["name", "host"], *([f"device-{n}", f"127.0.0.1:{port}"] for n, port in enumerate(ports))]


def _past_readings(size: Size) -> list[list[object]]:
    rows: list[list[object]] = [["time", "key", *size.fields(), "quality"]]
    start = int(time.time()) - 3600
    for minute in range(HISTORY_MINUTES):
        for device in range(size.devices):
            numbers = [minute + device + n + 0.5 for n in range(size.numbers)]
            others = ["true"] * size.booleans + ["auto"] * size.strings
            rows.append([start + 60 * minute, f"device-{device}", *numbers, *others, "good"])
    return rows


def _write_csv(path: Path, rows: list[list[object]]) -> None:
    with path.open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows(rows)


def commands(plant: Plant) -> Operations:
    """The commands that read, and then those that write."""
    lines = (
        "status",
        "ps",
        "values ls",
        "values devices",
        f"values get {KEY}.number0",
        "validate .",
        "plan .",
        "apply .",
        "logs devices",
        "alert ls",
        "alert history --csv",
        "report levels",
        "topic tail readings -n 1",
        "topic produce notes --csv notes.csv",
        "backup ../plant.backup",
    )
    operations: Operations = {f"`hw {line}`": partial(plant.hw, *line.split()) for line in lines}
    query = partial(plant.hw, "query", "select key, max(number0) from history.readings group by key")
    return operations | {"`hw query`, first": query, "`hw query`, repeated": query}


def api(plant: Plant) -> Operations:
    """Requests over the platform's socket."""
    paths = ("/v1/units", "/v1/alerts?limit=50", f"/v1/devices?key={KEY}", f"/v1/values?name={KEY}.number0")
    return {f"`GET {path}`": partial(Client(plant.here.home).call, "GET", path) for path in paths}


def console(plant: Plant) -> Operations:
    """The requests behind the console's pages. `console.py` and `charts.py` include the browser."""
    access = Client(plant.here.home).call("POST", "/v1/console/access", {"role": "viewer"})
    host = urlsplit(access["url"]).netloc
    session = call(host, "POST", "/session", {"secret": access["secret"]}, origin=f"http://{host}")
    cookie = session.headers["set-cookie"].partition(";")[0]

    def get(path: str, **parameters: object) -> None:
        response = call(host, "GET", f"{path}?{urlencode(parameters)}", cookie=cookie)
        assert response.status == 200, response.text

    chart = json.dumps({"topic": "readings", "history": True, "selection": {"fields": ["number0"], "key": KEY}})
    return {
        "console: 50 devices": partial(get, "/api/v1/devices", limit=50),
        "console: alerts": partial(get, "/alerts"),
        "console: chart, first": partial(get, "/chart", request=chart),
        "console: chart, repeated": partial(get, "/chart", request=chart),
        "console: signal search, first": partial(get, "/signals", search="number1"),
        "console: signal search, repeated": partial(get, "/signals", search="number2"),
    }


def sql(plant: Plant) -> Operations:
    """Queries of the SQL endpoint, each over a new connection."""
    url = f"postgresql://viewer:{add_token(plant.here, 'viewer')}@127.0.0.1:{plant.sql_port}/headworks"
    wait_for(lambda: is_listening(url), "the endpoint")

    def select(query: str) -> None:
        with psycopg.connect(url, autocommit=True) as connection:
            assert connection.execute(query).fetchall(), query

    history = f"from history.readings where key = '{KEY}'"
    queries = {
        "first query": "select 1",
        "one number's history": f"select time, number0 {history}",
        "one string's history": f"select time, text0 {history}",
        "one device's `current_values`": f"select * from platform.current_values where key = '{KEY}'",
    }
    return {f"SQL: {title}": partial(select, query) for title, query in queries.items()}


INTERFACES = {"commands": commands, "API": api, "console": console, "SQL": sql}


def cpu_s(operation: Callable[[], object], idle_rate: float = 0.0) -> float:
    """The CPU seconds of this process and its descendants, less `idle_rate` for each elapsed second."""
    began = time.monotonic()
    before_s = costs.cpu_s()
    operation()
    return max(0.0, costs.cpu_s() - before_s - idle_rate * (time.monotonic() - began))


def measure(plant: Plant, interfaces: list[str]) -> Iterator[tuple[str, float]]:
    """The title and the CPU seconds of each operation, from the plant's start to its restore."""
    client = Client(plant.here.home)

    def have_all_rules_fired() -> bool:
        alerts = client.call("GET", "/v1/alerts")["alerts"]
        return len({alert["rule"] for alert in alerts if alert["kind"] == "rule"}) == plant.size.rules

    yield "`hw up --wait`", cpu_s(partial(plant.hw, "up", ".", "--wait"))
    wait_for(have_all_rules_fired, "the alarms", timeout_s=START_S_MAX)
    yield "`hw topic load`", cpu_s(partial(plant.hw, "topic", "load", "readings", "past.csv", "--yes"))
    idle_rate = min(cpu_s(partial(time.sleep, 1)) for _ in range(IDLE_SAMPLES))
    for name in interfaces:
        for title, operation in INTERFACES[name](plant).items():
            yield title, cpu_s(operation, idle_rate)
    yield "`hw down`", cpu_s(partial(plant.hw, "down"))
    if "commands" in interfaces:
        with site() as empty:
            empty.starts = True
            yield "`hw restore`", cpu_s(lambda: empty.hw("restore", str(plant.here.root / "plant.backup")).good())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--devices", type=int, default=300, help="of the large plant")
    parser.add_argument("--only", nargs="+", choices=list(INTERFACES), default=list(INTERFACES))
    options = parser.parse_args()
    if options.devices < SMALL.devices:
        parser.error(f"--devices must be at least {SMALL.devices}")
    if not costs.counts_detached_processes():
        sys.exit("cannot measure the platform's CPU time: perf_event_open is not permitted")
    print(f"{machine.describe()}\n", flush=True)
    columns = []
    for size in (SMALL, large(options.devices)):
        results = Results(f"{size.devices * len(size.fields()):,} signals")
        with plant_of(size) as plant:
            for title, seconds in measure(plant, options.only):
                print(f"{results.title}, {title}: {seconds:.3f} s", file=sys.stderr, flush=True)
                results.add({title: seconds})
        columns.append(results)
    print(table([Row(title, title, "{:.3f} s", compared=False) for title in columns[0].values], columns))


if __name__ == "__main__":
    main()
