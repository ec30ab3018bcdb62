"""Failpoints: a test can end this process by SIGKILL at a named point of the code.

`<home>/runtime/system/die_at` holds `point` or `point:3` (at the third time). The process reads the file when it starts
and removes it just before the kill, so that the next process lives. Further lines apply to the following processes, one
line each. Removing the file ends the deaths. Without the file a failpoint costs nothing.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from pathlib import Path

Failpoint = Callable[[str], None]


def failpoint(folder: Path) -> Failpoint:
    """The function to call at each point."""
    path = folder / "die_at"
    try:
        line, _, others = path.read_text().strip().partition("\n")
    except OSError:
        return lambda here: None
    point, _, times = line.partition(":")
    left = int(times or 1)

    def strike(here: str) -> None:
        nonlocal left
        left -= here == point
        if left == 0 and here == point:
            try:
                with path.open("r+") as file:  # not created again
                    file.truncate(file.write(others)) if others else path.unlink()
            except FileNotFoundError:
                return
            os.kill(os.getpid(), signal.SIGKILL)

    return strike
