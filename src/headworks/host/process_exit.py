"""Waits, without a thread, for the exit of a process that need not be a child.

Uses a pidfd, or polls where that is unavailable (Linux before 5.3, some containers, other systems).
A zombie counts as exited.
"""

import asyncio
import os

from headworks.native.processes import exit_descriptor, is_running, stat

POLL_INTERVAL_S = 0.05


async def wait_for_exit(pid: int, start_ticks: int | None = None) -> None:
    """Wait for the process that started at `start_ticks`, by default the one that has the PID now."""
    descriptor = exit_descriptor(pid)
    start = stat(pid).start_ticks if start_ticks is None else start_ticks
    if descriptor is None:
        while is_running(pid, start):
            await asyncio.sleep(POLL_INTERVAL_S)
        return
    loop, exited = asyncio.get_running_loop(), asyncio.Event()
    try:
        if is_running(pid, start):
            loop.add_reader(descriptor, exited.set)
            await exited.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
