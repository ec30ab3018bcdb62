"""Configurations that would crash the loop are rejected. Once stored, they would crash every successor too."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.core.turn import step
from headworks.errors import Refused
from headworks.model import events as e
from headworks.model.scheduling.triggers import After, Cron, Every, OnStart, StoreChange
from headworks.model.specs import PlatformSpec, Probe, Ready, Restart, Stop, UnitSpec
from headworks.model.state import Now, State
from headworks.system.requests import validate

NOW = Now(1000.0, 1000.0)
UNIT = UnitSpec("main", "web", "service", ("x",), "/", triggers=(OnStart(),))


def _check(*units: UnitSpec, size_max: int = 10_000) -> None:
    validate.check_config(State(), PlatformSpec("p", {unit.full_name: unit for unit in units}), NOW, size_max)


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"name": "../../etc"}, "names must consist of"),
        ({"name": "web.1"}, "names must consist of"),
        ({"command": ()}, "the command is missing"),
        ({"instances": -1}, "the instance count is negative"),
        ({"instances": 10**9}, "more than 100000 instances"),
        ({"depends_on": {"main/db": "ready"}}, "unknown unit main/db"),
        ({"depends_on": {"main/web": "ready"}}, "dependency cycle main/web → main/web"),
        ({"triggers": (After({"main/db": "failed"}),)}, "unknown unit main/db"),
        ({"triggers": (Every(0.0),)}, "the minimum interval"),
        ({"triggers": (Cron("every monday"),)}, "evaluation failed"),
        ({"triggers": (Cron("* * * * *", "Atlantis/Capital"),)}, "evaluation failed"),
        ({"triggers": (StoreChange("no slash"),)}, "no slash"),
        ({"triggers": (StoreChange("/"),)}, "cannot be watched"),
        ({"triggers": (StoreChange("/app/main"),)}, "cannot be watched"),
        ({"stop": Stop("TERM; reboot")}, "unknown signal"),
        ({"stop": Stop(grace_s=-1.0)}, r"`grace_s` is out of range \(-1\)"),
        ({"restart": Restart(backoff_s=-0.1)}, "`backoff_s`"),
        ({"ready": Ready("log", pattern="(")}, "invalid pattern"),
        ({"ready": Ready("http")}, "has no target"),
        ({"health": Probe("exec", "rm -rf /")}, "invalid target"),
        ({"health": Probe("tcp", ("80",))}, "invalid target"),
        ({"env": {"X": "x" * 20_000}}, "the unit definition exceeds"),
    ],
)
def test_input_that_would_crash_the_loop_is_refused(change: dict[str, Any], said: str) -> None:
    _check(UNIT)
    with pytest.raises(Refused, match=said):
        _check(msgspec.structs.replace(UNIT, **change))


TEXT = st.text(max_size=12)
NUMBER = st.floats(0.1, 1e6) | st.sampled_from([0.0, 1.0, 60.0])
PROBE = st.none() | st.builds(
    Probe, st.sampled_from(["http", "tcp", "exec"]), TEXT | st.tuples(TEXT), NUMBER, NUMBER, st.integers(0, 5)
)
TRIGGER = (
    st.builds(OnStart)
    | st.builds(Every, NUMBER)
    | st.builds(
        Cron,
        st.sampled_from(["* * * * *", "0 0 31 2 *", "x", ""]) | TEXT,
        st.sampled_from(["UTC", "Europe/London", "../x", ""]),
    )
    | st.builds(
        After, st.dictionaries(st.sampled_from(["main/a", "main/b", "main/c"]), st.sampled_from(["ready", "failed"]))
    )
)
KIND = st.sampled_from(["spawned", "alive", "log", "http", "exec", "notify"])
UNITS = st.builds(
    UnitSpec,
    app=st.just("main"),
    name=st.sampled_from(["a", "b", "c"]),
    kind=st.sampled_from(["service", "task"]),
    command=st.just(("x",)),
    directory=TEXT,
    instances=st.none() | st.integers(0, 4),
    depends_on=st.dictionaries(
        st.sampled_from(["main/a", "main/b", "main/c"]), st.sampled_from(["ready", "succeeded"]), max_size=2
    ),
    triggers=st.lists(TRIGGER, max_size=2).map(tuple),
    ready=st.builds(Ready, KIND, NUMBER, st.none(), st.none() | TEXT, PROBE, NUMBER),
    health=PROBE,
    restart=st.builds(Restart, backoff_s=NUMBER, backoff_max_s=NUMBER, factor=NUMBER, burst=st.integers(0, 5)),
    timeout_s=st.none() | NUMBER,
)


@given(st.lists(UNITS, max_size=3))
def test_accepted_input_never_crashes_the_loop(units: list[UnitSpec]) -> None:
    """Each accepted configuration is started, failed, and evaluated hours later."""
    plain = [msgspec.structs.replace(UNIT, name=name) for name in "abc"]  # so that references resolve
    spec = PlatformSpec("p", {unit.full_name: unit for unit in (*plain, *units)})
    try:
        validate.check_config(State(), spec, NOW, 10_000)
    except Refused:
        return
    state = step(State(), [e.BootSeen(1, {}), e.ConfigApplied(spec)], NOW).state
    for hour in range(1, 4):
        now = Now(1000.0 + hour * 3600, 1000.0 + hour * 3600)
        runs = [each.run.id for each in state.instances.values() if each.run is not None]
        events: list[e.Event] = [e.RunStarted(run, 7, now.steady) for run in runs]
        state = step(state, events, now).state
        state = step(state, [e.RunEnded(run, e.Exit(code=1), 1.0) for run in runs[hour % 2 :]], now).state
