"""A thread that does nothing but spawn programs. Used by `spawn`.

Linux tracks children per thread and reparents orphans to the main thread. So boot can find orphans after each exit
without going through all its children (see `proc.orphans`).

The thread has its own small descriptor table, because each spawn copies the table and closes the unused entries. With
the sockets of 10,000 runs, that took 4 ms. A program's descriptors are sent to the thread through a socket.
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
    """The spawn thread. `keep_fds` lists the descriptors that stay open in its table."""

    def __init__(self, keep_fds: set[int]) -> None:
        self._thread = Thread()
        self._sender, self._receiver = socket.socketpair()
        self._sender.setblocking(False)  # a start that does not fit fails
        self._has_own_table = True
        try:
            self._thread.keep_only({*keep_fds, self._receiver.fileno()})
        except OSError:  # it shares boot's table
            self._has_own_table = False

    def each(self, start: Callable[[int, Files], Any], files: list[Files]) -> list[Any]:
        """Call `start(index, files)` in the thread for each entry, and return the results or exceptions.

        On a busy machine, waking the thread takes as long as a spawn, so calls are batched.
        """
        results: list[Any] = []
        for offset in range(0, len(files), SENT_MAX):
            batch = files[offset : offset + SENT_MAX]
            results += self._thread.call(self._start_batch, start, offset, batch, list(map(self._send, batch)))
        return results

    def _send(self, files: Files) -> OSError | None:
        try:
            if self._has_own_table:
                socket.send_fds(self._sender, [b"."], list(files.values()))
        except OSError as error:
            return error
        return None

    def _start_batch(
        self, start: Callable[[int, Files], Any], offset: int, files: list[Files], unsent: list[OSError | None]
    ) -> list[Any]:
        results: list[Any] = []
        for index, entry in enumerate(files, offset):
            if send_error := unsent[index - offset]:
                results.append(send_error)
                continue
            try:
                with self._receive_files(entry) as local_files:
                    results.append(start(index, local_files))
            except Exception as error:
                results.append(error)
        return results

    @contextmanager
    def _receive_files(self, files: Files) -> Iterator[Files]:
        """Receive the same files as descriptors in this thread's table."""
        if not self._has_own_table:
            yield dict(files)
            return
        _, fds, _, _ = socket.recv_fds(self._receiver, 1, len(files))
        try:
            for descriptor in fds:
                os.set_inheritable(descriptor, False)
            yield dict(zip(files, fds, strict=True))
        finally:
            for descriptor in fds:
                os.close(descriptor)
