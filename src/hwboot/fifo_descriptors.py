"""Holds the FIFOs of any number of runs open, despite the descriptor limit.

Linux applies that limit per descriptor table, and a thread can have its own table. So the main table holds only the
newest FIFOs. Each `BATCH` of runs is handed to a new thread, which unshares the table and closes everything else in its
copy, while boot closes the batch in the main table. The thread wakes only to close the FIFOs of ended runs, and exits
with the last of them.

Where unsharing is forbidden (Linux before 5.9 in a container), the main table holds as many as it can.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Container

from hwboot.loop import log
from hwboot.type_hints import TYPE_CHECKING
from hwboot.worker_thread import Thread

if TYPE_CHECKING:
    from typing import TypeVar

    T = TypeVar("T")

BATCH = 500  # runs
BATCH_SHARE = 8  # a batch takes at most 1/8 of the main table
SINGLE_TABLE_SHARE = 4  # descriptors per run without threads: two FIFOs, and two for sockets and what `adopt` opens


class FifoDescriptors:
    """Descriptors by the name of their FIFO pair. `descriptors_max` is the limit per table."""

    def __init__(self, descriptors_max: int) -> None:
        self._batch = max(1, min(BATCH, descriptors_max // BATCH_SHARE // 2))
        self._single_table_max = descriptors_max // SINGLE_TABLE_SHARE
        self._local_fds: dict[str, list[int]] = {}
        self._thread_fds: dict[str, tuple[Thread, list[int]]] = {}
        self._sizes: dict[Thread, int] = {}  # how many pairs each thread holds
        self._pending_close: dict[Thread, list[list[int]]] = {}  # waiting to be closed in that thread
        self._single_table = False  # threads cannot have tables of their own

    def __contains__(self, name: str) -> bool:
        return name in self._local_fds or name in self._thread_fds

    @property
    def full(self) -> bool:
        return self._single_table and len(self._local_fds) >= self._single_table_max

    def add(self, name: str, descriptor: int) -> None:
        self._local_fds.setdefault(name, []).append(descriptor)

    def here(self, name: str) -> list[int]:
        """The descriptors of a pair that are still in the main table."""
        return self._local_fds.get(name, [])

    def call(self, name: str, function: Callable[[list[int]], T]) -> T:
        """Call `function` with the descriptors of a pair, in the thread whose table holds them."""
        if name not in self._thread_fds:
            return function(self.here(name))
        thread, descriptors = self._thread_fds[name]
        result: T = thread.call(function, descriptors)
        return result

    def close(self, name: str) -> None:
        """Close a pair. If a thread holds it, defer to `close_left`, since waking one is slow on a busy machine."""
        _close(self._local_fds.pop(name, []))
        if name in self._thread_fds:
            thread, descriptors = self._thread_fds.pop(name)
            self._pending_close.setdefault(thread, []).append(descriptors)

    def close_left(self) -> None:
        for thread, pending in self._pending_close.items():
            self._sizes[thread] -= len(pending)
            if self._sizes[thread]:
                thread.call(_close, [fd for descriptors in pending for fd in descriptors])
            else:
                del self._sizes[thread]
                thread.end()
        self._pending_close.clear()

    def hand_over(self, needed: Container[str]) -> None:
        """Move a full batch from the main table to a new thread, leaving the pairs in `needed`."""
        if self._single_table or len(self._local_fds) < self._batch:
            return
        moved = {name: descriptors for name, descriptors in self._local_fds.items() if name not in needed}
        if len(moved) < self._batch:
            return
        try:
            thread = Thread()
        except RuntimeError:  # thread limit reached; the next call retries
            return
        try:
            thread.keep_only({0, 1, 2, *(fd for descriptors in moved.values() for fd in descriptors)})
        except OSError as error:
            log(f"cannot hold the output of more than {self._single_table_max} runs: {error.strerror}")
            self._single_table = True
            thread.end()
            return
        self._sizes[thread] = len(moved)
        for name, descriptors in moved.items():
            self._thread_fds[name] = thread, descriptors
            _close(self._local_fds.pop(name))


def _close(descriptors: list[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)
