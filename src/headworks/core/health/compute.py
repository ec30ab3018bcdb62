"""Evaluates CPU, memory, pressure, open files and processes. Pure.

High CPU usage is degraded at once, but transient: it becomes a fault only after `patience`. Nearly exhausted memory,
files or processes fail at once, because programs fail without them.
"""

from collections.abc import Iterator

from msgspec import structs

from headworks.core.health.levels import level
from headworks.core.health.readings_over_time import ReadingHistory
from headworks.foundation.durations import span
from headworks.foundation.sizes import percent, size
from headworks.model.health.machine_readings import LimitedResource, Machine
from headworks.model.health.tree import HealthPart, HealthState, group, part

COMPUTE = "compute"
LOAD_MAX = 4.0  # load average per CPU
RESOURCE_USAGE_MAX = 0.9
# Thresholds for the sustained fraction of time stalled. CPU pressure never trips, because `cpu` reports that cause.
PRESSURES = {"cpu": ("some", 1.1), "memory": ("full", 0.1), "io": ("full", 0.5)}
PRESSURE_SHOWN = 0.1  # stalled fraction from which the group's reason mentions pressure, even before it is a fault
_RESOURCE_LABELS = {"cpu": "CPU", "memory": "memory", "io": "I/O"}


def compute(history: ReadingHistory) -> HealthPart:
    """Evaluate the `compute` group."""
    parts = [*_cpu(history), _memory(history), _pressure(history)]
    parts += [_limited_resource(history, "files", "open files"), _limited_resource(history, "processes", "processes")]
    reasons = {child.name: child.reason for child in parts}
    return group("", COMPUTE, parts, f"{reasons['cpu']}, {reasons['memory']}")


def _cpu(history: ReadingHistory) -> Iterator[HealthPart]:
    cpus, window_s = history.now.processors, history.settings.patience_s
    if cpus is None:
        yield _unknown(history, "cpu", "processors")
        return
    owner = " (cgroup limit)" if cpus.limited else ""
    capacity = f"{cpus.count:g} CPU{'' if cpus.count == 1 else 's'}{owner}"
    usage, sustained = (
        None if rate is None else min(1.0, rate / cpus.count)
        for rate in (history.rate(_busy_s), history.rate(_busy_s, window_s))
    )
    state = level(sustained or 0.0, history.settings.cpu, was=history.was(f"{COMPUTE}:cpu"))
    state = min(state, HealthState.DEGRADED, key=[*HealthState].index)  # high usage is never a failure
    reason = f"{capacity}" if usage is None else f"{percent(usage)} of {capacity} in use"
    if state is not HealthState.OK:
        reason = f"{percent(sustained or 0.0)} of {capacity} in use for {span(window_s)}"
    cpu = part(COMPUTE, "cpu", state, reason, usage_ratio=usage, processors=cpus.count)
    shown = history.previous[cpu.id].state if cpu.id in history.previous else HealthState.OK
    if state is HealthState.OK and level(usage or 0.0, history.settings.cpu, was=shown) is not HealthState.OK:
        reason += f"; reported as a problem if sustained for {span(window_s)}"
        cpu = structs.replace(cpu, state=HealthState.DEGRADED, reason=reason, transient=True)
    yield cpu
    # `cpu` reports saturation. High load without it means that processes are blocked, for example on a disk.
    shared = max(cpus.count, cpus.of_machine)
    is_stalled = state is HealthState.OK and history.is_sustained(
        lambda reading: reading.processors is not None and reading.processors.load > LOAD_MAX * shared
    )
    reason = f"load average {cpus.load:g} on {capacity if shared == cpus.count else f'{shared} CPUs'}"
    reason += f" for at least {span(window_s)}, although the CPUs are not saturated" if is_stalled else ""
    is_high = cpus.load > LOAD_MAX * shared
    load = part(COMPUTE, "load", HealthState.DEGRADED if is_high else HealthState.OK, reason, load=cpus.load)
    yield structs.replace(load, transient=is_high and not is_stalled)


