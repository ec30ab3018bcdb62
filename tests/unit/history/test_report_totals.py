"""Which values have a total, and which are marked as estimates."""

import pytest

from headworks.historian.reports.summary import summary_of
from headworks.model.signals.validity import ON_CHANGE, UNKNOWN
from support.reports import DAY, HOUR, cells_of, computed, local, measure, objects, of_rows, report_of
from support.spans import sampled, source

START = local("2026-01-05")
FREEZERS = [
    {"key": f"freezer-{number}", "time": START, "celsius": celsius}
    for number, celsius in enumerate([-18.0, -19.5, -17.0, -20.0, -3.0])
]


@pytest.mark.parametrize(("total", "expected"), [(None, None), ("sum", -77.5)])
def test_last_values_are_added_up_only_on_request(history, total, expected):
    history.archive(*FREEZERS)
    spec = measure("last", "celsius", total=total)
    report = computed(history, report_of(spec), START, START + 2 * DAY, with_overviews=True)
    overview, summary = report.result.overviews[0], summary_of(report)
    assert [row["last"] for row in objects(overview.groups)] == [row["celsius"] for row in FREEZERS]
    assert [row["last"] for row in (*objects(overview.total), *objects(overview.periods))] == [expected] * 3
    assert (summary.totals is None, len(summary.chart.labels)) == ((False, 2) if total else (True, 5))
    assert not report.result.warnings
    together = computed(history, report_of(spec, by=()), START, START + DAY).result
    assert [(row["last"], row["coverage"]) for row in objects(together.cells)] == [(expected, 1)]
    assert any("set `total: sum`" in text for text in together.warnings) == (total is None)


def test_the_last_value_of_a_single_device_is_its_total(history):
    history.archive(*FREEZERS)
    report = report_of(measure("last", "celsius", key="freezer-0"), measure("mean", "celsius"))
    (total,) = objects(computed(history, report, START, START + DAY, with_overviews=True).result.overviews[0].total)
    assert (total["last"], total["mean"]) == (-18, -15.5)


@pytest.mark.parametrize("timing", [sampled(86_400), UNKNOWN, ON_CHANGE], ids=lambda timing: timing.kind)
@pytest.mark.parametrize(("hour", "is_estimate"), [(12, True), (0, False)])
def test_a_counter_that_is_read_daily_at_noon_gives_estimates(tmp_path, timing, hour, is_estimate):
    rows = [{"key": "a", "time": START + day * DAY + hour * HOUR, "v": 100.0 * day} for day in range(-2, 5)]
    sources = [source((START - 3 * DAY, START + 6 * DAY), timing=timing)]
    report = report_of(measure("increase", follows_signal=True))
    result = of_rows(rows, report, range(START, START + 3 * DAY), tmp_path, sources=sources)
    expected = (100, is_estimate and timing != ON_CHANGE)  # a change is reported when it happens
    assert [(row["increase"], "too far apart" in row["notes"]) for row in objects(result.cells)] == [expected] * 3
    assert any("is an estimate" in text for text in result.warnings) == expected[1]


def test_a_label_with_a_newline_is_escaped(history):
    history.archive({"key": "a", "time": START, "v": 1.0, "crew": "two\nlines"})
    (row,) = cells_of(history, report_of(measure("sum"), by=("key", "crew")), START, START + DAY)
    assert row["crew"] == r"two\nlines"
