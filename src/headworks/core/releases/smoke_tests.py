"""Determines which new runs must still pass their unit's `upgrade: {smoke}` tests.

Each run of a new release is tested as soon as it is ready, before the next instance is replaced. A release that starts
but returns wrong responses therefore reaches only one instance. The result is stored with the run, and survives a
restart of the system process.

`core/supervision/rollout.py` and `upgrade_gate.py` wait for the result; `system/runs/smoke_tests.py` runs the tests.
"""

from __future__ import annotations

from headworks.model.specs import Probe
from headworks.model.state import Instance, State, Status

TESTED = frozenset({Status.READY, Status.DEGRADED, Status.RELOADING})


def due(state: State, instance: Instance) -> tuple[Probe, ...]:
    """The tests that an instance's current run must still pass; none for a run of the old release."""
    run, spec = instance.run, state.unit(instance.unit)
    if run is not None and run.route is not None:  # behind the proxy, every run is tested before it gets traffic
        spec, is_due = state.spec_of(instance), run.route.checked and run.stop_at is None and run.smoke_ok is None
        return spec.upgrade.smoke if is_due and spec is not None and spec.upgrade is not None else ()
    if run is None or run.stop_at is not None or run.smoke_ok is not None or instance.status not in TESTED:
        return ()
    if spec is None or spec.upgrade is None or run.digest != state.index.digests.get(instance.unit):
        return ()
    deployment = state.deployments.get(spec.app)
    rollout = deployment.rollout if deployment is not None else None
    if rollout is None or rollout.is_back or instance.unit not in rollout.units:
        return ()
    return spec.upgrade.smoke
