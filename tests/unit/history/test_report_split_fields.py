"""A measure whose fields arrive in separate readings is right, or says that it may not be."""

import random
from itertools import pairwise

import pytest

from support.reports import DAY, HOUR, MINUTE, MemoryCache, cells_of, local, measure, objects, of_rows, report_of

START, NOTE = local("2026-01-05"), "needs its fields in one reading"
TRUTHS = {
    measure("integral", "volts * amps"): lambda volts, amps: volts * amps,
    measure("time_in", "volts > 1 and amps > 1", name="both"): lambda volts, amps: volts > 1 and amps > 1,
    measure("integral", "greatest(volts, amps)", name="greater"): max,
}


def changes(chance):
    """Some readings have both fields, and some days have none."""
    rows, time_ms = [{"key": "a", "time": START, "volts": 2.0, "amps": 2.0}], START
    while (time_ms := time_ms + chance.choices([47 * MINUTE, 3 * HOUR, 2 * DAY], [20, 10, 1])[0]) < START + 10 * DAY:
        names = chance.choice([["volts"], ["amps"], ["other"], ["volts", "amps"], ["volts", "amps"]])
        rows.append({"key": "a", "time": time_ms} | {name: float(chance.randrange(4)) for name in names})
    return rows


def true_total(rows, function, cell):
    total, state = 0.0, {}
    for row, following in pairwise([*rows, {"time": cell["until"]}]):
        state |= row
        length_ms = min(following["time"], cell["until"]) - max(row["time"], cell["time"])
        total += function(state["volts"], state["amps"]) * max(0, length_ms) / HOUR
    return total


def test_a_cell_is_right_or_has_a_note_in_any_range(history):
    rows, cache = changes(random.Random(3)), MemoryCache()
    history.archive(*rows)
    report = report_of(*TRUTHS, per="2h")
    result = cells_of(history, report, START, START + 10 * DAY, cache=cache)
    assert len(result) == 120 and 20 < sum(NOTE in cell["notes"] for cell in result) < 100
    for cell in (cell for cell in result if NOTE not in cell["notes"]):
        assert cell["coverage"] == 1
        for spec, function in TRUTHS.items():
            assert cell[spec.name] == pytest.approx(true_total(rows, function, cell))
    for first in range(12, 120, 12):
        part = cells_of(history, report, result[first]["time"], result[first + 1]["until"], cache=cache)
        assert part == result[first : first + 2]


def day_of(readings, spec, tmp_path):
    rows = [{"key": "a", "time": START + hour * HOUR} | fields for hour, fields in readings.items()]
    return of_rows(rows, report_of(spec), range(START, START + DAY), tmp_path)


@pytest.mark.parametrize(
    ("spec", "value", "coverage", "notes"),
    [
        (measure("integral", "a * b"), 6 * 12 + 20 * 12, 0.75, NOTE),
        (measure("increase", "a + b"), 4, 0.75, NOTE),
        (measure("increase", "a + b", hold_s=86_400.0), 4, 0.5, ""),  # it loses nothing between its readings
        (measure("integral", "a * coalesce(b, 1)"), 6 * 6 + 4 * 6 + 20 * 12, 1, ""),
        (measure("time_in", "a > 0 and b is null"), 6, 1, ""),
        (measure("time_in", "b > 0 and key = 'a' and hour(time) >= 0"), 24, 1, ""),
        (measure("sum", "a * b"), 26, 1, ""),
    ],
)
def test_only_the_time_that_was_evaluated_is_covered(tmp_path, spec, value, coverage, notes):
    result = day_of({0: {"a": 2.0, "b": 3.0}, 6: {"a": 4.0}, 12: {"a": 4.0, "b": 5.0}}, spec, tmp_path)
    assert [(row[spec.name], row["coverage"], row["notes"]) for row in objects(result.cells)] == [
        (value, coverage, notes)
    ]
    assert any("send the fields together" in text for text in result.warnings) == bool(notes)
    assert bool(result.cells.guesses) == bool(notes)


def test_fields_that_never_arrive_together(tmp_path):
    (row,) = objects(day_of({0: {"a": 2.0}, 6: {"b": 4.0}}, measure("mean", "a * b"), tmp_path).cells)
    assert (row["mean"], row["coverage"], row["notes"]) == (None, 0, NOTE)


def test_a_failed_field_is_missing_data(tmp_path):
    readings = {0: {"a": 2.0, "b": 3.0}, 6: {"a": 4.0, "quality": "bad"}}
    (row,) = objects(day_of(readings, measure("mean", "a * b"), tmp_path).cells)
    assert (row["mean"], row["coverage"], row["notes"]) == (6, 0.25, "")
