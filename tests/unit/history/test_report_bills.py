"""Shifts by weekday, time bands, prices and peak demand. The oracle reads the wall clock every five minutes."""

import random
import re
from collections import Counter, defaultdict
from datetime import date, datetime
from itertools import accumulate, pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.config import ConfigError
from headworks.config.planning import plan
from headworks.errors import Refused
from headworks.historian.reports.descriptions import definitions
from headworks.historian.reports.ranges import calendar_of
from headworks.history.reports.periods import Calendar
from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import Timing
from support.config import loaded_from
from support.reports import BERLIN, DAY, HOUR, MINUTE, local, measure, objects, of_rows, report_of

MANUAL = Path(__file__).parents[3] / "docs/topics/reports.md"
HEAD = "version: 2\nplatform: plant\nzone: Europe/Berlin\n"
STEP, QUARTER = 5 * MINUTE, 15 * MINUTE
MONDAY = local("2026-03-02")
SOURCES = {  # for the manual's `{increase: kwh}`
    "counter": "{increase: kwh, hold: 20m",
    "power on change": "{integral: kw, hold: forever",
    "interval totals": "{sum: quarter, interval: 15m, stamped: end",
}
SHIFTS = """
calendars: {holidays: [2026-04-03, 2026-04-06]}
shifts:
  early: [{days: Mo-Fr, except: holidays, start: "06:00", stop: "14:00"}, {days: Sa, start: "08:00", stop: "12:00"}]
  night: {days: Su-Th, except: holidays, start: "22:00", stop: "06:00"}
"""


def the_manuals_bill():
    (text,) = (block for block in re.findall(r"```yaml\n(.*?)```", MANUAL.read_text(), re.DOTALL) if "bands:" in block)
    return text


def configured(directory, text):
    return loaded_from(directory, HEAD + text).spec


def wall(time_ms):
    return datetime.fromtimestamp(time_ms / 1000, BERLIN)


def plant_loads(times_ms):
    """The kW of two meters in each step. A load lasts for minutes or for days."""
    chance, loads = random.Random(1), {}
    for key in ("hall", "office"):
        loads[key] = values = []
        while len(values) < len(times_ms):
            values += [chance.randrange(900) + 0.5] * chance.choice([1, 1, 2, 7, 50, 700])
    return {key: values[: len(times_ms)] for key, values in loads.items()}


def readings_of(source, key, times_ms, loads):
    kwh = [kw / 12 for kw in loads]
    if source == "counter":
        totals = zip(times_ms, accumulate(kwh, initial=1e6), strict=False)
        return [{"key": key, "time": at, "kwh": total} for at, total in totals]
    if source == "interval totals":
        ends = range(3, len(times_ms), 3)
        return [{"key": key, "time": times_ms[end], "quarter": sum(kwh[end - 3 : end])} for end in ends]
    changes = (step for step, (before, kw) in enumerate(pairwise([None, *loads])) if kw != before)
    return [{"key": key, "time": times_ms[step], "kw": loads[step]} for step in changes]


def expected_bill(times_ms, loads, span, *, by_month):
    """The tariff of the manual, by month and band."""
    sums, quarters = defaultdict(Counter), defaultdict(Counter)
    for at, kw in zip(times_ms, map(sum, zip(*loads.values(), strict=True)), strict=True):
        if at not in span:
            continue
        now = wall(at)
        is_workday = now.weekday() < 5 and now.date() not in (date(2026, 4, 3), date(2026, 4, 6))
        band = "peak" if is_workday and 8 <= now.hour < 20 else "off-peak"
        prices = (
            {"peak": 0.32, "off-peak": 0.21} if now.date() < date(2026, 4, 15) else {"peak": 0.35, "off-peak": 0.22}
        )
        row = now.month if by_month else 0, band
        sums[row].update(kwh=kw / 12, cost=kw / 12 * prices[band])
        quarters[row][at - at % QUARTER] += kw
    peaks = {row: max(by_start.items(), key=lambda item: item[1]) for row, by_start in quarters.items()}
    return {row: (sums[row]["kwh"], sums[row]["cost"], total / 3, at) for row, (at, total) in peaks.items()}


