"""Parsing of time ranges and future times on the command line."""

from datetime import datetime

import pytest
from click.testing import CliRunner

from headworks.cli.commands.schedules import backfill
from headworks.cli.context import CliContext
from headworks.errors import Refused
from headworks.operations.times import ahead, end, instant


def at(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


NOW = at("2026-12-17 17:39")


@pytest.mark.parametrize(
    ("typed", "begin", "meant"),
    [
        ("2026-12-10 00:00:20", "2026-12-10", "2026-12-10 00:00:20"),  # a past range
        ("17:37", "2026-12-17 17:00", "2026-12-17 17:37"),
        ("17:37", "2026-12-10 18:00", "2026-12-11 17:37"),
        ("17:37", "2026-12-17 17:39", "2026-12-18 17:37"),
        ("2026-12-10", "2026-12-10", "2026-12-10 23:59:59"),
        ("9999-12-31", "2026-12-10", "9999-12-31 23:59:59"),
        ("2h", "2026-12-10", "2026-12-17 19:39"),
        ("yesterday", "2026-12-10", "2026-12-16 23:59:59"),
    ],
)
def test_the_end_of_a_range_follows_its_start(typed: str, begin: str, meant: str) -> None:
    assert end(typed, at(begin), NOW) == at(meant)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("9:00", "2026-12-17 09:00"),
        ("14:05", "2026-12-17 14:05"),
        ("21", "2026-12-17 21:00"),
        ("14:05-05:00", "2026-12-17 14:05-05:00"),
        ("2 hours ago", "2026-12-17 15:39"),
        ("1 hour 30 min", "2026-12-17 16:09"),
        ("90mins", "2026-12-17 16:09"),
        ("3 days", "2026-12-14 17:39"),
        ("yesterday", "2026-12-16 00:00"),
        ("yesterday 9:00", "2026-12-16 09:00"),
        ("14:05:30", "2026-12-17 14:05:30"),
        ("2026-12-01 6:00", "2026-12-01 06:00"),
        ("2026-12-01T06:00", "2026-12-01 06:00"),
        ("2026-12-01", "2026-12-01 00:00"),
        ("2026-12-01 06:00+00:00", "2026-12-01 06:00+00:00"),
    ],
)
def test_times_are_parsed_relative_to_now(typed: str, meant: str) -> None:
    assert instant(typed, NOW) == at(meant)


@pytest.mark.parametrize(
    "typed", ["12-20", "2027", "2026-12", "25", "20:00-21:00", "25:00", "2026-13-01", "5 dours", ""]
)
def test_an_invalid_time_or_date_is_refused(typed: str) -> None:
    with pytest.raises(Refused, match="as a time"):
        instant(typed, NOW)


def test_a_range_that_ends_before_it_begins_is_refused() -> None:
    with pytest.raises(Refused, match="the range begins at 2026-12-17 17:39:00"):
        end("2026-12-10", NOW, NOW)
    with pytest.raises(Refused, match="is in the past"):
        ahead("2026-12-10", NOW)


def test_a_backfill_does_not_guess_whether_its_end_is_a_day_or_an_hour() -> None:
    with pytest.raises(Refused, match="cannot parse '21' as an end time") as refused:
        CliRunner().invoke(backfill, ["greet", "2026-12-20", "21"], obj=CliContext(), catch_exceptions=False)
    assert refused.value.hint == "use a date such as 2026-12-21 or a time such as 21:00"
