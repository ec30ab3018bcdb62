"""Advisory locks with LockFileEx."""

import ctypes
import errno
import msvcrt
import os
import sys
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPVOID
from typing import IO, Any

assert sys.platform == "win32"

from headworks.native.windows.files import DIRECTORY_LOCK, open_descriptor
from headworks.native.windows.kernel32 import Overlapped, function, last_error

LOCKED_BYTE = 1 << 62  # locks are mandatory, so this byte lies beyond any content
LOCKFILE_FAIL_IMMEDIATELY, LOCKFILE_EXCLUSIVE_LOCK = 1, 2
ERROR_LOCK_VIOLATION = 33

_lock = function("LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, LPVOID)


def open_lock(directory: str | os.PathLike[str]) -> int:
    """Open a lock file in the directory, because a directory itself cannot be locked."""
    return open_descriptor(os.path.join(directory, DIRECTORY_LOCK), os.O_RDONLY | os.O_CREAT)


def lock_file(file: int | IO[Any], *, shared: bool = False, wait: bool = True) -> None:
    """Lock an open file that this descriptor has not locked yet."""
    handle = msvcrt.get_osfhandle(file if isinstance(file, int) else file.fileno())
    flags = (0 if shared else LOCKFILE_EXCLUSIVE_LOCK) | (0 if wait else LOCKFILE_FAIL_IMMEDIATELY)
    if _lock(handle, flags, 0, 1, 0, ctypes.byref(Overlapped(offset=LOCKED_BYTE))):
        return
    if ctypes.get_last_error() == ERROR_LOCK_VIOLATION:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
    raise last_error()
