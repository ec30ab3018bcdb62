"""Reports separate and group the readings of edge nodes, and include a late node's backlog."""

import pytest

from headworks.connector_api.lists.device_lists import pack
from headworks.signals.labels import TopicLabels
from headworks.signals.mixed_keys import mixed_periods
from support.reports import DAY, HOUR, cells_of, local, measure, objects, of_rows, report_of
from support.spans import sampled, source

START = local("2026-03-02")
PER_NODE = TopicLabels(per_node=True)


def meter(node, first, step, hours=range(25), key="meter"):
    return [{"key": key, "time": START + hour * HOUR, "v": first + step * hour, "origin": node} for hour in hours]


def totals(history, by, *names, listed="", **options):
    report = report_of(measure("increase", hold_s=7200), by=by, listed=listed)
    rows = cells_of(history, report, START, START + DAY, **options)
    return [tuple(row[name] for name in (*by, "increase", *names)) for row in rows]


@pytest.mark.parametrize("is_merged", [False, True])
def test_counters_of_two_nodes_with_one_key_stay_apart(history, is_merged):
    history.archive(*meter("north", 5000, 1), *meter("south", 70, 10))
    if is_merged:
        history.maintain()
    assert totals(history, ("node",), "coverage", labels=PER_NODE) == [("north", 24, 1), ("south", 240, 1)]
    assert totals(history, ("key",), "notes", labels=PER_NODE) == [("meter", 264, "")]


def test_distinct_keys_are_grouped_by_node_without_a_setting(history):
    history.archive(*meter("north", 0, 1, key="a"), *meter("north", 0, 2, key="b"), *meter("south", 0, 5, key="c"))
    assert totals(history, ("node",)) == [("north", 72), ("south", 120)]


def test_a_field_named_node_keeps_its_meaning(history):
    history.archive(*(row | {"node": "ns=2"} for row in meter("north", 0, 1)))
    assert totals(history, ("node",)) == [("ns=2", 24)]


def test_a_backlog_restores_the_total_and_the_coverage(history):
    options = {"labels": PER_NODE, "listed": pack([{"name": "meter"}])}
    history.archive(*meter("north", 0, 1), *meter("south", 0, 10, range(13)))
    assert totals(history, ("node",), "coverage", **options) == [("north", 24, 1), ("south", 120, 0.5)]
    assert totals(history, (), "coverage", **options) == [(144, 0.75)]
    history.archive(*meter("south", 0, 10, range(13, 25)))
    assert totals(history, (), "coverage", **options) == [(264, 1)]


def test_the_totals_of_a_key_that_two_nodes_collect_are_marked(tmp_path):
    rows = [*meter("north", 0, 1, range(49)), *meter("north", 0, 2, range(49), "other")]
    rows += meter("south", 70, 10, range(30, 49))
    sources = [
        source((START, START + 2 * DAY), keys=("meter", "other"), timing=sampled(3600), origin="north"),
        source((START + 30 * HOUR, START + 2 * DAY), keys=("meter",), timing=sampled(3600), origin="south"),
    ]
    report = report_of(measure("max"), by=("key",))
    result = of_rows(rows, report, range(START, START + 2 * DAY), tmp_path, sources=sources)
    assert [row["notes"] for row in objects(result.cells)] == ["", "", "several nodes", ""]
    assert "`per_node: true`" in result.warnings[0]


@pytest.mark.parametrize(
    ("origins", "start", "expected"),
    [
        (("north", "south"), HOUR, {"a": [range(HOUR, DAY)]}),
        (("", "south"), HOUR, {"a": [range(HOUR, DAY)]}),
        (("north", "south"), DAY - 1000, {}),  # the device has moved
        (("north", "north"), HOUR, {}),
        (("", ""), HOUR, {}),
    ],
)
def test_a_key_is_mixed_only_while_two_nodes_collect_it(origins, start, expected):
    sources = [source((0, DAY), origin=origins[0]), source((start, 2 * DAY), origin=origins[1], keys=("a", "b"))]
    assert mixed_periods(sources, bool) == expected
