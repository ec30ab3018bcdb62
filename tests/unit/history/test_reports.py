"""Reports give the right totals for the usual plants, or say why they may not."""

from itertools import pairwise, product

import pytest

from headworks.connector_api.lists.device_lists import pack
from headworks.errors import Refused
from headworks.historian.reports.ranges import ReportRequest, period_starts, requested_span
from headworks.history.changes.edits import RowSelection, Update
from headworks.history.reports import ledger
from headworks.history.reports.counters import Counter
from headworks.history.reports.periods import Calendar
from headworks.model.signals.counters import Reading
from headworks.signals.labels import TopicLabels
from support.reports import (
    BERLIN,
    DAY,
    HOUR,
    MINUTE,
    SHIFTS,
    cells_of,
    computed,
    local,
    measure,
    objects,
    report_of,
)

REJECTS = [0, 1, 1, 0] * 3 + [0, 1, 2]
BATCHES = [0, 500, 500, 0, 0, 500, 500, 0, 0, 520, 520, 0, 0, 480, 480, 0, 0, 500]
MARCH_2 = local("2026-03-02")


def reading(time, key="a", **fields):
    return {"key": key, "time": local(time) if isinstance(time, str) else time, **fields}


def columns(history, report, start, end, *names, **options):
    rows = cells_of(history, report, local(start), local(end), **options)
    return [row[names[0]] if len(names) == 1 else tuple(row[name] for name in names) for row in rows]


@pytest.mark.parametrize(
    ("values", "correct", "settings"),
    [
        (REJECTS, 5, {"resets": True}),
        ([0, 500, 0, 0, 500], 1000, {"resets": True}),
        (BATCHES, 2500, {"resets": True}),
        ([5000, 5001, 0, 1, 5004, 5005], 5, {}),
        ([5000, 5001, 0, 1, 5004, 5005], 5, {"resets": True}),
        ([296, 298, 300, 0, 301, 303, 0, 2], 9, {"resets": True}),
        ([958, *range(0, 956, 2), 0, 958, 0, 2], 960, {"resets": True}),
        ([958, *range(0, 956, 2), 0, 958, 0, 2], 960, {}),
        ([50000, 50010, 50020, 4, 14, 24], 44, {"rollover": 65536}),
        ([65530, 4], 10, {"rollover": 65536}),
        ([5000, 5002, 5001, 5003], 3, {}),
        ([5000, 0, 0, 5001], 1, {}),
        ([5000, 3, 5], 5, {}),
        ([5000, 4000, 4002], 2, {}),
        ([5000, 99999, 5001], 1, {}),
        ([5000, 99999, 99999, 5001], 1, {"max_rate": 1}),
        ([5000, 80000, 80002], 2, {"max_rate": 1}),
        ([5000, 0, 5001], 1, {"resets": True, "max_rate": 1}),
    ],
)
def test_a_counter_is_right_when_declared_and_otherwise_right_or_noted(values, correct, settings):
    def steps_with(settings):
        steps = []
        counter = Counter(measure("increase", **settings), steps.append)
        for number, value in enumerate(values):
            counter.add(Reading(number * MINUTE, value), None)
        counter.finish()
        return steps

    assert sum(step.increase for step in steps_with(settings)) == correct
    undeclared = steps_with({})
    assert sum(step.increase for step in undeclared) == correct or any(step.guess for step in undeclared)


def test_values_that_are_reported_on_change_carry_over_days_of_any_length(history):
    history.load(reading("2026-12-20 12:00", v=10), reading("2026-12-23 12:00", v=0), reading("2026-01-05", "b", v=10))
    report = report_of(measure("integral"), patterns=("a*",))
    assert columns(history, report, "2026-12-20", "2026-12-24", "integral") == [120, 240, 240, 120]
    report = report_of(measure("integral"), measure("time_in", "v > 2"), patterns=("b*",))
    assert columns(history, report, "2026-10-25", "2026-10-26", "integral", "time_in", "coverage") == [(250, 25, 1)]
    assert columns(history, report, "2026-03-29", "2026-03-30", "integral", "time_in") == [(230, 23)]


def test_run_hours_and_starts_per_shift(history):
    history.load(
        *(reading(f"2026-03-02 {at}", v=v) for at, v in [("00:30", 1), ("05:30", 0), ("13:00", 1), ("15:00", 0)])
    )
    report = report_of(measure("time_in"), measure("starts"), per="shift")
    assert columns(history, report, "2026-03-02", "2026-03-02 22:00", "shift", "time_in", "starts", "coverage") == [
        ("night", 5, 0, 0.6875),
        ("early", 1, 1, 1),
        ("late", 1, 0, 1),
    ]


