"""Captures the files of a running platform at one instant.

The store, journals, topics and servers refer to each other: consumer positions to records, rows to objects, events to
requests. So their processes are paused with SIGSTOP while the files are opened, and each file is later read up to the
size that it had. This works because the files are only appended to or replaced, and because SQLite preserves the view
of an open transaction. The result is what a crash at that instant would have left.

A guard process resumes the paused processes if this one is killed.
"""

import asyncio
import math
import os
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from headworks.client.boot import pid_of
from headworks.errors import Unavailable
from headworks.foundation.file_locks import locked_directory
from headworks.home import Layout
from headworks.native import pausing, signals
from headworks.native.files import O_NONBLOCK, open_descriptor, read_at
from headworks.native.limits import open_files_limits, set_open_files_limit
from headworks.operations.backup.selection import entries
from headworks.store.sqlite.backup import SqliteSnapshot
from headworks.store.sqlite.folder_lock import lock_directory
from headworks.streams.log.recovery.redo_replay import recover

PAUSE_S_MAX = 5.0
SMALL_BYTES = 4096  # files up to this size are read at once: some of them are written in place
POLL_INTERVAL_S = 0.0005
LOCK_TIMEOUT_S = 10.0


@dataclass(slots=True)
class SavedFile:
    """A file as it was at the instant: its bytes, or a descriptor to read `size` bytes from."""

    name: str
    stat: os.stat_result
    size: int
    data: bytes | None = None
    descriptor: int = -1
    is_overwritten: bool = False  # the rest of the file, beyond `size`, is modified in place

    def close(self) -> None:
        """Close the descriptor, if there is one."""
        if self.descriptor >= 0:
            os.close(self.descriptor)
            self.descriptor = -1


@dataclass(slots=True)
class Instant:
    """The captured directories and files, and a read transaction on the store."""

    at: float = 0.0
    paused_s: float = 0.0
    folders: list[tuple[str, os.stat_result]] = field(default_factory=list)
    files: list[SavedFile] = field(default_factory=list)
    store: SqliteSnapshot | None = None
    unreadable: dict[str, str] = field(default_factory=dict)  # by name: the error

    def add(self, name: str, path: str) -> None:
        """Open a file."""
        try:
            self.files.append(open_file(name, path))
        except PermissionError as error:
            self.unreadable[name] = error.strerror or str(error)

    def close(self) -> None:
        """Close the files and the store snapshot."""
        for file in self.files:
            file.close()
        if self.store is not None:
            self.store.close()
            self.store = None


class Participants(Protocol):
    """Other writers that take part in the instant; see `servers.py` and `stage_targets.py`."""

    def pids(self) -> list[int]:
        """The processes to pause."""

    def capture(self, instant: Instant, deadline: float) -> None:
        """Add their files during the pause. `deadline` is on the monotonic clock."""


@contextmanager
def instant_of(home: Path, *others: Participants) -> Iterator[Instant]:
    """Capture the home at one instant. The files stay open until the block exits."""
    soft, hard = open_files_limits()
    set_open_files_limit(hard)
    recover(home)  # a backup has no redo log
    instant = Instant()
    try:
        with _pause_lock(home), _store_locked(home):
            if (home / Layout.STORE_FILE).exists():
                instant.store = SqliteSnapshot(home / Layout.STORE_FILE)
            writers = _writers(home)
            pids = [*writers.values(), *(pid for other in others for pid in other.pids())]
            started_at = time.monotonic()
            with stopped(home, pids):
                if _writers(home) != writers:
                    raise _restarting_error(home)
                instant.at, deadline = time.time(), time.monotonic() + PAUSE_S_MAX if pids else math.inf
                for other in others:
                    other.capture(instant, deadline)
                _scan_home(home, instant, deadline)
                instant.paused_s = time.monotonic() - started_at if pids else 0.0
        yield instant
    finally:
        instant.close()
        set_open_files_limit(soft)


def _pause_lock(home: Path) -> AbstractContextManager[None]:
    """Otherwise one backup could resume the processes while another is still opening their files."""
    return locked_directory(home)


def _writers(home: Path) -> dict[str, int]:
    """The processes that write to the store, the journals of the platform and its topics."""
    return {name: pid for name in ("system", "broker") if (pid := pid_of(home, name)) is not None}


@contextmanager
def _store_locked(home: Path) -> Iterator[None]:
    """Keep a system process from starting to write, if none is running."""
    if "system" in _writers(home) or not (home / Layout.STORE_FOLDER).is_dir():
        yield
        return
    lock = asyncio.run(lock_directory(home / Layout.STORE_FOLDER, LOCK_TIMEOUT_S))
    try:
        yield
    finally:
        os.close(lock)


def _scan_home(home: Path, instant: Instant, deadline: float) -> None:
    if instant.store is not None:
        instant.store.take()
    for name, entry in entries(home, loose=False):
        check_deadline(home, deadline)
        if entry.is_dir():
            instant.folders.append((name, entry.stat()))
        elif entry.is_file():
            instant.add(name, entry.path)


def check_deadline(home: Path, deadline: float) -> None:
    """Raise Unavailable if the pause has lasted too long."""
    if time.monotonic() > deadline:
        raise Unavailable(
            f"cannot back up {home}: its files could not be opened within {PAUSE_S_MAX:g} s",
            hint="the platform is not affected; try again when the disk is less busy, or after `hw down`",
        )


def open_file(
    name: str, path: str, at_once_max: int = SMALL_BYTES, opener: Callable[[str, int], int] = open_descriptor
) -> SavedFile:
    """Capture a file's current state. Files of up to `at_once_max` bytes are read immediately."""
    descriptor = opener(path, os.O_RDONLY | O_NONBLOCK)
    try:
        stat = os.fstat(descriptor)
        if stat.st_size > at_once_max:
            file = SavedFile(name, stat, stat.st_size, descriptor=descriptor)
            descriptor = -1
            return file
        data = read_at(descriptor, at_once_max, 0)
        return SavedFile(name, stat, len(data), data)
    finally:
        if descriptor >= 0:
            os.close(descriptor)


@contextmanager
def stopped(home: Path, pids: list[int]) -> Iterator[None]:
    """Pause these processes for the duration of the block."""
    if not pids:
        yield
        return
    guard = pausing.start_guard(pids)
    try:
        for pid in pids:
            with suppress(ProcessLookupError):
                signals.send(pid, signals.STOP)
        until = time.monotonic() + PAUSE_S_MAX
        while not all(pausing.has_stopped(pid) for pid in pids):
            if time.monotonic() > until:
                raise _restarting_error(home)
            time.sleep(POLL_INTERVAL_S)
        yield
    finally:
        for pid in pids:
            with suppress(ProcessLookupError):
                signals.send(pid, signals.CONT)
        guard.communicate()


def _restarting_error(home: Path) -> Unavailable:
    return Unavailable(
        f"cannot back up {home}: a process of the platform is being replaced or is blocked on disk I/O",
        hint="nothing was written; try again",
    )
