"""`hw query` over topics, a Parquet directory, and the S3 service of a real platform."""

import csv
import io
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site
from support.recipes import service_site
from support.shipped_recipes import declare
from support.sizes import slow_except
from support.waiting import wait_for

PLATFORM = """
topics: {raw: {partitions: 2}, plant.odd: {}, empty: {}, few: {}, plain: {}, payloads: {}, quoted: {}}
stages:
  lake: {from: raw, to: "service:server/plant/?every=1s&partition=date"}
  archive: {from: raw, to: "parquet:it's[1]/?every=1s"}
  remote: {from: plain, to: "service:server/plain/?every=1s"}
  few: {from: few, to: "parquet:few/"}
"""
COUNT, DAY_MS = 40_000, 86_400_000
NOW_MS = round(time.time() * 1000)


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with service_site() as site:
        site.up(declare("s3") + PLATFORM)
        sockets = psutil.Process(site.units()["server"]["pid"]).net_connections("unix")
        with connect(str(read(site.home))) as client:
            producer = client.producer()
            for start in range(0, COUNT, 5000):
                numbers = range(start, start + 5000)
                records = [Record(b"k", b'{"n":%d,"v":1}' % n, (), NOW_MS - n % 2 * 2 * DAY_MS) for n in numbers]
                producer.append("raw", records, int(start > 0))
            producer.append("raw", [Record(b"k", b'{"n":9007199254740993,"v":1.5,"late":"007"}', (), NOW_MS)], 1)
        site.hw("topic", "produce", "plant.odd", '{"v":9,"a\\"b":{"c":1}}', '{"v":"off"}', "{broken").good()
        yield site
    for entry in sockets:
        if entry.laddr.startswith("/tmp/seaweedfs"):
            Path(entry.laddr).unlink(missing_ok=True)


def rows(here: Site, sql: str, *options: str) -> list[tuple[Any, ...]]:
    return [tuple(row.values()) for row in here.hw("query", sql, "--json", *options).good().json["rows"]]


@pytest.mark.parametrize("table", slow_except(["raw", "archive", "lake", "history.raw"], "history.raw"))
def test_topics_and_targets_give_the_same_exact_result(here: Site, table: str) -> None:
    wait_for(lambda: str(COUNT + 1) in here.hw("query", f"select count(*) from {table}").out, "all records")
    assert rows(here, f"select sum(v), max(n), max(late) from {table}") == [(COUNT + 1.5, 2**53 + 1, "007")]
    count = f"select count(n) from {table}"
    assert rows(here, count, "--from", "1d") == [(COUNT // 2 + 1,)]
    assert rows(here, count, "--until", "1d") == [(COUNT // 2,)]
    assert rows(here, count, "--until", "9d") == rows(here, count, "--from", "0s") == [(0,)]


def test_queries_resolve_table_names_and_keep_result_types(here: Site) -> None:
    sql = "with raw as (from raw where n < 3), b as (from raw) select n from b order by n desc; -- end"
    assert rows(here, sql) == [(2,), (1,), (0,)]
    assert rows(here, "with recursive r(n) as (select 1 union select 2 from r) select sum(n) from r") == [(3,)]
    assert [row[0] for row in rows(here, "describe empty")] == ["key", "time"]
    sql = "select 1.10, 'nan'::double, [1, 2], true, null, to_timestamp(0), [0.1234567890123456789]"
    assert rows(here, sql) == [("1.10", "nan", [1, 2], True, None, "1970-01-01 00:00:00+00", ["0.1234567890123456789"])]


def test_odd_values_and_malformed_records_have_their_own_columns(here: Site) -> None:
    result = here.hw("query", 'select v, v_text, value from "plant.odd"', "--json").good()
    assert [row["v"] or row["v_text"] or row["value"] for row in result.json["rows"]] == [9, "off", "{broken"]
    assert "1 record without" in result.err and len(result.json["warnings"]) == 1


def test_warnings_concern_only_the_values_that_the_query_uses(here: Site) -> None:
    assert "mixed types" not in here.hw("query", 'select count(key) from "plant.odd"').good().err
    here.hw("topic", "produce", "payloads", "9.50", "1200.00", "unavailable").good()
    result = here.hw("query", "select min(value) as low, max(value) as high from payloads", "--json").good()
    assert result.json["rows"] == [{"low": 9.5, "high": 1200}] and "'unavailable'" in result.err
    here.hw("topic", "produce", "quoted", '{"t":"9.5","p":{"t":9.5},"s":"a"}', '{"t":"12.25","p":{"t":12}}').good()
    for expression, warns in (("q.t", True), ("p->>'t'", True), ("t::double", False), ("s", False)):
        assert ("as text" in here.hw("query", f"select max({expression}) from quoted q").good().err) == warns
    sql = "select max(x), min(y) from (select t::double as x from quoted where t > '0'), (select 1 as y)"
    assert rows(here, sql) == [(12.25, 1)]


def test_writers_that_disagree_round_nothing_and_a_damaged_file_fails(here: Site) -> None:
    directory = here.folder / "few"
    wait_for(directory.exists)
    for tag, value in (("a", 2**53 + 1), ("b", 0.5)):
        pq.write_table(pa.table({"v": [value]}), path := directory / f"few.w{tag * 12}-{tag * 8}-000000001.parquet")
    assert rows(here, "select v from parquet.few") == [(str(2**53 + 1),), ("0.5",)]
    path.write_bytes(path.read_bytes()[:-9])
    result = here.hw("query", "from parquet.few")
    assert result.code and not result.out and path.name in result.err


def test_csv_is_safe_for_spreadsheets(here: Site) -> None:
    sql = """select -1.5 as "=a", '=1+1' b, ' @x' c, 'x;+1' d, 'ä,"b' e, null f"""
    lines = list(csv.reader(io.StringIO(here.hw("query", sql, "--csv").good().out)))
    assert lines == [["'=a", *"bcdef"], ["-1.5", "'=1+1", "' @x", "x;'+1", 'ä,"b', ""]]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["from missing"], "archive, empty"),
        (["select level from empty"], "empty has no records"),
        (["from plant.odd"], "quote"),
        (["select 1; select 2"], "single SELECT"),
        (["create table t (n int)"], "single SELECT"),
        (["select ("], "Parser"),
        (["from range(100001)"], "--csv"),
        (["select if(range < 200000, 1, error('late')) from range(200001)", "--csv"], "late"),
        (["select list(range) from range(50000000)", "--memory", "20MB"], "raise --memory"),
        (["select 1", "--memory", "-1"], "512MB"),
        (["select 1", "--from", "1h", "--until", "2h"], "range is empty"),
    ],
)
def test_a_failure_prints_no_rows(here: Site, arguments: list[str], expected: str) -> None:
    result = here.hw("query", *arguments)
    assert result.code and not result.out and expected in result.err and "Traceback" not in result.err


def test_extensions_are_not_downloaded(here: Site) -> None:
    assert rows(here, "select value from duckdb_settings() where name like 'auto%known_extensions'") == [("false",)] * 2


def test_history_continues_after_a_bucket(here: Site) -> None:
    here.hw("topic", "produce", "plain", "--key", "h", "1").good()
    wait_for(lambda: rows(here, "select value from remote where key = 'h'"), "the file")
    here.hw("stop", "remote").good()
    here.hw("topic", "produce", "plain", "--key", "h", "2").good()
    assert rows(here, "select value from history.plain where key = 'h'") == [(1,), (2,)]
