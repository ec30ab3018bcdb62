"""Formulas, comparisons and lookups in reports, from their configuration to their rows."""

import pytest
from msgspec.structs import replace

from headworks.config import ConfigError
from headworks.errors import Refused
from headworks.history.reports.comparisons import Comparison
from headworks.history.reports.periods import Calendar
from headworks.model.history.formulas import evaluate, nature_of, parse_formula
from support.config import loaded_from
from support.reports import BERLIN, DAY, HOUR, SHIFTS, computed, local, objects

PLATFORM = """
version: 2
platform: plant
zone: Europe/Berlin
shifts: {early: "06:00", late: "14:00", night: "22:00"}
reports:
  r: {topic: readings, hold: 1d, SETTINGS}
"""
CALENDAR = Calendar(BERLIN, SHIFTS)
MARCH_2 = local("2026-03-02")


def configured(directory, settings):
    return loaded_from(directory, PLATFORM.replace("SETTINGS", settings)).spec.reports[0]


def loads(key, start_ms, *daily_kw, field="kw"):
    return [{"key": key, "time": start_ms + day * DAY, field: kw} for day, kw in enumerate(daily_kw) if kw is not None]


def columns(table, *names):
    return [tuple(row[name] for name in names) for row in objects(table)]


@pytest.mark.parametrize(
    ("text", "value", "nature"),
    [
        ("a - b - 1", 5, "unclear"),
        ('2 * a - "b"', 14, "amount"),
        ("-a / b / 2", -2, "level"),
        ("100 * (a / b - 1)", 300, "level"),
        ("greatest(b - a, 0)", 0, "unclear"),
        ("a + peak * 1e1", 38, "unclear"),
        ("peak * .5", 1.5, "peak"),
        ("least(abs(-a / peak * 3), 9)", 8, "level"),
    ],
)
def test_arithmetic(text, value, nature):
    formula = parse_formula(text)
    assert evaluate(formula, {"a": 8.0, "b": 2.0, "peak": 3.0}) == pytest.approx(value)
    assert nature_of(formula, {"a": "amount", "b": "amount", "peak": "peak"}) == nature


@pytest.mark.parametrize("text", ["", "a +", "(a", "a)", "a b", "a ^ 2", "sqrt(a)", "abs(a, a)", "(" * 99, "a+" * 400])
def test_invalid_arithmetic(text):
    with pytest.raises(ValueError, match=r"incomplete|unexpected|unknown function|takes|more than"):
        parse_formula(text)


def test_the_total_of_a_ratio_is_the_ratio_of_the_totals(history, tmp_path):
    history.archive(*loads("meter", MARCH_2, 10, 20, 5), *loads("scale", MARCH_2, 1, 8, 0, field="tph"))
    measures = "kwh: {integral: kw}, t: {integral: tph}, specific: {formula: kwh / t}"
    fee = "bill: {formula: kwh * 0.5 + 100, total: sum}, once: {formula: kwh * 0.5 + 100, total: formula}"
    report = configured(tmp_path, f"by: [], measures: {{{measures}, {fee}}}")
    result = computed(history, report, MARCH_2, MARCH_2 + 3 * DAY).result
    assert columns(result.cells, "specific", "coverage", "notes") == [
        (10, 1, ""),
        (2.5, 1, ""),
        (None, 1, "specific: division by zero"),
    ]
    assert columns(result.totals, "specific", "bill", "once", "coverage") == [(pytest.approx(35 / 9), 720, 520, 1)]


def test_a_missing_input_is_never_zero(history, tmp_path):
    history.archive(
        *loads("main", MARCH_2, 10, 10, 10, None),
        *loads("sub-1", MARCH_2, None, 3, 3, 3),
        *loads("sub-2", MARCH_2, None, 4, None, 4),
    )
    measures = 'main: {integral: kw, key: main}, sub: {integral: kw, key: "sub-*"}'
    formulas = 'rest: {formula: main - sub}, floor: {formula: "greatest(rest, 0)", total: sum}'
    report = configured(tmp_path, f"by: [], measures: {{{measures}, {formulas}}}")
    cells = computed(history, report, MARCH_2, MARCH_2 + 4 * DAY).result.cells
    assert columns(cells, "rest", "floor", "rest_coverage") == [
        (None, None, 0),
        (72, 72, 1),
        (168, 168, 0.5),
        (None, None, 0),
    ]
    assert objects(cells)[2]["notes"] == "sub, rest, floor: data missing from sub-2"
    (total,) = objects(computed(history, report, MARCH_2, MARCH_2 + 2 * DAY).result.totals)
    assert (total["sub_coverage"], total["rest_coverage"], total["floor"], total["floor_coverage"]) == (1, 0.5, 72, 0.5)
    assert "rest, floor: an input is missing from 1 of 2 periods" in total["notes"]


