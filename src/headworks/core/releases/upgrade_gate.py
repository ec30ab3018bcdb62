"""The health gate of an upgrade: whether a wave has passed, is pending or has failed.

All instances that should run must have been healthy on the new release for `healthy_for` and passed the smoke tests,
and the wave's tasks must have succeeded. Services that are stopped, held or outside their hours only get the new
configuration, and pass this gate when they first run (`trials.py`).

A permanent failure ends the wait early; otherwise the release has until its `deadline`.
The last wave then waits for the check of the app's sources, which has its own time limit.

Called by `upgrades.py`; `system/api/deployment/apps.py` shows the reason for a wait.
"""

import zlib
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from headworks.core.draft import instances_of
from headworks.core.releases import smoke_tests
from headworks.core.releases.deployed_apps import units_of
from headworks.core.releases.release_tasks import run_once, succeeded_in
from headworks.core.releases.upgrade_waves import restarts, waves
from headworks.core.releases.verdicts import release_on_trial, trials_of
from headworks.core.supervision import restart, standby
from headworks.core.supervision import rollout as instance_rollout
from headworks.core.supervision.renamed_units import running_predecessor
from headworks.model.cluster.assignments import BY
from headworks.model.releases.releases import Deployment, Rollout
from headworks.model.specs import UnitSpec, Upgrade
from headworks.model.state import Instance, Now, Run, State, Status
from headworks.names import app_of

NOT_STOPPED = "not_stopped"  # upgrade request argument: this node's holds apply to instances, not to the app
FAILURES_MAX = 3  # consecutive failures that fail the wave before its deadline …
FAILING_S = 10.0  # … unless the wave is younger than this: dependencies may still be starting
SLACK_S = 60.0  # for spawning and smoke tests, when a slow start extends the default deadline
ROUNDING_S = 0.001  # of a wave's start, which is computed from its elapsed time
BACK_S = 60.0  # how long a rollback wave may delay the next, unless its units are starting or stopping


class Gate(NamedTuple):
    """The status of a wave. `at` is the time of the next check, and `awaits` an instance that blocks the wave."""

    state: Literal["passed", "pending", "failed"]
    reason: str = ""
    at: float | None = None
    awaits: str = ""


PASSED = Gate("passed")


def spent_s(rollout: Rollout, now: Now) -> float:
    """The wave's elapsed time, excluding platform downtime."""
    return rollout.spent_s + max(0.0, now.steady - rollout.counted_at)


def check(state: State, deployment: Deployment, now: Now) -> Gate:
    """Whether the next wave may begin."""
    rollout = deployment.rollout
    assert rollout is not None
    gate = _failed_first_run(state, deployment.app, rollout, now) or check_units(state, deployment, now)
    if gate.state == "passed" and rollout.sources and _is_last_wave(state, deployment.app, rollout):
        return Gate(rollout.sources.state, rollout.sources.text)
    return gate


def _failed_first_run(state: State, app: str, rollout: Rollout, now: Now) -> Gate | None:
    """The failure of a service that has started since its wave ended. The deployment does not wait for such runs."""
    for name, trial in trials_of(release_on_trial(state, app)).items():
        unit = state.unit(name)
        if unit is None or name in rollout.units or trial.failure:
            continue
        for instance in instances_of(state, name):
            if (gate := _service_gate(state, unit, instance, rollout, now)).state == "failed":
                return gate
    return None


def awaits_sources(state: State, deployment: Deployment, now: Now) -> bool:
    """Whether an upgrade lacks only the result of its `SourceCheck`."""
    rollout = deployment.rollout
    if rollout is None or rollout.paused or not rollout.sources or rollout.sources.state != "pending":
        return False
    return _is_last_wave(state, deployment.app, rollout) and check_units(state, deployment, now).state == "passed"


def _is_last_wave(state: State, app: str, rollout: Rollout) -> bool:
    old, new = units_of(state, app, rollout.old), units_of(state, app, rollout.new)
    return not rollout.is_back and rollout.wave >= len(waves(old, new)) - 1


def check_units(state: State, deployment: Deployment, now: Now) -> Gate:
    """Whether the units of a wave have passed, regardless of the app's sources."""
    rollout = deployment.rollout
    assert rollout is not None
    if stopping := _stopping_for_removal(state, deployment.app, rollout):
        return Gate("pending", f"waiting for {stopping} to stop", awaits=stopping)
    spent, waits = spent_s(rollout, now), list[Gate]()
    for instance, gate in _gates(state, rollout, now):
        if gate.state == "failed" and not rollout.is_back:
            return gate
        if gate.state != "passed":
            waits.append(gate._replace(awaits=instance))
    if not waits:
        return PASSED
    limit_s, late = _first_deadline(state, rollout, waits)
    expires_at = now.steady + (rollout.drained_s + limit_s - spent)
    if now.steady >= expires_at:
        if rollout.is_back:
            return PASSED
        if draining := next((gate for gate in waits if is_draining(state, state.instances[gate.awaits])), None):
            return draining._replace(at=None)
        return Gate("failed", f"`upgrade.deadline` of {limit_s:g} s exceeded: {late.reason}")
    last = max(waits, key=_likely_last)
    return Gate("pending", waits[0].reason, min(expires_at, last.at or 1e18), last.awaits)