def test_a_backlog_and_a_correction_reach_a_cached_report(history):
    def used():
        return columns(history, report, "2026-03-01", "2026-03-06", "increase", "notes")

    report = report_of(measure("increase", hold_s=86_400))
    history.archive(*(reading(f"2026-03-0{day}", v=5000 + 10 * day) for day in (1, 2, 5, 6)))
    assert used() == [(10, ""), *[(10, "estimated")] * 3, (10, "")]
    history.archive(reading("2026-03-04", v=5045), reading("2026-03-03", v=5030))
    assert used() == [(10, ""), (10, ""), (15, ""), (5, ""), (10, "")]
    history.change(Update(RowSelection(where="v = 5045"), {"v": "5040"}))
    assert used() == [(10, "")] * 5


def test_a_dead_or_silent_meter_lowers_the_coverage_of_its_group(history):
    rows = [reading(MARCH_2 + hour * HOUR, "m1", v=5000.1 + hour / 10) for hour in range(40 * 24 + 1)]
    history.archive(*rows, *(reading(MARCH_2 + hour * HOUR, "m2", v=70 + hour) for hour in range(13)))
    labels = TopicLabels({"m1": {"hall": "A"}, "m2": {"hall": "A"}})
    report = report_of(measure("increase", hold_s=7200), by=("hall",))
    expected = [("A", 14.4, 0.75, "data missing from m2")]
    names = "hall", "increase", "coverage", "notes"
    assert columns(history, report, "2026-03-02", "2026-03-03", *names, labels=labels) == expected
    expected = [("A", 2.4, 0.5, "data missing from m2")]
    assert columns(history, report, "2026-04-05", "2026-04-06", *names, labels=labels) == expected
    listed = pack([{"name": "m1", "hall": 1}, {"name": "new", "hall": 1}, {"name": "spare", "hall": None}])
    report = report_of(measure("increase", hold_s=7200), by=("hall",), listed=listed)
    result = computed(history, report, MARCH_2, MARCH_2 + DAY, labels=labels).result
    assert [tuple(map(row.get, names)) for row in objects(result.cells)] == [
        ("", None, 0, "data missing from spare"),
        ("1", 2.4, 0.5, "data missing from new"),
    ]
    assert result.warnings == ["data is missing from 2 of 2 rows"]


def test_a_label_in_the_readings_can_change_and_is_remembered(history):
    rows = [reading("2026-01-10", crew="A"), reading("2026-03-02 01:00", v=1), reading("2026-03-02 06:00", crew="B")]
    history.archive(*rows, reading("2026-02-10", v=0), reading("2026-03-02 09:00", v=0), reading("2026-03-03", v=1))
    report = report_of(measure("time_in"), by=("crew",))
    assert columns(history, report, "2026-03-02", "2026-03-03", "crew", "time_in", "coverage") == [
        ("A", 5, 1),
        ("B", 3, 1),
    ]
    report = report_of(measure("time_in"), by=(), labels=("crew=B",))
    assert columns(history, report, "2026-03-02", "2026-03-03", "time_in") == [3]


def test_shifts_can_be_grouped_within_production_months(history):
    history.load(reading("2026-01-01", v=1))
    report = report_of(measure("integral"), per="month", by=("shift",), day_starts_minute=360)
    result = computed(history, report, local("2026-02-02"), local("2026-03-02")).result
    march = [(row["time"], row["shift"], row["integral"]) for row in objects(result.cells)][3:]
    assert march == [(local("2026-03-01 06:00"), *cell) for cell in [("early", 248), ("late", 248), ("night", 247)]]
    assert [row["integral"] for row in objects(result.totals)] == [472, 472, 471]


def test_groups_weight_means_by_time_and_measures_can_have_their_own_keys(history):
    rows = [reading(MARCH_2, "t1", v=10), reading(MARCH_2 + 18 * HOUR, "t2", v=20), reading(MARCH_2, "parts", v=True)]
    history.archive(*rows[:2])
    history.archive(rows[2], reading(MARCH_2 + HOUR, "parts", v=False))
    report = report_of(
        measure("mean", key="t*"),
        measure("last", key="t*", total="sum"),
        measure("count", "v::bool", key="parts"),
        by=(),
    )
    assert columns(history, report, "2026-03-02", "2026-03-03", "mean", "last", "count", "count_coverage", "notes") == [
        (12, 30, 1, 1, "mean, last: data missing from t2")
    ]


