"""The entry point of the commands `hw` and `headworks`.

This is a separate module because importing the others takes a moment, during which Ctrl-C would print a traceback. Read
next: `main.py`.
"""

from __future__ import annotations

import atexit
import gc
import os
import signal
import sys
import threading
from typing import NoReturn

from headworks import GARBAGE_OBJECTS


def run() -> NoReturn:
    """Import the commands and run one. During the import, Ctrl-C terminates the process silently."""
    is_handled = signal.getsignal(signal.SIGINT) is signal.default_int_handler  # ignored in background jobs
    if is_handled:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.set_threshold(10 * GARBAGE_OBJECTS)  # `hw up` allocates many objects; most commands exit before a collection
    from headworks.cli.main import run as call

    if is_handled:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        call()
    except SystemExit as ended:
        if isinstance(ended.code, int):
            end_quickly(ended.code)
        raise


def end_quickly(code: int) -> None:
    """Exit without tearing down the interpreter, which takes a fifth of a command's CPU time.

    Returns if a non-daemon thread is still running or the output cannot be flushed.
    """
    if any(thread is not threading.current_thread() and not thread.daemon for thread in threading.enumerate()):
        return
    atexit._run_exitfuncs()
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except OSError:  # Python reports it
        return
    os._exit(code)
