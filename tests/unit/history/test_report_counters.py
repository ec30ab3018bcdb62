"""The increase of a counter is right or has a note, whatever is declared. `counter_delta` has the same cases."""

import random
from itertools import accumulate

import pytest

from headworks.history.reports.counters import Counter
from headworks.history.reports.summaries import Summaries
from headworks.model.signals.counters import CounterLimits, Reading, advance, advance_resetting
from support.reports import DAY, EPOCH, HOUR, MINUTE, cells_of, local, measure, objects, of_rows, report_of
from support.sizes import slow_except

START, QUARTER = local("2026-01-05"), 15 * MINUTE
RESETS, ROLLOVER = {"resets": True}, {"rollover": 1_000_000.0}
# Hourly readings, the declaration, the sum of `counter_delta`, and the report's increase and notes.
CASES = [
    ([0, 0, 0, 0, 2, 5, 8], {}, 8, 8, ""),
    ([5000, 5002, 5001, 5003], {}, 3, 3, "glitch"),
    ([5000, 0, 0, 5001], {}, 1, 1, "glitch"),
    ([5000, 3, 5], {}, 5, 5, "reset"),
    ([65530, 4], {"rollover": 65536}, 10, 10, ""),
    ([5000, 99999, 5001], {"max_rate": 1}, 1, 1, "glitch"),
    ([5000, 80000, 80002], {"max_rate": 1}, 2, 2, "jump"),
    ([0, 500, 0, 0, 500], RESETS, 1000, 1000, ""),
    ([5000, 5001, 0, 1, 5004], RESETS, 4, 4, "glitch"),
    ([5000, 5001, 5002, 5502, 6002, 6003], {}, 1003, 1003, ""),  # a machine runs for two hours
    # The manual lists these differences.
    ([50000, 50005, 80000, 80005], {}, 10, 30005, "jump"),
    ([100, 110, 120, 20, 30, 40], {}, 60, 40, "jump"),
    ([5000, 5010, 5020, 50300, 50400, 50500], {}, 220, 45500, "jump"),
    ([5000, 5010, 0, 1, 2, 5020, 5030], {}, 5040, 30, "glitch"),
    ([50000, 50005, 65535, 50015], RESETS, 65550, 15, "glitch"),
]


@pytest.mark.parametrize(("values", "settings", "streamed", "reported", "note"), CASES)
def test_both_classifications(values, settings, streamed, reported, note):
    readings = [Reading(number * HOUR, value) for number, value in enumerate(values)]
    state, before_reset, total = None, None, 0
    for reading in readings:
        if settings.get("resets"):
            step = advance_resetting(state, before_reset, reading, None)
        else:
            step = advance(state, reading, CounterLimits(**settings))
        state, before_reset, total = step.state, step.before_reset, total + (step.increase or 0)
    steps = []
    counter = Counter(measure("increase", **settings), steps.append)
    for reading in readings:
        counter.add(reading, None)
    counter.finish()
    assert (total, sum(step.increase for step in steps)) == (streamed, reported)
    assert "".join({step.guess for step in steps}) == note


@pytest.mark.parametrize(("hold_s", "noted"), [(0.0, [False, True]), (2 * 86_400.0, [True, True])])
def test_a_glitch_counts_once_and_marks_only_the_periods_that_it_can_affect(tmp_path, hold_s, noted):
    values = {0: 12_160.0, 23: 12_162.0, 25: 12_000.0, 26: 12_200.0}
    rows = [{"key": "a", "time": START + hour * HOUR, "v": value} for hour, value in values.items()]
    result = of_rows(rows, report_of(measure("increase", hold_s=hold_s)), range(START, START + 2 * DAY), tmp_path)
    assert ["glitch" in row["notes"] for row in objects(result.cells)] == noted
    (total,) = objects(result.totals)
    assert total["increase"] == 40 and "glitch at" in total["notes"]


@pytest.mark.parametrize("settings", [{}, RESETS])
def test_a_glitch_across_the_boundary_of_an_epoch_counts_once(tmp_path, settings):
    boundary = START - START % EPOCH + 2 * EPOCH
    values = {hour: 0.0 if -30 < hour < 30 else 50_000.0 + 5 * hour for hour in range(-500, 100)}
    rows = [{"key": "a", "time": boundary + hour * HOUR, "v": value} for hour, value in values.items()]
    report = report_of(measure("increase", hold_s=7200, **settings))
    whole = of_rows(rows, report, range(boundary - 3 * DAY, boundary + 3 * DAY), tmp_path)
    (total,) = objects(whole.totals)
    assert total["increase"] == 7 * 24 * 5 and total["notes"].startswith("glitch at")
    for cell in objects(whole.cells):
        assert objects(of_rows(rows, report, range(cell["time"], cell["until"]), tmp_path).cells) == [cell]


def load(history, **series):
    rows = ((key, number, value) for key, values in series.items() for number, value in enumerate(values))
    history.load(*({"key": key, "time": START + at * QUARTER, "v": float(value)} for key, at, value in rows))


