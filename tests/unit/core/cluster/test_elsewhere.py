"""`depends_on`, `after` and `follow` across nodes: what one node publishes, and how another reacts."""

from typing import Any

import pytest
from msgspec.structs import replace

from headworks.core.cluster.own_assignment import next_event
from headworks.core.cluster.placement import assignment_of
from headworks.core.cluster.remote_dependencies import ALONE, local_instances, merge_remote_instances, waits_for
from headworks.core.cluster.task_records import record_of
from headworks.core.supervision import dependencies
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.cluster.placement import Assignments, Here, NodeChoice
from headworks.model.cluster.remote_dependencies import NodeInstances, OtherInstance, Reached, RemoteUnits
from headworks.model.releases.releases import Deployment, Release, Rollout
from headworks.model.scheduling.triggers import After, OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Now, Request, State, Status

ANY, NOW = NodeChoice(), Now(1000.0, 1000.0)
FETCHED = "a/fetch/succeeded"


def unit(name: str, kind: Any = "service", **more: Any) -> UnitSpec:
    return UnitSpec("a", name, kind, ("x",), "/", **{"triggers": (OnStart(),), "version": "1.0", **more})


DB, API = unit("db", node=ANY), unit("api", node=ANY, depends_on={"a/db": "ready"})
FETCH = unit("fetch", "task")
COUNT = unit("count", "task", node=ANY, triggers=(After({"a/fetch": "succeeded"}),))


def node(units: list[UnitSpec], **here: Here) -> State:
    """A node that runs these instances of an app."""
    share = Assignments({"": {f"a/{name}": numbers for name, numbers in here.items()}})
    spec = PlatformSpec("p", assignment_of(share, "", {unit_spec.full_name: unit_spec for unit_spec in units}))
    return after(State(), e.BootSeen(1, {}), e.ConfigApplied(spec))


def after(state: State, *events: e.Event) -> State:
    return step(state, events, NOW).state


def seen(*instances: OtherInstance, lives: bool = True) -> e.RemoteUnitsSeen:
    reports = {instance.node: NodeInstances(1.0, (instance,)) for instance in instances}
    return e.RemoteUnitsSeen(
        RemoteUnits("store", merge_remote_instances(reports, dict.fromkeys(reports, 1.0) if lives else {}))
    )


def reached(run: str, at: float = 1000.0, version: str = "1.0", serial: int = 0) -> e.RemoteUnitsSeen:
    return e.RemoteUnitsSeen(RemoteUnits("store", reached={FETCHED: Reached(run, at, version, serial=serial)}))


def ran(state: State, run: str) -> State:
    return after(state, e.RunStarted(run, 5, 1000.0), e.RunEnded(run, Exit(code=0), 1.0))


def test_a_service_waits_until_its_remote_dependency_is_ready() -> None:
    here, there = node([DB, API], api=None), node([DB, API], db=None)
    assert "state not yet received from the cluster store" in here.instances["a/api"].reason
    here = after(here, seen())
    assert here.instances["a/api"].reason == "needs a/db to be ready (not running on any node yet)"
    assert waits_for(here, "a") == ("db",)
    here = after(here, seen(*local_instances(there, ["a/db"], "edge")))
    assert here.instances["a/api"].reason == "needs a/db@edge to be ready (it is starting)"
    there = after(there, e.RunStarted("a/db#1", 5, 1000.0), e.RunReady("a/db#1"))
    here = after(here, seen(*local_instances(there, ["a/db"], "edge")))
    assert here.instances["a/api"].run is not None and not waits_for(here, "a")


def test_a_unit_is_skipped_while_its_remote_dependency_has_failed_permanently() -> None:
    here = after(node([DB, API], api=None), seen(OtherInstance("a/db", "edge", (), ", but it is held", hopeless=True)))
    assert here.instances["a/api"].status is Status.SKIPPED
    assert after(here, seen(OtherInstance("a/db", "edge", ("ready",)))).instances["a/api"].run is not None


def test_each_remote_instance_must_be_ready_on_at_least_one_node() -> None:
    here = node([replace(DB, instances=2), API], api=None)
    old, new = OtherInstance("a/db.1", "old", ("ready",)), OtherInstance("a/db.1", "new")
    assert after(here, seen(old, new)).instances["a/api"].run is not None
    assert after(here, seen(old, OtherInstance("a/db.2", "new"))).instances["a/api"].run is None


@pytest.mark.parametrize(("condition", "starts"), [("ready", False), ("succeeded", True)])
def test_only_finished_runs_count_on_a_down_node(condition: Any, starts: bool) -> None:
    here = node([DB, replace(API, depends_on={"a/db": condition})], api=None)
    instance = after(here, seen(OtherInstance("a/db", "edge", (condition,)), lives=False)).instances["a/api"]
    assert (instance.run is not None) == starts
    assert starts or instance.reason == "needs a/db@edge to be ready, but its node is down"


