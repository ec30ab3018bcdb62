"""The boot ID and uptime of Linux and macOS. POSIX has no call for either."""

import sys
import time
from functools import lru_cache
from typing import Any
lazy import ctypes

from headworks.native import IS_LINUX

assert sys.platform != "win32"

_TIME_ERROR = 5  # adjtimex(2): the clock is not synchronised
_TIMEX_BYTES = 512  # more than `struct timex` on any architecture


def boot_id() -> str:
    """A UUID that changes at every reboot, and not when the clock is set."""
    if sys.platform == "darwin":
        value = ctypes.create_string_buffer(64)
        size = ctypes.c_size_t(len(value))
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.sysctlbyname(b"kern.bootsessionuuid", value, ctypes.byref(size), None, ctypes.c_size_t(0)):
            raise OSError(ctypes.get_errno(), "cannot read kern.bootsessionuuid")
        return value.value.decode().lower()
    with open("/proc/sys/kernel/random/boot_id") as file:
        return file.read().strip()


def time_since_boot_s() -> float:
    """A monotonic clock that includes the time during which the machine was suspended."""
    if sys.platform == "linux" and IS_LINUX:
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.clock_gettime(time.CLOCK_MONOTONIC_RAW)  # on macOS, it continues during sleep


def is_synchronised() -> bool:
    """Whether an NTP client has told the kernel that the clock is correct. False if that is unknown."""
    return IS_LINUX and 0 <= int(_libc().adjtimex(ctypes.create_string_buffer(_TIMEX_BYTES))) < _TIME_ERROR


@lru_cache(maxsize=1)
def _libc() -> Any:
    return ctypes.CDLL(None)


def registered_zone() -> str:
    """The IANA time zone of a system that does not keep it in /etc; otherwise empty."""
    return ""
