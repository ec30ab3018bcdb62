"""The status of a process on a Unix system without /proc."""

import os
import sys
from contextlib import suppress

import psutil

from headworks.native.process_stat import Stat
from headworks.native.psutil_processes import PAGE_BYTES, TICKS_PER_S, UNREADABLE

assert sys.platform != "win32"

_STATES: dict[str, str] = {psutil.STATUS_ZOMBIE: "Z", psutil.STATUS_DEAD: "X", psutil.STATUS_STOPPED: "T"}


def stat(pid: int) -> Stat:
    """The status of a process. macOS hides the resource usage of other users, which is then zero."""
    status = Stat()
    with suppress(*UNREADABLE):
        process = psutil.Process(pid)
        with process.oneshot():
            # The public `create_time` shifts when the clock is set, so it cannot identify a process.
            started_s = process._proc.create_time(monotonic=True)  # type: ignore[attr-defined]
            state = _STATES.get(process.status(), "S")
            status = Stat(state, process.ppid(), session_of(pid), start_ticks=round(started_s * TICKS_PER_S))
            cpu_ticks = round(sum(process.cpu_times()[:2]) * TICKS_PER_S)
            status = status._replace(cpu_ticks=cpu_ticks, rss_pages=process.memory_info().rss // PAGE_BYTES)
    return status if pid else Stat()


def session_of(pid: int) -> int:
    """The session of a process, or 0."""
    try:
        return os.getsid(pid)
    except OSError:
        return 0
