"""Reads CPU, memory and pressure metrics, and the numbers of open files and processes.

Limits set by a container or a service manager apply if they are below the machine's. Used by `machine_reader.py`.
"""

# ruff: noqa: TID251 (needs Linux)
import os
import re
import resource
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from headworks.errors import Unavailable
from headworks.host.machine import control_groups
from headworks.model.health.machine_readings import LimitedResource, Memory, Pressure, Processors

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_BUSY = (0, 1, 2, 5, 6, 7)  # user, nice, system, interrupts, soft interrupts, stolen by the hypervisor
_PROCESSOR = re.compile(r"^cpu(\d+) (.*)", re.MULTILINE)
_AMOUNT = re.compile(r"^(\w+): *(\d+) kB", re.MULTILINE)
_CACHE = re.compile(r"^(size|c_min) +\d+ +(\d+)", re.MULTILINE)
_ARCSTATS = Path("/proc/spl/kstat/zfs/arcstats")
RESOURCES = ("cpu", "memory", "io")
_UNLIMITED = 1 << 62  # a huge value means that open files are unlimited


def available_cpus() -> Processors:
    """The CPUs available to this process."""
    allowed = os.sched_getaffinity(0)
    busy_s, listed = busy_in(Path("/proc/stat").read_text(), allowed)
    load = float(Path("/proc/loadavg").read_text().split()[0])
    quota = control_groups.quota()
    if quota is not None and quota.processors < len(allowed):
        return Processors(quota.used_s, quota.processors, load, limited=True, of_machine=listed)
    return Processors(busy_s, len(allowed), load, of_machine=listed)


def busy_in(stat: str, allowed: set[int]) -> tuple[float, int]:
    """The total busy time of the allowed CPUs, and the number of CPUs in /proc/stat.

    LXC lists only the container's CPUs, renumbered from 0.
    """
    ticks = {}
    for number, line in _PROCESSOR.findall(stat):
        fields = line.split()
        ticks[int(number)] = sum(int(fields[index]) for index in _BUSY if index < len(fields))
    own = allowed if allowed <= ticks.keys() else ticks.keys()
    return sum(ticks[number] for number in own) / _TICKS_PER_S, len(ticks)


def memory_in(meminfo: str, arcstats: str = "") -> Memory:
    """Parse /proc/meminfo. The ZFS ARC above `c_min` counts as available, since it shrinks on demand."""
    fields = {name: int(number) * 1024 for name, number in _AMOUNT.findall(meminfo)}
    if not fields.get("MemTotal"):
        raise Unavailable("/proc/meminfo does not report the memory size")
    free = fields.get("MemAvailable", fields["MemFree"] + fields.get("Cached", 0))  # before Linux 3.14
    cache = {name: int(number) for name, number in _CACHE.findall(arcstats)}
    free += max(0, cache.get("size", 0) - cache.get("c_min", 0))
    return Memory(fields["MemTotal"], min(free, fields["MemTotal"]))


def memory() -> Memory:
    """The memory of the machine or of a cgroup limit, whichever has the smallest fraction available."""
    arcstats = ""
    with suppress(OSError):
        if os.stat("/proc/meminfo").st_dev == os.stat(_ARCSTATS).st_dev:  # otherwise LXC virtualizes meminfo
            arcstats = _ARCSTATS.read_text()
    machine = memory_in(Path("/proc/meminfo").read_text(), arcstats)
    limits = [limit for limit in control_groups.memory_limits() if 0 < limit.size_bytes < machine.size_bytes]
    return min([machine, *limits], key=lambda limit: limit.available_bytes / limit.size_bytes)


def pressure() -> dict[str, Pressure]:
    """The total stall time for each resource (PSI)."""
    stalls = {}
    for name in RESOURCES:
        try:
            lines = Path(f"/proc/pressure/{name}").read_text().splitlines()
        except OSError:
            raise Unavailable("requires Linux 4.20 or later with PSI enabled") from None
        totals = {line.split(" ", 1)[0]: int(line.rpartition("total=")[2]) / 1e6 for line in lines}
        stalls[name] = Pressure(totals.get("some", 0.0), totals.get("full", 0.0))
    return stalls


def files(pids: Iterable[tuple[str, int]]) -> tuple[LimitedResource, ...]:
    """Open files and their limits, for the machine and for each named process."""
    used, free, maximum = map(int, Path("/proc/sys/fs/file-nr").read_text().split())
    usage = [LimitedResource(used - free, maximum)] if maximum < _UNLIMITED else []
    for name, pid in pids:
        try:
            limit = resource.prlimit(pid, resource.RLIMIT_NOFILE)[0]
            count = os.stat(f"/proc/{pid}/fd").st_size or len(os.listdir(f"/proc/{pid}/fd"))  # the size: Linux 6.2
        except OSError, ValueError:  # the process has exited
            continue
        if limit != resource.RLIM_INFINITY:
            usage.append(LimitedResource(count, limit, name))
    return tuple(usage)


def processes() -> tuple[LimitedResource, ...]:
    """The number of processes and threads, with each limit that applies."""
    used = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
    maximum = min(int(Path(f"/proc/sys/kernel/{name}").read_text()) for name in ("pid_max", "threads-max"))
    return LimitedResource(used, maximum), *control_groups.process_limits()
