"""The parts of `hw query` that need no platform: omitting columns, and the bounds of the cache."""

import json
import os
import tempfile
from contextlib import closing
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.errors import Refused
from headworks.historian.queries import conversion, engine, tables
from headworks.historian.queries.cache import BLOCK_BYTES, QueryCache
from headworks.historian.queries.scan import ALL_TIME, Scan, used_names
from headworks.history.topic_chunks import Chunk
from headworks.home import Layout
from headworks.operations.backup.selection import is_saved
from headworks.records.typed_records import decode_fields, decode_sparse_columns
from headworks.streams.log.record_batch import Record
from headworks.system.cleanup.query_cache import UNUSED_S, expire_query_cache

READER: Any = SimpleNamespace(spec=None)


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / Layout.RUNTIME).mkdir()
    return tmp_path


def scan_through(home: Path, keys: list[str]) -> int:
    """The hits of one query in a cache for eight entries."""
    hits = 0
    with closing(QueryCache(home, 8 * BLOCK_BYTES)) as cache:
        for key in keys:
            if cache.get(key):
                hits += 1
            else:
                cache.put(key, b"value")
            assert len(os.listdir(home / Layout.QUERY_CACHE)) <= 8
    return hits


def test_a_topic_larger_than_the_cache_still_gets_hits(home: Path) -> None:
    assert [scan_through(home, list("abcdefghijkl")) for _ in range(3)] == [0, 6, 6]


def test_unused_cache_entries_are_evicted(home: Path) -> None:
    scan_through(home, list("abcdefgh"))
    for path in (home / Layout.QUERY_CACHE).iterdir():
        os.utime(path, (1, 1))
    assert [scan_through(home, list("xy")) for _ in range(3)] == [0, 0, 2]


def test_the_cache_has_one_writer_and_many_readers(home: Path) -> None:
    with closing(QueryCache(home)) as first, closing(QueryCache(home)) as second:
        first.put("a", b"1")
        second.put("b", b"2")
        assert (second.get("a"), second.get("b")) == (b"1", None)


def test_the_cache_is_private_temporary_and_not_backed_up(home: Path) -> None:
    scan_through(home, ["old", "new"])
    directory = home / Layout.QUERY_CACHE
    assert not directory.stat().st_mode & 0o077 and not is_saved(Layout.QUERY_CACHE)
    os.utime(directory / "old", (0, directory.stat().st_mtime - 2 * UNUSED_S))
    expire_query_cache(home)
    assert os.listdir(directory) == ["new"]


def names_in(sql: str) -> set[str] | None:
    with duckdb.connect() as database:
        return used_names(json.loads(database.execute("select json_serialize_sql(?::varchar)", [sql]).fetchall()[0][0]))


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("select count(*) from t", ""),
        ("select A, max(b order by c) filter (d) over (partition by e) from t where f order by g", "a b c d e f g"),
        ("select a.round(), r.b.abs() from t r join u using (c), unnest(d)", "a r b c d"),
        ("with x as (select a from t) select (select max(b) from u) from x", "a b"),
    ],
)
def test_the_names_in_a_statement_are_found(sql: str, expected: str) -> None:
    assert names_in(sql) == set(expected.split())


@pytest.mark.parametrize(
    "sql",
    [
        *(f"select {columns} from t" for columns in ("*", "t.*", "max(columns('a'))", "#3", "T", "t.to_json()")),
        *("from t", "describe t", "summarize t", "select r from t R", "select history.t from history.t"),
        "select a from t natural join u",
        "select z from t r(x, y, z)",
        "select a from t pivot (sum(b) for c in (1))",
        "select a from t unpivot (b for c in (d))",
        "select a from t, query('select b from t')",
        "select column_name from t, duckdb_columns()",
    ],
)
def test_a_statement_can_read_columns_without_naming_them(sql: str) -> None:
    assert names_in(sql) is None


NUMBERS = [
    *("1", "-0.0", "2.50", "0.1234567890123", "0.30000000000000004", "0.12345678901234567890", "1234567890123456.5"),
    *("9007199254740993", "1" + "0" * 30, "1e3", "1E-320", "1e999", "NaN", "-Infinity"),
]
ODD_VALUES = [*NUMBERS, "null", "true", '"n/a"', '""', '"OVER"', '"7"', '"\\ud800"', "[0.10]", '{"x":1.5e1}']
USUAL_VALUES = {
    "n": "%d",
    "celsius": "%d.25",
    "site": '"s%d"',
    "Time": '"2026-01-01T00:00:%02dZ"',
    "value": "%d",
    "nested": '{"x":%d.1}',
    "never": "null%.0s",
    "dirty": "%d",
}
RARE_FIELDS = [*USUAL_VALUES, "late", "N", "n_2", "n_text", "key", "value_Time", "headers"]
RARE_TYPES = ['{"celsius":"float32"}', '{"n":"decimal(5,2)"}', '{"nested":"json"}', '{"never":"int16"}', '{"n":"text"}']


