"""Describes the benchmark machine and reads the resource usage of processes from /proc."""

import os
import platform
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

PROC = Path("/proc")


def describe() -> str:
    """CPUs, memory, system, Python and current load, in one line."""
    cpu = next(
        (
            line.split(":")[1].strip()
            for line in (PROC / "cpuinfo").read_text().splitlines()
            if line.startswith("model name")
        ),
        platform.machine(),
    )
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9
    load = ", ".join(f"{average:.1f}" for average in os.getloadavg())
    system = f"{platform.freedesktop_os_release()['PRETTY_NAME']}, Python {platform.python_version()}"
    return f"{os.cpu_count()} × {cpu}, {memory:.0f} GB, {system}, load {load}"


class Cost(NamedTuple):
    """The CPU seconds and wake-ups of processes since their start."""

    cpu_s: float
    wakes: int


def cost(pids: Iterable[int]) -> Cost:
    """The CPU time includes threads that have ended, whereas the wake-ups are those of the current ones."""
    cpu_ns, wakes, pids = 0, 0, list(pids)
    for pid in pids:
        with suppress(OSError):
            cpu_ns += time.clock_gettime_ns(~pid << 3 | 2)  # as from clock_getcpuclockid(3)
    for task in _tasks(pids):
        with suppress(OSError):
            for line in (task / "status").read_text().splitlines():
                if line.startswith("voluntary_ctxt_switches"):
                    wakes += int(line.split()[1])
    return Cost(cpu_ns / 1e9, wakes)


def _tasks(pids: Iterable[int]) -> Iterator[Path]:
    for pid in pids:
        yield from (PROC / str(pid) / "task").glob("*")


def memory_mb(pids: Iterable[int]) -> float:
    """The proportional set size (PSS) of these processes."""
    total_kb = 0
    for pid in pids:
        with suppress(OSError):
            for line in (PROC / str(pid) / "smaps_rollup").read_text().splitlines():
                if line.startswith("Pss:"):
                    total_kb += int(line.split()[1])
    return total_kb / 1000


def having(file: str, text: str) -> set[int]:
    """Processes whose `environ` or `cmdline` contains a string."""
    matches = set()
    for folder in PROC.glob("[0-9]*"):
        with suppress(OSError):
            if text.encode() in (folder / file).read_bytes():
                matches.add(int(folder.name))
    return matches - {os.getpid()}


def parent(pid: int) -> int:
    """The parent's pid; 0 when the process has gone."""
    with suppress(OSError):
        return int((PROC / str(pid) / "stat").read_text().rpartition(")")[2].split()[1])
    return 0
