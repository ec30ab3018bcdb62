"""Calendars, roll rules, blackouts and windows against the dated cases of support/time_cases.py."""

from datetime import date
from itertools import islice

import pytest

from headworks.schedules.calendar import (
    EVERY_DAY,
    NO_DAY,
    Blackout,
    Calendar,
    DayRule,
    Window,
    blackouts,
    dates,
    time_of_day,
    wall_time,
    weekdays,
)
from headworks.schedules.cron_expression import parse
from headworks.schedules.day_rules import Schedule, blackout_at, nth_day, offset_day, preview, roll_day
from headworks.schedules.windows import changes, is_open, next_change
from headworks.schedules.zones import instant, offset_at
from support import time_cases as cases

LONDON = "Europe/London"
HOLIDAYS = dates(cases.HOLIDAYS)
BUSINESS = weekdays("Mo-Fr") - HOLIDAYS


def day(text: str | None) -> date | None:
    return None if text is None else date.fromisoformat(text)


def london(text: str) -> float:
    return float(instant(LONDON, wall_time(text)))


def shown(at: float) -> str:
    """An instant on London's clock."""
    wall = int(at) + offset_at(LONDON, at)
    return f"{date.fromordinal(719163 + wall // 86400)}T{wall % 86400 // 3600:02}:{wall % 3600 // 60:02}"


def window(spec: dict) -> Window:
    times = {key: tuple(time_of_day(text) for text in spec[key]) for key in ("start", "stop", "restart") if key in spec}
    return Window(weekdays(spec["days"]), zone=LONDON, **times)


@pytest.mark.parametrize(("text", "expected"), cases.OPEN_DAYS)
def test_business_days_are_recognised(text, expected):
    assert (day(text) in BUSINESS) is expected


@pytest.mark.parametrize(("text", "roll", "expected"), cases.ROLLS)
def test_dates_roll_to_a_business_day(text, roll, expected):
    assert roll_day(BUSINESS, day(text), roll) == day(expected)


@pytest.mark.parametrize(("text", "count", "expected"), cases.OFFSETS)
def test_dates_are_offset_by_business_days(text, count, expected):
    assert offset_day(BUSINESS, day(text), count) == day(expected)


@pytest.mark.parametrize(("month", "number", "expected"), cases.NTH)
def test_the_nth_business_day_of_a_month_is_found(month, number, expected):
    assert nth_day(BUSINESS, int(month[:4]), int(month[5:]), number) == day(expected)


@pytest.mark.parametrize(("expression", "rule", "start", "expected"), cases.SCHEDULES)
def test_schedules_follow_their_day_rule(expression, rule, start, expected):
    days = DayRule(
        **{"run": weekdays(rule.get("run", "Mo-Fr")), "exclude": HOLIDAYS}
        | {k: v for k, v in rule.items() if k != "run"}
    )
    schedule = Schedule(parse(expression), LONDON, rule=days)
    at, firings = london(start), []
    while len(firings) < len(expected):
        at = schedule.next_at(at)
        firings.append(shown(at))
    assert firings == expected


@pytest.mark.parametrize(("text", "expected"), cases.BLACKED_OUT)
def test_a_blackout_covers_only_its_period(text, expected):
    blackout = Blackout(wall_time(cases.BLACKOUT[0]), wall_time(cases.BLACKOUT[1]), "Christmas")
    assert (blackout_at([blackout], LONDON, london(text)) is blackout) is expected
    at = Schedule(parse("* * * * *"), LONDON, blackouts=(blackout,)).next_at(london(text) - 1)
    assert shown(at) == (cases.BLACKOUT[1] if expected else text)


@pytest.mark.parametrize(("spec", "text", "expected"), cases.WINDOWS_OPEN)
def test_a_window_is_open_only_within_its_hours(spec, text, expected):
    assert is_open(window(spec), london(text)) is expected


@pytest.mark.parametrize(("spec", "start", "expected", "kind"), cases.WINDOW_CHANGES)
def test_the_next_window_transition_is_found(spec, start, expected, kind):
    change = next_change(window(spec), wall_time(start))
    assert (change and (change.at, change.kind)) == (expected and (wall_time(expected), kind))


