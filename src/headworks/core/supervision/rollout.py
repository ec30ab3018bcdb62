"""Rolling updates and restarts: a service's instances change one at a time, so a broken change stops only one.

Until its turn, each instance that worked with the previous configuration keeps it (`Instance.keeps`), even if it
crashes or the platform restarts. The next instance is updated once all updated ones have been healthy: the first for
`FIRST_S`, each for `EACH_S`, and one that has failed until its failure count resets. A failing instance therefore stops
the update until it recovers or another configuration is applied.

The last instance is updated first, so lowering `instances:` during a stopped update removes the failing one. The others
keep their working configuration: `PreviousSpec` records the failure, and a failing instance that remains inherits the
configuration of a healthy one that is removed.

An instance is updated immediately if it did not work with the previous configuration, or is the only one of its unit.
So are instances that must all release an address before any can bind the new one. A service with `proxy:` first gets a
standby (`standby.py`), so even its only instance waits for its turn, unless its runs must not overlap.

Deployed units (`upgrade:`) have their own durations, measured from readiness, and smoke tests for each instance.

`hw restart` and scheduled restarts use the same order, since the program itself may have changed. There a failure
cancels the remaining restarts.

Called by core/supervision/supervise.py, core/apply_config.py (`begin`) and system/api/supervision/units.py
(`update_progress`).
"""

from collections.abc import Sequence
from typing import Literal, NamedTuple

import msgspec

from headworks.core.draft import Draft, instances_of, keep_previous, put_instance
from headworks.core.releases import smoke_tests
from headworks.core.supervision import dependencies, restart, standby
from headworks.model.digests import run_digest
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance, Now, PreviousSpec, Start, State, Status

FIRST_S = 5.0  # run time of the first updated or restarted instance before the next one follows
EACH_S = 1.0  # run time of each further instance before the next one
HEALTHY = frozenset({Status.READY, Status.RELOADING})
FAILING = frozenset({Status.BACKOFF, Status.RETRYING, Status.FAILED, Status.SKIPPED})


class Progress(NamedTuple):
    """The progress of an update for an instance that waits for it."""

    state: Literal["next", "pending", "stopped"]
    reason: str = ""  # the reason for the wait
    waits_for: str = ""  # the instance that it waits for, if any
    at: float | None = None  # when to check again


# --- when a configuration is applied


def begin(draft: Draft, old: PlatformSpec, name: str, now: Now) -> None:
    """Decide which instances keep their configuration until their turn. `draft` already has the new one."""
    assert draft.spec is not None
    before, unit, applied = old.units[name], draft.spec.units[name], draft.index.digests[name]
    old_digest = run_digest(before)
    specs = {**draft.previous.get(name, {}), old_digest: PreviousSpec(before, old.root)}
    rejected, freed = _scaled_down(draft, before, now) if old_digest == applied else ("", [])
    has_cover = len(unit.instance_names()) > 1 or bool(unit.standby_name and before.standby_name)
    is_spared = (has_cover or bool(rejected)) and before.kind == unit.kind == "service"
    is_spared = is_spared and not waits_for_restart(draft, unit)
    is_spared = is_spared and not any(_has_address_conflict(previous.unit, unit) for previous in specs.values())
    for instance in list(instances_of(draft, name)):
        digest = instance.keeps or old_digest
        if instance.run is not None and standby.is_serving(instance):  # `instances:` may have promoted a standby
            digest = instance.run.digest
        is_settled = old_digest == applied  # by an earlier call
        keeps = (
            digest
            if is_spared and digest != applied and (is_settled or _was_working(instance, digest, before, now))
            else ""
        )
        if is_spared and freed and not instance.keeps and _update_failure(draft, instance, before, applied, now):
            keeps = freed.pop()
        put_instance(draft, instance, keeps=keeps)
    keep_previous(
        draft, name, {key: msgspec.structs.replace(previous, rejected=rejected) for key, previous in specs.items()}
    )


def waits_for_restart(state: State, unit: UnitSpec) -> bool:
    """Whether a deployed unit keeps its processes until something else restarts them: `upgrade: {restart: false}`."""
    return unit.upgrade is not None and not unit.upgrade.restart and unit.app in state.deployments


