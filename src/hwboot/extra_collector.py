"""Extra collectors: a collector that runs out of descriptors forks another one.

Each collector passes the names of new FIFOs to its child and relays the child's messages, so boot talks only to the
first. They exit together: the kernel kills a child with its parent, and a parent exits when its child does. Boot then
restarts them all. Used by `collector`.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Callable

from hwboot import linux


class ExtraCollector:
    """A forked collector that executes `run` and keeps the descriptors `keep_fds`. Its stdin is a socket to us."""

    def __init__(self, run: Callable[[], object], *keep_fds: int) -> None:
        self._socket, child_end = socket.socketpair()
        self._received = b""
        parent = os.getpid()
        self._pid = os.fork()
        if not self._pid:
            _run_child(run, parent, child_end.fileno(), keep_fds)
        child_end.close()

    def fileno(self) -> int:
        return self._socket.fileno()

    def announce(self, name: str) -> None:
        """Forward boot's message about a pair that this process does not handle."""
        self._socket.sendall(name.encode() + b"\n")

    def receive(self) -> list[str] | None:
        """Read its messages for boot. Returns None once it has exited."""
        try:
            data = self._socket.recv(65536)
        except ConnectionError:
            data = b""
        if not data:
            os.waitpid(self._pid, 0)
            self._socket.close()
            return None
        *lines, self._received = (self._received + data).split(b"\n")
        return [line.decode() for line in lines]

    def leave(self) -> None:
        """Report that boot is gone, so that it exits after its last program."""
        self._socket.shutdown(socket.SHUT_WR)


def _run_child(run: Callable[[], object], parent: int, stdin: int, keep_fds: tuple[int, ...]) -> None:
    code = 1
    try:
        linux.die_with_parent(parent)
        os.dup2(stdin, 0)
        linux.close_others({0, 1, 2, *keep_fds})
        run()
        code = 0
    except BaseException as error:
        sys.excepthook(type(error), error, error.__traceback__)
    finally:
        os._exit(code)
