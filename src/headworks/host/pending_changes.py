"""Changes that are not in the history yet: one JSON file each (`model.changes.ChangeRecord`).

A file is written before its change begins, with the outcome `interrupted`, and stays locked while the change is made.
So a killed process still leaves a record, and commands can record changes while the platform is down.
`system/changes/recorder.py` moves the unlocked files to the history.
"""

import json
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from headworks.foundation import files
from headworks.home import Layout
from headworks.native.accounts import effective_uid
from headworks.native.files import open_descriptor, sync_all
from headworks.native.locks import lock_file

FILES_MAX = 10_000


class PendingChange:
    """The file of one change. Its ID sorts by time."""

    def __init__(self, home: Path) -> None:
        self.id = f"{time.time_ns():016x}{os.urandom(2).hex()}"
        self._path = home.absolute() / Layout.PENDING_CHANGES / f"{self.id}.json"
        self._lock: int | None = None

    def begin(self, record: Mapping[str, Any]) -> None:
        """Write and lock the file. A full disk must not prevent the change, which may be the one that frees space."""
        with suppress(OSError):
            self._create(record)

    def begin_durably(self, record: Mapping[str, Any]) -> None:
        """Like `begin`, for a change that must not be made without its record. Raises OSError."""
        sync_all(self._create(record))
        for directory in self._path.parents[:2]:  # the first one may be new
            files.sync(directory)

    def _create(self, record: Mapping[str, Any]) -> int:
        with self._in_directory():
            self._lock = open_descriptor(self._path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            lock_file(self._lock)
            with open(self._lock, "wb", closefd=False) as file:
                file.write(json.dumps(record).encode())
        return self._lock

    def finish(self, record: Mapping[str, Any]) -> None:
        """Store the final record durably. Raises OSError."""
        try:
            with self._in_directory():
                files.replace(self._path, json.dumps(record).encode(), durable=True)
        finally:
            self.unlock()

    def discard(self) -> None:
        """Remove the file, because the change is in the history."""
        with suppress(OSError):
            self._path.unlink()
        self.unlock()

    def unlock(self) -> None:
        """Leave the file to be collected."""
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    @contextmanager
    def _in_directory(self) -> Iterator[None]:
        """Create the directory. Root acts as its owner, who must read the files and could have planted links."""
        directory = self._path.parent
        owner = directory.parent.stat().st_uid
        must_switch = effective_uid() == 0 and owner != 0
        if must_switch:
            os.seteuid(owner)
        try:
            directory.mkdir(mode=0o700, exist_ok=True)
            if len(os.listdir(directory)) > FILES_MAX:
                raise OSError(f"more than {FILES_MAX} changes are waiting for the platform to start")
            yield
        finally:
            if must_switch:
                os.seteuid(0)


def ended_changes(home: Path) -> list[tuple[Path, bytes]]:
    """The files whose process has finished or died, oldest first."""
    ended = []
    for path in sorted((home / Layout.PENDING_CHANGES).glob("*.json")):
        with suppress(OSError), path.open("rb") as file:
            lock_file(file, shared=True, wait=False)
            status = os.fstat(file.fileno())
            is_being_created = not status.st_size and abs(time.time() - status.st_mtime) < 60
            if status.st_nlink and not is_being_created:  # without a link, the final record has just replaced it
                ended.append((path, file.read()))
    return ended