def _scaled_down(draft: Draft, before: UnitSpec, now: Now) -> tuple[str, list[str]]:
    """Work out the effect of a scale-down on an update, if the processes are otherwise unchanged.

    Returns the failure of an instance that no longer tries the update, and the previous configurations that worked in
    removed instances.
    """
    name, applied = before.full_name, draft.index.digests[before.full_name]
    instances = [
        instance
        for instance_name in before.instance_names()
        if (instance := draft.instances.get(instance_name)) is not None
    ]
    remaining = {instance.name for instance in instances_of(draft, name)}
    removed = [instance for instance in instances if instance.name not in remaining]
    freed = [
        instance.keeps for instance in removed if instance.keeps and _was_working(instance, instance.keeps, before, now)
    ]
    for instance in instances if freed else removed:
        if failure := _update_failure(draft, instance, before, applied, now):
            return (
                f"{instance.name} failed with the new configuration before the unit was scaled down: {failure}",
                freed,
            )
    if any(not instance.keeps and instance.status in HEALTHY for instance in instances):
        return "", []
    return next((previous.rejected for previous in draft.previous.get(name, {}).values()), ""), []


def _update_failure(draft: Draft, instance: Instance, spec: UnitSpec, applied: str, now: Now) -> str:
    """Describe an updated instance's failure with the applied configuration; empty if there is none."""
    progress = None if instance.keeps else _trial_progress(draft, instance, spec, applied, now)
    if progress is None:
        return ""
    fails = progress.state == "stopped" or instance.failures > 0  # the exit of its last run may be unknown
    return _failure(instance, applied) or (instance.reason if fails else "")


def _has_address_conflict(before: UnitSpec, unit: UnitSpec) -> bool:
    """Whether all instances must release an address before the new one is free, as with `0.0.0.0` → `127.0.0.1`."""
    if (before.proxy is None) != (unit.proxy is None):  # the port passes between the program and the proxy
        return True
    old, new = set(before.listen.values()), set(unit.listen.values())
    ports = [
        {address.rpartition(":")[2] for address in addresses if address.startswith("tcp://")}
        for addresses in (old - new, new - old)
    ]
    return not ports[0].isdisjoint(ports[1] - {"0"})


def _was_working(instance: Instance, digest: str, spec: UnitSpec, now: Now) -> bool:
    """Whether an instance should be up and worked with its configuration. Repeated failures count as not working."""
    run = instance.run
    runs = [candidate for candidate in (run, instance.last) if candidate is not None and candidate.digest == digest]
    if not instance.up or instance.held or not any(candidate.ready_at for candidate in runs):
        return False
    if run is not None and run.smoke_ok is False:
        return False
    is_old = run is not None and now.steady - (run.started_at or now.steady) >= restart.reset_after_s(spec.restart)
    return instance.failures <= 1 or is_old or standby.is_serving(instance)


# --- update order


def update_progress(state: State, instance: Instance, now: Now) -> Progress | None:
    """The progress of an instance's pending update, or None if it has none."""
    if not instance.keeps or state.spec is None or instance.unit not in state.spec.units:
        return None
    spec = state.spec.units[instance.unit]
    deployment = state.deployments.get(spec.app)
    rollout = deployment.rollout if deployment is not None else None
    if rollout is not None and rollout.paused:
        return Progress("pending", f"deployment of {spec.app} is paused: {rollout.paused}")
    if rollout is not None and rollout.is_back and not rollout.is_asked_back and instance.run is None:
        return Progress("next")  # never start a rejected release again
    if deployment is None and _has_moved_while_down(state, instance, state.spec.root):
        return Progress("next")
    trial_s = 0.0 if rollout is not None and rollout.is_back else _first_s(spec)
    if progress := _standby_progress(state, instance, trial_s, now):
        return progress
    pending, tried = None, list[Instance]()
    for other in instances_of(state, instance.unit):
        if other.keeps or other.name == instance.name:
            continue
        progress = _trial_progress(state, other, spec, state.index.digests[instance.unit], now)
        if progress is not None and progress.state == "stopped":
            return progress
        pending = pending or progress
        if other.run is not None and other.run.started_at is not None:
            tried.append(other)
    previous = state.previous.get(instance.unit, {}).get(instance.keeps)
    if previous is not None and previous.rejected and not tried:
        return Progress("stopped", previous.rejected)
    pending = pending or _uptime_progress(tried, now, _first_s(spec), from_ready=deployment is not None)
    return pending or _replacement_blocker(state, instance, spec) or Progress("next")


