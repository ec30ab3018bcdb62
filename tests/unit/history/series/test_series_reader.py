"""Trends and segments agree with reports, from an archive, its summaries and its topic alike."""

import random
import shutil
from datetime import UTC

import pytest

from headworks.foundation.redact import Redactor
from headworks.historian.charts import recent
from headworks.historian.charts.archive_scan import ArchiveScanner
from headworks.historian.charts.cache import ExtractCache
from headworks.historian.charts.downsampling import Downsampler
from headworks.historian.charts.recent import Search
from headworks.historian.charts.request import ChartRequest, Selection
from headworks.historian.charts.topic_scan import TopicScanner
from headworks.historian.charts.tracing import traced_matches
from headworks.historian.charts.trends import as_records
from headworks.historian.reports.running import finished
from headworks.history.files.file_names import day_of
from headworks.history.files.loaded_timings import load_sources
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.reports.computing import compute
from headworks.history.reports.periods import Calendar
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.tallies import History
from headworks.history.series import spool
from headworks.history.series.points import PointsCache, Rules, Signal, Wanted
from headworks.history.series.summaries import COARSE_MS, FINE_MS
from headworks.history.series.upkeep import keep_up
from headworks.history.topic_chunks import chunks_in
from headworks.model.history.reports import ReportSpec
from headworks.model.signals.spans import Enrolment
from headworks.model.signals.validity import ON_CHANGE
from headworks.signals.labels import TopicLabels
from support.history import at, row
from support.reports import DAY, HOUR, MINUTE, measure, objects
from support.spans import sampled, source
from support.trends import opened, segments, summary_files, trend

V = Signal("a", "v")
KEYS = ("polled", "changes", "unknown")
STATISTICS = ("min", "max", "mean")


def random_rows(chance, first_day, days):
    """Each key has dropouts, bad readings of each kind, and repeated timestamps."""
    rows = []
    for key in KEYS:
        time_ms = at(first_day)
        while time_ms < at(first_day + days):
            odd = [{"v": 99.0, "quality": "Bad"}, {"v": None}, {"v": "unavailable"}, {"quality": "bad"}, {"w": 1}]
            fields = chance.choice(odd) if chance.random() < 0.03 else {"v": chance.randrange(-999, 999) / 10}
            rows.append({"key": key, "time": time_ms, **fields})
            step_ms = 10 * MINUTE + chance.randrange(50) if key == "polled" else chance.randrange(HOUR)
            time_ms += chance.choice([0, 21 * MINUTE, 5 * HOUR]) if chance.random() < 0.04 else step_ms
    return sorted(rows, key=lambda item: item["time"])


def random_sources(chance):
    edges_ms = sorted(chance.randrange(at(0), at(6)) for _ in range(10))
    bounds = zip([at(0), *edges_ms[1::2]], [*edges_ms[::2], at(7)], strict=True)
    spans = [(*span, chance.choice(["none", "values"])) for span in bounds]
    polled = source(*spans, keys=["polled"], timing=sampled(600), name="main/poll", marks_nulls=chance.random() < 0.5)
    return [polled, source(*spans, keys=["changes"], timing=ON_CHANGE)]


def reported(history, period, sources):
    """The cells of a report whose only period is this one."""
    measures = tuple(measure(kind, follows_signal=True) for kind in STATISTICS)
    snapshot, report = history.snapshot(), ReportSpec("r", "r", history.topic, measures)
    sources = [*sources, *load_sources(snapshot.journal.timings, history.topic)]
    gaps = [range(gap.start_ms, gap.end_ms) for gap in snapshot.gaps(ANY_TIME)]
    stored = History(StoredDays(snapshot, [], ANY_TIME), gaps, TopicLabels(), sources=sources)
    steps = compute(report, Calendar(UTC), [period.start, period.stop], stored, now_ms=at(20), scratch=history.path)
    return {cell["key"]: cell for cell in objects(finished(steps).cells)}


def assert_agrees(series, cell):
    assert [series["stats"][name] for name in STATISTICS] == pytest.approx([cell[name] for name in STATISTICS])
    assert series["stats"]["coverage"] == pytest.approx(cell["coverage"], abs=2e-4)
    times = [point[0] for point in series["points"]]
    assert times == sorted(set(times))


