"""`latest(key, field, max_age)` in stages and rules, without a broker."""

import json
import random
from contextlib import closing
from pathlib import Path

import pyarrow as pa
import pytest

from headworks.config import load, validate
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.row_records import records_of
from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.specs import StageSpec
from headworks.records.sql.latest import key_filter
from headworks.records.sql.statements import stage_query_problem, state_references
from headworks.records.truncation import truncate_marker
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.offline.runner import OfflineStage, Runner
from headworks.stage.transforms import latest_values, reading_series
from headworks.stage.transforms.latest_values import LatestValues
from headworks.stage.transforms.state_store import Entries
from headworks.streams.log.record_batch import Record
from support.latest import BALANCE, START_MS, asof_join, disordered_readings, reading

OUTFLOW = "select latest('out', 'flow', '10s') as flow from records where key = 'in'"


def run(records, sql=OUTFLOW, *, size=1000, has_clock=False, **settings):
    """The values of the results, and the warning."""
    outputs = []
    with closing(Runner([OfflineStage("s", StageSpec("a", ("b",), sql, **settings))], outputs.append)) as runner:
        for start in range(0, len(records), size):
            if has_clock:
                runner.advance(records[start].timestamp_ms)
            runner.feed("s", records[start : start + size])
        runner.finish()
        assert not [letter for output in outputs for letter in output.rejected]
        values = [json.loads(record.value) for output in outputs for record in output.records]
        return values, runner.warnings.get("s", "")


def test_records_from_an_archive_give_the_same_results():
    records = disordered_readings(7, 300)
    archived = list(records_of(Columns(pa.schema([])).table(records)))
    assert run(archived, BALANCE)[0] == asof_join(records)


def flows(*records, **settings):
    values, warning = run(list(records), **settings)
    return [value["flow"] for value in values], warning


@pytest.mark.parametrize("seed", range(3))
def test_results_equal_an_asof_join_in_any_batches_and_with_a_clock(seed):
    records = disordered_readings(seed, 300)
    expected = asof_join(records), ""
    assert {value["balance"] is None for value in expected[0]} == {True, False}
    assert run(records, BALANCE) == run(records, BALANCE, size=7) == expected
    assert run(records, BALANCE, size=1, has_clock=True) == expected


@pytest.mark.parametrize("seed", range(5))
def test_readings_beyond_late_cause_a_warning_and_the_same_results_after_any_restart(seed, monkeypatch):
    monkeypatch.setattr(reading_series, "READINGS_KEPT", 4)
    monkeypatch.setattr(reading_series, "SET_BACK_READINGS", 2)
    monkeypatch.setattr(latest_values, "AHEAD_RECORDS_MAX", 15)
    records = [record._replace(offset=n) for n, record in enumerate(disordered_readings(seed, 200, 20))]
    calls = state_references(BALANCE).latest

    def values(restart_chance):
        rng, stored, results = random.Random(seed), Entries(), []
        latest, fed = LatestValues(calls, 5, key_filter(BALANCE)), 0
        while len(results) < len(records):
            if fed < len(records):
                latest.feed(records[fed], 0)
                fed += 1
            else:
                latest.expire(60)
            while len(results) < fed and not latest.is_waiting(len(results)):
                results.append(latest.values_of(records[len(results)]))
                latest.save(stored, len(results))
                latest.forget(len(results))
                if rng.random() < restart_chance:
                    latest.restore(stored.entries)
                    fed = len(results)
        assert len(stored.entries) < 30
        assert "arrived after the wait of 5" in latest.warning
        return results

    assert values(0) == values(0.2) == values(1)


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([reading("in", 0), reading("out", 0, flow=1), reading("out", 0, flow=2)], [2]),
        ([reading("out", 0, flow=1), reading("out", 2, flow=2), reading("in", 1)], [1]),
        ([reading("out", 0, flow=1), reading("in", 2), reading("in", 3), reading("out", 1, flow=2)], [2, 2]),
        ([reading("out", 0, flow=1), reading("in", 10), reading("in", 10.001)], [1, None]),
        ([reading("out", 0, flow=1), reading("out", 1, flow=None), reading("in", 2)], [None]),
        ([reading("out", 0, flow=1), reading("out", 1, flow="NaN"), reading("in", 2)], [None]),
        ([reading("out", 0, flow=1, quality="bad"), reading("in", 2)], [None]),
        ([reading("out", 0, flow=1, level=None, quality="bad"), reading("in", 2)], [None]),
        ([reading("out", 0, flow=1), reading("out", 1, level=2, quality="bad"), reading("in", 2)], [None]),
        ([reading("out", 0, flow=1), reading("out", 1, flow=None, level=2), reading("in", 2)], [1]),
        ([reading("out", 0, FLOW=2**70), reading("out", 1, level=5), reading("in", 2)], [2**70]),
        ([reading("out", 0, flow=1), reading("out", 1)._replace(value=None), reading("in", 2)], [None]),
        ([reading("in", 1), reading("other", 9999), reading("out", 0, flow=1)], [1]),
    ],
)
def test_the_reading_as_of_the_records_time(records, expected):
    assert flows(*records) == (expected, "")


