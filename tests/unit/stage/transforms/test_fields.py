"""`fields` and `format`: a reading has the right value, or is null and reported."""

import json
from collections.abc import Mapping
from contextlib import suppress
from random import Random
from typing import Any
from zoneinfo import ZoneInfo

import pytest
import yaml

from headworks.connector_api.fields import parse_rule
from headworks.connectors.http.runtime.json_bodies import FORM, records_in
from headworks.errors import Refused
from headworks.model.records.field_types import fits
from headworks.records.sql.window_query import WindowQuery
from headworks.records.typed_records import declared_types, decode_fields
from headworks.stage import memory, notices
from headworks.stage.transforms.field_proposal import proposal
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.transform import Sql, Unchanged
from headworks.streams.log.record_batch import Record

NOW_MS = 1_793_000_000_000
NOW = "2026-10-26T07:33:20Z"


def stage(fields: Mapping[str, str], sql: str = "") -> Interpreted:
    return Interpreted(fields, ZoneInfo("Europe/Berlin"), Sql(sql) if sql else Unchanged())


def message(payload: str | bytes | None, time_ms: int = NOW_MS) -> Record:
    return Record(b"tele/kitchen/SENSOR", payload.encode() if isinstance(payload, str) else payload, (), time_ms)


def read(transform: Interpreted, *payloads: str | bytes) -> list[Any]:
    result = transform.apply("", 0, list(map(message, payloads)))
    assert not result.failed
    return [json.loads(record.value or b"") for record in result.records]


@pytest.mark.parametrize(
    ("definition", "sent", "expected"),
    [
        ("float", '"9.50"', 9.5),
        ("float", "21", 21.0),
        ("float", "nan", None),
        ("float null=-999|unavailable", '"Unavailable"', None),
        ("float * 0.1 null=-999", "-999.0", None),
        ("float null=-999", '"-999"', None),
        ("* 0.1", "3", 0.3),
        ("float * 1.8 + 32", "21.1", 69.98),
        ("float - 273.15", "293.15", 20.0),
        ("int", '"007"', 7),
        ("int * 1000", "15.349", 15349),
        ("int null=65535", "65535", None),
        ("decimal(5,2)", '"2.975"', 2.98),
        ("text", "1.10", "1.10"),
        ("text", '"01067"', "01067"),
        ("bool", '"OFF"', False),
        ("bool", "1", True),
        ("timestamptz", '"2026-07-01 12:00:00"', "2026-07-01T10:00:00Z"),
        ("timestamptz zone=+01:00 format='%d.%m.%Y %H:%M'", '"01.07.2026 12:00"', "2026-07-01T11:00:00Z"),
        ("timestamptz", '"2026-07-01T12:00:00.123456789+00:00"', "2026-07-01T12:00:00.123456Z"),
        ("timestamptz format=ms", "86400000", "1970-01-02T00:00:00Z"),
        ("v.list.-1.'a.b' float", '{"list":[0,{"a.b":2}]}', 2.0),
        ("json", '{"a":[1]}', {"a": [1]}),
    ],
)
def test_a_value_is_converted_without_a_warning(definition: str, sent: str, expected: Any) -> None:
    transform = stage({"v": definition})
    for suffix in ("", "\0"):  # the fast and the lenient decoder
        (row,) = read(transform, f'{{"v":{sent}}}{suffix}')
        assert (row["v"], type(row["v"]), transform.warning) == (expected, type(expected), "")


@pytest.mark.parametrize(
    ("definition", "sent"),
    [
        *(("float", sent) for sent in ('"unknown"', '"1,5"', '"12 V"', '""', "true", "[1]", "1e999", "inf", '"1_0"')),
        *(("int", sent) for sent in ("2.5", "9223372036854775808", '"1e999999999"')),
        ("int16", "40000"),
        ("decimal(3,1)", "100"),
        ("bool", "2"),
        *(("timestamptz", sent) for sent in ('"10:22"', '"01/02/2026"', '"2026-03-29T02:30:00"', "true")),
    ],
)
def test_an_unconvertible_value_is_null_and_reported(definition: str, sent: str) -> None:
    transform = stage({"v": definition, "n": "int"})
    assert read(transform, f'{{"v":{sent},"n":1}}') == [{"v": None, "n": 1}]
    assert transform.warning.startswith("field `v`: ") and transform.warning.endswith("so it is stored as null")


