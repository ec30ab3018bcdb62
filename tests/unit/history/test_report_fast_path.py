"""The fast path for ordinary readings gives the same rows as the general one."""

import random
from collections import Counter, defaultdict
from datetime import date

import pytest

from headworks.history.reports import ledger
from headworks.history.reports.counter_series import CounterSeries
from headworks.history.reports.series import Series
from headworks.model.history.reports import MEASURE_KINDS, PriceSpec, ShiftSpec
from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import ON_CHANGE, Timing
from support.reports import DAY, FOREVER, HOUR, MINUTE, local, measure, objects, of_rows, report_of
from support.sizes import seeds, size

COUNTERS = [
    {},
    {},
    {"resets": True},
    {"max_rate": 0.02},
    {"rollover": 20_000.0},
    {"peak_s": 7200.0},
    {"peak_s": 3600.0},
]
BANDS = (ShiftSpec("day", 425), ShiftSpec("night", 1320))
PRICES = (PriceSpec(date(2026, 3, 24), "day", 3.0), PriceSpec(date(2026, 3, 24), "night", 0.5))
DAYS = 16


def mostly_ordinary_rows(chance, start_ms, interval_ms):
    """Meters whose pace changes, with a rare fault of each kind. Some leaps are just above the limit for a note."""
    rows = []
    for key in "abc":
        time_ms, total, unit = start_ms + chance.choice([0, 0, 12_345]), 5000.0, chance.choice([1, 0.25, 0.125])
        crew, pace, rarity = "x", 9, chance.choice([150, 1000])
        while time_ms < start_ms + DAYS * DAY:
            time_ms += chance.choices([interval_ms, 0, 2 * interval_ms, 7 * HOUR, 2 * DAY], [rarity, 1, 3, 1, 0.1])[0]
            pace = chance.choices([pace, 0, 3, 9, 40], [rarity, 1, 1, 1, 1])[0]
            steps = [unit * chance.randint(0, pace), -total, -5, unit * chance.randint(30, 500), 9000]
            total = (total + chance.choices(steps, [rarity, 0.3, 0.3, 2, 0.3])[0]) % 20_000
            shown = chance.choices([total, 0, total * 20, total + unit * 8], [rarity, 0.5, 0.5, 1])[0]
            crew = chance.choices([crew, "x", "y"], [rarity, 1, 1])[0]
            good = {"n": float(shown), "v": chance.choice([0.0, 0.0, 2.5, -1.0, 7.0]), "crew": crew}
            others = [{"quality": "bad"}, good | {"quality": "uncertain"}, {"crew": crew}]
            rows.append({"key": key, "time": time_ms} | chance.choices([good, *others], [rarity, 1, 1, 1])[0])
    return rows


def source_with_outages(chance, start_ms, interval_ms):
    stops_ms = sorted(start_ms + chance.randrange(DAYS * DAY) for _ in range(4))
    spans = [
        Span(from_ms + chance.randrange(2 * HOUR), until_ms, chance.choice(["none", "values"]))
        for from_ms, until_ms in zip([start_ms - DAY, *stops_ms], [*stops_ms, start_ms + DAYS * DAY], strict=True)
    ]
    timings = chance.sample([ON_CHANGE, Timing("sampled", interval_ms / 1000, interval_ms / 450)], 2)
    enrolments = [Enrolment(at, timing, [*"abc"]) for at, timing in zip([0, stops_ms[2] + HOUR], timings, strict=True)]
    spans = [span for span in spans if span.start_ms < span.end_ms]
    return CollectingSource("s", {"readings": "copied"}, spans, enrolments)


def random_report(chance, interval_ms):
    hold = chance.choice([{"follows_signal": True}] * 2 + [{"hold_s": FOREVER}, {"hold_s": interval_ms / 400}])
    measures = [measure(kind, "v", **hold) for kind in chance.sample(MEASURE_KINDS[1:], 3)]
    totals = {"interval_s": interval_ms / 1000, "stamped": chance.choice(["start", "end"])}
    return report_of(
        *measures,
        measure("sum", "v", name="totals", **totals),
        measure("increase", "n", **hold, **chance.choice(COUNTERS)),
        measure("increase", "n", name="cost", prices=PRICES, **hold),
        per=chance.choice(["shift", "day", "2h", "hour"]),
        by=chance.choice([("key",), ("key", "band"), ("crew",)]),
        bands=BANDS,
    )


@pytest.mark.parametrize("seed", seeds(size("FAST_PATH_SEEDS", 24, gate=3)))
def test_the_fast_path_changes_nothing(tmp_path, monkeypatch, seed):
    chance, start_ms = random.Random(seed), local("2026-03-20")
    interval_ms = chance.choice([30 * MINUTE, HOUR, 47 * MINUTE, 3 * HOUR])
    rows, report = mostly_ordinary_rows(chance, start_ms, interval_ms), random_report(chance, interval_ms)
    gap_ms = start_ms + chance.randrange(DAYS * DAY)
    span = range(start_ms + chance.choice([0, 3 * DAY]), start_ms + DAYS * DAY)
    options = {"gaps": [range(gap_ms, gap_ms + 5 * HOUR)], "now_ms": span.stop - chance.randrange(DAY)}
    options["sources"] = [source_with_outages(chance, start_ms, interval_ms)]
    monkeypatch.setattr(ledger, "WAITING_RUNS_MAX", chance.choice([500, 100_000]))
    add_any, finish, general, paces = Series._add_any, CounterSeries.finish, Counter(), defaultdict(set)

    def cells(path):
        def finish_with_pace(series):
            finish(series)
            _, latest = max(series._counters._counters.items(), default=(0, None))
            paces[path].add((series._measure, series._membership.key, latest and latest.pace.usual(span.stop)))

        monkeypatch.setattr(CounterSeries, "finish", finish_with_pace)
        monkeypatch.setattr(Series, "_add_any", lambda self, run: (general.update([path]), add_any(self, run)))
        return objects(of_rows(rows, report, span, tmp_path, **options).cells)

    fast = cells("fast")
    monkeypatch.setattr(Series, "_stretch", lambda _: None)
    for row, expected in zip(fast, cells("general"), strict=True):
        assert row == expected or row == pytest.approx(expected, abs=1e-6)  # keys are added in another order
    assert paces["fast"] == paces["general"]
    assert general["fast"] < general["general"]
