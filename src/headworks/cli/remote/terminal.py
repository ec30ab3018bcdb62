"""The parts of the client that depend on Unix: the terminal, signals and connection sharing."""

from __future__ import annotations

import os
import re
import select
import signal
import termios
import tty
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from headworks.cli.remote.address import client_path

FORWARDED = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
SOCKET_PATH_MAX = 86  # `ssh` appends 17 characters, and macOS allows 103
IDLE_S = 60


def sharing_options(command: list[str]) -> list[str]:
    """Options that reuse a connection. Unlike `%C`, the name differs between host aliases, whose keys may differ."""
    from hashlib import blake2b

    identity = repr((command, os.environ.get("SSH_AUTH_SOCK")))
    path = client_path(blake2b(identity.encode(), digest_size=8).hexdigest())
    if len(path) > SOCKET_PATH_MAX or not re.fullmatch(r"[\w/.@-]+", path, re.ASCII):
        return []
    with suppress(OSError):
        os.makedirs(client_path(), mode=0o700, exist_ok=True)
    if not os.access(client_path(), os.W_OK):
        return []
    return ["-oControlMaster=auto", f"-oControlPath={path}", f"-oControlPersist={IDLE_S}"]


@contextmanager
def keyboard_signals_blocked() -> Iterator[None]:
    """A process started in this block survives Ctrl-C, but keeps the terminal for its prompts."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGQUIT))
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def handle_signals(forward: Callable[[str], object], resize: Callable[[], object]) -> None:
    """Call `forward` with the name of each signal that is not ignored."""
    for number in FORWARDED:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, lambda received, _: forward(signal.Signals(received).name))
    signal.signal(signal.SIGWINCH, lambda *_: resize())


@contextmanager
def raw_input_mode() -> Iterator[None]:
    """Leave echo, line editing and Ctrl-C to the server's terminal."""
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


def wait_for_hangup(fd: int) -> None:
    """Block until an output loses its reader."""
    poller = select.poll()
    poller.register(fd, 0)
    poller.poll()
