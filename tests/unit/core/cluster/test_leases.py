"""How a node handles leased units, and takes over a task from another node."""

import msgspec
import pytest

from headworks.core.cluster.task_records import STEADY, record_of
from headworks.core.turn import Turn, step
from headworks.model import events as e
from headworks.model.actions import Spawn
from headworks.model.cluster.leases import TaskRecord
from headworks.model.cluster.placement import NodeChoice
from headworks.model.scheduling.trigger_input import InputItem
from headworks.model.scheduling.triggers import Data, Every, OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Instance, Now, Request, Run, Start, State, Status, Verb

ANY = NodeChoice()
WRITER = UnitSpec("a", "w", "service", ("x",), "/", node=ANY, exclusive=True, leased=True, triggers=(OnStart(),))
TASK = UnitSpec("a", "t", "task", ("x",), "/", node=ANY, leased=True, triggers=(Every(10.0, missed="all"),))


def now(at: float, ahead_s: float = 0.0) -> Now:
    return Now(at + ahead_s, at)


def node(unit: UnitSpec, at: float = 1000.0, ahead_s: float = 0.0) -> State:
    """A node that has this unit, and not its lease."""
    spec = PlatformSpec("p", {unit.full_name: unit})
    return step(State(), [e.BootSeen(1, {}), e.ConfigApplied(spec)], now(at, ahead_s)).state


def spawned(turn: Turn) -> list[str]:
    return [effect.run for effect in turn.effects if isinstance(effect, Spawn)]


def test_a_service_waits_for_its_lease_and_reports_the_holder() -> None:
    state = node(WRITER)
    assert state.instances["a/w"].status is Status.WAITING
    state = step(state, [e.LeaseLost("a/w", "edge-1 may still run it", is_elsewhere=True)], now(1001)).state
    assert state.instances["a/w"].reason == "edge-1 may still run it"
    assert spawned(step(state, [e.UnitLeased("a/w", 7)], now(1002))) == ["a/w#1"]


@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_withheld_run_becomes_a_pending_start(is_stopped: bool) -> None:
    state = step(node(WRITER), [e.UnitLeased("a/w", 7)], now(1001)).state
    if is_stopped:
        spec = PlatformSpec("p", {})
        state = step(state, [e.ConfigApplied(spec)], now(1002)).state
    lost = [e.LeaseLost("a/w", "the store is away"), e.StartWithheld("a/w#1", "the store is away")]
    turn = step(state, lost, now(1003))
    assert not spawned(turn)
    if is_stopped:
        assert not turn.state.instances
    else:
        assert turn.state.instances["a/w"].status is Status.WAITING
        assert spawned(step(turn.state, [e.UnitLeased("a/w", 8)], now(1004))) == ["a/w#2"]


@pytest.mark.parametrize("told", [e.RunEnded("a/t#1", Exit(code=0), 1.0), e.BootSeen(1, {})])
def test_a_run_whose_exit_boot_recorded_is_not_requested_again(told: e.Event) -> None:
    """Even if the next boot has no record of it, as on a full disk."""
    state = step(node(TASK), [e.UnitLeased("a/t", 1, "n1:0")], now(1001)).state
    asked = step(state, [], now(1010))
    seen = step(asked.state, [e.BootSeen(1, {}, ("a/t#1",))], now(1011))
    ended = step(seen.state, [told], now(1012))
    assert spawned(asked) == ["a/t#1"] and not spawned(seen) and not spawned(ended)
    assert ended.state.instances["a/t"].run is None


def test_lease_expiry_is_not_a_failure_and_the_next_lease_restarts_the_run() -> None:
    state = step(node(WRITER), [e.UnitLeased("a/w", 7)], now(1001)).state
    state = step(state, [e.RunStarted("a/w#1", 5, 1001.0)], now(1001)).state
    ended = e.RunEnded("a/w#1", Exit(signal="KILL"), 5.0, lease_is_over=True)
    turn = step(state, [e.LeaseLost("a/w", "the store is away"), ended], now(1006))
    instance = turn.state.instances["a/w"]
    assert (instance.status, instance.failures) == (Status.WAITING, 0)
    (message,) = (note.text for note in turn.events if note.kind == "RunStopped")
    assert message == "a/w#1 stopped: lease expired (the store is away)"


def taken_over(unit: UnitSpec, *, lives: bool) -> tuple[TaskRecord, Turn]:
    """A task that another node takes over 33 s after its first run. `lives`: that run was still active."""
    state = step(node(unit), [e.UnitLeased("a/t", 1, "n1:0")], now(1001)).state
    turn = step(state, [], now(1010))
    assert spawned(turn) == ["a/t#1"]
    state = step(turn.state, [e.RunStarted("a/t#1", 5, 1010.0)], now(1010)).state
    if not lives:
        state = step(state, [e.RunEnded("a/t#1", Exit(code=0), 1.0)], now(1011)).state
    record = record_of(state, unit, "n1", now(1011))
    record = msgspec.json.decode(msgspec.json.encode(record), type=TaskRecord)
    other = node(unit, 1040, ahead_s=500.0)
    return record, step(other, [e.UnitLeased("a/t", 2, "n2:1", record)], now(1043, 500.0))


