"""Processes as /proc describes them, and pid files.

A pid alone may belong to a later process. So a file `pid` also holds the start time and the boot id of the machine.
Boot has its own functions for this: `hwboot/proc.py`.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.procfs import boot_id

STAT_BYTES_MAX = 4096
ARGUMENTS_BYTES_MAX = 16_384  # four of the longest paths


class Stat(NamedTuple):
    """The fields of /proc/PID/stat that Headworks needs. `state` is X when there is no such process."""

    state: str = "X"
    parent: int = 0
    session: int = 0
    cpu_ticks: int = 0  # with those of its children that have ended
    start_ticks: int = 0
    rss_pages: int = 0


def stat(pid: int) -> Stat:
    """What the kernel says about this process."""
    return _parse_stat(_read(f"/proc/{pid}/stat", STAT_BYTES_MAX))


def thread_ticks(pid: int) -> dict[str, int]:
    """The CPU time of the living threads of a process, summed by thread name."""
    totals: dict[str, int] = {}
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            line = _read(f"/proc/{pid}/task/{thread}/stat", STAT_BYTES_MAX)
            name = os.fsdecode(line.partition(b"(")[2].rpartition(b")")[0])
            totals[name] = totals.get(name, 0) + _parse_stat(line).cpu_ticks
    return totals


def _parse_stat(line: bytes) -> Stat:
    if not line:
        return Stat()
    fields = line.rpartition(b")")[2].split(None, 22)  # the name before it may contain anything
    ticks = int(fields[11]) + int(fields[12]) + int(fields[13]) + int(fields[14])
    return Stat(fields[0].decode(), int(fields[1]), int(fields[3]), ticks, int(fields[19]), int(fields[21]))


def is_running(pid: int, start_ticks: int | None = None) -> bool:
    """Whether the process lives (a zombie does not) and, when given, started at that tick."""
    found = stat(pid)
    return found.state not in "ZX" and start_ticks in (None, found.start_ticks)


def arguments(pid: int) -> bytes:
    """The beginning of its command line, each word ended by a zero. Empty when it has ended, or is hidden."""
    return _read(f"/proc/{pid}/cmdline", ARGUMENTS_BYTES_MAX)


def environment(pid: int) -> dict[bytes, bytes]:
    """The variables that it was started with. Empty when it has ended, or is another user's."""
    found: dict[bytes, bytes] = {}
    with suppress(OSError), open(f"/proc/{pid}/environ", "rb") as file:
        for entry in filter(None, file.read().split(b"\0")):
            name, _, value = entry.partition(b"=")
            found.setdefault(name, value)  # the first counts, as for getenv
    return found


def _read(path: str, bytes_max: int) -> bytes:
    """Callers go through all processes of the machine, and `open` makes twice as many system calls."""
    try:
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return os.read(file, bytes_max)
        finally:
            os.close(file)
    except OSError:
        return b""


def all_pids() -> list[int]:
    """Of all processes that this one can see."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def family(*pids: int) -> set[int]:
    """These processes and their descendants, whichever of their threads started them."""
    found, new = set[int](), list(pids)
    while new:
        if (pid := new.pop()) not in found:
            found.add(pid)
            new += _children(pid)
    return found


def _children(pid: int) -> list[int]:
    found: list[int] = []
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError), open(f"/proc/{pid}/task/{thread}/children", "rb") as file:
                found += map(int, file.read().split())
    return found


def pid_file_content(pid: int) -> bytes:
    """The content of a file `pid` for this process."""
    return f"{pid} {stat(pid).start_ticks} {boot_id()}\n".encode()


def running_pid(file: Path) -> int | None:
    """The pid in such a file when exactly that process still runs."""
    try:
        pid, start, boot = file.read_text().split()
        return int(pid) if boot == boot_id() and is_running(int(pid), int(start)) else None
    except (OSError, ValueError):
        return None