@pytest.mark.parametrize("source", SOURCES)
def test_the_manuals_bill_equals_the_oracle(tmp_path, source):
    by_band = re.sub(r" +bill: {formula.*", "", the_manuals_bill()).replace("by: []", "by: band")
    spec = configured(tmp_path, by_band.replace("{increase: kwh", SOURCES[source]))
    span = range(local("2026-03-01"), local("2026-05-01"))
    times_ms = range(span.start - HOUR, span.stop + HOUR, STEP)
    loads = plant_loads(times_ms)
    rows = [row for key, values in loads.items() for row in readings_of(source, key, times_ms, values)]
    result = of_rows(rows, spec.reports[0], span, tmp_path)
    assert not result.warnings
    for table, by_month in ((result.cells, True), (result.totals, False)):
        expected = expected_bill(times_ms, loads, span, by_month=by_month)
        assert len(table.rows) == len(expected)
        for row in objects(table):
            *numbers, time_ms = expected[wall(row["time"]).month if by_month else 0, row["band"]]
            assert [row["kwh"], row["cost"], row["demand"]] == pytest.approx(numbers, rel=1e-9)
            assert (row["demand_time"], row["coverage"], row["notes"]) == (time_ms, 1, "")


@pytest.mark.parametrize(
    ("per", "start", "rows", "total"),
    [
        ("month", "2026-03-01", [[3], [4]], [3, 4]),
        ("day", "2026-03-01", [None] * 61, [3, 4]),
        ("total", "2026-03-01", [[3, 4]], [3, 4]),
        ("day", "2026-04-29", [None] * 2, None),
    ],
)
def test_the_manuals_charges_count_once_a_month(tmp_path, per, start, rows, total):
    (report,) = configured(tmp_path, the_manuals_bill().replace("{increase: kwh", SOURCES["power on change"])).reports
    months = range(local("2026-03-01"), local("2026-05-01"))
    times_ms = range(months.start - HOUR, months.stop + HOUR, STEP)
    loads = plant_loads(times_ms)
    readings = [row for key, values in loads.items() for row in readings_of("power on change", key, times_ms, values)]
    bands = expected_bill(times_ms, loads, months, by_month=True)

    def bill(month):
        _, costs, peaks, _ = zip(bands[month, "peak"], bands[month, "off-peak"], strict=True)
        return sum(costs) + 10 * max(peaks) + 25

    span, options = range(local(start), months.stop), {"declared_per": "month", "with_overviews": True}
    result = of_rows(readings, replace(report, per=per), span, tmp_path, **options)
    actual = [row for table in (result.cells, result.totals, result.overviews[0].total) for row in objects(table)]
    for row, billed in zip(actual, [*rows, total, total], strict=True):
        expected = (pytest.approx(sum(map(bill, billed))), "") if billed else (None, "bill: only per month")
        assert (row["bill"], row["notes"], row["coverage"]) == (*expected, 1)
    assert not result.warnings


def test_the_bill_of_a_running_month_is_compared_in_its_own_periods(tmp_path):
    text = report_text("per: month", "bill: {formula: kwh + 25, total: sum}, before: {previous: bill}")
    report = replace(configured(tmp_path, text).reports[0], per="day")
    rows = [{"key": "a", "time": local("2026-01-01"), "kw": 1.0}]
    april = range(local("2026-04-01"), local("2026-05-01"))
    for now_ms, bills in ((april.stop + DAY, (745, 768)), (april.start + 30 * HOUR, (55, 55))):
        result = of_rows(rows, report, april, tmp_path, now_ms=now_ms, declared_per="month")
        assert [(row["bill"], row["before"]) for row in objects(result.totals)] == [bills]
        assert {(row["bill"], row["before"]) for row in objects(result.cells)} == {(None, None)}


