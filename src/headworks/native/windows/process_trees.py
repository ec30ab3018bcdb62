"""Process trees on Windows: a Job Object, stopped by stop requests (`signals`) or Ctrl-Break."""

import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from ctypes.wintypes import BOOL, DWORD, LPVOID
from typing import Any

assert sys.platform == "win32"

from headworks.native.processes import is_running
from headworks.native.windows.kernel32 import function
from headworks.native.windows.programs import JobObject
from headworks.native.windows.signals import GRACEFUL, NUMBERS, request_stop, send

CTRL_BREAK_EVENT = 1
CONSOLE_PROCESSES_MAX = 8192

_console_processes = function("GetConsoleProcessList", DWORD, LPVOID, DWORD)
_send_console_event = function("GenerateConsoleCtrlEvent", BOOL, DWORD, DWORD)


class ProcessTree:
    """The processes of a job, which needs no marker."""

    def __init__(self, marker: Mapping[str, str], *, survives: bool = False) -> None:
        self._job = JobObject(survives=survives)
        self._leaders: list[subprocess.Popen[bytes]] = []  # their handles prevent the reuse of the group IDs
        self._adopted: dict[int, int] = {}
        self._asked: set[int] = set()
        self._has_sent_break = False

    def start(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start a program in the job."""
        self._leaders.append(self._job.start(argv, **options))
        return self._leaders[-1]

    def adopt(self, pid: int, start_ticks: int) -> None:
        """Include one process. Its job is unreachable, and unless that `survives`, Windows is already killing it."""
        self._adopted[pid] = start_ticks

    def members(self) -> set[int]:
        """The live processes."""
        return self._job.pids() | {pid for pid, start in self._adopted.items() if is_running(pid, start)}

    def ask_to_stop(self, number: int, *, only: int = 0) -> None:
        """Send stop requests, and Ctrl-Break once no listener is left.

        A main process that does not listen may be a launcher, so `only` then has no effect.
        """
        if number not in GRACEFUL:
            self.kill()
            return
        members = self.members()
        if only and (only in self._asked or request_stop(only)):
            self._asked.add(only)
            return
        self._asked |= set(filter(request_stop, members - self._asked))
        if self._leaders and not self._has_sent_break and not members & self._asked and members & _on_our_console():
            self._has_sent_break = True
            _send_console_event(CTRL_BREAK_EVENT, self._leaders[0].pid)

    def kill(self) -> None:
        """Terminate all members."""
        self._job.kill()
        for pid in self.members() & self._adopted.keys():
            with suppress(OSError):
                send(pid, NUMBERS["KILL"])

    def close(self) -> None:
        """Release the job."""
        self._job.close()


def _on_our_console() -> set[int]:
    """Ctrl-Break reaches only these processes. A program joins the console shortly after its start."""
    pids = (DWORD * CONSOLE_PROCESSES_MAX)()
    return set(pids[: _console_processes(pids, len(pids))])
