"""Ends a command when its stdout is closed, so that `hw logs -f | head -1` exits as soon as `head` does.

A program normally detects a broken pipe only by writing, and a command that follows events may write nothing for hours.
A thread therefore waits for stdout to hang up and then interrupts the command, as Ctrl-C would. It uses SIGURG, which
is otherwise unused and ignored by default.
"""

import os
import signal
import stat
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from headworks.exit_codes import OutputClosed
from headworks.native import IS_LINUX, polling

RESIGNAL_INTERVAL_S = 0.1  # the signal is repeated, because one that arrives just before a system call is missed


@contextmanager
def until_output_closes() -> Iterator[None]:
    """Raise OutputClosed in this block as soon as stdout loses its reader."""
    stdout, main, is_active = _pipe(), threading.get_ident(), True

    def leave(*_: object) -> None:
        nonlocal is_active
        if is_active:
            is_active = False
            raise OutputClosed

    def watch(stdout: int) -> None:
        polling.is_hung_up(stdout, None)
        while is_active:
            signal.pthread_kill(main, signal.SIGURG)
            time.sleep(RESIGNAL_INTERVAL_S)

    if stdout is not None:
        signal.signal(signal.SIGURG, leave)
        threading.Thread(target=watch, args=(stdout,), daemon=True).start()
    try:
        yield
    finally:
        is_active = False


def check_output() -> None:
    """Raise OutputClosed if stdout has lost its reader. For code that must not be interrupted asynchronously."""
    stdout = _pipe()
    if stdout is not None and polling.is_hung_up(stdout):
        raise OutputClosed


def _pipe() -> int | None:
    """The descriptor of stdout, if it is a pipe or socket that can be watched."""
    if not IS_LINUX:
        return None
    try:
        stdout = sys.stdout.fileno()
        mode = os.fstat(stdout).st_mode
    except OSError, ValueError:
        return None
    return stdout if stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode) else None