def _stopping_for_removal(state: State, app: str, rollout: Rollout) -> str:
    """Return an instance that `hw app rm` waits for. In a cluster, the leader waits instead, so that the node can
    accept its next assignment.
    """
    request = state.requests.get(rollout.request)
    if rollout.old or not rollout.is_asked_back or (request is not None and request.by == BY):
        return ""
    running = (instance for instance in state.instances.values() if instance.run and app_of(instance.unit) == app)
    return max((instance.name for instance in running if state.unit(instance.unit) is None), default="")


def _likely_last(gate: Gate) -> tuple[float, int]:
    """Sort key for the gate that is likely to pass last.

    Ties are broken pseudo-randomly, so few of thousands of instances become the awaited one, whatever their start
    order.
    """
    return gate.at or 1e18, zlib.crc32(gate.awaits.encode())


def may_affect_gate(state: State, deployment: Deployment, names: Iterable[str], now: Now) -> bool:
    """Whether a change to these instances can end a wave's wait: one is awaited, has failed, or is a release task.

    Without this filter, each of thousands of starting units would cause a check of all the others.
    """
    rollout, awaited = deployment.rollout, state.awaited.get(deployment.app, "")
    assert rollout is not None
    for name in names:
        instance = state.instances.get(name)
        if name == awaited or awaited not in state.instances or instance is None:
            return True
        unit = state.unit(instance.unit)
        if unit is None or instance.unit not in rollout.units:
            continue
        if unit.kind == "task" or _service_gate(state, unit, instance, rollout, now).state == "failed":
            return True
    return False


def _first_deadline(state: State, rollout: Rollout, waits: list[Gate]) -> tuple[float, Gate]:
    """Return the deadline that expires first, and a gate that it applies to. Units with the default deadline do not
    extend the explicit deadlines of their wave.
    """
    if rollout.is_back:
        pending = (state.instances[gate.awaits] for gate in waits if gate.state == "pending")
        busy = {instance.unit for instance in pending if instance.status in (Status.STARTING, Status.STOPPING)}
        limits = (BACK_S + _restart_s(unit) for unit in _units(state, rollout) if unit.full_name in busy)
        return max([deadline_s(state, rollout), *limits]), waits[0]
    deadlines = ((unit.full_name, upgrade_of(unit).deadline_s) for unit in _units(state, rollout))
    explicit = {name: limit_s for name, limit_s in deadlines if limit_s != Upgrade().deadline_s}
    gate = next((gate for gate in waits if state.instances[gate.awaits].unit in explicit), None)
    if gate is None:
        return deadline_s(state, rollout), waits[0]
    return max(explicit.values()), gate


def deadline_s(state: State, rollout: Rollout) -> float:
    """Return the longest deadline of the wave's units. The default never cuts a unit's own time limits short."""
    if rollout.is_back:
        return BACK_S + max(map(_handover_s, _units(state, rollout)), default=0.0)
    longest_s = tasks_s = 0.0
    for unit in _units(state, rollout):
        upgrade = upgrade_of(unit)
        longest_s = max(longest_s, upgrade.deadline_s)
        if upgrade.deadline_s != Upgrade().deadline_s:
            continue
        if unit.kind == "service":
            longest_s = max(longest_s, _start_s(unit) + upgrade.healthy_for_s + SLACK_S)
        elif run_once(unit) and unit.timeout_s is not None:  # summed, because tasks may wait for each other
            tasks_s += unit.timeout_s + unit.retries * (unit.timeout_s + unit.restart.backoff_max_s)
    return longest_s + tasks_s


def _start_s(unit: UnitSpec) -> float:
    return unit.ready.alive_s if unit.ready.kind == "alive" and unit.container is None else unit.ready.within_s


def _restart_s(unit: UnitSpec) -> float:
    """The time that a service may need to replace its instances one by one."""
    return len(unit.instance_names()) * (unit.stop.grace_s + _start_s(unit))


def _handover_s(unit: UnitSpec) -> float:
    """The time that a proxied service may need to replace its instances and its standby."""
    if unit.proxy is None:
        return 0.0
    return (len(unit.instance_names()) + 1) * (unit.ready.within_s + unit.proxy.drain_s + unit.stop.grace_s)


