"""Random platforms and random operators for the simulation, all from one seed."""

import random
from typing import Any

import msgspec

from headworks.model import events as e
from headworks.model.scheduling.triggers import After, Cron, Every, Manual, OnStart, Trigger
from headworks.model.specs import FinishBy, PlatformSpec, Restart, UnitSpec
from headworks.model.state import Request
from support.simulated import Behaviour, Machine

VERBS = ("start", "stop", "restart", "reload", "run", "hold", "unhold", "pause", "resume", "cancel")


FINISH = FinishBy(Cron(expression="*/15 * * * * *"), stop=True)


def platform(rng: random.Random, version: int = 0) -> PlatformSpec:
    """Two to six units that depend on earlier ones; `version` changes some of them."""
    units: dict[str, UnitSpec] = {}
    for number in range(rng.randint(2, 6)):
        kind = rng.choice(("service", "service", "task"))
        name = f"main/{kind[0]}{number}"
        needs = {
            other: rng.choice(("started", "ready"))
            for other, unit in units.items()
            if unit.kind == "service" and rng.random() < 0.3
        }
        tasks = [other for other, unit in units.items() if unit.kind == "task"]
        trigger: Trigger = OnStart()
        if kind == "task":
            choices: list[Trigger] = [
                Manual(),
                OnStart(),
                Every(4, pause=True),
                Every(rng.choice((5, 7, 20)), overlap=rng.choice(("skip", "buffer_one", "cancel_other", "buffer_all"))),
                Every(6, missed=rng.choice(("all", "skip", "earliest"))),
            ]
            if tasks:
                choices.append(After({rng.choice(tasks): rng.choice(("succeeded", "completed"))}))
            trigger = rng.choice(choices)
        units[name] = UnitSpec(
            "main",
            name.removeprefix("main/"),
            kind,
            ("x", str(version if rng.random() < 0.5 else 0)),
            "/",
            instances=rng.choice((None, None, 2)) if kind == "service" else None,
            depends_on=needs,
            finish_by=FINISH if kind == "task" and number % 2 else None,
            follows=_follows(needs) if kind == "service" else {},
            triggers=(trigger,),
            retries=rng.choice((0, 0, 2)),
            rerun_safe=rng.random() < 0.3,
            restart=Restart(backoff_max_s=5, burst=20),
        )
    return PlatformSpec("sim", units, digest=str(version))


def _follows(needs: dict[str, Any]) -> dict[str, Any]:
    """A deterministic subset of a unit's dependencies, which leaves other random choices unchanged."""
    rng = random.Random(str(needs))
    return {name: rng.choice(("restart", "stop", "end")) for name in needs if rng.random() < 0.5}


def regrouped(rng: random.Random, spec: PlatformSpec) -> PlatformSpec:
    """The same platform with other numbers of instances, and perhaps without a service that no other unit needs."""
    units = {
        name: msgspec.structs.replace(unit, instances=rng.choice((None, 1, 3)))
        if unit.kind == "service" and rng.random() < 0.5
        else unit
        for name, unit in spec.units.items()
    }
    needed = {other for unit in units.values() for other in unit.depends_on}
    free = [name for name, unit in units.items() if unit.kind == "service" and name not in needed]
    if free and rng.random() < 0.5:
        del units[rng.choice(free)]
    return msgspec.structs.replace(spec, units=units, digest="regrouped")


def behaviour(rng: random.Random, unit: str) -> Behaviour:
    """Services run long or crash occasionally; tasks mostly succeed."""
    if unit.startswith("main/s"):
        mean_s = rng.choice((3.0, 30.0, 1e9))
        return Behaviour(lambda r: r.expovariate(1 / mean_s), lambda r: r.choice((0, 1)), rng.choice((0.0, 0.05, 2.0)))
    mean_s = rng.choice((0.2, 3.0, 12.0))
    return Behaviour(lambda r: r.expovariate(1 / mean_s), lambda r: 1 if r.random() < 0.2 else 0, 0.05)


def machine(
    seed: int, *, deaths_per_call: float, idempotent: bool = True, busy_s: float = 60.0, quiet_s: float = 60.0
) -> Machine:
    """A machine with random operator requests for `busy_s`, followed by `quiet_s` without faults."""
    rng = random.Random(seed)
    spec = platform(random.Random(seed))
    later = platform(random.Random(seed), version=1)
    behaviours = {name: behaviour(rng, name) for name in spec.units}
    simulation = Machine(seed, 0.0, behaviours, deaths_per_call, idempotent)
    start = simulation.t
    simulation.until = start + busy_s + quiet_s
    simulation.plan(start + 0.001, "call", lambda m: apply(m, spec))

    def calm(machine: Machine) -> None:
        machine.deaths_per_call = 0.0
        for unit in machine.behaviours:
            if unit.startswith("main/s"):
                machine.behaviours[unit] = Behaviour(lambda r: 1e9, lambda r: 0)

    names = [name for unit in spec.units.values() for name in unit.instance_names()]
    for number in range(rng.randint(0, 12)):
        verb = rng.choice(VERBS)
        request = Request(
            f"r{number}", verb, tuple(rng.sample(names, rng.randint(1, min(3, len(names))))), "uid 0", 0.0
        )
        simulation.plan(start + rng.uniform(0.5, busy_s), "call", lambda m, r=request: ask(m, r))
    if rng.random() < 0.5:
        simulation.plan(start + rng.uniform(1, busy_s), "call", lambda m: apply(m, later))
    other = random.Random(f"groups of {seed}")
    if other.random() < 0.5:
        groups, back = regrouped(other, spec), msgspec.structs.replace(spec, digest="back")
        at = start + other.uniform(1, busy_s)
        simulation.plan(at, "call", lambda m: apply(m, groups))
        simulation.plan(at + other.choice((0.1, 3.0, 20.0)), "call", lambda m: apply(m, back))
    for _ in range(rng.choice((0, 0, 1, 3))):
        simulation.plan(start + rng.uniform(1, busy_s), "call", Machine.kill_boot)
    for _ in range(rng.choice((0, 0, 0, 1, 2))):
        step_s = rng.choice((-7200.0, -30.0, 45.0, 7200.0, 40000.0))
        simulation.plan(start + rng.uniform(1, busy_s), "call", lambda m, by=step_s: m.set_clock(by))
    if rng.random() < 0.3:
        simulation.plan(start + rng.uniform(1, busy_s), "call", Machine.down)
    simulation.plan(start + busy_s, "call", calm)
    return simulation


def ask(machine: Machine, request: Request) -> None:
    """Retry a request with the same id until it is recorded."""
    if f"/request/{request.id}" not in machine.store:
        machine.mail.append(e.Requested(request))
        machine.plan(machine.t + 1.0, "call", lambda m: ask(m, request))


def apply(machine: Machine, spec: PlatformSpec) -> None:
    """Retry until the configuration is recorded. The last request wins."""
    if spec.digest not in machine.applied:
        machine.mail.append(e.ConfigApplied(spec))
        machine.plan(machine.t + 1.0, "call", lambda m: apply(m, spec))
