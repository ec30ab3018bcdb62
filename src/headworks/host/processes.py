"""Process trees and PID files, together with the process data of `native/processes.py`.

PIDs are reused, so a PID file also holds the process's start time and the kernel boot ID.
"""

from collections.abc import Container
from pathlib import Path

from headworks.native.clocks import boot_id
from headworks.native.processes import all_pids, arguments, children, environment, is_running, stat, thread_ticks

__all__ = [
    "all_pids",
    "arguments",
    "environment",
    "is_running",
    "pid_file_content",
    "process_tree",
    "running_pid",
    "stat",
    "thread_ticks",
]


def process_tree(*pids: int, skip: Container[int] = ()) -> set[int]:
    """These processes and their descendants, across all threads. The subtrees of `skip` are left out."""
    members, pending = set[int](), list(pids)
    while pending:
        if (pid := pending.pop()) not in members and pid not in skip:
            members.add(pid)
            pending += children(pid)
    return members


def pid_file_content(pid: int) -> bytes:
    """The content of a PID file for this process."""
    return f"{pid} {stat(pid).start_ticks} {boot_id()}\n".encode()


def running_pid(file: Path) -> int | None:
    """The PID in a PID file, if that same process is still running."""
    try:
        pid, start, boot = file.read_text().split()
        return int(pid) if boot == boot_id() and is_running(int(pid), int(start)) else None
    except OSError, ValueError:
        return None
