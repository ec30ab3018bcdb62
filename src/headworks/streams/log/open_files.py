"""Budgets for open files and connections, and the handling of descriptor exhaustion.

The kernel limits the descriptors of each process (`ulimit -n`). Two fifths, at most FILES_MAX, are for partition files,
and nearly all others for connections. An active partition has four files open, and more while old records are read.
Over budget, the least recently used partitions close their files and reopen them on demand, so the limit does not
restrict the number of partitions.

Exhaustion is transient. Functions that open files here raise `Unavailable` with the code "exhausted", and the caller
retries later. A failed sync is never transient, whatever its errno, because it leaves the disk in an unknown state.
"""

import errno
import os
import threading
from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple, Protocol

from headworks.errors import Unavailable
from headworks.native.files import open_descriptor
from headworks.native.limits import open_files_limits

EXHAUSTED = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.ENOBUFS})
CODE = "exhausted"
RESERVED = 64  # for files that are open only briefly
SPARE = 3
FILES_MIN, FILES_MAX = 16, 8_000
CONNECTIONS_MAX = 10_000


class Shares(NamedTuple):
    """The number of descriptors for each purpose."""

    files: int
    connections: int


def shares(limit: int) -> Shares:
    """Divide a descriptor limit between files and connections. -1 means unlimited."""
    free = (limit if limit >= 0 else 2**31) - RESERVED
    files = min(FILES_MAX, max(FILES_MIN, free * 2 // 5))
    return Shares(files, min(CONNECTIONS_MAX, max(1, free - files)))


def own_shares() -> Shares:
    """The shares of this process."""
    return shares(open_files_limits()[0])


def is_exhausted(error: BaseException | None) -> bool:
    """Whether this error means that the machine has run out of descriptors or memory for now."""
    if isinstance(error, Unavailable):
        return error.code == CODE
    return isinstance(error, MemoryError) or (isinstance(error, OSError) and error.errno in EXHAUSTED)


def exhausted(action: str, error: OSError) -> Unavailable:
    """Build the error for an operation that failed because of exhaustion."""
    reason = error.strerror or "system resources are exhausted"
    if error.errno == errno.EMFILE:
        reason = f"this process has reached its limit of {open_files_limits()[0]} open files"
    return Unavailable(f"cannot {action}: {reason}", hint="try again later, or raise the limit", code=CODE)


@contextmanager
def exhaustion_reported(action: str) -> Iterator[None]:
    """Convert errors from exhaustion inside `with` as `exhausted` does."""
    try:
        yield
    except OSError as error:
        if is_exhausted(error):
            raise exhausted(action, error) from error
        raise


def open_file(path: Path, flags: int = os.O_RDONLY) -> int:
    """Open a descriptor. A new file is readable only by its owner and group."""
    with exhaustion_reported(f"open {path}"):
        return open_descriptor(path, flags, 0o640)


class SpareDescriptors:
    """A few reserved descriptors, released inside `with` so that exhaustion can be reported."""

    def __init__(self) -> None:
        self._fds: list[int] = []
        self._lock = threading.Lock()
        self._take()

    def _take(self) -> None:
        with suppress(OSError):
            while len(self._fds) < SPARE:
                self._fds.append(open_descriptor(os.devnull, os.O_RDONLY))

    def __enter__(self) -> None:
        self._lock.acquire()
        while self._fds:
            os.close(self._fds.pop())

    def __exit__(self, *_: object) -> None:
        self._take()
        self._lock.release()


@cache
def spare_descriptors() -> SpareDescriptors:
    """The reserve of this process. It is never released, so all brokers of a process share it."""
    return SpareDescriptors()


class FileHolder(Protocol):
    """An object that can close its files and reopen them on demand."""

    in_use: bool  # set whenever it is used

    @property
    def descriptors(self) -> int:
        """The number of its open files."""

    def release(self) -> bool:
        """Close the files. Return False if that is currently impossible."""


class OpenFiles:
    """Keeps the open files of all holders at about `files_max` or below. Used by one thread."""

    def __init__(self, files_max: int) -> None:
        self.files_max = files_max
        self._known: OrderedDict[FileHolder, int] = OrderedDict()
        self._total = 0

    def opened(self, holder: FileHolder) -> None:
        """Report that this holder has opened files."""
        now = holder.descriptors
        self._total += now - self._known.get(holder, 0)
        self._known[holder] = now
        holder.in_use = True
        if self._total > self.files_max:
            self._make_room(holder)

    def forget(self, holder: FileHolder) -> None:
        """Report that this holder is permanently closed."""
        self._total -= self._known.pop(holder, 0)

    def _make_room(self, newest: FileHolder) -> None:
        """Close an eighth at once, so that this is rare. Recently used holders get a second chance."""
        self._known = OrderedDict((holder, holder.descriptors) for holder in self._known)
        self._total = sum(self._known.values())
        for holder in [*self._known, *self._known]:
            if self._total <= self.files_max * 7 // 8:
                return
            if holder is newest or holder not in self._known:
                continue
            if holder.in_use:
                holder.in_use = False
                self._known.move_to_end(holder)
            elif holder.release():
                self.forget(holder)
