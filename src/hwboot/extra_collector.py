"""Extra collectors: when a collector has no descriptors left for more FIFOs, it forks another one.

Each collector sends the names of new FIFOs to its fork, and forwards its messages to boot. So boot talks to the first
collector only. They end together: the kernel kills a fork with its parent, and a parent ends when its fork has ended.
Then boot starts all of them again. Used by `collector`.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Callable

from hwboot import linux


class ExtraCollector:
    """`run` is what the extra collector does, and `kept` the descriptors that it takes along. Its stdin is the socket
    to this process.
    """

    def __init__(self, run: Callable[[], object], *kept: int) -> None:
        self._socket, theirs = socket.socketpair()
        self._heard = b""
        us = os.getpid()
        self._pid = os.fork()
        if not self._pid:
            _be_further(run, us, theirs.fileno(), kept)
        theirs.close()

    def fileno(self) -> int:
        return self._socket.fileno()

    def announce(self, name: str) -> None:
        """Pass on what boot says about a pair that is not ours."""
        self._socket.sendall(name.encode() + b"\n")

    def receive(self) -> list[str] | None:
        """What it says to boot. None: it has ended."""
        try:
            said = self._socket.recv(65536)
        except ConnectionError:
            said = b""
        if not said:
            os.waitpid(self._pid, 0)
            self._socket.close()
            return None
        *lines, self._heard = (self._heard + said).split(b"\n")
        return [line.decode() for line in lines]

    def leave(self) -> None:
        """Boot is dead: it ends after its last program."""
        self._socket.shutdown(socket.SHUT_WR)


def _be_further(run: Callable[[], object], parent: int, stdin: int, kept: tuple[int, ...]) -> None:
    code = 1
    try:
        linux.end_with_parent(parent)
        os.dup2(stdin, 0)
        linux.close_others({0, 1, 2, *kept})
        run()
        code = 0
    except BaseException as problem:
        sys.excepthook(type(problem), problem, problem.__traceback__)
    finally:
        os._exit(code)
