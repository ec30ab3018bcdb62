"""Spawn thread: the thread in which all programs are started, and nothing else happens. Used by `spawn`.

Linux keeps the children of each thread apart and brings orphans to the main thread, so boot need not go through all its
children at the end of each to find those (see `proc.orphans`).

The thread has few descriptors: Linux copies the table for each new process and closes what it does not get. With the
sockets of 10,000 runs in it that took 4 ms. What a program gets is sent to the thread through a socket.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from hwboot.type_hints import Any
from hwboot.worker_thread import Thread

SENT_MAX = 50  # starts whose descriptors fit into the socket together

Files = dict[int, int]  # {the program's number: a descriptor}


class SpawnThread:
    """`kept` are the descriptors that it has besides."""

    def __init__(self, kept: set[int]) -> None:
        self._thread = Thread()
        self._ours, self._theirs = socket.socketpair()
        self._ours.setblocking(False)  # a start that does not fit fails
        self._apart = True
        try:
            self._thread.keep_only({*kept, self._theirs.fileno()})
        except OSError:  # it uses the table of boot
            self._apart = False

    def each(self, start: Callable[[int, Files], Any], files: list[Files]) -> list[Any]:
        """Call `start(place, files)` in the thread for each of these: the results, or what was raised.

        Waking the thread takes as long as a start when the machine is busy, so it is done once for many.
        """
        found: list[Any] = []
        for begin in range(0, len(files), SENT_MAX):
            some = files[begin : begin + SENT_MAX]
            found += self._thread.call(self._each, start, begin, some, list(map(self._send, some)))
        return found

    def _send(self, files: Files) -> OSError | None:
        try:
            if self._apart:
                socket.send_fds(self._ours, [b"."], list(files.values()))
        except OSError as problem:
            return problem
        return None

    def _each(
        self, start: Callable[[int, Files], Any], begin: int, files: list[Files], unsent: list[OSError | None]
    ) -> list[Any]:
        found: list[Any] = []
        for place, one in enumerate(files, begin):
            if problem := unsent[place - begin]:
                found.append(problem)
                continue
            try:
                with self._here(one) as here:
                    found.append(start(place, here))
            except Exception as error:
                found.append(error)
        return found

    @contextmanager
    def _here(self, files: Files) -> Iterator[Files]:
        """The same files with the descriptors of this thread."""
        if not self._apart:
            yield dict(files)
            return
        _, held, _, _ = socket.recv_fds(self._theirs, 1, len(files))
        try:
            for descriptor in held:
                os.set_inheritable(descriptor, False)
            yield dict(zip(files, held, strict=True))
        finally:
            for descriptor in held:
                os.close(descriptor)
