"""Pausing all schedules records the requester and the reason, and also applies to schedules added later."""

from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import Cron, Trigger
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Now, Pause, Request, State
from headworks.system.api.supervision.pauses import pauses_in

NOW = Now(1000.0, 1_777_896_000.0)
LATER = Now(1060.0, NOW.wall + 60)
HOURLY = (Cron("0 * * * *"),)


def _applied(state: State, **triggers: tuple[Trigger, ...]) -> State:
    units = [UnitSpec("main", name, "task", ("x",), "/", triggers=own) for name, own in triggers.items()]
    return step(
        state, [e.ConfigApplied(PlatformSpec("p", {unit_spec.full_name: unit_spec for unit_spec in units}))], NOW
    ).state


def _asked(state: State, verb: str, now: Now = NOW, **args: object) -> State:
    request = Request(f"r-{verb}", verb, ("main/a", "main/b"), "alice", now.wall, args)  # type: ignore[arg-type]
    return step(state, [e.Requested(request)], now).state


def test_a_global_pause_covers_schedules_added_later() -> None:
    state = _asked(_applied(State(), a=HOURLY, b=HOURLY), "pause", everything=True, reason="new disks")
    state = _applied(state, a=HOURLY, b=HOURLY, c=HOURLY, by_hand=())
    (pause,) = pauses_in(state, NOW.wall)
    assert (pause.by, pause.reason, pause.until, pause.everything) == ("alice", "new disks", None, True)
    assert pause.units == ["main/a", "main/b", "main/c"]
    assert state.trigger_states["main/by_hand"].paused_until is None


def test_pausing_some_units_does_not_affect_others() -> None:
    state = _asked(_applied(State(), a=HOURLY, b=HOURLY), "pause", until=LATER.wall)
    state = _applied(state, a=HOURLY, b=HOURLY, c=HOURLY)
    assert [pause.units for pause in pauses_in(state, NOW.wall)] == [["main/a", "main/b"]]
    assert pauses_in(state, LATER.wall) == []


def test_a_resumed_unit_forgets_who_paused_it() -> None:
    state = _asked(_applied(State(), a=HOURLY, b=HOURLY), "pause", everything=True)
    assert state.trigger_states["main/a"].pause == Pause("alice", NOW.wall, "", everything=True)
    state = _asked(state, "resume", LATER)
    assert state.trigger_states["main/a"].pause is None
    assert pauses_in(state, LATER.wall) == []
