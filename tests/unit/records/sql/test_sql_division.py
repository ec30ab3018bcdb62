"""`/` and `//` in each kind of query, and the conversion of queries from `version: 1`, where `/` truncated."""

import json
import random
import sqlite3
from collections.abc import Callable
from contextlib import closing
from typing import Any

import duckdb
import pytest

from headworks.migrations.queries import truncating
from headworks.model.alarms.rules import RuleSpec
from headworks.model.specs import TopicSchema
from headworks.model.stage.specs import StageSpec
from headworks.records.conversion import RecordConverter
from headworks.records.frames import Frame
from headworks.records.sql.advice import split_advice
from headworks.records.sql.divisions import divides
from headworks.records.sql.lookups import LookupTables
from headworks.records.sql.record_query import BATCH_RECORDS_MIN, RecordQuery
from headworks.records.sql.statements import query_problem
from headworks.records.sql.window_query import WindowQuery
from headworks.stage.alarms.verdicts import VERDICTS, Evaluator
from headworks.stage.assemble import transform_of
from headworks.streams.log.record_batch import Record

FIELDS = {"a": 7, "b": 2, "s": "7", "x": 7.5, "n": None, "a/b": 9, "end": 4, "o": {"v": 7}, "big": 2**53 + 1}


def record(time_ms: int = 1_700_000_000_000, **fields: Any) -> Record:
    return Record(b"k", json.dumps(fields).encode(), (), time_ms)


def values(records: list[Record]) -> list[Any]:
    return [json.loads(result.value or b"") for result in records]


def evaluated(expression: str, convert: Callable[[str], str] = str) -> tuple[Any, str]:
    sql = convert(f"select {expression} as result from records")
    assert query_problem(sql) is None
    query = RecordQuery(sql)
    (row,) = values(query.apply(record(**FIELDS)))
    return row["result"], "; ".join(query.division_warnings)


@pytest.mark.parametrize(
    ("expression", "old", "new"),
    [
        ("a/b", 3, 3.5),
        ("-a / -b", 3, 3.5),
        ("1 + a * 3 / b - 1", 10, 10.5),
        ("a / b * 2", 6, 7.0),
        ("a / b / b", 1, 1.75),
        ("a % 4 / b", 1, 1.5),
        ("a || 1 / b", 35, 35.5),
        ("a / 1 || 0", 0, 0.7),
        ("s / b", 3, 3.5),
        ("o ->> 'v' / b", 3, 3.5),
        ("iif(s > 5, a, 0) / b", 3, 3.5),
        ('"a/b" / [b]', 4, 4.5),
        ("records.a / records.b", 3, 3.5),
        ("case when (a) / b > 0 then a else end end / b", 3, 3.5),
        ("a / case b when 2 then end end", 1, 1.75),
        ("a /* 1 / 2 */ / -- 3 // 4\n b", 3, 3.5),
        ("a //* a comment */ b", 3, 3.5),
        ("(select a / b)", 3, 3.5),
        ("sum(a) filter (where b) / count(*) over () / b", 3, 3.5),
        ("9 / 5 * 10", 10, 18.0),
        ("big / b", 2**52, float(2**52)),
    ],
)
def test_a_division_keeps_its_remainder_unless_it_was_converted(expression: str, old: int, new: float) -> None:
    assert repr(evaluated(expression)) == repr((new, ""))
    assert repr(evaluated(expression, truncating)) == repr((old, ""))


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        *[("a * b / b", 7), ("x / b", 3.75), ("1.0 * a / b", 3.5), ("a / 0", None), ("a / n", None), ("n / b", None)],
        *[("a // b", 3), ("-a // b", -3), ("1 + a * 3 // b", 11), ("s // b", 3), ("a // 0", None)],
        *[("big // 1", 2**53 + 1), ("'7 / 2 // 1'", "7 / 2 // 1"), ("iif(s > 5, a // b, 0)", 3), ("sum(s // b)", 3)],
        *[("iif(a > 9, 7 / 2, 0)", 0), ("sum(a) over (rows 4 / 2 preceding)", 7), ("trunc(x / b)", 3)],
    ],
)
def test_other_divisions_are_silent_and_unaffected_by_the_conversion(expression: str, expected: Any) -> None:
    assert evaluated(expression) == (expected, "")
    assert evaluated(expression, truncating)[0] == expected


def test_integer_division_of_a_fraction_gets_advice() -> None:
    result, warning = evaluated("x // b")
    assert result == 3.75 and warning.startswith("`x // b` kept a remainder")
    assert split_advice(warning) == ("", warning)


def random_expression(rng: random.Random, depth: int) -> str:
    if not depth:
        return rng.choice(("a", "b", "3", "- 5", "x", "2.0", "abs(a)"))
    left, right = random_expression(rng, depth - 1), random_expression(rng, rng.randrange(depth))
    return rng.choice(("{}", "{}", "({})")).format(f"{left} {rng.choice(('/', '/', '//', '*', '+', '-'))} {right}")


