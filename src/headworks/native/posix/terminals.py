"""Terminals and standard streams on POSIX systems."""

import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
lazy import select
lazy import subprocess
lazy import termios
lazy import threading
lazy import tty
lazy from subprocess import Popen

assert sys.platform != "win32"


HANGUP_SIGNALS: tuple[int, ...] = (
    signal.SIGHUP,
    signal.SIGQUIT,
)  # besides SIGINT, a terminal ends a command with these
HAS_SSH_MULTIPLEXING = True
is_terminal = os.isatty


def prepare_streams() -> None:
    """Make the standard streams carry any text and escape sequences, as they already do here."""


def is_output_merged() -> bool:
    """Whether stdout and stderr are the same file. Raises OSError if one is closed."""
    return os.path.sameopenfile(1, 2)


def is_broken_pipe(error: OSError) -> bool:
    """Whether a write to stdout failed because its reader is gone."""
    return isinstance(error, BrokenPipeError)


def read_input(size: int) -> bytes:
    """Read stdin without buffering."""
    return os.read(0, size)


def start_without_interrupts(command: list[str]) -> Popen[bytes]:
    """Start a program with pipes for stdin and stdout. It survives Ctrl-C, but keeps the terminal for its prompts."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGQUIT))
    try:
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def forward_signals(forward: Callable[[str], object], resize: Callable[[], object]) -> None:
    """Call `forward` with the name of each terminating signal that is not ignored. Callbacks run in another thread.

    A Python handler runs only when the main thread executes bytecode. It would wait for the end of a blocking call if
    the signal arrived just before that call, or in another thread. The wakeup descriptor has no such race.
    """
    terminating = (signal.SIGINT, signal.SIGTERM, *HANGUP_SIGNALS)
    forwarded = [number for number in terminating if signal.getsignal(number) is not signal.SIG_IGN]
    read_fd, write_fd = os.pipe()

    def dispatch() -> None:
        while True:
            (received,) = os.read(read_fd, 1)
            if received == signal.SIGWINCH:
                resize()
            elif received in forwarded:
                forward(signal.Signals(received).name)

    os.set_blocking(write_fd, False)
    signal.set_wakeup_fd(write_fd, warn_on_full_buffer=False)
    for number in (*forwarded, signal.SIGWINCH):
        signal.signal(number, lambda *_: None)
    threading.Thread(target=dispatch, daemon=True).start()


@contextmanager
def raw_input_mode() -> Iterator[None]:
    """Turn off echo, line editing and Ctrl-C."""
    saved = termios.tcgetattr(0)
    tty.setraw(0, termios.TCSADRAIN)
    if not os.isatty(1):  # the rest of the pipeline writes to this terminal
        mode = termios.tcgetattr(0)
        mode[tty.OFLAG] = saved[tty.OFLAG]
        termios.tcsetattr(0, termios.TCSADRAIN, mode)
    try:
        yield
    finally:
        with suppress(termios.error):
            termios.tcsetattr(0, termios.TCSADRAIN, saved)


@contextmanager
def hangup_ignored() -> Iterator[None]:
    """Keep running if the terminal is closed during this block, as do processes started in it."""
    previous = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGHUP, previous)


def wait_for_hangup(fd: int) -> bool:
    """Block until an output loses its reader. Returns False at once if the system cannot detect that."""
    if sys.platform == "darwin":  # its poll rejects terminals
        return False
    poller = select.poll()
    poller.register(fd, 0)
    return bool(poller.poll())
