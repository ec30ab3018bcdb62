"""After a crash at any point of an upgrade, the app ends up entirely on the new release or on the old one."""

import random
from itertools import pairwise

from headworks.core.apply_config import with_derived
from headworks.model import codec
from headworks.model import events as e
from headworks.model.digests import run_digest
from headworks.model.releases.releases import Release
from headworks.model.specs import DataSpec, Ready
from headworks.model.state import State
from support.releases import SMOKE, deploy, release, return_to, service, task
from support.simulated import Behaviour, Machine
from support.sizes import SIMULATIONS, seeds

SEEDS = seeds(SIMULATIONS // 16)
STEADY_S, CHANGED_S, CANCELLED_S, END_S = 30.0, 60.0, 70.0, 900.0
FEEDS = ("shop/feed", "shop/source")  # release 2 renames this unit for odd seeds
BAD = ("", "", "crash", "slow crash", "wrong answer", "migration", "cancel", "return")  # the outcome of release 2


def _release(number: int, instances: int, surge: int = 0, feed: str = "feed") -> Release:
    units = (
        task("migrate", 0),
        service(feed, 1, ready=Ready("spawned"), data=DataSpec("feed"), deadline_s=120.0),
        service("api", 2, instances=instances, smoke=SMOKE, ready=Ready("spawned"), healthy_for_s=2.0, surge=surge),
        service("worker", 3, depends_on={"shop/api": "ready", f"shop/{feed}": "ready"}),
    )
    return release(number, units)


def _machine(seed: int) -> tuple[Machine, str]:
    """Release 1, which is good, and then release 2, which may be bad in one of several ways."""
    rng = random.Random(seed)
    fate, many = rng.choice(BAD), rng.randint(1, 4)
    services = Behaviour(lambda _: 1e9, lambda _: 0)
    behaviours = dict.fromkeys((*FEEDS, "shop/api", "shop/worker"), services)
    behaviours["shop/migrate"] = Behaviour(lambda _: 0.5, lambda _: 0)
    machine = Machine(seed, 0.0, behaviours, rng.choice((0.0, 0.01, 0.05)))
    new, start = _release(2, many, rng.choice((0, 0, 1)), "source" if seed % 2 else "feed"), machine.t
    digests = {unit.name: run_digest(unit) for unit in new.spec.units.values()}
    victim = {"crash": "api", "slow crash": "worker", "migration": "migrate"}.get(fate)
    if victim is not None:
        machine.broken = {digests[victim]: 1.5 if fate == "slow crash" else 0.01}
    if fate == "wrong answer":
        machine.smoke_fails = {digests["api"]}
    machine.until = start + END_S
    _ask(machine, start + 0.001, deploy(_release(1, many)))
    _ask(machine, start + CHANGED_S, deploy(new))
    if fate == "cancel":
        control = e.UpgradeControlled("shop", "cancel", "pat")
        machine.plan(start + rng.uniform(CHANGED_S + 0.5, CANCELLED_S), "call", lambda m: m.mail.append(control))
    for _ in range(rng.choice((0, 0, 1))):
        machine.plan(start + rng.uniform(CHANGED_S, CHANGED_S + 40), "call", Machine.kill_boot)
    if rng.random() < 0.2:
        off_s = rng.choice((1.0, 2000.0))
        machine.until += off_s
        machine.plan(start + rng.uniform(CHANGED_S, CHANGED_S + 30), "call", lambda m: m.down(off_s))
    if fate == "return":
        _ask(machine, machine.until - 300.0, return_to(1))
    return machine, fate


def _ask(machine: Machine, at: float, event: e.UpgradeRequested) -> None:
    """Retry a request until it is recorded."""

    def ask(machine: Machine) -> None:
        if f"/request/{event.request.id}" not in machine.store:
            machine.mail.append(event)
            machine.plan(machine.t + 1.0, "call", ask)

    machine.plan(at, "call", ask)


def _found(seed: int) -> list[str]:
    """Return the invariant violations for this seed."""
    machine, fate = _machine(seed)
    machine.live()
    state = with_derived(codec.decode_state(sorted(machine.store.items())))
    deployment = state.deployments["shop"]
    wrong = ["it never ended"] if deployment.rollout is not None else []
    current = state.releases[f"shop/{deployment.current}"]
    wrong += [f"the units are not those of {current.name}"] if _units(state) != current.spec.units else []
    living = {child.instance: machine.runs[child.run].digest for child in machine.processes if not child.ended_at}
    expected = {
        name: run_digest(unit)
        for unit in current.spec.units.values()
        for name in unit.instance_names()
        if unit.kind == "service"
    }
    wrong += [f"{living} run instead of {expected}"] if living != expected else []
    if fate and deployment.current != 1 and fate != "cancel":  # that may have come too late
        wrong.append(f"release 2 stayed, although: {fate}")
    was_disturbed = machine.boot_deaths or machine.platform_start > 1  # the end of a migration may be unknown
    if not fate and deployment.current != 2 and not was_disturbed:
        wrong.append(f"a good release was rolled back: {state.releases['shop/2'].reason}")
    if state.requests["d2"].status == "open":
        wrong.append("its request is open")
    feeds = pairwise(process for process in machine.processes if process.instance in FEEDS)
    if any(not first.ended_at or second.started_at < first.ended_at for first, second in feeds):
        wrong.append("two processes used the same data directory")
    bad = {process.instance for process in machine.processes if machine.runs[process.run].digest in machine.smoke_fails}
    return wrong + ([f"{len(bad)} instances gave wrong answers"] if len(bad) > 1 else [])


def _units(state: State) -> dict[str, object]:
    assert state.spec is not None
    return dict(state.spec.units)


def test_an_upgrade_ends_with_exactly_one_release_wherever_a_process_dies() -> None:
    bad = {seed: wrong for seed in SEEDS if (wrong := _found(seed))}
    assert not bad, f"{len(bad)} of {len(SEEDS)} seeds; the first: {next(iter(bad.items()))}"
