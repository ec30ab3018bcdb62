"""`hw next`: upcoming runs, and the skipped ones with their reasons."""

from datetime import UTC, datetime
from typing import Any

import pytest

from headworks.core.fold import fold
from headworks.model import events as e
from headworks.model.scheduling.triggers import Cron, Every, Hours, Manual, Trigger
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Now, Request, State
from headworks.schedules.calendar import Blackout, DayRule, Window, dates, weekdays
from headworks.schedules.clock_change import ClockChange
from headworks.system.views.upcoming import Range, next_of_each, upcoming

NOW = Now(5000.0, 5000.0)  # a Thursday in 1970, 01:23:20
DAY_S = 86_400.0
OVERLAP = "another run starts at the same time (overlap: skip)"
HELD = "held by an operator"
SOON = "paused until 1970-01-01 02:30 UTC"


def _state(*requests: Request, **units: Trigger) -> State:
    specs = {
        f"main/{name}": UnitSpec("main", name, "task", ("x",), "/", triggers=(trigger,))
        for name, trigger in units.items()
    }
    seen = [
        e.BootSeen(1, {}),
        e.ConfigApplied(PlatformSpec("p", specs)),
        *(e.Requested(request) for request in requests),
    ]
    return fold(State(), seen, NOW)


def _asked(verb: Any, unit: str, **args: float) -> Request:
    return Request("r", verb, (f"main/{unit}",), "uid 0", 0.0, args)


def test_the_next_firing_of_each_unit_is_listed() -> None:
    state = _state(
        _asked("pause", "rests"), often=Every(600.0), hourly=Cron("0 * * * *"), rests=Every(60.0), never=Manual()
    )
    firings = next_of_each(state, NOW, Range(5000.0, suppressed=True))
    assert [(firing.at, firing.unit, firing.suppressed) for firing in firings] == [
        (5040.0, "main/rests", "paused"),
        (5400.0, "main/often", ""),
        (7200.0, "main/hourly", ""),
    ]
    assert [firing.unit for firing in next_of_each(state, NOW, Range(5000.0))] == ["main/often", "main/hourly"]


def test_firings_of_all_schedules_are_merged_in_order() -> None:
    state = _state(often=Every(600.0), hourly=Cron("0 * * * *"), never=Manual())
    firings = [(firing.at, firing.unit) for firing in upcoming(state, NOW, Range(5000.0, count=5))]
    assert firings == [
        (5400.0, "main/often"),
        (6000.0, "main/often"),
        (6600.0, "main/often"),
        (7200.0, "main/hourly"),
        (7200.0, "main/often"),
    ]
    only = upcoming(state, NOW, Range(5000.0, until=7200.0, units=frozenset({"main/hourly"})))
    assert [firing.at for firing in only] == [7200.0]


def test_suppressed_firings_have_a_reason() -> None:
    rule = DayRule(weekdays("Mo-Sa"), dates("1970-01-03"), excluded_by="inventory")
    blackout = Blackout(int(DAY_S), int(1.5 * DAY_S), "stocktaking")
    state = _state(daily=Cron("0 6 * * *", days=rule, blackouts=(blackout,)))
    firings = upcoming(state, NOW, Range(5000.0, count=5, suppressed=True))
    assert [firing.suppressed for firing in firings] == [
        "",
        "blackout stocktaking",
        "1970-01-03 is excluded by `except: inventory`",
        "1970-01-04 is not a scheduled day",
        "",
    ]
    real = upcoming(state, NOW, Range(5000.0, count=2))
    assert [firing.at for firing in real] == [firings[0].at, firings[4].at]


@pytest.mark.parametrize(
    ("verb", "args", "reasons"),
    [
        ("pause", {"until": 6000.0}, ["paused until 1970-01-01 01:40 UTC"] * 2 + [""]),
        ("pause", {}, ["paused"] * 3),
        ("hold", {}, ["held by an operator"] * 3),
    ],
)
def test_pauses_and_holds_are_suppression_reasons(verb: str, args: dict[str, float], reasons: list[str]) -> None:
    state = _state(_asked(verb, "often", **args), often=Every(500.0))
    assert [firing.suppressed for firing in upcoming(state, NOW, Range(5000.0, count=3, suppressed=True))] == reasons
    assert len(upcoming(state, NOW, Range(5000.0, until=6500.0))) == reasons.count("")


