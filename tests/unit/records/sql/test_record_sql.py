"""SQL on single records and on windows gives the results that SQLite and Kafka users expect."""

import json

import pytest

from headworks.errors import Refused
from headworks.records.sql.record_query import RecordQuery
from headworks.records.sql.rows import FIELDS_MAX
from headworks.records.sql.statements import query_problem
from headworks.records.truncation import truncate_marker
from headworks.streams.log.record_batch import Record

PUMP = Record(
    b"pump-1",
    b'{"celsius": 20.50, "ok": true, "tags": ["a", 1], "quality": "good", "time": 5, "note": "[1]", '
    b'"big": 12345678901234567890}',
    (("site", b"north"), ("site", b"\xff")),
    1_700_000_000_123,
    17,
)


def apply(sql: str, record: Record = PUMP) -> list[Record]:
    return RecordQuery(sql).apply(record)


def value(sql: str, record: Record = PUMP) -> object:
    (result,) = apply(sql, record)
    return json.loads(result.value or b"null")


@pytest.mark.parametrize(
    "given",
    [PUMP.value, b"text", None, b"[1, 2]", b"\xff\xfe", b'{"a":', b"12", b"{}", b'{"a": 1, "A": 2}', b'{"": 1}'],
)
def test_select_star_preserves_the_record_bytes(given: bytes | None) -> None:
    record = PUMP._replace(value=given)
    assert apply("select * from records", record) == [record]


def test_columns_that_are_not_changed_keep_their_exact_values() -> None:
    result = value("select *, celsius * 2 as twice from records")
    assert result == {**json.loads(PUMP.value or b""), "twice": 41.0}
    assert value("select ok, tags, value_time, note, big from records") == {
        "ok": True, "tags": ["a", 1], "time": 5, "note": "[1]", "big": 12345678901234567890,
    }  # fmt: skip


@pytest.mark.parametrize("columns", ["*, celsius + 1 as celsius", "celsius + 1 as celsius, *"])
def test_a_field_of_the_same_name_is_replaced(columns: str) -> None:
    result = value(f"select {columns} from records")
    assert isinstance(result, dict) and result == {**json.loads(PUMP.value or b""), "celsius": 21.5}
    (moved,) = apply("select *, 'pump-2' as key from records")
    assert moved == PUMP._replace(key=b"pump-2", offset=-1, value=moved.value)
    with_colon = PUMP._replace(value=b'{"ns":1,"ns:1":2}')
    assert value("select *, 3 as more from records", with_colon) == {"ns": 1, "ns:1": 2, "more": 3}


def test_unselected_record_attributes_are_preserved() -> None:
    (result,) = apply("select celsius from records")
    assert (result.key, result.headers, result.timestamp_ms) == (PUMP.key, PUMP.headers, PUMP.timestamp_ms)
    (result,) = apply("select 7 as key, 1.5 as time, json_object('a', 'b') as headers, celsius from records")
    assert (result.key, result.headers, result.timestamp_ms) == (b"7", (("a", b"b"),), 1500)
    (result,) = apply("select null as key, null as headers, celsius from records")
    assert (result.key, result.headers) == (None, ())


def test_one_record_can_become_none_or_several() -> None:
    assert apply("select * from records where quality = 'bad'") == []
    results = apply("select j.value as tag from records, json_each(tags) j")
    assert [json.loads(record.value or b"") for record in results] == [{"tag": "a"}, {"tag": 1}]


def test_json_built_by_a_query_is_emitted_as_json() -> None:
    assert value("select json_object('a', 1) as made, note from records") == {"made": {"a": 1}, "note": "[1]"}


def test_fields_that_a_record_does_not_have_are_null_and_reported() -> None:
    query = RecordQuery("select *, coalesce(pressure, 0) as pressure_or_0 from records -- a comment")
    (result,) = query.apply(PUMP)
    assert "pressure" not in json.loads(result.value or b"") and json.loads(result.value or b"")["pressure_or_0"] == 0
    assert query.unknown == {"pressure"}
    query.apply(PUMP._replace(value=b'{"pressure": 3}'))
    assert query.unknown == set()


def test_a_non_object_payload_is_the_value_column() -> None:
    record = PUMP._replace(value=b"hello")
    assert apply("select upper(value) as value from records", record)[0].value == b"HELLO"
    assert apply("select value as text from records", record)[0].value == b'{"text":"hello"}'


@pytest.mark.parametrize(
    ("sql", "told"),
    [
        ("select x'ff' as raw from records", "binary"),
        ("select 'noon' as time from records", "time"),
        ("select 'a' as headers from records", "headers"),
        ("select json_extract('{', '$.a') as a from records", "malformed JSON"),
    ],
)
def test_results_that_are_not_records_are_refused(sql: str, told: str) -> None:
    with pytest.raises(Refused, match=told):
        apply(sql)


def test_a_record_with_too_many_fields_is_refused() -> None:
    wide = PUMP._replace(value=json.dumps({f"f{n}": n for n in range(FIELDS_MAX)}).encode())
    with pytest.raises(Refused, match="fields"):
        apply("select *, 1 as more from records", wide)


def test_an_endless_query_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.records.sql.record_query.QUERY_S_MAX", 0.1)
    endless = "with recursive n(i) as (select 1 union all select i + 1 from n) select max(i) as i from n"
    with pytest.raises(Refused, match="timed out after"):
        apply(endless)


@pytest.mark.parametrize(
    ("sql", "told"),
    [
        ("selekt 1", 'near "selekt": syntax error'),
        ("select * from records where", "incomplete input"),
        ("select a from record", "no such table: record"),
        ("delete from records", "no such table: records"),
        ("select 1; select 2", "one statement"),
        ("", "the query is empty"),
    ],
)
def test_invalid_queries_are_detected_without_a_record(sql: str, told: str) -> None:
    problem = query_problem(sql)
    assert problem is not None and told in problem[0]


def test_columns_are_checked_if_they_are_known() -> None:
    assert query_problem("select celsius, key, time from records", ["celsius"]) is None
    problem = query_problem("select celcius from records", ["celsius"])
    assert problem is not None and problem[1] == "celcius"


@pytest.mark.parametrize("columns", ["*", "id, key", "site as key"])
def test_captured_deletes_pass_a_filter(columns: str) -> None:
    query = RecordQuery(f"select {columns} from records where site = 'north'")
    delete, marker = Record(b"7", None, (("hw-types", b'{"id":"int32"}'),)), truncate_marker(["id"], 1, 0)
    assert query.apply(delete) == ([] if "as key" in columns else [delete])
    assert query.apply(marker) == [marker]
    assert query.apply(Record(b"7", None)) == []
