"""Loads, corrections and a chart of an unfinished day, beside DuckDB.

    python benchmarks/history_changes.py

The export has 300 meters with one reading a minute. DuckDB converts it to one Parquet file, sorted by key and time,
without a memory limit, and rewrites that for the correction. Times include the start of the process, except for charts.
The unfinished day has 7,300 keys, and its last hour is not sorted yet.
"""

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import duckdb
import machine
import pyarrow.parquet as pq
import pytest
from history_data import DAY_MS, END_MS, GROUP_RECORDS_MAX, HOUR_MS, POSITIONS, TIME, merge

from headworks.historian.charts.__main__ import Charts
from headworks.history.files.original_files import RECORDS_MAX
from support.cli import HW, Site, site
from support.waiting import wait_for

PLATFORM = """
topics: {readings: {}, busy: {}}
stages: {keep: {from: readings, to: 'parquet:archive'}, a: {from: busy, to: 'parquet:today'}}
"""
METERS, BUSY_KEYS = 300, 7300
LAUNCHER = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss)
"""


def cost(*command: str | Path) -> tuple[float, int]:
    """CPU seconds, and peak megabytes. A child inherits the peak of its parent, so a small process starts it."""
    cpu_s, peak_kib = subprocess.check_output([sys.executable, "-S", "-c", LAUNCHER, *command]).split()
    return float(cpu_s), int(peak_kib) // 1024


def duckdb_cost(sql: str) -> tuple[float, int]:
    return cost(sys.executable, "-c", "import duckdb, sys; duckdb.sql(sys.argv[1])", sql)


def row(name: str, ours: tuple[float, int], peer: tuple[float, int]) -> None:
    print(
        f"| {name} | {ours[0]:.1f} s, {ours[1]} MB | {peer[0]:.1f} s, {peer[1]} MB | {ours[0] / peer[0]:.1f} |",
        flush=True,
    )


def measure_changes(here: Site, days: int) -> None:
    export, converted, corrected = (here.folder / name for name in ("export.csv", "1.parquet", "2.parquet"))
    count, topic = METERS * 1440 * days, [HW, "--home", here.home, "topic"]
    duckdb_cost(
        f"copy (select timestamp '2024-01-01' + to_minutes(n // {METERS}) as time, 'meter-' || n % {METERS} as key, "
        f"(n // 7 + hash(n) % 40) / 100 as kwh, hash(n) % 5000 / 10 as kw from range({count}) t(n)) to '{export}'"
    )
    peer = duckdb_cost(f"copy (from '{export}' order by key, time) to '{converted}' (compression zstd)")
    row(f"load {count:,} rows", cost(*topic, "load", "readings", export, "--yes"), peer)
    row("repeat the load", cost(*topic, "load", "readings", export, "--yes"), peer)
    scaled = f"select * replace (if(key = 'meter-7', kwh / 10, kwh) as kwh) from '{converted}'"
    peer = duckdb_cost(f"copy ({scaled}) to '{corrected}' (compression zstd)")
    options = ["--key", "meter-7", "--from", "earliest", "--set", "kwh = kwh / 10", "--yes"]
    row("correct one key", cost(*topic, "correct", "readings", *options), peer)
    digest = "select count(*), sum(hash(key, epoch_ms(time), kwh, kw)) from read_parquet(?)"
    ours, theirs = (
        duckdb.execute(digest, [str(path)]).fetchall() for path in (here.folder / "archive/*.parquet", corrected)
    )
    assert ours == theirs


def write_unfinished_day(directory: Path, count: int) -> None:
    start_ms, sorted_hours = END_MS - DAY_MS, 0
    for number, first in enumerate(range(0, count, RECORDS_MAX), 1):
        table = duckdb.sql(
            f"select 'tag-' || n % {BUSY_KEYS} as key, {start_ms} + n * {DAY_MS} // {count} as time, "
            f"hash(n) % 5000 / 10 as v from range({first}, {first + RECORDS_MAX}) t(n)"
        ).to_arrow_table()
        table = table.set_column(1, "time", table["time"].cast(TIME))
        table = table.replace_schema_metadata({POSITIONS: json.dumps({0: [first + RECORDS_MAX, ""]})})
        pq.write_table(table, directory / f"a-{number:09}.parquet", GROUP_RECORDS_MAX, compression="zstd")
        if (hours := 24 * first // count) > sorted_hours:
            sorted_hours = hours
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(time, "time", lambda hours=hours: (start_ms + hours * HOUR_MS) / 1000)
                merge(directory, keeps_newest=True)


def measure_today(here: Site, count: int) -> None:
    directory = here.folder / "today"
    write_unfinished_day(directory, count)
    selection = {"fields": ["value.v"], "key": "tag-5000"}
    request = json.dumps({"archive": "a", "since": (END_MS - DAY_MS) / 1000, "selection": selection}).encode()
    charts, began = Charts(here.home, "UTC"), time.process_time()
    while "pending" in (response := charts.respond(request)):
        pass
    ours_s, began = time.process_time() - began, time.process_time()
    points = duckdb.sql(f"select epoch_ms(time), v from '{directory}/*.parquet' where key = 'tag-5000'").fetchall()
    peer_s, began = time.process_time() - began, time.process_time()
    assert response["count"] == len(points)
    print(f"| chart one key of {count:,} rows | {ours_s:.2f} s | {peer_s:.2f} s | {ours_s / peer_s:.1f} |")
    merge(directory, keeps_newest=False)
    print(f"| join the hours of that day | {time.process_time() - began:.1f} s | | |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--days", type=int, default=30)
    parser.add_argument("--millions", type=int, default=50, help="rows of the unfinished day")
    options = parser.parse_args()
    with site() as here:
        here.up(PLATFORM)
        wait_for((here.folder / "today").exists, "the stage")
        here.hw("stop", "a").good()
        print(f"{machine.describe()}\n\n| CPU time, peak memory | Headworks | DuckDB | ratio |\n|---|---|---|---|")
        measure_changes(here, options.days)
        measure_today(here, options.millions * 10**6)


if __name__ == "__main__":
    main()