def test_a_guess_marks_what_depends_on_it(history, tmp_path):
    readings = loads("m", MARCH_2, 5000, 5100, 3, 103, field="kwh")
    history.archive(*({**reading, "kw": 1} for reading in readings))
    measures = "kwh: {increase: kwh}, kw: {mean: kw}, mwh: {formula: kwh / 1000}, before: {previous: mwh}"
    report = configured(tmp_path, f"measures: {{{measures}}}")
    cells = computed(history, report, MARCH_2, MARCH_2 + 3 * DAY).result.cells
    names = ("kwh", "kw", "mwh", "before")
    marked = [[name for name in names if cells.doubt_about(cells.position(name))(row)] for row in cells.rows]
    assert marked == [[], ["kwh", "mwh"], ["before"]]


def test_a_bill_adds_the_demand_charge_of_each_month(history, tmp_path):
    january = local("2026-01-01")
    history.archive(*loads("m", january, *[1] * 30, 5, 2, *[1] * 28))
    measures = "kwh: {integral: kw}, cost: {cost: kwh, price: 0.5}, demand: {peak: kwh, over: 2h}"
    bill = "bill: {formula: cost + demand * 10, total: sum}, before: {previous: bill}"
    report = configured(tmp_path, f"per: month, measures: {{{measures}, {bill}}}")
    result = computed(history, report, january, local("2026-03-01")).result
    assert columns(result.cells, "bill", "before") == [(35 * 12 + 50, None), (29 * 12 + 20, 470)]
    assert columns(result.totals, "bill", "demand") == [(838, 5)]


def test_a_demand_price_changes_by_date(history, tmp_path):
    history.archive(*loads("m", MARCH_2, *[2] * 28))
    prices = "{2026-03-09: 10, 2026-03-16: 20, 2026-03-25: 30}"
    measures = f"demand: {{peak: kw, over: 2h}}, fee: {{cost: demand, price: {prices}}}, taxed: {{formula: 2 * fee}}"
    report, end_ms = configured(tmp_path, f"per: week, measures: {{{measures}}}"), local("2026-03-30")
    assert columns(computed(history, report, MARCH_2, end_ms).result.cells, "fee", "notes") == [
        (None, "fee, taxed: no price; taxed: no value of fee"),
        (20, ""),
        (40, ""),
        (40, "fee, taxed: price changes within the period"),
    ]
    for per in ("week", "day"):
        result = computed(history, replace(report, per=per), MARCH_2 + 7 * DAY, end_ms, declared_per="week").result
        assert columns(result.totals, "fee", "taxed", "notes") == [
            (100, 200, "fee, taxed: price changes within the period")
        ]
    with pytest.raises(ConfigError) as raised:
        configured(tmp_path, f"by: shift, measures: {{{measures}}}")
    assert "once for each shift" in raised.value.render()


def test_a_running_period_is_compared_with_as_much_of_the_previous_one(history, tmp_path):
    history.archive(*loads("m", MARCH_2, 1, 2, 3), *loads("retired", MARCH_2, 7))
    (tmp_path / "keys.csv").write_text("name,valid_from,valid_until\nm,,\nretired,,2026-03-03\n")
    measures = "kwh: {integral: kw}, before: {previous: kwh}, change: {formula: 100 * (kwh / before - 1)}"
    report = configured(tmp_path, f'keys: "csv:keys.csv?dated=true", measures: {{{measures}}}')
    now_ms = MARCH_2 + 2 * DAY + 6 * HOUR
    result = computed(history, report, MARCH_2 + DAY, now_ms, now_ms=now_ms).result
    assert columns(result.cells, "key", "kwh", "before", "change") == [
        ("m", 48, 24, 100),
        ("retired", None, 168, None),
        ("m", 18, 12, 50),
    ]
    assert objects(result.cells)[2]["notes"] == "before, change: until 2026-03-03 06:00; in progress"
    total = objects(result.totals)[0]  # the two days before, of which the first has no readings
    assert (total["kwh"], total["before"], total["before_coverage"]) == (66, 6, 0.2)


