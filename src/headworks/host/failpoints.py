"""Failpoints let a test kill this process with SIGKILL at a named point in the code.

`<home>/runtime/system/die_at` contains `point`, or `point:3` for the third hit. The process reads the first line at
startup and removes it just before the kill, so each line applies to one process. Deleting the file disarms the
failpoint. Without the file, a failpoint is a no-op.
"""

import os
from collections.abc import Callable
from pathlib import Path

from headworks.native import signals

Failpoint = Callable[[str], None]


def failpoint(directory: Path) -> Failpoint:
    """Return the function to call with the name of each point."""
    path = directory / "die_at"
    try:
        line, _, others = path.read_text().strip().partition("\n")
    except OSError:
        return lambda here: None
    point, _, times = line.partition(":")
    remaining = int(times or 1)

    def hit(here: str) -> None:
        nonlocal remaining
        remaining -= here == point
        if remaining == 0 and here == point:
            try:
                with path.open("r+") as file:  # must not recreate a deleted file
                    file.truncate(file.write(others)) if others else path.unlink()
            except FileNotFoundError:
                return
            signals.send(os.getpid(), signals.KILL)

    return hit
