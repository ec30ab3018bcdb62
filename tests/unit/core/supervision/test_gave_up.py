"""Giving up on a service is reported exactly once."""

from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import Every, OnStart
from headworks.model.specs import PlatformSpec, Restart, UnitSpec
from headworks.model.state import Exit, Now, State


def test_giving_up_on_a_service_is_reported_once() -> None:
    unit = UnitSpec("main", "web", "service", ("x",), "/", triggers=(OnStart(),), restart=Restart("never"))
    state, kinds = State(), []
    for at, event in enumerate(
        (
            e.BootSeen(1, {}),
            e.ConfigApplied(PlatformSpec("p", {"main/web": unit})),
            e.RunStarted("main/web#1", 7, 1.0),
            e.RunEnded("main/web#1", Exit(code=4)),
            e.ClockSet(0.0),
        )
    ):
        now = Now(float(at), float(at))
        turn = step(state, [event], now)
        kinds += [note.kind for note in turn.events]
        state = turn.state
    assert kinds.count("GaveUp") == 1


def test_success_resets_the_consecutive_failures_of_a_task() -> None:
    unit = UnitSpec("main", "job", "task", ("x",), "/", triggers=(Every(10.0),))
    state = step(State(), [e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("p", {"main/job": unit}))], Now(0, 0)).state
    failures = []
    for number, code in enumerate((0, 0, 3, 3, 0), 1):
        now = Now(10.0 * number, 10.0 * number)
        state = step(state, [e.ClockSet(0.0)], now).state
        run = f"main/job#{number}"
        state = step(state, [e.RunStarted(run, 7, now.steady), e.RunEnded(run, Exit(code=code))], now).state
        failures.append(state.instances["main/job"].failures)
    assert failures == [0, 0, 1, 2, 0]
