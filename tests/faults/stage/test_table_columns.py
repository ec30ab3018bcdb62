"""Realistic tables and device records: no single record stops a stage, and none is altered."""

import json
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing
from datetime import UTC, datetime
from decimal import Decimal
from itertools import count
from math import inf
from pathlib import Path
from random import Random
from typing import Any

import psycopg
import pytest

from headworks.errors import Conflict, Error
from headworks.model.stage.positions import Position
from headworks.records.typed_records import TYPES_HEADER
from headworks.stage.databases import table_reader
from headworks.stage.databases.row_gaps import GAPS_MAX
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record
from support.listed_source import TIME_MS, ListedSource, deliver
from support.postgresql import Server, postgresql
from support.routes import source_at, target_at

_numbers = count()


class Place:
    """An empty database that tracks the writes to its table `t`."""

    def __init__(self, url: str) -> None:
        self.url, self.is_sqlite = url, url.startswith("sqlite:")
        self.incidents: list[str] = []
        self._sent: dict[str, list[Any]] = {}
        self._at = {0: Position(0)}

    def connect(self) -> Any:
        return sqlite3.connect(self.url.removeprefix("sqlite:")) if self.is_sqlite else psycopg.connect(self.url)

    def sql(self, *statements: str) -> list[tuple[Any, ...]]:
        with closing(self.connect()) as connection:
            for statement in statements:
                cursor = connection.execute(statement)
            rows = cursor.fetchall() if cursor.description else []
            connection.commit()
        return list(rows)

    def address(self, options: str) -> str:
        return f"{self.url}{'&' if '?' in self.url else '?'}{options}"

    def write(self, values: Sequence[Any], stage: str = "main.one", options: str = "") -> dict[int, str]:
        """Write records and return the dead letters."""
        sent = self._sent[stage] = [*self._sent.get(stage, ()), *values]
        target = target_at(self.address(f"table=t&{options}"), stage, report=self.incidents.append)
        dead_letters = deliver(ListedSource(sent), target)
        self.warning = target.warning
        return dead_letters

    def source(self, by: str = "id") -> Any:
        source = source_at(self.address(f"table=t&by={by}"))
        source.open()
        return source

    def read(self, source: Any) -> list[Any]:
        """The records that have come since the last call."""
        records = []
        for _ in range(10):  # a call may find nothing while it waits for other transactions
            for batch in source.read(self._at, 0.0):
                records += batch.records
                self._at = {0: batch.following}
        return records


@pytest.fixture(scope="module")
def server() -> Iterator[tuple[Server, str]]:
    with postgresql() as started:
        yield started, started.url("plant")


@pytest.fixture
def pg(server: tuple[Server, str]) -> Place:
    schema = f"s{next(_numbers)}"
    Place(server[1]).sql(f"create schema {schema}")
    return Place(f"{server[1]}?options=-csearch_path%3D{schema}")


@pytest.fixture
def lite(tmp_path: Path) -> Place:
    return Place(f"sqlite:{tmp_path}/plant.db")


@pytest.fixture(params=["pg", "lite"])
def any_(request: pytest.FixtureRequest) -> Place:
    return request.getfixturevalue(request.param)  # type: ignore[no-any-return]


@pytest.fixture(autouse=True)
def no_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    """A source connects to it only for a dead letter."""
    monkeypatch.setenv("HEADWORKS_BOOTSTRAP", "127.0.0.1:1")


# --- as a target

LONG = "indices_stats_primaries_segments_index_writer_memory_in_bytes_of_"


@pytest.mark.parametrize(
    "names",
    [(f"{LONG}one", f"{LONG}two"), ("ü" * 40,), ("Temp", "temp"), ("cpu %", "%s", "a?"), ("xmin", "ctid"), ("",)],
    ids=["long", "long-bytes", "case", "marks", "system", "empty"],
)
def test_each_name_of_a_field_gets_one_column(any_: Place, names: tuple[str, ...]) -> None:
    value = {name: number for number, name in enumerate(names)}
    assert any_.write([value, value]) == {} == any_.write([dict(reversed(value.items()))])
    assert [row[2:] for row in any_.sql("select * from t")] == [tuple(value.values())] * 3


def test_fields_match_columns_case_insensitively(any_: Place) -> None:
    any_.sql("create table t (celsius real, UnitName text)")
    assert any_.write([{"Celsius": 2.5, "UnitName": "a"}]) == {}
    assert any_.sql("select * from t") == [(2.5, "a")]


