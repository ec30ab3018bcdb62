"""Facts about any process. `linux/processes.py` documents the functions, none of which raises for a missing process.

PIDs are reused, so a process is identified by its PID and its start time. To start one, see `programs`.
"""

import os
import select
import sys
import time

from headworks.native import IS_LINUX
from headworks.native.process_stat import Stat

if sys.platform == "linux" and IS_LINUX:
    from headworks.native.linux.processes import (
        PAGE_BYTES,
        TICKS_PER_S,
        all_pids,
        arguments,
        children,
        environment,
        exit_descriptor,
        lists_children_cheaply,
        session_of,
        stat,
        thread_ticks,
    )
else:
    from headworks.native.psutil_processes import (
        PAGE_BYTES,
        TICKS_PER_S,
        all_pids,
        arguments,
        children,
        environment,
        exit_descriptor,
        lists_children_cheaply,
        thread_ticks,
    )

    if sys.platform == "win32":
        from headworks.native.windows.processes import session_of, stat
    else:
        from headworks.native.posix.processes import session_of, stat

__all__ = [
    "PAGE_BYTES",
    "TICKS_PER_S",
    "Stat",
    "all_pids",
    "arguments",
    "children",
    "environment",
    "exit_descriptor",
    "is_running",
    "lists_children_cheaply",
    "session_of",
    "stat",
    "thread_ticks",
    "wait_for_exit",
]

POLL_S = 0.05
POLL_MS_MAX = 2**31 - 1


def is_running(pid: int, start_ticks: int | None = None) -> bool:
    """Whether the process exists, is not a zombie and, if `start_ticks` is given, started at that tick."""
    process = stat(pid)
    return process.state not in "ZX" and start_ticks in (None, process.start_ticks)


def wait_for_exit(pid: int, timeout_s: float) -> bool:
    """Wait for a process that need not be a child. Returns False if it is still running after `timeout_s`."""
    if sys.platform == "linux" and (descriptor := exit_descriptor(pid)) is not None:
        try:
            poll = select.poll()
            poll.register(descriptor, select.POLLIN)
            return bool(poll.poll(min(max(0.0, timeout_s) * 1000, POLL_MS_MAX)))
        finally:
            os.close(descriptor)
    deadline = time.monotonic() + timeout_s
    start_ticks = stat(pid).start_ticks
    while is_running(pid, start_ticks):
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True
