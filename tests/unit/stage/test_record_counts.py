"""The outcomes that transforms report, and warnings about queries that match nothing."""

import json

import pytest

from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import StageSpec
from headworks.records.sql.window_query import WindowQuery
from headworks.stage.assemble import transform_of
from headworks.stage.transforms.lookups import Lookups
from headworks.stage.transforms.transform import Program, Sql, WithOffsets
from headworks.streams.log.record_batch import Record

TABLES = {"sites": [{"meter": 1, "site": "a"}, {"meter": 2, "site": "b"}], "towns": [{"site": "a", "town": "x"}]}


def records(*values, key=b"plant/pump-1"):
    return [Record(key, value if isinstance(value, bytes) else json.dumps(value).encode(), (), 1) for value in values]


@pytest.mark.parametrize("copies", [1, 20], ids=["singly", "batch"])
@pytest.mark.parametrize(
    ("clauses", "expected"),
    [
        ("where meter > 1", {"delivered": 2, "filtered": 1}),
        ("join sites using (meter)", {"delivered": 2, "unmatched": 1}),
        ("join sites on sites.meter <= records.meter", {"delivered": 3}),
        (
            "r INNER JOIN \"sites\" AS s ON s.meter = r.meter where site = 'a'",
            {"delivered": 1, "filtered": 1, "unmatched": 1},
        ),
        ("left outer join sites s using (meter)", {"delivered": 3, "delivered_unmatched": 1}),
        ("left join sites using (meter) where site is not null", {"delivered": 2, "filtered": 1}),
        (
            "join sites using (meter) left join towns using (site)",
            {"delivered": 2, "unmatched": 1, "delivered_unmatched": 1},
        ),
        ("join sites using (meter) where hour < 17 and hour != '08'", {"delivered": 2, "unmatched": 1}),
        ("where meter in (select meter from sites)", {"delivered": 2, "filtered": 1}),
    ],
)
def test_each_input_has_one_outcome(clauses, expected, copies):
    spec = StageSpec("a", ("b",), f"select 1 as n from records {clauses}", lookups=dict.fromkeys(TABLES, ""))
    transform = Sql(spec.sql, lookups=Lookups(spec, None, TABLES))
    batch = records(*({"meter": meter, "hour": "9"} for meter in (1, 2, 3))) * copies
    counts = RecordCounts(len(batch), **{outcome: count * copies for outcome, count in expected.items()})
    assert transform.apply("a", 0, batch).counts(len(batch)) == counts
    assert WithOffsets(transform).apply("a", 0, batch).counts(len(batch)) == counts


def test_a_payload_with_several_readings_counts_once():
    spec = StageSpec("a", ("b",), "select * from records where v > 1", fields=(("$format", "influx"),))
    batch = records(b"m v=1\nm v=2", b"m v=0\nm v=1", b"broken", b"m v=3\nm v=4")
    assert transform_of(spec, "").apply("a", 0, batch).counts(4) == RecordCounts(4, delivered=2, filtered=1, dead=1)


def test_the_shortfall_of_a_program_counts_as_filtered():
    result = Program(["grep", "good"]).apply("a", 0, records("bad", "good", "worse"))
    assert result.counts(3) == RecordCounts(3, delivered=1, filtered=2)


@pytest.mark.parametrize(
    ("condition", "field"),
    [
        ("probe ->> 'celcius' > 90", "probe.celcius"),
        ("records.probe -> 'list' -> 0 ->> 'b'", "probe.list.b"),
        ("json_extract(probe, '$.list[0].b')", "probe.list.b"),
        ("probe ->> 'a'", "probe.a"),
        ("prob ->> 'celsius'", "prob"),
        ("probe ->> '$.list[0].a' and probe ->> 'celsius' and probe ->> '$.\"x.y\"' and probe ->> 'é'", None),
        ("probe ->> 'error' is not null and probe ->> 'error' > 1", None),
        ("coalesce(probe ->> 'temperature', probe ->> 'celsius')", None),
        ("text ->> 'a' or headers ->> 'b' or 'probe ->> ''c'''", None),
    ],
)
def test_a_nested_field_that_no_record_has_is_reported(condition, field):
    transform = Sql(f"select * from records where {condition}")
    transform.apply("a", 0, records({"Probe": {}}))
    transform.apply(
        "a", 0, records({"Probe": {"celsius": None, "list": [{"a": 1}], "x.y": 1, "é": 1}, "text": '{"a":1}'})
    )
    assert transform.warning == (f"no record so far has the field `{field}`" if field else "")


@pytest.mark.parametrize("pattern", ["like 'PUMP-%'", "glob 'pump-*'"])
def test_a_key_pattern_is_reported_until_it_matches(pattern):
    transform = Sql(f"select * from records where key {pattern}")
    warnings = []
    for batch in (records({}), records({}) * 100, records({}, key=b"pump-1")):
        transform.apply("a", 0, batch)
        warnings.append(transform.warning)
    assert warnings == ["", f"no record so far matches `key {pattern}`", ""]


@pytest.mark.parametrize(
    ("clauses", "filtered"),
    [("", 0), ("where n > 9 group by key", 2), ("where n > 99", 3), ("group by key having total < 0", 3)],
)
def test_a_window_counts_the_records_that_it_excludes(clauses, filtered):
    query = WindowQuery(f"select sum(n) as total from records {clauses}")
    _, failed = query.run(enumerate(records({"n": 1}, {"n": "08"}, {"n": 10}, b"broken")), 0)
    assert (query.filtered, list(failed)) == (filtered, [3])


def test_a_window_reports_fields_until_a_record_has_them():
    query = WindowQuery("select avg(n), max(probe ->> 'c'), sum(coalesce(x, 0)) from records where error is null")
    assert query.warnings == []
    query.run(enumerate(records({"probe": {}})), 0)
    assert query.warnings == ["no record so far has the field `n`, `probe.c`"]
    for value in ({"n": 1, "probe": {"c": 1}}, {"probe": {}}):
        query.run(enumerate(records(value)), 0)
        assert query.warnings == []
