"""A report on the results of a window is right, shows what it lacks, or is refused."""

import json

import pytest

from headworks.errors import Refused
from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import Timing
from headworks.pipeline_tests.report_rows import report_result
from headworks.stage.offline.steps import WindowStep
from headworks.streams.log.record_batch import Record
from support.config import loaded_from
from support.reports import HOUR, MINUTE, local, objects

START = local("2026-01-05")
END = START + 5 * HOUR
SOURCE = CollectingSource("in", {"raw": "copied"}, [Span(0, END)], [Enrolment(0, Timing("sampled", 60, 135), ["a"])])
PLATFORM = """
platform: plant
topics: {raw: {}}
stages:
  hourly: {from: raw, window: 1h, sql: "select key, %s from records group by key", to: hours}
  copy: {from: hours, to: [copies, mixed]}
  other: {from: raw, to: mixed}
reports:
  r: {topic: %s, per: hour, measures: {m: %s}}
"""


def hours(tmp_path, columns, measure, topic="hours", silent=()):
    """The value and coverage of the first four hours. A meter sends every minute, and uses 30 kWh from 01:10 on."""
    platform = loaded_from(tmp_path, PLATFORM % (columns, topic, measure)).spec
    (stage,) = (unit.stage for unit in platform.units.values() if unit.stage.window_s)
    step, results = WindowStep(stage, {}, None, [SOURCE]), []
    for minute in (minute for minute in range(300) if minute not in silent):
        value = {"kwh": 1000 + min(max(minute - 70, 0), 30), "parts": 1}
        step.apply(0, [Record(b"a", json.dumps(value).encode(), (), START + minute * MINUTE)], START + minute * MINUTE)
    while step.has_due(END + 2 * HOUR):
        results += step.close_oldest().records
    cells = objects(report_result(platform, platform.reports[0], results, END).cells)
    return [(cell["m"], cell["coverage"]) for cell in cells[:4]]


@pytest.mark.parametrize("topic", ["hours", "copies", "mixed"])
def test_an_increase_that_would_come_a_window_early_is_refused(tmp_path, topic):
    with pytest.raises(Refused, match=r"`m` would come up to one window early") as refusal:
        hours(tmp_path, "max(kwh) as kwh", "{increase: kwh, hold: 2h}", topic)
    assert "max(time) as time" in refusal.value.hint


@pytest.mark.parametrize("columns", ["max(time) as time, max(kwh) as kwh", "MIN(kwh) as kwh, max(kwh) as highest"])
def test_an_increase_of_readings_with_their_own_time_is_right(tmp_path, columns):
    values = [value for value, _ in hours(tmp_path, columns, "{increase: kwh, hold: 2h}")]
    assert values == [0, 30, 0, 0]


def test_a_window_does_not_concern_the_other_fields_of_a_mixed_topic(tmp_path):
    assert hours(tmp_path, "max(kwh) as highest", "{increase: kwh}", "mixed") == []


@pytest.mark.parametrize("measure", ["{sum: parts, hold: 1h}", "{sum: parts, interval: 1h}", "{mean: parts, hold: 1h}"])
def test_an_incomplete_window_keeps_its_value_but_is_not_covered(tmp_path, measure):
    cells = hours(tmp_path, "sum(parts) as parts", measure, silent=range(70, 110))
    assert cells == [(60, 1), (20, 0), (60, 1), (60, 1)]
