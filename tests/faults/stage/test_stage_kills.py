"""A stage that is killed at any moment neither loses nor duplicates records, with any target."""

import itertools
import json
import random
import re
import signal
import sqlite3
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any, NamedTuple

import psycopg
import pyarrow.parquet as pq
import pytest

from headworks.connectors.postgresql.runtime import database as postgresql_driver
from headworks.connectors.sqlite.runtime import database as sqlite_driver
from headworks.errors import Conflict, Unavailable
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.arrivals import KEYS, Arrivals
from support.broker_server import Running, running
from support.pgbouncer import pgbouncer
from support.ports import own_folder
from support.postgresql import USER, Server, postgresql
from support.routes import target_at
from support.sizes import size
from support.stages import consume, produce, running_stage
from support.waiting import wait_for

KILLS = size("STAGE_KILLS", 3)
RECORDS = 8000 * KILLS
Read = Callable[[], list[Any]]


def numbers_in_topic(address: str, topic: str) -> Read:
    return lambda: [json.loads(record.value or b"")["n"] for _, record in consume(address, topic)]


def numbers_in_sqlite(path: Path) -> Read:
    def read() -> list[Any]:
        with sqlite3.connect(path) as instance:
            return [int(n) for (n,) in instance.execute("select n from good order by rowid")]

    return read


def numbers_in_postgresql(url: str) -> Read:
    def read() -> list[Any]:
        with psycopg.connect(url) as instance:
            return [int(n) for (n,) in instance.execute("select n from good order by ctid")]

    return read


def numbers_in_parquet(folder: Path) -> Read:
    return lambda: [int(n) for file in sorted(folder.glob("*.parquet")) for n in pq.read_table(file)["n"].to_pylist()]


def count(read: Read) -> int:
    """Return the record count, or 0 if the table does not exist yet."""
    with suppress(sqlite3.Error, psycopg.Error):
        return len(read())
    return 0


class Arena(NamedTuple):
    """The targets that stages write to."""

    broker: Running
    central: Running
    database: Server

    def target(self, kind: str, name: str, folder: Path) -> tuple[str, Read]:
        """Return the address of a new target, and a function that reads its numbers."""
        if kind == "topic":
            return name, numbers_in_topic(self.broker.address, name)
        if kind == "kafka":
            return f"kafka://{self.central.address}/{name}", numbers_in_topic(self.central.address, name)
        if kind == "sqlite":
            return "sqlite:good.db?table=good", numbers_in_sqlite(folder / "good.db")
        if kind == "postgresql":
            url = self.database.url(name)
            return f"{url}?table=good", numbers_in_postgresql(url)
        return "parquet:files/?every=200ms", numbers_in_parquet(folder / "files")


@pytest.fixture(scope="module")
def arena(broker: Running) -> Iterator[Arena]:
    with running(own_folder()) as central, postgresql() as database:
        yield Arena(broker, central, database)


NUMBERS = " union all ".join(f"select {n} as i" for n in range(1, 100))
KINDS = ("topic", "kafka", "sqlite", "postgresql", "parquet")
QUERY = "select * from records where quality = 'good'"


def feed(broker: Running, topic: str, numbers: range) -> list[int]:
    """Write records to a topic, and return the numbers that pass the query."""
    with connect(broker.address) as client, suppress(Conflict):
        client.create_topic(topic, 3, {})
    produce(broker.address, topic, [{"n": n, "key": n % KEYS, "quality": "good" if n % 3 else "bad"} for n in numbers])
    return [n for n in numbers if n % 3]


