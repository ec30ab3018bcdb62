"""The entry point of the commands `hw` and `headworks`.

This is a separate module because importing the others takes a moment, during which Ctrl-C would print a traceback. Read
next: `main.py`.
"""

import atexit
import gc
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NoReturn

from headworks import GARBAGE_OBJECTS
from headworks.native.accounts import own_new_files
from headworks.native.terminals import prepare_streams
lazy from headworks.cli.main import run as run_locally
lazy from headworks.cli.remote.address import SERVE_OPTION, address_of, is_local, split_home
lazy from headworks.cli.remote.client import run_remotely
lazy from headworks.cli.remote.server import serve_account


def run() -> NoReturn:
    """Import the commands and run one. During the import, Ctrl-C terminates the process silently."""
    is_handled = signal.getsignal(signal.SIGINT) is signal.default_int_handler  # ignored in background jobs
    if is_handled:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.set_threshold(10 * GARBAGE_OBJECTS)  # `hw up` allocates many objects; most commands exit before a collection
    prepare_streams()
    own_new_files()
    call = _select(sys.argv[1:])

    if is_handled:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    with exiting_quickly():
        call()


def _select(arguments: list[str]) -> Callable[[], NoReturn]:
    """Import the local commands, or one side of a remote command."""
    if arguments == [SERVE_OPTION]:
        return serve_account
    home, rest = split_home(arguments)
    if address := address_of(home):
        if not is_local(rest):
            return lambda: sys.exit(run_remotely(address, rest))
        os.environ.pop("HEADWORKS_HOME", None)
        sys.argv[1:] = rest
    return run_locally


@contextmanager
def exiting_quickly() -> Iterator[None]:
    """Turn `sys.exit` into `end_quickly`."""
    try:
        yield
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
