"""Replicas follow the keys, types and tables of their source, directly and through a topic."""

import sqlite3
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from typing import Any

import psycopg
import pytest

from headworks.connectors.postgresql.runtime import capture_source
from headworks.errors import Conflict
from headworks.model.stage.specs import StageSpec
from headworks.stage.databases.table_positions import COLUMNS, POSITIONS
from headworks.stage.delivery import Delivery
from support.postgresql import NO_SYNC, Server, postgresql
from support.routes import source_at, target_at
from support.stages import consume, stages_by_hand
from support.waiting import TIMEOUT_S, wait_for

SETTINGS = (*NO_SYNC, "-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=1GB", "-c", "max_replication_slots=4")
SHOP = """
create table staff (id int primary key, badge int unique, zip int);
insert into staff values (1, 7, 1067), (2, 3, 99), (3, 900, 100), (4, 8, 5);
create table notes (key text primary key, time date, tags text[]);
create table sales (year int, id int, amount numeric(5,2), primary key (year, id)) partition by list (year);
create table sales_1 partition of sales for values in (1);
create table sales_2 (amount numeric(5,2), id int not null, year int not null);
alter table sales attach partition sales_2 for values in (2);
insert into sales values (1, 1, 1.5), (1, 2, 2.5), (2, 1, 3.5)
"""
RETYPE = "alter table staff alter zip type text using lpad(zip::text, 5, '0')"
MIGRATIONS = (  # and whether each causes a new snapshot
    ("insert into notes values ('a:b', '2026-01-02', '{x}'), ('c', null, null); delete from staff where id = 4", False),
    ("update sales set year = 2 where id = 2; delete from notes where key = 'c'; update staff set id = -id", False),
    ("create table sales_3 partition of sales for values in (3)", False),
    ("insert into sales values (3, 1, 1); update sales set amount = 9", False),
    ("alter table staff add note text; update staff set note = '12'", False),
    (f"{RETYPE}, alter note type int using note::int; alter table notes alter time type timestamptz", True),
    ("alter table staff add tenant int default 1, drop constraint staff_pkey, add primary key (tenant, id)", True),
    ("insert into staff (tenant, id) select 2, id from staff; delete from staff where (tenant, id) = (1, -1)", False),
    ("alter table staff rename zip to code; alter table staff drop badge", True),
    ("alter table sales alter amount type numeric(5,2) using amount * 2", True),
    ("truncate sales_1", True),
    ("drop table sales_2", True),
    ("alter table sales detach partition sales_3", True),
    ("alter table sales attach partition sales_3 for values in (3)", True),
    ("truncate sales, notes; insert into sales values (1, 5, 5)", False),
)
_databases = count()


def sql(address: str, statement: str) -> list[Any]:
    if address.startswith("sqlite:"):
        with closing(sqlite3.connect(address.removeprefix("sqlite:"), isolation_level=None)) as file:
            return file.execute(statement).fetchall()
    with psycopg.connect(address, autocommit=True, options=f"-c lock_timeout={TIMEOUT_S:.0f}s") as connection:
        cursor = connection.execute(statement)
        return cursor.fetchall() if cursor.description else []


def contents(url: str, table: str) -> list[Any]:
    """A checksum of the rows, the columns with their types, and the primary key."""
    return sql(
        url,
        f"""select (select md5(string_agg(to_jsonb(t)::text, '' order by to_jsonb(t))) from {table} t),
        array(select attname || ' ' || format_type(atttypid, atttypmod) from pg_attribute
            where attrelid = conrelid and attnum > 0 and not attisdropped order by 1), pg_get_constraintdef(oid)
        from pg_constraint where conrelid = '{table}'::regclass and contype = 'p'""",
    )


class Shop:
    """A source database, and stages that take their steps on request."""

    def __init__(self, server: Server, start: Callable[[StageSpec], Delivery], directory: Path) -> None:
        self.topic = f"shop{next(_databases)}"
        self.url = server.url(self.topic)
        self.databases = {"postgresql": self.url, "sqlite": f"sqlite:{directory}/replica.db"}
        self.stages, self.incidents = list[Delivery](), list[str]()
        self._start = start
        sql(self.url, f"{SHOP}; create schema copy")

    def add(self, source: str, target: str, query: str = "") -> None:
        address = source if source == self.topic else f"{self.url}?{source}&capture=changes"
        self.stages.append(self._start(StageSpec(address, (target,), query)))
        self.stages[-1]._open()
        self.sync()

    def restart(self) -> None:
        for stage in self.stages:
            stage._close()
            stage._open()

    def sync(self, statement: str = "select", after_step: Callable[[], object] = lambda: None) -> None:
        sql(self.url, statement)
        for stage in self.stages:
            deadline = time.monotonic() + TIMEOUT_S
            stage._source.open()
            while stage._step() or any(stage._source.behind(stage._positions).values()):
                after_step()
                assert time.monotonic() < deadline
            assert not stage.progress.dead


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with postgresql(SETTINGS) as running:
        yield running


