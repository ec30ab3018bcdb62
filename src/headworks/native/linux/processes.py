"""Process information from /proc. The Linux boot process has its own implementation in `hwboot/proc.py`."""

import os
import sys
from contextlib import suppress
lazy import ctypes  # for a Python that was built on an old system

from headworks.native.process_stat import Stat

assert sys.platform == "linux"

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
STAT_BYTES_MAX = 4096
ARGUMENTS_BYTES_MAX = 16_384  # four of the longest paths
SYS_PIDFD_OPEN = 434  # the same on every architecture


def stat(pid: int) -> Stat:
    """Read /proc/PID/stat."""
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
    fields = line.rpartition(b")")[2].split(None, 22)  # the command name may contain any character
    ticks = int(fields[11]) + int(fields[12]) + int(fields[13]) + int(fields[14])
    return Stat(fields[0].decode(), int(fields[1]), int(fields[3]), ticks, int(fields[19]), int(fields[21]))


def arguments(pid: int) -> bytes:
    """The start of a process's NUL-terminated arguments. Empty if it has exited or is hidden."""
    return _read(f"/proc/{pid}/cmdline", ARGUMENTS_BYTES_MAX)


def environment(pid: int) -> dict[bytes, bytes]:
    """A process's initial environment. Empty if it has exited or belongs to another user."""
    variables: dict[bytes, bytes] = {}
    with suppress(OSError), open(f"/proc/{pid}/environ", "rb") as file:
        for entry in filter(None, file.read().split(b"\0")):
            name, _, value = entry.partition(b"=")
            variables.setdefault(name, value)  # the first entry wins, as in getenv
    return variables


def _read(path: str, bytes_max: int) -> bytes:
    """Avoids `open`, which makes twice as many system calls, because callers scan all processes."""
    try:
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return os.read(file, bytes_max)
        finally:
            os.close(file)
    except OSError:
        return b""


def all_pids() -> list[int]:
    """The PIDs of all visible processes."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def children(pid: int) -> list[int]:
    """The children of all threads of a process."""
    pids: list[int] = []
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError), open(f"/proc/{pid}/task/{thread}/children", "rb") as file:
                pids += map(int, file.read().split())
    return pids


def lists_children_cheaply() -> bool:
    """Whether `children` works without a scan of all processes. Not every kernel has the file."""
    return os.path.exists("/proc/thread-self/children")


def session_of(pid: int) -> int:
    """The session of a process, or 0. Cheaper than `stat`."""
    try:
        return os.getsid(pid)
    except OSError:
        return 0


def exit_descriptor(pid: int) -> int | None:
    """Open a pidfd, which becomes readable at the exit. None if the process is gone, or the kernel has no pidfds."""
    if (pidfd_open := getattr(os, "pidfd_open", None)) is not None:
        with suppress(OSError):
            return int(pidfd_open(pid))
        return None
    descriptor = int(ctypes.CDLL(None).syscall(SYS_PIDFD_OPEN, pid, 0))
    return descriptor if descriptor >= 0 else None
