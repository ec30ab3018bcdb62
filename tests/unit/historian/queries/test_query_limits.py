"""The limits of remote queries. They apply to a whole process, so each query runs in its own."""

import subprocess
import sys

import pytest

from headworks.errors import Unavailable
from headworks.historian.queries import limits
from headworks.home import Layout

PROGRAM = """
import os, sys
from pathlib import Path
from headworks.errors import Error
from headworks.historian.queries import engine, limits, scan, tables

limits.restrict_process(engine.memory_bytes("64MB"))
limits.STUCK_S = 1.0
for deadline_s, sql in zip(sys.argv[2::2], sys.argv[3::2]):
    catalog = tables.TableCatalog(None, print, Path(sys.argv[1]), scan.Scan())
    bounds = limits.QueryLimits(float(deadline_s), 4 << 20)
    try:
        engine.run(sql, catalog, "64MB", lambda result: print(len(list(result.rows)), flush=True), limits=bounds)
    except Error as error:
        print(error.message.removeprefix("cannot run the query: "), flush=True)
"""


def test_a_query_fails_at_each_limit_and_the_next_one_runs(tmp_path):
    (scratch := tmp_path / "scratch").mkdir()
    queries = [
        (60, "select length(repeat(a::varchar, 300000000)) from range(1000000000, 1000000002) t(a)"),
        (60, "select count(*) from (from range(50000000) order by hash(range) offset 1)"),
        (60, "from range(100000000)"),
        (0.3, "select sum(hash(a.range + b.range)) from range(1000000) a, range(1000000) b"),
        (60, "from range(3)"),
        (0.3, "select sleep_ms(1000000)"),
    ]
    arguments = [str(part) for query in queries for part in query]
    run = subprocess.run(
        [sys.executable, "-c", PROGRAM, scratch, *arguments], check=False, capture_output=True, text=True, timeout=300
    )
    memory, spill, size, duration, rows, *last = run.stdout.splitlines()
    assert memory == spill == "it needs more than 64MB of memory"
    assert size.startswith("its result exceeds 4") and duration.startswith("it takes longer than") and rows == "3"
    assert "it takes longer than" in "".join(last) + run.stderr


def test_remote_queries_share_two_slots(tmp_path):
    (tmp_path / Layout.RUNTIME).mkdir()
    with limits.slot(tmp_path, 1), limits.slot(tmp_path, 1) as second:
        with pytest.raises(Unavailable, match="2 other remote queries"):
            limits.slot(tmp_path, 0.01)
        second.close()
        limits.slot(tmp_path, 1).close()