@pytest.mark.parametrize("seed", range(3))
def test_statistics_equal_those_of_a_report_whatever_is_stored(history, monkeypatch, seed):
    monkeypatch.setattr(spool, "MEMORY_BYTES_MAX", 5000)
    chance, signals = random.Random(seed), [Signal(key, "v") for key in KEYS]
    sources, rows = random_sources(chance), random_rows(chance, 0, 6)
    late = [rows.pop(chance.randrange(len(rows) // 2)) for _ in range(5)]
    period = range(at(0) + chance.randrange(3 * DAY // MINUTE) * MINUTE, at(4) + chance.randrange(3000) * MINUTE)

    def results(**options):
        widths_ms = (MINUTE, FINE_MS, 2 * COARSE_MS)
        return [trend(history, signals, period, width_ms, sources=sources, **options) for width_ms in widths_ms]

    history.archive(*rows[:900])
    history.maintain()
    history.send(*rows[900:], *late)
    unarchived = [*results(), *results(has_archive=False)]
    history.stage.flush()
    archived, cells = results(), reported(history, period, sources)
    for signal in signals:
        for found in (*unarchived, *archived):
            assert_agrees(found[signal], cells[signal.key])
        stats = archived[0][signal]["stats"]
        valid = segments(history, signal, period, sources=sources)
        held_ms = sum(item.end_ms - item.start_ms for item in valid)
        mean = sum(item.value * (item.end_ms - item.start_ms) for item in valid) / held_ms
        values = [item.value for item in valid]
        assert [min(values), max(values), mean, held_ms / len(period)] == pytest.approx(
            [stats[name] for name in (*STATISTICS, "coverage")]
        )

    history.maintain()
    keep_up(history.storage, history.storage.list_files())
    results()
    history.load(*(row(key, 3.5001, v=5000.0) for key in KEYS))
    summarised = results()
    assert {series["stats"]["max"] for found in summarised for series in found.values()} == {5000}
    assert results() == summarised
    for path in summary_files(history):
        data = bytearray(path.read_bytes())
        data[chance.randrange(len(data))] ^= 1 << chance.randrange(8)
        path.write_bytes(data[: chance.choice([0, 20, None])])
    assert results() == summarised
    shutil.rmtree(summary_files(history)[0].parent.parent)
    assert results() == summarised

    history.cluster.delete_records({(history.topic, 0): history.count})
    for path in history.path.glob(f"s+{day_of(at(3))}-*"):
        path.unlink()
    cells = reported(history, period, sources)
    for found in results():
        for signal, series in found.items():
            assert_agrees(series, cells[signal.key])
            assert "lost" in [reason for *_, reason in series["gaps"]]


@pytest.mark.parametrize("has_archive", [False, True])
def test_a_conveyor_that_ran_all_day_has_a_band(history, has_archive):
    history.archive(row("a", 0.1, v=False), row("a", 1.1, v=True), row("b", 1.2, w=1), row("a", 9, v=False))
    sources = [source((at(0), at(5.5)), (at(5.75), at(20), "values"), keys=["a", "b"])]
    search, period = Search(Wanted(("v",)), pattern="*"), range(at(5), at(6))
    series = trend(history, search, period, MINUTE, sources=sources, has_archive=has_archive)[V]
    start, stop, resumed, end = (at(day) / 1000 for day in (5, 5.5, 5.75, 6))
    assert (series["draw"], series["bands"]) == ("bands", [(start, stop, True, 1), (resumed, end, True, 1)])
    assert (series["gaps"], series["start"]) == ([(stop, resumed, "uncollected")], (at(1.1) / 1000, 1))
    states = [(True, 0.75 * 86_400)]
    assert series["stats"] == {"min": 1, "max": 1, "mean": 1, "coverage": 0.75, "uncertain": 0, "states": states}


def test_each_gap_has_its_reason(history):
    values = {1: 1, 2: 2, 3: "OVER", 4: 4, 10: 10}
    history.send(*({"key": "a", "time": at(1) + hour * HOUR, "v": value} for hour, value in values.items()))
    sources = [source((at(0), at(1) + 8 * HOUR), (at(1) + 9 * HOUR, at(20)), timing=sampled(3600))]
    series = trend(history, [V], range(at(1), at(1.5)), MINUTE, sources=sources)[V]

    def hours(time_s):
        return (time_s * 1000 - at(1)) / HOUR

    assert [(hours(start), hours(end), reason) for start, end, reason in series["gaps"]] == [
        (0, 1, "none"), (3, 4, "invalid"), (6.25, 8, "overdue"), (8, 9, "uncollected"), (9, 10, "overdue")
    ]  # fmt: skip
    points = [(hours(time_s), last) for time_s, _, _, last in series["points"]]
    assert points == [(1, 1), (2, 2), (3, None), (4, 4), (6.25, None), (10, 10)]
    assert (series["type"], series["draw"], series["is_valid"]) == ("number", "steps", True)


@pytest.mark.parametrize("is_archived", [False, True])
def test_a_reading_that_equals_a_secret_is_invalid(history, is_archived):
    rows = [row("a", day, v=value) for day, value in ((1, 7), (2, 48151623), (3, 8), (4, 9))]
    (history.archive if is_archived else history.send)(*rows)
    period, options = range(at(1), at(4)), {"secrets": ["48151623"]}
    assert "48151623" in str(trend(history, [V], period, COARSE_MS))
    assert "48151623" not in str(trend(history, [V], period, COARSE_MS, **options))
    assert [item[2] for item in segments(history, V, period, **options)] == [7, 8]


@pytest.mark.parametrize("is_archived", [False, True])
def test_texts_are_bands_without_secrets(history, is_archived):
    modes = ["AUTO", "AUTO", "unavailable", "correct-horse-battery", *["AUTO", "HAND"] * 3]
    days = [1, 2, 3, 4, *(5 + step / 1000 for step in range(6))]
    rows = [row("a", day, State={"mode": mode}) for day, mode in zip(days, modes, strict=True)]
    (history.archive if is_archived else history.send)(*rows)
    signal, options = Signal("a", "State.mode"), {"secrets": ["correct-horse-battery"]}
    series = trend(history, [signal], range(at(1.5), at(6)), FINE_MS, **options)[signal]
    hidden = series["bands"][1][2]
    assert [band[2:] for band in series["bands"]] == [("AUTO", 1), (hidden, 1), ("AUTO", 0.6), ("HAND", 1)]
    assert "horse" not in str(series) and [gap[2] for gap in series["gaps"]] == ["invalid"]
    found = segments(history, signal, range(at(1.5), at(5)), **options)
    assert [item[:4] for item in found] == [
        (at(1.5), at(2), "AUTO", at(1)), (at(2), at(3), "AUTO", at(2)), (at(4), at(5), hidden, at(4))
    ]  # fmt: skip


@pytest.mark.parametrize(("per_node", "end", "is_mixed"), [(False, 3, True), (True, 3, False), (False, 1, False)])
def test_a_signal_that_two_nodes_collect_is_marked(history, per_node, end, is_mixed):
    history.archive(row("a", 0, v=1, origin="east"), row("a", 2, v=7, origin="west"))
    sources = [source((at(0), at(3)), origin="east"), source((at(2), at(3)), origin="west")]
    search = Search(Wanted(("v",), ("a",)))
    with opened(history, search, range(at(0), at(end)), sources=sources, per_node=per_node) as (reader, *_):
        assert any("several nodes" in warning for warning in reader.warnings) == is_mixed


def test_nodes_stay_apart(history):
    history.archive(row("a", 1, v=1, origin="east"), row("a", 1, v=7, origin="west"))
    history.send(row("a", 2, v=2, origin="east"), row("a", 2, v=8, origin="west"), row("a", 2, v=4))
    found = trend(history, Search(Wanted(("v",), ("a",))), range(at(0), at(3)), HOUR, per_node=True)
    lines = {signal.node: [point[3] for point in series["points"]] for signal, series in found.items()}
    assert lines == {"": [4], "east": [1, 2], "west": [7, 8]}


@pytest.mark.parametrize(
    ("node", "expected"), [(None, {"": [4], "east": [2, 3], "west": [7, 8]}), ("west", {"west": [7, 8]})]
)
def test_nodes_stay_apart_in_a_filtered_chart(history, node, expected):
    history.archive(row("a", 0.5, v=0, origin="east"), row("a", 1, v=2, origin="east"), row("a", 1, v=7, origin="west"))
    history.send(row("a", 2, v=3, origin="east"), row("a", 2, v=8, origin="west"), row("a", 2, v=4))
    selection, snapshot = Selection(("value.v",), where="value.v > 1", node=node), history.snapshot()
    settings = selection, UTC, Redactor(()), ExtractCache(), Rules(per_node=True)
    downsampler = Downsampler(ANY_TIME)
    for part in TopicScanner(*settings).scan_unarchived(history.cluster, history.topic, snapshot):
        downsampler.add(part)
    for part in ArchiveScanner(*settings).scan(snapshot, ANY_TIME):
        downsampler.add(part)
    series = as_records(downsampler.result(), ChartRequest(), at(20))["series"]
    assert {item["node"]: [point[3] for point in item["points"]] for item in series} == expected


@pytest.mark.parametrize("number_day", [0.5, 5.1, 18])
@pytest.mark.parametrize("stored", ["archive", "rest", "topic"])
def test_a_fault_text_is_invalid_if_the_sensor_has_numbers_at_other_times(history, number_day, stored):
    """Another device has real texts in the same column."""
    rows = [row(key, day + 0.3, v="E-17") for day in range(1, 17) for key in "ab"]
    for item in sorted([row("a", number_day, v=21.5), *rows], key=lambda item: item["time"]):
        (history.archive if stored == "archive" else history.send)(item)
    mode, period, options = Signal("b", "v"), range(at(5.5), at(6.5)), {"has_archive": stored != "topic"}
    found = trend(history, [V, mode], period, HOUR, **options)
    assert (found[V]["type"], found[V]["bands"], found[V]["stats"]["coverage"]) == ("number", [], 0)
    assert [reason for *_, reason in found[V]["gaps"]] == ["invalid"] and not segments(history, V, period, **options)
    assert (found[mode]["type"], found[mode]["stats"]["coverage"]) == ("text", 1)


@pytest.mark.parametrize(("first_day", "is_presumed"), [(0, True), (4, False)])
def test_a_series_reports_values_that_are_held_without_a_known_kind(history, first_day, is_presumed):
    history.send(row("a", 1, v=1), row("a", 3.5, v=2), row("a", 5, v=3))
    sources = [source((at(3), at(20)))]
    sources[0].enrolments = [Enrolment(at(3), ON_CHANGE, ["a"])]
    series = trend(history, [V], range(at(first_day), at(6)), HOUR, sources=sources)[V]
    assert (series["kind"], series["is_presumed"]) == ("on_change", is_presumed)


def test_a_value_outlasts_the_expiry_of_its_reading(history):
    history.archive(row("a", 1, v=3))
    history.archive(row("b", 18, v=1))
    history.maintain()
    history.maintain("merge=daily&retention=10d")
    history.cluster.delete_records({(history.topic, 0): 1})
    series = trend(history, [V], range(at(0), at(20)), COARSE_MS, sources=[source((at(0), at(20)))])[V]
    ((_, expired_s, reason),) = series["gaps"]
    assert (reason, series["points"]) == ("expired", [[expired_s, 3, 3, 3]])


def test_a_pattern_keeps_the_first_devices_that_have_readings_in_the_period(history):
    history.archive(*(row(f"a{number}", 1, v=1) for number in range(70)))
    history.archive(*(row(f"b{number:02}", 3, v=1) for number in range(0, 70, 2)))
    history.send(*(row(f"b{number:02}", 3, v=1) for number in range(1, 70, 2)))
    with opened(history, Search(Wanted(("v",))), range(at(2), at(4))) as found:
        assert ([signal.key for signal in found.signals], found.has_more) == ([f"b{n:02}" for n in range(64)], True)


def test_an_update_does_not_search_the_topic_again_for_a_field_that_a_device_lacks(history, monkeypatch):
    history.send(row("b", 1, w=1), row("a", 2, v=1), row("a", 9.5, v=2))
    options = {"sources": [source((at(0), at(20)), keys=["a", "b"])], "has_archive": False, "cache": PointsCache()}
    search, period = Search(Wanted(("v",))), range(at(9), at(10))
    first, fetched = trend(history, search, period, HOUR, **options), []
    monkeypatch.setattr(recent, "chunks_in", lambda *given: fetched.extend(given[1].values()) or chunks_in(*given))
    assert trend(history, search, period, HOUR, **options) == first
    assert (first[V]["stats"]["mean"], fetched) == (1.5, [range(2, 3)])


def test_a_condition_finds_a_peak_in_the_archive(history):
    history.archive(*(row(key, day, v=297.5 if day == 3 else 20) for day in range(6) for key in "ab"))
    scanner = ArchiveScanner(Selection(("value.v",), key="a", where="value.v > 280"), UTC, Redactor(()), ExtractCache())
    found = [part.series for part in scanner.scan(history.snapshot(), ANY_TIME) if part.series]
    assert [(key, *map(list, fields["value.v"])) for series in found for key, fields in series.items()] == [
        ("a", [at(3)], [297.5])
    ]


def test_a_bad_record_gives_a_device_no_field_that_it_lacks(history):
    history.archive(row("failed", 1, v=1), row("other", 1, w=1), row("failed", 2, quality="bad"))
    history.archive(row("other", 3, quality="bad"), row("failed", 3, quality="bad"), row("void", 3, v=0, quality="bad"))
    sources = [source((at(0), at(20)), keys=["failed", "other"])]
    with opened(history, Search(Wanted(("v",))), range(at(2.5), at(4)), sources=sources) as (reader, signals, *_):
        assert [signal.key for signal in finished(traced_matches(reader, signals, HOUR))] == ["failed", "void"]