def is_draining(state: State, instance: Instance) -> bool:
    """Whether a replaced run is still stopping. Its `stop.grace` limits that, not the deadline."""
    run = instance.run
    if run is None:
        return bool(running_predecessor(state, instance))
    if run.route is not None and run.stop_kind == "asked":
        return True
    return run.stop_at is not None and run.digest != state.index.digests.get(instance.unit)


def upgrade_of(unit: UnitSpec) -> Upgrade:
    """The `upgrade:` of a unit, or the defaults."""
    return unit.upgrade or Upgrade()


def _units(state: State, rollout: Rollout) -> Iterator[UnitSpec]:
    units = state.spec.units if state.spec is not None else {}
    return (units[name] for name in sorted(rollout.units) if name in units)


def pauses(state: State, rollout: Rollout) -> bool:
    """Whether a failure of this wave pauses the upgrade instead of rolling it back."""
    return any(upgrade_of(unit).on_failure == "pause" for unit in _units(state, rollout))


def will_roll_back(state: State, instance: Instance, now: Now) -> bool:
    """Whether an instance's failure is about to cause a rollback, so that restarting it would only interfere."""
    unit = state.unit(instance.unit)
    deployment = state.deployments.get(unit.app) if unit is not None else None
    rollout = deployment.rollout if deployment is not None else None
    if unit is None or rollout is None or rollout.is_back or rollout.paused or instance.unit not in rollout.units:
        return False
    return _service_gate(state, unit, instance, rollout, now).state == "failed" and not pauses(state, rollout)


def _gates(state: State, rollout: Rollout, now: Now) -> Iterator[tuple[str, Gate]]:
    for unit in _units(state, rollout):
        if unit.kind == "service":
            instances = list(instances_of(state, unit.full_name))
            if (extra := standby.standby_of(state, unit.full_name)) is not None:
                if rollout.is_back and standby.failure_of(extra) and not standby.is_outdated(state, extra):
                    continue  # the old release does not start; `still_serving` reports that
                instances.append(extra)
            for instance in instances:
                gate = _service_gate(state, unit, instance, rollout, now)
                if instance is extra and gate.state == "passed":
                    gate = Gate("pending", f"waiting for the standby {instance.name} to stop")
                yield instance.name, gate
        elif not rollout.is_back:
            yield from ((name, _task_gate(state, state.instances[name], rollout)) for name in run_once(unit))


def still_serving(state: State, app: str) -> str:
    """Describe a proxied instance that a rollback could not replace; empty if there is none."""
    for instance in state.instances.values():
        run, unit = instance.run, state.unit(instance.unit)
        if run is None or unit is None or unit.app != app or instance_rollout.waits_for_restart(state, unit):
            continue
        if standby.is_serving(instance) and run.digest != state.index.digests[instance.unit]:
            return f"{instance.name} still serves {run.version} because its replacement is not ready"
    return ""


def unready_services(state: State, app: str) -> Iterator[tuple[Instance, str]]:
    """Yield the instances of an app's services that should be ready but are not, each with a description."""
    for name, instance in state.instances.items():
        unit = state.unit(instance.unit)
        if unit is None or unit.app != app or unit.kind != "service" or not unit.has_instance(name):
            continue
        if instance.up and not instance.held and instance.status not in (*instance_rollout.HEALTHY, Status.DONE):
            yield instance, f"{name} {instance.status.phrase} ({instance.reason})"


def is_stopped(state: State, app: str) -> bool:
    """Whether the whole app is held by `hw app stop`, as opposed to all its instances on this node being held."""
    deployment = state.deployments.get(app)
    rollout = deployment.rollout if deployment is not None else None
    request = state.requests.get(rollout.request) if rollout is not None else None
    if request is not None and request.args.get(NOT_STOPPED):
        return False
    held = [instance.held for instance in state.instances.values() if instance.unit.startswith(f"{app}/")]
    return bool(held) and all(held)


def runs_though_held(state: State, instance: Instance) -> bool:
    """Whether this task runs for the upgrade of a stopped app, which is how users run offline migrations.

    A task that is held individually does not run.
    """
    deployment = state.deployments.get(app_of(instance.unit))
    rollout = deployment.rollout if deployment is not None else None
    if deployment is None or rollout is None or rollout.is_back or instance.unit not in rollout.units:
        return False
    failed = instance.last if instance.last is not None and not instance.last.ok else None  # it may be retried
    requests = {start.request for start in instance.starts}
    requests |= {run.request for run in (instance.run, failed) if run is not None}
    return rollout.request in requests and is_stopped(state, deployment.app)


