"""The CPU time that one capture costs the source server, for one table and for 28.

    python benchmarks/capture_tables.py

One transaction inserts the rows, either into one table or evenly into all. The times cover the WAL sender and the
stage's catalog session, and exclude the insert itself. A running stage checks the catalog every five seconds.
"""

import argparse
import sys
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import psutil

from support.postgresql import NO_SYNC, Server, postgresql
from support.routes import source_at

SETTINGS = (*NO_SYNC, "-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=4GB", "-c", "autovacuum=off")
TABLES, CHECKS = 28, 100


def server_cpu_s(server: Server, database: str) -> float:
    """Of the stage's sessions."""
    pids = server.ask(f"select pid from pg_stat_activity where datname = '{database}' and application_name <> 'psql'")
    return sum(sum(psutil.Process(int(pid)).cpu_times()[:2]) for pid in pids.split())


def measure(server: Server, selection: str, written: int, rows: int) -> tuple[float, float]:
    """The CPU seconds for the rows, and for one check of the catalog."""
    database = f"{selection.partition('=')[0]}{written}"
    url, share = server.url(database), rows // written
    server.ask(";".join(f"create table t{n} (id int primary key, note text)" for n in range(TABLES)), database)
    with closing(source_at(f"{url}?{selection}&capture=changes", target="sqlite:unused?table=r")) as source:
        source.open()
        position = source.read(source.resume({}), 0)[0].following
        before_s, received = server_cpu_s(server, database), 0
        values = f"select n, md5(n::text) from generate_series(1, {share}) n"
        server.ask(";".join(f"insert into t{n} {values}" for n in range(written)), database)
        while received < share * written:
            for batch in source.read({0: position}, 0.5):
                position = batch.following
                received += len(batch.records)
        after_s = server_cpu_s(server, database)
        for _ in range(CHECKS):
            source.open()
        return after_s - before_s, (server_cpu_s(server, database) - after_s) / CHECKS


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=500_000)
    rows = parser.parse_args().rows
    print(f"{machine.describe()}\n\n| capture | tables written | server CPU | catalog check |\n{'|---' * 4}|")
    with postgresql(SETTINGS) as server:
        for selection, written in (("table=t0", 1), ("tables=public.*", 1), ("tables=public.*", TABLES)):
            rows_s, check_s = measure(server, selection, written, rows)
            print(f"| `{selection}` | {written} | {rows_s:.2f} s | {check_s * 1000:.1f} ms |")


if __name__ == "__main__":
    main()