def test_firings_skipped_by_dst_are_reported() -> None:
    """London's clocks in 2026: forward on 29 March, back on 25 October."""
    state = _state(
        twice=Cron("30 1 * 10 SuL", "Europe/London"),
        skips=Cron("30 1 * 3 SuL", "Europe/London", clock=ClockChange(gap="skip")),
        moves=Cron("30 1 * 3 SuL", "Europe/London"),
    )
    begin = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
    firings = upcoming(state, NOW, Range(begin, count=5, suppressed=True))
    assert [
        (f"{datetime.fromtimestamp(firing.at, UTC):%m-%d %H:%M}", firing.unit, firing.suppressed) for firing in firings
    ][:4] == [
        ("03-29 01:00", "main/moves", ""),
        ("03-29 01:00", "main/skips", "clocks go forward from 01:00 to 02:00"),
        ("10-25 00:30", "main/twice", ""),
        ("10-25 01:30", "main/twice", "clocks go back from 02:00 to 01:00, and only the first occurrence is used"),
    ]
    real = [firing.unit for firing in upcoming(state, NOW, Range(begin, count=3))]
    assert real == ["main/moves", "main/twice", "main/moves"]


@pytest.mark.parametrize(("overlap", "reasons"), [("skip", ["", OVERLAP, ""]), ("buffer_one", ["", "", ""])])
def test_two_triggers_at_one_instant_are_one_run_or_two(overlap: Any, reasons: list[str]) -> None:
    triggers = (Every(600.0), Every(1200.0, overlap=overlap))
    spec = UnitSpec("main", "often", "task", ("x",), "/", triggers=triggers)
    seen = [e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("p", {"main/often": spec}))]
    state = fold(State(), seen, NOW)
    firings = upcoming(state, NOW, Range(5500.0, count=3, suppressed=True))
    assert [(firing.at, firing.suppressed) for firing in firings] == list(
        zip([6000.0, 6000.0, 6600.0], reasons, strict=True)
    )
    assert len(upcoming(state, NOW, Range(5500.0, until=6600.0))) == reasons.count("")


@pytest.mark.parametrize(
    ("verb", "args", "hours", "rests"),
    [
        (
            "pause",
            {"until": 9000.0},
            [(7200.0, SOON), (9000.0, ""), (10_800.0, "")],
            [(9000.0, "")],
        ),
        ("pause", {}, [(7200.0, "paused"), (10_800.0, "paused"), (93_600.0, "paused")], [(5000.0, "paused")]),
        ("hold", {}, [(7200.0, HELD), (10_800.0, HELD), (93_600.0, HELD)], [(5000.0, HELD)]),
    ],
)
def test_a_pause_suppresses_hours_and_fixed_delay_schedules(
    verb: str, args: dict[str, float], hours: Any, rests: Any
) -> None:
    window = Window(start=(7200,), stop=(10_800,))
    for trigger, expected in ((Hours(window), hours), (Every(30.0, pause=True), rests)):
        state = _state(_asked(verb, "unit", **args), unit=trigger)
        firings = upcoming(state, NOW, Range(5000.0, count=3, suppressed=True))
        assert [(firing.at, firing.suppressed) for firing in firings] == expected


def test_a_pause_does_not_suppress_past_firings() -> None:
    state = _state(_asked("pause", "often"), often=Every(500.0))
    firings = upcoming(state, NOW, Range(4000.0, count=3, suppressed=True))
    assert [(firing.at, firing.suppressed) for firing in firings] == [(4500.0, ""), (5000.0, ""), (5500.0, "paused")]


def test_hours_pauses_between_runs_and_booked_runs_are_shown() -> None:
    window = Window(start=(7200,), stop=(10_800,))
    state = _state(_asked("run", "once", at=9000.0), pit=Hours(window), rests=Every(30.0, pause=True), once=Manual())
    firings = [(firing.at, firing.unit, firing.trigger) for firing in upcoming(state, NOW, Range(4999.0, count=4))]
    assert firings == [
        (5000.0, "main/rests", "30 s after the previous run"),
        (7200.0, "main/pit", "service hours begin"),
        (9000.0, "main/once", "scheduled by request r"),
        (10_800.0, "main/pit", "service hours end"),
    ]
