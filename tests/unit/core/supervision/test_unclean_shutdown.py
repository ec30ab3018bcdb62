"""A platform start reports the runs that an unclean shutdown interrupted."""

import pytest

from headworks.core.fold import fold
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Now, State

NOW, RUN = Now(0, 0), "main/web#1"
WEB = UnitSpec("main", "web", "service", ("web",), "/", triggers=(OnStart(),))


@pytest.mark.parametrize(
    ("had_started", "boot", "expected"),
    [
        pytest.param(True, e.BootSeen(2, {}), {"lost_runs": 1}, id="power cut"),
        pytest.param(True, e.BootSeen(2, {}, (RUN,), without_process=(RUN,)), {"lost_runs": 1}, id="synced record"),
        pytest.param(True, e.BootSeen(2, {}, ended=(RUN,)), {}, id="orderly shutdown"),
        pytest.param(True, e.BootSeen(2, {RUN: 7}), {}, id="adopted"),
        pytest.param(True, e.BootSeen(2, {}, restored_start=1), {}, id="restored"),
        pytest.param(False, e.BootSeen(2, {}), {}, id="shutdown before the spawn"),
    ],
)
def test_only_runs_that_vanished_indicate_an_unclean_shutdown(had_started, boot, expected):
    state = step(State(), [e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("p", {"main/web": WEB}))], NOW).state
    if had_started:
        state = step(state, [e.RunStarted(RUN, 7, 0.0)], NOW).state
    (event,) = (event for event in fold(state, [boot], NOW).events if event.kind == "PlatformStarted")
    assert event.data == expected
    assert ("unclean shutdown" in event.text) == bool(expected)
