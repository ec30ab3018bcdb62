"""A dashboard's query of the SQL endpoint over six hours of a year's history, beside DuckDB on that day's file.

    python benchmarks/sql_dashboard.py --data DIRECTORY

The data is that of `history.py`. Times are medians of elapsed times, with a running worker. `factory.py --dashboard`
refreshes ten such panels while it measures the alarm latency.
"""

import argparse
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import duckdb
import machine
import psycopg
from history_data import DAY_MS, END_MS, HOUR_MS, KEY, generate

from history import PLATFORM, use
from support.cli import site
from support.ports import free_port
from support.sql_endpoint import add_token, is_listening
from support.waiting import wait_for

REFRESH_S, ROUNDS = 5.0, 20


def panel_query(table: str, field: str, key: str, until_ms: int) -> str:
    """The means by minute, as Grafana's `$__timeGroup` and `$__timeFilter` expand."""
    period = f"to_timestamp({(until_ms - 6 * HOUR_MS) // 1000}) and to_timestamp({until_ms // 1000})"
    minute = "floor(extract(epoch from time) / 60) * 60"
    where = f"key = '{key}' and time between {period}"
    return f"select {minute}, avg({field}) from {table} where {where} group by 1 order by 1"


def timed_s(call: Callable[[], object]) -> float:
    began = time.monotonic()
    call()
    return time.monotonic() - began


@contextmanager
def refreshing(url: str, keys: Sequence[str]) -> Iterator[list[float]]:
    """Refresh a panel of each key's `value`. Yields the times that whole refreshes have taken."""
    done, times_s = threading.Event(), list[float]()

    def show_panel(key: str) -> None:
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute(panel_query("history.readings", "value", key, round(time.time() * 1000))).fetchall()

    def refresh() -> None:
        while not done.wait(max(0.0, REFRESH_S - times_s[-1]) if times_s else REFRESH_S):
            times_s.append(timed_s(lambda: list(threads.map(show_panel, keys))))

    with ThreadPoolExecutor(len(keys) + 1) as threads:
        running = threads.submit(refresh)
        try:
            yield times_s
        finally:
            done.set()
            running.result()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--data", type=Path, help="keep the generated data here, for later runs")
    parser.add_argument("--days", type=int, default=365)
    options, port = parser.parse_args(), free_port()
    with tempfile.TemporaryDirectory() as scratch, site() as here:
        generate(root := Path(options.data or scratch, f"{options.days}-days").absolute(), options.days)
        here.up(f"{PLATFORM}\nsql: {{listen: '127.0.0.1:{port}'}}")
        wait_for((here.folder / "archive").exists, "the stage")
        here.hw("stop", "a").good()
        (here.folder / "archive").rename(here.folder / "unused")
        use(here, root / "merged")
        url = f"postgresql://viewer:{add_token(here, 'viewer')}@127.0.0.1:{port}/headworks"
        wait_for(lambda: is_listening(url), "the endpoint")
        until_ms = END_MS - 2 * DAY_MS - HOUR_MS
        ours = panel_query("history.readings", "celsius", KEY, until_ms)
        theirs = panel_query(f"'{root}/ideal/{until_ms // DAY_MS}.parquet'", "celsius", KEY, until_ms)
        with psycopg.connect(url, autocommit=True) as connection, duckdb.connect(config={"threads": 1}) as peer:
            first_s = timed_s(lambda: connection.execute(ours).fetchall())
            rows = [
                [(at, round(mean, 6)) for at, mean in side.execute(sql).fetchall()]
                for side, sql in ((connection, ours), (peer, theirs))
            ]
            assert rows[0] == rows[1] and len(rows[0]) >= 360, "the results differ"
            our_s = statistics.median(timed_s(lambda: connection.execute(ours).fetchall()) for _ in range(ROUNDS))
            their_s = statistics.median(timed_s(lambda: peer.execute(theirs).fetchall()) for _ in range(ROUNDS))
    print(f"{machine.describe()}\n\n| | elapsed time |\n|---|---|")
    print(f"| first query, which starts a worker | {first_s:.2f} s |\n| later queries | {our_s:.3f} s |")
    print(f"| DuckDB in the client's process | {their_s:.3f} s |\n| Headworks ÷ DuckDB | {our_s / their_s:.0f} |")


if __name__ == "__main__":
    main()
