"""A load keeps outages and bad quality, and records the interval, so that a report without `hold` is right."""

import io
import random
from itertools import accumulate

import msgspec
import pytest

from headworks.errors import Refused
from headworks.historian.loads.readings import Exports
from headworks.historian.loads.shapes import ExportOptions
from headworks.history.changes.edits import RowSelection, Update
from headworks.history.changes.load import Load
from headworks.history.files.loaded_timings import LoadedPeriod, load_sources, periods_by_signal, with_periods
from headworks.operations.topics.csv_import import CsvTable
from headworks.signals.timelines import Timelines
from headworks.tabular.layout import CsvOptions
from support.reports import BERLIN, DAY, HOUR, MINUTE, cells_of, local, measure, report_of

DAY_1 = local("2026-03-02")
QUARTER = 15 * MINUTE
BY_SIGNAL = {"signal_column": "tag", "signals": "{key}.{field}"}


def load(history, *contents, replace=False, interval_ms=None, **options):
    files = [io.BytesIO(content.replace("@", "2026-03-02 ").encode()) for content in contents]
    for file in files:
        file.name = "export"
    csv = CsvOptions(**{name: options.pop(name) for name in CsvOptions._fields if name in options})
    exports = Exports(files, ExportOptions(csv, **options), BERLIN, lambda _: None)
    return history.change(Load(exports.read, exports.warnings, replace=replace, interval_ms=interval_ms)), exports


def totals(history, kind, expression="v", days=1, **settings):
    report = report_of(measure(kind, expression, **settings))
    cells = cells_of(history, report, DAY_1, DAY_1 + days * DAY)
    return [(cell[kind], cell["coverage"], cell["notes"].partition(" at ")[0]) for cell in cells]


def timings(history):
    by_signal = periods_by_signal(history.snapshot().journal.timings)
    return {key: list(periods) for (key, field), periods in by_signal.items() if field == "v"}


@pytest.mark.parametrize(("marker", "nulls"), [("unavailable", ()), ("I/O Timeout", ()), ("-9999.0", ("-9999",))])
def test_an_outage_marker_ends_a_value(history, marker, nulls):
    content = f"time,w\n@07:00,0\n@08:00,2000\n@08:30,\n@09:00,{marker}\n2026-03-04 09:00,0\n"
    outcome, exports = load(history, content, key="a", nulls=nulls, interval_ms=0)
    assert (outcome.correction.added, exports.invalid) == (4, 1)
    assert [cell[:2] for cell in totals(history, "integral", "w / 1000", 2)] == [(2, 0.0833), (None, 0)]
    assert not load(history, content, key="a", nulls=nulls, interval_ms=0)[0].has_effect


@pytest.mark.parametrize(
    ("title", "good", "value", "bad", "options"),
    [
        ("quality", "Good", "9999", "Bad", {}),
        ("quality", "OPC_QUALITY_GOOD", "9999", "OPC_QUALITY_BAD", {}),
        ("quality", "Good", "9999", "Not Good", {}),
        ("quality", "OK", "9999", "NOK", {}),
        ("Quality", "good", "", "BadNotConnected", {}),
        ("quality", "Good", "9999", "Bad", {"only": ("quality=Good",)}),
        ("q", "Good", "Pt Created", "Substituted", {"only": ("q=Good",)}),
        ("quality", "192.0", "9999", "0", {"good": ("192",)}),
        ("quality", "192", "9999", "0", {"fields": ("v=v", "quality=good=192")}),
        ("status", "OK", "9999", "KO", {"good": ("OK",), "quality_column": "status"}),
        ("quality", "Good", "9999", "Bad", {"fields": ("v=v",)}),
        ("quality", "Good", "9999", "Bad", {"fields": ("v=v", "quality=quality")}),
    ],
)
@pytest.mark.parametrize("by_signal", [False, True])
def test_a_row_of_bad_quality_is_an_outage(history, title, good, value, bad, *, options, by_signal):
    rows = [("00:00", "10", good), ("06:00", value, bad), ("12:00", "10", good)]
    header, name = ("time,tag,value", "a.v") if by_signal else ("time,key,v", "a")
    content = f"{header},{title}\n" + "".join(f"@{at},{name},{cell},{rating}\n" for at, cell, rating in rows)
    outcome, exports = load(history, content, **options, **(BY_SIGNAL if by_signal else {}))
    assert (exports.invalid, outcome.warnings) == (1, [])
    assert totals(history, "integral") == [(180, 0.75, "")]


