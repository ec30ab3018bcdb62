"""Suspended processes on Windows."""

import ctypes
import subprocess
import sys
import sysconfig
from collections.abc import Sequence
from contextlib import suppress
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPVOID

assert sys.platform == "win32"

import _winapi

import psutil

from headworks.native.windows.kernel32 import function
from headworks.native.windows.programs import popen

THREAD_GET_CONTEXT = 0x8
CONTEXT_BYTES, CONTEXT_ALIGNMENT = 4096, 16
CONTEXT_CONTROL = {"win-amd64": (48, 0x100001), "win-arm64": (0, 0x400001), "win32": (0, 0x10001)}  # offset and flags
GUARD = """
import contextlib, sys
from headworks.native import signals
sys.stdin.buffer.read()
for pid in sys.argv[1:]:
    with contextlib.suppress(OSError):
        signals.send(int(pid), signals.CONT)
"""

_open_thread = function("OpenThread", HANDLE, DWORD, BOOL, DWORD)
_get_context = function("GetThreadContext", BOOL, HANDLE, LPVOID)


def start_guard(pids: Sequence[int]) -> subprocess.Popen[bytes]:
    """The guard has a console of its own, so closing the caller's window does not end it."""
    command = [sys.executable, "-P", "-c", GUARD, *map(str, pids)]
    return popen(command, stdin=subprocess.PIPE, creationflags=subprocess.CREATE_NO_WINDOW)


def has_stopped(pid: int) -> bool:
    """Suspension is asynchronous, but reading a thread's registers waits for it."""
    buffer = ctypes.create_string_buffer(CONTEXT_BYTES)
    start = -ctypes.addressof(buffer) % CONTEXT_ALIGNMENT
    offset, flags = CONTEXT_CONTROL[sysconfig.get_platform()]
    with suppress(psutil.NoSuchProcess):
        for thread in psutil.Process(pid).threads():
            if handle := _open_thread(THREAD_GET_CONTEXT, False, thread.id):
                DWORD.from_buffer(buffer, start + offset).value = flags
                _get_context(handle, ctypes.byref(buffer, start))
                _winapi.CloseHandle(handle)
    return True
