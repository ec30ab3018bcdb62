"""The cost per instance is constant: an event affects only the next instance, and only during a rolling update."""

import msgspec

from headworks.core.decide import decide
from headworks.core.fold import fold
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from headworks.model.state import Exit, Now, State

MANY = 50


def _unit(command: str, instances: int | None = MANY, concurrency: int | None = None) -> UnitSpec:
    return UnitSpec(
        "main", "web", "service", (command,), "/", instances=instances, concurrency=concurrency,
        ready=Ready("spawned"), triggers=(OnStart(),),
    )  # fmt: skip


def _told(state: State, now: Now, *events: e.Event) -> tuple[State, set[str]]:
    """The next state, and the instances that the events marked for evaluation."""
    draft = fold(state, events, now)
    touched = draft.touched.copy()
    decide(draft, now)
    return draft.state(), touched


def test_an_instance_exit_does_not_scan_other_instances() -> None:
    now = Now(1000.0, 1000.0)
    state, _ = _told(State(), now, e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("p", {"main/web": _unit("old")})))
    runs = [f"main/web.{number}#1" for number in range(1, MANY + 1)]
    state, _ = _told(state, now, *(e.RunStarted(run, 7, 1000.0) for run in runs))
    _, touched = _told(state, now, e.RunEnded(runs[6], Exit(code=1), 5.0))
    assert {name for name in touched if not name.startswith("@")} == {"main/web.7"}

    state, _ = _told(state, now, e.ConfigApplied(PlatformSpec("p", {"main/web": _unit("new")})))
    stopping = [
        name
        for name, instance in state.instances.items()
        if instance.run is not None and instance.run.stop_at is not None
    ]
    assert len(stopping) == 1
    _, touched = _told(state, now, e.RunEnded(f"{stopping[0]}#1", Exit(signal="TERM"), 5.0))
    last_two = {f"main/web.{MANY}", f"main/web.{MANY - 1}"}
    assert {name for name in touched if not name.startswith("@")} == last_two, "the next one waits"


def test_a_removed_instance_stops_after_its_updated_dependents() -> None:
    def applied(many: int, command: str) -> e.ConfigApplied:
        app = msgspec.structs.replace(_unit(command, 2), name="app", depends_on={"main/web": "started"})
        return e.ConfigApplied(PlatformSpec("p", {"main/web": _unit("x", many), "main/app": app}))

    now = Now(1000.0, 1000.0)
    state = step(State(), [e.BootSeen(1, {}), applied(2, "old")], now).state
    for run in ("main/web.1#1", "main/web.2#1", "main/app.1#1", "main/app.2#1"):
        state = step(state, [e.RunStarted(run, 7, 1000.0)], now).state
    now = Now(1100.0, 1100.0)
    turn = step(state, [applied(1, "new")], now)
    assert [effect.id.split(":")[1] for effect in turn.effects] == ["main/app.2#1"], "it goes first"
    state = step(turn.state, [e.RunEnded("main/app.2#1", Exit(signal="TERM"), 100.0)], now).state
    turn = step(state, [], Now(1100.2, 1100.2))
    assert "end:main/web.2#1:TERM:10.0" in [effect.id for effect in turn.effects]


def test_a_node_tracks_only_its_own_instances() -> None:
    here = {(): (), (2,): ("main/web.2",), (7, 3): ("main/web.3", "main/web.7"), (50, 51): ("main/web.50",)}
    for numbers, names in here.items():
        assert msgspec.structs.replace(_unit("x"), here=numbers).instance_names() == names
    alone = _unit("x", None)
    instance_names = [msgspec.structs.replace(alone, here=numbers).instance_names() for numbers in (None, (1,), ())]
    assert instance_names == [("main/web",), ("main/web",), ()]


def test_an_instance_is_identified_by_its_name() -> None:
    units = [_unit("x"), _unit("x", None), _unit("x", 1), _unit("x", None, 3)]
    units += [msgspec.structs.replace(unit, here=here) for unit in units for here in ((), (1,), (3, 2), (0, 3, 51))]
    for unit in units:
        names = unit.instance_names()
        assert all(map(unit.has_instance, names))
        others = {"main/web", "main/web.0", "main/web.01", "main/web.51", "main/web.", "main/other.1", "web.1"}
        assert not any(map(unit.has_instance, others.difference(names)))