def test_each_signal_of_an_instant_has_its_own_quality(history):
    def content(*rows):
        return "time,tag,value,quality\n" + "".join(f"@{row}\n" for row in rows)

    good = [f"{at},a.{name},10,Good" for at in ("00:00", "05:00") for name in "uvw"]
    load(history, content(*good, "01:00,a.u,10,Uncertain", "01:00,a.v,999,Bad", "01:00,a.x,1,Bad"), **BY_SIGNAL)
    assert totals(history, "integral", "u") == [(240, 1, "uncertain readings")]
    assert [totals(history, "integral", name)[0][0] for name in "vw"] == [200, 240]
    later = content("01:00,a.w,999,Bad", "05:00,a.u,10,Bad")
    load(history, later, **BY_SIGNAL)
    assert [totals(history, "integral", name)[0][0] for name in "uvw"] == [240, 200, 200]
    assert not load(history, later, **BY_SIGNAL)[0].has_effect
    number = load(history, later, replace=True, **BY_SIGNAL)[0].correction.number
    assert totals(history, "integral", "u")[0][0] == 50
    assert not load(history, later, replace=True, **BY_SIGNAL)[0].has_effect
    history.undo(number)
    history.change(Update(RowSelection(), {"key": "'b'"}))
    history.archive({"key": "b", "time": DAY_1 + DAY, "v": 1})
    assert [totals(history, "integral", name)[0][0] for name in "uvw"] == [240, 200, 200]


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ({}, "all count as uncertain"),
        ({"only": ("quality=192",)}, "hides outages"),
        ({"good": ("192",)}, "stored as text"),
    ],
)
def test_a_load_warns_of_outages_that_it_may_hide(history, options, warning):
    content = "time,state,quality\n@00:00,on,192\n@01:00,unavailable,192\n@02:00,on,0\n"
    assert any(warning in text for text in load(history, content, key="a", **options)[0].warnings)


def test_a_load_warns_of_qualities_that_it_does_not_know(history):
    content = "time,v,quality\n@00:00,1,Good\n@01:00,9999,Kaputt\n@02:00,9999,Device Failure\n"
    assert any("(Kaputt) all count as good" in text for text in load(history, content, key="a")[0].warnings)
    content = "time,v,quality\n" + "".join(f"@0{code}:00,1,{code}\n" for code in range(8))
    assert any("(0, 1, 2, 3, 4 and more)" in text for text in load(history, content, key="b")[0].warnings)


@pytest.mark.parametrize(("words", "count"), [(("Good", "Bad"), 1), (("Good", ""), 0), (("running", "fault"), 0)])
def test_a_load_warns_of_qualities_under_another_title(history, words, count):
    content = "time,v,status\n@00:00,1,{}\n@01:00,9999,{}\n".format(*words)
    assert sum("--quality-column" in text for text in load(history, content, key="a")[0].warnings) == count


@pytest.mark.parametrize(
    ("options", "reason"),
    [({"good": ("god",), "quality_column": "q"}, "no reading matches"), ({"good": ("1",)}, "unknown")],
)
def test_a_wrong_quality_option_is_refused(history, options, reason):
    with pytest.raises(Refused, match=reason):
        load(history, "time,v,q\n@00:00,1,good\n", key="a", **options)


def test_a_missing_interval_total_is_noted(history):
    history.load(*({"key": "a", "time": DAY_1 + at * QUARTER, "v": 25} for at in range(97) if at % 3 != 2))
    assert totals(history, "sum", hold_s=2700) == [(1600, 1, "skipped interval 32 times from 2026-03-02 00:30")]
    assert totals(history, "sum", follows_signal=True) == [(1600, 0.6666, "")]


def test_totals_that_are_stamped_at_their_end_are_stored_at_their_start(history):
    content = "time,v\n@12:00,60\n2026-03-03 00:00,40\n"
    load(history, content, key="a", interval_ms=12 * HOUR, stamp_offset_ms=12 * HOUR)
    assert totals(history, "sum", follows_signal=True, days=2) == [(100, 1, ""), (None, 0, "")]
    load(history, "time,v\n2026-03-30,7\n", key="b", interval_ms=DAY, stamp_offset_ms=DAY)
    assert timings(history)["b"][0].start_ms == local("2026-03-29")


def test_each_key_gets_its_usual_interval_and_the_days_of_its_rows(history):
    chance = random.Random(1)
    gaps = {
        "skipping": [QUARTER, 2 * QUARTER] * 2,
        "jittering": [MINUTE + chance.randrange(-2000, 2000) for _ in range(2000)],
        "daily": [DAY, DAY, DAY - HOUR, DAY],
        "pausing": [HOUR] * 20 + [5 * DAY] + [HOUR] * 3,
        "irregular": [7 * MINUTE, 40 * MINUTE, 3 * MINUTE, 95 * MINUTE],
        "brief": [HOUR, HOUR],
    }
    rows = [{"key": key, "time": at, "v": 1} for key in gaps for at in accumulate(gaps[key], initial=DAY_1)]
    history.load(*chance.sample(rows, len(rows)))
    assert timings(history) == {
        "skipping": [(DAY_1, DAY_1 + 7 * QUARTER, QUARTER)],
        "jittering": [(DAY_1, DAY_1 + sum(gaps["jittering"]) + MINUTE, MINUTE)],
        "daily": [(DAY_1, DAY_1 + 5 * DAY - HOUR, DAY)],
        "pausing": [(DAY_1, DAY_1 + 21 * HOUR, HOUR), (DAY_1 + 5 * DAY + 20 * HOUR, DAY_1 + 6 * DAY, HOUR)],
    }