def test_a_conversion_warning_expires(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(notices, "LASTS_S", 0.0)
    transform = stage({"v": "float"})
    assert read(transform, '{"v":"x"}') == [{"v": None}] and transform.warning == ""


@pytest.mark.parametrize(
    ("sent", "time_ms", "warning"),
    [
        ('"2026-10-26T08:33:00"', NOW_MS - 20_000, ""),
        ("1792999999.04", NOW_MS - 960, ""),
        ("1792999999040000000", NOW_MS - 960, ""),
        ('"1970-01-01T01:00:07"', NOW_MS, "1970-01-01T00:00:07+00:00 is from a clock that was never set"),
        ('"2000-01-01T00:00:00Z"', NOW_MS, "from a clock that was never set"),
        ('"2026-10-26T08:33:00Z"', NOW_MS, "more than 5m in the future"),
        ('"10:22"', NOW_MS, "'10:22' is not a time, so the arrival time is used"),
        ("null", NOW_MS, "a record has none"),
    ],
)
def test_only_a_plausible_device_time_replaces_the_arrival_time(sent: str, time_ms: int, warning: str) -> None:
    transform = stage({"time": "Time"})
    (record,) = transform.apply("", 0, [message(f'{{"Time":{sent},"a":{{"b":1.50}}}}')]).records
    assert (record.timestamp_ms, record.value) == (time_ms, b'{"arrival_time":"%s","a":{"b":1.50}}' % NOW.encode())
    assert warning in transform.warning and bool(warning) == bool(transform.warning)


@pytest.mark.parametrize("time_ms", [1792888200_000, 1792891800_000])
def test_the_arrival_time_resolves_the_hour_that_occurs_twice(time_ms: int) -> None:
    (record,) = stage({"time": "t"}).apply("", 0, [message('{"t":"2026-10-25T02:30:00"}', time_ms + 900)]).records
    assert record.timestamp_ms == time_ms


def test_fields_are_flattened_with_metadata_and_types() -> None:
    fields = {"key": "$topic.1", "event": "$query.event", "id": "$header.X-Id int", "site": "$path.-1"}
    transform = stage(fields | {"since": "E.Start text", "e_*": "E float", "*": "A"})
    headers = (("x-id", b"7"), ("http.query", b"event=up"), ("http.path", b"/in/north"))
    sent = message('{"E":{"Start":"x","W":"2","L":{"1":3}},"A":{"e_W":0,"on":true},"B":1}')._replace(headers=headers)
    (record,) = transform.apply("", 0, [sent]).records
    expected = {"event": "up", "id": 7, "site": "north", "since": "x", "e_W": 2.0, "e_L_1": 3.0, "on": True}
    assert (record.key, decode_fields(record.value), record.headers[:3]) == (b"kitchen", expected, headers)
    types = {name: str(declared) for name, declared in declared_types(record).items()}
    assert types == {"id": "int64", "since": "text", "e_W": "float64", "e_L_1": "float64"}
    assert transform.warning == "field `e_W`: its name is taken, so it is dropped"


def test_failures_refer_to_the_original_records() -> None:
    transform = stage({"v": "float", "typo": "float"}, "select json(iif(v = 2, 'x', v)) as v from records")
    result = transform.apply("", 0, list(map(message, ["Online", "{broken", None, '{"v":2}', '{"v":1}', b"\xff"])))
    assert [record.value for record in result.records] == [None, b'{"v":1.0}']
    assert sorted(result.failed) == [0, 1, 3, 5] and result.failed[0] == "the value has none of the `fields`"
    assert transform.warning == "no record so far has a value at the path of `typo`"


def test_a_path_that_has_matched_in_an_earlier_run_is_not_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    def warning_of_run(payload: str, run: str = "bool", source: str = "mqtt://hub/#") -> str:
        transform = Interpreted({"level": "float", "run": run}, ZoneInfo("UTC"), Unchanged(), source)
        read(transform, payload)
        return transform.warning

    facts = dict[str, str]()
    monkeypatch.setattr(memory, "recall", lambda key: facts.get(key, ""))
    monkeypatch.setattr(memory, "remember", facts.__setitem__)
    assert warning_of_run('{"level":1}').endswith("the path of `run`")
    assert warning_of_run('{"run":true}') == warning_of_run('{"level":1}') == ""
    assert warning_of_run('{"level":1}', run="int").endswith("the path of `run`")
    assert warning_of_run('{"run":true}', source="mqtt://other/#").endswith("the path of `level`")


def test_scalar_and_json_payloads_are_parsed() -> None:
    assert read(stage({"w": "value float"}), "9.50", b"\xef\xbb\xbf12\r\n\0", '"3"') == [
        {"w": 9.5},
        {"w": 12},
        {"w": 3},
    ]
    assert read(stage({"$format": "json"}), b'\xef\xbb\xbf{"a":-nan,"b":"nan"}\0') == [{"a": None, "b": "nan"}]
    assert read(stage({"$format": "text"}), "{1") == [{"value": "{1"}]
    form = [{"t": 21.5, "zip": "01067", "s": "a é", "x": [1, 2]}]
    assert read(stage({"$format": "form"}), "t=21.5&zip=01067&s=a+%C3%A9&x=1&x=2") == form
    lines = '# comment\nair\\ temp,room=a\\,1,n=7 t=21,n2=3i,ok=T,s="a \\"b\\", c=d" 1792999999000000000\r\ncpu v=1e3\n'
    transform = stage({"$format": "influx"})
    first, second = transform.apply("", 0, [message(lines)]).records
    point = {"measurement": "air temp", "room": "a,1", "n": "7", "t": 21.0, "n2": 3, "ok": True, "s": 'a "b", c=d'}
    assert decode_fields(first.value) == {"arrival_time": NOW, **point} and transform.warning == ""
    assert (first.timestamp_ms, second.timestamp_ms) == (NOW_MS - 1000, NOW_MS)


def test_json_and_form_bodies_are_parsed() -> None:
    def values(body: bytes, content_type: str = "", payload_format: str = "") -> list[bytes | None]:
        return [record.value for record in records_in(body, content_type, payload_format)]

    assert values(b'[{"a":nan},{"a":-inf}]\0') == [b'{"a":null}', b'{"a":"-Infinity"}']
    assert values(b'{"a": 1}', FORM) == values(b"a=1", f"{FORM}; charset=utf-8") == [b'{"a":1}']
    assert values(b"m a=1\nm a=2\n", FORM, "influx") == [b"m a=1", b"m a=2"]
    for body, payload_format in [(b"m a=1", ""), (b'{"a":"b=c', ""), (b"m a=1\nm a=", "influx"), (b"a=%ff", "form")]:
        with pytest.raises(Refused):
            values(body, FORM, payload_format)


@pytest.mark.parametrize(
    ("payloads", "expected"),
    [
        (
            [
                '{"Time":"1970-01-01T00:00:07","AM2301":{"Temperature":"nan","On":"ON"},'
                '"id":"007","a b":{"Temperature":1}}'
            ],
            {"time": "Time", "temperature": "AM2301.Temperature float", "on": "AM2301.On bool", "id": "text"}
            | {"a_b_temperature": "'a b'.Temperature float"},
        ),
        (["unavailable", "9.50"], {"value": "float"}),
        (['{"time":"10:22","ts":15}'], {"value_time": "time text", "ts": "float"}),
        (["air,room=a t=1 1792999999"], {"measurement": "text", "room": "text", "t": "float", "time": "time"}),
    ],
)
def test_a_proposal_reads_its_samples(payloads: list[str], expected: dict[str, str]) -> None:
    keys = yaml.load("\n".join(proposal(list(map(message, payloads)), "")), yaml.BaseLoader)
    assert keys["fields"] == expected
    assert len(read(stage({**expected, "$format": keys.get("format", "json")}), *payloads)) == len(payloads)


@pytest.mark.parametrize("seed", range(4))
def test_damaged_input_is_rejected_or_typed_whatever_the_batch(seed: int) -> None:
    rng = Random(seed)
    samples = {
        "json": b'{"a":21.5,"b":"7","c":{"d":[1,"on"]},"t":"2026-10-26T08:33:00","e":1e2}',
        "form": b"a=21.5&b=7&c=on&t=1792999999&e=%31",
        "influx": b'm,c=on a=21.5,b=7i,e="x\\"",t=1792999999 1792999999000',
    }
    pieces = [
        b"nan",
        b"inf",
        b"e999",
        b"9" * 400,
        b"\\ud800",
        b"[" * 300,
        b"null",
        b"-",
        *(bytes([byte]) for byte in b'\0\xff"\\{}[],=& \n.:%'),
    ]

    def damaged(data: bytes) -> bytes:
        for _ in range(rng.randrange(3)):
            at = rng.randrange(len(data) + 1)
            data = data[:at] + rng.choice(pieces) + data[at + rng.randrange(5) :]
        return data

    fixed = {"a": "float null=1", "b": "int * 2", "on": "c.d.1 bool", "time": "t", "e": "decimal(9,2)", "s": "a2 text"}
    for (name, sample), fields in [(item, fields) for item in samples.items() for fields in (fixed, {"*": ""})]:
        transform, records = stage({**fields, "$format": name}), [message(damaged(sample)) for _ in range(300)]
        results = transform.apply("", 0, records).records
        assert results == [result for record in records for result in transform.apply("", 0, [record]).records]
        assert len(results) > 50
        for result in results:
            row = decode_fields(result.value, decimals=True)
            assert row is not None and all(fits(row[field], kind) for field, kind in declared_types(result).items())
        for record in records:
            with suppress(Refused):
                records_in(record.value or b"", FORM, rng.choice(["", name]))
            proposal([record], "")
    for _ in range(1000):
        with suppress(ValueError):
            text = damaged(b"a.'b c' timestamptz null=1|x zone=UTC format=%Y%m%d age=1d").decode(errors="replace")
            assert parse_rule("time", text).name == "time"


def aggregate(sql: str, *payloads: str) -> tuple[Any, str]:
    query = WindowQuery(sql)
    (record,), failed = query.run(enumerate(map(message, payloads)), NOW_MS)
    assert not failed
    return decode_fields(record.value), "; ".join(query.warnings)


def test_aggregates_read_numbers_in_strings() -> None:
    sql = "select min(value) as low, max(value) as high from records"
    assert aggregate(sql, "9.50", "85.20", "1200.00", "100.10") == ({"low": 9.5, "high": 1200}, "")
    quoted = [json.dumps({"t": text}) for text in ("9.5", "12.25", "-3.0")]
    assert aggregate("select max(t), MIN( (t) ) from records", *quoted) == ({"max(t)": 12.25, "MIN( (t) )": -3}, "")


@pytest.mark.parametrize(
    "expression",
    [
        "avg(p->>'t')",
        "avg(distinct json_extract(p, '$.t'))",
        "avg(cast(p->>'t' as real))",
        "avg(2 * round(p->>'t', 1) - 21)",
        "max(p ->> 't') - 1",
        "(select avg(x) from (select p->>'t' as x from records))",
    ],
)
def test_aggregates_skip_and_report_placeholders(expression: str) -> None:
    payloads = [json.dumps({"p": {"t": value}}) for value in (20.0, "nan", "22.0")]
    row, warning = aggregate(f"select {expression} as v, count(*) as n from records", *payloads)
    assert row == {"v": 21, "n": 3} and "such as 'nan', which aggregates skip" in warning


def test_text_stays_text_in_aggregates() -> None:
    sql = "select max(s) as high, min(s) as low from records"
    assert aggregate(sql, '{"s":"unknown"}', '{"s":"on"}') == ({"high": "unknown", "low": "on"}, "")
    row, warning = aggregate(sql, '{"s":"10115"}', '{"s":"01067"}')
    assert row == {"high": "10115", "low": "01067"} and "compares `s` as text" in warning
    transform = Sql("select avg(each.value) as mean from records, json_each(a) each")
    assert transform.apply("", 0, [message('{"a":[1,"n/a","3"]}')]).records[0].value == b'{"mean":2.0}'


def test_a_time_field_in_sql_is_in_the_stage_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    record = message('{"Time":"2026-10-26T08:33:00","v":1}')
    for expression, time_ms in [("value_time", NOW_MS - 20_000), ("datetime(time, 'unixepoch')", NOW_MS)]:
        assert Sql(f"select {expression} as time, v from records").apply("", 0, [record])[0][0].timestamp_ms == time_ms
    (result,), _ = WindowQuery("select max(value_time) as time, v from records").run([(0, record)], 0)
    assert result.timestamp_ms == NOW_MS - 20_000
    for column, sent, warning in [("Time", "2026", "the column `value_time`"), ("value_time", "1970-02-01", "in 1970")]:
        transform = Sql(f"select {column} as time, v from records")
        transform.apply("", 0, [message(f'{{"Time":"{sent}","v":1}}')])
        assert warning in transform.warning


@pytest.mark.parametrize("copies", [1, 20])
@pytest.mark.parametrize(
    "condition",
    ["w > 2000", "2000 <= w", "w * 1 > 2000", "p ->> 'w' > 2000", "2000 < p -> 'q' ->> 'w'", "0 - p ->> 'w' < -2000",
     "json_extract(p, '$.w') between 2000 and 9999", "(select p ->> 'w' >= 2000)"],
)  # fmt: skip
def test_a_placeholder_is_neither_above_nor_below_a_threshold(condition: str, copies: int) -> None:
    transform = Sql(f"select case when {condition} then 'on' when not ({condition}) then 'off' end as s from records")
    payloads = [json.dumps({"w": w, "p": {"w": w, "q": {"w": w}}}) for w in (2500, "15", "2500.5", "unavailable")]
    assert [row["s"] for row in read(transform, *payloads * copies)] == ["on", "off", "on", None] * copies
    assert "count as null" in transform.warning


def test_an_array_is_not_above_a_threshold() -> None:
    transform = Sql("select * from records where w > 2000")
    assert read(transform, '{"w":[12,0]}', '{"w":"2500.50"}') == [{"w": "2500.50"}] and "arrays" in transform.warning


def test_a_proposal_points_out_a_local_time_and_keeps_versions_as_text() -> None:
    lines = proposal([message('{"Time":"2026-10-26T02:33:20","fw":"1.10"}')], "")
    assert lines[1].endswith("(it is at UTC-5)") and lines[2] == "  fw: text"
