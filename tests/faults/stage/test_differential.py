"""A chain of stages on a real platform equals DuckDB, across random partition counts, backlogs, pauses and crashes.

    raw ─► shape (SQL) ─► shaped ─► details (copy) ─┬─► relayed ─► totals (window) ─► PostgreSQL, SQLite, Parquet
                                                    └─► PostgreSQL, SQLite, Parquet

Further tests cover state and lookups, and changes to the input, the queries, the partitions and the source tables.
The seed determines the records, queries, topology and faults, but not the scheduling of the processes.
"""

import json
import os
import random
import shutil
import signal
import sqlite3
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from typing import Any

import duckdb
import psutil
import psycopg
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.client import Client
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.changing_plant import FINAL_SQL, MIGRATIONS, TOTALS_SQL, WINDOW_S, WRONG_SQL, ChangingPlant
from support.cli import HW, Site, site
from support.postgresql import NO_SYNC, Server, postgresql
from support.processes import alive
from support.random_chain import LATE_S, RandomChain, Row
from support.sizes import seeds, size
from support.stages import consume, running_process, values
from support.waiting import TIMEOUT_S, wait_for

STAGES, TARGETS = ("shape", "details", "totals"), ("postgresql", "sqlite", "parquet")
PAUSE_S = 12  # longer than a window stage waits for producers on a backlog
DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with postgresql((*NO_SYNC, "-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=1GB")) as running:
        yield running


def configuration(rng: random.Random, chain: RandomChain, url: str) -> str:
    def targets(name: str) -> list[str]:
        every = rng.choice(("", "&every=1s"))
        return [f"{url}?table={name}", f"sqlite:{name}.db?table={name}{every}", f"parquet:{name}/?every=2s"]

    partitions = {"raw": rng.randint(2, 5), "shaped": rng.randint(1, 5), "relayed": rng.randint(1, 5)}
    window = {"window": f"{chain.window_s}s", "late": f"{LATE_S}s", "instances": rng.randint(1, 2)}
    window["instances"] = min(window["instances"], partitions["relayed"])
    stages = {
        "shape": {"from": "raw", "to": "shaped", "sql": chain.query, "instances": 2},
        "details": {"from": "shaped", "to": ["relayed", *targets("details")]},
        "totals": {"from": "relayed", "to": targets("totals"), "sql": chain.window_query, **window},
    }
    topics = {name: {"partitions": count} for name, count in partitions.items()}
    return f"topics: {json.dumps(topics)}\nstages: {json.dumps(stages)}\n"


@contextmanager
def fault(here: Site, rng: random.Random, kind: str, stage: str) -> Iterator[None]:
    """Disturb a stage or the broker while the block produces records."""
    instance = rng.choice(sorted(name for name in here.units() if name.startswith(stage)))
    pid = here.until(instance, "ready")["pid"]
    if kind == "pause":
        pid = wait_for(lambda: running_process(pid), "the process that runs the stage")
        os.kill(pid, signal.SIGSTOP)
        try:
            yield
            time.sleep(PAUSE_S)  # the length of the fault; no assertion depends on it
        finally:
            os.kill(pid, signal.SIGCONT)
    elif kind == "stop":
        here.hw("stop", stage).good()
        yield
        here.hw("start", stage).good()
    else:
        if kind == "kill broker":
            children = psutil.Process(here.pid("boot")).children()
            (pid,) = (child.pid for child in children if "headworks.streams" in child.cmdline())
        yield
        os.kill(pid, signal.SIGKILL)
        wait_for(lambda: not psutil.pid_exists(pid), "the process to exit")


def stored_rows(here: Site, url: str, target: str, name: str) -> list[Row]:
    if target == "parquet":
        return [row for path in (here.folder / name).glob("[!.]*.parquet") for row in pq.read_table(path).to_pylist()]
    path = f"file:{here.folder}/{name}.db?mode=ro"
    with closing(psycopg.connect(url) if target == "postgresql" else sqlite3.connect(path, uri=True)) as database:
        cursor = database.execute(f"select * from {name}")
        columns = [column[0] for column in cursor.description]
        return [dict(zip(columns, row, strict=True)) for row in cursor]


