"""Anonymous files, a limit on memory, and tuning of the allocator."""

import ctypes
import os
import sys
from contextlib import suppress
lazy import resource
lazy from tempfile import TemporaryFile

from headworks.native import IS_LINUX

__all__ = ["anonymous_file", "limit_memory_growth", "use_one_arena"]

_MFD_CLOEXEC = 1
_M_ARENA_MAX = -8
if IS_LINUX:
    _libc = ctypes.CDLL(None, use_errno=True)


def anonymous_file(label: str) -> int:
    """The descriptor of a new file that is deleted when closed. On Linux, it needs no disk space."""
    if not IS_LINUX:
        with TemporaryFile(prefix=label) as file:
            return os.dup(file.fileno())
    fd: int = _libc.memfd_create(label.encode(), _MFD_CLOEXEC)  # not every build of Python has os.memfd_create
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd


def limit_memory_growth(size_bytes: int) -> None:
    """On Linux, make allocations fail once this process has grown by that much, and kill it first if memory is low."""
    if sys.platform == "linux" and IS_LINUX:
        with open("/proc/self/statm", encoding="ascii") as statm:
            used_bytes = int(statm.read().split()[5]) * resource.getpagesize()
        limits = [limit for limit in resource.getrlimit(resource.RLIMIT_DATA) if limit != resource.RLIM_INFINITY]
        limit = min([used_bytes + size_bytes, *limits])
        resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))
        with suppress(OSError), open("/proc/self/oom_score_adj", "w", encoding="ascii") as score:
            score.write("1000")


def use_one_arena() -> None:
    """Disable glibc's per-thread arenas, which only waste memory under the GIL."""
    if IS_LINUX:
        with suppress(AttributeError):  # not glibc
            _libc.mallopt(_M_ARENA_MAX, 1)