def test_a_record_with_too_many_fields_is_a_dead_letter(lite: Place, pg: Place) -> None:
    for database in (lite, pg):
        assert list(database.write([{"n": 1}, {f"f{n}": n for n in range(2100)}, {"n": 2}])) == [1]
        assert database.sql("select n from t") == [(1,), (2,)]


def test_later_fields_and_fractions_are_kept(any_: Place) -> None:
    assert any_.write([{"n": 0}, {"n": 0.25, "note": "x"}, {"n": 2882429806056571124, "note": 7}]) == {}
    assert any_.sql("select n, note from t") == [(0, None), (0.25, "x"), (2882429806056571124, "7")]


def test_a_record_that_does_not_fit_does_not_stop_the_others(pg: Place) -> None:
    pg.sql("create table t (n integer unique, note text)")
    wrong = [{"n": "high"}, {"n": 1}, {"n": 2**40}, {"note": "a\0b"}]
    assert list(pg.write([{"n": 1}, *wrong, {"n": 2}])) == [1, 2, 3, 4]
    assert pg.sql("select n from t") == [(1,), (2,)]


def test_missing_fields_get_defaults_and_null_stays_null(any_: Place) -> None:
    serial = "integer primary key" if any_.is_sqlite else "serial"
    any_.sql(f"create table t (id {serial}, n integer, state text default 'new')")
    assert any_.write([{"n": 1}, {"n": 2, "state": None}, {"n": 3, "unknown": None}]) == {}
    assert any_.sql("select * from t order by id") == [(1, 1, "new"), (2, 2, None), (3, 3, "new")]


def test_records_with_different_fields_stay_in_order(lite: Place) -> None:
    lite.write([{"n": n, **({"odd": True} if n % 2 else {})} for n in range(6)])
    assert lite.sql("select n from t order by rowid") == [(n,) for n in range(6)]


def test_tombstones_and_empty_values_do_not_stop_the_stage(any_: Place) -> None:
    any_.sql("create table t (n integer)")
    assert any_.write([{"n": 1}, None, {}, {"n": 2}]) == {}
    assert ["skipped" in incident for incident in any_.incidents] == [True, True]
    assert any_.sql("select n from t") == [(1,), (2,)]


def test_values_are_converted_to_their_column_types(pg: Place) -> None:
    pg.sql("create table t (hot boolean, on_ smallint, tags text[], more jsonb, word jsonb, price numeric, n bigint)")
    sent = b'{"hot":1,"on_":true,"tags":["a","b,c"],"more":{"a":[1]},"word":"x","price":1234567890123456.789,"n":3.0}'
    assert pg.write([sent, {"hot": 0, "tags": [], "more": 5, "word": '{"a": 1}'}]) == {}
    assert pg.sql("select * from t") == [
        (True, 1, ["a", "b,c"], {"a": [1]}, "x", Decimal("1234567890123456.789"), 3),
        (False, None, [], 5, {"a": 1}, None, None),
    ]


@pytest.mark.parametrize("time", [1700000000.25, 1700000000250, 1700000000250000000, "2023-11-14T23:13:20.25+01:00"])
def test_a_time_field_fills_a_timestamp_column(pg: Place, time: Any) -> None:
    pg.sql("create table t (time timestamptz)")
    assert pg.write([{"time": time}]) == {}
    assert pg.sql("select time from t") == [(datetime(2023, 11, 14, 22, 13, 20, 250000, UTC),)]


def test_a_new_table_stores_the_record_timestamp(any_: Place) -> None:
    times = ["2026-12-31T02:52:34", "1970-01-01T00:00:05", "10:22"]
    assert any_.write([{"Time": time} for time in times]) == {}
    seconds = "time" if any_.is_sqlite else "extract(epoch from time)::float8"
    assert any_.sql(f"select {seconds}, value_time from t") == [(TIME_MS / 1000, time) for time in times]
    assert "declare `time` in `fields`" in any_.warning