def _task_gate(state: State, instance: Instance, rollout: Rollout) -> Gate:
    name, run, last = instance.name, instance.run, instance.last
    if succeeded_in(rollout, instance):
        return PASSED
    if instance.held and not runs_though_held(state, instance):
        return Gate("failed", f"{name} cannot run because it is held")
    if instance.held and instance.status is Status.SKIPPED:
        return Gate("failed", f"{name} cannot run while the app is stopped: {instance.reason}")
    if any(start.request == rollout.request for start in instance.starts):
        return Gate("pending", f"{name} {instance.status.phrase}: {instance.reason}")
    if run is not None and run.request == rollout.request:
        return Gate("pending", f"{name} is still running")
    if last is None or last.request != rollout.request:
        return Gate("failed", f"{name} did not run because its start was cancelled")
    if last.exit is not None and not last.exit.known:
        return Gate("failed", f"{name} failed: {last.exit}; set `rerun_safe: true` if it may be repeated")
    return Gate("failed", f"{name} failed: {last.exit}")


def tasks_done(state: State, rollout: Rollout) -> frozenset[str]:
    """The tasks of this wave that have succeeded. The failure of a later run does not count."""
    names = [name for unit in _units(state, rollout) for name in run_once(unit)]
    return frozenset(name for name in names if _task_gate(state, state.instances[name], rollout) is PASSED)


def _service_gate(state: State, unit: UnitSpec, instance: Instance, rollout: Rollout, now: Now) -> Gate:
    name, run = instance.name, instance.run
    if instance.held or not instance.up or instance.status is Status.DONE or unit.awaits_secret:
        return PASSED
    reason = f"{name} {instance.status.phrase}: {instance.reason}"
    if run is not None and run.is_over:
        return Gate("pending", f"waiting for {name} to start again")
    if name == unit.standby_name and standby.is_outdated(state, instance):
        return Gate("pending", reason)
    if instance.keeps:
        progress = instance_rollout.update_progress(state, instance, now)
        at = progress.at if progress is not None else None
        return Gate("pending", progress.reason if progress is not None and progress.reason else reason, at)
    last, applied = instance.last, state.index.digests[unit.full_name]
    if run is not None and run.digest != applied and not restarts(unit):
        return PASSED  # it gets the release at its next start
    if instance.status is Status.FAILED and not _will_restart(unit, instance):
        # A failure of the previous release is followed by a new start.
        is_stale = last is not None and last.digest != applied and not rollout.is_back
        return Gate("pending" if is_stale or _restarts_after_outage(unit, last) else "failed", reason)
    is_healthy = instance.status in instance_rollout.HEALTHY
    started_at = now.steady - spent_s(rollout, now)
    end = last.exit if last is not None and last.digest == applied and _ended_since(state, last, started_at) else None
    if end is not None and end.cause == "timeout" and not is_healthy and not rollout.is_back:
        return Gate("failed", f"{name} failed: {end}")  # `ready: {within: …}` has expired
    if not is_healthy and instance.failures >= FAILURES_MAX and spent_s(rollout, now) >= FAILING_S:
        return Gate("failed", f"{name} failed {instance.failures} times: {end or instance.reason}")
    if run is None or run.stop_at is not None or run.digest != applied:
        return Gate("pending", reason)
    if not is_healthy:
        return Gate("pending", reason)
    if rollout.is_back:
        return PASSED
    return _tested(state, unit, instance, now, started_at)


def _will_restart(unit: UnitSpec, instance: Instance) -> bool:
    """An instance is also `failed` between an exit and an immediate restart. A standby gets no second attempt."""
    last = instance.last
    if last is None or last.exit is None or last.ended_at is None or instance.name == unit.standby_name:
        return False
    return isinstance(restart.restart(unit, instance), restart.RestartLater)


def _restarts_after_outage(unit: UnitSpec, last: Run | None) -> bool:
    end = last.exit if last is not None else None
    return end is not None and not end.known and restart.should_restart(unit.restart, end, ok=False)


def _ended_since(state: State, run: Run, at: float) -> bool:
    """Whether a run's end is evidence about this step. One that a restart of the machine interrupted is not."""
    return run.platform_start == state.platform_start and (run.ended_at or 0.0) >= at - ROUNDING_S


def _tested(state: State, unit: UnitSpec, instance: Instance, now: Now, started_at: float) -> Gate:
    """Whether a run of the new release has been healthy for long enough and has passed its smoke tests.

    For a process that keeps running with a new health check, the time counts from the wave's start, `started_at`.
    """
    assert instance.run is not None
    upgrade, run = upgrade_of(unit), instance.run
    if smoke_tests.has_failed(run):
        return Gate("failed", f"{instance.name} failed a smoke test: {run.smoke}")
    until = max(instance.since_at, started_at) + upgrade.healthy_for_s
    if now.steady < until:
        return Gate("pending", f"waiting for {instance.name} to stay healthy for {upgrade.healthy_for_s:g} s", until)
    if smoke_tests.due(state, instance):
        return Gate("pending", f"running smoke tests on {instance.name}")
    return PASSED
