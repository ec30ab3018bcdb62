"""A measure sees all valid fields of a device, also if they arrive in separate readings."""

import random
from itertools import pairwise

import pytest

from support.reports import DAY, HOUR, MINUTE, cells_of, local, measure, objects, of_rows, report_of
from support.spans import sampled, source

START = local("2026-01-05")
TRUTHS = {
    measure("integral", "volts * amps"): lambda volts, amps: volts * amps,
    measure("time_in", "volts > 1 and amps > 1", name="both"): lambda volts, amps: volts > 1 and amps > 1,
    measure("integral", "greatest(volts, amps)", name="greater"): max,
    measure("integral", "volts", name="alone"): lambda volts, amps: volts,
}


def changes(chance, key):
    """Some readings have both fields, and some days have none."""
    rows, time_ms = [{"key": key, "time": START, "volts": 2.0, "amps": 2.0}], START
    while (time_ms := time_ms + chance.choices([47 * MINUTE, 3 * HOUR, 2 * DAY], [20, 10, 1])[0]) < START + 10 * DAY:
        names = chance.choice([["volts"], ["amps"], ["other"], ["volts", "amps"]])
        rows.append({"key": key, "time": time_ms} | {name: float(chance.randrange(4)) for name in names})
    return rows


def true_total(rows, function, cell):
    total, state = 0.0, {}
    for row, following in pairwise([*rows, {"time": cell["until"]}]):
        state |= row
        length_ms = min(following["time"], cell["until"]) - max(row["time"], cell["time"])
        total += function(state["volts"], state["amps"]) * max(0, length_ms) / HOUR
    return total


def test_each_cell_is_right_in_any_range(history):
    rows = {key: changes(random.Random(key), key) for key in "ab"}
    history.archive(*rows["a"], *rows["b"])
    report = report_of(*TRUTHS, per="2h")
    result = cells_of(history, report, START, START + 10 * DAY)
    assert len(result) == 240
    for cell in result:
        assert (cell["coverage"], cell["notes"]) == (1, "")
        for spec, function in TRUTHS.items():
            assert cell[spec.name] == pytest.approx(true_total(rows[cell["key"]], function, cell))
    for first in range(24, 240, 48):
        part = cells_of(history, report, result[first]["time"], result[first + 2]["until"])
        assert part == result[first : first + 4]


def test_a_late_reading_changes_the_cached_days_after_it(history):
    report, day = report_of(measure("mean", "volts * amps")), START + 5 * DAY
    history.archive({"key": "a", "time": START, "volts": 230.0}, {"key": "a", "time": day - HOUR, "amps": 2.0})
    assert cells_of(history, report, day, day + DAY)[0]["mean"] == 460
    history.archive({"key": "a", "time": START + DAY, "volts": 110.0})
    assert cells_of(history, report, day, day + DAY)[0]["mean"] == 220


def day_of(readings, spec, tmp_path, **options):
    """The value, coverage and notes, given the readings by hour."""
    rows = [{"key": "a", "time": START + hour * HOUR} | fields for hour, fields in readings.items()]
    (row,) = objects(of_rows(rows, report_of(spec), range(START, START + DAY), tmp_path, **options).cells)
    return row[spec.name], row["coverage"], row["notes"]


@pytest.mark.parametrize(
    ("spec", "value"),
    [
        (measure("integral", "a * b"), 6 * 6 + 12 * 6 + 20 * 12),
        (measure("increase", "a + b"), 4),
        (measure("integral", "a * coalesce(b, 1)"), 6 * 6 + 4 * 6 + 20 * 12),
        (measure("time_in", "a > 0 and b is null"), 6),
        (measure("time_in", "b > 0 and key = 'a' and hour(time) >= 0"), 24),
        (measure("sum", "a * b"), 26),
    ],
)
def test_fields_are_held_except_for_events_and_null_tests(tmp_path, spec, value):
    assert day_of({0: {"a": 2.0, "b": 3.0}, 6: {"a": 4.0}, 12: {"a": 4.0, "b": 5.0}}, spec, tmp_path) == (value, 1, "")


@pytest.mark.parametrize(
    ("readings", "expected"),
    [
        ({0: {"a": 2.0}, 6: {"b": 4.0}}, (8, 0.75, "")),
        ({0: {"a": 2.0}, 6: {"a": 4.0}}, (None, 0, "")),
        ({0: {"a": 2.0, "b": 3.0}, 6: {"a": 4.0, "quality": "bad"}, 12: {"b": 5.0}}, (6, 0.25, "")),
        ({0: {"a": 2.0, "b": 3.0}, 6: {"quality": "offline"}, 12: {"b": 5.0}, 18: {"a": 2.0}}, (8, 0.5, "")),
        ({-9: {"a": 2.0, "quality": "uncertain"}, 0: {"b": 3.0}}, (6, 1, "uncertain readings")),
    ],
    ids=["never together", "lacking", "invalid", "last will", "uncertain"],
)
def test_only_valid_values_are_held(tmp_path, readings, expected):
    assert day_of(readings, measure("mean", "a * b"), tmp_path) == expected


@pytest.mark.parametrize(("recovery", "coverage"), [("none", 0.5), ("values", 0.75)])
def test_an_outage_ends_a_held_value_unless_no_change_was_lost(tmp_path, recovery, coverage):
    sources = [source((START, START + 6 * HOUR), (START + 12 * HOUR, START + 2 * DAY, recovery))]
    readings = {0: {"a": 2.0, "b": 3.0}, 12: {"b": 3.0}, 18: {"a": 2.0}}
    assert day_of(readings, measure("mean", "a * b", follows_signal=True), tmp_path, sources=sources) == (
        6,
        coverage,
        "",
    )


@pytest.mark.parametrize(("first", "hours"), [(0, 9), (-6, 3)])
def test_a_held_value_ends_when_it_is_overdue(tmp_path, first, hours):
    sources = [source((START - DAY, START + 2 * DAY), timing=sampled(4 * 3600))]
    readings = {first: {"a": 2.0, "b": 3.0}} | {hour: {"b": 3.0} for hour in range(first + 4, 24, 4)}
    spec = measure("integral", "a * b", follows_signal=True)
    assert day_of(readings, spec, tmp_path, sources=sources) == (6 * hours, hours / 24, "")
