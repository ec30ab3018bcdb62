"""Creates and reads the cgroup of one run. The boot process moves the run into it before executing the program."""

import signal
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from headworks.host.cgroups.delegation import subtree_of
from headworks.host.cgroups.interface_files import read_fields, read_number
from headworks.model.supervision.resource_limits import CPU_PERIOD_S, CgroupUsage, ResourceLimits

_PERIOD_US = round(CPU_PERIOD_S * 1e6)


def group_name(run: str) -> str:
    """Return `run-shop.web.2-7` for `shop/web.2#7`. The prefix avoids the names of the kernel's files."""
    return "run-" + run.replace("/", ".").replace("#", "-")


def group_of(home: str, run: str) -> Path | None:
    """Return the run's cgroup, or None if it has none."""
    subtree = subtree_of(home)
    return group if subtree is not None and (group := subtree / group_name(run)).is_dir() else None


def create_group(group: Path, limits: ResourceLimits) -> None:
    """Create the cgroup if necessary and set its limits. Raises OSError if one cannot be set."""
    group.mkdir(exist_ok=True)
    group.chmod(0o755)  # runtimes such as the JVM read their limits, possibly as another user
    if limits.memory_bytes is not None:
        (group / "memory.max").write_text(str(limits.memory_bytes))
        (group / "memory.oom.group").write_text("1")  # otherwise `hog | cat` succeeds after `hog` was killed
        if (swap := group / "memory.swap.max").exists():  # absent in kernels without swap accounting
            swap.write_text("0")
    if limits.cpus is not None:
        (group / "cpu.max").write_text(f"{round(limits.cpus * _PERIOD_US)} {_PERIOD_US}")
    if limits.pids is not None:
        (group / "pids.max").write_text(str(limits.pids))


def usage_of(group: Path | None) -> CgroupUsage | None:
    """Read the cgroup's counters, or return None if it does not exist."""
    if group is None or not (cpu := read_fields(group / "cpu.stat")):
        return None
    memory = read_fields(group / "memory.stat")
    return CgroupUsage(
        cpu_s=cpu["usage_usec"] / 1e6,
        memory_bytes=memory["anon"] + memory["shmem"] if memory else None,
        pids=read_number(group / "pids.current"),
        throttled_s=round(cpu.get("nr_throttled", 0) * CPU_PERIOD_S, 1),
        forks_denied=read_fields(group / "pids.events").get("max", 0),
    )


def with_group_kill(group: Path | None, ended: Mapping[str, Any]) -> Mapping[str, Any]:
    """Add an OOM kill of the whole cgroup, or the forks that it denied, to the boot process's `ended` event.

    This also explains the exit of an adopted run, whose status the boot process cannot read.
    """
    if group is None:
        return ended
    events, limit = read_fields(group / "memory.events"), read_number(group / "memory.max")
    if limit is None or not events.get("oom_kill"):
        denied, pids_max = read_fields(group / "pids.events").get("max"), read_number(group / "pids.max")
        if denied and pids_max and ended.get("code") == 0:  # a pipeline succeeds although parts of it never ran
            return {**ended, "shortage": f"its limit of {pids_max} processes denied {denied} new ones"}
        return ended
    exceeded = limit if events.get("oom") else None  # without an `oom` event, the shortage was outside this cgroup
    return {**ended, "known": True, "code": None, "signal": int(signal.SIGKILL), "oom": True, "memory_limit": exceeded}