def from_sqlite(value: Any, kind: type) -> Any:
    """Decode the types that SQLite lacks."""
    if value is None:
        return None
    if kind in (date, datetime):
        return kind.fromisoformat(value) if isinstance(value, str) else datetime.fromtimestamp(value, UTC)
    return Decimal(str(value)) if kind is Decimal else {0: False, 1: True}[value] if kind is bool else value


def assert_equal(actual: list[Row], expected: list[Row], target: str) -> None:
    """Compare as multisets, without any tolerance."""
    if target == "sqlite":
        kinds = {name: type(value) for row in expected for name, value in row.items() if value is not None}
        actual = [{name: from_sqlite(value, kinds[name]) for name, value in row.items()} for row in actual]
    stored, computed = (
        Counter(tuple((name, row.get(name), type(row.get(name)) is bool) for name in expected[0]) for row in rows)
        for rows in (actual, expected)
    )
    missing, surplus = (sorted(rows, key=lambda row: row[:3]) for rows in (computed - stored, stored - computed))
    if missing or surplus:
        pytest.fail(f"{target}: {len(missing)} missing, {len(surplus)} surplus rows\n{missing[:1]}\n{surplus[:1]}")


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", seeds(size("DIFFERENTIAL_SEEDS", 1)))
def test_a_chain_equals_duckdb(server: Server, seed: int) -> None:
    rng, now_ms, url = random.Random(seed), int(time.time() * 1000), server.url(f"seed{seed}")
    chain = RandomChain(rng, (now_ms // DAY_MS - 2) * DAY_MS)
    faults = [("pause", "shape"), ("kill broker", "shape"), *(("kill", stage) for stage in STAGES)]
    faults += [("stop", rng.choice(STAGES)), (rng.choice(("stop", "kill", "pause")), rng.choice(STAGES))]
    rng.shuffle(faults)
    with site() as here:
        here.up(text := configuration(rng, chain, url))
        print(text, faults)
        bootstrap = Client(here.home).platform()["bootstrap"]
        with connect(bootstrap, TIMEOUT_S) as client:
            producer = client.producer()
            for kind, stage in faults:
                with fault(here, rng, kind, stage):
                    for _ in range(rng.choice((15, 15, 40))):
                        producer.append("raw", chain.next_slice())
                if (kind, stage) == ("pause", "shape"):  # later faults then hit a stage with closed windows
                    wait_for(lambda: stored_rows(here, url, "postgresql", "totals"), "the first windows")
            producer.append("raw", chain.closing_records(int(time.time() * 1000)))

        def check(name: str, target: str, rows: list[Row]) -> None:
            assert not consume(bootstrap, "relayed.dlq") and not consume(bootstrap, "shaped.dlq")
            wait_for(lambda: len(stored_rows(here, url, target, name)) >= len(rows), f"{name} in {target}")
            assert_equal(stored_rows(here, url, target, name), rows, target)

        try:
            for name, rows in chain.expected().items():
                for target in TARGETS:
                    check(name, target, rows)
            assert {record.value for _, record in consume(bootstrap, "raw.dlq")} == chain.malformed
            assert not Client(here.home).platform().get("faults")
        finally:
            print(here.hw("status").out, here.hw("logs").out)


STATEFUL = {  # the query of each stage, and its equivalent over the whole input
    "deltas": (
        "select id, site, iif(wh >= previous.wh, wh - previous.wh, wh) * factor as used from records"
        " join previous using (key) left join sites using (meter) join factors on factors.key = records.key",
        "select id, site, if(wh >= before, wh - before, wh) * factor from"
        " (select *, lag(wh) over (partition by meter order by id) as before from raw)"
        " left join sites using (meter) join factors using (meter) where before is not null",
    ),
    "sums": (
        "select id, wh + coalesce(last_output.total, 0) as total from records where wh % 3 > 0",
        "select id, sum(wh) over (partition by meter order by id) from raw where wh % 3 > 0",
    ),
    "sessions": (
        "select id from records where previous.time is null",
        "select id from raw qualify coalesce(id - lag(id) over (partition by meter order by id), 999) > 300",
    ),
}


def expected_with_state(tables: dict[str, list[Row]]) -> dict[str, list[tuple]]:
    with duckdb.connect() as database:
        for name, rows in tables.items():
            database.register(name, pa.Table.from_pylist(rows))
        return {name: sorted(database.execute(sql).fetchall()) for name, (_, sql) in STATEFUL.items()}


def back_up_and_restore(here: Site) -> None:
    here.hw("backup", archive := str(here.folder.parent / "backup.tar.gz")).good()
    here.hw("down").good()
    shutil.rmtree(here.home)
    here.hw("restore", archive).good()
    here.hw("up", str(here.folder), "-d").good()


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", seeds(size("DIFFERENTIAL_SEEDS", 1)))
def test_state_and_lookups_equal_the_window_functions_and_joins_of_duckdb(server: Server, seed: int) -> None:
    rng, start_ms, url = random.Random(seed), int(time.time() * 1000) - 2 * DAY_MS, server.url(f"state{seed}")
    sites = [{"meter": meter, "site": f"site {meter % 7}"} for meter in range(20, 200)]
    factors, raw = [{"meter": meter, "factor": rng.randint(1, 9)} for meter in range(190)], list[Row]()
    with psycopg.connect(url) as database:
        database.execute("create table sites (meter int primary key, site text)")
        database.cursor().executemany("insert into sites values (%(meter)s, %(site)s)", sites)
    stages: dict[str, Any] = {name: {"from": "raw", "to": name, "sql": sql} for name, (sql, _) in STATEFUL.items()}
    stages["deltas"]["lookup"] = {"sites": f"{url}?table=sites&every=1s", "factors": "factors"}
    stages["sessions"]["state"] = {"expire": "300s"}
    topics = {"raw": {"partitions": rng.randint(1, 5)}, "factors": {"compact": True}}
    faults = [("kill broker", "sums"), *((kind, name) for kind in ("kill", "stop") for name in STATEFUL)]
    rng.shuffle(faults)

    def send() -> None:
        with connect(Client(here.home).platform()["bootstrap"], TIMEOUT_S) as client:
            for count in rng.choices((1, 5, 50, 1500), k=10):
                rows = [
                    {"id": len(raw) + n, "meter": rng.randrange(200), "wh": rng.randrange(999)} for n in range(count)
                ]
                raw.extend(rows)
                records = [
                    Record(b"%d" % row["meter"], json.dumps(row).encode(), (), start_ms + 1000 * row["id"])
                    for row in rows
                ]
                client.producer().append("raw", records)

    with site() as here:
        here.up(f"topics: {json.dumps(topics)}\nstages: {json.dumps(stages)}\n")
        lines = (f'{row["meter"]}={{"factor": {row["factor"]}}}' for row in factors)
        here.hw("topic", "produce", "factors", "-K", "=", *lines).good()
        for number, (kind, stage) in enumerate(faults):
            with fault(here, rng, kind, stage):
                send()
            if number == 3:
                send()
                back_up_and_restore(here)
        bootstrap = Client(here.home).platform()["bootstrap"]
        for name, rows in expected_with_state({"raw": raw, "sites": sites, "factors": factors}).items():
            wait_for(lambda name=name, rows=rows: len(consume(bootstrap, name)) >= len(rows), name)
            assert sorted(tuple(row.values()) for row in values(bootstrap, name)) == rows
        assert not Client(here.home).platform().get("faults")


def changing_configuration(source_url: str, url: str, sql: str, partitions: int) -> str:
    def targets(name: str) -> list[str]:
        return [f"{url}?table={name}", f"sqlite:{name}.db?table={name}", f"parquet:{name}/?every=2s"]

    window = {"window": f"{WINDOW_S}s", "late": f"{LATE_S}s"}
    stages = {
        "energy": {
            "from": "raw",
            "to": "used",
            "sql": sql,
            "lookup": {"meters": f"{source_url}?table=meters&every=1h"},
        },
        "details": {"from": "used", "to": targets("details")},
        "totals": {"from": "used", "to": targets("totals"), "sql": TOTALS_SQL, **window},
        "replicate": {"from": f"{source_url}?tables=meters&capture=changes", "to": f"{url}?table=*"},
    }
    topics = {name: {"partitions": partitions} for name in ("raw", "used")}
    return f"topics: {json.dumps(topics)}\nstages: {json.dumps(stages)}\n"


def kill_recompute(here: Site, url: str, table: str, until_ms: int) -> None:
    """Kill the command while it is blocked in replacing the rows of a table."""
    until = datetime.fromtimestamp(until_ms / 1000, UTC).isoformat()
    command = [HW, "stage", "recompute", "energy", "--from", "earliest", "--until", until, "--yes"]
    with psycopg.connect(url) as database:
        database.execute(f"select from {table} for update".encode())
        with subprocess.Popen(command, env=here.environment()) as process:
            try:
                blocked = "select 1 from pg_locks where pg_backend_pid() = any(pg_blocking_pids(pid))"
                wait_for(lambda: process.poll() is not None or database.execute(blocked).fetchall(), "the replacement")
                assert process.poll() is None
                children = psutil.Process(process.pid).children()
            finally:
                process.kill()
        wait_for(lambda: not any(alive(child.pid) for child in children), "the processes of the stages to exit")
    wait_for(lambda: "the recompute of energy is unfinished" in here.hw("status").out, "the condition")


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", seeds(size("DIFFERENTIAL_SEEDS", 1)))
def test_a_changing_pipeline_equals_the_final_queries_in_duckdb(server: Server, seed: int) -> None:
    """The recompute repairs the first half of the input. The second half must be right without one."""
    rng, start_ms = random.Random(seed), (int(time.time() * 1000) // DAY_MS - 2) * DAY_MS
    source_url, url = server.url(f"plant{seed}"), server.url(f"changes{seed}")
    plant, migrations = ChangingPlant(rng, source_url, start_ms), rng.sample(MIGRATIONS, len(MIGRATIONS))

    def send(records: list[Record] | None = None) -> None:
        plant.add_meter()
        plant.clock_ms += 2000 * WINDOW_S  # on a slow machine, the latest windows have closed for lack of input
        with connect(Client(here.home).platform()["bootstrap"], TIMEOUT_S) as client:
            slices = [record for _ in range(rng.randint(20, 40)) for record in plant.next_slice()]
            client.producer().append("raw", (records or []) + slices)

    def disturb(sql: str, partitions: int) -> None:
        with fault(here, rng, "stop", "energy"):
            send()
            here.write(changing_configuration(source_url, url, sql, partitions))
            here.hw("apply").good()
            with connect(Client(here.home).platform()["bootstrap"], TIMEOUT_S) as client:
                wait_for(lambda: len(client.topics()["raw"].partitions) == partitions, "the added partitions")
            send()
        for stage in rng.sample(("energy", "details", "totals", "replicate"), 2):
            with fault(here, rng, "kill", stage):
                plant.execute(migrations.pop())
                send()

    with site() as here:
        here.up(changing_configuration(source_url, url, WRONG_SQL, 1))
        disturb(WRONG_SQL, 2)
        wait_for(lambda: stored_rows(here, url, "postgresql", "totals"), "the first windows")
        offline = plant.add_meter()  # it reports after its windows have closed
        send([record for minute in range(30, 60) for record in plant.reading(offline, start_ms + minute * 60_000)])
        here.up(changing_configuration(source_url, url, FINAL_SQL, 2))
        send()  # the live state lacks the meters that the wrong query dropped, so the range includes their next reading
        edited_ms = plant.clock_ms - WINDOW_S * 1000
        send()
        kill_recompute(here, url, rng.choice(("details", "totals")), edited_ms)
        send()
        here.hw("stage", "recompute", "--resume").good()
        disturb(FINAL_SQL, 5)
        closed_ms = plant.clock_ms = start_ms + DAY_MS
        send()
        meters = stored_rows(here, source_url, "postgresql", "meters")
        try:
            wait_for_rows(partial(stored_rows, here, url, "postgresql", "meters"), meters, "postgresql")
            for name, rows in plant.expected(meters, closed_ms).items():
                for target in TARGETS:
                    wait_for_rows(partial(rows_before, closed_ms, here, url, target, name), rows, target)
        finally:
            print(here.hw("status").out, here.hw("logs").out)
    server.ask("select pg_drop_replication_slot(slot_name) from pg_replication_slots where not active")


def rows_before(time_ms: int, here: Site, url: str, target: str, name: str) -> list[Row]:
    def seconds(row: Row) -> float:
        return row["time"] if target == "sqlite" else row["time"].timestamp()

    return [row for row in stored_rows(here, url, target, name) if seconds(row) < time_ms / 1000]


def wait_for_rows(read: Callable[[], list[Row]], expected: list[Row], target: str) -> None:
    try:
        wait_for(lambda: len(read()) >= len(expected), f"the rows in {target}")
    finally:
        assert_equal(read(), expected, target)
