"""The process of a Windows service. It runs a program, and restarts it unless it exits with status 0.

The arguments are NAME LOG PID_FILE PROGRAM... It runs outside the virtual environment, so it cannot use pywin32.
"""

import ctypes
import itertools
import os
import struct
import subprocess
import sys
import threading
from contextlib import suppress
from ctypes.wintypes import DWORD, HANDLE, LPCWSTR, LPVOID
from pathlib import Path

assert sys.platform == "win32"

from headworks.native import SERVICE_VARIABLE
from headworks.native.windows.files import open_descriptor
from headworks.native.windows.kernel32 import last_error
from headworks.native.windows.signals import request_stop

SERVICE_WIN32_OWN_PROCESS = 0x10
STOPPED, STOP_PENDING, RUNNING = 1, 3, 4
CONTROL_STOP, CONTROL_PRESHUTDOWN = 0x1, 0xF
ACCEPT_STOP, ACCEPT_PRESHUTDOWN = 0x1, 0x100
ERROR_PROCESS_ABORTED = 1067
WAIT_HINT_MS = 30_000
POLL_S = 1.0

_advapi32 = ctypes.WinDLL("advapi32", use_last_error=True)
_advapi32.RegisterServiceCtrlHandlerExW.restype = HANDLE
_ServiceMain = ctypes.WINFUNCTYPE(None, DWORD, LPVOID)
_ControlHandler = ctypes.WINFUNCTYPE(DWORD, DWORD, DWORD, LPVOID, LPVOID)


class _TableEntry(ctypes.Structure):
    _fields_ = (("name", LPCWSTR), ("main", _ServiceMain))


class ServiceHost:
    """Supervises the program on behalf of the service control manager."""

    def __init__(self, name: str, log: str, pid_file: str, *argv: str) -> None:
        self.name = name
        self._log = log
        self._pid_file = Path(pid_file)
        self._argv = argv
        self._stopping = threading.Event()
        self._handler = _ControlHandler(self._control)
        self._checkpoints = itertools.count(1)

    def serve(self, *_: object) -> None:
        """The ServiceMain function."""
        self._handle = HANDLE(_advapi32.RegisterServiceCtrlHandlerExW(self.name, self._handler, None))
        self._report(RUNNING)
        exit_code = ERROR_PROCESS_ABORTED
        try:
            while self._run_program() != 0 and not self._stopping.wait(POLL_S):
                pass
            exit_code = 0
        finally:
            self._report(STOPPED, exit_code)

    def _control(self, control: int, *_: object) -> int:
        if control in (CONTROL_STOP, CONTROL_PRESHUTDOWN):
            self._report(STOP_PENDING)
            self._stopping.set()
        return 0

    def _run_program(self) -> int:
        with open(self._log, "ab", opener=open_descriptor) as log:
            process = subprocess.Popen(
                self._argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, SERVICE_VARIABLE: "1"},
                creationflags=subprocess.CREATE_NO_WINDOW,
            )
        is_notified = False
        while True:
            with suppress(subprocess.TimeoutExpired):
                return process.wait(POLL_S)
            if self._stopping.is_set():
                self._report(STOP_PENDING)
                with suppress(OSError, ValueError, IndexError):  # the program is still starting
                    is_notified = is_notified or request_stop(int(self._pid_file.read_bytes().split()[0]))

    def _report(self, state: int, exit_code: int = 0) -> None:
        accepted = ACCEPT_STOP | ACCEPT_PRESHUTDOWN if state == RUNNING else 0
        progress = (next(self._checkpoints), WAIT_HINT_MS) if state == STOP_PENDING else (0, 0)
        status = struct.pack("7I", SERVICE_WIN32_OWN_PROCESS, state, accepted, exit_code, 0, *progress)
        _advapi32.SetServiceStatus(self._handle, status)


def main() -> None:
    """Connect to the service control manager, and return when the service has stopped."""
    host = ServiceHost(*sys.argv[1:])
    table = (_TableEntry * 2)(_TableEntry(host.name, _ServiceMain(host.serve)))  # an empty entry ends it
    if not _advapi32.StartServiceCtrlDispatcherW(table):
        raise last_error()