def test_an_older_table_reads_a_time_field_in_the_stage_zone(any_: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    any_.write([{"n": 0}])
    times = ["2024-01-01T01:00:00", "2024-01-01T00:00:00.123456789Z", "10:22", "1970-01-01T00:00:05"]
    assert any_.write([{"Time": time, "n": n} for n, time in enumerate(times, 1)]) == {}
    seconds = "time" if any_.is_sqlite else "extract(epoch from time)::float8"
    assert any_.sql(f"select {seconds}, time_text from t where n > 0 order by n") == [
        (1704067200.0, None),
        (pytest.approx(1704067200.123456, abs=2e-6), None),
        (TIME_MS / 1000, "10:22"),
        (TIME_MS / 1000, "1970-01-01T00:00:05"),
    ]
    assert "'10:22' is not a valid time" in any_.warning and not any_.incidents


def test_a_placeholder_is_null_and_decides_no_type(any_: Place) -> None:
    readings = ["unknown", 9.5, "NaN", 100.25, "unavailable"]
    assert any_.write([{"celsius": reading, "zip": "01067", "state": "on"} for reading in readings]) == {}
    assert any_.sql("select max(celsius), count(celsius), count(*), max(zip) from t") == [(100.25, 2, 5, "01067")]
    assert "t.celsius: the placeholder 'unknown' is stored as null" in any_.warning and not any_.incidents
    assert any_.write([{"state": "unknown"}, {"state": 7}]) == {}
    assert any_.sql("select state from t where zip is null") == [("unknown",), ("7",)]
    assert "the text column t.state receives numbers" in any_.warning


def test_bare_numbers_are_numbers_and_words_keep_their_own_column(any_: Place) -> None:
    assert any_.write([b"unavailable", b"9.50", b"1200.00", b"on", b"01067"]) == {}
    rows = [(None, None), (9.5, None), (1200.0, None), (None, "on"), (None, "01067")]
    assert any_.sql("select value, value_text from t") == rows


def test_sqlite_can_calculate_with_the_time(lite: Place) -> None:
    lite.write([{"n": 1}])
    assert lite.sql("select datetime(time, 'unixepoch'), time from t") == [("2023-11-14 22:13:20", TIME_MS / 1000)]


def test_a_table_that_was_dropped_is_created_again(any_: Place) -> None:
    any_.write([{"n": 1}])
    any_.sql("drop table t")
    assert any_.write([{"n": 2}]) == {}
    assert any_.sql("select n from t") == [(2,)]


def test_two_stages_share_a_table_that_one_has_created(any_: Place) -> None:
    assert any_.write([{"a": 1}]) == {} == any_.write([{"b": 2}], "main.two")
    assert any_.sql("select a, b from t") == [(1, None), (None, 2)]


def test_a_missing_column_of_a_users_table_is_reported(any_: Place) -> None:
    any_.sql("create table t (a integer)")
    with pytest.raises(Error, match="it has no column b") as caught:
        any_.write([{"a": 1, "b": 2}])
    any_.sql(caught.value.hint.removeprefix("add it: "))
    assert any_.write([]) == {} and any_.sql("select * from t") == [(1, 2)]


def test_a_missing_create_privilege_is_reported_with_a_hint(pg: Place) -> None:
    schema = pg.url.rpartition("%3D")[2]
    pg.sql("create role poor login", f"grant usage on schema {schema} to poor", "create table t (n integer)")
    poor = Place(pg.url.replace("tester@", "poor@"))
    with pytest.raises(Error, match="permission denied") as caught:
        poor.write([{"n": 1}])
    pg.sql(caught.value.hint.partition(": ")[2], "grant all on t, headworks_positions to poor")
    assert poor.write([]) == {} and pg.sql("select n from t") == [(1,)]


def test_the_directory_of_an_sqlite_file_is_created(tmp_path: Path) -> None:
    assert Place(f"sqlite:{tmp_path}/data/plant.db").write([{"n": 1}]) == {}


# --- exact values


def typed(value: bytes, **types: str) -> Record:
    return Record(b"k", value, ((TYPES_HEADER, json.dumps(types).encode()),), TIME_MS)


DIGITS = "1234567890.123456789012345678"
ALL_TYPES = {  # column: declared type, PostgreSQL type, literal
    "id": ("int32", "integer", "7"),
    "big": ("int64", "bigint", "-9223372036854775808"),
    "ok": ("boolean", "boolean", "true"),
    "price": ("decimal(5,2)", "numeric(5,2)", "2.50"),
    "exact": ("decimal", "numeric", DIGITS),
    "single": ("float32", "real", "0.1"),
    "low": ("float64", "double precision", "-Infinity"),
    "note": ("text", "text", "\\N\t\n\\.\r"),
    "data": ("bytes", "bytea", "\\x00ff"),
    "born": ("date", "date", "0044-03-15 BC"),
    "at": ("timestamp", "timestamp without time zone", "2024-03-31 02:30:00.000001"),
    "took": ("interval", "interval", "1 mon 00:00:01.5"),
    "word": ("json", "jsonb", '"123"'),
    "nested": ("json", "jsonb", f'{{"n": [{DIGITS}, 1.10]}}'),
    "void": ("json_null", "jsonb", "null"),
    "grid": ("decimal[]", "numeric[]", f"{{{{{DIGITS}}},{{NULL}}}}"),
    "words": ("text[]", "text[]", r'{"NULL","a\"b\\",""}'),
    "blobs": ("bytes[]", "bytea[]", r'{"\\x00"}'),
    "documents": ("json[]", "jsonb[]", r'{"[1]","\"a\""}'),
    "unset": ("uuid", "uuid", None),
}


def row_of_all_types(pg: Place) -> Record:
    values = (f"{f'$${text}$$' if text else 'null'}::{type} as {name}" for name, (_, type, text) in ALL_TYPES.items())
    ((row,),) = pg.sql(f"create table s as select {', '.join(values)}", "select row_to_json(s)::text from s")
    return typed(row.encode(), **{name: declared for name, (declared, *_) in ALL_TYPES.items()})


def column_types(pg: Place) -> dict[str, str]:
    columns = "pg_attribute where attrelid = 't'::regclass and attnum > 0"
    return dict(pg.sql(f"select attname, format_type(atttypid, atttypmod) from {columns}"))


@pytest.mark.parametrize("options", ["", "upsert=id"])
@pytest.mark.parametrize("exists", [True, False])
def test_declared_types_and_values_reach_postgresql(pg: Place, exists: bool, options: str) -> None:
    record = row_of_all_types(pg)
    if exists:
        pg.sql("create table t (like s, unique (id))")
    assert not pg.write([record], options=options) and not pg.incidents
    assert column_types(pg).items() >= {name: type for name, (_, type, _) in ALL_TYPES.items()}.items()
    assert pg.sql(f"select ({', '.join(ALL_TYPES)})::text from t") == pg.sql("select s::text from s")


def test_declared_values_reach_sqlite(pg: Place, lite: Place) -> None:
    assert not lite.write([row_of_all_types(pg)]) and not lite.incidents
    assert lite.sql("select big, price, exact, low, data, word, nested, void, unset from t") == [
        (-(2**63), 2.5, DIGITS, -inf, b"\0\xff", '"123"', f'{{"n":[{DIGITS},1.10]}}', "null", None)
    ]


def test_codes_never_become_numbers(any_: Place) -> None:
    codes = [10115, "01067", "12E3", "+49"]
    dead = any_.write([{"zip": code} for code in codes])
    assert list(dead) == ([] if any_.is_sqlite else [1, 2, 3])
    assert any_.sql("select zip from t") == [(code,) for code in codes[: 4 - len(dead)]]


def test_inferred_columns_keep_all_digits(any_: Place) -> None:
    numbers = ["0.30000000000000004", DIGITS, "1234567890123456789", str(10**30 + 1), "1e400"]
    for number in numbers:
        assert not any_.write([b'{"n": %s}' % number.encode()])
    assert [Decimal(str(n)) for (n,) in any_.sql("select n from t")] == [*map(Decimal, numbers)]


def test_columns_widen_with_their_declared_types(pg: Place) -> None:
    narrow = typed(b'{"n": 1, "price": 1.5}', n="int32", price="decimal(2,1)")
    assert not pg.write([narrow, typed(b'{"n": 5000000000, "price": 1.25}', n="int64", price="decimal(3,2)")])
    assert pg.sql("select n, price from t") == [(1, 1.5), (5000000000, 1.25)] and column_types(pg)["n"] == "bigint"


def test_a_view_that_prevents_widening_does_not_stop_the_stage(pg: Place) -> None:
    pg.write([{"n": 0.5}])
    pg.sql("create view v as select n from t")
    assert "cannot widen" in pg.write([{"n": 2**53 + 1}, {"n": 1.5}])[1]
    assert pg.sql("select n from t") == [(0.5,), (1.5,)]


def test_tables_created_before_declared_types_accept_typed_rows(any_: Place) -> None:
    time, fraction = ("real", "numeric") if any_.is_sqlite else ("timestamptz", "double precision")
    any_.write([])
    any_.sql(
        f"create table t (key text, time {time}, id numeric, price {fraction}, tags text, day text, big numeric)",
        "insert into headworks_positions values ('main.one', -1, 0, 't', 0)",
    )
    value = b'{"id": 1, "price": 2.50, "tags": ["a"], "day": "2024-01-31", "big": true, "unset": null}'
    record = typed(value, id="int32", price="decimal(5,2)", tags="text[]", day="date", big="boolean", unset="int16")
    assert list(any_.write([record, {"id": "01067"}, {"id": "2"}])) == [1]
    first, second = any_.sql("select * from t")
    assert first[2:] == (1, 2.5, '["a"]', "2024-01-31", 1, None) and second[2] == 2


@pytest.mark.parametrize(
    ("type", "values"),
    [
        ("integer", [2.5, 0.4, "2.5", "007", [1], b'{"v": 1e999999999}']),
        ("integer[]", [[1, 2.5], ["007"]]),
        ("float8", [2**53 + 1, b'{"v": 1e-999}']),
        ("numeric(3,1)", [100, b'{"v": 1e999999999}']),
        ("timestamptz", [63072000000, -31536000000, 9.58, True, b'{"v": 1e999999999}']),
        ("date", [19723, 20240131, "2024-01-31T10:00:00", {}]),
        ("interval", [5, b"not an object"]),
    ],
)
def test_values_that_a_column_would_change_are_dead_letters(pg: Place, type: str, values: list[Any]) -> None:
    pg.sql(f"create table t (v {type})")
    assert len(pg.write([value if isinstance(value, bytes) else {"v": value} for value in values])) == len(values)
    assert pg.sql("select * from t") == []


def test_rounding_to_the_precision_of_a_column_is_reported_once(any_: Place) -> None:
    any_.sql("create table t (a numeric(12,2), b real)")
    assert not any_.write([{"a": 2.25, "b": 0.1}]) and not any_.incidents
    assert not any_.write([f'{{"a": {DIGITS}, "b": {DIGITS}}}'.encode()] * 2)
    assert ["rounded" in incident for incident in any_.incidents] == [True, True]


def test_unix_times_follow_their_declared_units(pg: Place) -> None:
    pg.sql("create table t (a timestamptz, b timestamp, c timestamp, born date)")
    value = {"a": 63072000000, "b": -31536000000, "c": "2024-01-01T01:00:00+01:00", "born": 19723}
    assert list(pg.write([value, {"a": 10**30}], options="epoch=ms,born:days")) == [1]
    assert pg.sql("select a, b::text, c::text, born::text from t") == [
        (datetime(1972, 1, 1, tzinfo=UTC), "1969-01-01 00:00:00", "2024-01-01 00:00:00", "2024-01-01")
    ]


def test_metadata_does_not_replace_null_fields(any_: Place) -> None:
    any_.sql("create table t (key text, time float8, headers text)")
    assert not any_.write([{"key": None, "time": None}, typed(b"{}", time="float64"), {}])
    assert any_.sql("select * from t") == [(None, None, None), ("k", None, None), ("k", TIME_MS / 1000, None)]


def test_a_duration_named_time_stays_a_number(any_: Place) -> None:
    assert not any_.write([{"time": 9.58}, {}]) and not any_.write([{"time": 9.69}])
    assert any_.sql("select value_time from t where time is not null") == [(9.58,), (None,), (9.69,)]
    any_.sql("drop table t")
    assert not any_.write([typed(value, time="float64") for value in (b"{}", b'{"time": 9.58}')])
    assert any_.sql("select time from t") == [(None,), (9.58,)]


# --- bulk loads and rejected rows


def test_sparse_records_share_one_statement(pg: Place) -> None:
    pg.sql("create table t (a int, b int, at timestamptz default statement_timestamp())")
    assert not pg.write([{"a": 1}, {"b": 2}, {"b": 4, "a": 3}])
    assert pg.sql("select a, b, count(*) over (partition by at) from t") == [(1, None, 3), (None, 2, 3), (3, 4, 3)]


def test_postgresql_rules_apply_to_written_rows(pg: Place) -> None:
    rule = "create rule redirect as on insert to t do instead insert into other values (new.n)"
    pg.sql("create table t (n int)", "create table other (n int)", rule)
    assert not pg.write([{"n": 1}]) and pg.sql("select * from other") == [(1,)]


def test_rejected_rows_need_no_connections_or_commits_of_their_own(pg: Place) -> None:
    pg.sql("create table t (n int primary key, pid int default pg_backend_pid())")
    assert list(pg.write([{"n": n // 2} for n in range(200)])) == list(range(1, 200, 2))
    assert pg.sql("select count(*), count(distinct pid), count(distinct xmin::text) from t") == [(100, 1, 2)]


def test_rejected_query_results_are_traced_to_their_records(any_: Place) -> None:
    any_.sql("create table t (n int unique)")
    source = ListedSource([{"ns": numbers} for numbers in ([], [1, 2], [3, 1], [], [3])])
    query = Sql("select element.value as n from records, json_each(ns) element")
    assert list(deliver(source, target_at(any_.address("table=t")), query)) == [2]
    assert any_.sql("select n from t") == [(1,), (2,), (3,)]


def test_constraints_that_defeat_savepoints_make_dead_letters(any_: Place) -> None:
    any_.sql(f"create table t (n int unique {'on conflict rollback' if any_.is_sqlite else 'initially deferred'})")
    assert sorted(any_.write([{"n": n} for n in (1, 1, 2, 2, 3)])) == [1, 3]
    assert any_.sql("select n from t") == [(1,), (2,), (3,)]


def test_a_fenced_process_rejects_no_rows(any_: Place) -> None:
    any_.sql("create table t (n int unique)")
    with closing(target_at(any_.address("table=t"))) as paused:
        paused.open("listed", [0])
        any_.write([{"n": 1}])
        with pytest.raises(Conflict):
            paused.write([Record(None, b'{"n": 1}')], {0: Position(1)})


# --- upserts


@pytest.mark.parametrize("exists", [True, False])
def test_upserts_and_deletes_apply_in_order(any_: Place, exists: bool) -> None:
    if exists:
        any_.sql("create table t (id integer primary key, a integer, b integer)")
    random, expected, records = Random(1), dict[int, dict[str, Any]](), list[Any]([Record(b"1")])
    for number in range(400):
        id = random.randrange(30)
        if random.random() < 0.3:
            records.append(Record(random.choice([b"%d", b'{"id": %d}']) % id))
            expected.pop(id, None)
        else:
            records.append({"id": id} | {name: random.choice([number, None]) for name in "ab" if random.random() < 0.6})
            expected.setdefault(id, {"id": id, "a": None, "b": None}).update(records[-1])
    for part in (records[:200], records[200:]):
        assert not any_.write(part, options="upsert=id")
    assert any_.sql("select id, a, b from t order by id") == [tuple(expected[id].values()) for id in sorted(expected)]


def test_incomplete_upsert_keys_are_dead_letters(any_: Place) -> None:
    invalid = [{"id": 1}, {"shop": None, "id": 1}, b"text", Record(b"1"), Record(None), Record(b'{"id": 1}')]
    valid = [{"Shop": "a", "id": 1}, {"Shop": "b", "id": 1}, Record(b'{"id": 1, "shop": "a"}')]
    assert list(any_.write([{"x": 1}, *valid, *invalid], options="upsert=shop,id")) == [0, *range(4, 10)]
    assert [row[2:] for row in any_.sql("select * from t")] == [("b", 1)]


@pytest.mark.parametrize(("key", "dead", "rows"), [("a,b", [3, 4], [(6, 1)]), ("b,a", [2, 3, 4], [(1, 6), (6, 1)])])
def test_an_array_key_deletes_only_its_own_row(any_: Place, key: str, dead: list[int], rows: list[Any]) -> None:
    records = [Record(b"[%d,%d]" % pair, b'{"a":%d,"b":%d}' % pair) for pair in ((1, 6), (6, 1))]
    tombstones = map(Record, (b"[1,6]", b"[6,1,2]", b"[6,null]"))
    assert list(any_.write([*records, *tombstones], options=f"upsert={key}")) == dead
    assert any_.sql("select a, b from t order by a") == rows


def test_unquoted_infinity_is_stored(any_: Place) -> None:
    assert not any_.write([{"x": inf}, {"x": 0.5}, {"x": -inf}])
    assert any_.sql("select x from t order by x") == [(-inf,), (0.5,), (inf,)]


def test_infinity_is_a_dead_letter_if_its_column_cannot_hold_it(pg: Place) -> None:
    pg.sql("create table t (a int, b numeric(5,2), c timestamptz, d boolean, e jsonb, f real, g numeric, h text)")
    assert list(pg.write([{name: inf} for name in "abcdefgh"], options="epoch=s")) == [0, 1, 2, 3, 4]
    assert pg.sql("select max(f), max(g), max(h) from t") == [(inf, inf, "Infinity")]


def test_the_record_key_can_be_the_upsert_key(any_: Place) -> None:
    keys = [b"007", b"7", b'{"id":1}', b"\0\xff"]
    records = [Record(key, b'{"n": %d}' % n) for n in (1, 2) for key in keys]
    assert not any_.write([*records, *map(Record, keys[1:])], options="upsert=key")
    assert any_.sql("select key, n from t") == [("007", 2)]


def test_an_upsert_waits_for_a_unique_index(any_: Place) -> None:
    any_.write([{"id": 1, "state": "new"}])
    with pytest.raises(Conflict, match="no writable column di"):
        any_.write([{"id": 1, "state": "paid"}], options="upsert=di")
    with pytest.raises(Conflict, match="no primary key or unique index on id") as caught:
        any_.write([], options="upsert=id")
    any_.sql(caught.value.hint.removeprefix("add one: "))
    assert not any_.write([], options="upsert=id") and any_.sql("select state from t") == [("paid",)]


@pytest.mark.parametrize("option", ["upsert=", "upsert=id,ID", "epoch=born", "epoch=born:weeks"])
def test_invalid_options_are_rejected(pg: Place, option: str) -> None:
    with pytest.raises(Error, match=r"each key column once|not a time unit"):
        pg.write([], options=option)


# --- as a source


def test_rows_have_all_types_without_loss(pg: Place) -> None:
    columns = 'id integer, a numeric, b numeric, c timestamptz, d interval, e bytea, found text, "Mixed %" float8'
    row = "1, 'NaN', 12345678901234567890.123456789, 'infinity', '1 day', '\\x00ff', 'x', '-Infinity'"
    pg.sql(f"create table t ({columns})", f"insert into t values ({row})")
    with closing(pg.source()) as source:
        assert [record.value for record in pg.read(source)] == [
            b'{"id":1,"a":"NaN","b":12345678901234567890.123456789,"c":"infinity","d":"1 day","e":"\\\\x00ff",'
            b'"found":"x","Mixed %":"-Infinity"}'
        ]


def test_a_row_that_is_committed_after_very_many_gaps_is_found(pg: Place) -> None:
    pg.sql("create table t (id bigint generated always as identity (increment by 2), n integer)")
    with closing(pg.source()) as source, closing(pg.connect()) as slow:
        slow.execute("insert into t (n) values (0)")
        pg.sql(f"insert into t (n) select generate_series(1, {3 * GAPS_MAX})")
        early = pg.read(source)
        slow.commit()
        assert early and sorted(record.offset for record in early + pg.read(source)) == list(
            range(1, 6 * GAPS_MAX + 2, 2)
        )


@pytest.mark.parametrize(
    ("column", "rows", "told"),
    [
        ("number integer", "(1)", "it has no column id"),
        ("id date", "('2024-01-01')", "not an integer or a timestamp"),
        ("id integer", "(1), (1)", "several rows have 1"),
    ],
)
def test_an_unsuitable_cursor_column_is_reported(any_: Place, column: str, rows: str, told: str) -> None:
    any_.sql(f"create table t ({column})", f"insert into t values {rows}")
    with pytest.raises(Error, match=f"cannot read t: .*{told}"), closing(any_.source()) as source:
        any_.read(source)


def test_an_sqlite_source_is_only_read(lite: Place) -> None:
    with pytest.raises(Error):
        lite.source()
    assert not Path(lite.url.removeprefix("sqlite:")).exists()
    lite.sql("create table t (id integer)", "insert into t values (1)")
    with closing(lite.connect()) as writer:
        writer.execute("insert into t values (2)")  # its transaction stays open
        with closing(lite.source()) as source:
            assert [record.offset for record in lite.read(source)] == [1]
    assert lite.sql("pragma journal_mode") == [("delete",)]


def test_generated_columns_are_left_to_the_database(any_: Place) -> None:
    identity = "" if any_.is_sqlite else "generated always as identity"
    any_.sql(f"create table t (id int {identity}, twice int generated always as (id * 2) stored)")
    assert not any_.write([{"id": 7, "twice": 0}])
    assert any_.sql("select * from t") == [(7, 14)]


def test_a_domain_counts_as_its_base_type(pg: Place) -> None:
    pg.sql("create domain a as int[]", "create domain b as a", "create table t (v b)")
    assert not pg.write([{"v": [1, 2]}])
    assert pg.sql("select v::text from t") == [("{1,2}",)]


def test_binary_columns_get_exact_bytes(any_: Place) -> None:
    any_.sql(f"create table t (value {'blob' if any_.is_sqlite else 'bytea'})")
    assert not any_.write([b"\1\0", rb"\x41", *({"value": value} for value in ({"base64": "AP8="}, r"\x00ff", r"\A"))])
    assert any_.sql("select * from t") == [(b"\1\0",), (rb"\x41",), (b"\0\xff",), (b"\0\xff",), (rb"\A",)]


def test_a_binary_key_fits_a_text_column(pg: Place) -> None:
    assert not pg.write([Record(b"\0\0\1", b"{}")])
    assert pg.sql("select key from t") == [('{"base64":"AAAB"}',)]


@pytest.mark.parametrize(("encoding", "dead"), [("latin1", [1]), ("sql_ascii", [])])
def test_a_database_may_have_another_encoding(server: tuple[Server, str], encoding: str, dead: list[int]) -> None:
    server[0].ask(f"create database {encoding} encoding '{encoding}' template template0")
    database = Place(server[0].url(encoding))
    assert list(database.write([{"id": 1, "v": "°C"}, {"id": 2, "v": "€"}])) == dead
    with closing(database.source()) as source:
        assert "°C" in database.read(source)[0].value.decode()


def test_rows_that_a_trigger_or_view_refuses_are_dead_letters(pg: Place) -> None:
    pg.sql(
        "create table under (v int)",
        "create view t as select * from under where v <> 0 with check option",
        "create function refuse() returns trigger language plpgsql as $$begin raise exception 'no'; end$$",
        "create trigger one before insert on under for each row when (new.v = 1) execute function refuse()",
    )
    assert list(pg.write([{"v": 0}, {"v": 1}, {"v": 2}])) == [0, 1]
    assert pg.sql("select * from t") == [(2,)]


def test_large_rows_are_read_a_few_at_a_time(any_: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table_reader, "PAGE_BYTES_MAX", 150)
    any_.write([{"id": number, "v": "x" * 80} for number in range(7)])
    with closing(any_.source()) as source:
        assert len(source.read({0: Position(0)}, 0.0)[0].records) <= 2
        assert [record.offset for record in any_.read(source)] == list(range(7))
        assert [record.offset for record in source.newest(2)] == [5, 6]


def test_deeply_nested_values_stop_nothing(lite: Place) -> None:
    depths = (200, *range(900, 1000))
    assert not lite.write([b'{"v":' * depth + b"1" + b"}" * depth for depth in depths])
    assert lite.sql("select count(v), count(value) from t") == [(1, 100)]


def test_an_sqlite_file_that_is_moved_keeps_its_rows_and_gets_no_more(lite: Place, tmp_path: Path) -> None:
    target = target_at(lite.address("table=t"), "main.one")
    with closing(target):
        target.open("raw", [0])
        target.write([Record(None, b"old")], {0: Position(1)})
        (tmp_path / "plant.db").rename(tmp_path / "old.db")
        with pytest.raises(Error, match="was moved"):
            target.write([Record(None, b"new")], {0: Position(2)})
    lite.write([b"new"])
    assert Place(f"sqlite:{tmp_path}/old.db").sql("select value from t") == [("old",)]
    assert lite.sql("select value from t") == [("new",)]


def test_an_sqlite_source_that_is_replaced_is_noticed(lite: Place, tmp_path: Path) -> None:
    for database in (lite, Place(f"sqlite:{tmp_path}/new.db")):
        database.sql("create table t (id int)")
    with closing(lite.source()) as source:
        (tmp_path / "new.db").rename(tmp_path / "plant.db")
        with pytest.raises(Error, match="replaced"):
            lite.read(source)
