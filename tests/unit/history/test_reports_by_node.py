"""Reports separate and group the readings of edge nodes, and include a late node's backlog."""

import pytest

from headworks.connector_api.lists.device_lists import pack
from headworks.signals.labels import TopicLabels
from support.reports import DAY, HOUR, MemoryCache, cells_of, local, measure, report_of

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
    options = {"labels": PER_NODE, "cache": MemoryCache(), "listed": pack([{"name": "meter"}])}
    history.archive(*meter("north", 0, 1), *meter("south", 0, 10, range(13)))
    assert totals(history, ("node",), "coverage", **options) == [("north", 24, 1), ("south", 120, 0.5)]
    assert totals(history, (), "coverage", **options) == [(144, 0.75)]
    history.archive(*meter("south", 0, 10, range(13, 25)))
    assert totals(history, (), "coverage", **options) == [(264, 1)]