def _has_moved_while_down(state: State, instance: Instance, root: str) -> bool:
    """Whether an instance would begin this platform start in the platform's former directory, as after a restore."""
    previous = state.previous.get(instance.unit, {}).get(instance.keeps)
    has_run = instance.run is not None or (instance.last and instance.last.platform_start == state.platform_start)
    return previous is not None and previous.root != root and not has_run


def _standby_progress(state: State, instance: Instance, trial_s: float, now: Now) -> Progress | None:
    """Delay the replacement of a proxied instance until the standby has served for `trial_s`."""
    spec, extra = state.unit(instance.unit), standby.standby_of(state, instance.unit)
    if spec is None or not spec.standby_name or not standby.awaits_replacement(instance):
        return None
    if extra is None or standby.is_outdated(state, extra):
        is_covered = extra is not None and standby.is_serving(extra) and not standby.is_serving(instance)
        return None if is_covered else Progress("pending", "waiting for a standby instance")
    if failure := standby.failure_of(extra):
        return Progress("stopped", f"the standby {extra.name} failed: {failure}", extra.name)
    if extra.status not in HEALTHY:
        return Progress("pending", f"{extra.name} {extra.status.phrase}: {extra.reason}", extra.name)
    return _uptime_progress([extra], now, trial_s, from_ready=True)


def _started_at(instance: Instance, now: Now) -> float:
    started_at = instance.run.started_at if instance.run is not None else None
    return min(now.steady, started_at or now.steady)  # a wrong clock must not delay an update for years


def _trial_progress(state: State, other: Instance, spec: UnitSpec, applied: str, now: Now) -> Progress | None:
    """What an updated instance must still pass; None if it is healthy or irrelevant."""
    run, failure = other.run, _failure(other, applied)
    if other.held or not other.up:  # an operator stopped it, perhaps because it failed
        return Progress("stopped", _failed(other, failure), other.name) if failure else None
    if run is None or run.stop_at is not None or run.digest != applied or other.status not in HEALTHY:
        if other.status is Status.DONE:
            return None
        reason = _failed(other, failure) if failure else f"{other.name} {other.status.phrase}: {other.reason}"
        return Progress("stopped" if failure or other.status in FAILING else "pending", reason, other.name)
    if smoke_tests.has_failed(run):
        return Progress("stopped", f"{other.name} failed a smoke test: {run.smoke}", other.name)
    wait_s = restart.reset_after_s(spec.restart) if failure else _each_s(spec)
    progress = _uptime_progress([other], now, wait_s, from_ready=spec.app in state.deployments)
    if progress is None and smoke_tests.due(state, other):
        return Progress("pending", f"running smoke tests on {other.name}", other.name)
    return progress


def _first_s(spec: UnitSpec) -> float:
    """How long the first updated instance must run before the next one is replaced."""
    return FIRST_S if spec.upgrade is None else spec.upgrade.healthy_for_s


def _each_s(spec: UnitSpec) -> float:
    """How long each further instance must run before the next one is replaced."""
    return EACH_S if spec.upgrade is None else spec.upgrade.healthy_for_s


def _failed(other: Instance, failure: str) -> str:
    return f"{other.name} failed with the new configuration: {failure}"


def _failure(other: Instance, applied: str) -> str:
    """Describe the failure of the last run with the applied configuration, if any. An unknown exit does not count."""
    last = other.last
    if last is None or last.digest != applied or last.ok or last.stop_kind == "asked":
        return ""
    return str(last.exit) if last.exit is not None and last.exit.known else ""


