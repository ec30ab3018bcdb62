"""Coordinates a load or correction with the running stage, through files in the archive.

A command creates `.PREFIX.flush` to have the stage write its buffer. While it changes the columns, it locks
`.PREFIX.pause`, and the stage writes no file. The stage then continues with the columns in the journal.
"""

import os
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path

from headworks.errors import Corrupt, Unavailable
from headworks.foundation.file_locks import locked
from headworks.history.files.journal import read_journal
from headworks.history.files.rewrite import Rewrite
from headworks.history.files.storage import DirectoryStorage

POLL_S = 0.05


class Handshake:
    """Both ends. Methods raise OSError."""

    def __init__(self, storage: DirectoryStorage) -> None:
        self._storage = storage
        self._flush = storage.directory / f".{storage.prefix}.flush"

    def _pause_file(self) -> Path:
        path = self._storage.directory / f".{self._storage.prefix}.pause"
        if not path.exists():
            path.touch()
        return path

    # --- the command

    def request_flush(self) -> None:
        """The stage responds within about a second."""
        self._flush.touch()

    def await_flush(self, timeout_s: float) -> None:
        """Return once the stage has written its buffered records, or has not responded in time."""
        deadline = time.monotonic() + timeout_s
        for _ in range(2):  # the stage takes the second request after it has served the first
            self.request_flush()
            while self._flush.exists() and time.monotonic() < deadline:
                time.sleep(POLL_S)

    def pausing(self) -> AbstractContextManager[object]:
        """Wait for the file that the stage is writing, and postpone further ones."""
        return locked(self._pause_file())

    # --- the stage

    def take_flush_request(self) -> bool:
        """Whether a command waits for the buffered records."""
        with suppress(OSError):
            self._flush.unlink()
            return True
        return False

    @property
    def is_paused(self) -> bool:
        """Whether `writing` would fail."""
        with suppress(Unavailable), self.writing():
            return False
        return True

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Keep the columns from changing. Raises Unavailable during a pause."""
        with ExitStack() as stack:
            try:
                stack.enter_context(locked(self._pause_file(), shared=True, pause=None))
            except BlockingIOError as error:
                message = f"cannot write to {self._storage.directory}: a load or correction is changing its columns"
                raise Unavailable(message) from error
            yield

    def columns_after(self, name: str, number: int, columns: bytes) -> bytes:
        """The serialized columns to continue with, after the file with this prefix, number and columns."""
        with suppress(Corrupt):  # queries report it, and archiving must go on
            journal = read_journal(self._storage)
            if journal.columns and number <= journal.columns_until.get(name, 0):
                return journal.columns
        return columns

    def complete_commit(self) -> None:
        """Finish the commit of a command that was killed, unless the files are in use."""
        home = os.environ.get("HEADWORKS_HOME", "")
        rewrite = Rewrite(self._storage.directory, self._storage.prefix, _give_up, home)
        with suppress(OSError):
            if rewrite.is_incomplete:
                with rewrite.exclusive():
                    rewrite.complete()


def _give_up(_: float) -> None:
    raise BlockingIOError
