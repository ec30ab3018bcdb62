"""Advisory locks with flock."""

import fcntl
import os
import sys
from typing import IO, Any

assert sys.platform != "win32"


def open_lock(directory: str | os.PathLike[str]) -> int:
    """Open the descriptor through which an existing directory is locked."""
    return os.open(directory, os.O_RDONLY)


def lock_file(file: int | IO[Any], *, shared: bool = False, wait: bool = True) -> None:
    """Lock an open file. Without `wait`, raises BlockingIOError if another descriptor has a conflicting lock."""
    fcntl.flock(file, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | (0 if wait else fcntl.LOCK_NB))