@pytest.mark.parametrize("split", ["band", "shift"])
@pytest.mark.parametrize("formula", ["kwh + 25", "10 * demand", "greatest(kwh, 100)", "2 * fee"])
def test_a_charge_for_each_band_or_shift_is_refused(tmp_path, split, formula):
    measures = "demand: {peak: kw, over: 15m}, fee: {formula: kwh + 1, total: formula}, spot: {mean: price}, "
    text = SHIFTS + report_text(f'by: {split}, bands: {{a: "06:00"}}', measures + 'bill: {formula: "F", total: sum}')
    configured(tmp_path, text.replace('"F"', '"greatest(kwh, 0) * (spot + 0.05)"'))
    with pytest.raises(ConfigError) as raised:
        configured(tmp_path, text.replace('"F"', f'"{formula}"'))
    assert f"once for each {split}" in raised.value.render()


def test_the_workbook_describes_a_bill(tmp_path):
    (report,) = configured(tmp_path, the_manuals_bill()).reports
    assert list(definitions(report, Calendar(BERLIN), range(local("2026-04-01"), local("2026-04-04")))) == [
        ("kwh", "increase: kwh"),
        ("cost", "cost: the increase of kwh, multiplied by the price of its time"),
        ("Price of cost", "from 2026-01-01 00:00: peak 0.32, off-peak 0.21"),
        ("demand", "peak: the highest mean rate of the increase of kwh in fixed intervals of 15 min"),
        ("bill", "formula: cost + 10 * demand + 25; its total is the sum of its periods and groups"),
        ("Band peak", "08:00 to 20:00; Mo, Tu, We, Th, Fr; except 2026-04-03"),
        ("Band off-peak", "all remaining time"),
    ]


def sampled(tmp_path, text, interval_ms, offset_ms=0):
    """Two days of 40 kW, as a counter and as totals."""
    spec, hours = configured(tmp_path, SHIFTS + text), interval_ms / HOUR
    times_ms = range(MONDAY - 2 * DAY + offset_ms, MONDAY + 4 * DAY, interval_ms)
    rows = [{"key": "a", "time": at, "n": 1e4 + 40 * hours * step, "q": 40 * hours} for step, at in enumerate(times_ms)]
    enrolment = Enrolment(0, Timing("sampled", interval_ms / 1000, interval_ms / 450), ["a"])
    source = CollectingSource("s", {"readings": "copied"}, [Span(times_ms[0], times_ms[-1], "none")], [enrolment])
    options = {"calendar": calendar_of(spec, spec.reports[0]), "sources": [source]}
    return of_rows(rows, spec.reports[0], range(MONDAY, MONDAY + 2 * DAY), tmp_path, **options).cells


@pytest.mark.parametrize(
    ("settings", "measures", "interval_ms", "offset_ms", "is_guess"),
    [
        ("by: band", "x: {increase: n}", DAY, 0, True),
        ("by: band", "x: {increase: n}", 12 * HOUR, 0, True),
        ("by: band", "x: {increase: n, resets: true}", DAY, 0, True),
        ("by: band", "x: {sum: q, hold: 2d}", DAY, 0, True),
        ("by: shift", "x: {increase: n}", DAY, 6 * HOUR, True),
        ("per: hour", "x: {increase: n}", 2 * HOUR, 0, True),
        ("by: []", "kwh: {increase: n}, x: {cost: kwh, price: {peak: 2, other: 1}}", DAY, 0, True),
        ("by: []", "kwh: {increase: n}, x: {cost: kwh, price: {peak: 2, other: 1}}", 4 * HOUR, 2 * HOUR, True),
        ("by: []", "x: {increase: n}", DAY, 12 * HOUR, True),
        ("by: []", "x: {increase: n}", 12 * HOUR, 6 * HOUR, True),
        ("by: []", "kwh: {increase: n}, x: {cost: kwh, price: 2}", DAY, 7 * HOUR, True),
        ("by: []", "kwh: {increase: n}, x: {cost: kwh, price: 2}", DAY, 10 * MINUTE, False),
        ("by: []", "x: {increase: n}", 6 * HOUR, 3 * HOUR, False),
        ("by: band, day_starts: '08:00'", "x: {increase: n}", 12 * HOUR, 8 * HOUR + MINUTE, False),
        ("by: [band, shift]", "x: {increase: n}", HOUR, 30 * MINUTE, False),
        ("by: band, per: 15m", "x: {increase: n}", QUARTER, 7 * MINUTE, False),
    ],
)
def test_coarse_readings_are_marked(tmp_path, settings, measures, interval_ms, offset_ms, is_guess):
    bands = 'bands: {peak: {start: "08:00", stop: "20:00"}}'
    text = f"reports: {{r: {{topic: readings, {settings}, {bands}, measures: {{{measures}}}}}}}"
    cells = sampled(tmp_path, text, interval_ms, offset_ms)
    assert set(map(cells.doubt_about(cells.position("x")), cells.rows)) == {is_guess}
    assert {(bool(row["notes"]), row["coverage"]) for row in objects(cells)} == {(is_guess, 1)}