def test_a_gap_and_an_odd_value_end_a_value(history):
    history.archive(reading(MARCH_2, v=1), reading(MARCH_2, "b", v=1), reading(MARCH_2 + 12 * HOUR, v=1))
    history.archive(reading(MARCH_2 + 6 * HOUR, "b", v="OVER"))
    gaps = [range(MARCH_2 + 9 * HOUR, MARCH_2 + 10 * HOUR)]
    assert columns(
        history, report_of(measure("integral")), "2026-03-02", "2026-03-03", "integral", "notes", gaps=gaps
    ) == [
        (21, "gap in the history"),
        (6, "gap in the history"),
    ]


def test_the_period_in_progress_is_rated_by_its_elapsed_time(history):
    history.load(*(reading(MARCH_2 + minute * MINUTE, v=100 + minute) for minute in range(-1, 4)))
    report = report_of(measure("increase", hold_s=300), measure("mean", hold_s=300))
    cells = columns(
        history, report, "2026-03-02", "2026-03-03", "increase", "coverage", "notes", now_ms=MARCH_2 + 4 * MINUTE
    )
    assert cells == [(3, 1, "in progress")]


def test_a_guess_is_noted_with_its_device_and_time(history):
    history.load(*(reading(MARCH_2 + hour * HOUR, v=v) for hour, v in enumerate([5000, 5002, 3, 5])))
    result = computed(history, report_of(measure("increase"), by=()), MARCH_2, MARCH_2 + DAY).result
    assert [(row["increase"], row["notes"]) for row in objects(result.cells)] == [(7, "reset of a at 2026-03-02 02:00")]
    assert result.warnings == ["a counter needed a guess in 1 of 1 row"]


def test_a_doubt_about_a_declared_reset_is_noted_in_every_period_that_it_affects(history):
    series = {"a": [8, 10, 12, 0, 0, 18, 20], "b": [296, 298, 300, 0, 0, 306, 308]}
    history.load(*(reading(MARCH_2 + hour * HOUR, key, v=v) for key in series for hour, v in enumerate(series[key])))
    report = report_of(measure("increase", hold_s=7200, resets=True), per="hour")
    cells = columns(history, report, "2026-03-02 02:00", "2026-03-02 05:00", "increase", "notes")
    assert [(increase, notes.partition(" ")[0]) for increase, notes in cells] == [
        *[(0, ""), (0, "glitch")] * 2,
        (18, "jump"),
        (6, "glitch"),
    ]


def test_sql_transforms_the_cells_and_keeps_their_rating(history):
    history.load(reading(MARCH_2 + 12 * HOUR, v=2))
    sql = "select time::date as day, key, 0.5 * integral as cost, coverage from cells;"
    result = computed(history, report_of(measure("integral"), sql=sql), MARCH_2, MARCH_2 + DAY).result
    assert result.cells.rows == [(MARCH_2, "a", 12, 0.5)]
    assert [(column.type, column.coverage) for column in result.cells.columns[2:]] == [
        ("number", "coverage"),
        ("coverage", ""),
    ]


@pytest.mark.parametrize(
    ("settings", "expression", "reason"),
    [
        ({}, "v +", "`sum` is invalid: Parser Error"),
        ({}, "lag(v) over ()", "only the values of one row"),
        ({}, "v * random()", "`random` would change"),
        ({}, "sum(v)", "`sum` is invalid"),
        ({}, "nothing(v)", "`sum` is invalid"),
        ({"sql": "drop table cells"}, "v", "not a single SELECT"),
        ({"sql": "from read_text('pyproject.toml')"}, "v", "`sql` failed"),
        ({"per": "1m"}, "v", "more than 100 combinations"),
    ],
)
def test_an_invalid_or_oversized_report_is_refused(history, monkeypatch, settings, expression, reason):
    monkeypatch.setattr(ledger, "KEY_PERIODS_MAX", 100)
    history.archive(reading(MARCH_2, v=2))
    with pytest.raises(Refused, match=reason):
        computed(history, report_of(measure("sum", expression), **settings), MARCH_2, MARCH_2 + DAY)