def _replacement_blocker(state: State, instance: Instance, spec: UnitSpec) -> Progress | None:
    """Why a healthy instance cannot be replaced yet.

    Unhealthy instances go first, then the last one, and the dependencies of the new configuration must be met.
    """
    if instance.run is None or instance.status not in HEALTHY:
        return None
    waiting = [
        sibling for sibling in instances_of(state, instance.unit) if sibling.keeps and sibling.up and not sibling.held
    ]
    for other in waiting:
        if other.status not in HEALTHY:
            return Progress("pending", f"{other.name} {other.status.phrase}", other.name)
    if waiting and waiting[-1].name != instance.name and not instance.held and instance.up:
        return Progress("pending", f"waiting for {waiting[-1].name} to be updated", waiting[-1].name)
    unmet = dependencies.unmet(state, spec)
    return None if unmet is None else Progress("stopped" if unmet.hopeless else "pending", unmet.reason)


# --- restart order


def restart_progress(state: State, instance: Instance, start: Start, now: Now) -> Progress:
    """Whether an instance may be stopped now for a restart that was requested for several instances."""
    if delay := _standby_progress(state, instance, EACH_S, now):
        return delay
    request = state.requests.get(start.request or "")
    restarted: list[Instance] = []
    first = instance
    for other in instances_of(state, instance.unit):
        if other.name == instance.name:
            first = instance
        if other.name == instance.name or other.held or not other.up:
            continue
        if request is not None and other.name not in request.targets:
            continue
        is_pending = any(_same_restart(start, pending) for pending in other.starts)
        is_alive = other.run is not None and other.run.stop_at is None
        if is_pending and is_alive:
            first = other if _same_restart(start, other.starts[0]) else first
            continue
        if not is_pending and (failure := _failed_since(other, start.at)):
            return Progress("stopped", f"{other.name} failed after its restart: {failure}", other.name)
        if is_alive and other.status in HEALTHY:
            if other.run is not None and (other.run.started_at or 0.0) >= start.at:
                restarted.append(other)
            until = _started_at(other, now) + EACH_S
            if now.steady < until:
                return Progress("pending", f"{other.name} has just restarted", other.name, until)
        elif other.status is not Status.DONE:
            fails = other.status is Status.SKIPPED if is_pending else other.status in FAILING
            reason = f"{other.name} {other.status.phrase}: {other.reason}"
            return Progress("stopped" if fails else "pending", reason, other.name)
    turn = (
        Progress("next")
        if first is instance
        else Progress("pending", f"waiting for {first.name} to restart", first.name)
    )
    return _uptime_progress(restarted, now) or turn


def _uptime_progress(
    tried: Sequence[Instance], now: Now, for_s: float = FIRST_S, *, from_ready: bool = False
) -> Progress | None:
    """Wait until one of these healthy instances has been running, or ready, for `for_s`; None once it has."""

    def since(instance: Instance) -> float:
        return min(now.steady, instance.since_at) if from_ready else _started_at(instance, now)

    first = min(tried, key=since, default=None)
    if first is None or now.steady >= since(first) + for_s:
        return None
    reason = f"waiting for {first.name} to {'stay healthy' if from_ready else 'run'} for {for_s:g} s"
    return Progress("pending", reason, first.name, since(first) + for_s)


def _failed_since(other: Instance, at: float) -> str:
    """Describe the failure of an instance's last run, if that run started at or after `at`."""
    last = other.last
    if last is None or (last.started_at or 0.0) < at or last.ok or last.stop_kind == "asked":
        return ""
    return str(last.exit) if last.exit is not None and last.exit.known else ""


def _same_restart(start: Start, other: Start) -> bool:
    return (start.cause, start.request, start.nominal_at) == (other.cause, other.request, other.nominal_at)


def without_turns(state: State) -> None:
    """Migrate state from a version without rolling updates: outdated processes now wait for their turn."""
    for name, spec in state.spec.units.items() if state.spec is not None else ():
        instances = [] if spec.kind == "task" else list(instances_of(state, name))
        for instance in instances if len(instances) > 1 else ():
            digest = instance.run.digest if instance.run is not None and instance.run.stop_at is None else ""
            if digest and not instance.keeps and digest != state.index.digests[name]:
                state.instances[instance.name] = msgspec.structs.replace(instance, keeps=digest)
