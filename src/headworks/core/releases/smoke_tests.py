"""Determines which runs must still pass their unit's `upgrade: {smoke}` tests.

Each run of a new release is tested as soon as it is ready, before the next instance is replaced. A release that starts
but returns wrong responses therefore reaches only one instance. After the deployment, runs are tested until their unit
is verified (`trials.py`). The result is stored with the run, and survives a restart of the system process.

`core/supervision/rollout.py` and `upgrade_gate.py` wait for the result; `system/runs/smoke_tests.py` runs the tests.
"""

from msgspec.structs import replace

from headworks.core.releases.verdicts import release_on_trial, trials_of
from headworks.model.specs import Probe
from headworks.model.state import Instance, Run, State, Status

TESTED = frozenset({Status.READY, Status.DEGRADED, Status.RELOADING})


def due(state: State, instance: Instance) -> tuple[Probe, ...]:
    """The tests that an instance's current run must still pass; none for a run of the old release."""
    run, spec = instance.run, state.unit(instance.unit)
    if run is None or not awaits_result(state, run):
        return ()
    if run.route is not None and not run.retest:  # behind the proxy, every run is tested before it gets traffic
        spec = state.spec_of(instance)
        return spec.upgrade.smoke if run.route.checked and spec is not None and spec.upgrade is not None else ()
    if instance.status not in TESTED:
        return ()
    if spec is None or spec.upgrade is None or run.digest != state.index.digests.get(instance.unit):
        return ()
    deployment = state.deployments.get(spec.app)
    rollout = deployment.rollout if deployment is not None else None
    is_in_wave = rollout is not None and not rollout.is_back and instance.unit in rollout.units
    return spec.upgrade.smoke if is_in_wave or instance.unit in trials_of(release_on_trial(state, spec.app)) else ()


def awaits_result(state: State, run: Run) -> bool:
    """Whether a run has no result, and a test could give one. A process that is ending would fail any test."""
    is_ending = run.stop_at is not None or run.is_over or state.shutting_down
    return not is_ending and (run.smoke_ok is None or run.retest == "due")


def has_passed(run: Run) -> bool:
    """Whether a run has passed its unit's current tests."""
    return bool(run.smoke_ok) and not run.retest


def has_failed(run: Run) -> bool:
    """Whether a run has failed one of its unit's current tests."""
    return run.smoke_ok is False or run.retest == "failed"


def with_result(run: Run, ok: bool, detail: str) -> Run:
    """The run after its tests."""
    if run.retest:
        return replace(run, retest="" if ok else "failed", smoke=detail)
    return replace(run, smoke_ok=ok, smoke=detail)


def without_result(run: Run, *, is_due: bool = True) -> Run:
    """The run before its tests. One that the proxy has admitted keeps its traffic, which depends on `smoke_ok`."""
    if run.route is not None and run.smoke_ok:
        return replace(run, retest="due" if is_due else "", smoke="")
    return replace(run, smoke_ok=None, smoke="")