@pytest.mark.parametrize("kind", ["mean", "increase"])
@pytest.mark.parametrize(("hold_s", "outages", "warns"), [(300, 0, True), (900, 0, False), (900, 5, False)])
def test_a_hold_below_the_interval_of_the_readings_is_reported(history, kind, hold_s, outages, warns):
    numbers = (number for number in range(96) if not outages or number % outages)
    history.archive(*(reading(MARCH_2 + number * 15 * MINUTE, v=number) for number in numbers))
    result = computed(history, report_of(measure(kind, hold_s=hold_s)), MARCH_2, MARCH_2 + DAY).result
    assert ("a has good readings only every 15 min, which exceeds `hold`" in result.warnings) == warns


def test_a_column_of_a_list_is_found_by_its_title(history):
    history.archive(reading(MARCH_2, "m1", v=1), reading(MARCH_2, "m2", v=2))
    listed = pack([{"name": "m1", "cost_centre": "A"}, {"name": "m2", "cost_centre": "B"}])
    report = report_of(measure("sum"), by=("Cost-Centre",), listed=listed)
    assert columns(history, report, "2026-03-02", "2026-03-03", "Cost-Centre", "sum") == [("A", 1), ("B", 2)]


def test_a_misspelt_field_is_reported(history):
    history.archive(reading(MARCH_2, v=2))
    result = computed(history, report_of(measure("sum", "V"), measure("max", "vv")), MARCH_2, MARCH_2 + DAY).result
    assert result.warnings == ["no reading of readings has the field `vv`"] and result.cells.rows[0][3:5] == (2, None)


@pytest.mark.parametrize(
    ("per", "day", "lengths"),
    [
        ("hour", "2026-10-25", [1] * 25),
        ("30m", "2026-03-29", [0.5] * 46),
        ("12h", "2026-10-25", [13, 12]),
        ("2h", "2026-03-29", [2, 1] + [2] * 10),
        ("shift", "2026-10-25", [9, 8, 8, 8]),
        ("week", "2026-10-25", [169]),
        ("year", "2024-02-29", [366 * 24]),
    ],
)
def test_periods_follow_the_local_clock(per, day, lengths):
    calendar = Calendar(BERLIN, SHIFTS)
    starts = calendar.starts(per, range(*calendar.starts("day", range(local(day), local(day) + 1))))
    assert [(end - start) / HOUR for start, end in pairwise(starts)] == lengths


@pytest.mark.parametrize(
    ("settings", "options", "start", "end"),
    [
        ({}, {"last": "month"}, "2026-03-01", "2026-04-01"),
        ({"per": "shift"}, {"last": "month"}, "2026-03-01 06:00", "2026-04-01 06:00"),
        ({"per": "shift"}, {"last": "shift"}, "2026-03-31 22:00", "2026-04-01 06:00"),
        ({"per": "shift"}, {"start": "10m"}, "2026-04-01 06:00", "2026-04-01 14:00"),
        ({"per": "shift"}, {"start": "2h"}, "2026-03-31 22:00", "2026-04-01 14:00"),
        (
            {"per": "month", "day_starts_minute": 360},
            {"start": "2026-03-01", "until": "2026-04-01"},
            "2026-03-01 06:00",
            "2026-04-01 06:00",
        ),
        ({"per": "month"}, {"start": "2026-03-15"}, "2026-03-01", "2026-05-01"),
        ({}, {}, "2026-03-25", "2026-04-02"),
    ],
)
def test_a_request_selects_whole_periods(settings, options, start, end):
    report = report_of(measure("sum"), **settings)
    calendar = Calendar(BERLIN, SHIFTS, report.day_starts_minute)
    span = requested_span(ReportRequest("r", **options), report, calendar, local("2026-04-01 07:00") / 1000)
    starts = period_starts(report.per, span, calendar)
    assert (starts[0], starts[-1]) == (local(start), local(end))


@pytest.mark.parametrize("settings", [{"resets": True}, {}])
def test_a_brief_zero_at_any_time_of_a_shift_is_right_or_noted(settings):
    shift = list(range(0, 80, 2))
    for at, length in product(range(2, len(shift) - 3), (1, 2)):
        steps = []
        counter = Counter(measure("increase", **settings), steps.append)
        for minute, value in enumerate([*shift, *shift[:at], *[0] * length, *shift[at + length :], *shift]):
            counter.add(Reading(minute * MINUTE, value), None)
        counter.finish()
        error = sum(step.increase for step in steps) - 3 * shift[-1]
        is_noted = any(step.guess == "jump" and step.end_ms == (len(shift) + at + length) * MINUTE for step in steps)
        assert error == 0 or (is_noted and 0 < error <= 20), (at, length)
