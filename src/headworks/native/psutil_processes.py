"""The part of `processes` that psutil implements alike for macOS and Windows."""

import os
from contextlib import suppress

import psutil

TICKS_PER_S = 100
PAGE_BYTES = 4096  # only a unit of measurement here
UNREADABLE = (psutil.Error, OSError, ValueError, SystemError)  # macOS can cause the last for an exiting process


def all_pids() -> list[int]:
    """The PIDs of all processes except the kernel's."""
    return [pid for pid in psutil.pids() if pid]


def arguments(pid: int) -> bytes:
    """A process's NUL-terminated arguments, if they are readable."""
    with suppress(*UNREADABLE):
        return b"".join(os.fsencode(argument) + b"\0" for argument in psutil.Process(pid).cmdline())
    return b""


def environment(pid: int) -> dict[bytes, bytes]:
    """A process's environment, if it is readable. macOS hides that of Apple's own programs."""
    with suppress(*UNREADABLE):
        return {os.fsencode(name): os.fsencode(value) for name, value in psutil.Process(pid).environ().items()}
    return {}


def children(pid: int) -> list[int]:
    """The children of a process."""
    with suppress(*UNREADABLE):
        return [child.pid for child in psutil.Process(pid).children()]
    return []


def lists_children_cheaply() -> bool:
    """psutil scans all processes."""
    return False


def thread_ticks(pid: int) -> dict[str, int]:
    """psutil does not report the names of threads."""
    return {}


def exit_descriptor(pid: int) -> int | None:
    """Only Linux has pidfds."""
    return None
