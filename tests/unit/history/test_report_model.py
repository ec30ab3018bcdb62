"""Every cell equals a naive reference, whatever the order of times, the files, the cache and the requested range."""

import random
import re
from collections import Counter
from itertools import product

import pytest
from msgspec.structs import replace

from headworks.history.files import day_files, external_sort
from headworks.history.reports import readings
from headworks.model.history.reports import MEASURE_KINDS
from support.reports import (
    DAY,
    FOREVER,
    HOUR,
    MINUTE,
    cells_of,
    local,
    measure,
    readings_by_key,
    reference_cells,
    report_of,
)
from support.sizes import slow_except
from support.trends import summary_files

ADDITIVE = ("increase", "integral", "time_in", "starts", "sum", "count")
COUNTERS = [{}, {"resets": True}, {"max_rate": 1.0}, {"rollover": 20_000.0}, {"resets": True, "max_rate": 1.0}]


def random_rows(chance, start_ms):
    """Three devices with outages, failed polls, repeated times, and counters that misbehave."""
    rows = []
    for key in "abc":
        time_ms, total, step = start_ms + chance.randrange(6) * DAY, 5000.0, chance.choice([1, 0.25])
        end_ms = time_ms + chance.choice([3, 24, 24]) * DAY
        while time_ms < end_ms:
            time_ms += chance.choices([0, 7 * MINUTE + 1, HOUR, 5 * HOUR, 9 * DAY], [1, 20, 40, 15, 0.4])[0]
            time_ms -= time_ms % HOUR * (chance.random() < 0.2)
            total = chance.choices([total + step * chance.randrange(90), 0, total - 5, total + 9000], [90, 1, 1, 1])[0]
            total %= 20_000
            shown = chance.choices([total, 0, total * 20, total + 40, total // 2], [70, 1, 1, 1, 1])[0]
            good = {"n": float(shown), "v": chance.choice([0.0, 0.0, 2.5, -1.0, 7.0])}
            rows.append({"key": key, "time": time_ms} | chance.choices([good, {"quality": "bad"}, {}], [20, 1, 1])[0])
    return rows


@pytest.mark.parametrize("seed", slow_except(range(24), 9))
def test_cells_equal_the_reference(history, monkeypatch, seed):
    chance = random.Random(seed)
    first_ms = local(chance.choice(["2026-03-15", "2026-10-12"]))
    rows = random_rows(chance, first_ms)
    hold_s = chance.choice([FOREVER, 3600.0, 7200.5, 3 * 86_400.0])
    measures = [measure(kind, "v", hold_s) for kind in MEASURE_KINDS if kind != "increase"]
    measures.append(measure("increase", "n", hold_s, **chance.choice(COUNTERS)))
    report = report_of(*measures, per=chance.choice(["shift", "day", "2h"]))
    gap_ms = first_ms + chance.randrange(20 * DAY)
    options = {"gaps": [range(gap_ms, gap_ms + 9 * HOUR)]}
    files = [chance.sample(rows[third::3], len(rows[third::3])) for third in range(3)]
    rows = [row for file in files for row in file]
    for file in files:
        history.archive(*file)

    def cells(spec=report, start_ms=first_ms, end_ms=first_ms + 45 * DAY):
        return cells_of(history, spec, start_ms, end_ms, **options)

    whole = cells()
    assert_equal_to_reference(whole, rows, measures, options["gaps"])
    history.maintain()
    assert cells() == whole
    assert cells() == whole and summary_files(history)
    for _ in range(3):
        start_ms = first_ms + chance.randrange(30 * DAY)
        part = cells(report, start_ms, start_ms + 1)
        assert part == [row for row in whole if row["time"] <= start_ms < row["until"]]
    assert_additive(whole, cells(replace(report, per="total", by=()), whole[0]["time"], whole[-1]["until"]))
    if seed % 4 == 0:  # a day in many parts
        for module, name in ((readings, "CHUNK_BYTES"), (external_sort, "RUN_BYTES")):
            monkeypatch.setattr(module, name, 300)
        monkeypatch.setattr(day_files, "GROUP_ROWS", 16)
        history.archive({"key": "other", "time": first_ms + 12 * DAY}, {"key": "other", "time": first_ms + 99 * DAY})
        history.maintain()
        assert cells() == whole


def assert_equal_to_reference(cells, rows, measures, gaps):
    for spec, key in product(measures, sorted({cell["key"] for cell in cells})):
        of_key = [cell for cell in cells if cell["key"] == key]
        periods = [range(cell["time"], cell["until"]) for cell in of_key]
        expected = reference_cells(spec, readings_by_key(rows, spec)[key], periods, gaps)
        for cell, period, (value, covered_ms, guesses) in zip(of_key, periods, expected, strict=True):
            assert cell[spec.name] == pytest.approx(value, abs=1e-6), (spec, cell)
            assert (cell[f"{spec.name}_coverage"] or 0) == covered_ms * 10_000 // len(period) / 10_000, (spec, cell)
            if spec.kind == "increase":
                assert set(re.findall("reset|jump|glitch", cell["notes"])) == guesses
    latest = {cell["key"]: cell["until"] for cell in cells}
    assert latest == dict.fromkeys("abc", cells[-1]["until"])  # a dead device stays in the report


def assert_additive(cells, totals):
    sums = Counter()
    for cell in cells:
        sums.update({name: cell[name] or 0 for name in ADDITIVE})
    (total,) = totals
    assert {name: total[name] for name in ADDITIVE} == pytest.approx(dict(sums))
