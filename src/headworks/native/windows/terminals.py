"""The console and standard streams on Windows."""

import atexit
import ctypes
import errno
import io
import msvcrt
import os
import shutil
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPVOID, UINT

assert sys.platform == "win32"

from headworks.native.windows.kernel32 import function

HANGUP_SIGNALS: tuple[int, ...] = ()
HAS_SSH_MULTIPLEXING = False
ENABLE_PROCESSED_OUTPUT, ENABLE_VIRTUAL_TERMINAL_PROCESSING = 0x1, 0x4
COOKED_INPUT = 0x7  # Ctrl-C, line editing and echo
ENABLE_VIRTUAL_TERMINAL_INPUT = 0x200
CTRL_C_EVENT = 0
CP_UTF8 = 65001
RESIZE_POLL_S = 0.5
hangup_ignored = nullcontext  # closing the console always ends its processes

_Handler = ctypes.WINFUNCTYPE(BOOL, DWORD)
_get_mode = function("GetConsoleMode", BOOL, HANDLE, LPVOID)
_set_mode = function("SetConsoleMode", BOOL, HANDLE, DWORD)
_get_code_page = function("GetConsoleOutputCP", UINT)
_set_code_page = function("SetConsoleOutputCP", BOOL, UINT)
_set_handler = function("SetConsoleCtrlHandler", BOOL, _Handler, BOOL)
_handlers: list[object] = []  # keeps the callbacks alive


def _console_mode(fd: int) -> int | None:
    mode = DWORD()
    with suppress(OSError):
        if _get_mode(msvcrt.get_osfhandle(fd), ctypes.byref(mode)):
            return mode.value
    return None


def is_terminal(fd: int) -> bool:
    """Whether the descriptor is a console. `isatty` is also true for NUL."""
    return _console_mode(fd) is not None


def prepare_streams() -> None:
    """Use UTF-8 instead of the legacy code page, and enable escape sequences."""
    if isinstance(sys.stdin, io.TextIOWrapper):
        sys.stdin.reconfigure(encoding="utf-8", errors="surrogateescape")
    for fd, stream in ((1, sys.stdout), (2, sys.stderr)):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
        if (mode := _console_mode(fd)) is None:
            continue
        if _set_mode(msvcrt.get_osfhandle(fd), mode | ENABLE_PROCESSED_OUTPUT | ENABLE_VIRTUAL_TERMINAL_PROCESSING):
            os.environ.setdefault("TERM", "xterm-256color")
        atexit.register(_set_code_page, _get_code_page())
        _set_code_page(CP_UTF8)


def is_output_merged() -> bool:
    """Consoles and pipes have no file ID, so two pipes count as different."""
    if is_terminal(1):
        return is_terminal(2)
    return stat.S_ISREG(os.fstat(1).st_mode) and os.path.sameopenfile(1, 2)


def is_broken_pipe(error: OSError) -> bool:
    """The C runtime reports EINVAL, which has other causes too, so the write is retried."""
    if error.errno != errno.EINVAL or error.filename or not stat.S_ISFIFO(os.fstat(1).st_mode):
        return isinstance(error, BrokenPipeError)
    try:
        os.write(1, b"\n")
    except OSError:
        return True
    return False


def read_input(size: int) -> bytes:
    """Read through Python's raw stream, which converts the console's input to UTF-8."""
    assert isinstance(sys.stdin.buffer, io.BufferedReader)
    return sys.stdin.buffer.raw.read(size) or b""


def start_without_interrupts(command: list[str]) -> subprocess.Popen[bytes]:
    """A new process group ignores Ctrl-C."""
    flags = subprocess.CREATE_NEW_PROCESS_GROUP
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, creationflags=flags)


def forward_signals(forward: Callable[[str], object], resize: Callable[[], object]) -> None:
    """Call back in other threads, because Ctrl-C does not interrupt the main thread while it reads a pipe."""

    def handle(event: int) -> bool:
        if event == CTRL_C_EVENT:
            forward("SIGINT")
        return event == CTRL_C_EVENT

    _handlers.append(_Handler(handle))
    _set_handler(_handlers[-1], True)
    threading.Thread(target=_watch_size, args=(resize,), daemon=True).start()


def _watch_size(resize: Callable[[], object]) -> None:
    size = shutil.get_terminal_size()
    while True:
        time.sleep(RESIZE_POLL_S)
        if (current := shutil.get_terminal_size()) != size:
            size = current
            resize()


@contextmanager
def raw_input_mode() -> Iterator[None]:
    """Deliver keys at once, as escape sequences."""
    saved = _console_mode(0) or 0
    _set_mode(msvcrt.get_osfhandle(0), saved & ~COOKED_INPUT | ENABLE_VIRTUAL_TERMINAL_INPUT)
    try:
        yield
    finally:
        _set_mode(msvcrt.get_osfhandle(0), saved)


def wait_for_hangup(fd: int) -> bool:
    """Only a write detects that a pipe has lost its reader."""
    return False
