"""Process trees without cgroups or a subreaper: members are found by their session, ancestry and environment."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from headworks.native.processes import Stat, all_pids, environment, stat

assert sys.platform != "win32"


class ProcessTree:
    """The programs that `start` has started, and their descendants.

    `marker` has the variables of their environment that no other process has in this combination. With `survives`, they
    outlive this process on every system.
    """

    def __init__(self, marker: Mapping[str, str], *, survives: bool = False) -> None:
        self._marker = {os.fsencode(name): os.fsencode(value) for name, value in marker.items()}
        self._leaders: dict[int, int] = {}  # start times by PID; the first is the main process
        self._members: dict[int, Stat] = {}  # at the last scan
        self._asked: set[int] = set()

    def start(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start a program, with the arguments of `programs.popen`."""
        process = subprocess.Popen(argv, start_new_session=True, **options)
        self._leaders[process.pid] = stat(process.pid).start_ticks
        return process

    def adopt(self, pid: int, start_ticks: int) -> None:
        """Include a program that another supervisor has started."""
        if pid:
            self._leaders[pid] = start_ticks

    def members(self) -> set[int]:
        """The live processes."""
        oldest = min(self._leaders.values(), default=0)
        scanned = {pid: stat(pid) for pid in all_pids() if pid != os.getpid()}
        reused = {pid for pid, start in self._leaders.items() if scanned.get(pid, Stat()).start_ticks not in (0, start)}
        sessions = self._leaders.keys() - reused
        live = {
            pid: status for pid, status in scanned.items() if status.state not in "ZX" and status.start_ticks >= oldest
        }
        pids = {pid for pid, status in live.items() if status.session in sessions or self._recognizes(pid, status)}
        while children := {pid for pid, status in live.items() if status.parent in pids} - pids:
            pids |= children
        self._members = {pid: live[pid] for pid in pids}
        return pids

    def _recognizes(self, pid: int, status: Stat) -> bool:
        if pid in self._members and self._members[pid].start_ticks == status.start_ticks:
            return True
        return bool(self._marker) and self._marker.items() <= environment(pid).items()

    def ask_to_stop(self, number: int, *, only: int = 0) -> None:
        """Send the stop signal to all members, or `only` to one. Call this repeatedly: none gets it twice.

        The later children of a signalled process are part of its shutdown, and are signalled only if they outlive it.
        """
        pids = self.members()
        exempt = pids & self._asked
        while children := {pid for pid in pids if self._members[pid].parent in exempt} - exempt:
            exempt |= children
        targets = (pids & {only} if only else pids) - exempt
        self._asked |= targets
        self._send(targets, number)
        self._send(targets, signal.SIGCONT)  # a suspended process would not handle the signal

    def kill(self) -> None:
        """Kill all members. Call this until none is left, since they may fork meanwhile."""
        self._send(self.members(), signal.SIGKILL)

    def _send(self, pids: set[int], number: int) -> None:
        """Parents come first, so that a shell does not continue with its next command."""
        for pid in sorted(pids, key=lambda pid: (self._members[pid].start_ticks, pid)):
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, number)

    def close(self) -> None:
        """Release the tree once it is empty."""
