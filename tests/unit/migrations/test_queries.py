"""Queries of `version: 1` get `//` and keep their column names. `records/sql/test_sql_division.py` runs the results."""

import json

import pytest

from headworks.config.reading.variables import VariableError
from headworks.migrations.copied_queries import copy_mark
from headworks.migrations.queries import truncating, truncating_template
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import transform_of
from headworks.streams.log.record_batch import Record

FILES = {"/q/plain.sql": "select a from records", "/q/half.sql": "select a / 2 as h, '${x}' as s from records"}

MARK = copy_mark("/q/half.sql", FILES["/q/half.sql"])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("a / b > 1", "a // b > 1"),
        ("a//b / c/d", "a//b // c//d"),
        ("a //* note */ b", "a // /* note */ b"),
        ("select a / 2 as h, b/2 h2, c / 2 'h 3' from t", "select a // 2 as h, b//2 h2, c // 2 'h 3' from t"),
        ("select a / 2, b from t", "select a // 2 as `a / 2`, b from t"),
        ("SELECT DISTINCT a / b FROM t", "SELECT DISTINCT a // b as `a / b` FROM t"),
        ('select max(a, "b c" / 2)', 'select max(a, "b c" // 2) as `max(a, ``b c`` / 2)`'),
        ("select * from (select a / b) x", "select * from (select a // b as `a / b`) x"),
        ("select a / b is null, c", "select a // b is null as `a / b is null`, c"),
        ("select a / b isnull;", "select a // b isnull as `a / b isnull`;"),
        ("select a / b collate nocase", "select a // b collate nocase as `a / b collate nocase`"),
        ("select sum(a / b) over w", "select sum(a // b) over w as `sum(a / b) over w`"),
        ("select case when a then a / 2 end", "select case when a then a // 2 end as `case when a then a / 2 end`"),
        ("select a / 2 is distinct from b, c", "select a // 2 is distinct from b as `a / 2 is distinct from b`, c"),
        ("select (a / 2) h from t where b / 2", "select (a // 2) h from t where b // 2"),
        ("1.5 || a / b", "1.5 || a // b"),
        ("a / 1.5 || b", "a // 1.5 || b"),
        ("c % 2.0 * a / b", "c % 2.0 * a // b"),
        ("1.0 + a / b", "1.0 + a // b"),
        ("a / b * 1.0", "a // b * 1.0"),
        ("o ->> 1.0 * a / b", "o ->> 1.0 * a // b"),
        ("(a > 1.5) / 2 + (a % 1.5) / 2", "(a > 1.5) // 2 + (a % 1.5) // 2"),
        ("max(1.5, a) / 2 + sum(avg) / t.total", "max(1.5, a) // 2 + sum(avg) // t.total"),
        ("select all a / b notnull", "select all a // b notnull as `a / b notnull`"),
        ("select a / b + null", "select a // b + null as `a / b + null`"),
    ],
)
def test_a_division_is_converted_once(old: str, new: str) -> None:
    assert truncating(old) == new == truncating(new)


@pytest.mark.parametrize(
    "sql",
    [
        "",
        "select '/', \"/\" /* / */ -- /",
        "select a / 10.0, .5 / b, 1.0 * a / b, a * 100. / b from t",
        "avg(n) / 2 + (n * 1.5 - 1) / 2 + 1.0 * a * abs(b) / c + a / Round(b)",
    ],
)
def test_a_query_that_never_truncated_is_unchanged(sql: str) -> None:
    assert truncating(sql) == sql


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("${file:/q/plain.sql}", "${file:/q/plain.sql}"),
        ("${file:/q/plain.sql} where a / 2", "${file:/q/plain.sql} where a // 2"),
        ("${file:/q/half.sql}", "select a // 2 as h, '$${x}' as s from records" + MARK),
        ("${file:/q/none.sql:-a / 2}", "a // 2" + copy_mark("/q/none.sql", "")),
        ("a / ${label:n:-2} > ${node}1 and s = '$${x}'", "a // ${label:n:-2} > ${node}1 and s = '$${x}'"),
    ],
)
def test_a_file_becomes_part_of_the_query_only_if_it_divides(old: str, new: str) -> None:
    assert truncating_template(old, FILES.get) == new


def test_a_missing_file_is_reported() -> None:
    with pytest.raises(VariableError, match="/q/none"):
        truncating_template("${file:/q/none.sql}", FILES.get)


def test_a_counter_continues_after_its_expression_was_converted() -> None:
    sql = "select counter_delta(wh / 1000) as kwh from records"
    transform = transform_of(StageSpec("in", ("out",), sql=truncating(sql)), "")
    before = transform_of(StageSpec("in", ("out",), sql=sql), "")
    transform._store = before._store

    def delta(stage, wh: int) -> object:
        (result,) = stage.apply("in", 0, [Record(b"k", json.dumps({"wh": wh}).encode(), (), 10**12 + wh)]).records
        return json.loads(result.value)["kwh"]

    assert [delta(before, 2000), delta(transform, 5900), delta(transform, 7000)] == [None, 3, 2]