def test_the_interval_follows_renames_and_undos(history):
    def load_day(day):
        hours = (hour for hour in range(24) if not 6 < hour < 12)
        return history.load(*({"key": "a", "time": DAY_1 + day * DAY + hour * HOUR, "v": 1} for hour in hours))

    load_day(0)
    first = timings(history)
    second = load_day(1)
    assert timings(history) == {"a": [(DAY_1, DAY_1 + 2 * DAY, HOUR)]}
    history.undo(second.correction.number)
    assert timings(history) == first
    expected = [(20.25, 0.8437, ""), (1.25, 0.052, "")]  # a reading is overdue after 2.25 hours
    assert totals(history, "integral", follows_signal=True, days=2) == expected
    history.change(Update(RowSelection(), {"key": "'b'"}))
    assert timings(history) == {"b": first["a"]}
    assert totals(history, "integral", follows_signal=True, days=2) == expected


def export(field, hours, value=10):
    return f"time,{field}\n" + "".join(f"{(DAY_1 + round(hour * HOUR)) // 1000},{value}\n" for hour in hours)


def daily(history, expression="v", days=3):
    return [cell[:2] for cell in totals(history, "integral", expression, days, follows_signal=True)]


@pytest.mark.parametrize("is_one_load", [False, True])
def test_each_field_has_its_own_interval(history, is_one_load):
    files = export("v", [*range(22), *range(48, 72)]), export("total", range(0, 120, 24))
    for contents in [files] if is_one_load else zip(files):
        load(history, *contents, key="a")
    assert daily(history) == [(232.5, 0.9687), (None, 0), (240, 1)]
    assert daily(history, "total") == [(240, 1)] * 3
    timelines = Timelines(load_sources(history.snapshot().journal.timings, "t"), "t")
    of_fields = [timelines.of("a", fields=frozenset([name])) for name in ("v", "total")]
    assert [timeline.timing_at(DAY_1).interval_s for timeline in of_fields] == [3600, 86_400]
    assert daily(history, "v + total")[0] == (472.5 - 7.5, 0.9687)  # each field is held for its own interval


def test_the_changes_of_one_field_do_not_extend_another(history):
    load(history, export("v", [0, 24]), key="a", interval_ms=0)
    load(history, export("w", [0, 72]), key="a", interval_ms=0)
    assert [coverage for _, coverage in daily(history)] == [1, 0, 0]
    assert [coverage for _, coverage in daily(history, "v + w")] == [1, 0, 0]
    assert daily(history, "w") == [(240, 1)] * 3


def test_an_undo_restores_the_former_interval(history):
    content = export("v", [*range(22), *range(48, 72)])
    load(history, content, key="a")
    expected = daily(history)
    outcome, _ = load(history, content, key="a", interval_ms=0)
    undo = history.undo(outcome.correction.number)
    assert daily(history) == expected
    history.undo(undo.correction.number)
    assert daily(history)[1] == (240, 1)


@pytest.mark.parametrize("is_one_load", [False, True])
def test_only_a_missing_file_of_changes_leaves_a_hole(history, is_one_load):
    def changes(*rows):
        return "time,key,v\n" + "".join(f"{(DAY_1 + hour * HOUR) // 1000},{key},10\n" for hour, key in rows)

    files = changes((0, "a"), (20, "b")), changes((25, "b"), (60, "a"), (72, "b")), changes((120, "a"), (144, "a"))
    for contents in [files[::-1]] if is_one_load else zip(files):
        load(history, *contents, interval_ms=0)
    assert timings(history)["a"] == [(DAY_1, DAY_1 + 3 * DAY + 1, 0), (DAY_1 + 5 * DAY, DAY_1 + 6 * DAY + 1, 0)]
    report = report_of(measure("integral", follows_signal=True))
    cells = cells_of(history, report, DAY_1, DAY_1 + 6 * DAY)
    assert [cell["coverage"] for cell in cells if cell["key"] == "a"] == [1, 1, 1, 0, 0, 1]


def test_daily_loads_need_bounded_space():
    chance, entries = random.Random(1), []
    for day in range(300):
        period = [LoadedPeriod(day * DAY, (day + 1) * DAY, QUARTER)]
        entries = with_periods(
            entries, {(f"m{key}", "v"): period for key in range(20) if key < 15 or chance.random() < 0.7}
        )
    assert len(entries) == 6 and len(msgspec.json.encode(entries)) < 4000
    assert periods_by_signal(entries)["m0", "v"] == ((0, 300 * DAY, QUARTER),)


@pytest.mark.parametrize(("fields", "listed"), [((), b'["v","w"]'), (("kw=v float", "w=w"), b'["kw","w"]')])
def test_produced_rows_keep_their_markers(fields, listed):
    content = io.BytesIO(b"v,w\n1,2\n,NA\nunavailable,NaN\n")
    records = [record for _, record in CsvTable(content, CsvOptions(nulls=("unavailable",), fields=fields))]
    assert [dict(record.headers).get("hw-invalid") for record in records] == [None, None, listed]