def test_random_arithmetic_equals_duckdb_and_once_converted_plain_sqlite() -> None:
    rng, source = random.Random(1), "(select 7 as a, 2 as b, cast(7.5 as double) as x)"
    with closing(sqlite3.connect(":memory:")) as released, duckdb.connect() as reference:
        for expression in (random_expression(rng, 3) for _ in range(150)):
            (old,) = released.execute(f"select {expression.replace('//', '/')} from {source}").fetchone()
            assert repr(evaluated(expression, truncating)[0]) == repr(old), expression
            new, exact = evaluated(expression)[0], expression.replace("2.0", "2e0")
            if new is not None:  # otherwise it divides by zero
                assert new == pytest.approx(reference.sql(f"select {exact} from {source}").fetchall()[0][0])


@pytest.mark.parametrize(("convert", "quotient"), [(truncating, 3), (str, 3.5)])
def test_columns_without_an_alias_are_named_as_written(convert: Callable[[str], str], quotient: float) -> None:
    sql = convert("select a / b, a//b, sum(a) / 2 from records")
    per_record = RecordQuery(sql).apply(record(a=7, b=2))
    windowed, _ = WindowQuery(sql).run([(0, record(a=7, b=2))], 0)
    assert values(per_record) == values(windowed) == [{"a / b": quotient, "a//b": 3, "sum(a) / 2": quotient}]


def test_a_query_that_is_too_deep_for_the_test_of_remainders_still_runs() -> None:
    results = []
    for depth in range(70, 100):
        expression = f"{'(' * depth}a // b{')' * depth}"
        if query_problem(f"select {expression} as result from records") is None:
            results.append(evaluated(expression)[0])
    assert set(results) == {3}


@pytest.mark.parametrize(("convert", "expected"), [(truncating, 0), (str, 0.9)])
class TestEachKindOfQuery:
    @pytest.mark.parametrize("count", [1, BATCH_RECORDS_MIN])
    def test_state(self, convert, expected: float, count: int) -> None:
        sql = convert("select (wh - previous.wh) / 1000 as kwh from records")
        transform = transform_of(StageSpec("in", ("out",), sql=sql), "")
        result = transform.apply("in", 0, [record(1_700_000_000_000 + n, wh=900 * n) for n in range(count + 1)])
        assert values(result.records)[1:] == [{"kwh": expected}] * count and not transform.warning

    def test_window(self, convert, expected: float) -> None:
        query = WindowQuery(convert("select sum(wh) / 1000 as kwh from records where wh // 100 > 1"))
        results, failed = query.run(enumerate([record(wh=400), record(wh=500), record(wh=199)]), 0)
        assert values(results) == [{"kwh": expected}] and not failed and query.filtered == 1

    def test_lookup(self, convert, expected: float) -> None:
        sql = convert("select wh / meters.scale as kwh from records join meters on meters.id = meter // 10")
        tables = LookupTables(sql)
        tables.replace("meters", {"id": None, "scale": None}, [{"id": 1, "scale": 1000}])
        query = RecordQuery(sql, lookups=tables)
        assert values(query.apply(record(wh=900, meter=12))) == [{"kwh": expected}]
        assert not query.apply(record(wh=900, meter=22)) and query.outcome([]) == "unmatched"

    def test_converter(self, convert, expected: float) -> None:
        schema = TopicSchema("{}", "2.0", convert={"1.0": convert("select wh / 1000 as kwh from records")})
        converter, old = RecordConverter("meters", schema), record(wh=900)._replace(headers=(("hw-version", b"1.0"),))
        assert values([converter.apply(old), converter.apply(old)]) == [{"kwh": expected}] * 2

    @pytest.mark.parametrize("line", [1, "1"])
    def test_rule(self, convert, expected: float, line: object) -> None:
        rule = RuleSpec(
            "scrap", when=convert("scrap / total > 0.05 and line > 0"), until=convert("scrap / total < 0.01")
        )
        records = [record(scrap=20, total=100, line=line)] * 3
        singly, together = Evaluator(rule), Evaluator(rule)
        verdicts = [VERDICTS[code] for code in together.evaluate_batch(Frame(records), b"\1" * 3).codes]
        assert verdicts == [singly.evaluate(records[0])[1]] * 3 == [(1, 0) if expected else (0, 1)] * 3


@pytest.mark.parametrize(
    ("sql", "expected"),
    [("select a/b", True), ("select a // b", False), ("select '/', \"/\", [/] /* / */ -- /", False)],
)
def test_only_the_operator_divides(sql: str, expected: bool) -> None:
    assert divides(sql) == expected
