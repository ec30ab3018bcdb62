"""Finds processes that a signal such as SIGSTOP has suspended. Blocks.

A health check sees only the process that answers it, and a server such as PostgreSQL has many others. Backups and CPU
limiters suspend processes briefly, so only one that has not run between two scans counts.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from headworks.host.processes import process_tree, stat
from headworks.native import signals

STOPPED = "T"  # a debugger causes `t` instead


class Suspended(NamedTuple):
    """A process that has been suspended for `scans` consecutive scans."""

    pid: int
    start_ticks: int
    cpu_ticks: int
    subject: str
    scans: int = 1

    def resume(self) -> None:
        """Send SIGCONT, unless the PID has been reused."""
        if stat(self.pid).start_ticks == self.start_ticks:
            with suppress(ProcessLookupError, PermissionError):
                signals.send(self.pid, signals.CONT)


class SuspensionScan:
    """Compares each scan with the previous one."""

    def __init__(self) -> None:
        self._previous: dict[int, Suspended] = {}

    def scan(self, subjects: Mapping[int, str]) -> list[Suspended]:
        """Return the lastingly suspended processes among these and their descendants.

        A process belongs to the first of the subjects that has it in its tree.
        """
        current: dict[int, Suspended] = {}
        visited: set[int] = set()
        for root, subject in subjects.items():
            tree = process_tree(root, skip=visited)
            visited |= tree
            for pid in tree:
                if (process := stat(pid)).state == STOPPED:
                    current[pid] = self._continued(Suspended(pid, process.start_ticks, process.cpu_ticks, subject))
        self._previous = current
        return [process for process in current.values() if process.scans > 1]

    def _continued(self, process: Suspended) -> Suspended:
        before = self._previous.get(process.pid)
        if before is not None and before._replace(scans=1) == process:
            return process._replace(scans=before.scans + 1)
        return process
