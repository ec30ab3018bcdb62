"""Sparse files: files with holes, which take no space on the disk.

Punching a hole frees the space of output that was read, while a program appends to the file. Users: `drain.py`,
`stream_order.py` and `reader.py`.
"""

from __future__ import annotations

import errno
import os

from hwboot.linux import punch_hole

BLOCK_BYTES = 4096


def punch(fd: int, start: int, end: int) -> bool:
    """Give back the whole blocks between two positions; their bytes read as zeros then. False: this disk cannot."""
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
    """Where the first byte at or after `position` lies that is not in a hole; the end of the file when there is
    none.
    """
    try:
        return os.lseek(fd, position, os.SEEK_DATA)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return os.fstat(fd).st_size


def read_to_hole(fd: int, position: int, size_max: int) -> bytes:
    """What is in a file from `position` on up to the next hole; one zero when that begins here."""
    data = os.pread(fd, size_max, position)
    if b"\0" not in data:  # as in nearly all output
        return data
    return data[: max(1, os.lseek(fd, position, os.SEEK_HOLE) - position)]


def end_of_gap(fd: int, position: int, data: bytes) -> int:
    """Where a gap ends that begins at `position`, where `data` was read; `position` when there is none.

    The disk keeps whole blocks: a gap may begin with the zeros that fill the last block before it.
    """
    edge = -(-position // BLOCK_BYTES) * BLOCK_BYTES
    if data[: edge - position].strip(b"\0"):
        return position
    end = data_from(fd, edge)
    return end if end > edge else position
