"""The functions that stage SQL adds to SQLite, compared with DuckDB."""

import json
from random import Random

import duckdb
import pytest

from headworks.errors import Refused
from headworks.records.sql.record_query import RecordQuery
from headworks.records.sql.statements import query_problem
from headworks.records.sql.window_query import WindowQuery
from headworks.streams.log.record_batch import Record


def record(value: dict, time_ms: int = 0) -> Record:
    return Record(None, json.dumps(value).encode(), (), time_ms)


@pytest.mark.parametrize(
    ("expression", "text", "reference"),
    [
        *((f"split_part(s, '/', {number})", "plant//pümp/7", "") for number in (1, 2, 3, 5, -1, -5)),
        ("split_part(s, '/', 1)", None, ""),
        ("s regexp '^pump-[0-9]+$'", "pump-17", "regexp_matches(s, '^pump-[0-9]+$')"),
        ("regexp_substr(s, '[0-9]+')", "pump-17-3", "regexp_extract(s, '[0-9]+')"),
        ("regexp_substr(s, '-([0-9])$')", "pump-17-3", "regexp_extract(s, '-([0-9])$', 1)"),
        (r"regexp_replace(s, '([0-9]+)', '<\1>')", "pump-17-3", ""),
        ("regexp_replace(s, 'P', '', 'gi')", "pump", ""),
        ("hex(from_base64(s))", "AQL/+g==", ""),
        ("hex(from_base64(s))", "AQL_-g", "'0102FFFA'"),
        ("cast(from_hex(s) as text)", "70756D70", ""),
    ],
)
def test_scalar_functions_return_the_expected_values(expression: str, text: str | None, reference: str) -> None:
    sql = f"select {expression} as result from records"
    assert query_problem(sql) is None
    (result,) = RecordQuery(sql).apply(record({"s": text}))
    (expected,) = duckdb.execute(f"select {reference or expression} from (select ?::text as s)", [text]).fetchone()
    assert json.loads(result.value)["result"] == expected


@pytest.mark.parametrize("expression", ["from_base64(s)", "from_hex(s)", "split_part(s, '/', 0)", "s regexp s"])
def test_an_unusable_argument_fails_the_record(expression: str) -> None:
    with pytest.raises(Refused, match=r"query: (from_base64|from_hex|split_part|regexp): "):
        RecordQuery(f"select {expression} as result from records").apply(record({"s": "(not*valid"}))


@pytest.mark.parametrize("count", [1, 2, 7, 500])
def test_aggregates_skip_placeholders(count: int) -> None:
    rng = Random(count)
    rows = [(round(1e9 + rng.random(), 4), time) for time in rng.sample(range(1000), count)]
    records = [record({"v": str(value) if rng.random() < 0.2 else value, "w": value}, time) for value, time in rows]
    query = WindowQuery(
        "select stddev(v) a, stddev_pop(v) b, percentile(v, 0.95) - 1e9 c, median(v) - 1e9 d, "
        "first(w, time) - 1e9 e, last(w, time) - 1e9 f from records"
    )
    (result,), failed = query.run(enumerate([*records, record({"v": "nan"}, 5000)]), 0)
    expected = duckdb.execute(
        "select stddev(v), stddev_pop(v), quantile_cont(v, 0.95) - 1e9, median(v) - 1e9, arg_min(v, t) - 1e9, "
        "arg_max(v, t) - 1e9 from (select unnest(?::double[]) v, unnest(?::int[]) t)",
        list(map(list, zip(*rows, strict=True))),
    ).fetchone()
    assert list(json.loads(result.value).values()) == pytest.approx(expected, abs=1e-5)
    assert not failed and "'nan'" in query.warnings[0]
