"""Queries and programs with realistic input from devices and users."""

import json
from typing import Any

import pytest

from headworks.errors import Refused
from headworks.records.sql.statements import query_problem
from headworks.records.sql.text import groups_by_key
from headworks.records.sql.window_query import WindowQuery
from headworks.stage.transforms.transform import Program, Sql, record_of_line
from headworks.streams.log.record_batch import Record


def made(sql: str, value: bytes | None) -> list[Any]:
    result = Sql(sql).apply("t", 0, [Record(None, value, (), 1000)])
    assert not result.failed
    return [json.loads(record.value or b"null") for record in result.records]


@pytest.mark.parametrize(
    "value",
    [b'\xef\xbb\xbf{"a":1}', b'{"a":1,"b":NaN}', b'{"a":1}\r\n'],
)
def test_fields_of_third_party_json_are_read(value: bytes) -> None:
    assert made("select a from records where a = 1 and b is null", value) == [{"a": 1}]


def test_a_quoted_field_that_a_record_lacks_is_null() -> None:
    sql = """select "load-1" as load, 'say "hi"' as text from records -- "x"""
    assert made(sql, b'{"load-1":2}') == [{"load": 2, "text": 'say "hi"'}]
    assert made(sql, b"{}") == [{"load": None, "text": 'say "hi"'}]
    query = WindowQuery('select count("load-1") as n from records')
    assert query.run([(0, Record(None, b"{}"))], 0)[0][0].value == b'{"n":0}'


@pytest.mark.parametrize("part", ['a = "good"', 'a in ("x", "y")', 'a like "g%"', 'json_extract(a, "$.b")'])
def test_a_double_quoted_string_gets_a_hint(part: str) -> None:
    assert "single quotes" in (query_problem(f"select * from records where {part}") or ("",))[0]


@pytest.mark.parametrize(
    "sql",
    [
        "\ufeffselect a from records",
        "-- all\r\nselect a\r\nfrom records; -- end\r\n",
        "select a from records ;;",
        "-- x\rselect\u00a0a\rfrom records",
    ],
)
def test_query_files_tolerate_editor_formatting(sql: str) -> None:
    assert query_problem(sql) is None and made(sql, b'{"a":1}') == [{"a": 1}]


@pytest.mark.parametrize(
    "time", [1700000000.25, 1700000000250, 1700000000250000, 1700000000250000000, "2023-11-14T22:13:20.250000000Z"]
)
def test_timestamps_accept_all_common_units(time: Any) -> None:
    value = json.dumps({"at": time}).encode()
    (record,) = Sql("select at as time, 1 as n from records").apply("t", 0, [Record(None, value, (), 0)]).records
    assert record.timestamp_ms == 1700000000250
    assert record_of_line(json.dumps({"time": time, "value": 1}).encode(), 0).timestamp_ms == 1700000000250


@pytest.mark.parametrize(
    ("sql", "is_by_key"),
    [
        ("select key, avg(a) as a from records group by KEY having a > 1", True),
        ("select count(*) from records group by unit, key;", True),
        ("select key, count(distinct unit) from records group by key", True),
        ("select distinct count(*) from records group by key", False),
        ("select unit as key, count(*) from records group by unit", False),
        ("select count(*) from records group by substr(key, 1, 2)", False),
        ("select count(*) from records group by coalesce(a, key, b)", False),
        ("select count(*) from (select key from records group by key)", False),
        ("select key from records group by key order by count(*) limit 1", False),
    ],
)
def test_instances_can_share_a_window_only_by_keys(sql: str, is_by_key: bool) -> None:
    assert groups_by_key(sql) == is_by_key


def test_a_tombstone_is_preserved() -> None:
    (record,) = Sql("select id, name from records").apply("t", 0, [Record(b"7", None, (), 0)]).records
    assert (record.key, record.value) == (b"7", None)


def test_large_numbers_and_long_lines_pass() -> None:
    value = json.dumps({"id": 2**64 - 1, "text": "x" * 200_000}).encode()
    assert made("select id from records", value) == [{"id": 2**64 - 1}]
    assert Program(["cat"]).apply("t", 0, [Record(None, value, (), 0)]).records[0].value == value


def test_program_stderr_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    Program(["sh", "-c", "echo sensor 7 is unknown >&2; cat"]).apply("t", 0, [Record(None, b"1", (), 0)])
    assert "sensor 7 is unknown" in caplog.text
    with pytest.raises(Refused, match="exited with status 1: no licence"):
        Program(["sh", "-c", "echo no licence >&2; exit 1"]).apply("t", 0, [Record(None, b"1", (), 0)])


@pytest.mark.parametrize("line", [b'{"value":{"base64":"a"}}', b'{"value":1,"time":1e300}', b'{"value":1,"time":-5}'])
def test_an_invalid_output_line_of_a_program_is_dead_lettered(line: bytes) -> None:
    with pytest.raises(Refused):
        record_of_line(line, 0)
