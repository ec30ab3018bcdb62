"""Pausing other processes with `signals.STOP`: detecting that they have stopped, and making sure that they resume."""

import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress

from headworks.native import IS_LINUX, processes

__all__ = ["has_stopped", "start_guard"]

STOPPED = frozenset("TtZX")

if sys.platform == "win32":
    from headworks.native.windows.pausing import has_stopped, start_guard
else:

    def start_guard(pids: Sequence[int]) -> subprocess.Popen[bytes]:
        """Start a process that resumes these when its stdin closes, which includes the death of the caller."""
        script = 'trap "" HUP INT TERM; read -r line; kill -CONT "$@" 2>/dev/null'  # a stopped task signals it too
        command = ["/bin/sh", "-c", script, "sh", *map(str, pids)]
        return subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)

    def has_stopped(pid: int) -> bool:
        """Whether a process that was sent STOP has stopped or exited. Each thread completes a pending write first."""
        threads = []
        with suppress(FileNotFoundError, ProcessLookupError):
            threads = os.listdir(f"/proc/{pid}/task") if IS_LINUX else [str(pid)]
        return all(processes.stat(int(thread)).state in STOPPED for thread in threads)