@pytest.fixture
def shop(server: Server, broker: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Shop]:
    wait_for(lambda: not server.ask("select 1 from pg_replication_slots where active"), "idle slots")
    server.ask("select pg_drop_replication_slot(slot_name) from pg_replication_slots")
    monkeypatch.setattr(capture_source, "BATCH_RECORDS_MAX", 3)
    monkeypatch.setattr(capture_source, "VISIBLE_S", 0.0)
    with stages_by_hand(str(broker.address), monkeypatch) as start:
        shop = Shop(server, start, tmp_path)
        monkeypatch.setattr("headworks.stage.incidents.report", lambda text, **_: shop.incidents.append(text))
        yield shop


@pytest.mark.parametrize("has_topic", [pytest.param(False, marks=pytest.mark.slow), True])
def test_a_schema_is_replicated_through_migrations(shop: Shop, has_topic: bool) -> None:
    file = shop.databases["sqlite"]
    if has_topic:
        shop.add("tables=public.*", shop.topic)
    for target in (f"{shop.url}?table=copy.*", f"{file}?table=*"):
        shop.add(shop.topic if has_topic else "tables=public.*", target)
    for statement, is_copied in (("select", False), *MIGRATIONS):
        shop.incidents.clear()
        shop.sync(statement)
        assert bool(shop.incidents) == is_copied, statement
        for table in ("staff", "notes", "sales"):
            assert contents(shop.url, f"copy.{table}") == contents(shop.url, table), statement
        for query in ("select * from staff", "select * from sales", "select key from notes"):
            assert {*map(frozenset, sql(file, query))} == {*map(frozenset, sql(shop.url, query))}, statement
    shop.restart()
    shop.sync("delete from staff")
    assert not shop.incidents and not sql(file, "select * from staff")
    assert len(sql(shop.url, "table pg_replication_slots")) == (1 if has_topic else 2)
    assert not sql(shop.url, "select from pg_tables where tablename like 'headworks_snapshot%'")


@pytest.mark.parametrize(
    ("kind", "query"), [("postgresql", ""), ("sqlite", "select badge, zip from records")], ids=["id", "record key"]
)
def test_a_replica_with_another_key_deletes_the_right_row(shop: Shop, kind: str, query: str) -> None:
    shop.add("table=staff", f"{shop.databases[kind]}?table=r&upsert=badge", query)
    shop.restart()
    shop.sync("delete from staff where id = 3; update staff set badge = 1 where id = 4; update staff set zip = 0")
    assert sql(shop.databases[kind], "select badge, zip from r order by 1") == [(1, 0), (3, 0), (7, 0)]


@pytest.mark.parametrize("has_topic", [False, True])
def test_a_filtered_replica_stays_complete_and_loses_rows_that_leave(shop: Shop, has_topic: bool) -> None:
    query, target = "select id, zip from records where badge <> 8", f"{shop.url}?table=r&upsert=id"
    if has_topic:
        shop.add("tables=staff,sales", shop.topic, query)
        shop.add(shop.topic, f"{target}&from_table=staff")
    else:
        shop.add("table=staff", target, query)
    sizes = set[int]()
    shop.sync(RETYPE, lambda: sizes.add(len(sql(shop.url, "table r"))))
    assert sizes == {3}
    assert sql(shop.url, "select zip from r where id = 2") == [("00099",)]
    shop.sync("update staff set badge = 9 where id = 4; update staff set badge = 8 where id = 1; truncate sales")
    assert sql(shop.url, "select id from r order by 1") == [(2,), (3,), (4,)]


def test_a_topic_of_one_table_gets_no_additional_records(shop: Shop, broker: Any) -> None:
    shop.add("table=staff", shop.topic, "select id from records where badge < 8")
    shop.add(shop.topic, f"{shop.url}?table=r&upsert=id")
    shop.sync("update staff set badge = 10 where id = 1")
    shop.sync(RETYPE)
    keys = [record.key for _, record in consume(str(broker.address), shop.topic)]
    assert keys == [b"1", b"2", b"hw-truncate", b"2"]
    assert sql(shop.url, "select id from r") == [(2,)]


@pytest.mark.parametrize(
    ("migration", "reason", "repair"),
    [
        (f"create view v as select zip from r; {RETYPE}", "used by a view", "drop view v"),
        ("alter table staff rename zip to code", "no column zip", "alter table staff rename code to zip"),
        (
            "alter table staff drop constraint staff_pkey, add primary key (badge, id)",
            "the source's key is badge,id",
            "alter table staff drop constraint staff_pkey, add primary key (id)",
        ),
    ],
    ids=["view", "renamed column", "longer key"],
)
def test_a_change_that_cannot_be_followed_keeps_the_rows(shop: Shop, migration: str, reason: str, repair: str) -> None:
    shop.add("table=staff", f"{shop.url}?table=r&upsert=id", "select id, zip from records")
    before = contents(shop.url, "r")
    with pytest.raises(Conflict, match=reason):
        shop.sync(f"{migration}; delete from staff where id = 1")
    assert contents(shop.url, "r") == before
    shop.restart()
    sql(shop.url, repair)
    shop.sync()
    assert sql(shop.url, "select id, zip from r order by 1") == sql(shop.url, "select id, zip from staff order by 1")