def test_the_next_node_catches_up_on_due_runs_and_continues_the_numbering() -> None:
    _, turn = taken_over(TASK, lives=False)
    instance = turn.state.instances["a/t"]
    assert spawned(turn) == ["a/t#2"] and instance.run is not None and instance.run.nominal_at == 1020.0
    assert instance.last is not None and instance.last.ended_at == 1511.0  # on the clock of this node
    assert turn.state.trigger_states["a/t"].tenure == "n2:1"


@pytest.mark.parametrize("rerun_safe", [False, True])
def test_a_run_on_a_failed_node_has_an_unknown_exit_status(rerun_safe: bool) -> None:
    triggers = (Every(10.0, missed="all", overlap="buffer_all"),)  # else the next firing replaces it
    unit = msgspec.structs.replace(TASK, triggers=triggers, rerun_safe=rerun_safe)
    _, turn = taken_over(unit, lives=True)
    (message,) = [note.text for note in turn.events if note.kind == "RunFailed"]
    assert message == "a/t#1 failed: exit status unknown (node n1 failed)"
    again = [start.nominal_at for start in turn.state.instances["a/t"].starts]
    assert (1010.0 in again) is rerun_safe


@pytest.mark.parametrize(("previous", "expected"), [("has read", []), ("has not read", [5]), ("lacked it", [5])])
def test_a_trigger_keeps_its_own_position_unless_the_previous_node_had_one(previous: str, expected: list[int]) -> None:
    """The record at offset 5 arrives while the next node waits for the lease."""
    unit = msgspec.structs.replace(TASK, triggers=(trigger := Data(topic="raw"),))
    old = TASK if previous == "lacked it" else unit
    events: list[e.Event] = [e.UnitLeased("a/t", 1, "n1:0")]
    if previous == "has read":
        events.append(e.DataArrived("a/t", trigger, places={"0": (6, 6)}))
    record = record_of(step(node(old), events, now(1001)).state, old, "n1", now(1001))
    begun = e.DataArrived("a/t", trigger, places={"0": (5, 5)})
    arrived = e.DataArrived("a/t", trigger, (InputItem("0", 5, 1002.0),), {"0": (5, 6)})
    state = step(node(unit), [begun, arrived], now(1002)).state
    state = step(state, [e.UnitLeased("a/t", 2, "n2:1", record)], now(1030)).state
    run = state.instances["a/t"].run
    assert [item.number for item in (run.trigger_input.items if run and run.trigger_input else ())] == expected
    assert state.trigger_states["a/t"].watched["0"].places == {"0": 6}


def test_all_monotonic_timestamps_are_shifted() -> None:
    others = {"nominal_at"}  # on the wall clock
    for kind in (Instance, Run, Start):
        instants = {name for name in kind.__struct_fields__ if name.endswith(("_at", "_until"))} - others
        assert instants <= {*STEADY[kind.__name__]}, kind


def asked(verb: Verb) -> e.Requested:
    return e.Requested(Request(verb, verb, ("a/t",), "ada", 1000.0))


def holding_node() -> State:
    return step(node(TASK), [e.UnitLeased("a/t", 1, "n1:0"), asked("hold")], now(1001)).state


@pytest.mark.parametrize(("verbs", "is_held"), [((), True), (("unhold",), False), (("unhold", "hold"), True)])
def test_an_unhold_before_the_takeover_overrides_the_recorded_hold(verbs: tuple[Verb, ...], is_held: bool) -> None:
    record = record_of(holding_node(), TASK, "n1", now(1001))
    state = step(node(TASK), [asked(verb) for verb in verbs], now(1002)).state
    turn = step(state, [e.UnitLeased("a/t", 2, "n2:1", record)], now(1003))
    (message,) = (note.text for note in turn.events if note.kind == "TaskMoved")
    assert turn.state.instances["a/t"].held == message.endswith("is still held") == is_held
    assert all(request.status != "open" for request in turn.state.requests.values())
    assert bool(spawned(step(turn.state, [], now(1010)))) is not is_held


@pytest.mark.parametrize(
    ("event", "status", "result"),
    [
        (e.ConfigApplied(PlatformSpec("p", {})), "failed", "repeat `hw unhold a/t`"),
        (e.UnitLeased("a/t", 2, "n1:0"), "done", "no longer held"),
    ],
)
def test_an_unhold_without_the_lease_fails_if_the_task_leaves(event: e.Event, status: str, result: str) -> None:
    state = step(holding_node(), [e.LeaseLost("a/t", "it moves"), asked("unhold")], now(1002)).state
    request = step(state, [event], now(1003)).state.requests["unhold"]
    assert request.status == status and result in request.result