def generated_record(random: Random, types: bytes | None) -> Record:
    """Most records are regular, so that many groups are."""
    fields = [(name, form % random.randrange(60)) for name, form in USUAL_VALUES.items() if random.random() < 0.8]
    if random.random() < 0.1:
        fields.append(("dirty", random.choice(['"n/a"', "null", "0.30000000000000004"])))
    if random.random() < 0.05:
        fields.append((random.choice(RARE_FIELDS), random.choice(ODD_VALUES)))
    value: bytes | None = ("{" + ",".join(f'"{name}":{text}' for name, text in fields) + "}").encode()
    if random.random() < 0.01:
        value = random.choice([None, b"", b"12", b"[]", b"{}", b'{"n":1}{"n":2}', b'{"n":1,"site":"\xff"}'])
    if random.random() < 0.01:
        types = random.choice(RARE_TYPES).encode()
    return Record(random.choice([b"a", b"b", None, b"\xff"]), value, (("hw-types", types),) if types else (), 1)


def chunks_of(groups: list[list[Record]]) -> list[Chunk]:
    chunks = [Chunk() for _ in groups]
    for chunk, records in zip(chunks, groups, strict=True):
        for record in records:
            chunk.add((record, repr(record).encode(), 1), ALL_TIME)
    return chunks


def converted(home: Path, chunks: list[Chunk], used: set[str] | None) -> conversion.TopicConversion:
    with closing(QueryCache(home)) as cache:
        topic = conversion.TopicConversion("t", READER, Path(tempfile.mkdtemp(dir=home)), cache, used)
        topic.continue_from(pa.schema([]))
        for chunk in chunks:
            topic.add_chunk(chunk, ALL_TIME)
    return topic


def visible(topic: conversion.TopicConversion, names: set[str]) -> list[Any]:
    """Everything by which a query that uses these names gets its results and warnings."""
    files = [pq.ParquetFile(path).read(use_threads=False) for path in topic.paths]
    return [
        *(
            (field, field.metadata, repr(file[field.name].to_pylist()))
            for file in files
            for field in sorted(file.schema, key=str)
            if field.name.casefold() in {"key", "time", *names}
        ),
        [name for name in topic.mixed if name.casefold() in names],
        {name: example for name, example in topic.placeholders.items() if name.casefold() in names},
        topic.unparsed,
    ]


@pytest.mark.parametrize("seed", range(4))
def test_omitting_columns_changes_no_other_column(home: Path, seed: int) -> None:
    """The queries share the cache. The reference has none, because its home lacks the runtime directory."""
    random = Random(seed)
    types = b'{"celsius":"float64","Time":"timestamptz"}' if seed % 3 == 0 else None
    chunks = chunks_of([[generated_record(random, types) for _ in range(8)] for _ in range(25)])
    (home / "reference").mkdir()
    complete = converted(home / "reference", chunks, None)
    columns = sorted({"headers", *map(str.casefold, complete.columns)})
    selections = [{"celsius", "dirty", "value_time"}, {"dirty"}, *({*random.sample(columns, 2)} for _ in range(2))]
    for number, used in enumerate(selections):
        topic = converted(home if number % 3 != 2 else home / "reference", chunks, used)
        assert visible(topic, used) == visible(complete, used)
        assert topic.omitted.isdisjoint(used)
        assert number or "site" in topic.omitted
    assert visible(converted(home, chunks, None), {*columns}) == visible(complete, {*columns})


@pytest.mark.parametrize("text", ODD_VALUES)
def test_sparse_columns_have_the_values_of_single_records(text: str) -> None:
    values = [b'{"a":%s}' % text.encode(), b'{"b":%s}' % text.encode()]
    if (columns := decode_sparse_columns(values, ["a", "b"], ["a"])) is None:
        assert text in ("1e999", "NaN", "-Infinity", '"\\ud800"')
    else:
        assert repr(columns) == repr([[decode_fields(values[0])["a"], None]])


def test_queries_with_omitted_columns_have_complete_results(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    values = [b'{"a":1,"b":"n/a","celsius":1}', b'{"a":"n/a","b":1,"celsius":2}', b'{"a":3,"b":2,"celsius":"hot"}']
    chunks = chunks_of([[Record(None, value)] for value in (b'{"a":0,"b":0,"celsius":0}', *values)])
    monkeypatch.setattr(tables, "offset_ranges", lambda *_: {})
    monkeypatch.setattr(conversion, "chunks_in", lambda *_: chunks)
    printed = list[str]()

    class OneTopic(tables.TableCatalog):
        def files(self, schema: str, name: str) -> tables.Files:
            return [self._topic(None, name, READER, Scan(), Path(tempfile.mkdtemp(dir=home)))]

    def query(sql: str) -> tuple[list[Any], set[str]]:
        printed.clear()
        catalog = OneTopic(lambda: SimpleNamespace(home=home), lambda text, _: printed.append(text), home, Scan())
        rows = list[Any]()
        engine.run(sql, catalog, "256MB", lambda result: rows.extend(result.rows))
        return rows, catalog.omitted

    assert query("select sum(a) from t") == ([("4",)], {"b", "celsius", "headers"})
    assert printed == ["column `a` of t has placeholders such as 'n/a', which are read as null"]
    assert query("select count(*) from t") == ([("4",)], {"b", "celsius", "headers"}) and not printed
    with pytest.raises(Refused) as refusal:
        query("select a, celsios from t")
    assert "celsius" in refusal.value.hint and len(printed) == 1
    assert query("select sum(b), max(celsius_text) from t") == ([("3", "hot")], set()) and len(printed) == 1
