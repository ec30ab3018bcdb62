"""The built-in watchdog of a stage is more tolerant than one that a user has configured."""

import pytest

from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import Now, State

RUN, NOW = "main/copy#1", Now(1000.0, 1000.0)


@pytest.mark.parametrize(
    ("watchdog_s", "is_ready", "misses", "is_stopped"),
    [(None, True, 1, False), (None, True, 2, True), (None, False, 5, False), (10.0, True, 1, True)],
)
def test_missed_heartbeats_trigger_the_stage_watchdog(
    watchdog_s: float | None, is_ready: bool, misses: int, is_stopped: bool
) -> None:
    unit = UnitSpec(
        "main", "copy", "service", ("x",), "/", ready=Ready("notify"), triggers=(OnStart(),),
        stage=StageSpec("a", ("b",)), watchdog_s=watchdog_s,
    )  # fmt: skip
    state = step(State(), [e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("p", {"main/copy": unit}))], NOW).state
    state = step(state, [e.RunStarted(RUN, 7, NOW.steady), *[e.RunReady(RUN, "ready")] * is_ready], NOW).state
    state = step(state, [e.WatchdogMissed(RUN, misses=misses)], NOW).state
    assert (state.instances["main/copy"].run.stop_kind == "watchdog") is is_stopped