@pytest.mark.parametrize("interval_ms", [10 * MINUTE, QUARTER, HOUR, DAY])
def test_the_peak_of_totals_uses_their_interval(tmp_path, interval_ms):
    text = "reports: {r: {topic: readings, measures: {e: {sum: q}, d: {peak: e, over: 15m}}}}"
    for row in objects(sampled(tmp_path, text, interval_ms)):
        assert (row["d"], "too far apart" in row["notes"]) == (40, interval_ms > QUARTER)


def constant_load_by(tmp_path, text, start, end, *columns):
    """1 kW since long before."""
    spec = configured(tmp_path, text)
    rows, report = [{"key": "a", "time": local("2026-01-01"), "kw": 1.0}], spec.reports[0]
    result = of_rows(rows, report, range(local(start), local(end)), tmp_path, calendar=calendar_of(spec, report))
    return [tuple(row[name] for name in columns) for row in objects(result.cells)]


def report_text(settings, measures=""):
    measures = f"{{kwh: {{integral: kw}}, {measures}}}"
    return f"reports: {{r: {{topic: readings, hold: forever, {settings}, measures: {measures}}}}}"


@pytest.mark.parametrize(("day", "night_h"), [("2026-03-29", 7), ("2026-10-25", 9)])
def test_a_band_follows_the_clock_change(tmp_path, day, night_h):
    text = report_text('by: band, bands: {day: "07:00", night: "23:00"}')
    assert constant_load_by(tmp_path, text, day, f"{day} 12:00", "band", "kwh") == [("night", night_h), ("day", 16)]


@pytest.mark.parametrize("bands", ['{low: "02:30", high: "07:30"}', '{low: {start: "02:30", stop: "07:30"}}'])
def test_a_band_that_begins_in_the_skipped_hour_begins_when_the_clock_jumps(tmp_path, bands):
    text = report_text(f"by: band, bands: {bands}")
    assert dict(constant_load_by(tmp_path, text, "2026-03-29", "2026-03-30", "band", "kwh"))["low"] == 4.5


def test_the_first_window_applies_and_plain_entries_fill_the_rest(tmp_path):
    bands = (
        '{day: "07:00", night: "23:00", sale: {days: Fr-Sa, start: "22:00", stop: "01:30"}, weekend: {days: [Sa, Su]}}'
    )
    text = report_text(f"per: week, by: band, bands: {bands}")
    hours = dict(constant_load_by(tmp_path, text, "2026-03-02", "2026-03-09", "band", "kwh"))
    assert hours == {"day": 5 * 16 - 1, "night": 5 * 8 - 1, "sale": 7, "weekend": 48 - 5}


def test_shifts_differ_by_weekday_and_skip_holidays(tmp_path):
    rows = constant_load_by(
        tmp_path, SHIFTS + report_text("per: shift"), "2026-04-02 06:00", "2026-04-07 07:00", "shift", "kwh"
    )
    assert rows == [
        *[("early", 8), ("other", 8), ("night", 8)],  # Thursday
        ("other", 18),  # Good Friday
        *[("other", 8), ("early", 4), ("other", 12)],
        *[("other", 22), ("night", 8)],  # Sunday's night shift ends on the holiday
        *[("other", 18), ("other", 6), ("early", 8)],
    ]