@pytest.mark.parametrize(
    "place",
    [
        "direct",
        "before a topic",
        *(pytest.param(place, marks=pytest.mark.slow) for place in ("after a topic", "after a query", "one table")),
    ],
)
def test_a_filter_whose_column_is_renamed_keeps_the_rows(shop: Shop, place: str) -> None:
    query, target = "select id, zip from records where badge < 8 or amount > 0", f"{shop.url}?table=copy.*"
    if place == "direct":
        shop.add("tables=staff", target, query)
    elif place == "one table":
        shop.add("table=staff", shop.topic, "select id from records where badge < 8")
        shop.add(shop.topic, f"{shop.url}?table=copy.staff&upsert=id")
    else:
        first = {"before a topic": query, "after a query": "select *, 1 as one from records"}.get(place, "")
        shop.add("tables=staff", shop.topic, first)
        shop.add(shop.topic, target, "" if first == query else query)
    shop.sync(RETYPE)
    for statement in ("alter table staff rename badge to amount; update staff set zip = 'x'", "select"):
        with pytest.raises(Conflict, match="has no column badge"):
            shop.sync(statement)
        assert sql(shop.url, "select id from copy.staff order by 1") == [(1,), (2,)]
        shop.restart()
    shop.sync("delete from copy.staff")
    assert len(sql(shop.url, "table copy.staff")) == (0 if place == "one table" else 4)


def test_a_plain_filter_keeps_the_columns_of_its_source(shop: Shop) -> None:
    sql(shop.url, "insert into notes values ('a', '2026-01-02', '{{a,b},{c,d}}'); truncate staff")
    shop.add("tables=staff,notes", f"{shop.url}?table=copy.*", "select * from records where tags is not null")
    for statement in ("select", "alter table staff add floor int default 1"):
        shop.sync(statement)
        for table in ("staff", "notes"):
            assert contents(shop.url, f"copy.{table}") == contents(shop.url, table)


def test_stages_may_create_the_table_of_positions_at_once(shop: Shop) -> None:
    with closing(target_at(f"{shop.url}?table=r")) as target, ThreadPoolExecutor(1) as pool:
        with psycopg.connect(shop.url) as other:
            other.execute(f"create table {POSITIONS} ({', '.join(map(' '.join, COLUMNS))})")
            opened = pool.submit(target.open, "t", [0])
            wait_for(lambda: sql(shop.url, "select 1 from pg_locks where not granted"), "the second creation")
        assert opened.result() == {}


def test_a_login_that_cannot_create_a_spool_reports_the_emptied_replica(shop: Shop) -> None:
    shop.add("table=staff", target := f"{shop.url}?table=r&upsert=id")
    shop.stages.pop()._close()
    sql(shop.url, "create role writer login; grant all on r, headworks_positions to writer")
    sql(shop.url, "revoke create on schema public from public; delete from staff where id = 1")
    sql(shop.url, "alter table staff drop badge")
    shop.add("table=staff", target.replace("tester@", "writer@"))
    assert len(sql(shop.url, "table r")) == 3
    assert "incomplete during a new snapshot" in shop.incidents[-1]


def test_unsuitable_lists_are_refused(shop: Shop) -> None:
    sql(shop.url, "create table log (line text); create table copy.staff (id int primary key)")
    for tables, reason in (
        ("public.*", "public.log: it has no primary key"),
        ("sales,sales_1", "its partition"),
        ("staff,copy.*", "ambiguous"),
        ("other.*", "no table matches"),
        ("public.*&exclude=log", "into itself"),
    ):
        with pytest.raises(Conflict, match=reason):
            shop.add(f"tables={tables}", f"{shop.url}?table=*")
        shop.stages.pop()._close()
    assert not sql(shop.url, "table pg_publication")


def test_concurrent_captures_leave_the_reserved_slots(server: Server, shop: Shop) -> None:
    def gets_slot(source: Any) -> bool:
        try:
            source.open()
            return bool(source.read(source.resume({}), 0))
        except Conflict as error:
            assert "left for backups" in error.message
            return False

    urls = [shop.url, server.url("second"), server.url("third")]
    for url in urls[1:]:
        sql(url, SHOP)
    with ExitStack() as stack, ThreadPoolExecutor(9) as pool:
        sources = [source_at(f"{url}?table=staff&capture=changes", target="sqlite:x?table=r") for url in urls * 3]
        for source in sources:
            stack.callback(source.close)
        assert 1 <= sum(pool.map(gets_slot, sources)) == len(sql(shop.url, "table pg_replication_slots")) <= 2
