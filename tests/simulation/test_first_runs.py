"""A release is tested whenever it first runs, and a power cut after any commit does not change its verdict."""

from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace

from headworks.core.apply_config import with_derived
from headworks.core.releases.release_alerts import first_run_faults, local_faults
from headworks.core.releases.verdicts import Verdict, untested_units, verdict
from headworks.model import codec
from headworks.model.digests import run_digest
from headworks.model.events import UpgradeRequested
from headworks.model.releases.releases import Release
from headworks.model.scheduling.triggers import Hours, OnStart, Window
from headworks.model.specs import Probe, Ready
from headworks.model.state import State
from support.releases import SMOKE, deploy, release, service, task
from support.simulated import Behaviour, Machine
from support.sizes import size

STRIDE = size("POWER_CUT_STRIDE", 1, gate=3)
MIDNIGHT = 12 * 86_400.0
SECOND_S, OPENS_S, END_S = 1200, 3600, 6000  # the deployment of release 2, the service hours, the final check
OFF_S = 400.0  # longer than `ready.within` and the deadline
STRICTER = (Probe("http", "http://127.0.0.1:1/orders"),)
GOOD = ("good", "good test")
BAD = ("wrong answer", "crash", "bad test")


def _release(number: int, has_hours: bool, tests: tuple[Probe, ...] = SMOKE, content: str = "") -> Release:
    ems = service("ems", 1, instances=2, smoke=tests, ready=Ready("notify"), healthy_for_s=2.0)
    first_hours = Window(start=(0, OPENS_S), stop=(SECOND_S // 2, 2 * END_S))
    units = (
        task("migrate", 0, rerun_safe=True),
        replace(ems, triggers=(Hours(first_hours) if has_hours else OnStart(),)),
        service("web", 2, smoke=SMOKE, ready=Ready("notify"), healthy_for_s=2.0),
    )
    return release(number, units, content=content)


@dataclass
class Observer:
    """Compares each committed state with the machine's own record of passed tests."""

    machine: Machine
    violations: set[str] = field(default_factory=set)
    first_commit: int = 0  # of release 2

    def __call__(self, state: State) -> None:
        if "d2" in state.requests:
            self.first_commit = self.first_commit or self.machine.commits
        deployment = state.deployments.get("shop")
        if deployment is None or deployment.rollout is not None or any(first_run_faults(state)):
            return
        current = state.releases[f"shop/{deployment.current}"]
        for unit in current.spec.units.values():
            is_tested = unit.kind == "task" or (run_digest(unit), unit.upgrade.smoke) in self.machine.passed
            if not is_tested and unit.name not in untested_units(state, "shop"):
                self.violations.add(f"{unit.name} of {current.name} was reported as healthy without a test")


def _ask(machine: Machine, at: float, event: UpgradeRequested) -> None:
    def ask(machine: Machine) -> None:
        if f"/request/{event.request.id}" not in machine.store:
            machine.mail.append(event)
            machine.plan(machine.t + 1.0, "call", ask)

    machine.plan(at, "call", ask)


def _simulate(fate: str, has_hours: bool, cut_after_commit: int) -> Observer:
    behaviours = dict.fromkeys(("shop/ems", "shop/web"), Behaviour(lambda _: 1e9, lambda _: 0))
    behaviours["shop/migrate"] = Behaviour(lambda _: 0.5, lambda _: 0)
    machine = Machine(0, MIDNIGHT + END_S, behaviours, t=MIDNIGHT + 1, off_s=OFF_S, ready_after_s=1.0)
    machine.cut_after_commit, machine.on_commit = cut_after_commit, (observer := Observer(machine))
    old = _release(1, has_hours)
    new = _release(2, has_hours, STRICTER, old.digest) if fate.endswith("test") else _release(2, has_hours)
    digest = run_digest(new.spec.units["shop/ems"])
    machine.smoke_fails = {digest} if fate == "wrong answer" else set()
    machine.broken = {digest: 0.5} if fate == "crash" else {}
    machine.failing_tests = STRICTER if fate == "bad test" else ()
    _ask(machine, machine.t, deploy(old))
    _ask(machine, MIDNIGHT + SECOND_S, deploy(new))
    machine.live()

    state, expected = with_derived(codec.decode_state(sorted(machine.store.items()))), new if fate in GOOD else old
    deployment, second = state.deployments["shop"], state.releases["shop/2"]
    running = {
        process.instance: machine.runs[process.run].digest for process in machine.processes if not process.ended_at
    }
    services = [unit for unit in expected.spec.units.values() if unit.kind == "service"]
    checks = {
        "the release": (deployment.current, deployment.rollout) == (expected.number, None),
        "the processes": running == {name: run_digest(unit) for unit in services for name in unit.instance_names()},
        "the verdict": verdict(state, second) == (Verdict.VERIFIED if fate in GOOD else Verdict.REJECTED),
        "the alert": any(local_faults(state, "shop", machine.wall)) == (fate in BAD),
        "the deployment's result": (state.requests["d2"].status == "done") == (has_hours or fate in GOOD),
    }
    observer.violations |= {f"{name} is wrong ({second.reason})" for name, is_right in checks.items() if not is_right}
    return observer


@pytest.mark.parametrize("has_hours", [False, True])
@pytest.mark.parametrize("fate", [*GOOD, *BAD])
def test_a_power_cut_at_any_step_does_not_change_the_verdict(fate: str, has_hours: bool) -> None:
    undisturbed = _simulate(fate, has_hours, 0)
    assert not undisturbed.violations
    steps = range(undisturbed.first_commit, undisturbed.machine.commits + 1, STRIDE)
    results = {step: _simulate(fate, has_hours, step) for step in steps}
    assert results and all(result.machine.platform_start == 2 for result in results.values())
    assert {step: result.violations for step, result in results.items() if result.violations} == {}