def days(history, settings, first, count):
    report = report_of(measure("increase", hold_s=2700, **settings))
    cells = cells_of(history, report, START + first * DAY, START + (first + count) * DAY)
    return [(cell["key"], cell["increase"], cell["notes"].partition(" ")[0]) for cell in cells]


@pytest.mark.parametrize("day", [0, 3])
def test_a_declaration_does_not_turn_off_the_checks(history, day):
    def meter(level, fault):
        return [fault(number - at, level + 5 * (number - at)) for number in range(96 * (day + 2) + 1)]

    at = 96 * day + 48
    load(
        history,
        dropout=meter(950_000, lambda number, value: value if number else 0),
        midnight=meter(50_000, lambda number, value: 65535 if 47 <= number <= 49 else value),
        new_at_0=meter(950_000, lambda number, value: value if number <= 0 else 5 * number),
        new_at_450k=meter(50_000, lambda number, value: value if number <= 0 else value + 400_000),
        new_at_80k=meter(50_000, lambda number, value: value if number <= 0 else value + 30_000),
        spike=meter(50_000, lambda number, value: value if number else 65535),
    )
    for settings in ({}, ROLLOVER, RESETS):
        assert days(history, settings, day, 1) == [
            ("dropout", 480, "glitch"),
            ("midnight", 470 if settings == RESETS else 480, "glitch"),  # the step is not divided
            ("new_at_0", 480, "" if settings == RESETS else "reset"),
            ("new_at_80k", 30_480, "jump"),
            ("new_at_450k", 400_480, "jump"),
            ("spike", 480, "glitch"),
        ], settings


def test_a_regular_counter_is_not_read_again(history, monkeypatch):
    monkeypatch.setattr(Summaries, "readings_of", lambda *_: pytest.fail("read again"))
    chance = random.Random(1)
    load(history, a=list(accumulate((chance.randrange(20) for _ in range(96 * 5)), initial=1000)))
    assert {note for _, _, note in days(history, {}, 0, 5)} == {""}


@pytest.mark.parametrize("seed", slow_except(range(30), 3))
def test_a_cell_without_a_note_has_the_true_consumption(history, seed):
    chance = random.Random(seed)
    settings = chance.choice([{}, ROLLOVER, RESETS, ROLLOVER | {"max_rate": 100.0}])
    series, used = {}, {}
    for key in "abcd":
        used[key] = [chance.randrange(3, 9) for _ in range(96 * 8)]
        total, values = chance.choice([50_000, 950_000, 998_000]), []
        faults = {96 * day + chance.randrange(90): chance.randrange(5) for day in (chance.randrange(3), 4, 6)}
        stuck = []
        for number, step in enumerate([0, *used[key]]):
            fault = faults.get(number) if number > 1 else None
            total = {0: 0, 1: total + chance.randrange(2000, 40_000)}.get(fault, total) + step
            total %= settings.get("rollover", 2**32)
            if fault in (2, 3, 4):
                stuck = [{2: 0, 3: 65535, 4: total // 2}[fault]] * chance.randint(1, 3)
            values.append(stuck.pop() if stuck else total)
        series[key] = values
    load(history, **series)
    report = report_of(measure("increase", hold_s=2700, **settings), per="2h")
    cells = cells_of(history, report, START, START + 8 * DAY)
    plain = [cell for cell in cells if not cell["notes"]]
    for cell in plain:
        first = (cell["time"] - START) // QUARTER
        is_interpolated = 65535 in series[cell["key"]][first : first + 9 : 8]  # a spike on the boundary is ignored
        truth = pytest.approx(sum(used[cell["key"]][first : first + 8]), abs=3 * is_interpolated)
        assert (cell["increase"], cell["coverage"]) == (truth, 1), cell
    assert len(plain) > 0.7 * len(cells)
    day = range(START + 6 * DAY, START + 7 * DAY)
    assert cells_of(history, report, day.start, day.stop) == [cell for cell in cells if cell["time"] in day]


@pytest.mark.parametrize(
    ("at_noon", "settings", "increase"),
    [
        ([5400.0, 5020.0], {}, 30),  # a correction
        ([5019.0, 5020.0, 5019.0, 5020.0], {}, 30),  # a redelivery
        ([5020.0, None], {}, 30),  # a record of other fields
        ([5010.0, 2.0], RESETS, 22),
    ],
)
def test_of_readings_with_equal_times_the_last_counts(tmp_path, at_noon, settings, increase):
    last = next(value for value in reversed(at_noon) if value is not None)
    readings = [(10, 5000.0), (11, 5010.0), *((12, value) for value in at_noon), (13, last + 10)]
    rows = [{"key": "a", "time": START + hour * HOUR, "v": value} for hour, value in readings]
    result = of_rows(rows, report_of(measure("increase", **settings)), range(START, START + DAY), tmp_path)
    (cell,) = objects(result.cells)
    assert cell["increase"] == increase
    assert not any(guess in (cell["notes"] or "") for guess in ("glitch", "jump", "reset"))
