"""The CPU time of `hw query` over a topic, beside kcat piped into DuckDB.

    python benchmarks/query.py

Both compute the same aggregate, and their results are compared. CPU time includes startup and excludes the broker.
Only the repeated query finds its records in the cache. `select 1` shows the cost of startup; with a
console, that includes the fork in its resident process.
"""

import argparse
import resource
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil
from tables import Results, Row, table

from headworks.cli.resident.__main__ import REAP_S
from headworks.home import Layout
from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import HW, Site, site

SQL = "select sensor, count(*), sum(celsius) from {} group by 1 order by 1"
PEER = """
import duckdb, sys
database = duckdb.connect(config={"autoinstall_known_extensions": False})
database.execute("set enable_progress_bar = false")
for row in database.execute(sys.argv[1]).fetchall():
    print(*row, sep=",")
"""
VALUE = b'{"n":%d,"sensor":"s%d","celsius":%d.5,"quality":"good"}'
ROWS = (
    Row("peer", "an aggregate with kcat piped into DuckDB", "{:.2f} s"),
    Row("own", "the same with `hw query`", "{:.2f} s"),
    Row("ratio", "hw query ÷ peer", "{:.2f}"),
    Row("repeated", "the same again, with the cache", "{:.2f} s"),
    Row("limit", "`select n from raw limit 3`", "{:.2f} s"),
    Row("startup", "`select 1`", "{:.2f} s"),
    Row("resident", "`select 1` while the console runs", "{:.2f} s"),
)


def measure(here: Site, *command: str) -> tuple[float, list[str]]:
    """CPU seconds and output lines."""
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.check_output(command, env=here.environment(), text=True)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s, output.splitlines()


def measure_resident(here: Site) -> float:
    """The CPU seconds of `select 1` in `hw` and in the resident process, which must be running."""
    children = psutil.Process(here.pid("boot")).children(recursive=True)
    resident = next(child for child in children if "headworks.cli.resident" in child.cmdline())

    def resident_s() -> float:
        time.sleep(2 * REAP_S)  # a fork counts once it has been reaped
        return sum(resident.cpu_times()[:4])

    before_s = resident_s()
    caller_s, _ = measure(here, str(HW), "query", "select 1")
    return caller_s + resident_s() - before_s


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print(f"{machine.describe()}, {options.rounds} rounds of {options.records:,} records\n")
    results = Results("CPU time")
    with site() as here:
        here.up("topics: {raw: {}}\n")
        here.hw("topic", "ls").good()
        with connect(address := str(read(here.home))) as client:
            producer = client.producer()
            for start in range(0, options.records, 5000):
                numbers = range(start, min(start + 5000, options.records))
                producer.append("raw", [Record(b"s%d" % (n % 100), VALUE % (n, n % 100, n % 37)) for n in numbers])
        peer = shlex.join([sys.executable, "-c", PEER, SQL.format("read_ndjson('/dev/stdin')")])
        for _ in range(options.rounds):
            shutil.rmtree(here.home / Layout.QUERY_CACHE, ignore_errors=True)
            own_s, rows = measure(here, str(HW), "query", SQL.format("raw"), "--csv")
            repeated_s, cached = measure(here, str(HW), "query", SQL.format("raw"), "--csv")
            shutil.rmtree(here.home / Layout.QUERY_CACHE, ignore_errors=True)
            limit_s, _ = measure(here, str(HW), "query", "select n from raw limit 3")
            startup_s, _ = measure(here, str(HW), "query", "select 1")
            peer_s, expected = measure(here, "sh", "-c", f"kcat -C -b {address} -t raw -e -q | {peer}")
            assert rows[1:] == cached[1:] == expected, (rows[:4], expected[:3])
            results.add({"peer": peer_s, "own": own_s, "ratio": own_s / peer_s})
            results.add({"repeated": repeated_s, "limit": limit_s, "startup": startup_s})
        here.hw("console").good()
        here.hw("query", "select 1").good()
        for _ in range(options.rounds):
            results.add({"resident": measure_resident(here)})
    print(table(ROWS, [results]))


if __name__ == "__main__":
    main()