@pytest.mark.parametrize("kind", KINDS)
def test_records_arrive_exactly_once_across_kills(kind: str, arena: Arena, tmp_path: Path) -> None:
    source, chance = f"raw-{kind}", random.Random(kind)
    target, read = arena.target(kind, f"good-{kind}", tmp_path)
    with running_stage(tmp_path, arena.broker.address, StageSpec(source, (target,), sql=QUERY)) as stage:
        expected = feed(arena.broker, source, range(RECORDS))
        for kill in range(KILLS):
            goal = min(count(read) + 1, len(expected))
            wait_for(lambda goal=goal: count(read) >= goal, f"progress; {stage.log()}")
            time.sleep(chance.uniform(0, 0.1))  # where in its work the stage is killed
            stage.end(signal.SIGSEGV if kind == "kafka" and kill % 2 else signal.SIGKILL)  # as librdkafka may crash
            stage.start()
        wait_for(lambda: count(read) >= len(expected), f"the records; {stage.log()}")
        stage.end()
    delivered = read()
    assert Counter(delivered) == Counter(expected), stage.log()
    by_key = {key: [n for n in delivered if n % KEYS == key] for key in range(KEYS)}
    assert all(own == sorted(own) for own in by_key.values())


@pytest.mark.parametrize("kind", KINDS)
def test_a_process_that_was_paused_writes_nothing_when_it_continues(kind: str, arena: Arena, tmp_path: Path) -> None:
    """As on a machine that was suspended, while another process has taken over."""
    source = f"paused-{kind}"
    target, read = arena.target(kind, f"after-{kind}", tmp_path)
    spec = StageSpec(source, (target,), sql=QUERY)
    with running_stage(tmp_path, arena.broker.address, spec) as old:
        expected = feed(arena.broker, source, range(300))
        wait_for(lambda: count(read) >= len(expected), f"the first records; {old.log()}")
        assert old.process is not None
        old.process.send_signal(signal.SIGSTOP)
        expected += feed(arena.broker, source, range(300, 600))  # both processes will try to write these
        with running_stage(tmp_path, arena.broker.address, spec) as new:
            if kind == "parquet":  # the paused process still holds the directory's lock
                wait_for(lambda: "locked by another process" in new.log(), "the successor to be locked out")
            else:
                wait_for(lambda: count(read) >= len(expected), f"the records; {new.log()}")
            old.process.send_signal(signal.SIGCONT)
            batches = (range(start, start + 30) for start in itertools.count(600, 30))

            def is_locked_out() -> bool:
                """A process paused during a commit may time out and reconnect. Only a later write reveals fencing."""
                expected.extend(feed(arena.broker, source, next(batches)))
                return bool(re.search("another pro|a newer process", new.log()))

            wait_for(is_locked_out, "a process that is locked out")
            for batch in itertools.islice(batches, 10):
                expected += feed(arena.broker, source, batch)
            wait_for(lambda: count(read) >= len(expected), f"the records; {new.log()}")
            old.end()
    assert not Arrivals(read()).faults(expected), old.log()


