"""Early, late and duplicate events have no unintended effects."""

from headworks.core.fold import fold
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import Every, OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from headworks.model.state import Now, State, Status

NOW = Now(1000.0, 1000.0)


def _starting(unit: UnitSpec) -> State:
    spec = PlatformSpec("p", {unit.full_name: unit})
    return step(State(), [e.BootSeen(1, {}), e.ConfigApplied(spec)], NOW).state


def test_readiness_may_precede_the_start_event() -> None:
    unit = UnitSpec("main", "web", "service", ("x",), "/", ready=Ready("log", pattern="up"), triggers=(OnStart(),))
    state = fold(
        _starting(unit), [e.RunReady("main/web#1", "its log says so"), e.RunStarted("main/web#1", 7, 1000.0)], NOW
    )
    web = state.instances["main/web"]
    assert (web.status, web.reason) == (Status.READY, "its log says so")
    assert web.run is not None and web.run.pid == 7


def test_schedules_are_reevaluated_after_a_clock_step() -> None:
    state = _starting(UnitSpec("main", "often", "task", ("x",), "/", triggers=(Every(3600.0),)))
    assert state.instances["main/often"].run is None
    later = Now(1001.0, 1000.0 + 2 * 3600)
    turn = step(state, [e.ClockSet(2 * 3600 - 1.0)], later)
    assert turn.state.instances["main/often"].run is not None
    assert any(note.kind == "ClockSet" for note in turn.events)


def test_the_unready_reason_is_cleared_on_readiness() -> None:
    unit = UnitSpec("main", "web", "service", ("x",), "/", ready=Ready("log", pattern="up"), triggers=(OnStart(),))
    for status, kept in (("not ready yet: connection refused", ""), ("warming up", "warming up")):
        state = fold(_starting(unit), [e.RunStatus("main/web#1", status), e.RunReady("main/web#1", "")], NOW)
        run = state.instances["main/web"].run
        assert run is not None and run.status == kept
