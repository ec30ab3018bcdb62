"""Metrics for resource limits, OOM kills and throttling."""

from __future__ import annotations

from collections.abc import Iterator

from headworks.model.state import Instance
from headworks.model.supervision.resource_limits import ResourceLimits
from headworks.system.views.snapshot import Snapshot

METRICS = {
    "headworks_unit_memory_limit_bytes": ("gauge", "`limits.memory` of the run"),
    "headworks_unit_cpu_limit_ratio": ("gauge", "`limits.cpus` of the run, in cores"),
    "headworks_unit_pids_limit": ("gauge", "`limits.pids` of the run"),
    "headworks_unit_pids": ("gauge", "Processes and threads in the run's cgroup"),
    "headworks_unit_oom_kills_total": ("counter", "Runs killed for lack of memory"),
    "headworks_unit_cpu_throttled_seconds_total": ("counter", "Time during which the run was held to its CPU limit"),
    "headworks_unit_forks_denied_total": ("counter", "New processes and threads denied by the run's limit"),
}


def limit_values(snapshot: Snapshot, instance: Instance) -> Iterator[tuple[str, float]]:
    """Yield the name and value of each metric that applies to the instance."""
    unit = snapshot.state.spec_of(instance)
    limits = unit.resources if unit and unit.resources else ResourceLimits()
    values = {
        "headworks_unit_memory_limit_bytes": limits.memory_bytes,
        "headworks_unit_cpu_limit_ratio": limits.cpus,
        "headworks_unit_pids_limit": limits.pids,
    }
    if limits.memory_bytes or instance.oom_kills:
        values["headworks_unit_oom_kills_total"] = instance.oom_kills
    if usage := snapshot.cgroup_of(instance):
        values["headworks_unit_pids"] = usage.pids
        values["headworks_unit_cpu_throttled_seconds_total"] = usage.throttled_s
        values["headworks_unit_forks_denied_total"] = usage.forks_denied
    return ((name, value) for name, value in values.items() if value is not None)
