"""A table source delivers every row with its types or reports that it cannot, at linear cost."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg
import pytest
from msgspec.structs import replace

from headworks.errors import Conflict, Refused
from headworks.model.stage.positions import Position
from headworks.records.typed_records import declared_types
from headworks.stage.databases import id_scan, row_audit, row_gaps, row_horizon, table_source
from headworks.streams.log.record_batch import Record
from support.postgresql import NO_SYNC, postgresql
from support.routes import route, source_at
from support.waiting import wait_for

BY_TIME = "by=at&delay=0s"
TIMED = "create table t (id int primary key, at timestamp)"
_schemas = count()


class Follower:
    """Reads the table `t` of an empty database as a delivery does."""

    def __init__(self, url: str) -> None:
        self.url, self.is_sqlite = url, url.startswith("sqlite:")
        self.position, self.incidents = Position(0), list[str]()
        self.source: Any = None

    def connect(self) -> Any:
        return sqlite3.connect(self.url.removeprefix("sqlite:")) if self.is_sqlite else psycopg.connect(self.url)

    def sql(self, *statements: str) -> list[Any]:
        with closing(self.connect()) as connection:
            for statement in statements:
                cursor = connection.execute(statement)
            rows = cursor.fetchall() if cursor.description else []
            connection.commit()
        return list(rows)

    def start(self, options: str = "by=id", **fields: Any) -> None:
        """Start or restart the source. In PostgreSQL it may only read."""
        self.close()
        url = f"{self.url}?" if self.is_sqlite else f"{self.url.replace('tester@', 'reader@')}&"
        self.source = source_at(f"{url}table=t&{options}", report=self.incidents.append, **fields)
        self.source.open()

    def read(self) -> list[Record]:
        records, idle = list[Record](), 0
        while idle < 3:
            idle += 1
            for batch in self.source.read({0: self.position}, 0.0):
                records += batch.records
                self.position, idle = batch.following, 0
        return records

    def ids(self) -> list[Any]:
        return [fields(record)["id"] for record in self.read()]

    def close(self) -> None:
        if self.source is not None:
            self.source.close()


def fields(record: Record) -> Any:
    return json.loads(record.value or b"")


def types(record: Record) -> str:
    return " ".join(f"{name}:{field_type}" for name, field_type in declared_types(record).items())


def series(last: int) -> str:
    return f"(with recursive s (n) as (select 1 union all select n + 1 from s where n < {last}) select n from s) as s"


@pytest.fixture(autouse=True)
def check_on_every_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table_source, "AUDIT_S", 0)
    monkeypatch.setattr(table_source, "AUDIT_TIME_FRACTION", 1)
    monkeypatch.setattr(id_scan, "IDLE_CHECK_S", 0)
    monkeypatch.setattr(row_horizon, "WARN_AFTER_S", 0)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with postgresql((*NO_SYNC, "-c", "max_prepared_transactions=1")) as server:
        server.ask("create role reader login in role pg_read_all_data")
        for setting in ("extra_float_digits = 0", "datestyle = 'sql, dmy'", "timezone = 'Asia/Kolkata'"):
            server.ask(f"alter role reader set {setting}")
        yield server.url("shop")


@pytest.fixture
def pg(url: str) -> Iterator[Follower]:
    schema = f"s{next(_schemas)}"
    with closing(Follower(f"{url}?options=-csearch_path%3D{schema}")) as follower:
        follower.sql(f"create schema {schema}")
        yield follower


@pytest.fixture
def lite(tmp_path: Path) -> Iterator[Follower]:
    with closing(Follower(f"sqlite:{tmp_path}/shop.db")) as follower:
        yield follower


@pytest.fixture(params=["pg", "lite"])
def db(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


# --- by id


@pytest.mark.parametrize("reloaded", [50, 100, 120])
@pytest.mark.parametrize("reset", ["truncate t restart identity", "delete from t; alter sequence t_id_seq restart"])
def test_a_reload_during_a_stop_is_reported_once(pg: Follower, reset: str, reloaded: int) -> None:
    pg.sql("create table t (id serial primary key, n int)", f"insert into t (n) select n from {series(100)}")
    pg.start()
    assert len(pg.ids()) == 100
    pg.sql(reset, f"insert into t (n) select n from {series(reloaded)}")
    for expected in (list(range(101, reloaded + 1)), []):
        pg.start()
        assert pg.ids() == expected
        (incident,) = pg.incidents
        assert "reloaded or restored" in incident and "below 101" in incident


def test_a_reused_rowid_is_reported(lite: Follower) -> None:
    lite.sql("create table t (id integer primary key, n)", "insert into t (n) values (1), (2)")
    lite.start()
    assert lite.ids() == [1, 2]
    lite.sql("delete from t where id = 2", "insert into t (n) values (23)")
    assert lite.ids() == [] and "AUTOINCREMENT" in lite.incidents[0]


def test_ids_that_restart_in_an_emptied_table_are_reported(db: Follower) -> None:
    db.sql("create table t (id integer)", "insert into t values (0), (1), (2)")
    db.start()
    assert db.ids() == [0, 1, 2]
    db.sql("delete from t")
    assert db.ids() == db.incidents == []
    db.sql("insert into t values (1)")
    assert db.ids() == [] and "reuses values of id" in db.incidents[-1]


def test_ordinary_changes_are_not_reported(db: Follower) -> None:
    key = "integer primary key autoincrement" if db.is_sqlite else "serial primary key"
    db.sql(f"create table t (id {key}, n int)", "insert into t (n) values (1), (2), (3)")
    db.start()
    assert db.ids() == [1, 2, 3]
    rewrite, clear = ("vacuum", "delete from t") if db.is_sqlite else ("cluster t using t_pkey", "truncate t")
    for change in ("update t set n = 0", "delete from t where id = 3", "alter table t add m text", rewrite, clear):
        db.sql(change)
        assert db.ids() == db.incidents == [], change
    db.sql("alter table t add added text", "insert into t (n) values (4)")
    (record,) = db.read()
    assert types(record).endswith("added:text") and not db.incidents and not db.source.warning


@pytest.mark.parametrize("gaps", [30, 300])
def test_gaps_outlast_any_open_transaction(pg: Follower, gaps: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_gaps, "OPEN_S", 0)
    pg.sql("create table t (id int generated always as identity (increment 2) primary key, n int)")
    with closing(pg.connect()) as slow:
        slow.execute(f"insert into t (n) select n from {series(1500)}")
        pg.sql(f"insert into t (n) select n from {series(gaps)}")
        pg.start()
        early = pg.ids()
        pg.start()
        assert pg.ids() == [] and len(early) == min(gaps, row_gaps.GAPS_MAX)
        assert (f"process {slow.info.backend_pid}" in pg.source.warning) == (len(early) < gaps)
        slow.commit()
    assert sorted(early + pg.ids()) == list(range(1, 2 * (1500 + gaps), 2))
    assert len(row_gaps.IdCursor.parse(pg.position).gaps) == row_gaps.OLD_GAPS_MAX
    assert not pg.incidents and not pg.source.warning


@pytest.mark.parametrize("sessions", [20, 120])
def test_cached_ids_are_read_or_reported(pg: Follower, sessions: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_gaps, "OPEN_S", 0)
    pg.sql("create table t (id bigint generated always as identity (cache 50) primary key, n int)")
    pg.start()
    assert "CACHE 50" in pg.source.warning
    with psycopg.connect(pg.url, autocommit=True) as pooled:
        pooled.execute("insert into t default values")
        pg.sql(*["insert into t default values; discard sequences"] * sessions)
        assert len(pg.ids()) == sessions + 1
        pooled.execute(f"insert into t (n) select n from {series(40)}")
    pg.start()
    if sessions < row_gaps.GAPS_MAX:
        assert pg.ids() == list(range(2, 42)) and not pg.incidents
    else:
        assert pg.ids() == [] and len(pg.incidents) == 1 and "skipped at least 40 rows" in pg.incidents[0]


def test_deleting_old_rows_does_not_hide_skipped_ones(db: Follower, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_audit, "AUDITED_ROWS", 200)
    db.sql("create table t (id numeric primary key)", f"insert into t select 2 * n from {series(500)}")
    db.start()
    assert len(db.ids()) == 500 and not db.incidents
    db.sql("delete from t where id < 100", "insert into t values (701)")
    assert db.ids() == [] and len(db.incidents) == 1 and "at least 1 row of t" in db.incidents[0]


def test_unreadable_rows_and_a_missing_index_cause_warnings(db: Follower, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(row_audit, "UNINDEXED_ROWS_MAX", 1)
    db.sql("create table t (id int)", "insert into t values (null), (-1), (1), (2)")
    db.start()
    assert all(part in db.source.warning for part in ("is NULL", "below 0", "no index on (id)"))
    db.sql("delete from t where id is null or id < 0", "create index by_id on t (id)")
    assert db.ids() == [1, 2] and not db.source.warning


@pytest.mark.parametrize("options", ["by=id", BY_TIME])
def test_the_server_reads_each_row_about_once(pg: Follower, options: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table_source, "AUDIT_S", 3600)
    monkeypatch.setattr("headworks.stage.databases.table_reader.PAGE_ROWS_MAX", 1000)
    pg.sql(TIMED, "create index on t (at, id)", f"insert into t select 2 * n, '2024-01-01' from {series(40_000)}")
    pg.sql("analyze t")
    pg.start(options)
    assert len(pg.read()) == 40_000
    pg.close()
    wait_for(lambda: not pg.sql("select from pg_stat_activity where usename = 'reader'"), "the session to end")
    visited = "select seq_tup_read + idx_tup_fetch from pg_stat_user_tables where relid = 't'::regclass"
    wait_for(lambda: pg.sql(visited)[0][0] >= 40_000, "the statistics")
    assert pg.sql(visited)[0][0] < 2 * 40_000


# --- by timestamp


def test_equal_timestamps_survive_restarts_within_a_batch(db: Follower) -> None:
    db.sql('create table t (a int, "b %" text, at timestamptz, primary key ("b %", a))')
    db.sql(f"insert into t select n / 7, 'é/ ' || (n % 7), '2024-02-03 10:00:00.123456' from {series(3000)}")
    records = list[Record]()
    while len(records) < 3000:
        db.start(BY_TIME)
        assert db.source.backlog({0: db.position}).records == 3000 - len(records)
        (batch,) = db.source.read({0: db.position}, 0.0)
        records += batch.records[:700]
        db.position = batch.positions[:700][-1]
    assert db.read() == [] and not db.incidents
    assert len({record.key for record in records}) == 3000 and records[0].key == '["é/ 0",1]'.encode()
    assert [record.offset for record in records] == list(range(3000))
    assert [record.key for record in db.source.newest(2)] == [record.key for record in records[-2:]]


@pytest.mark.parametrize("is_prepared", [False, True])
def test_a_transaction_that_has_not_written_yet_is_awaited(pg: Follower, is_prepared: bool) -> None:
    pg.sql("create table t (id int, at timestamptz default now(), key uuid primary key default gen_random_uuid())")
    pg.start(BY_TIME)
    with psycopg.connect(pg.url, autocommit=True) as slow:
        slow.execute("begin")
        pg.sql("insert into t values (2)")
        assert pg.ids() == [] and f"process {slow.info.backend_pid}" in pg.source.warning
        slow.execute("insert into t values (1)")
        if is_prepared:
            slow.execute("prepare transaction 'slow'")
        assert pg.ids() == []
        slow.execute("commit prepared 'slow'" if is_prepared else "commit")
        slow.execute("begin")
        assert pg.ids() == [1, 2] and not pg.source.warning


def test_the_delay_admits_late_rows_and_does_not_starve_busy_ones(
    db: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = [0.0]
    monkeypatch.setattr(row_horizon, "time", SimpleNamespace(monotonic=lambda: clock[0]))
    db.sql(TIMED)
    db.start("by=at")
    assert db.ids() == []
    db.sql("insert into t values (2, '2024-01-01 10:00:01'), (3, '2024-01-01 10:00:01')")
    assert db.ids() == []
    db.sql("insert into t values (1, '2024-01-01 10:00:00')", "update t set at = '2024-01-01 10:00:02' where id = 3")
    for expected in ([(b"3", "01"), (b"1", "00"), (b"2", "01")], [(b"3", "02")], []):
        clock[0] += 5
        assert [(record.key, fields(record)["at"][-2:]) for record in db.read()] == expected
    assert not db.incidents


def test_a_future_timestamp_does_not_hide_later_rows(db: Follower) -> None:
    db.sql(TIMED, "insert into t values (1, '2024-01-01 10:00'), (2, '2999-01-01 10:00')")
    db.start(BY_TIME)
    assert db.ids() == [1] and "in the future" in db.source.warning
    db.sql("insert into t values (3, '2024-01-01 11:00')")
    assert db.ids() == [3]


def test_backdated_rows_are_reported(db: Follower) -> None:
    db.sql(TIMED, "insert into t values (1, '2024-01-01 10:00'), (2, '2024-01-01 12:00')")
    db.start(BY_TIME)
    assert db.ids() == [1, 2]
    db.sql("update t set at = '2024-01-01 11:00' where id = 1")
    assert db.ids() == [] and len(db.incidents) == 1
    db.sql("insert into t values (3, '2020-01-01 10:00'), (4, '2020-01-01 10:00')")
    db.start(BY_TIME)
    assert db.ids() == [] and len(db.incidents) == 2 and "at least 2 rows" in db.incidents[1]


def test_a_view_with_numeric_timestamps_needs_a_stable_key(db: Follower) -> None:
    db.sql("create table base (id int, n int, at bigint)", "create view t as select * from base")
    db.sql("insert into base values (1, null, 1700000000), (2, 0, 1700000000)")
    for key, problem in (
        ("", "no primary key"),
        ("&key=at", "several rows"),
        ("&key=n", "NULL"),
        ("&key=x", "no column"),
    ):
        with pytest.raises(Conflict, match=problem):
            db.start(BY_TIME + key)
            db.read()
    db.start(f"{BY_TIME}&key=id")
    assert db.ids() == [1, 2]
    db.start(f"{BY_TIME}&key=n")
    with pytest.raises(Conflict, match="not ordered by at, n"):
        db.read()


@pytest.mark.parametrize(("options", "value"), [("by=id", "2"), (BY_TIME, "2024-01-02T10:00")])
def test_reading_starts_at_a_value_or_at_the_end(db: Follower, options: str, value: str) -> None:
    db.sql(TIMED, "insert into t values (1, '2024-01-02 09:00:00'), (2, '2024-01-02 10:00:00')")
    db.start(options, spec=replace(route().spec, start="newest"))
    db.position = db.source.resume({})[0]
    db.sql("insert into t values (3, '2024-01-03 10:00:00')")
    assert db.ids() == [3]
    db.position = db.source.position_at(value)
    assert db.ids() == [2, 3] and not db.incidents
    with pytest.raises(Refused):
        db.source.position_at("soon")


# --- types


def test_postgresql_rows_declare_their_types(pg: Follower) -> None:
    pg.sql(
        "create domain price as numeric(5,2); create type mood as enum ('ok'); create type pair as (x int)",
        "create table t (id int2, f float8, j jsonb, a int[], p price, ps price[], m mood, c pair, source tsvector,"
        "fields numeric, g bool generated always as (id > 1) stored)",
        "insert into t values (1, 0.30000000000000004, null, '{1}'), (2, 900, 'null', '{{1}}')",
    )
    pg.start()
    first, second = pg.read()
    rest = "p:decimal(5,2) ps:decimal(5,2)[] m:text c:json source:text fields:decimal g:boolean"
    assert types(first) == f"id:int16 f:float64 j:json a:int32[] {rest}"
    assert types(second) == f"id:int16 f:float64 j:json_null a:json {rest}"
    assert fields(first)["f"] == 0.1 + 0.2


def test_sqlite_rows_declare_the_types_that_their_values_conform_to(lite: Follower) -> None:
    lite.sql(
        "create table t (id integer, f real, b blob, s varchar(9), other)",
        "insert into t values (1, 9e999, x'41', null, 1), (2, 'n/a', null, cast(x'fc' as text), 'x')",
    )
    lite.start()
    assert [(types(record), record.value) for record in lite.read()] == [
        ("id:int64 f:float64 b:bytes s:text", b'{"id":1,"f":"Infinity","b":{"base64":"QQ=="},"s":null,"other":1}'),
        ("id:int64 b:bytes", b'{"id":2,"f":"n/a","b":null,"s":{"base64":"/A=="},"other":"x"}'),
    ]
