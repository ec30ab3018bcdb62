"""Decides when a unit's limits deserve an explanation or an alert."""

from collections.abc import Iterator

from headworks.foundation.durations import span
from headworks.foundation.sizes import size
from headworks.model.health.conditions import Condition, Kind
from headworks.model.state import Instance
from headworks.model.supervision.resource_limits import CgroupUsage, ResourceLimits
from headworks.names import short, unit_of

OOM_ALERT_S = 600.0  # OOM kills that are closer together share one alert
THROTTLED_FRACTION = 0.5


def explain_limits(instance: Instance, limits: ResourceLimits | None, usage: CgroupUsage | None) -> Iterator[str]:
    """Yield the lines of `hw why` about OOM kills, usage and throttling."""
    if limits is None:
        return
    if (last := instance.last) is not None and last.exit is not None and last.exit.oom:
        if instance.run is not None:
            yield f"the previous run, {last.id}, ended: {last.exit}"
        if last.exit.detail:
            yield "increase `limits.memory`, or reduce the program's memory usage"
    if usage is None:
        return
    if limits.memory_bytes is not None:
        yield f"memory usage is {size(usage.memory_bytes)} of {size(limits.memory_bytes)}"
    if limits.cpus is not None and usage.throttled_s:
        yield f"throttled for {span(usage.throttled_s)} by `limits.cpus: {limits.cpus:g}`"
    if limits.pids is not None and usage.forks_denied:
        yield f"new processes or threads denied by `limits.pids: {limits.pids}`: {usage.forks_denied}"


def oom_faults(instance: Instance, now_steady: float) -> Iterator[Condition]:
    """Report a recent OOM kill, which a quick restart would otherwise hide from alerts."""
    last = instance.last
    if last and last.exit and last.exit.oom and now_steady - (last.ended_at or 0.0) < OOM_ALERT_S:
        yield _fault(instance.name, "memory", f"was {last.exit}", final=True)


def saturation_faults(name: str, before: CgroupUsage, after: CgroupUsage, elapsed_s: float) -> Iterator[Condition]:
    """Report the CPU and process limits that constrained an instance between two samples."""
    if after.throttled_s - before.throttled_s > THROTTLED_FRACTION * elapsed_s:
        yield _fault(name, "cpus", "is throttled by its CPU limit most of the time", final=False)
    if after.forks_denied > before.forks_denied:
        yield _fault(name, "pids", "reached its limit of processes and threads", final=True)


def _fault(name: str, key: str, problem: str, *, final: bool) -> Condition:
    return Condition(
        f"limits.{key}:{name}",
        f"{short(name)} {problem}",
        fix=f"increase `limits.{key}`, or reduce the unit's usage",
        command=f"hw why {short(name)}",
        affects=(unit_of(name),),
        final=final,
        kind=Kind.LIMIT,
    )