def test_the_last_shift_is_not_the_time_between_shifts(tmp_path):
    calendar = Calendar(BERLIN, configured(tmp_path, SHIFTS).shifts)
    assert calendar.previous("shift", local("2026-04-05 20:00")) == range(
        local("2026-04-04 08:00"), local("2026-04-04 12:00")
    )
    assert calendar.previous("shift", local("2026-04-02 14:00")).start == local("2026-04-02 06:00")
    once = Calendar(BERLIN, configured(tmp_path, "shifts: {inventory: {days: 2020-01-01}}").shifts)
    with pytest.raises(Refused, match="none has ended"):
        once.previous("shift", MONDAY)


def test_shifts_and_bands_combine(tmp_path):
    text = SHIFTS + report_text('by: [band, shift], bands: {peak: {start: "08:00", stop: "20:00"}}')
    assert constant_load_by(tmp_path, text, "2026-03-03", "2026-03-04", "shift", "band", "kwh") == [
        *[("night", "other", 8), ("early", "other", 2), ("early", "peak", 6)],
        *[("other", "peak", 6), ("other", "other", 2)],
    ]


def test_time_before_the_first_price_is_missing(tmp_path):
    text = report_text('per: week, day_starts: "06:00"', "cost: {cost: kwh, price: {2026-03-12: 2, 2026-03-14: -1}}")
    rows = constant_load_by(tmp_path, text, "2026-03-03", "2026-03-10", "kwh", "cost", "cost_coverage", "notes")
    assert rows == [(168, None, 0, "cost: no price"), (168, 48 * 2 - 48, 0.5714, "cost: no price")]


def test_without_bands_band_is_a_label(tmp_path):
    rows = [{"key": "a", "time": MONDAY, "v": 1.0, "band": "5 GHz"}]
    result = of_rows(rows, report_of(measure("sum"), by=("band",)), range(MONDAY, MONDAY + DAY), tmp_path)
    assert [row["band"] for row in objects(result.cells)] == ["5 GHz"]


def peaks(tmp_path, readings, kind="integral", *, report=(), **settings):
    """`readings` has the minute and the value of each, by key."""
    rows = [{"key": key, "time": MONDAY + at * MINUTE, "v": float(v)} for key in readings for at, v in readings[key]]
    spec = report_of(measure(kind, name="kw", peak_s=900.0, **settings), **{"by": (), **dict(report)})
    result = of_rows(rows, spec, range(MONDAY, MONDAY + 2 * HOUR), tmp_path, now_ms=MONDAY + 2 * HOUR)
    return [
        (
            row["kw"],
            row["kw_time"] and (row["kw_time"] - MONDAY) // MINUTE,
            row["coverage"],
            row["notes"].removesuffix("in progress"),
        )
        for row in objects(result.cells)
    ]


def test_the_peak_of_a_group_is_that_of_its_summed_load(tmp_path):
    readings = {"a": [(0, 90), (15, 60), (30, 0)], "b": [(0, 0), (15, 50), (30, 80), (45, 0)]}
    assert [row[:2] for row in peaks(tmp_path, readings, report={"by": ("key",)})] == [(90, 0), (80, 30)]
    assert peaks(tmp_path, readings) == [(110, 15, 1, "")]


def test_a_peak_is_the_mean_of_a_fixed_interval(tmp_path):
    assert peaks(tmp_path, {"a": [(0, 0), (25, 300), (40, 0)]}) == [(200, 30, 1, "")]


def test_an_interval_belongs_to_the_period_in_which_it_begins(tmp_path):
    rows = peaks(tmp_path, {"a": [(0, 0), (20, 30), (30, 0)]}, report={"per": "10m"})
    assert [row[:2] for row in rows[:3]] == [(0, 0), (20, 15), (0, 30)]  # none begins from 00:20 to 00:30


