"""A comparison takes its type from both operands, in every syntactic form and every way of running a query."""

import json
import operator
import random
import sqlite3
from contextlib import closing
from itertools import product
from typing import Any

import pytest

from headworks.model.alarms.rules import RuleSpec
from headworks.records.sql.comparisons import UNCONVERTED, Comparisons, StringColumns
from headworks.records.sql.record_query import BATCH_RECORDS_MIN, RecordQuery
from headworks.records.sql.syntax import Expression, with_operands
from headworks.records.sql.window_query import WindowQuery
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record

ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def record(payload: str | dict[str, Any]) -> Record:
    return Record(b"21", (payload if isinstance(payload, str) else json.dumps(payload)).encode(), (), 1000)


def column(records: list[Record], name: str = "result") -> list[Any]:
    return [json.loads(result.value or b"")[name] for result in records]


def verdicts(condition: str, *payloads: Any) -> list[bool | None]:
    """The condition for each payload. Single records, batches, windows and rules must agree."""
    sql = f"select {condition} as result from records"
    records = list(map(record, payloads))
    query = RecordQuery(sql)
    results = column([query.apply(source)[0] for source in records])
    assert UNCONVERTED not in query.warnings
    repeats = BATCH_RECORDS_MIN // len(records) + 1
    assert column(Sql(sql).apply("", 0, records * repeats).records) == results * repeats
    assert column(WindowQuery(sql).run(enumerate(records), 0)[0]) == results
    assert column(Sql(RuleSpec("", when=condition).sql).apply("", 0, records).records, "violates") == results
    return results


@pytest.mark.parametrize("symbol", ORDERS)
@pytest.mark.parametrize("form", ["a {} b", "records.a {} (B)", "coalesce(a, 0) {} b", "p ->> 'a' {} b"])
def test_fields_are_ordered_as_numbers_if_both_are_numeric_and_otherwise_as_text(symbol: str, form: str) -> None:
    numbers: list[Any] = [9, 17.5, "08", "17", "007", "9", "100.5", "1.10", "-05", "+3"]
    words = ["1a", "", "pump", "1.1.5", "12E3"]
    compare = ORDERS[symbol]
    expected = {(a, b): compare(float(a), float(b)) for a, b in product(numbers, numbers)}
    for a, b in product(words, words + numbers[2:]):
        expected |= {(a, b): compare(a, b), (b, a): compare(b, a)}
    payloads = [{"a": a, "b": b, "p": {"a": a}} for a, b in expected]
    assert dict(zip(expected, verdicts(form.format(symbol), *payloads), strict=True)) == expected


@pytest.mark.parametrize("literal", ["21", "'21'"])
@pytest.mark.parametrize(
    "form",
    ["value = {}", "{} == value", "not value <> {}", "value is {}", "not value is not {}", "value in ({})",
     "value in ('on', {}, 7)", "not value not in (7, 'on', {})", "value between {0} and {0}", "{} in (value, 0)",
     "not value not between {} and 21.5", "case value when 'on' then 0 when {} then 1 else 0 end", "value like {}",
     "ifnull(value, '') = {}", "value in (select {})", "value = {} and value > 5", "value = key and value = {}"],
)  # fmt: skip
def test_a_bare_number_matches_a_number_and_its_quoted_form(form: str, literal: str) -> None:
    assert verdicts(form.format(literal), "21", "22") == [True, False]


def test_a_quoted_literal_matches_the_spelling_of_a_payload() -> None:
    assert verdicts("value = '1.10'", "1.10", "1.1") == [True, False]
    assert verdicts("value like '%0'", "1.10", "1.1") == [True, False]
    assert verdicts("value = 1.10", "1.10", "1.1") == [True, True]


@pytest.mark.parametrize(
    "sql",
    ["select value as v from records where value = '21'", "select value as v from records where v = '21'",
     "select v from (select value as v from records) where v = '21'",
     "with t as (select * from records) select t.value as v from t where t.value = '21'"],
)  # fmt: skip
def test_a_payload_that_matches_a_string_stays_a_number_without_a_warning(sql: str) -> None:
    records = [record("21"), record("22")]
    transform, window = Sql(sql), WindowQuery(sql)
    assert column(transform.apply("", 0, records).records, "v") == [21]
    assert column(window.run(enumerate(records), 0)[0], "v") == [21]
    assert not transform.warning and not window.warnings


