"""The boot ID and uptime of Windows."""

import ctypes
import os
import struct
import sys
import uuid
import winreg
from functools import cache

assert sys.platform == "win32"

lazy import tzlocal

from headworks.native.windows.kernel32 import function

SYSTEM_TIME_OF_DAY_INFORMATION = 3
BOOT_TIME_AND_BIAS = struct.Struct("<q24xq8x")
BOOT_COUNTER_KEY = r"SYSTEM\CurrentControlSet\Control\Session Manager\Memory Management\PrefetchParameters"

_tick_count = function("GetTickCount64", ctypes.c_uint64)


@cache
def boot_id() -> str:
    """A UUID from the boot time and the boot counter, which differs even if the clock starts at the same time."""
    return str(uuid.uuid5(uuid.NAMESPACE_OID, f"{_original_boot_time()} {_boot_counter()}"))


def _original_boot_time() -> int:
    """Setting the clock shifts the boot time and its bias equally, so their difference is constant."""
    buffer = ctypes.create_string_buffer(BOOT_TIME_AND_BIAS.size)
    query = ctypes.WinDLL("ntdll").NtQuerySystemInformation
    if status := query(SYSTEM_TIME_OF_DAY_INFORMATION, buffer, len(buffer), None):
        raise OSError(f"cannot read the boot time (NTSTATUS {status & 0xFFFFFFFF:#x})")
    boot_time, bias = BOOT_TIME_AND_BIAS.unpack(buffer.raw)
    return int(boot_time - bias)


def _boot_counter() -> int:
    try:
        with winreg.OpenKey(winreg.HKEY_LOCAL_MACHINE, BOOT_COUNTER_KEY) as key:
            return int(winreg.QueryValueEx(key, "BootId")[0])
    except FileNotFoundError:
        return 0


def reload_time_zone() -> None:
    """Apply TZ. The C runtime would misread an IANA name, so it gets the machine's zone; `os.environ` keeps TZ."""
    if os.environ.get("TZ") != "UTC":
        os.unsetenv("TZ")
    ctypes.cdll.ucrtbase._tzset()


def time_since_boot_s() -> float:
    """The tick count, which includes sleep and hibernation."""
    return float(_tick_count() / 1000)


def is_synchronised() -> bool:
    """False, because the kernel does not report it."""
    return False


def registered_zone() -> str:
    """The IANA name for the time zone in the registry, or an empty string."""
    try:
        return str(tzlocal.get_localzone_name() or "")
    except ImportError, LookupError, OSError:
        return ""
