"""Reads the files that a configuration refers to, without blocking on a pipe that has no writer.

Called by `layers.py` for includes, and by `config/building/calendars.py` for files of dates.
"""

import errno
import os
import stat

from headworks.config.reading.confinement import check_readable
from headworks.native.files import O_NONBLOCK, open_descriptor


def read_regular_file(path: str, bytes_max: int) -> bytes:
    """The first `bytes_max` bytes of a file. Raises OSError, also for a pipe, a socket or a device."""
    if "\0" in path:
        raise OSError(errno.EINVAL, "its name contains a null character", path)
    check_readable(path)
    with open(path, "rb", opener=_open_nonblocking) as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise OSError(errno.EINVAL, "it is a pipe or device, not a regular file", path)
        return file.read(bytes_max)


def _open_nonblocking(path: str, flags: int) -> int:
    return open_descriptor(path, flags | O_NONBLOCK)
