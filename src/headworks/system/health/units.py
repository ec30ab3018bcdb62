"""The health of units, consistent with `hw why`. Pure.

A unit is healthy if a user stopped it or if it is just starting. A crashing unit is degraded while Headworks restarts
it promptly, and has failed once it reaches its restart limit.
"""

from headworks.core.supervision import rollout
from headworks.model.health.tree import HealthPart, HealthState, group
from headworks.model.state import Instance, Status
from headworks.names import short
from headworks.system.views.hanging_tasks import hanging_reason
from headworks.system.views.snapshot import GONE, Snapshot, actual_state, counts, idle_reason, is_met, late_reason

UNITS = "units"
TRANSITION_S_MAX = 900.0  # an instance that starts, waits or stops for longer needs attention
STATES = {
    Status.FAILED: HealthState.FAILED,
    Status.RETRYING: HealthState.FAILED,
    Status.BACKOFF: HealthState.DEGRADED,
    Status.DEGRADED: HealthState.DEGRADED,
    Status.SKIPPED: HealthState.DEGRADED,  # a dependency has failed
}


def units(snapshot: Snapshot, *, include_healthy: bool = False) -> HealthPart:
    """Build the `units` group. Healthy instances are listed only with `include_healthy`."""
    unhealthy: list[HealthPart] = []
    healthy: list[HealthPart] = []
    for name, instance in snapshot.state.instances.items():
        state, reason = health_of(snapshot, instance)
        if state is not HealthState.OK:
            unhealthy.append(_part(snapshot, name, state, reason))
        elif include_healthy:
            healthy.append(_part(snapshot, name, state, reason or _status_text(instance, instance.status)))
    unhealthy, healthy = sorted(unhealthy, key=_name), sorted(healthy, key=_name)
    total, statuses = len(snapshot.state.instances), counts(snapshot)
    summary = ", ".join(f"{count} {status}" for status, count in statuses.items())
    result = group("", UNITS, [*unhealthy, *healthy], summary or "no units", **statuses)
    result.counts[HealthState.OK.value] = total - len(unhealthy)
    return result


def _name(component: HealthPart) -> str:
    return component.name


def _part(snapshot: Snapshot, name: str, state: HealthState, reason: str) -> HealthPart:
    instance = snapshot.state.instances[name]
    return HealthPart(
        name,
        f"{UNITS}:{name}",
        state,
        f"{short(name)} {reason}",
        since_at=snapshot.wall(instance.since_at),
        values={"restarts": float(instance.restarts)},
        try_="" if state is HealthState.OK else f"hw why {short(name)}",
    )


def health_of(snapshot: Snapshot, instance: Instance) -> tuple[HealthState, str]:
    """Return an instance's health, and the reason as the predicate of a sentence."""
    state, status = snapshot.state, actual_state(snapshot, instance)
    if status is Status.UNKNOWN:
        is_gone = instance.run is not None and instance.run.id in snapshot.gone
        return (
            HealthState.UNKNOWN,
            f"{Status.UNKNOWN.phrase}: {GONE if is_gone else 'the boot process is not responding'}",
        )
    spec = state.spec.units.get(instance.unit) if state.spec is not None else None
    if not is_met(instance, spec.kind if spec is not None else "service"):
        is_failing = instance.failures > 0 and status in {Status.STARTING, Status.WAITING}
        is_stuck = snapshot.now.steady - instance.since_at > TRANSITION_S_MAX
        health = STATES.get(status, HealthState.DEGRADED if is_failing or is_stuck else HealthState.OK)
        return health, _status_text(instance, status)
    reason = _impediment(snapshot, instance)
    return HealthState.DEGRADED if reason else HealthState.OK, reason


def unmet_reason(snapshot: Snapshot, instance: Instance) -> str:
    """Why an instance is not in its desired state, as the predicate of a sentence; empty if it is."""
    spec = snapshot.state.unit(instance.unit)
    if instance.run is not None and instance.run.id in snapshot.gone:
        return f"{Status.UNKNOWN.phrase}: {GONE}"
    if not is_met(instance, spec.kind if spec is not None else "service"):
        return f"{instance.status.phrase}: {instance.reason}"
    return _impediment(snapshot, instance)


def _impediment(snapshot: Snapshot, instance: Instance) -> str:
    """The problem of an instance whose status is the desired one."""
    state = snapshot.state
    if idle := idle_reason(state, instance):
        return f"cannot start runs: {idle}"
    if hangs := hanging_reason(state, instance, snapshot.now):
        return f"hangs: {hangs}"
    if late := late_reason(state, instance):
        return f"is late: {late}"
    update = rollout.update_progress(state, instance, snapshot.now)
    if update is not None and update.state == "stopped":
        return f"keeps the previous configuration because {update.reason}"
    return ""


def _status_text(instance: Instance, status: Status) -> str:
    return f"{status.phrase}: {instance.reason}" if instance.reason else status.phrase
