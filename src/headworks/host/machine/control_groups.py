"""Reads the cgroup limits that a container or a service manager imposes on this process.

The process's cgroup and all its ancestors can have limits, in cgroup v1 or v2. The tightest applies. Used by
`compute.py`.
"""

import os
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from pathlib import Path

from msgspec import Struct

from headworks.foundation.procfs import Mount, mounts
from headworks.host.cgroups.interface_files import read_fields, read_number, read_value
from headworks.model.health.machine_readings import LimitedResource, Memory

UNLIMITED = 1 << 60  # cgroup v1 reports no limit as a huge number


class Quota(Struct, frozen=True):
    """A cgroup's CPU quota, and the CPU time that it has used."""

    processors: float
    used_s: float


def quota() -> Quota | None:
    """The lowest CPU quota, if there is any."""
    limits = [*quotas(cgroup_directories("")), *old_quotas(cgroup_directories("cpu"), cgroup_directories("cpuacct"))]
    return min(limits, key=lambda limit: limit.processors, default=None)


def quotas(groups: Iterable[Path]) -> Iterator[Quota]:
    """The CPU quotas of these v2 cgroups."""
    for group in groups:
        limit_us, _, period_us = read_value(group / "cpu.max").partition(" ")
        if limit_us.isdigit() and period_us.isdigit():
            yield Quota(int(limit_us) / int(period_us), read_fields(group / "cpu.stat").get("usage_usec", 0) / 1e6)


def old_quotas(groups: Iterable[Path], accounts: Sequence[Path]) -> Iterator[Quota]:
    """The CPU quotas of these v1 cgroups. `accounts` are the cpuacct groups, innermost first."""
    for group in groups:
        limit_us, period_us = read_number(group / "cpu.cfs_quota_us"), read_number(group / "cpu.cfs_period_us")
        if limit_us and limit_us > 0 and period_us and accounts:
            used_ns = read_number(group / "cpuacct.usage") or read_number(accounts[0] / "cpuacct.usage") or 0
            yield Quota(limit_us / period_us, used_ns / 1e9)


def memory_limits() -> list[Memory]:
    """All memory limits that apply to this process."""
    names = ("memory.max", "memory.current", "inactive_file", "active_file")
    old_names = ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file", "total_active_file")
    return [*memories(cgroup_directories(""), names), *memories(cgroup_directories("memory"), old_names)]


def memories(groups: Iterable[Path], names: Sequence[str]) -> Iterator[Memory]:
    """The memory limits of these cgroups. `names` are the limit and usage files, then the page cache fields.

    The page cache counts as available, as in `MemAvailable`, because file I/O eventually fills any limit with it.
    """
    for group in groups:
        limit, used = read_number(group / names[0]), read_number(group / names[1])
        if limit is not None and used is not None and limit < UNLIMITED:
            fields = read_fields(group / "memory.stat")
            free = limit - used + sum(fields.get(name, 0) for name in names[2:])
            yield Memory(limit, max(0, min(limit, free)), limited=True)


def process_limits() -> list[LimitedResource]:
    """All limits for the number of processes and threads."""
    limits = []
    for group in [*cgroup_directories(""), *cgroup_directories("pids")]:
        limit, used = read_number(group / "pids.max"), read_number(group / "pids.current")
        if limit is not None and used is not None:
            limits.append(LimitedResource(used, max(1, limit), "the cgroup"))
    return limits


@lru_cache(maxsize=8)
def cgroup_directories(controller: str) -> tuple[Path, ...]:
    """The directories of this process's cgroup and its ancestors. `controller` is for v1, and empty for v2."""
    for line in read_value(Path("/proc/self/cgroup")).splitlines():
        _, controllers, group = line.split(":", 2)
        if controller in controllers.split(","):
            return tuple(_ancestor_groups(mounts(), controller, group))
    return ()


def _ancestor_groups(mount_table: Iterable[Mount], controller: str, group: str) -> Iterator[Path]:
    for mount in mount_table:
        matches = controller in mount.super_options if controller else mount.kind == "cgroup2"
        if not matches or not mount.kind.startswith("cgroup"):
            continue
        root = mount.root.rstrip("/")
        relative = group.removeprefix(root) if f"{group}/".startswith(f"{root}/") else ""
        directory = Path(os.path.normpath(f"{mount.path}/{relative.strip('/')}"))
        while directory.is_relative_to(mount.path):
            if directory.is_dir():
                yield directory
            directory = directory.parent
        return