def test_reports_from_before_a_node_restart_are_ignored() -> None:
    reports = {"edge": NodeInstances(1.0, (OtherInstance("a/db", "edge", ("ready",)),))}
    assert not merge_remote_instances(reports, {"edge": 2.0})["a/db"][0].holds


@pytest.mark.parametrize("event", [e.RemoteUnitsSeen(RemoteUnits("away")), ALONE])
def test_an_isolated_node_keeps_working(event: e.RemoteUnitsSeen) -> None:
    assert after(node([DB, API], api=None), event).instances["a/api"].run is not None


@pytest.mark.parametrize("place", [None, NodeChoice(names=("edge",)), NodeChoice(every=True)])
def test_colocated_units_need_no_other_node(place: NodeChoice | None) -> None:
    state = node([replace(DB, node=place), replace(API, node=place)], api=None, db=None)
    assert state.spec is not None and not any(unit_spec.awaited for unit_spec in state.spec.units.values())


def upgrading(state: State, old: int) -> State:
    release = Release("a", "2.0", "d", PlatformSpec("p", {}), number=2)
    state.releases[release.id], state.deployments["a"] = release, Deployment("a", old, Rollout(old, 2, "r"))
    return state


def test_a_release_waits_for_its_own_migration_on_another_node() -> None:
    api = replace(API, depends_on={"a/db": "succeeded"})
    for version, reason in (("1.0", "needs a/db@edge to succeed (waiting for 2.0)"), ("2.0", None)):
        state = after(node([DB, api], api=None), seen(OtherInstance("a/db", "edge", ("succeeded",), version=version)))
        unmet = dependencies.unmet(upgrading(state, 1), api)
        assert (unmet and unmet.reason) == reason


def test_a_first_release_that_has_failed_elsewhere_does_not_wait_for_its_deadline() -> None:
    event = next_event(upgrading(node([DB, API], api=None), 0), "a", None, "first", NOW)
    assert isinstance(event, e.UpgradeControlled) and event.word == "cancel"


def test_a_run_is_kept_for_other_nodes_until_the_store_has_it() -> None:
    state = ran(node([FETCH, COUNT], fetch=None), "a/fetch#1")
    ((name, run),) = state.trigger_states["a/fetch"].untold.items()
    assert (name, run.run, run.kind) == (FETCHED, "a/fetch#1", "RunEnded")
    assert after(state, e.ReachedPublished("a/fetch", ("an earlier one",))).trigger_states["a/fetch"].untold
    assert not after(state, e.ReachedPublished("a/fetch", (run.id,))).trigger_states["a/fetch"].untold


def test_a_task_is_triggered_once_per_run_even_after_moving() -> None:
    state = after(node([FETCH, COUNT], count=None), e.UnitLeased("a/count", 1, "n1:0"), reached("a/fetch#1@edge"))
    run = state.instances["a/count"].run
    assert run is not None and run.after == ("a/fetch#1@edge",)
    record = record_of(ran(state, run.id), COUNT, "n1", NOW)
    moved = after(node([FETCH, COUNT], count=None), e.UnitLeased("a/count", 2, "n2:1", record), reached("a/fetch#1"))
    assert moved.instances["a/count"].run is None
    assert after(moved, reached("a/fetch#2", 900.0)).instances["a/count"].run is not None  # whatever the clocks show


def test_a_task_ignores_older_runs_unless_the_store_was_restored() -> None:
    state = after(node([FETCH, COUNT], count=None), e.UnitLeased("a/count", 1), reached("a/fetch#5", serial=5))
    state = ran(state, "a/count#1")
    assert after(state, reached("a/fetch#4", 1010.0, serial=4)).instances["a/count"].run is None
    assert after(state, reached("a/fetch#6", 2000.0, serial=2)).instances["a/count"].run is not None


def test_a_moved_task_drops_its_tenure_even_if_it_is_awaited_locally() -> None:
    """Otherwise it would not reload its record on return, and would lose the scheduled times in between."""
    units = [replace(FETCH, node=ANY), COUNT]
    state = after(node(units, count=None, fetch=None), e.UnitLeased("a/fetch", 1, "n1:0"))
    without = node(units, count=None).spec
    assert without is not None and state.trigger_states["a/fetch"].tenure
    assert not after(state, e.ConfigApplied(without)).trigger_states["a/fetch"].tenure


