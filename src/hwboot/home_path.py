"""The current path of the home. The home may be moved or removed while boot runs.

Boot holds the lock file open, so the kernel knows its current path.
"""

from __future__ import annotations

import os
from contextlib import suppress

LOCK = "/runtime/boot/lock"
MISSING_PATH = "/-"  # a path that does not exist


def locate_home(home: str, lock: int) -> str:
    """Return `home` if it still contains our lock file, otherwise its new path or `MISSING_PATH`."""
    lock_stat = os.fstat(lock)
    try:
        if os.path.samestat(os.stat(home + LOCK), lock_stat):
            return home
    except (FileNotFoundError, NotADirectoryError):
        pass
    except OSError:  # an I/O error does not mean that it has moved
        return home
    with suppress(OSError):
        moved = os.readlink(f"/proc/self/fd/{lock}").removesuffix(LOCK)
        if os.path.samestat(os.stat(moved + LOCK), lock_stat):
            return moved
    return MISSING_PATH