@pytest.mark.parametrize(
    "condition",
    ["h < 17", "17 > h", "h = 8", "h is 8", "h between 6 and 9", "h not between 10 and 99", "h not in (17, 18)",
     "h between low and high", "h < high * 1", "h < abs(-10)", "case h when 8 then 1 else 0 end", "p ->> 'h' < 17",
     "h != 'off' and h < 17", "h < 17 and h = same", "json_extract(p, '$.h') in (8)", "h < high = 1"],
)  # fmt: skip
def test_numeric_strings_are_numbers_in_every_form(condition: str) -> None:
    payloads = [{"h": h, "same": h, "low": "06", "high": "10", "p": {"h": h}} for h in (8, "8", "08", "17")]
    assert verdicts(condition, *payloads) == [True, True, True, False]


def test_codes_keys_and_declared_text_stay_text() -> None:
    assert verdicts("a = b", {"a": "1.10", "b": "1.1"}, {"a": "007", "b": "7"}) == [False, False]
    assert verdicts("a < '9'", {"a": "10"}) == verdicts("key < a", {"a": "3"}) == [True]
    assert verdicts("a < b", {"a": "8" * 20 + "1", "b": "8" * 20 + "2"}, {"a": "9", "b": "1" * 21}) == [True, True]
    untyped = record({"a": "10", "b": "9"})
    declared = untyped._replace(headers=(("hw-types", b'{"a":"text","b":"text"}'),))
    assert Sql("select * from records where a < b").apply("", 0, [untyped, declared]).records == [declared]


def test_each_bound_of_between_has_its_own_type() -> None:
    assert verdicts("p ->> 'a' between 6 and b", {"p": {"a": "22"}, "b": "1a"}) == [False]


def test_a_placeholder_matches_its_own_spelling_and_null() -> None:
    assert verdicts("w = 'n/a' or w * 2 > 5", {"w": "n/a"}, {"w": "nan"}, {"w": "1"}) == [True, None, False]
    assert verdicts("w is null or w > 5", {"w": "n/a"}) == [True]
    assert verdicts("w != 'off' and w > 5", {"w": "n/a"}) == [None]


def test_earlier_records_are_compared_like_the_current_one() -> None:
    assert RecordQuery("select * from records where value = '1' and previous.value = '0'").apply(
        record("1"), record("0")
    )
    rising = RecordQuery("select * from records where h > previous.h")
    assert rising.apply(record({"h": "10"}), record({"h": "09"}))
    changed = RecordQuery("select * from records where h > 5 and h != previous.h")
    assert not changed.apply(record({"h": "10"}), record({"h": "10"}))


def test_a_column_without_an_alias_keeps_its_name() -> None:
    sql, source = "select a<b from records", record({"a": "08", "b": "17"})
    assert column(RecordQuery(sql).apply(source), "a<b") == [1]
    assert column(WindowQuery(sql).run([(0, source)], 0)[0], "a<b") == [1]


def test_comparisons_of_numbers_and_of_words_run_unchanged() -> None:
    sql = "select * from records where celsius > 90 and low < high and quality in ('good', 'fair') and unit != site"
    assert Comparisons(sql, StringColumns({"quality", "unit", "site"}), lambda *_: "").sql == sql


def test_rebuilding_a_query_preserves_operator_precedence() -> None:
    forms = [
        "{} < {}", "{} = {}", "{} is not {}", "{} + {}", "{} * {}", "- {}", "(not {})", "{} and {}", "{} or not {}",
        "({})", "{} between ({}) and {}", "{} not between a and {}", "({} in ({}, {}))", "({} not in ({}, 1))",
        "case {} when {} then {} when 2 then 0 end", "coalesce({}, {})", "{} like {}", "(select {})", "{} || {}",
    ]  # fmt: skip
    chance = random.Random(0)

    def expression(depth: int) -> str:
        if not depth or chance.random() < 0.25:
            return chance.choice(["a", "t.b", "end", "0", "1", "2.", "null", "'1'", "0x2"])
        return chance.choice(forms).format(*(expression(depth - 1) for _ in range(3)))

    def wrapped(operand: Expression, *_: object) -> str:
        return f"iif({chance.randint(1, 2)}, {operand}, 0)"

    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("create table t(a, b, end)")
        database.executemany("insert into t values (?, ?, ?)", product((0, 1, 2, None), repeat=3))
        for _ in range(500):
            sql = f"select {expression(3)} from t"
            assert database.execute(with_operands(sql, wrapped)).fetchall() == database.execute(sql).fetchall(), sql
