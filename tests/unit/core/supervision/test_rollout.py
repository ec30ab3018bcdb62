"""How a version resumes an update that is in progress, and which spec a run starts with."""

from headworks.core.apply_config import with_derived
from headworks.core.turn import step
from headworks.model import codec
from headworks.model import events as e
from headworks.model.keys import PLATFORM_KEY, instance_key, previous_key, spec_key
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from headworks.model.state import Now, State


def _applied(command: str, **more: object) -> e.ConfigApplied:
    unit = UnitSpec(
        "main", "web", more.pop("kind", "service"), (command,), "/", ready=Ready("spawned"),  # type: ignore[arg-type]
        triggers=(OnStart(),), **more,  # type: ignore[arg-type]
    )  # fmt: skip
    return e.ConfigApplied(PlatformSpec("p", {"main/web": unit}, root=f"/{command}"))


def _told(state: State, at: float, *events: e.Event) -> State:
    return step(state, events, Now(at, at)).state


def _stored(state: State) -> dict[str, bytes]:
    keys = [PLATFORM_KEY, spec_key("main/web"), *map(instance_key, state.instances)]
    keys += [previous_key(unit, digest) for unit, known in state.previous.items() for digest in known]
    return {key: value for key in keys if (value := codec.encode_entry(state, key)) is not None}


def _three_of_old() -> State:
    state = _told(State(), 0.0, e.BootSeen(1, {}), _applied("old", instances=3))
    return _told(state, 1.0, *(e.RunStarted(f"main/web.{number}#1", 7, 1.0) for number in (1, 2, 3)))


def test_an_update_begun_by_an_older_version_continues_one_instance_at_a_time() -> None:
    state = _told(_three_of_old(), 100.0, _applied("new", instances=3))
    entries = {
        key: value.replace(f'"keeps":"{state.instances["main/web.2"].keeps}"'.encode(), b'"keeps":""')
        for key, value in _stored(state).items()
        if "/previous/" not in key
    }
    read = codec.decode_state(entries.items())
    resumed = _told(with_derived(read), 101.0, e.BootSeen(1, {f"main/web.{number}#1": 7 for number in (1, 2, 3)}))
    stopping = [
        instance.name
        for instance in resumed.instances.values()
        if instance.run is not None and instance.run.stop_at is not None
    ]
    assert stopping == ["main/web.3"]


def test_a_run_keeps_its_spec_despite_an_apply_before_its_start() -> None:
    for kind in ("service", "task"):
        state = _told(State(), 0.0, e.BootSeen(1, {}), _applied("old", kind=kind))
        state = _told(state, 1.0, _applied("new", kind=kind))
        read = codec.decode_state(_stored(state).items())
        for variant in (state, with_derived(read)):
            web = variant.instances["main/web"]
            spec, platform = variant.spec_of(web), variant.platform_of(web)
            assert web.run is not None and web.run.id == "main/web#1" and spec is not None and platform is not None
            assert (spec.command, platform.root) == (("old",), "/old")


def test_a_previous_spec_is_forgotten_with_its_last_run() -> None:
    state = _told(_three_of_old(), 100.0, _applied("new", instances=3))
    assert len(state.previous["main/web"]) == 1
    state = _told(state, 101.0, _applied("old", instances=3))
    assert not state.previous
    assert not any(instance.keeps for instance in state.instances.values())
