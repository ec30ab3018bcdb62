"""A trend and a report of the same archive have the same totals, and agree on which values are uncertain."""

import json
import random
from datetime import UTC

import pytest

from headworks.historian.reports.running import finished
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.reports.computing import compute
from headworks.history.reports.periods import Calendar
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.tallies import History
from headworks.history.series.points import DEFAULT_RULES, Signal, Wanted
from headworks.history.series.record_points import record_points
from headworks.history.series.summaries import COARSE_MS, FINE_MS
from headworks.model.history.reports import ReportSpec
from headworks.model.signals.validity import ON_CHANGE
from headworks.records.doubtful_readings import poll_headers, rated_at_most
from headworks.signals.labels import TopicLabels
from headworks.streams.log.record_batch import Record
from support.history import at
from support.reports import HOUR, MINUTE, measure, objects
from support.sizes import seeds, size
from support.spans import sampled, source
from support.trends import trend

DAYS = 4
WIDTHS_MS = (MINUTE, FINE_MS, COARSE_MS)
ODD_FIELDS = [{"v": 999.0, "quality": "Bad"}, {"v": None}, {"v": "unavailable"}, {"v": 7.0, "quality": 64}, {"w": 1}]
MEASURES = (
    *(measure(kind, follows_signal=True) for kind in ("min", "max", "mean")),
    measure("integral", follows_signal=True, time_unit_s=1.0),
    measure("time_in", "v < 1000", follows_signal=True, time_unit_s=1.0),
)


def random_readings(chance, key):
    time_ms = at(0)
    while time_ms < at(DAYS):
        fields = chance.choice(ODD_FIELDS) if chance.random() < 0.06 else {"v": chance.randrange(-999, 999) / 10}
        yield {"key": key, "time": time_ms, **fields}
        step_ms = 10 * MINUTE if key == "polled" else 1 + chance.randrange(HOUR)
        time_ms += 3 * HOUR if chance.random() < 0.03 else step_ms


def sources_with_outages(chance):
    edges_ms = sorted(chance.randrange(at(0), at(DAYS)) for _ in range(6))
    spans = list(zip([at(0), *edges_ms[1::2]], [*edges_ms[::2], at(DAYS)], strict=True))
    polled = source(*spans, keys=["polled"], timing=sampled(600), name="main/poll")
    return [polled, source(*spans, keys=["changes"], timing=ON_CHANGE)]


def report_cells(history, period, sources):
    stored = History(StoredDays(history.snapshot(), [], ANY_TIME), [], TopicLabels(), sources=sources)
    report = ReportSpec("r", "r", history.topic, MEASURES)
    steps = compute(report, Calendar(UTC), [period.start, period.stop], stored, now_ms=at(20), scratch=history.path)
    return {cell["key"]: cell for cell in objects(finished(steps).cells)}


@pytest.mark.parametrize("seed", seeds(size("TREND_SEEDS", 8, gate=2)))
def test_totals_agree_before_and_after_late_readings(history, seed):
    chance = random.Random(seed)
    signals, sources = [Signal("polled", "v"), Signal("changes", "v")], sources_with_outages(chance)
    for item in sources:
        item.topics = {history.topic: "copied"}
    rows = sorted((row for key, *_ in signals for row in random_readings(chance, key)), key=lambda row: row["time"])
    late = [rows.pop(chance.randrange(len(rows))) for _ in range(40)]
    period = range(at(0) + chance.randrange(2000) * MINUTE, at(DAYS) - chance.randrange(2000) * MINUTE)
    for batch in (rows, late):
        history.archive(*batch)
        history.maintain()
        cells = report_cells(history, period, sources)
        for width_ms in WIDTHS_MS:
            for signal, series in trend(history, signals, period, width_ms, sources=sources).items():
                stats, cell = series["stats"], cells[signal.key]
                valid_s = stats["coverage"] * len(period) / 1000
                totals = [stats["min"], stats["max"], stats["mean"], stats["mean"] * valid_s, valid_s]
                assert totals == pytest.approx([cell[item.name] for item in MEASURES])
                assert bool(stats["uncertain"]) == ("uncertain" in str(cell))


@pytest.mark.parametrize("word", [False, True], ids=["numbers", "with a text"])
def test_uncertain_values_are_marked_in_the_topic_the_archive_and_its_summaries(history, word):
    signal, period = Signal("a", "v"), range(at(1), at(2))
    qualities = {0.5: 64, 1.1: "good", 1.2: "Uncertain", 1.3: 64, 1.4: "good"}
    rows = [{"key": "a", "time": at(day), "v": day, "quality": quality} for day, quality in qualities.items()]
    rows += [{"key": "a", "time": at(1.9), "v": "E-17"}] * word
    sources = [source((at(0), at(3)), keys=["a"], timing=ON_CHANGE)]

    def check():
        for width_ms in WIDTHS_MS:
            series = trend(history, [signal], period, width_ms, sources=sources)[signal]
            assert series["stats"]["uncertain"] == 3
            times = [(round(1000 * start), round(1000 * end)) for start, end in series["uncertain"]]
            is_joined = at(1) // width_ms == at(1.2) // width_ms
            assert times == ([(at(1), at(1.4))] if is_joined else [(at(1), at(1.1)), (at(1.2), at(1.4))])

    history.send(*rows)
    check()
    history.stage.flush()
    history.maintain()
    check()
    check()


def test_headers_mark_one_field_or_a_whole_record():
    def record(time_ms, headers=(), **fields):
        return Record(b"a", json.dumps({"v": 1, "w": 2, **fields}).encode(), headers, time_ms)

    marker = record(2, poll_headers("uncertain", (), ["v"]), quality="uncertain")
    records = [record(1), marker, rated_at_most("uncertain", record(3))]
    points = record_points(records, Wanted(("v", "w")), DEFAULT_RULES)
    assert [list(points[Signal("a", field)].uncertain) for field in "vw"] == [[0, 1, 1], [0, 0, 1]]