@pytest.mark.parametrize(
    ("token", "number"), [("Mo", 0), ("Tu", 1), ("We", 2), ("Th", 3), ("Fr", 4), ("Sa", 5), ("Su", 6)]
)
def test_each_weekday_token_opens_on_its_day_only(token, number):
    monday = date(2026, 6, 1)
    assert monday.strftime("%A") == "Monday"
    opened = [n for n in range(7) if is_open(Window(weekdays(token), zone=LONDON), london(f"2026-06-{n + 1:02}T12:00"))]
    assert opened == [number]


def test_a_day_window_over_a_year_opens_and_closes_on_each_business_day():
    spec = Window(BUSINESS, (time_of_day("06:30"),), (time_of_day("22:00"),), (), LONDON)
    year = [change for change in islice(changes(spec, london("2026-01-01")), 600) if change.at < london("2027-01-01")]
    expected = [date.fromordinal(n) for n in range(date(2026, 1, 1).toordinal(), date(2027, 1, 1).toordinal())]
    expected = [
        f"{expected_time}T{time}"
        for expected_time in expected
        if expected_time.weekday() < 5 and str(expected_time) not in cases.HOLIDAYS
        for time in ("06:30", "22:00")
    ]
    assert [shown(change.at) for change in year] == expected
    assert {change.kind for change in year[::2]} == {"open"}


def test_preview_shows_suppressed_firings_with_reasons():
    blackout = Blackout(wall_time("2026-12-29"), wall_time("2026-12-30"), "stocktaking")
    rule = DayRule(BUSINESS, roll="next")
    schedule = Schedule(parse("0 9 24-30 12 *"), LONDON, rule=rule, blackouts=(blackout,))
    firings = [
        (shown(firing.at), firing.suppressed)
        for firing in preview(schedule, london("2026-12-24"), london("2026-12-31"))
    ]
    assert firings == [
        ("2026-12-24T09:00", ""),
        ("2026-12-25T09:00", "moved from 2026-12-25 to 2026-12-29"),
        ("2026-12-26T09:00", "moved from 2026-12-26 to 2026-12-29"),
        ("2026-12-27T09:00", "moved from 2026-12-27 to 2026-12-29"),
        ("2026-12-28T09:00", "moved from 2026-12-28 to 2026-12-29"),
        ("2026-12-29T09:00", "blackout stocktaking"),
        ("2026-12-30T09:00", ""),
    ]


@pytest.mark.parametrize(
    "rule",
    [
        DayRule(BUSINESS),
        DayRule(BUSINESS, roll="nearest"),
        DayRule(BUSINESS, offset=-3),
        DayRule(BUSINESS, nth=(2, -2)),
    ],
)
def test_preview_and_next_agree_over_a_year(rule):
    blackout = Blackout(wall_time("2026-10-24T12:00"), wall_time("2026-10-26T01:30"))
    schedule = Schedule(parse("30 1,13 */3 * *"), LONDON, rule=rule, blackouts=(blackout,))
    start, end = london("2026-01-01"), london("2027-01-01")
    previewed = [firing.at for firing in preview(schedule, start, end) if not firing.suppressed]
    instants, at = [], schedule.next_at(start)
    while at is not None and at <= end:
        instants.append(at)
        at = schedule.next_at(at)
    assert instants == previewed
    assert len(instants) > 3


@pytest.mark.parametrize(
    "rule",
    [
        DayRule(NO_DAY, roll="next"),
        DayRule(EVERY_DAY, EVERY_DAY, roll="nearest"),
        DayRule(dates("2026-01-02")),
        DayRule(BUSINESS, offset=200),
        DayRule(weekdays("Sa"), nth=(6,)),
    ],
)
def test_a_rule_that_matches_no_day_terminates(rule):
    assert Schedule(parse("0 9 * * *"), LONDON, rule=rule).next_at(london("2026-01-03")) is None


