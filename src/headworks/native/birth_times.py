"""The creation time of a file, which tells it from a deleted one whose inode it has reused."""

import ctypes
import os
import struct

from headworks.native import IS_LINUX

__all__ = ["birth_ns"]

_AT_FDCWD = -100
_STATX_INO = 0x100
_STATX_BTIME = 0x800
_STATX = struct.Struct("=I28xQ40xqI164x")  # the mask, the inode, and the creation time in seconds and nanoseconds
_statx = getattr(ctypes.CDLL(None), "statx", None) if IS_LINUX else None


def birth_ns(path: str, status: os.stat_result) -> int:
    """0 if it is unknown. On Linux, `os.stat` does not return it."""
    if _statx is None:
        return int(getattr(status, "st_birthtime", 0) * 1e9)
    result = ctypes.create_string_buffer(_STATX.size)
    if _statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_INO | _STATX_BTIME, result):
        return 0
    mask, inode, seconds, nanoseconds = _STATX.unpack(result.raw)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME and inode == status.st_ino else 0