def test_an_incomplete_comparison_marks_only_itself(history, tmp_path):
    history.archive(*loads("m", MARCH_2 + 18 * HOUR, 1), *loads("m", MARCH_2 + DAY, 1))
    measures = "kwh: {integral: kw}, before: {previous: kwh}, change: {formula: kwh - before}"
    result = computed(
        history, configured(tmp_path, f"measures: {{{measures}}}"), MARCH_2 + DAY, MARCH_2 + 2 * DAY
    ).result
    cells = result.cells
    assert columns(cells, "coverage", "before_coverage", "notes") == [
        (1, 0.25, "before, change: earlier period incomplete")
    ]
    marks = [cells.doubt_about(cells.position(name))(cells.rows[0]) for name in ("kwh", "before", "change")]
    assert (marks, result.warnings) == ([False, True, True], [])


def test_a_total_that_begins_before_its_readings_is_marked(history, tmp_path):
    history.archive(*loads("new", MARCH_2 + DAY, 1, 1), *loads("old", MARCH_2, 1, 1, 1))
    report = configured(tmp_path, "measures: {kwh: {integral: kw}, cost: {cost: kwh, price: 2}}")
    totals = computed(history, report, MARCH_2, MARCH_2 + 3 * DAY).result.totals
    assert columns(totals, "key", "notes") == [("new", "no readings before 2026-03-03 00:00"), ("old", "")]
    assert list(map(totals.doubt_about(totals.position("kwh")), totals.rows)) == [True, False]


@pytest.mark.parametrize("per", ["day", "total"])
def test_a_leap_day_in_one_of_two_ranges_is_marked(history, tmp_path, per):
    history.archive(*loads("m", local("2024-02-27"), 1, 1, 1), *loads("m", local("2025-02-27"), 1, 1))
    report = configured(tmp_path, f"per: {per}, measures: {{kwh: {{integral: kw}}, before: {{previous_year: kwh}}}}")
    result = computed(history, report, local("2025-02-27"), local("2025-03-01")).result
    table = result.totals if per == "day" else result.cells
    assert columns(table, "kwh", "before", "notes") == [(48, 72, "before: only one of the ranges has 29 February")]


def test_the_previous_year_by_shift(history, tmp_path):
    history.archive(*loads("m", local("2025-02-01"), *[1] * 29), *loads("m", local("2026-02-01"), *[2] * 29))
    measures = "kwh: {integral: kw}, before: {previous_year: kwh}"
    report = configured(tmp_path, f"per: month, by: shift, measures: {{{measures}}}")
    result = computed(history, report, local("2026-02-01"), local("2026-03-01")).result
    for table in (result.cells, result.totals):
        assert columns(table, "shift", "kwh", "before") == [(name, 448, 224) for name in ("night", "early", "late")]


def counterparts(lag, per, start, end, now="2040-01-01"):
    """The counterpart of each period, and that of the range, as their start and cut."""

    def text(item):
        return item and " to ".join(f"{CALENDAR.local(at):%F %R}".removesuffix(" 00:00") for at in item[::2])

    starts = CALENDAR.starts(per, range(local(start), local(end)))
    comparison = Comparison(lag, per, CALENDAR, starts, local(now))
    return [text(comparison.of_periods().get(start_ms)) for start_ms in starts[:-1]], text(comparison.of_range())


@pytest.mark.parametrize(
    ("lag", "per", "times", "expected"),
    [
        ("previous", "day", ("2026-03-01", "2026-04-01"), "2026-02-01 to 2026-03-01"),
        ("previous", "hour", ("2026-03-30", "2026-03-31"), "2026-03-29 to 2026-03-30"),
        ("previous", "day", ("2026-03-30", "2026-03-31", "2026-03-30 10:00"), "2026-03-29 to 2026-03-29 10:00"),
        ("previous", "month", ("2026-03-01", "2026-03-02", "2026-03-10 12:00"), "2026-02-01 to 2026-02-10 12:00"),
        ("previous", "month", ("2026-03-01", "2026-03-02", "2026-03-30 12:00"), "2026-02-01 to 2026-03-01"),
        ("previous", "year", ("2025-01-01", "2025-01-02", "2025-03-01"), "2024-01-01 to 2024-03-01"),
        ("previous", "week", ("2027-02-01", "2027-03-01"), "2027-01-04 to 2027-02-01"),
        ("previous", "shift", ("2026-03-03 14:00", "2026-03-03 15:00"), "2026-03-02 14:00 to 2026-03-02 22:00"),
        (
            "previous",
            "shift",
            ("2026-03-29 22:00", "2026-03-29 23:00", "2026-03-30 04:00"),
            "2026-03-28 22:00 to 2026-03-29 05:00",
        ),
        ("previous", "total", ("2026-03-02 08:00", "2026-03-02 11:00"), "2026-03-02 05:00 to 2026-03-02 08:00"),
        ("previous_year", "day", ("2025-02-01", "2025-03-01"), "2024-02-01 to 2024-03-01"),
        ("previous_year", "day", ("2028-02-29", "2028-03-01"), None),
        ("previous_year", "month", ("2028-02-01", "2028-02-02", "2028-02-29 12:00"), "2027-02-01 to 2027-03-01"),
        ("previous_year", "week", ("2026-03-02", "2026-03-03"), "2025-03-03 to 2025-03-10"),
        ("previous_year", "shift", ("2026-03-02 06:00", "2026-03-02 07:00"), "2025-03-03 06:00 to 2025-03-03 14:00"),
        ("previous_year", "hour", ("2027-03-29 02:00", "2027-03-29 03:00"), None),
    ],
)
def test_the_counterpart_of_a_range(lag, per, times, expected):
    assert counterparts(lag, per, *times)[1] == expected


