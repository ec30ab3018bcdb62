"""The status of a process on Windows. psutil would list all processes for each parent and state."""

import ctypes
import sys
from contextlib import suppress
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPVOID

import psutil

assert sys.platform == "win32"

import _winapi

from headworks.native.process_stat import Stat
from headworks.native.psutil_processes import PAGE_BYTES, TICKS_PER_S, UNREADABLE
from headworks.native.windows.kernel32 import function

PROCESS_QUERY_LIMITED_INFORMATION = 0x1000
FILETIME_OF_1970, FILETIME_PER_S = 116_444_736_000_000_000, 1e7

_process_times = function("GetProcessTimes", BOOL, HANDLE, LPVOID, LPVOID, LPVOID, LPVOID)
_memory_info = function("K32GetProcessMemoryInfo", BOOL, HANDLE, LPVOID, DWORD)
_query_process = ctypes.WinDLL("ntdll").NtQueryInformationProcess


class _MemoryCounters(ctypes.Structure):
    _fields_ = (
        ("size", DWORD),
        ("page_faults", DWORD),
        ("peak_working_set", ctypes.c_size_t),
        ("working_set", ctypes.c_size_t),
        ("quotas", ctypes.c_size_t * 6),
    )


def stat(pid: int) -> Stat:
    """The status of a process. Windows keeps the PID of a dead parent, which may have been reused since."""
    status = _read(pid)
    has_parent = status.parent and 0 < _read(status.parent).start_ticks <= status.start_ticks
    return status if has_parent else status._replace(parent=0)


def _read(pid: int) -> Stat:
    try:
        handle = _winapi.OpenProcess(PROCESS_QUERY_LIMITED_INFORMATION | _winapi.SYNCHRONIZE, False, pid)
    except PermissionError:
        with suppress(*UNREADABLE):
            return Stat("S", start_ticks=round(psutil.Process(pid).create_time() * TICKS_PER_S))
        return Stat()
    except OSError:
        return Stat()
    try:
        created, _, kernel, user = times = [ctypes.c_uint64() for _ in range(4)]
        _process_times(handle, *map(ctypes.byref, times))
        memory = _MemoryCounters()
        _memory_info(handle, ctypes.byref(memory), ctypes.sizeof(memory))
        basic = (ctypes.c_size_t * 6)()  # PROCESS_BASIC_INFORMATION, which ends with the parent
        _query_process(HANDLE(handle), 0, basic, ctypes.sizeof(basic), None)
        return Stat(
            state="S" if _winapi.WaitForSingleObject(handle, 0) == _winapi.WAIT_TIMEOUT else "Z",
            parent=basic[-1],
            cpu_ticks=_ticks(kernel.value + user.value),
            start_ticks=_ticks(created.value - FILETIME_OF_1970),
            rss_pages=memory.working_set // PAGE_BYTES,
        )
    finally:
        _winapi.CloseHandle(handle)


def _ticks(filetime: int) -> int:
    return round(filetime / FILETIME_PER_S * TICKS_PER_S)


def session_of(pid: int) -> int:
    """Windows has no sessions in the Unix sense."""
    return 0
