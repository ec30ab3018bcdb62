"""The input, workloads and targets of stage_throughput.py."""

import random
import sqlite3
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import psutil
import psycopg
import pyarrow.parquet as pq

from headworks.history.files.original_files import RECORDS_MAX
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
from support.postgresql import postgresql
from support.stages import values

KEYS, BATCH_RECORDS, INTERVAL_MS, WINDOW_MS = 100, 500, 10, 60_000
Row = dict[str, Any]


def readings(count: int, keys: int = KEYS) -> list[Row]:
    """Rows of 12 fields and about 200 bytes of JSON. Temperatures are binary fractions, so their sums are exact."""
    rng = random.Random(0)
    return [
        {
            "n": n,
            "sensor": f"sensor-{n % keys:03}",
            "site": f"plant-{n % 7}",
            "quality": "good" if n % 10 else "bad",
            "celsius": rng.randrange(60, 140) / 4,
            "humidity": round(rng.uniform(30, 70), 1),
            "pressure": round(rng.uniform(990, 1030), 2),
            "voltage": round(rng.uniform(220, 240), 1),
            "rpm": rng.randrange(3000),
            "running": n % 3 > 0,
            "firmware": "2.4.1",
            "note": "ok",
        }
        for n in range(count)
    ]


def fill_source(bootstrap: str, rows: Sequence[Row]) -> None:
    """Write the backlog. The last record of each key is in a later window, which closes all earlier ones."""
    start_ms = (int(time.time() * 1000 - len(rows) * INTERVAL_MS) // WINDOW_MS - 10) * WINDOW_MS
    records = []
    for n, row in enumerate(rows):
        at_ms = start_ms + n * INTERVAL_MS + (2 * WINDOW_MS if n >= len(rows) - KEYS else 0)
        records.append(Record(row["sensor"].encode(), msgspec.json.encode(row), (), at_ms))
    with connect(bootstrap) as client:
        client.create_topic("raw", 1, {})
        producer = client.producer()
        for first in range(0, len(records), BATCH_RECORDS):
            producer.append("raw", records[first : first + BATCH_RECORDS])


def _filtered(rows: Sequence[Row]) -> list[Row]:
    good = (row for row in rows if row["quality"] == "good")
    return [{"n": row["n"], "sensor": row["sensor"], "fahrenheit": row["celsius"] * 1.8 + 32} for row in good]


def _differences(rows: Sequence[Row]) -> list[Row]:
    last, results = dict[str, float](), []
    for row in rows:
        before, last[row["sensor"]] = last.get(row["sensor"]), row["celsius"]
        if row["quality"] == "good":
            results.append({"n": row["n"], "sensor": row["sensor"], "rise": before and row["celsius"] - before})
    return results


def _selected(rows: Sequence[Row]) -> list[Row]:
    return [{name: row["voltage" if name == "volts" else name] for name in FIELDS} for row in rows]


def _aggregated(rows: Sequence[Row]) -> list[Row]:
    groups = defaultdict(list)
    for row in rows[:-KEYS]:
        groups[row["n"] * INTERVAL_MS // WINDOW_MS, row["sensor"]].append(row["celsius"])
    return [{"n": len(group), "mean": sum(group) / len(group), "peak": max(group)} for group in groups.values()]


class Target(NamedTuple):
    """An empty target for one run."""

    location: str  # for the loop and Quix Streams
    address: str  # for a stage
    size: Callable[[], int]  # a cheap upper bound of the number of rows
    rows: Callable[[], list[Row]]
    server_cpu_s: Callable[[], float] = lambda: 0.0


def cpu_s(process: psutil.Process) -> float:
    """User and system time, including threads and children that have exited."""
    return sum(process.cpu_times()[:4])


@contextmanager
def _topic(directory: Path, bootstrap: str, _count: int) -> Iterator[Target]:
    name = directory.name
    with connect(bootstrap) as client:
        client.create_topic(name, 1, {})
        yield Target(name, name, lambda: client.offsets([(name, 0)], END)[name, 0], lambda: values(bootstrap, name))
        client.delete_topic(name)


def _table(location: str, address: str, database: Any) -> Target:
    def rows() -> list[Row]:
        cursor = database.execute("select * from readings")
        names = [column[0] for column in cursor.description]
        return [dict(zip(names, row, strict=True)) for row in cursor]

    def size() -> int:
        return database.execute("select count(*) from readings").fetchall()[0][0]

    return Target(location, f"{address}?table=readings", size, rows)


@contextmanager
def _postgresql(*_: object) -> Iterator[Target]:
    with postgresql(("-c", "autovacuum=off", "-c", "max_parallel_workers_per_gather=0")) as server:
        url = server.url("bench")
        with psycopg.connect(url, autocommit=True) as database:
            observer = psutil.Process(database.info.backend_pid)

            def server_cpu_s() -> float:
                postmaster = observer.parent()
                return sum(map(cpu_s, {postmaster, *postmaster.children()} - {observer}))

            yield _table(url, url, database)._replace(server_cpu_s=server_cpu_s)


@contextmanager
def _sqlite(directory: Path, *_: object) -> Iterator[Target]:
    path = directory / "out.db"
    with closing(sqlite3.connect(path)) as database:
        database.execute("pragma journal_mode = wal")
        yield _table(str(path), f"sqlite:{path}", database)


@contextmanager
def _parquet(directory: Path, _bootstrap: str, count: int) -> Iterator[Target]:
    every = "10s" if count % RECORDS_MAX else "1h"  # only a full file is written before its interval ends
    yield Target(
        str(directory),
        f"parquet:{directory}?every={every}",
        lambda: sum(pq.read_metadata(path).num_rows for path in directory.rglob("[!.]*.parquet")),
        lambda: [row for path in directory.rglob("[!.]*.parquet") for row in pq.read_table(path).to_pylist()],
    )


class Workload(NamedTuple):
    """A stage configuration and its expected output."""

    title: str
    target: Callable[[Path, str, int], AbstractContextManager[Target]]
    expected: Callable[[Sequence[Row]], list[Row]] = list
    sql: str = ""
    window_s: float = 0.0
    fields: tuple[tuple[str, str], ...] = ()


FILTER = "select n, sensor, celsius * 1.8 + 32 as fahrenheit from records where quality = 'good'"
DELTA = "select n, sensor, celsius - previous.celsius as rise from records where quality = 'good'"
AGGREGATE = "select key, count(*) as n, avg(celsius) as mean, max(celsius) as peak from records group by key"
FIELDS = {
    "n": "int",
    "sensor": "text",
    "celsius": "float null=-999",
    "humidity": "float",
    "volts": "voltage float",
    "running": "bool",
}
WORKLOADS = {
    "copy": Workload("copy", _topic),
    "fields": Workload(
        "six `fields`, with a copying stage as the loop", _topic, _selected, fields=tuple(FIELDS.items())
    ),
    "sql": Workload("SQL", _topic, _filtered, FILTER),
    "state": Workload("`previous`, with the SQL stage as the loop", _topic, _differences, DELTA),
    "window": Workload("window", _topic, _aggregated, AGGREGATE, WINDOW_MS / 1000),
    "postgresql": Workload("to PostgreSQL, with the server", _postgresql),
    "sqlite": Workload("to SQLite", _sqlite),
    "parquet": Workload("to Parquet", _parquet),
}
