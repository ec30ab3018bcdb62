"""Which starts of a task with `skip` count as a run at once; whole chains are in `tests/stories/core/skip*.txt`."""

from headworks.core.turn import Turn, step
from headworks.model import events as e
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Now, Request, State
from support.core_stories import unit
from support.releases import deploy, release, task


def _task(name: str, **options: str) -> UnitSpec:
    return unit("task", name, {"skip": "yes", **options})


def _applied(*units: UnitSpec) -> Turn:
    spec = PlatformSpec("p", {unit_spec.full_name: unit_spec for unit_spec in units})
    return step(State(), [e.BootSeen(1, {}), e.ConfigApplied(spec)], Now(100.0, 100.0))


def _skipped(turn: Turn) -> list[str]:
    return [event.data["run"] for event in turn.events if event.kind == "RunEnded" and event.data.get("skipped")]


def test_a_long_chain_is_skipped_in_its_order() -> None:
    chain = [_task(f"t{number}", after=f"t{number - 1}:succeeded") for number in range(1, 300)]
    assert _skipped(_applied(_task("t0", on="start"), *chain)) == [f"main/t{number}#1" for number in range(300)]


def test_the_run_for_a_new_release_is_skipped() -> None:
    first = release(1, [task("migrate", 1, skip=True)])
    turn = step(State(), [e.BootSeen(1, {}), deploy(first)], Now(1.0, 1.0))
    assert _skipped(turn) == ["shop/migrate#1"]


def test_a_cycle_does_not_wait_for_a_future_round() -> None:
    """The times of a run that another node has recorded can be ahead."""
    state = _applied(_task("a", after="b:succeeded", on="start"), _task("b", after="a:succeeded")).state
    cancelled = step(state, [e.Requested(Request("r1", "cancel", ("main/a",), "me", 50.0))], Now(50.0, 50.0)).state
    asked = step(cancelled, [e.Requested(Request("r2", "run", ("main/b",), "me", 50.0))], Now(50.0, 50.0)).state
    assert _skipped(step(asked, [e.RunEnded("main/b#2", Exit(0), 0.0)], Now(50.0, 50.0))) == ["main/a#2", "main/b#3"]
