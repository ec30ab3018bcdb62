"""A batch gives exactly the results and warnings of its records one by one."""

import random

import pytest

from headworks.model.records.field_types import BOOLEAN, INT64, FieldTypes
from headworks.records.sql.record_query import BATCH_RECORDS_MIN, RecordQuery
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Headers, Record
from support.sizes import size

PLAIN = (
    "select * from records where a > 1",
    "select a, b * 1.8 + 32 as f from records where c = 'x'",
    "select key, time, a as renamed, a > b as larger, upper(c) as c from records",
    "select a from records where missing",
)
OTHER = (
    "select * , a + 1 as next from records",
    "select a, missing from records",
    "select c as key, a from records",
    "select time + 1 as time, headers, b from records",
    "select coalesce(a, b) as a, b / a as ratio, a * 1e308 * 10 as huge from records",
    "select iif(a, c, b) as either, c || '' as text, json_object('a', a) as document from records",
    "select a from records union all select b from records",
    "select a, a + 1 as a from records",
    "select cast(a as decimal(5,2)) as a, cast(c as blob) as data from records",
    "select c ->> 'x' as x, value_time from records",
    "select key from records",
    "select iif(key = 'k', a, 9) as a from records",
)
VALUES = (
    *("0", "1", "2.0", "2.5", "-0.0", "null", "true", "false", '"x"', '"7"', '"NaN"', '"[1]"', '{"x":1.10}', "[1]"),
    *("0.12345678901234567890", str(2**70), "1e999"),
)
UNUSUAL = ("NaN", '"\\ud800"', "[" * 250 + "]" * 250)
HEADERS: tuple[Headers, ...] = (
    *((), (), (), (("source", b"plc"),), (("hw-types", b'{"a":"float64","b":"int32"}'),)),
    (("hw-types", b'{"b":"decimal(6,2)"}'),),
)
ODD = (None, b"", b"5", b'{"a":1}', b'{"A":1,"b":2,"c":3,"time":4}', b'{"a":1,"b":2,"c":3,"time":"\xff"}')


def random_batch(rng: random.Random) -> list[Record]:
    names = ["a", "b", "c", "time", *rng.choice(((), (), (), ("A",)))]
    choices, headers = {name: rng.sample(VALUES, rng.choice((1, 1, 2))) for name in names}, rng.choice(HEADERS)
    if rng.random() < 0.15:
        choices[rng.choice(names)].append(rng.choice(UNUSUAL))
    records = []
    for number in range(BATCH_RECORDS_MIN):
        fields = ",".join(f'"{name}":{rng.choice(choices[name])}' for name in rng.sample(names, len(names)))
        records.append(Record(rng.choice((None, b"k", b"\xff")), f"{{{fields}}}".encode(), headers, number, number))
    if rng.random() < 0.2:
        records[7] = records[7]._replace(value=rng.choice(ODD), headers=rng.choice(HEADERS))
    return records


@pytest.mark.parametrize("sql", [*PLAIN, *OTHER])
def test_batch_results_equal_per_record_results(sql: str) -> None:
    rng = random.Random(sql)
    for _ in range(size("SQL_BATCHES", 80, gate=20)):
        records = random_batch(rng)
        types: FieldTypes = rng.choice(({}, {}, {"a": BOOLEAN, "f": INT64}))
        together, singly = Sql(sql, types), Sql(sql, types)
        result, expected = together.apply("", 0, records), [singly.apply("", 0, [record]) for record in records]
        assert result.records == [record for part in expected for record in part.records]
        assert dict(result.failed) == {index: part.failed[0] for index, part in enumerate(expected) if part.failed}
        assert sorted(together.warning.split("; ")) == sorted(singly.warning.split("; "))


@pytest.mark.parametrize("sql", PLAIN)
def test_usual_queries_are_batched(sql: str) -> None:
    records = [Record(b"k", b'{"a":%d,"b":1.5,"c":"x","unused":[0.1]}' % n) for n in range(BATCH_RECORDS_MIN)]
    assert RecordQuery(sql).apply_batch(records) is not None


def test_a_field_that_is_only_sometimes_copied_stays_exact() -> None:
    values = [b'{"a":0.12345678901234567890,"n":%d}' % (n % 2) for n in range(BATCH_RECORDS_MIN)]
    result = Sql("select iif(n, a, 9) as a from records").apply("", 0, [Record(None, value) for value in values])
    assert [record.value for record in result.records[:2]] == [b'{"a":9}', b'{"a":0.12345678901234567890}']
