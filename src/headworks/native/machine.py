"""The identity and size of the machine. For its usage, see `machine_usage.py`."""

import os
import sys
from contextlib import suppress
lazy import ctypes
lazy import winreg

lazy import psutil

from headworks.native import IS_LINUX

__all__ = ["allocated_bytes", "cpu_count", "machine_id", "memory_bytes"]

BLOCK_BYTES = 512  # the unit of `st_blocks` on every file system


def allocated_bytes(status: os.stat_result) -> int:
    """The disk space that a file uses. Windows reports only its size."""
    if sys.platform == "win32":
        return status.st_size
    else:
        return status.st_blocks * BLOCK_BYTES


def cpu_count() -> int:
    """The number of CPUs that this process may use."""
    if sys.platform == "linux" and IS_LINUX:
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def machine_id() -> list[str]:
    """The lines of an ID that outlasts reboots and changes of the host name; none if it is unavailable."""
    with suppress(OSError):
        if sys.platform == "win32":
            access = winreg.KEY_READ | winreg.KEY_WOW64_64KEY
            with winreg.OpenKey(winreg.HKEY_LOCAL_MACHINE, r"SOFTWARE\Microsoft\Cryptography", 0, access) as key:
                return [str(winreg.QueryValueEx(key, "MachineGuid")[0])]
        elif sys.platform == "darwin":
            host = ctypes.create_string_buffer(16)
            timeout = (ctypes.c_long * 2)(5, 0)  # a timespec
            return [] if ctypes.CDLL(None).gethostuuid(host, timeout) else [host.raw.hex()]
        else:
            with open("/etc/machine-id", errors="replace") as file:
                return file.read().splitlines()
    return []


def memory_bytes() -> int:
    """The size of the physical memory."""
    if sys.platform == "win32":
        return int(psutil.virtual_memory().total)
    else:
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