def test_a_run_on_the_same_node_triggers_a_task_only_once() -> None:
    state = ran(after(node([FETCH, COUNT], count=None, fetch=None), e.UnitLeased("a/count", 1)), "a/fetch#1")
    assert state.instances["a/count"].run is None
    state = after(state, reached("a/fetch#1"))
    assert state.instances["a/count"].run is not None and not state.instances["a/count"].starts


def test_a_new_task_is_not_triggered_by_a_run_of_an_earlier_release() -> None:
    state = after(node([FETCH, COUNT], count=None), e.UnitLeased("a/count", 1), reached("a/fetch#1", version="0.9"))
    assert state.instances["a/count"].run is None


# --- `follow`


def following(follow: Any, db: UnitSpec = DB) -> tuple[State, State]:
    """The node of `api`, and the node of the `db` that it follows."""
    units = [db, replace(API, follows={"a/db": follow})]
    there = ready(node(units, db=None), "a/db")
    return ready(after(node(units, api=None), told(there)), "a/api"), there


def ready(state: State, name: str) -> State:
    run = state.instances[name].run
    assert run is not None
    return after(state, e.RunStarted(run.id, 5, 1000.0), e.RunReady(run.id))


def told(there: State, name: str = "edge", *, lives: bool = True) -> e.RemoteUnitsSeen:
    return seen(*local_instances(there, ["a/db"], name), lives=lives)


def asked(state: State, verb: Any) -> State:
    """The request is made for `db`, and its run ends."""
    state = after(state, e.Requested(Request("r", verb, ("a/db",), "ann", 1000.0)))
    return after(state, e.RunEnded("a/db#1", Exit(signal="TERM"), 1.0))


def crashed(state: State) -> State:
    """`db` is running again."""
    state = after(state, e.RunEnded("a/db#1", Exit(code=1), 100.0))
    return ready(step(state, (), Now(1100.0, 1100.0)).state, "a/db")


def why_stopped(state: State) -> str:
    run = state.instances["a/api"].run
    assert run is not None
    return run.stop_cause


@pytest.mark.parametrize("follow", ["restart", "stop"])
def test_a_service_restarts_once_when_its_remote_dependency_recovers(follow: str) -> None:
    here, there = following(follow)
    here = after(here, told(there := asked(there, "restart")))
    assert not why_stopped(here)
    here = after(here, told(there := ready(there, "a/db")))
    assert why_stopped(here) == "a/db was restarted"
    here = ready(after(here, e.RunEnded("a/api#1", Exit(signal="TERM"), 1.0)), "a/api")
    assert not why_stopped(after(here, told(there, lives=False), told(there)))


@pytest.mark.parametrize(
    ("follow", "stopped", "down", "crash"),
    [
        ("restart", "", "", ""),
        ("stop", "dependency a/db is stopped", "", ""),
        ("end", "dependency a/db exited", "dependency a/db exited", "dependency a/db exited"),
    ],
)
def test_a_service_stops_with_its_remote_dependency(follow: str, stopped: str, down: str, crash: str) -> None:
    here, there = following(follow)
    assert why_stopped(after(here, told(asked(there, "stop")))) == stopped
    assert why_stopped(after(here, told(there, lives=False))) == down
    assert why_stopped(after(here, told(crashed(there)))) == crash


def test_a_new_system_process_on_either_node_stops_nothing_and_misses_nothing() -> None:
    here, there = following("end")
    old = {"edge": NodeInstances(1.0, local_instances(there, ["a/db"], "edge"))}
    assert not why_stopped(
        after(here, e.RemoteUnitsSeen(RemoteUnits("store", merge_remote_instances(old, {"edge": 2.0}))))
    )
    here = after(replace(here, elsewhere=RemoteUnits()), e.RemoteUnitsSeen(RemoteUnits("away")))
    assert not why_stopped(after(here, told(there)))
    assert why_stopped(after(here, told(ready(asked(there, "restart"), "a/db")))) == "a/db was restarted"


def test_a_service_restarts_when_its_dependency_moves() -> None:
    here, there = following("restart")
    here = after(
        here, seen(*(instance for name in ("edge", "north") for instance in local_instances(there, ["a/db"], name)))
    )
    assert not why_stopped(here), "it still runs on the old node, too"
    assert why_stopped(after(here, told(there, "north"))) == "a/db was restarted"


def test_a_service_restarts_when_its_dependency_moves_to_its_node() -> None:
    here, there = following("restart")
    both = node([DB, replace(API, follows={"a/db": "restart"})], api=None, db=None).spec
    assert both is not None
    here = after(here, told(there, lives=False), e.ConfigApplied(both))
    assert not why_stopped(here)
    assert why_stopped(ready(here, "a/db")) == "a/db was restarted"