def _busy_s(machine: Machine) -> float | None:
    return machine.processors.busy_s if machine.processors is not None else None


def _memory(history: ReadingHistory) -> HealthPart:
    memory, limit = history.now.memory, history.settings.memory
    if memory is None:
        return _unknown(history, "memory", "memory")
    used = 1 - memory.available_bytes / memory.size_bytes
    state = level(used, limit, was=history.was(f"{COMPUTE}:memory"))
    if state is HealthState.DEGRADED and history.was(f"{COMPUTE}:memory") is HealthState.OK:
        is_sustained = history.is_sustained(
            lambda reading: (
                reading.memory is not None and reading.memory.available_bytes <= (1 - limit) * reading.memory.size_bytes
            )
        )
        state = HealthState.DEGRADED if is_sustained else HealthState.OK
    owner = " (cgroup limit)" if memory.limited else ""
    reason = f"{percent(used)} of {size(memory.size_bytes)} memory{owner} in use"
    reason += "" if state is HealthState.OK else f" ({size(memory.available_bytes)} available)"
    free, total = memory.available_bytes, memory.size_bytes
    return part(COMPUTE, "memory", state, reason, used_ratio=used, available_bytes=free, size_bytes=total)


def _pressure(history: ReadingHistory) -> HealthPart:
    if "pressure" in history.now.unreadable:
        return _unknown(history, "pressure", "pressure")
    parts, parent = [], f"{COMPUTE}:pressure"
    for name, (kind, limit) in PRESSURES.items():

        def waited_s(reading: Machine, name: str = name, kind: str = kind) -> float | None:
            pressure = reading.pressure.get(name)
            return None if pressure is None else pressure.some_s if kind == "some" else pressure.full_s

        recent, sustained = history.rate(waited_s), history.rate(waited_s, history.settings.patience_s)
        state = HealthState.DEGRADED if (sustained or 0.0) >= limit else HealthState.OK
        subject = "some processes" if kind == "some" else "all processes"
        shown = sustained if state is not HealthState.OK else recent
        reason = f"{subject} are stalled on {_RESOURCE_LABELS[name]} {percent(min(1.0, shown or 0.0))} of the time"
        reason += "" if state is HealthState.OK else f" for at least {span(history.settings.patience_s)}"
        parts.append(part(parent, name, state, reason, waiting_ratio=None if recent is None else min(1.0, recent)))
    longest = max(parts, key=lambda child: child.values.get("waiting_ratio", 0.0))
    waits = longest.values.get("waiting_ratio", 0.0) >= PRESSURE_SHOWN
    ok_reason = longest.reason if waits else "no significant CPU, memory or I/O pressure"
    return group(COMPUTE, "pressure", parts, ok_reason)


def _limited_resource(history: ReadingHistory, name: str, label: str) -> HealthPart:
    resources: tuple[LimitedResource, ...] = getattr(history.now, name)
    if name in history.now.unreadable:
        return _unknown(history, name, label)
    if not resources:
        return part(COMPUTE, name, HealthState.OK, f"no limit on {label}")
    fullest = max(resources, key=lambda resource: resource.used / resource.limit)
    ratio = fullest.used / fullest.limit
    state = level(ratio, RESOURCE_USAGE_MAX, was=history.was(f"{COMPUTE}:{name}"))
    reason = f"{fullest.owner} uses {fullest.used:,} of {fullest.limit:,} {label}"
    if state is not HealthState.OK:
        reason += f" ({max(0, fullest.limit - fullest.used):,} left)"
    return part(COMPUTE, name, state, reason, used=fullest.used, limit=fullest.limit)


def _unknown(history: ReadingHistory, name: str, label: str) -> HealthPart:
    reason = history.now.unreadable.get(name if name != "cpu" else "processors", "not measured")
    return part(COMPUTE, name, HealthState.UNKNOWN, f"{label}: {reason}", counted=False)