def test_a_short_shift_is_compared_with_one_of_the_same_hours(tmp_path):
    hours = '[{days: Mo-Th, start: "06:00", stop: "14:00"}, {days: Fr, start: "06:00", stop: "11:00"}]'
    text = PLATFORM.replace('"06:00", late: "14:00", night: "22:00"', hours)
    text = text.replace("SETTINGS", "per: shift, measures: {kwh: {integral: kw}, before: {previous: kwh}}")
    platform = loaded_from(tmp_path, text).spec
    calendar = Calendar(BERLIN, platform.shifts)
    starts = calendar.starts("shift", range(local("2026-03-13 06:00"), local("2026-03-13 07:00")))
    earlier = Comparison("previous", "shift", calendar, starts, local("2027-01-01")).of_range()
    assert earlier[:2] == (local("2026-03-06 06:00"), local("2026-03-06 11:00"))


def test_days_keep_their_date_around_a_leap_day():
    periods, _ = counterparts("previous_year", "day", "2028-02-28", "2028-03-02")
    assert periods == ["2027-02-28 to 2027-03-01", None, "2027-03-01 to 2027-03-02"]


ROSTER = (
    "day;shift;crew;rate;since;until\n2.3.2026;early;Ana;1,5;2026-03-02 06:00;\n2.3.2026;late;Bo;2;2026-03-02 14:00;\n"
)
JOINED = 'per: shift, by: [], measures: {kwh: {integral: kw}}, lookup: {roster: "csv:roster.csv"}, sql: '


def test_sql_joins_a_list(history, tmp_path):
    history.archive(*loads("m", MARCH_2, 10))
    (tmp_path / "roster.csv").write_text(ROSTER)
    join = "day = time::date and roster.shift = cells.shift and since = time and coalesce(time < roster.until, true)"
    report = configured(tmp_path, f'{JOINED} "select crew, kwh * rate as cost from cells join roster on {join}"')
    (tmp_path / "roster.csv").unlink()
    cells = computed(history, report, MARCH_2, MARCH_2 + DAY).result.cells
    assert sorted(cells.rows) == [("Ana", 120), ("Bo", 160)]
    (tmp_path / "roster.csv").write_text(ROSTER)
    report = configured(tmp_path, f"{JOINED} \"from read_text('{__file__}')\"")
    with pytest.raises(Refused, match="file system operations are disabled"):
        computed(history, report, MARCH_2, MARCH_2 + DAY)


@pytest.mark.parametrize(("extra", "count"), [("", 0), ("2.3.2026;late;Cy;2;;\n", 1)])
def test_a_list_that_repeats_rows_is_reported(history, tmp_path, extra, count):
    history.archive(*loads("m", MARCH_2 - DAY, 10, 10, 10))
    (tmp_path / "roster.csv").write_text(ROSTER + extra)
    join = "left join roster on day = time::date and roster.shift = cells.shift"
    report = configured(tmp_path, f'{JOINED} "select time, kwh, crew from cells {join}"')
    warnings = computed(history, report, MARCH_2, MARCH_2 + DAY).result.warnings
    assert ["repeats 1 of the rows" in warning for warning in warnings] == [True] * count


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (ROSTER.replace("2.3.2026;late", "30.2.2026;late"), "line 3: `30.2.2026` is not a valid date"),
        ("day,crew\n", "it has no rows"),
        ("day,n\n" + "x,1\n" * 20_001, "more than 20,000 rows"),
    ],
    ids=["date", "empty", "long"],
)
def test_an_invalid_list_is_refused(tmp_path, content, message):
    (tmp_path / "roster.csv").write_text(content)
    with pytest.raises(ConfigError) as raised:
        configured(tmp_path, f"{JOINED} from cells")
    assert message in raised.value.render()
