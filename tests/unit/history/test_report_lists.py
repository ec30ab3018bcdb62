"""Dates in a list keep the past of a report, and a plan names the finished periods that an undated edit changes."""

import re

import pytest

from headworks.cli.plan_output import plan_lines
from headworks.cli.text import Display
from headworks.config import ConfigError
from headworks.config.planning import plan
from headworks.connector_api.lists.device_lists import unpack
from headworks.signals.labels import topic_labels
from support.config import loaded_from
from support.reports import DAY, HOUR, cells_of, local

PLATFORM = """
version: 2
platform: plant
zone: Europe/Berlin
stages:
  meters: {STAGE, to: readings}
reports:
  energy: {topic: readings, by: hall, per: month, hold: 2d, KEYS
           measures: {kwh: {increase: kwh}, level: {last: level, total: sum}}}
"""
POLLED = 'from: "modbus://*?order=ABCD", fields: {kwh: holding 0 uint32}, hosts: "csv:meters.csv?dated=true"'
LAYOUTS = {
    "keys": ('from: "mqtt://hub/#"', 'keys: "csv:meters.csv?dated=true",'),
    "hosts": (POLLED, ""),
    "both": (POLLED, 'keys: "csv:meters.csv?dated=true",'),
}
HEADER = "name,host,hall,valid_from,valid_until\nm1,10.0.0.1,A,,\n"
BEFORE = "m2,10.0.0.2,A,,\n"
RETIRED = "m2,10.0.0.2,A,,2026-02-01\n"
MOVED = "m2,10.0.0.2,A,,2026-02-10 06:00\nm2,10.0.0.2,B,10.2.2026 06:00,9999-12-31\n"
ADDED = f"{BEFORE}m3,10.0.0.3,A,2026-02-01,\n"
JANUARY, FEBRUARY, MARCH = (local(f"2026-0{month}-01") for month in (1, 2, 3))


def configured(directory, rows, layout="both", *, header=HEADER, option="?dated=true", edit=("", "")):
    (directory / "meters.csv").write_text(header + rows)
    stage, keys = LAYOUTS.get(layout, layout)
    text = PLATFORM.replace("STAGE", stage).replace("KEYS", keys).replace("?dated=true", option)
    return loaded_from(directory, text.replace(*edit))


def months(history, spec):
    labels = topic_labels(spec.units.values(), spec.topics.values(), "readings")
    cells = cells_of(history, spec.reports[0], JANUARY, MARCH, labels=labels)
    assert cells_of(history, spec.reports[0], FEBRUARY, MARCH, labels=labels) == cells[1:]
    return [(cell["hall"], cell["kwh"], cell["level"], cell["coverage"]) for cell in cells]


