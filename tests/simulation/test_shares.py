"""A node's assignment changes while its loop crashes. Instances that remain assigned keep running."""

import random

import pytest
from msgspec.structs import replace

from headworks.core.cluster.placement import assignment_of
from headworks.model.cluster.placement import Assignments, Here
from headworks.model.digests import run_digest
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from support import promises
from support.simulated import Behaviour, Machine
from support.sizes import SIMULATIONS, seeds
from support.workloads import apply

SEEDS = seeds(SIMULATIONS // 5)
CHUNKS = 2
INSTANCES = 4
EACH_S = 20.0
UNITS = {
    unit.full_name: replace(unit, triggers=(OnStart(),))
    for unit in (
        UnitSpec("main", "db", "service", ("x",), "/"),
        UnitSpec("main", "web", "service", ("x",), "/", instances=INSTANCES, depends_on={"main/db": "ready"}),
        UnitSpec("main", "near", "service", ("x",), "/", depends_on={"main/db": "ready"}, follows={"main/db": "end"}),
    )
}


def _share(rng: random.Random) -> dict[str, Here]:
    """Return the part that is assigned to a node."""
    numbers = tuple(sorted(rng.sample(range(1, INSTANCES + 1), rng.randint(0, INSTANCES))))
    whole: dict[str, Here] = {name: None for name in ("main/db", "main/near") if rng.random() < 0.6}
    return whole | ({"main/web": numbers} if numbers else {})


def _names(share: dict[str, Here]) -> set[str]:
    return {name for unit, here in share.items() for name in replace(UNITS[unit], here=here).instance_names()}


def _broken(seed: int) -> list[str]:
    """Return the invariant violations for this seed."""
    rng = random.Random(seed)
    shares = [_share(rng) for _ in range(rng.randint(2, 6))]
    releases = [rng.choice("ab") if seed % 2 else "a" for _ in shares]  # with another one programs restart in turn
    behaviours = {name: Behaviour(lambda _: 1e9, lambda _: 0) for name in UNITS}
    machine = Machine(seed, 0.0, behaviours, rng.choice((0.0, 0.02)))
    start = machine.t
    machine.until = start + EACH_S * len(shares)
    for number, share in enumerate(shares):
        units = {name: replace(unit, command=(name, releases[number])) for name, unit in UNITS.items()}
        spec = PlatformSpec("sim", assignment_of(Assignments({"here": share}), "here", units), digest=f"share {number}")
        machine.plan(start + 0.001 + EACH_S * number, "call", lambda m, spec=spec: apply(m, spec))
    if rng.random() < 0.3:
        machine.plan(start + rng.uniform(1, EACH_S), "call", Machine.kill_boot)
    machine.live()
    wrong = [*promises.always(machine), *promises.finally_(machine)]
    alive = [process for process in machine.processes if process.ended_at is None]
    living = {process.instance for process in alive}
    for process in alive:
        name = process.instance.partition(".")[0]
        unit = replace(UNITS[name], command=(name, releases[-1]))
        if machine.runs[process.run].digest != run_digest(unit):
            wrong.append(f"{process.run} has another release than it should")
    if living != _names(shares[-1]):
        wrong.append(f"{sorted(living)} run, {sorted(_names(shares[-1]))} should")
    for instance in set.intersection(*map(_names, shares)) if len(set(releases)) == 1 else ():
        if (many := sum(process.instance == instance for process in machine.processes)) != 1:
            wrong.append(f"{instance} was here all the time, and was started {many} times")
    return wrong


@pytest.mark.parametrize("chunk", range(CHUNKS))
def test_adding_and_removing_instances_leaves_their_siblings_running(chunk: int) -> None:
    violations = {seed: _broken(seed) for seed in SEEDS[chunk::CHUNKS]}
    bad = {seed: wrong for seed, wrong in violations.items() if wrong}
    assert not bad, f"{len(bad)} of {len(violations)} seeds; the first: {next(iter(bad.items()))}"
