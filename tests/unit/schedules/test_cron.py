"""Cron grammar and fire times, case by case. tests/properties/schedules/test_oracle.py has the broad sweep."""

from datetime import UTC, datetime
from itertools import islice
from math import inf

import pytest

from headworks.schedules.clock_change import ClockChange
from headworks.schedules.cron_expression import parse
from headworks.schedules.cron_times import count, instants, next_instant, previous_instant
from headworks.schedules.zones import zone_info


def at(text: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


def first(expression: str, start: str, number: int = 3, zone: str = "UTC", **given) -> list[str]:
    """The first instants after a start, in UTC."""
    policy = ClockChange(given.pop("gap", "cron"), given.pop("fold", "cron"))
    fire_times = islice(instants(parse(expression, **given), zone, at(start), inf, policy), number)
    return [datetime.fromtimestamp(timestamp, UTC).isoformat()[:19].removesuffix(":00") for timestamp in fire_times]


@pytest.mark.parametrize(
    ("expression", "start", "expected"),
    [
        ("* * * * *", "2026-01-31T23:59", ["2026-02-01T00:00", "2026-02-01T00:01"]),
        ("*/20 5-6 * * *", "2026-01-01T05:20", ["2026-01-01T05:40", "2026-01-01T06:00"]),
        ("10/25 0 * * *", "2026-01-01", ["2026-01-01T00:10", "2026-01-01T00:35", "2026-01-02T00:10"]),
        ("0 0 29 2 *", "2026-01-01", ["2028-02-29T00:00", "2032-02-29T00:00"]),
        ("0 0 13 * Fr", "2026-02-01", ["2026-02-06T00:00", "2026-02-13T00:00", "2026-02-20T00:00"]),  # either
        (
            "0 0 */2 * Mon",
            "2026-01-01",
            ["2026-01-05T00:00", "2026-01-19T00:00"],
        ),  # both, since the day begins with a star
        ("0 0 L * *", "2026-01-31", ["2026-02-28T00:00", "2026-03-31T00:00"]),
        ("0 0 L-1 2 *", "2027-03-01", ["2028-02-28T00:00"]),
        ("0 0 LW * *", "2026-05-01", ["2026-05-29T00:00", "2026-06-30T00:00"]),
        ("0 0 15W * *", "2026-02-01", ["2026-02-16T00:00", "2026-03-16T00:00", "2026-04-15T00:00"]),
        ("0 0 1W 8 *", "2026-01-01", ["2026-08-03T00:00"]),  # not 31 July
        ("0 0 * * 5#2", "2026-01-01", ["2026-01-09T00:00", "2026-02-13T00:00"]),
        ("0 0 * * FriL", "2026-01-01", ["2026-01-30T00:00", "2026-02-27T00:00"]),
        (
            "0 0 * * Sa-Mo",
            "2026-01-01",
            ["2026-01-03T00:00", "2026-01-04T00:00", "2026-01-05T00:00", "2026-01-10T00:00"],
        ),
        ("30 */30 * * * *", "2026-01-01", ["2026-01-01T00:00:30", "2026-01-01T00:30:30"]),
        ("0 0 0 1 1 ? 2030,2032", "2026-01-01", ["2030-01-01T00:00", "2032-01-01T00:00"]),
        ("@weekly", "2026-01-01", ["2026-01-04T00:00", "2026-01-11T00:00"]),
        (" @Hourly ", "2026-01-01", ["2026-01-01T01:00"]),
    ],
)
def test_cron_expressions_fire_at_the_expected_times(expression, start, expected):
    assert first(expression, start, len(expected)) == expected


@pytest.mark.parametrize(
    ("tokens", "day"),
    [
        ("Mo Mon 1", 5),
        ("Tu Tue 2", 6),
        ("We Wed 3", 7),
        ("Th Thu 4", 8),
        ("Fr Fri 5", 9),
        ("Sa Sat 6", 10),
        ("Su Sun 0 7", 11),
    ],
)
def test_weekday_tokens_map_to_their_days(tokens, day):
    for token in tokens.split():
        for spelled in (token, token.upper(), token.lower()):
            assert first(f"0 0 * * {spelled}", "2026-01-04T12:00", 2) == [
                f"2026-01-{day:02}T00:00",
                f"2026-01-{day + 7:02}T00:00",
            ]


@pytest.mark.parametrize(
    ("expression", "gap", "fold", "expected"),
    [  # Berlin goes from 02:00 to 03:00 on 29 March 2026 (01:00 UTC), and back on 25 October (01:00 UTC)
        ("30 2 29 3 *", "cron", "cron", ["2026-03-29T01:00"]),
        ("30 2 29 3 *", "run_before", "cron", ["2026-03-29T00:59:59"]),
        ("30 2 29 3 *", "skip", "cron", ["2027-03-29T00:30"]),
        ("0,30 2,3 29 3 *", "cron", "cron", ["2026-03-29T01:00", "2026-03-29T01:30"]),  # 02:00, 02:30 and 03:00 are one
        ("0 */2 29 3 *", "cron", "cron", ["2026-03-28T23:00", "2026-03-29T02:00"]),
        ("30 2 25 10 *", "cron", "cron", ["2026-10-25T00:30", "2027-10-25T00:30"]),
        ("30 2 25 10 *", "cron", "second", ["2026-10-25T01:30", "2027-10-25T00:30"]),
        ("30 2 25 10 *", "cron", "both", ["2026-10-25T00:30", "2026-10-25T01:30"]),
        (
            "*/30 2 25 10 *",
            "cron",
            "cron",
            ["2026-10-25T00:00", "2026-10-25T00:30", "2026-10-25T01:00", "2026-10-25T01:30"],
        ),
        ("*/30 2 25 10 *", "cron", "first", ["2026-10-25T00:00", "2026-10-25T00:30", "2027-10-25T00:00"]),
    ],
)
def test_dst_transitions_follow_the_gap_and_fold_policies(expression, gap, fold, expected):
    assert first(expression, "2026-01-01", len(expected), "Europe/Berlin", gap=gap, fold=fold) == expected


@pytest.mark.parametrize(
    ("expression", "says"),
    [
        ("* * * *", "it has 4 fields; use 5"),
        ("", "it has 0 fields"),
        ("60 * * * *", "minute field: '60' is not allowed; use 0-59"),
        ("* 24 * * *", "hour field: '24'"),
        ("* * 0 * *", "day field: '0' is not allowed; use 1-31"),
        ("* * * Foo *", "month field: 'FOO' is not allowed; use 1-12 and Jan, Feb"),
        ("* * * * 8", "weekday field: '8' is not allowed; use 0-7 and Sun, Mon"),
        ("* * * * L", "5L for the last Friday"),
        ("* * * * 5#6", "use 1-5 after the #"),
        ("* * L-31 * *", "L-1 to L-30"),
        ("*/0 * * * *", "use a step of 1-59"),
        ("*/x * * * *", "use a step of 1-59"),
        ("50-10 * * * *", "write 50-59,0-10"),
        ("? * * * *", "minute field"),
        ("1,,2 * * * *", "minute field: '' is not allowed"),
        ("٣ * * * *", "minute field"),
        ("* * * * * * 1969", "year field: '1969' is not allowed; use 1970-2099"),
        ("0 0 31 2 *", "never matches a date"),
        ("0 0 0 29 2 ? 2027", "never matches a date"),
        ("0 0 31W 4,6 *", "never matches a date"),
        ("@reboot", "trigger 'on-start'"),
        ("@every 5m", "trigger 'every'"),
        ("@fortnightly", "@yearly"),
    ],
)
def test_errors_report_the_field_token_and_allowed_values(expression, says):
    with pytest.raises(ValueError) as raised:
        parse(expression)
    assert says in str(raised.value)
    assert str(raised.value).startswith("cannot ")


def test_hashed_cron_fields_are_stable_and_distributed():
    tables = [parse("H H(1-4) * * *", seed=f"main/job{n}") for n in range(600)]
    assert tables == [parse("H H(1-4) * * *", seed=f"main/job{n}") for n in range(600)]
    assert {table.hours for table in tables} == {1 << hour for hour in range(1, 5)}
    assert len({table.minutes for table in tables}) == 60
    assert parse("H * * * *", seed="main/report").minutes == 1 << 46  # must not change with a release
    assert {parse("H/15 * * * *", seed=str(n)).minutes.bit_count() for n in range(40)} == {4}
    assert {parse("5~9 * * * *", seed=str(n)).minutes for n in range(200)} == {1 << n for n in range(5, 10)}
    assert all(parse("0 0 H * *", seed=str(n)).days < 1 << 29 for n in range(200))  # a day that each month has


def test_searching_sparse_and_past_schedules_terminates():
    monday = parse("0 0 29 2 Mo", days="and")
    assert next_instant(monday, "UTC", at("2072-03-01")) == at("2112-02-29")  # over 2100, the longest wait there is
    assert next_instant(parse("0 0 0 1 1 ? 2020"), "UTC", at("2026-01-01")) is None
    assert previous_instant(parse("0 0 0 1 1 ? 2030"), "UTC", at("2026-01-01")) is None
    assert previous_instant(parse("0 0 0 1 1 ? 2030"), "America/New_York", at("1970-06-01")) is None
    with pytest.raises(ValueError, match="never matches a date"):
        parse("0 0 30 2 Mo", days="and")


def test_fractions_of_a_second_count():
    table = parse("* * * * *")
    minute = at("2026-01-01T00:01")
    assert [next_instant(table, "UTC", minute + delta) for delta in (-0.5, 0, 0.5)] == [
        minute,
        minute + 60,
        minute + 60,
    ]
    assert [previous_instant(table, "UTC", minute + delta) for delta in (-0.5, 0, 0.5)] == [
        minute - 60,
        minute - 60,
        minute,
    ]
    assert [count(table, "UTC", minute, minute + delta) for delta in (0, 59.5, 60, 60.5)] == [0, 0, 1, 1]


def test_count_of_a_long_range_is_exact():
    assert (
        count(parse("* * * * *"), "Europe/Berlin", at("1990-01-01"), at("2030-01-01"))
        == (at("2030-01-01") - at("1990-01-01")) // 60
    )
    assert count(parse("0 9 * * Mo-Fr"), "UTC", at("2026-01-01"), at("2027-01-01")) == 261


def test_an_unknown_zone_gets_a_suggestion():
    assert zone_info("Europe/London").key == "Europe/London"
    for name, hint in (
        ("Europe/Londn", "did you mean 'Europe/London'"),
        ("Europe", ""),
        ("../etc/passwd", ""),
        ("", "use an IANA name"),
    ):
        with pytest.raises(ValueError, match="cannot find the time zone") as raised:
            zone_info(name)
        assert hint in str(raised.value)
