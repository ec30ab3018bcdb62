"""Disk space thresholds: the size of the reserve, and the free space below which a disk is about to fill.

The broker and the system process share these numbers, so that consumed records are trimmed before the reserve is
needed. Free space never includes the reserve, which is allocated (`disk_reserve.py`).
"""

import errno
import os
from typing import NamedTuple
lazy from tempfile import TemporaryFile

from headworks.native.accounts import effective_uid
from headworks.native.files import allocate, file_system_status

MIB = 1 << 20
RESERVE_FRACTION, RESERVE_BYTES_MAX = 1 / 12, 16 * MIB  # the store needs no more on a larger disk
LOW_FRACTION, LOW_BYTES_MIN, LOW_BYTES_MAX = 0.05, 4 * MIB, 1024 * MIB
CACHE_ABOVE_LOW = 2  # the multiple of the low mark that caches leave free
FULL_BYTES = MIB  # with less free space, a disk counts as full
DISK_FULL = (errno.ENOSPC, errno.EDQUOT)


class DiskSpace(NamedTuple):
    """The size of a file system, and the space that an unprivileged process can still use."""

    total_bytes: int
    free_bytes: int

    @property
    def reserve_bytes(self) -> int:
        """The size of the reserve: 2 MiB of a 24 MiB disk, and 16 MiB from 192 MiB on."""
        return min(int(self.total_bytes * RESERVE_FRACTION), RESERVE_BYTES_MAX)

    @property
    def low_bytes(self) -> int:
        """The free space below which the disk is about to fill: 5%, but between 4 MiB and 1 GiB."""
        return min(max(int(self.total_bytes * LOW_FRACTION), LOW_BYTES_MIN), LOW_BYTES_MAX, self.total_bytes // 4)

    @property
    def is_low(self) -> bool:
        """Whether the disk is about to fill. Never true for a file system that reports no size."""
        return self.free_bytes < self.low_bytes

    def has_room_for_cache(self, size_bytes: int) -> bool:
        """Whether this much more cached data would leave the disk well above the low mark."""
        return self.free_bytes - size_bytes >= CACHE_ABOVE_LOW * self.low_bytes


def disk_space(path: str | os.PathLike[str]) -> DiskSpace:
    """Measure the file system that holds a path. Raises OSError."""
    status = file_system_status(path)
    return DiskSpace(status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize)


def is_full(directory: str | os.PathLike[str]) -> bool:
    """Whether this process can allocate less than `FULL_BYTES`. Root may have more than the free space shows."""
    try:
        if disk_space(directory).free_bytes >= FULL_BYTES:
            return False
        if effective_uid():
            return disk_space(directory).total_bytes > 0
        with TemporaryFile(dir=directory) as probe:
            allocate(probe.fileno(), FULL_BYTES)
    except OSError as error:
        return error.errno in DISK_FULL
    return False