@pytest.mark.parametrize("settings", [{"hold_s": 1200.0}, {"hold_s": 1200.0, "resets": True}])
def test_an_outage_of_a_counter_does_not_end_with_a_peak(tmp_path, settings):
    readings = {"a": [(0, 1000), (15, 1010), (30, 1021), (90, 1060), (105, 1070), (120, 1080)]}
    ((kw, minute, coverage, notes),) = peaks(tmp_path, readings, "increase", **settings)
    assert (kw, minute, coverage) == (44, 15, 0.5) and "estimated for a" in notes


def test_readings_that_are_too_far_apart_for_a_peak_are_noted(tmp_path):
    ((kw, _, _, notes),) = peaks(tmp_path, {"a": [(0, 1000), (60, 1010), (120, 1015)]}, "increase", hold_s=7200.0)
    assert kw == 10 and "readings too far apart for a" in notes


@pytest.mark.parametrize(("usual_kw", "expected"), [(100, (128, 30)), (200, (200, 0)), (250, None)])
def test_an_incomplete_interval_that_may_have_the_peak_is_noted(tmp_path, usual_kw, expected):
    readings = [(at, 240 if 30 <= at < 45 else usual_kw) for at in range(120) if not 34 <= at < 41]
    ((kw, minute, _, notes),) = peaks(tmp_path, {"a": readings}, hold_s=60.0)
    assert (kw, minute) == (expected or (250, 0))
    assert ("incomplete interval at 2026-03-02 00:30" in notes) == bool(expected)


def test_a_reset_is_noted_once(tmp_path):
    readings = {"a": [(0, 1000), (15, 1010), (60, 20), (75, 30)]}
    assert "reset of a at 2026-03-02 01:00" in peaks(tmp_path, readings, "increase", hold_s=1200.0)[0][3]


def test_a_meter_is_expected_from_the_start_of_its_first_period(tmp_path):
    assert peaks(tmp_path, {"a": [(60, 5)]})[0][:3] == (5, 60, 0.5)


def test_a_measure_does_not_depend_on_a_peak_beside_it(tmp_path):
    rows = [{"key": "a", "time": MONDAY + hour * HOUR, "v": 1000.0 + hour} for hour in (0, 1, 5, 6)]
    counter, span = measure("increase", hold_s=4000.0), range(MONDAY, MONDAY + DAY)
    alone, both = (
        objects(of_rows(rows, report_of(*measures), span, tmp_path).cells)[0]
        for measures in ([counter], [counter, replace(counter, name="kw", peak_s=900.0)])
    )
    assert both["increase"] == alone["increase"] == 6 and not alone["notes"] and both["notes"].startswith("kw: ")


@pytest.mark.parametrize(
    ("edit", "warning"),
    [
        (("peak: 0.35", "peak: 0.36"), "changes the cost of the finished periods from 2020-04-15"),
        (("2020-04-15", "2020-04-10"), "from 2020-04-10"),
        (('"20:00"', '"21:00"'), "other bands"),
        (("2020-04-15", "2999-01-01: 1\n          2020-04-15"), None),
    ],
)
def test_a_plan_names_an_edit_that_changes_past_bills(tmp_path, edit, warning):
    text = the_manuals_bill().replace("2026", "2020")
    before, after = configured(tmp_path, text), configured(tmp_path, text.replace(*edit))
    warnings = [setting.warning for setting in plan(before, after).settings if setting.warning]
    assert [warning in text for text in warnings] == ([True] if warning else [])


@pytest.mark.parametrize("setting", ["per: shift", "by: [shift]", "per: day"])
@pytest.mark.parametrize(
    ("edit", "is_past"),
    [
        (('"14:00"', '"15:00"'), True),
        (("early:", "morning:"), True),
        (("2020-04-06", "2020-04-07"), True),
        (("2020-04-06", "2020-04-06, 2999-01-01"), False),
    ],
)
def test_a_plan_names_the_reports_that_an_edit_of_the_shifts_changes(tmp_path, setting, edit, is_past):
    text = SHIFTS.replace("2026", "2020") + report_text(setting)
    before, after = configured(tmp_path, text), configured(tmp_path, text.replace(*edit))
    warnings = [setting.warning for setting in plan(before, after).settings if setting.warning]
    assert ["has other shifts" in text for text in warnings] == [True] * (is_past and "shift" in setting)
