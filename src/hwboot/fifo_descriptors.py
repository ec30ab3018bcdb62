"""The descriptors with which boot keeps the FIFOs of all runs alive, as many as there are.

A process may have so many open files, but Linux counts them for each table of descriptors, and a thread may have a
table of its own. So boot has only the latest FIFOs in its main table. Whenever these are `BATCH` runs, a new thread
takes them over: it gets a copy of the table and closes everything else in it, and boot closes them in its own. The
thread sleeps until some of its runs have ended, and ends with the last of them.

Where that is forbidden (Linux before 5.9 in a container), the main table holds what it can.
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
BATCH_SHARE = 8  # a batch takes at most this part of the main table
ALONE_SHARE = 4  # of it for each run, when all stay there: two FIFOs, and as much for sockets and what `adopt` opens


class FifoDescriptors:
    """By name of a pair of FIFOs. `descriptors_max` is the limit of a table."""

    def __init__(self, descriptors_max: int) -> None:
        self._batch = max(1, min(BATCH, descriptors_max // BATCH_SHARE // 2))
        self._alone_max = descriptors_max // ALONE_SHARE
        self._here: dict[str, list[int]] = {}
        self._there: dict[str, tuple[Thread, list[int]]] = {}
        self._sizes: dict[Thread, int] = {}  # how many pairs each thread holds
        self._left: dict[Thread, list[list[int]]] = {}  # to be closed there
        self._alone = False  # threads cannot have tables of their own

    def __contains__(self, name: str) -> bool:
        return name in self._here or name in self._there

    @property
    def full(self) -> bool:
        return self._alone and len(self._here) >= self._alone_max

    def add(self, name: str, descriptor: int) -> None:
        self._here.setdefault(name, []).append(descriptor)

    def here(self, name: str) -> list[int]:
        """Those of a pair that `hand_over` has not taken yet."""
        return self._here.get(name, [])

    def call(self, name: str, do: Callable[[list[int]], T]) -> T:
        """Call `do` with the descriptors of a pair, where they mean something."""
        if name not in self._there:
            return do(self.here(name))
        thread, descriptors = self._there[name]
        found: T = thread.call(do, descriptors)
        return found

    def close(self, name: str) -> None:
        """At once, or with the next `close_left` when a thread holds it: calling one takes time on a busy machine."""
        _close(self._here.pop(name, []))
        if name in self._there:
            thread, descriptors = self._there.pop(name)
            self._left.setdefault(thread, []).append(descriptors)

    def close_left(self) -> None:
        for thread, left in self._left.items():
            self._sizes[thread] -= len(left)
            if self._sizes[thread]:
                thread.call(_close, [each for descriptors in left for each in descriptors])
            else:
                del self._sizes[thread]
                thread.end()
        self._left.clear()

    def hand_over(self, needed: Container[str]) -> None:
        """Make room in the main table, except for those that are needed there."""
        if self._alone or len(self._here) < self._batch:
            return
        moved = {name: descriptors for name, descriptors in self._here.items() if name not in needed}
        if len(moved) < self._batch:
            return
        try:
            thread = Thread()
        except RuntimeError:  # too many processes and threads: the next call tries it again
            return
        try:
            thread.keep_only({0, 1, 2, *(each for descriptors in moved.values() for each in descriptors)})
        except OSError as problem:
            log(f"cannot hold the output of more than {self._alone_max} runs: {problem.strerror}")
            self._alone = True
            thread.end()
            return
        self._sizes[thread] = len(moved)
        for name, descriptors in moved.items():
            self._there[name] = thread, descriptors
            _close(self._here.pop(name))


def _close(descriptors: list[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)
