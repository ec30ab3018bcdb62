"""`dashboards:`, and the thresholds that its charts take from alert rules."""

from pathlib import Path

import pytest

from headworks.config import Checks, ConfigError, load
from headworks.model.alarms.thresholds import fields_in, thresholds_in
from headworks.model.history.dashboards import ComparedSpec, DashboardSpec, PanelSpec
from headworks.model.specs import PlatformSpec

REPORTS = "reports: {energy: {topic: meters, hold: 5m, measures: {kwh: {increase: kwh}}}}\n"


def platform(directory: Path, dashboards: str) -> PlatformSpec:
    (directory / "platform.yaml").write_text(f"platform: test\ndashboards: {{{dashboards}}}\n{REPORTS}")
    return load(directory, checks=Checks(home=str(directory))).spec


def test_panels_inherit_the_topic_and_change_the_digest(tmp_path: Path) -> None:
    spec = platform(tmp_path, "hall: {topic: a, panels: [{value: x, unit: bar}, {trend: y, topic: b, key: p*}]}")
    panels = (PanelSpec("a", "x", title="x", unit="bar"), PanelSpec("b", "y", trend=True, key="p*", title="y"))
    assert spec.dashboards == (DashboardSpec("hall", "hall", 3600.0, panels),)
    assert spec.digest != platform(tmp_path, "").digest


def test_a_comparison_inherits_the_devices_unless_it_selects_its_own(tmp_path: Path) -> None:
    trend = "{trend: x, labels: line=2, compare: [{field: y}, {topic: b, key: roof}]}"
    spec = platform(tmp_path, f"hall: {{topic: a, panels: [{trend}, {{value: x, words: [off, on]}}]}}")
    chart, tiles = spec.dashboards[0].panels
    assert chart.compare == (ComparedSpec("a", "y", labels=("line=2",)), ComparedSpec("b", "x", "roof"))
    assert tiles.words == ("off", "on")


def test_a_trend_stacks_the_signals_of_several_nodes(tmp_path: Path) -> None:
    others = '[{field: y}, {node: south, lane: 3}, {topic: b, key: "$${x}[*]"}]'
    trend = f"{{trend: x, key: tank, node: north, lane: 2, overlay: week, compare: {others}}}"
    (panel,) = platform(tmp_path, f"hall: {{topic: a, panels: [{trend}]}}").dashboards[0].panels
    assert (panel.node, panel.lane, panel.overlay) == ("north", 2, "week")
    assert panel.compare == (
        ComparedSpec("a", "y", "tank", node="north", lane=2),
        ComparedSpec("a", "x", "tank", node="south", lane=3),
        ComparedSpec("b", "x", "${x}[*]", lane=2),
    )


def test_a_report_panel_names_no_field_that_an_older_version_could_show(tmp_path: Path) -> None:
    spec = platform(tmp_path, "hall: {panels: [{table: energy}, {bars: energy.kwh, per: month, period: 1d}]}")
    assert spec.dashboards[0].panels == (
        PanelSpec("meters", "reports.energy", title="energy", table="energy"),
        PanelSpec("meters", "reports.energy", title="energy: kwh", bars="energy.kwh", per="month", period_s=86_400),
    )


@pytest.mark.parametrize(
    ("dashboards", "message"),
    [
        ("a: {panels: [{value: x}]}", "the panel has no topic"),
        ("a: {topic: 'mqtt://b', panels: [{value: x}]}", "invalid topic name"),
        ("a: {topic: t, panels: [{value: x, trend: x}]}", "needs one of `value`"),
        ("a: {topic: t, panels: [{key: x}]}", "needs one of `value`"),
        ("a: {topic: t, panels: []}", "1 to 24 panels"),
        ("a: {topic: t, period: 1s, panels: [{value: x}]}", "between 1m and 366d"),
        ("a: {topic: t, panels: [{value: x, decimals: 101}]}", "between 0 and 10"),
        ("a: {topic: t, panels: [{value: x, words: [running]}]}", "2 to 64"),
        ("a: {topic: t, panels: [{value: x, compare: [{field: y}]}]}", "only to a panel with `trend`"),
        ("a: {topic: t, panels: [{trend: x, compare: [{title: y}]}]}", "a comparison needs"),
        ("a: {topic: t, panels: [{trend: x, compare: [{topic: 'a b'}]}]}", "invalid topic name"),
        ("a: {topic: t, panels: [{trend: x, compare: [{field: y, lane: 0}]}]}", "between 1 and 32"),
        ("a: {topic: t, panels: [{value: x, lane: 2}]}", "only to a panel with `trend`"),
        ("a: {panels: [{table: power}]}", "unknown report `power`"),
        ("a: {panels: [{bars: energy}]}", "needs a report and a measure"),
        ("a: {panels: [{bars: energy.kw}]}", "has no measure `kw`"),
        ("a: {panels: [{table: energy, per: 7m}]}", "invalid period"),
        ("a: {panels: [{table: energy, per: shift}]}", "has no shifts"),
        ("a: {panels: [{table: energy, period: 0s}]}", "between 1m and 3660d"),
        ("a: {panels: [{table: energy, key: x}]}", "only to a panel with `value` or `trend`"),
        ("a: {topic: t, panels: [{value: x, per: day}]}", "only to a panel with `table` or `bars`"),
        ("a/b: {topic: t, panels: [{value: x}]}", "invalid dashboard name"),
    ],
)
def test_an_invalid_dashboard_is_rejected(tmp_path: Path, dashboards: str, message: str) -> None:
    with pytest.raises(ConfigError) as raised:
        platform(tmp_path, dashboards)
    assert message in raised.value.errors[0].message


@pytest.mark.parametrize(
    ("condition", "thresholds", "fields"),
    [
        ("celsius > 90", [("celsius", 90)], ["celsius"]),
        ('running AND (-1.5e1 >= t OR "a b"<.5)', [("t", -15), ("a b", 0.5)], ["t", "a b", "running"]),
        ("bar not between 2 and 6", [("bar", 2), ("bar", 6)], ["bar"]),
        ("outlet - inlet > 5", [], ["outlet", "inlet"]),
        ("abs(drift) > 5 or load > 0.9 * rated", [], ["drift", "load", "rated"]),
        ("state = 'a or b > 1 or c' -- or d > 2", [], ["state"]),
    ],
)
def test_only_a_bare_field_has_a_threshold(condition: str, thresholds: list[object], fields: list[str]) -> None:
    assert [(threshold.field, threshold.value) for threshold in thresholds_in(condition)] == thresholds
    assert fields_in(condition) == fields