def test_a_late_reading_is_reported_unless_it_is_repeated_or_within_late():
    records = [reading("out", 0, flow=1), reading("in", 2), reading("in", 8)]
    assert flows(*records, records[0]) == ([1, 1], "")
    results, warning = flows(*records, reading("out", 1, flow=2))
    assert results == [1, 2] and "a reading of `out` arrived after the wait" in warning
    assert flows(*records, reading("out", 1, flow=2), late_s=6) == ([2, 2], "")


def test_a_record_before_the_kept_readings_is_null_and_a_clock_that_is_set_back_recovers():
    records = [reading("out", second, flow=second) for second in range(1100)]
    results, warning = flows(*records, reading("in", 100), reading("in", 99))
    assert results == [100, None] and "older than all kept readings of `out`" in warning
    assert flows(*records, *(reading("out", n - 100, flow=n) for n in range(12)), reading("in", -89))[0] == [11]


def test_a_misspelt_name_is_reported_and_a_truncation_removes_the_readings():
    assert "has the key `out` and the field `flow`" in flows(reading("out", 0, flo=1), reading("in", 1))[1]
    marker = truncate_marker((), START_MS, 0)
    step = LatestValues(state_references(OUTFLOW).latest, 5, lambda _: True)
    records = [reading("out", 0, flow=1), reading("in", 1), marker, reading("in", 2)]
    records = [record._replace(offset=n) for n, record in enumerate(records)]
    for record in records:
        step.feed(record, 0)
    step.expire(60)
    assert [step.values_of(records[n]) for n in (1, 3)] == [[1], [None]]


def test_latest_combines_with_previous_counters_and_plain_payloads():
    sql = """select *, previous.n, counter_delta(n) as step, LATEST( 'A''s', 'value', '1m' ),
        latest('a_s', 'value', '1m') as other, time - latest('A''s', 'time', '1m') as age
        from records where key = 'in'"""
    plain = [Record(key, value, (), START_MS) for key, value in ((b"A's", b"1.5"), (b"a_s", b"ON"))]
    values, _ = run([*plain, reading("in", 1, n=5), reading("in", 2, n=7)], sql)
    assert values[-1] == {"n": 7, "previous_n": 5, "step": 2, "latest_a_s_value": 1.5, "other": "ON", "age": 2}


def test_a_downstream_window_waits_for_held_records():
    stages = [
        OfflineStage("first", StageSpec("a", ("b",), OUTFLOW)),
        OfflineStage("second", StageSpec("b", ("c",), "select sum(flow) as flow from records", window_s=1)),
    ]
    outputs = []
    with closing(Runner(stages, outputs.append)) as runner:
        for second in range(20):
            runner.advance(START_MS + second * 1000)
            runner.feed("first", [reading("out", second, flow=1), reading("in", second)])
        runner.advance(START_MS + 30_000)
    assert sum(len(output.records) for output in outputs if output.stage == "second") == 20


@pytest.mark.parametrize(
    ("where", "excluded"),
    [
        ("key = 'a' and flow > 1", "b c"),
        ("key = 'a' or flow > 1", ""),
        ("not (key like 'A' or records.key in ('b'))", "a b"),
        ("key = 'a' or key glob 'c*'", "b"),
        ("key = name", ""),
        ("key = 'a' is null", ""),
        ("key = 'a' union all select 1 from records", ""),
    ],
)
def test_only_keys_that_cannot_have_a_result_skip_the_wait(where, excluded):
    may_pass = key_filter(f"select 1 from records where {where}")
    assert [key for key in "abc" if not may_pass(key.encode())] == excluded.split()


