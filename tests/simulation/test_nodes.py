"""Under node and network faults, singletons never overlap, schedules fire once, and cross-node dependencies hold."""

import asyncio
import random
from collections.abc import Iterator
from functools import partial

import pytest

from headworks.model.cluster.placement import NodeChoice
from headworks.model.scheduling.triggers import After, Every, OnStart
from headworks.model.specs import Restart, UnitSpec
from support.simulated_nodes import WALL_S, Behaviour, Process, World, simulated_time, violations
from support.sizes import SIMULATIONS, seeds

SEEDS = seeds(SIMULATIONS // 25)
CHUNKS = 10
ANY = NodeChoice()
BUSY_S, QUIET_S = 90.0, 60.0
GONE_S = 6.0  # then the leader moves the node's units
KINDS = "system", "boot", "answer", "freeze", "off", "link", "link", "store", "lose", "full", "move", "move"
ALL = Every(every_s=5.0, missed="all", overlap="buffer_all")
UNITS = {
    unit.full_name: unit
    for unit in (
        UnitSpec("a", "writer", "service", ("x",), "/", node=ANY, exclusive=True, lease_s=6.0, triggers=(OnStart(),)),
        UnitSpec("a", "short", "service", ("x",), "/", node=ANY, exclusive=True, lease_s=3.0, triggers=(OnStart(),),
                 restart=Restart(backoff_max_s=2.0)),
        UnitSpec("a", "once", "task", ("x",), "/", node=ANY, triggers=(ALL,)),
        UnitSpec("a", "again", "task", ("x",), "/", node=ANY, triggers=(ALL,), rerun_safe=True),
        UnitSpec("a", "alone", "task", ("x",), "/", node=ANY, triggers=(ALL,), rerun_safe=True, exclusive=True,
                 lease_s=4.0),
        UnitSpec("a", "next", "task", ("x",), "/", node=ANY,
                 triggers=(After({"a/once": "succeeded"}, overlap="buffer_all"),)),
        UnitSpec("a", "setup", "task", ("x",), "/", node=ANY, triggers=(OnStart(),), rerun_safe=True),
        UnitSpec("a", "reader", "service", ("x",), "/", node=ANY, triggers=(OnStart(),),
                 depends_on={"a/setup": "succeeded", "a/writer": "started"}, follows={"a/writer": "end"}),
    )
}  # fmt: skip
BEHAVIOURS = {
    "a/writer": Behaviour(lambda _: 1e9, stops_in_s=2.0),
    "a/short": Behaviour(lambda rng: rng.choice((0.5, 10.0, 1e9))),
    "a/once": Behaviour(lambda rng: rng.uniform(0.05, 3)),
    "a/again": Behaviour(lambda rng: rng.uniform(0.05, 3)),
    "a/alone": Behaviour(lambda rng: rng.uniform(0.05, 3)),
    "a/next": Behaviour(lambda rng: rng.uniform(0.05, 1)),
    "a/setup": Behaviour(lambda rng: rng.uniform(1, 15)),
    "a/reader": Behaviour(lambda _: 1e9),
}


class Trouble:
    """The faults that a seed injects into a world."""

    def __init__(self, world: World) -> None:
        self.world, self.random = world, random.Random(f"trouble {world.seed}")
        self.until = world.now + BUSY_S
        self.gone_at: dict[str, float] = {}

    async def happen(self) -> None:
        await self.world.admit()
        for node in self.world.nodes.values():
            node.power_on()
        for unit in UNITS:
            self.world.move(unit, self.random.choice(self.world.names))
        leading = asyncio.ensure_future(self._lead())
        while self.world.now < self.until:
            await asyncio.sleep(self.random.expovariate(1 / 5))
            self._something()
        self.world.deaths = 0.0
        for name, node in self.world.nodes.items():
            node.link.loses, node.is_full, node.after_start = 0.0, False, None
            self.world.reconnect(name)
            node.power_on()
        await asyncio.sleep(QUIET_S)
        leading.cancel()

    def _something(self) -> None:
        rng, name = self.random, self.random.choice(self.world.names)
        node = self.world.nodes[name]
        kind = rng.choice(KINDS)
        if kind == "system":
            node.kill_system(rng.choice((None, None, 8.0)))
        elif kind == "boot":
            node.kill_boot(rng.choice((0.0, 1.0)))
        elif kind == "answer":
            node.after_start = partial(self._lose_answer, name)
        elif kind == "freeze":
            node.freeze_boot(rng.choice((0.5, 4.0, 12.0)))
        elif kind == "off":
            node.power_off()
            self.world.later(rng.choice((2.0, 12.0)), node.power_on)
        elif kind in ("link", "store"):
            for each in [name] if kind == "link" else self.world.names:
                self._cut(each)
        elif kind == "full":
            node.is_full = True
            self.world.later(rng.choice((1.5, 4.0, 9.0, 20.0)), lambda: setattr(node, "is_full", False))
        elif kind == "lose":
            node.link.loses = rng.choice((0.0, 0.3))
        else:
            self.world.move(rng.choice(list(UNITS)), name)

    def _cut(self, name: str) -> None:
        self.world.nodes[name].link.is_down = True
        self.world.later(self.random.choice((0.3, 4.0, 15.0)), partial(self.world.reconnect, name))

    def _lose_answer(self, name: str) -> None:
        """Boot has just started a run, and the system process does not learn of it."""
        node = self.world.nodes[name]
        self.random.choice((node.kill_system, partial(node.kill_boot, 1.0), partial(node.kill_boot, 7.0)))()
        if self.random.random() < 0.5:
            self._cut(name)

    async def _lead(self) -> None:
        """Move units away from nodes that are gone, or have given them up."""
        while True:
            await asyncio.sleep(1.0)
            for name, node in self.world.nodes.items():
                if node.system is not None and not node.link.is_down:
                    self.gone_at.pop(name, None)
                    if (kept := node.system.leases.stuck_with) is not None:
                        for unit in sorted(node.share.keys() - kept):
                            self.world.move(unit, self.random.choice(self.world.names))
                    continue
                since = self.gone_at.setdefault(name, self.world.now)
                others = [candidate for candidate in self.world.names if candidate not in self.gone_at]
                if self.world.now - since > GONE_S and others:
                    for unit in list(node.share):
                        self.world.move(unit, self.random.choice(others))


def broken(seed: int) -> list[str]:
    """Return the invariant violations for this seed."""
    with simulated_time() as loop:
        rng = random.Random(seed)
        world = World(
            seed, UNITS, BEHAVIOURS, loop, deaths=rng.choice((0.0, 0.001)), clocks_differ_s=rng.choice((0, 20))
        )
        loop.run_until_complete(Trouble(world).happen())
        return [*violations(world), *unfinished(world), *left_behind(world)]


def unfinished(world: World) -> Iterator[str]:
    """Return the units that are not in their desired state after recovery, and missed scheduled times."""
    for name, unit in UNITS.items():
        unit_processes = [process for process in world.processes if process.run.partition("#")[0] == name]
        if unit.kind == "service" and not any(
            process.ended_at is None or process.ended_at > world.now - 15 for process in unit_processes
        ):
            yield f"{name} does not run"
        if ALL in unit.triggers:
            yield from _forgotten(world, unit, unit_processes)


def left_behind(world: World) -> Iterator[str]:
    """After recovery, each run has triggered `after`, and a service is newer than the dependency that it stops with."""
    answered = {run.partition("@")[0] for process in world.processes for run in process.after}
    for process in world.processes:
        if (
            process.run.startswith("a/once#")
            and -25 < (process.ended_at or 0) - world.now < -10
            and process.run not in answered
        ):
            yield f"nothing ran after {process.run}"
    living = {process.run.partition("#")[0]: process for process in world.processes if process.ended_at is None}
    reader, writer = living.get("a/reader"), living.get("a/writer")
    if reader and writer and reader.started_at < writer.started_at and not reader.is_blind:
        yield f"{reader.run} has not followed {writer.run}"


def _forgotten(world: World, unit: UnitSpec, processes: list[Process]) -> Iterator[str]:
    """Each scheduled time ran, to completion if it is safe to rerun, or its failure was reported."""
    ended = {
        process.nominal_at
        for process in processes
        if not unit.rerun_safe or process.ended_at is None or process.exit.code == 0
    }
    unknown = {
        world.planned[note.data["run"]]
        for _, note in world.notes
        if note.kind == "RunFailed" and note.about == unit.full_name and "exit status unknown" in note.text
    }
    done = ended if unit.rerun_safe else ended | unknown
    first = min(process.nominal_at for process in processes if process.nominal_at is not None)
    last = world.wall - 20.0
    times = [first + 5.0 * number for number in range(int((last - first) // 5.0) + 1)]
    yield from (f"{unit.full_name} was not run for {at - WALL_S:.1f}" for at in times if at not in done)


@pytest.mark.parametrize("chunk", range(CHUNKS))
def test_nothing_runs_twice_and_nothing_is_forgotten(chunk: int) -> None:
    violations = {seed: broken(seed) for seed in SEEDS[chunk::CHUNKS]}
    bad = {seed: wrong for seed, wrong in violations.items() if wrong}
    assert not bad, f"{len(bad)} of {len(violations)} seeds; the first: {next(iter(bad.items()))}"