def meter(key, start_ms, end_ms):
    times = range(start_ms, end_ms + 1, DAY)
    return [{"key": key, "time": at, "kwh": 50_000 + 10 * (at - JANUARY) // HOUR, "level": 1} for at in times]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_device_counts_by_the_row_that_is_valid(history, tmp_path, layout):
    def report(rows):
        return months(history, configured(tmp_path, rows, layout).spec)

    january = ("A", 14_880, 2, 1)
    history.archive(*meter("m1", JANUARY, MARCH), *meter("m2", JANUARY, FEBRUARY))
    assert report(RETIRED) == [january, ("A", 6720, 1, 1)]
    history.archive(*meter("m2", FEBRUARY + DAY, MARCH))
    assert report(MOVED) == [january, ("A", 6720 + 2220, 2, 1), ("B", 4500, 1, 1)]
    paused = "m2,10.0.0.2,A,,2026-02-10\nm2,10.0.0.2,A,2026-02-20,\n"
    assert report(paused) == [january, ("A", 2 * 6720 - 2400, 2, 1)]
    assert report(ADDED) == [january, ("A", 13_440, 2, 1 if layout == "hosts" else 0.6666)]


def test_the_dated_tags_of_a_device_label_it(history, tmp_path):
    rows = "a,ns=2;i=1,m1,A,2026-02-01,\na,ns=2;i=1,m1,B,,2026-02-01\nb,ns=2;i=2,m1,B,,2026-02-01\n"
    rows += "a,ns=2;i=3,m2,A,,\n"
    layout = ('from: "opc.tcp://plc", tags: "csv:meters.csv"', "")
    spec = configured(tmp_path, rows, layout, header="name,node,device,hall,valid_from,valid_until\n").spec
    assert [(row["name"], row["hall"]) for row in unpack(spec.units["main/meters"].stage.tags)] == [
        ("m1.a", "A"),
        ("m2.a", "A"),
    ]
    history.archive(*meter("m1", JANUARY, MARCH), *meter("m1.a", JANUARY, MARCH))
    assert months(history, spec) == [("B", 14_880, 2, 1), ("A", 13_440, 2, 1)]


def test_a_stage_uses_its_current_rows(tmp_path):
    plain = configured(tmp_path, "m2,10.0.0.2,B\n", header="name,host,hall\nm1,10.0.0.1,A\n", option="").spec
    dated = configured(tmp_path, MOVED + "old,10.0.0.1,A,,2025-01-01\n", option="").spec
    assert dated.units["main/meters"].stage.devices == plain.units["main/meters"].stage.devices
    assert not plan(plain, dated).restarted


def test_a_retired_device_keeps_its_last_labels_for_searches(tmp_path):
    spec = configured(tmp_path, MOVED.replace("9999-12-31", "2026-03-01"), "hosts").spec
    labels = topic_labels(spec.units.values(), spec.topics.values(), "readings")
    assert [labels.last_listed(key).get("hall") for key in ("m1", "m2", "m3")] == ["A", "B", None]


def test_a_list_that_was_valid_without_dates_keeps_its_meaning(tmp_path):
    loaded = configured(tmp_path, RETIRED, option="")
    stage = loaded.spec.units["main/meters"].stage
    assert unpack(stage.devices)[1]["valid_until"] == "2026-02-01" and not stage.dated_rows
    assert sum("dated=true" in warning.render() for warning in loaded.warnings) == 2
    confirmed = configured(tmp_path, RETIRED, option="?dated=false")
    assert confirmed.spec.reports == loaded.spec.reports
    assert not any("dated" in warning.render() for warning in confirmed.warnings)


@pytest.mark.parametrize(
    ("rows", "layout", "message"),
    [
        (f"{BEFORE}m2,10.0.0.2,B,2026-02-01,\n", "keys", r"overlaps that in line 3 \(line 4 of meters.csv"),
        ("m2,10.0.0.2,A,2026-02-01,2026-01-01\n", "keys", r"is not after `valid_from` \(line 3"),
        ("m2,10.0.0.2,A,02/01/2026,\n", "keys", r"not a valid date \(line 3"),
        (BEFORE * 2, "keys", "listed twice"),
        ("m2,10.0.0.2,A,,2999-01-01\n", "hosts", r"in the future \(line 3"),
    ],
)
def test_an_invalid_period_is_refused_with_its_line(tmp_path, rows, layout, message):
    with pytest.raises(ConfigError) as refusal:
        configured(tmp_path, rows, layout)
    assert re.search(message, refusal.value.render())


def test_an_inclusive_end_is_reported(tmp_path):
    loaded = configured(tmp_path, "m2,10.0.0.2,A,,2026-01-31\nm2,10.0.0.2,B,2026-02-01,2999-01-01\n", "keys")
    assert any("no row of `m2` is valid on 2026-01-31" in warning.render() for warning in loaded.warnings)


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(
    ("old", "new", "warning"),
    [
        (BEFORE, "", "m2 in all finished periods; to keep the past"),
        (BEFORE, "m2,10.0.0.2,B,,\n", "m2 in all finished periods; to keep the past"),
        (BEFORE, f"{BEFORE}m3,10.0.0.3,A,,\n", "m3 in all finished periods"),
        (RETIRED, "", "m2 in"),
        (MOVED, MOVED.replace(",B,", ",C,"), "m2 in the finished periods from 2026-02-10 06:00"),
        (BEFORE, "m2,10.0.0.2,A,2026-02-01,\n", "m2 in the finished periods before 2026-02-01"),
        (BEFORE, "m2,10.0.0.9,A,,\n", ""),
        (BEFORE, RETIRED, "m2 in the finished periods from 2026-02-"),
        (BEFORE, MOVED, "m2 in the finished periods from 2026-02-10 06:00"),
        (BEFORE, ADDED, "m3 in the finished periods from 2026-02-"),
    ],
)
def test_a_plan_names_the_finished_periods_that_change(tmp_path, layout, old, new, warning):
    planned = plan(configured(tmp_path, old, layout).spec, configured(tmp_path, new, layout).spec)
    text = "\n".join(plan_lines(planned, Display(0)))
    assert "dated_rows" not in text
    if warning and (layout, warning[:2]) != ("hosts", "m3"):  # a stage's new device is not expected in the past
        assert f"the report energy changes for {warning}" in text and "only platform settings" not in text
    else:
        assert planned.changed and "finished periods" not in text.lower()


@pytest.mark.parametrize(
    ("measure", "is_named"),
    [
        ('{increase: kwh, key: "pump*"}', False),
        ('{increase: kwh, key: "m*"}', True),
        ("{mean: celsius}", False),
        ("{mean: KWH}", True),
        ("{mean: kwh + celsius}", True),
        ("{count: quality}", True),
    ],
)
def test_a_plan_names_only_the_reports_that_measure_a_retired_meter(tmp_path, measure, is_named):
    edit = "reports:", f"reports:\n  other: {{topic: readings, measures: {{x: {measure}}}}}"
    old, new = (configured(tmp_path, rows, "hosts", edit=edit).spec for rows in (BEFORE, RETIRED))
    warnings = " ".join(change.warning for change in plan(old, new).settings)
    assert "the report energy changes" in warnings and ("the report other changes" in warnings) == is_named


@pytest.mark.parametrize("setting", ["labels: hall=A", "labels: crew=1", 'keys: "m*"'])
def test_a_plan_reports_another_selection(tmp_path, setting):
    old = configured(tmp_path, "m2,10.0.0.2,B,,\n", "hosts").spec
    new = configured(tmp_path, "m2,10.0.0.2,B,,\n", "hosts", edit=("by: hall", f"by: hall, {setting}")).spec
    assert ["all finished periods" in change.warning for change in plan(old, new).settings] == [True]
