"""Service windows against a minute-by-minute oracle: every opening, closing and restart."""

from datetime import UTC, date, datetime
from itertools import takewhile

import pytest

from headworks.schedules.calendar import Window, dates, time_of_day, weekdays
from headworks.schedules.windows import changes, is_open, next_change
from support.time_oracle import DAY_S, Walk, walk

EPOCH = date(1970, 1, 1).toordinal()
HOLIDAYS = dates("2026-03-27\n2026-04-03\n2026-10-26")
WINDOWS = {  # days, start, stop, restart
    "day": ("Mo-Fr", "06:30", "22:00", "12:00"),
    "night": ("Su-Th", "22:00", "06:00", "02:30 03:00"),
    "weekend nights": ("Sa Su", "23:30", "02:30", ""),
    "within the hour that is missing": ("Su", "02:15", "02:45", "02:30"),
    "shifts": ("Mo-Su", "00:00 02:30 08:00", "02:00 03:00 08:01", ""),
    "whole days": ("Mo-Fr", "00:00", "24:00", "01:30"),
    "a day and a night": ("We", "12:00", "12:00", "00:00"),
}


def first_at(clock: Walk, wall: int) -> int:
    """The first instant at which the clock shows a time, or has passed it by jumping."""
    if wall in clock.seen:
        return clock.seen[wall][0]
    return next(at for low, high, at in clock.jumps if low <= wall < high)


def marked(clock: Walk, name: str) -> tuple[set[int], set[int]]:
    """The minutes at which a window is open, and those at which it restarts, by marking each interval on the walk."""
    days, starts, stops, restarts = WINDOWS[name]
    names = ["Mo", "Tu", "We", "Th", "Fr", "Sa", "Su"]
    low, _, high = days.partition("-")
    listed = names[names.index(low) :] + names[: names.index(low)] if high else days.split()
    listed = listed[: listed.index(high) + 1] if high else listed
    minutes: set[int] = set()
    again: set[int] = set()
    for day in clock.days[2:-3]:
        again |= {first_at(clock, day * DAY_S + time_of_day(text)) for text in restarts.split()}
        if names[date.fromordinal(day).weekday()] not in listed or date.fromordinal(day) in HOLIDAYS:
            continue
        for start in map(time_of_day, starts.split()):
            ends = [time_of_day(stop) + more for stop in stops.split() for more in (0, DAY_S)]
            end = min(end for end in ends if end > start)
            minutes.update(range(first_at(clock, day * DAY_S + start), first_at(clock, day * DAY_S + end), 60))
    return minutes, {at for at in again if at in minutes and at - 60 in minutes}


@pytest.mark.parametrize("name", WINDOWS)
@pytest.mark.parametrize(
    ("zone", "month", "day"), [("Europe/Berlin", 3, 16), ("Europe/Berlin", 10, 12), ("Australia/Lord_Howe", 3, 25)]
)  # clocks change on 29 March, 25 October and 5 April
def test_windows_match_a_brute_force_walk(zone, month, day, name):
    start = int(datetime(2026, month, day, tzinfo=UTC).timestamp())
    clock = walk(zone, start, start + 25 * DAY_S)
    minutes, restarts = marked(clock, name)
    days, *times = WINDOWS[name]
    window = Window(weekdays(days) - HOLIDAYS, *(tuple(map(time_of_day, text.split())) for text in times), zone)

    inner = range(start + 4 * DAY_S, start + 20 * DAY_S, 60)
    expected = [(at, "open") for at in inner[1:] if at in minutes and at - 60 not in minutes]
    expected += [(at, "close") for at in inner[1:] if at not in minutes and at - 60 in minutes]
    expected += [(at, "restart") for at in inner[1:] if at in restarts]
    actual = [(change.at, change.kind) for change in takewhile(lambda c: c.at < inner[-1], changes(window, inner[0]))]
    assert actual == sorted(expected)
    assert len(actual) > 1
    for at, _ in actual:
        assert [is_open(window, at + more) for more in (-60, 0)] == [at + more in minutes for more in (-60, 0)]
        following = next_change(window, at - 1)
        assert following is not None
        assert following.at == at
