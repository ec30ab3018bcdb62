"""A bad change affects one instance of a service and a good one reaches all in turn, even when Headworks crashes."""

import itertools
import random

from headworks.model.digests import run_digest
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from headworks.model.state import Exit
from support.simulated import Behaviour, Machine
from support.sizes import SIMULATIONS, seeds
from support.workloads import apply

SEEDS = seeds(SIMULATIONS // 10)
STEADY_S, CHANGED_S, FEWER_S, MENDED_S, END_S = 10.0, 20.0, 120.0, 200.0, 500.0


def _platform(command: str, instances: int, ready: Ready) -> PlatformSpec:
    unit = UnitSpec("main", "web", "service", (command,), "/", instances=instances, ready=ready, triggers=(OnStart(),))
    return PlatformSpec("sim", {"main/web": unit}, digest=f"{command} {instances}")


def _machine(seed: int) -> tuple[Machine, int, dict[str, str]]:
    """A healthy service, a breaking change and a repair, with their three digests."""
    rng = random.Random(seed)
    many, ready = rng.randint(2, 5), rng.choice((Ready("spawned"), Ready("alive", alive_s=1.0)))
    specs = {word: _platform(word, many, ready) for word in ("good", "broken", "mended")}
    digests = {word: run_digest(spec.units["main/web"]) for word, spec in specs.items()}
    machine = Machine(seed, 0.0, {"main/web": Behaviour(lambda _: 1e9, lambda _: 0)}, rng.choice((0.0, 0.01)))
    machine.broken = {digests["broken"]: rng.choice((0.01, 0.5, 3.0))}
    start = machine.t
    machine.until = start + END_S
    for at, word in ((0.001, "good"), (CHANGED_S, "broken"), (MENDED_S, "mended")):
        machine.plan(start + at, "call", lambda m, spec=specs[word]: apply(m, spec))
    if rng.random() < 0.5:  # the update is stopped by then
        fewer = _platform("broken", rng.randint(1, many - 1), ready)
        machine.plan(start + FEWER_S, "call", lambda m: apply(m, fewer))
    for _ in range(rng.choice((0, 1, 2))):
        machine.plan(start + rng.uniform(CHANGED_S, MENDED_S), "call", Machine.kill_boot)
    if rng.random() < 0.3:
        machine.plan(start + rng.uniform(CHANGED_S + 1, MENDED_S - 20), "call", Machine.down)
    if rng.random() < 0.5:
        victim = f"main/web.{rng.randint(1, many)}"
        machine.plan(start + rng.uniform(STEADY_S, MENDED_S - 20), "call", lambda m: _crash(m, victim))
    return machine, many, digests


def _crash(machine: Machine, instance: str) -> None:
    for process in machine.remembered.values():
        if process.instance == instance and process.ended_at is None:
            machine.plan(machine.t, "exit", (process, Exit(signal="SEGV")))


def _found(seed: int) -> list[str]:
    """Return the invariant violations for this seed."""
    machine, many, digests = _machine(seed)
    machine.live()
    given = {process.run: machine.runs[process.run].digest for process in machine.processes}
    names = {
        word: {unit.instance for unit in machine.processes if given[unit.run] == digests[word]} for word in digests
    }
    wrong = [f"{len(names['broken'])} of {many} got the broken one"] if len(names["broken"]) != 1 else []
    at = machine.until - END_S + MENDED_S
    before = [
        unit for unit in machine.processes if unit.started_at < at and (unit.ended_at is None or unit.ended_at > at)
    ]
    if not any(given[unit.run] == digests["good"] for unit in before):
        wrong.append("none ran with the good one while the update was stopped")
    living = {
        unit.instance for unit in machine.processes if unit.ended_at is None and given[unit.run] == digests["mended"]
    }
    if len(living) != many:
        wrong.append(f"{len(living)} of {many} run with the mended one in the end")
    had = {unit.instance for unit in before}  # new instances start at once
    mended = [unit for unit in machine.processes if given[unit.run] == digests["mended"] and unit.instance in had]
    begun = sorted(unit.started_at for unit in mended)
    if any(second - first < 0.9 for first, second in itertools.pairwise(begun)):
        wrong.append("two were mended at once")
    return wrong


def test_a_broken_change_stops_at_one_instance_and_a_good_change_rolls_out() -> None:
    bad = {seed: wrong for seed in SEEDS if (wrong := _found(seed))}
    assert not bad, f"{len(bad)} of {len(SEEDS)} seeds; the first: {next(iter(bad.items()))}"
