"""Leases and task records of simulated nodes, in orders of events that random faults seldom produce."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from headworks.core.cluster.own_assignment import KnownAssignment, refusal
from headworks.model.cluster.assignments import AppAssignment, NodeAssignment
from headworks.model.cluster.leases import TASKS
from headworks.model.cluster.placement import NodeChoice
from headworks.model.scheduling.triggers import Every, OnStart
from headworks.model.specs import UnitSpec
from headworks.store import Put
from headworks.store.types import Txn
from headworks.system.cluster.leases.unit_leases import OLD_BOOT
from headworks.system.cluster.members import ALIVE
from support.simulated_nodes import Behaviour, SimulatedNode, SimulatedSystem, World, simulated_time, violations
from support.store_memory import Memory

ANY, ALL = NodeChoice(), Every(every_s=5.0, missed="all", overlap="buffer_all")
WRITER = UnitSpec("a", "writer", "service", ("x",), "/", node=ANY, exclusive=True, lease_s=6.0, triggers=(OnStart(),))
TASK = UnitSpec("a", "task", "task", ("x",), "/", node=ANY, triggers=(ALL,))


def after(unit: UnitSpec, happen: Callable[[World], Awaitable[None]]) -> World:
    """Run the unit on `n1`, apply this scenario, and check the invariants."""

    async def live(world: World) -> None:
        await world.admit()
        for node in world.nodes.values():
            node.power_on()
        world.move(unit.full_name, "n1")
        await asyncio.sleep(12)
        await happen(world)
        await asyncio.sleep(20)

    with simulated_time() as loop:
        behaviour = Behaviour(lambda _: 1.0 if unit.kind == "task" else 1e9, stops_in_s=3.0)
        world = World(0, {unit.full_name: unit}, {unit.full_name: behaviour}, loop, ("n1", "n2"))
        loop.run_until_complete(live(world))
        assert not list(violations(world))
        return world


def is_record(txn: Txn) -> bool:
    return any(isinstance(op, Put) and op.key.startswith(TASKS) for op in txn.then)


def test_a_planned_move_waits_for_the_end_of_the_run() -> None:
    async def happen(world: World) -> None:
        world.move("a/writer", "n2")

    first, second = after(WRITER, happen).processes
    assert not first.lease_is_over and second.node == "n2"


def test_a_partitioned_node_kills_its_run_a_second_before_failover() -> None:
    async def happen(world: World) -> None:
        world.nodes["n1"].link.is_down = True
        world.move("a/writer", "n2")

    first, second = after(WRITER, happen).processes
    assert first.lease_is_over and first.ended_at is not None and 1.0 <= second.started_at - first.ended_at < 1.5


def test_a_node_with_a_full_disk_keeps_a_service_until_it_ends() -> None:
    async def happen(world: World) -> None:
        node = world.nodes["n1"]
        node.is_full = True
        world.move("a/writer", "n2")
        await asyncio.sleep(30)
        assert [process.ended_at for process in world.processes] == [None]
        node.end(world.processes[0].run, "KILL")
        await asyncio.sleep(10)
        assert len(world.processes) == 2
        node.is_full = False

    first, second = after(WRITER, happen).processes
    assert not first.lease_is_over and second.node == "n2" and second.ended_at is None


@pytest.mark.parametrize("is_running", [False, True])
def test_a_task_leaves_a_full_disk_unless_its_exit_is_unrecorded(is_running: bool) -> None:
    async def happen(world: World) -> None:
        for _ in range(500):  # once through its schedule
            await asyncio.sleep(0.01)
            last = world.processes[-1]
            if (last.ended_at is None) == is_running and world.now > (last.ended_at or last.started_at) + 0.1:
                break
        world.nodes["n1"].is_full = True
        world.move("a/task", "n2")
        await asyncio.sleep(20)
        assert world.processes[-1].node == ("n1" if is_running else "n2")
        world.nodes["n1"].is_full = False

    assert after(TASK, happen).processes[-1].node == "n2"


def test_leases_are_waited_out_after_a_store_restore() -> None:
    async def happen(world: World) -> None:
        world.nodes["n1"].link.is_down = True
        world.nodes["n2"].link.lead_to(Memory(store_id="s", epoch=2))
        world.move("a/writer", "n2")

    assert [process.node for process in after(WRITER, happen).processes] == ["n1", "n2"]


async def restore_after_a_move(world: World, unit: str) -> None:
    """The backup is from before the unit has moved to `n2`, and has the leases of both nodes."""
    for node in ("n2", "n1"):
        world.move(unit, node)
        await asyncio.sleep(12)
    backup = world.store.restored()
    world.move(unit, "n2")
    await asyncio.sleep(30)
    for simulated_node in world.nodes.values():
        simulated_node.link.lead_to(backup)


def test_a_lease_that_a_restored_store_still_renews_keeps_no_unit_that_came_later() -> None:
    async def happen(world: World) -> None:
        await restore_after_a_move(world, "a/writer")
        accepted = world.nodes["n1"]  # `n2` keeps its assignment
        accepted.share = {"a/writer": None}
        world.reconnect("n1")

    *_, before, last = after(WRITER, happen).processes
    assert before.node == "n2" and before.lease_is_over and last.ended_at is None


def test_scheduled_runs_are_not_repeated_after_a_store_restore() -> None:
    async def happen(world: World) -> None:
        await restore_after_a_move(world, "a/task")
        await asyncio.sleep(10)
        world.move("a/task", "n1")

    assert after(TASK, happen).processes[-1].node == "n1"


def test_a_boot_that_cannot_end_runs_starts_no_exclusive_unit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SimulatedSystem, "ends_runs", False)
    world = after(WRITER, lambda _: asyncio.sleep(0))
    system = world.nodes["n1"].system
    assert not world.processes and system is not None and system.state.instances["a/writer"].reason == OLD_BOOT


def test_a_late_record_repeats_no_scheduled_run() -> None:
    async def happen(world: World) -> None:
        link = world.nodes["n1"].link
        link.holds_back = lambda txn: is_record(txn) and not link.held_back
        await asyncio.sleep(20)
        world.nodes["n1"].power_off()
        assert not (await world.store.txn(link.held_back[0], 1.0)).ok
        world.move("a/task", "n2")

    assert after(TASK, happen).processes[-1].node == "n2"


def test_a_late_heartbeat_does_not_bind_its_node_to_an_old_lease() -> None:
    async def happen(world: World) -> None:
        link = world.nodes["n1"].link
        link.holds_back = lambda txn: not link.held_back and any(op.key == f"{ALIVE}/n1" for op in txn.then)
        world.nodes["n1"].kill_system(0.1)
        while not link.held_back:
            await asyncio.sleep(0.1)
        await asyncio.sleep(2)
        await world.store.txn(link.held_back[0], 1.0)
        await asyncio.sleep(20)
        assert (await world.store.get(f"{ALIVE}/n1")).entry is not None

    after(WRITER, happen)


def test_a_node_that_has_lost_a_task_cannot_write_its_record() -> None:
    async def happen(world: World) -> None:
        link = world.nodes["n1"].link
        link.holds_back = is_record
        await asyncio.sleep(5)
        world.nodes["n1"].power_off()
        await asyncio.sleep(7)
        assert not (await world.store.txn(link.held_back[0], 1.0)).ok

    after(TASK, happen)


@pytest.mark.parametrize(
    ("found", "reason"),
    [
        (KnownAssignment("s", 1, 11, seen=21), ""),
        (KnownAssignment("new", 1, 11, seen=21), "the store was replaced"),
        (KnownAssignment("s", 2, 11, seen=21), "the store was restored from a backup"),
        (KnownAssignment("s", 1, 9, seen=21), "the store is older than the last state this node saw"),
        (KnownAssignment("s", 1, 11, seen=19), "the store is older than the last state this node saw"),
    ],
)
def test_only_a_newer_assignment_from_the_same_store_empties_a_node(found: KnownAssignment, reason: str) -> None:
    known = KnownAssignment("s", 1, 10, NodeAssignment({"a": AppAssignment(1, {"writer": None}, "r")}), seen=20)
    assert refusal(known, found) == reason


def test_a_node_accepts_successor_assignments_after_a_failover() -> None:
    own = NodeAssignment({"a": AppAssignment(1, {"writer": None}, "r")})
    known, other = (
        KnownAssignment("s", 1, 10, own, seen=20),
        NodeAssignment({"a": AppAssignment(1, {"api": None}, "r")}),
    )
    assert not refusal(known, KnownAssignment("s", 2, 40, NodeAssignment().after(other.after(own, 10), 30), seen=40))
    for lost in (NodeAssignment().after(own, 8), NodeAssignment().after(other, 10)):
        assert refusal(known, KnownAssignment("s", 2, 40, lost, seen=40)) == "the store was restored from a backup"


def test_a_copied_home_with_the_same_node_name_cannot_take_a_live_lease() -> None:
    async def happen(world: World) -> None:
        copy = SimulatedNode(world, "n1")
        copy.starts = world.nodes["n1"].starts + 1  # another boot id
        copy.share = dict(world.nodes["n1"].share)
        copy.power_on()
        await asyncio.sleep(20)
        assert copy.system is not None and not copy.system.state.leases["a/writer"].token

    (original,) = after(WRITER, happen).processes
    assert not original.lease_is_over