@pytest.mark.parametrize("is_pooled", [False, True])
def test_a_successor_ends_the_transaction_of_a_paused_process(
    is_pooled: bool, arena: Arena, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The open transaction has the row of the position, and a unique key that the successor writes too."""
    monkeypatch.setattr(postgresql_driver, "LOCK_MS", 300)
    name = f"held{is_pooled:d}"
    url, read = arena.database.url(name), numbers_in_postgresql(arena.database.url(name))
    with psycopg.connect(url) as connection:
        connection.execute("create table good (n integer primary key)")
    with ExitStack() as stack:
        if is_pooled:
            pool = stack.enter_context(pgbouncer(arena.database.port, connections=3))
            url = f"postgresql://{USER}@127.0.0.1:{pool.port}/{name}"
        old, other, new = (stack.enter_context(closing(target_at(f"{url}?table=good", group))) for group in "aba")
        databases = [target._database for target in (old, other, new)]
        for n, (target, database) in enumerate(zip((old, other), databases, strict=False)):
            target.open("raw", [0, 1])
            with monkeypatch.context() as paused:
                paused.setattr(database, "commit", lambda: None)
                target.write([Record(None, b'{"n": %d}' % n)], {1: Position(1)})
        assert new.open("raw", [0, 1]) == {}
        new.write([Record(None, b'{"n": 0}')], {1: Position(1)})
        with pytest.raises(Unavailable):
            databases[0].commit()
        databases[1].commit()  # another stage's transaction continues
    assert sorted(read()) == [0, 1]


def test_a_successor_reports_a_file_locked_by_a_paused_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite_driver, "BUSY_S", 0.0)
    old, new = (target_at(f"sqlite:{tmp_path}/good.db?table=good", "a") for _ in range(2))
    databases = [old._database, new._database]
    with closing(old), closing(new):
        old.open("raw", [0])
        with monkeypatch.context() as paused:
            paused.setattr(databases[0], "commit", lambda: None)
            old.write([Record(None, b'{"n": 0}')], {0: Position(1)})
        with pytest.raises(Unavailable, match="locked") as refused:
            new.open("raw", [0])
        assert "suspended" in refused.value.hint
        databases[0].commit()
        assert new.open("raw", [0]) == {0: Position(1)}


@pytest.mark.parametrize("kind", ["postgresql", "sqlite"])
def test_rows_of_a_table_arrive_once(kind: str, arena: Arena, tmp_path: Path) -> None:
    """Includes rows that are committed after rows with higher ids."""
    topic, rows = f"rows-{kind}", 400
    read = numbers_in_topic(arena.broker.address, topic)
    url = arena.database.url("rows")
    source = f"{url}?table=orders&by=id" if kind == "postgresql" else "sqlite:orders.db?table=orders&by=id"
    tables = [psycopg.connect(url) if kind == "postgresql" else sqlite3.connect(tmp_path / "orders.db") for _ in (0, 1)]
    with closing(tables[0]) as connection, closing(tables[1]) as other:
        connection.execute("create table orders (id integer primary key, n integer)")
        connection.commit()
        with running_stage(tmp_path, arena.broker.address, StageSpec(source, (topic,))) as stage:
            for first in range(0, rows, 100):
                if kind == "postgresql":  # SQLite has one writer at a time
                    other.execute(f"insert into orders values ({first}, {first})")
                connection.execute(f"insert into orders select {first} + i, {first} + i from ({NUMBERS}) numbers")
                connection.commit()
                wait_for(lambda first=first: len(read()) >= first + 99, stage.log())
                stage.end(signal.SIGKILL)
                stage.start()
                if kind == "postgresql":
                    other.commit()
                else:
                    connection.execute(f"insert into orders values ({first}, {first})")
                    connection.commit()
            wait_for(lambda: len(read()) >= rows, stage.log())
    assert sorted(read()) == list(range(rows)), stage.log()


def test_partitions_that_are_added_are_read(broker: Running, tmp_path: Path) -> None:
    feed(broker, "growing", range(1))
    with running_stage(tmp_path, broker.address, StageSpec("growing", ("grown",), start="newest")) as stage:
        with connect(broker.address) as client:
            wait_for(lambda: client.committed("main.stage.to.grown"), "the stage to begin")
            client.add_partitions("growing", 8)
        produce(broker.address, "growing", [{"n": n, "key": n} for n in range(50)])
        wait_for(lambda: len(consume(broker.address, "grown")) == 50, stage.log())


def test_a_wrong_query_makes_no_dead_letters(broker: Running, tmp_path: Path) -> None:
    """The query may come from a file that changed after `hw apply`."""
    with running_stage(tmp_path, broker.address, StageSpec("any", ("other",), sql="select from")) as stage:
        assert stage.process is not None and stage.process.wait(60) == 1 and "cannot use the query" in stage.log()


def test_a_non_numeric_column_is_reported(arena: Arena, tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "orders.db")) as table:
        table.execute("create table orders (id text, n integer)")
        table.execute("insert into orders values ('A-17', 1)")
        table.commit()
        spec = StageSpec("sqlite:orders.db?table=orders&by=id", ("unnumbered",))
        with running_stage(tmp_path, arena.broker.address, spec) as stage:
            wait_for(lambda: "id has 'A-17', which is not an integer" in stage.log(), "a message")
