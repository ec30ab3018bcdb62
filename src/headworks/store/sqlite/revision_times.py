"""The ages of revisions, saved beside the store: history expires on time, however often the owner restarts.

A mark records the latest revision at a CLOCK_BOOTTIME instant. That clock cannot be set, but restarts at boot. After a
reboot, the newest mark is dated to boot time, so history may be kept longer than configured but never shorter. A
missing, corrupt or foreign file only restarts the count, so writes need no sync.

Used by `retention.py`. Format: docs/contributors/formats/store.md.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.foundation import files
from headworks.store.types import Token
from headworks.streams.log.segment import boot_id

FILE = "store.ages"


class Mark(NamedTuple):
    at: float
    rev: int


class _Written(msgspec.Struct, frozen=True):
    store: str
    machine: str  # kernel boot ID
    marks: tuple[Mark, ...]


class RevisionTimes:
    """The marks file in `directory`. `token` is the store's token when it was opened."""

    def __init__(self, directory: Path, token: Token, machine: bytes | None = None) -> None:
        self._file = directory / FILE
        self._token = token
        self._store = f"{token.store_id}/{token.epoch}"
        self._machine = (machine or boot_id()).hex()

    def read(self, now: float) -> tuple[Mark, ...]:
        """The marks of earlier owners, oldest first, converted to the current boot's clock."""
        try:
            written = msgspec.json.decode(self._file.read_bytes(), type=_Written)
        except OSError, msgspec.DecodeError:
            return ()
        marks = written.marks
        if not marks or written.store != self._store or marks[-1].rev > self._token.rev:
            return ()
        newest = marks[-1].at
        late_s = max(0.0, newest - now) if written.machine == self._machine else newest
        return tuple(mark._replace(at=mark.at - late_s) for mark in marks)

    def write(self, marks: Iterable[Mark]) -> None:
        """Replace the file. On a full disk the old one stays."""
        with suppress(OSError):
            files.replace(
                self._file, msgspec.json.encode(_Written(self._store, self._machine, tuple(marks))), durable=False
            )
