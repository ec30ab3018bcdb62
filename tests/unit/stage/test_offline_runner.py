"""The offline runner: chains, windows, rules and dead letters without a platform."""

import json
import os
from contextlib import closing

import pytest

from headworks.errors import Refused
from headworks.model.alarms.rules import RuleSpec
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.model.stage.specs import StageSpec
from headworks.records.sql.advice import split_advice
from headworks.stage.offline.runner import OfflineStage, Runner
from headworks.streams.log.record_batch import Record

START_MS = 1_767_225_600_000
SUM = "select sum(n) as n from records"


def stage(source, name, sql="", **settings):
    return OfflineStage(name, StageSpec(source, (name,), sql, **settings))


def reading(at_s, n):
    return Record(b"m", json.dumps({"n": n}).encode(), (), START_MS + round(at_s * 1000))


def run(stages, readings, *, is_live=False, until_s=0, **options):
    outputs = []
    with closing(Runner(stages, outputs.append, **options)) as runner:
        records = [reading(*pair) for pair in readings]
        for batch in [[record] for record in records] if is_live else [records]:
            if is_live:
                runner.advance(batch[0].timestamp_ms)
            runner.publish("in", batch)
        if until_s:
            runner.advance(START_MS + until_s * 1000)
        runner.finish()
    return outputs


def results(outputs, target, field="n"):
    records = [record for output in outputs if target in output.targets for record in output.records]
    return [((record.timestamp_ms - START_MS) / 1000, json.loads(record.value)[field]) for record in records]


def rejected(outputs):
    return [json.loads(record.value)["n"] for output in outputs for record, _ in output.rejected]


@pytest.mark.parametrize("is_live", [False, True])
def test_a_window_waits_for_the_windows_upstream(is_live):
    stages = [stage("short", "long", SUM, window_s=20), stage("in", "short", SUM, window_s=10, late_s=100)]
    outputs = run(stages, [(1, 1), (11, 2), (111, 4), (115, 8), (140, 16), (300, 32)], is_live=is_live)
    assert results(outputs, "long") == [(0, 3), (100, 12), (140, 16), (300, 32)]
    assert not rejected(outputs)


@pytest.mark.parametrize(("is_live", "first", "late"), [(False, 5, []), (True, 1, [4])])
def test_records_are_late_only_with_a_clock(is_live, first, late):
    outputs = run([stage("in", "sums", SUM, window_s=10)], [(9, 1), (11, 2), (2, 4)], is_live=is_live)
    assert results(outputs, "sums") == [(0, first), (10, 2)]
    assert rejected(outputs) == late


def test_a_result_that_the_schema_refuses_leaves_the_state_unchanged():
    spec = StageSpec("in", ("checked", "free"), "select n - coalesce(previous.n, 0) as n from records")
    topics = {"checked": TopicSpec("checked", schema=TopicSchema('{"properties":{"n":{"maximum":10}}}'))}
    outputs = run([OfflineStage("delta", spec)], [(0, 1), (1, 100), (2, 3)], topics=topics)
    assert results(outputs, "checked") == [(0, 1), (2, 2)]
    assert results(outputs, "free") == [(0, 1), (1, 99), (2, -97)]
    assert rejected(outputs) == [100]


def test_a_failing_program_is_bisected():
    stages = [stage("in", "out", program=("awk", '/"n":2/ {exit 1} {print}'))]
    outputs = run(stages, [(0, 1), (1, 2), (2, 3)])
    assert (results(outputs, "out"), rejected(outputs)) == ([(0, 1), (2, 3)], [2])
    with pytest.raises(Refused, match="exited with status 1"):
        run(stages, [(0, 2)], bisects=False)


def test_timers_follow_the_time_of_the_records():
    stages = [
        stage("in", "hot", rule=RuleSpec("hot", "n > 90", for_s=600)),
        stage("in", "silent", rule=RuleSpec("silent", silent_s=3600)),
    ]
    outputs = run(stages, [(0, 95), (599, 20), (700, 95)], is_live=True, until_s=86400 * 365)
    assert results(outputs, "hot", "state") == [(1300, "firing")]
    assert results(outputs, "silent", "state") == [(pytest.approx(4500, abs=200), "firing")]


def test_each_stage_runs_in_its_own_zone():
    before = os.environ.get("TZ")
    sql = "select strftime('%H', time, 'unixepoch', 'localtime') as n from records"
    outputs = run([stage("in", "tokyo", sql)._replace(env={"TZ": "Asia/Tokyo"}), stage("tokyo", "utc", sql)], [(0, 1)])
    assert results(outputs, "tokyo") + results(outputs, "utc") == [(0, "09"), (0, "00")]
    assert os.environ.get("TZ") == before


def test_a_cycle_is_refused():
    with pytest.raises(Refused, match="form a cycle"):
        run([stage("in", "out"), stage("out", "in")], [])


@pytest.mark.parametrize(
    ("arguments", "readings", "means"),
    [
        ("n, time, before", [(0, 0), (30, 100), (33, 0), (90, 100), (93, 0)], [5, 5]),
        ("n, time, before", [(0, 0), (57, 100), (66, 0)], [5, 10]),
        ("n, time, before", [(0, "10"), (20, "nan"), (40, "30"), (90, None)], [20, 30]),
        ("n > 50, time, before > 50", [(0, 0), (45, 100), (90, 0)], [0.25, 0.5]),
        ("n, time", [(33, 0), (30, 100)], [10]),
        ("n, time", [(0, 7), (0, 9), (119.999, 4), (120, None)], [9, 4, None]),
    ],
)
def test_time_weighted_means_are_computed(arguments, readings, means):
    stages = [
        stage("in", "steps", "select n, previous.n as before from records"),
        stage("steps", "means", f"select time_weighted_avg({arguments}) as n from records", window_s=60),
    ]
    assert [mean for _, mean in results(run(stages, readings), "means")] == means


def warning_of(offline_stage, records):
    with closing(Runner([offline_stage], lambda _: None)) as runner:
        runner.publish("in", records)
        runner.finish()
        return runner.warnings.get(offline_stage.name, "")


@pytest.mark.parametrize(
    ("sql", "is_reported"),
    [
        ("select key, time_weighted_avg(n, time) as n from records group by key", True),
        ("select time_weighted_avg(n, time) as n from records group by key", True),
        ("select key, time_weighted_avg(n, time) as n from records where key = 'busy' group by key", False),
        ("select key, avg(n) as n from records group by key", False),
    ],
)
def test_the_skipped_windows_of_a_time_weighted_mean_are_advice(sql, is_reported):
    busy = [reading(at_s, 1)._replace(key=b"busy") for at_s in (0, 60, 120, 180)]
    warning = warning_of(stage("in", "means", sql, window_s=60), [*busy, reading(30, 1), reading(190, 0)])
    assert split_advice(warning) == ("", warning) and "busy" not in warning
    assert ("'m' from 2026-01-01T00:01:00+00:00 to 2026-01-01T00:03:00+00:00" in warning) == is_reported


@pytest.mark.parametrize(("factor", "day", "is_reported"), [(24, 297, True), (24, 296, False), (100, 297, False)])
def test_a_query_that_assumes_24_hours_is_reported_on_a_longer_day(factor, day, is_reported):
    daily = stage("in", "volumes", f"select {factor} * time_weighted_avg(n, time) as n from records", window_s=86400)
    warning = warning_of(daily._replace(env={"TZ": "Europe/Berlin"}), [reading(day * 86400, 10)])
    assert ("has 25 hours" in warning) == is_reported
