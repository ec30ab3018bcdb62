"""The CPU time of `hw stage recompute`, beside that of the live stages for the same records as a backlog.

    python benchmarks/recompute.py

A stateful query feeds an SQLite table, a Parquet archive and an hourly window. Both times include the start of the
stages' processes, the command, and the whole platform with its broker.
"""

import argparse
import resource
import sqlite3
import sys
import time
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil
import pyarrow.parquet as pq

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.waiting import TIMEOUT_S, wait_for

TOPICS = "topics: {raw: {partitions: 2}}\n"
STAGES = """
stages:
  energy: {from: raw, to: used, sql: select wh - previous.wh as used from records}
  store: {from: used, to: ["sqlite:rows.db?table=results", "parquet:archive/?every=5s"]}
  hourly:
    from: used
    window: 1h
    sql: select key, sum(used) as used from records group by key
    to: sqlite:hours.db?table=results
"""
METERS, HOURS, HOUR_MS = 50, 24, 3_600_000


def cpu_s(here: Site) -> float:
    """The CPU time of the platform and of the finished commands."""
    boot = psutil.Process(here.pid("boot"))
    platform_s = sum(sum(process.cpu_times()[:4]) for process in (boot, *boot.children(recursive=True)))
    return platform_s + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def row_counts(here: Site) -> list[int]:
    """The rows in the archive and in both tables."""
    counts = [sum(pq.read_metadata(path).num_rows for path in here.folder.glob("archive/*.parquet"))]
    for name in ("rows", "hours"):
        with closing(sqlite3.connect(f"file:{here.folder}/{name}.db?mode=ro", uri=True)) as database:
            counts += database.execute("select max(rowid) from results").fetchone()
    return counts


def main() -> None:
    """Print both times."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=500_000)
    count = parser.parse_args().records
    print(f"{machine.describe()}\n")
    start_ms = (int(time.time() * 1000) // HOUR_MS - HOURS) * HOUR_MS
    records = [
        Record(b"m%d" % (n % METERS), b'{"wh":%d}' % n, (), start_ms + n * HOURS * HOUR_MS // count)
        for n in range(count + 1)  # the last one closes the windows
    ]
    with site() as here:
        here.starts = True
        here.up(TOPICS)
        with connect(Client(here.home).platform()["bootstrap"], TIMEOUT_S) as client:
            wait_for(lambda: "raw" in client.topics(), "the topic")
            client.producer().append("raw", records)
        before_s = cpu_s(here)
        here.up(TOPICS + STAGES)
        wait_for(lambda: row_counts(here) == [count + 1, count + 1, METERS * HOURS], "the backlog", timeout_s=600)
        backlog_s = cpu_s(here) - before_s
        here.hw("stage", "recompute", "energy", "--from", "earliest", "--yes", timeout_s=600).good()
        recompute_s = cpu_s(here) - before_s - backlog_s
    print(f"| {count:,} records | CPU seconds | ratio |\n|---|---|---|")
    print(f"| backlog | {backlog_s:.1f} | 1 |\n| recompute | {recompute_s:.1f} | {recompute_s / backlog_s:.2f} |")


if __name__ == "__main__":
    main()
