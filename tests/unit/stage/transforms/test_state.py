"""Queries with `previous` and `last_output`."""

import json
import random

import pytest

from headworks.model.stage.specs import StageSpec, StateSpec
from headworks.records.sql.statements import stage_query_problem, state_references
from headworks.records.truncation import truncate_marker
from headworks.stage.assemble import transform_of
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.log.record_batch import Record

DELTA = "select n - previous.n as d from records"


def stage(sql, store=None, **state):
    return transform_of(StageSpec("a", ("b",), sql, state=StateSpec(**state)), "", store=store)


def record(value, key="k", time_s=1, headers=()):
    data = value if value is None or isinstance(value, bytes) else json.dumps(value).encode()
    return Record(key and key.encode(), data, headers, time_s * 1000)


def results(transform, *records):
    return [json.loads(output.value or "null") for output in transform.apply("a", 0, records).records]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (DELTA, [{"d": None}, {"d": 2}, {"d": 4}]),
        ("select records.n - Previous.N as d from records join previous using (key)", [{"d": 2}, {"d": 4}]),
        ("select * from records inner join previous using(key)", [{"n": 3}, {"n": 7}]),
        ('select n from records left join previous using (key) where previous."n" is null', [{"n": 1}]),
        ("select *, previous.n from records where n = 3", [{"n": 3, "previous_n": 1}]),
        ("select n - previous.n from records where n = 3", [{"n - previous.n": 2}]),
        ("select max(0, previous.n, 2) as m from (select 1 from records where n = 7)", [{"m": 3}]),
        ("select 'previous.n' as s from records where previous.n = 3", [{"s": "previous.n"}]),
        ("select n + coalesce(last_output.sum, 0) as sum from records", [{"sum": 1}, {"sum": 4}, {"sum": 11}]),
        ("select * from records where coalesce(n - last_output.n, 9) > 5", [{"n": 1}, {"n": 7}]),
    ],
)
def test_queries_can_reference_earlier_records(sql, expected):
    assert stage_query_problem(sql) is None
    assert results(stage(sql), *(record({"n": n}) for n in (1, 3, 7))) == expected


def test_a_query_that_defines_previous_itself_has_no_state():
    sql = "select previous.value as v from records, json_each(list) previous"
    assert not state_references(sql).names
    assert results(stage(sql), record({"list": [4]})) == [{"v": 4}]


@pytest.mark.parametrize("sql", ["select (select n from previous) from records", "select p.n from records, previous p"])
def test_previous_is_not_a_table(sql):
    assert "previous.NAME" in stage_query_problem(sql)[0]


@pytest.mark.parametrize("value", [b"true", b'{"a":[1]}', b"123456789012345678901234567890.5", b'"01067"', b'"[1]"'])
def test_an_earlier_value_stays_exact(value):
    transform = stage("select previous.v as v from records")
    outputs = transform.apply("a", 0, [record(b'{"v":%s}' % value), record({"v": 0})]).records
    assert outputs[1].value == b'{"v":%s}' % value


def test_state_supports_plain_values_and_warns_of_placeholders():
    transform = stage("select value - previous.value as d from records")
    values = (b"1.5", b"4", b"unavailable", b"9")
    assert [row["d"] for row in results(transform, *map(record, values))] == [None, 2.5, None, None]
    assert "placeholders" in transform.warning


def test_a_failed_record_keeps_the_state_and_a_tombstone_deletes_it():
    transform = stage(DELTA, store := StateStore("sql"))
    assert results(transform, record({"n": 1}), record(b"{"), record({"n": 3})) == [{"d": None}, {"d": 2}]
    assert results(transform, record(None)) == [None]
    assert (store.entries, store.size_bytes) == ({}, 0)


def test_unknown_fields_multiple_partitions_and_missing_keys_cause_warnings():
    transform = stage("select previous.typo as t from records")
    results(transform, record({"n": 1}))
    assert transform.warning == ""
    transform.apply("a", 1, [record({"n": 1}), record({"n": 1}, key=None)])
    assert all(words in transform.warning for words in ("`previous.typo`", "several partitions", "without a key"))


def test_expiry_bounds_the_state():
    transform = stage(DELTA, store := StateStore("sql"), expire_s=10)
    rows = results(transform, *(record({"n": at}, time_s=at) for at in (1, 11, 22)))
    assert rows == [{"d": None}, {"d": 10}, {"d": None}]
    for at in range(30, 1000):
        results(transform, record({"n": 0}, str(at), at))
    assert 20 <= len(store.entries) < 30


@pytest.mark.parametrize("seed", range(20))
def test_results_do_not_depend_on_batches(seed):
    rng = random.Random(seed)
    odd = [None, b"x", {}, {"N": 2}, {"n": "n/a"}, {"n": "7"}, {"n": True}, {"n": 1, "m": 2}, {"n": 10**30}]
    values = [rng.choice(odd) if rng.random() < 0.01 else {"n": rng.choice((1, 2.5, 9))} for _ in range(600)]
    records = [record(value, str(rng.randrange(12)), at) for at, value in enumerate(values, 1)]
    sql = rng.choice(
        [DELTA, "select previous.n, previous.time from records", "select * from records where n > previous.n"]
    )
    outputs = []
    for size in (1, 40):
        transform = stage(sql, expire_s=15)
        outputs.append(
            [out for at in range(0, 600, size) for out in transform.apply("a", 0, records[at : at + size])[0]]
        )
    assert outputs[0] == outputs[1] != []


def test_validating_mutated_queries_never_raises():
    rng, words = (
        random.Random(0),
        [
            "select",
            "from",
            "records",
            "previous",
            "last_output",
            ".",
            "n",
            ",",
            "(",
            ")",
            "join",
            "using",
            "key",
            "'",
            "`",
            "[",
            "]",
            "*",
        ],
    )
    verdicts = set()
    for _ in range(500):
        tokens = [
            "select",
            "n",
            ",",
            "previous",
            ".",
            "n",
            "from",
            "records",
            "join",
            "previous",
            "using",
            "(",
            "key",
            ")",
        ]
        tokens[rng.randrange(len(tokens))] = rng.choice(words)
        verdicts.add(is_valid := stage_query_problem(sql := " ".join(tokens)) is None)
        assert not is_valid or not stage(sql).apply("a", 0, [record({"n": 1})] * 2).failed, sql
    assert verdicts == {True, False}


def test_quoted_numbers_are_ordered_as_numbers():
    transform = stage("select n from records where records.n > previous.n")
    assert results(transform, *(record({"n": n}) for n in ("99.5", "100.5", "n/a", "7"))) == [{"n": "100.5"}]


@pytest.mark.parametrize("rows", [2, 100])
@pytest.mark.parametrize("table", ["previous", "last_output"])
def test_a_snapshot_after_a_truncation_is_not_mistaken_for_repeated_values(table, rows):
    transform = stage(f"select n from records where n is not {table}.n")
    snapshot, expected = [record({"n": n}, key=str(n)) for n in range(rows)], [{"n": n} for n in range(rows)]
    assert results(transform, *snapshot) == expected
    assert results(transform, truncate_marker(["id"], 1000, 0), *snapshot) == [None, *expected]