@pytest.mark.parametrize("size", [1, 100])
def test_a_rule_compares_two_keys_and_keeps_its_alarm_while_one_is_stale(size):
    when = "flow - latest('out', 'flow', '1s') > 5"
    rule = RuleSpec("leak", when, key="in", message="{flow} in, {out.flow} out")
    outflows = {0: 10, 2: 20, 4: 20, 8: 50}
    records = []
    for second in range(0, 10, 2):
        records.append(reading("in", second, flow=10 + 5 * second))
        records += [reading("out", second, flow=outflows[second])] if second in outflows else []
    values, _ = run(records, "", size=size, rule=rule)
    assert [(value["state"], value["text"]) for value in values] == [
        ("firing", "in: 30 in, 20 out"),
        ("resolved", "in: 30 in, 20 out"),
    ]
    assert [value["state"] for value in run(records[:-2], "", size=size, rule=rule)[0]] == ["firing"]
    assert not AlertRule(RuleSpec("r", "latest('out', 'flow', '1s') > 5"), "a").can_skip


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("stages: {s: {from: a, to: b, sql: \"select latest(key, 'f', '1s') from records\"}}", "with constants"),
        ("stages: {s: {from: a, to: b, sql: \"select latest('k', 'f') from records\"}}", "invalid arguments"),
        ("stages: {s: {from: a, to: b, sql: \"select latest('k', 'f', 'x') from records\"}}", "not a duration"),
        ("stages: {s: {from: two, to: b, sql: SQL}}", "one partition"),
        ("stages: {s: {from: a, to: b, sql: SQL, instances: 2}}", "`instances`"),
        ("stages: {s: {from: a, to: b, sql: SQL, window: 1m}}", "`window`"),
        ("stages: {s: {from: a, to: b, sql: SQL, fields: {f: float}}}", "`fields`"),
        ("stages: {s: {from: a, to: b, sql: SQL, late: 0s}}", "must be positive"),
        ("stages: {s: {from: a, to: 'sqlite:x.db?table=t', sql: SQL}}", "topics of the platform"),
        ("alerts: {rules: {r: {topic: two, when: WHEN}}}", "one partition"),
        ("alerts: {rules: {r: {topic: a, when: f > 1, by: WHEN}}}", "no such function"),
        ("alerts: {rules: {r: {topic: a, when: f > 1, late: 1m}}}", "requires `latest`"),
        ("alerts: {rules: {r: {topic: a, when: 'latest(1) > 2'}}}", "invalid arguments"),
        ("alerts: {rules: {r: {topic: a, when: WHEN, late: 1m}}}", ""),
        ("stages: {s: {from: a, to: b, sql: SQL, late: 1m}}", ""),
    ],
)
def test_configurations_that_would_give_wrong_results_are_refused(tmp_path: Path, text, error):
    text = text.replace("SQL", json.dumps(OUTFLOW)).replace("WHEN", json.dumps("latest('k', 'f', '1s') > 1"))
    (tmp_path / "platform.yaml").write_text(
        f"version: 2\nplatform: p\ntopics: {{a: {{}}, two: {{partitions: 2}}}}\n{text}"
    )
    messages = "; ".join(problem.message for problem in validate(tmp_path))
    assert error in messages and bool(error) == bool(messages)
    if not error:
        spec = load(tmp_path).spec
        assert [unit.stage.late_s for unit in spec.units.values()] == [60]


def test_a_table_or_field_named_latest_keeps_its_meaning_and_damaged_calls_are_reported():
    sql = "with latest (n) as (select latest from records) select n, 'latest(1)' as text from latest"
    assert run([reading("in", 0, latest=3)], sql) == ([{"n": 3, "text": "latest(1)"}], "")
    rng = random.Random(0)
    for _ in range(100):
        start = rng.randrange(len(OUTFLOW))
        damaged = (
            OUTFLOW[:start]
            + rng.choice(["", "'", "(", ")", ",", "latest(", "1e999"])
            + OUTFLOW[start + rng.randrange(4) :]
        )
        if stage_query_problem(damaged) is None:
            assert key_filter(damaged)(b"in") in (True, False)
