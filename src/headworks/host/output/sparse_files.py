"""Hole punching and reading of sparse files.

Punching a hole frees the space of consumed output while a program keeps appending to the file. Used by `drain.py`,
`stream_order.py` and `reader.py`. Outside Linux, raw files are split into parts instead, and have no holes.
"""

import errno
import os

from headworks.native import IS_LINUX
from headworks.native.files import read_at

if IS_LINUX:
    from hwboot.linux import punch_hole

BLOCK_BYTES = 4096


def punch(fd: int, start: int, end: int) -> bool:
    """Deallocate the whole blocks in a range, which then read as zeros. Returns False if that is unsupported."""
    if not IS_LINUX:
        return False
    start, end = -(-start // BLOCK_BYTES) * BLOCK_BYTES, end // BLOCK_BYTES * BLOCK_BYTES
    if end <= start:
        return True
    try:
        punch_hole(fd, end - start, start)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL):
            raise
        return False
    return True


def data_from(fd: int, position: int) -> int:
    """The first position at or after `position` that is not in a hole, or the end of the file."""
    if not IS_LINUX:
        return position
    try:
        return os.lseek(fd, position, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return os.fstat(fd).st_size


def read_to_hole(fd: int, position: int, size_max: int) -> bytes:
    """Read from `position` up to the next hole. Returns a single zero byte if `position` is in a hole."""
    data = read_at(fd, size_max, position)
    if b"\0" not in data or not IS_LINUX:  # nearly all output has none
        return data
    return data[: max(1, os.lseek(fd, position, os.SEEK_HOLE) - position)]


def end_of_gap(fd: int, position: int, data: bytes) -> int:
    """The end of the gap at `position`, where `data` was read, or `position` if there is none.

    Holes consist of whole blocks, so a gap may begin with zeros at the end of the preceding block.
    """
    edge = -(-position // BLOCK_BYTES) * BLOCK_BYTES
    if data[: edge - position].strip(b"\0"):
        return position
    end = data_from(fd, edge)
    return end if end > edge else position