def test_calendars_support_union_intersection_and_difference():
    odd = Calendar(0b0101010, frozenset({date(2026, 3, 1)}), frozenset({date(2026, 3, 2)}))
    days = [date.fromordinal(date(2026, 1, 1).toordinal() + n) for n in range(365)]
    for first, other in ((odd, BUSINESS), (BUSINESS, odd), (HOLIDAYS, EVERY_DAY), (EVERY_DAY, HOLIDAYS)):
        assert [d in (first | other) for d in days] == [d in first or d in other for d in days]
        assert [d in (first & other) for d in days] == [d in first and d in other for d in days]
        assert [d in (first - other) for d in days] == [d in first and d not in other for d in days]


@pytest.mark.parametrize(
    ("read", "text", "says"),
    [
        (dates, "2026-12-25\n05/06/2026", "line 2"),
        (dates, "2026-02-30", "2026-02-30"),
        (dates, "2026-12-25..2026-12-24", "ends before"),
        (dates, "0001-01-01..9999-12-31", "exceeds the limit"),
        (weekdays, "Mo-Fri, Xy", "'XY' is not allowed"),
        (weekdays, "", "is not allowed"),
        (weekdays, "Mo#1", "is not allowed"),
        (time_of_day, "24:01", "00:00 to 24:00"),
        (time_of_day, "six", "00:00 to 24:00"),
        (time_of_day, "22", "00:00 to 24:00"),
        (wall_time, "tomorrow", "write a date"),
        (wall_time, "2026-12-24 25:00", "write a date"),
    ],
)
def test_calendar_errors_list_the_allowed_values(read, text, says):
    with pytest.raises(ValueError, match=says) as raised:
        read(text)
    assert str(raised.value).startswith("cannot read")


CHRISTMAS = {"2026-12-26", "2026-12-27", "2026-12-28"}


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("2026-12-26..2026-12-28 Christmas", CHRISTMAS),
        ("2026-12-26 .. 2026-12-28 Christmas", CHRISTMAS),
        ("2026-12-26 - 2026-12-28 Christmas", CHRISTMAS),
        ("2026-12-26–2026-12-28", CHRISTMAS),
        ("2026-12-26 to 2026-12-28", CHRISTMAS),
        ("2026-12-26/2026-12-28", CHRISTMAS),
        ("26.12.2026 - 28.12.2026;Weihnachten", CHRISTMAS),
        ("12/26/2026", {"2026-12-26"}),
        ("2026/12/26,Boxing Day", {"2026-12-26"}),
        ('"2026-12-26","Boxing, Day"', {"2026-12-26"}),
        ("2026-1-5", {"2026-01-05"}),
        ("2026-12-26 - Boxing Day", {"2026-12-26"}),
        ("2026-12-26 to the family", {"2026-12-26"}),
        ("2026-12-26 14:00 closes early", {"2026-12-26"}),
    ],
)
def test_a_line_of_dates_is_parsed(line, expected):
    assert {str(day) for day in dates(line).added} == expected


@pytest.mark.parametrize(
    "line",
    ["2026-12-26 2026-12-28", "2026-12-26, 2026-12-28", "2026-12-26 .."],
)
def test_a_range_that_would_be_its_first_day_is_refused(line):
    with pytest.raises(ValueError, match="line 2 of the dates"):
        dates(f"2026-01-01\n{line}")
    with pytest.raises(ValueError, match="line 1 of the periods"):
        blackouts(line)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("2026-12-27 20:00..22:00 new switches", "2026-12-27 20:00..2026-12-27 22:00 new switches"),
        ("2026-12-27 20:00 - 22:00", "2026-12-27 20:00..2026-12-27 22:00"),
        ("2026-12-27 20:00 until 2026-12-28 6:00", "2026-12-27 20:00..2026-12-28 06:00"),
        ("24.12.2026 18:00 - 02.01.2027", "2026-12-24 18:00..2027-01-03 00:00"),
        ("2026-12-27 - switches", "2026-12-27 00:00..2026-12-28 00:00 - switches"),
    ],
)
def test_a_line_of_blackouts_is_parsed(line, expected):
    assert [str(blackout) for blackout in blackouts(line)] == [expected]
