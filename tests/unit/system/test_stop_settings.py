"""Boot receives changed stop settings for live runs."""

import asyncio
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, Stop, UnitSpec
from headworks.model.state import Now, State
from headworks.system.boot.stop_settings import StopSettings

RUNS = [f"main/web.{number}#1" for number in (1, 2, 3)]


class _Boot:
    """A fake boot with three instances and a grace period of 10 s."""

    def __init__(self) -> None:
        self.stops = {run: {"signal": "TERM", "grace_s": 10.0, "rank": 0.0, "to": "all"} for run in RUNS}
        self.calls = 0

    async def call(self, op: str, **fields: Any) -> dict[str, Any]:
        self.calls += 1
        if op == "set_stop":
            self.stops |= fields["runs"]
        return {"runs": [{"run": run, "state": "running", "stop": stop} for run, stop in self.stops.items()]}

    @property
    def graces(self) -> list[float]:
        return [stop["grace_s"] for stop in self.stops.values()]


def _applied(command: str, grace_s: float) -> e.ConfigApplied:
    unit = UnitSpec(
        "main", "web", "service", (command,), "/",
        ready=Ready("spawned"), triggers=(OnStart(),), instances=3, stop=Stop(grace_s=grace_s),
    )  # fmt: skip
    return e.ConfigApplied(PlatformSpec("p", {"main/web": unit}, root="/"))


def _later(state: State, at: float, *events: e.Event) -> State:
    return step(state, events, Now(at, at)).state


def _running() -> State:
    state = _later(State(), 0.0, e.BootSeen(1, {}), _applied("old", 10.0))
    return _later(state, 1.0, *(e.RunStarted(run, 7, 1.0) for run in RUNS))


def _sent(*states: State, before: State | None = None) -> _Boot:
    """Boot after these commits. `before`: the state when it is connected."""
    boot = _Boot()

    async def scenario() -> None:
        controller: Any = SimpleNamespace(state=before or _running())
        settings = StopSettings(controller)
        await settings.boot_seen(boot, set(RUNS))  # type: ignore[arg-type]
        for state in states:
            controller.state = state
            await settings.send_changes()

    asyncio.run(scenario())
    return boot


def test_live_runs_stop_with_the_applied_settings() -> None:
    changed = _later(_running(), 100.0, _applied("old", 3.0))
    boot = _sent(changed)
    assert boot.graces == [3.0, 3.0, 3.0]
    assert _sent(changed, changed).calls == boot.calls, "boot is told once"


def test_another_program_keeps_its_own_settings_until_its_turn() -> None:
    assert _sent(_later(_running(), 100.0, _applied("new", 3.0))).graces == [10.0, 10.0, 10.0]


def test_a_stop_in_progress_keeps_its_settings() -> None:
    state = _later(_running(), 100.0, _applied("old", 3.0))
    run = state.instances["main/web.1"].run
    assert run is not None
    state.instances["main/web.1"] = replace(state.instances["main/web.1"], run=replace(run, stop_at=100.0))
    assert _sent(state).graces == [10.0, 3.0, 3.0]


def test_boot_receives_stop_settings_before_the_stop_request() -> None:
    """The previous boot was killed between the decision and the request."""
    state = _later(_running(), 100.0, _applied("old", 3.0))
    run = state.instances["main/web.1"].run
    assert run is not None
    state.instances["main/web.1"] = replace(state.instances["main/web.1"], run=replace(run, stop_at=100.0))
    assert _sent(before=state).graces == [3.0, 3.0, 3.0]
