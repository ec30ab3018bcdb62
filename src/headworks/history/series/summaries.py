"""The runs of each signal and day, in a hidden directory of the archive, so that a long trend reads no rows.

An entry has the fingerprint of its day's files, and applies only while these are unchanged. Nothing invalidates it:
after a merge, a load or a correction, it is a miss, and so is a damaged file. I/O errors never fail a reader.

    .headworks-index.STAGE+summaries/BLOCK/DIGEST    one signal and width, for the `BLOCK_DAYS` from the day `BLOCK`
    .headworks-index.STAGE+summaries/current         the digest of the files that `upkeep.py` has dealt with
"""

import hashlib
import os
import shutil
import zlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks import __version__
from headworks.foundation import files
from headworks.foundation.disk_space import disk_space
from headworks.history.files.auxiliary_files import ARCHIVE_INDEX
from headworks.history.files.file_names import day_of
from headworks.history.files.storage import StoredFile
from headworks.history.series.points import Signal
from headworks.history.series.runs import Runs
from headworks.native.accounts import effective_uid, owner_uid

FINE_MS, COARSE_MS = 1_800_000, 21_600_000  # the widths, which divide all wider intervals of a chart
BLOCK_DAYS = 32
RUNS_MAX = 1000  # of a signal on one day
BYTES_MIN, ARCHIVE_SHARE = 16 << 20, 0.25  # a block may have the larger of these sizes
ALLOCATION_BYTES = 4096
DAYS_MIN = 8  # an archive with fewer merged days is not summarised in advance


class Subject(NamedTuple):
    """The scope of a summary file. A width of 0 marks a list of the signals whose key has this prefix."""

    signal: Signal
    width_ms: int
    per_node: bool


class Entry(msgspec.Struct, array_like=True, gc=False):
    """One day. `marks_nulls` is None if the runs do not depend on it."""

    fingerprint: bytes
    runs: Runs = msgspec.field(default_factory=Runs)
    marks_nulls: bool | None = None
    signals: list[Signal] = []


class _Stored(msgspec.Struct, array_like=True):
    """Another release may judge readings differently."""

    version: str
    subject: Subject
    days: dict[int, Entry]


_decode = msgspec.msgpack.Decoder(_Stored).decode


def block_of(day: int) -> int:
    """The first day of its block."""
    return day - day % BLOCK_DAYS


class SummaryFiles:
    """`archive_bytes` has the size of the archive's files in each block."""

    def __init__(self, archive: Path, prefix: str, archive_bytes: Mapping[int, int]) -> None:
        self._archive, self._archive_bytes = archive, archive_bytes
        self._directory = archive / f"{ARCHIVE_INDEX}{prefix}+summaries"
        self._used_bytes = dict[int, int]()  # by block

    def read(self, subject: Subject, block: int) -> dict[int, Entry]:
        """The entries by day."""
        stored = _stored_in(self._path(subject, block))
        return stored.days if stored and stored.subject == subject else {}

    def write(self, subject: Subject, block: int, days: dict[int, Entry]) -> None:
        """Replace the entries, unless the disk is filling. A full block first loses its older half."""
        data = zlib.compress(msgspec.msgpack.encode(_Stored(__version__, subject, days)), 1)
        with suppress(OSError):
            if not self._may_write(len(data)):
                return
            path = Path(self._path(subject, block))
            self._directory.mkdir(0o700, exist_ok=True)
            path.parent.mkdir(0o700, exist_ok=True)
            if self.fullness(block) >= 1:
                self._evict(block)
            replaced_bytes = _allocated(path.stat().st_size) if path.exists() else 0
            files.replace(path, data, durable=False, shared=True)
            self._used_bytes[block] += _allocated(len(data)) - replaced_bytes

    def fullness(self, block: int) -> float:
        """The size of a block, relative to its limit."""
        if block not in self._used_bytes:
            self._used_bytes[block] = sum(size_bytes for _, size_bytes, _ in self._files(block))
        return self._used_bytes[block] / self._bytes_max(block)

    def prune(self) -> None:
        """Delete the blocks of which the archive has no file."""
        kept = set(map(str, self._archive_bytes))
        with suppress(OSError):
            for name in set(os.listdir(self._directory)) - kept:
                shutil.rmtree(self._directory / name, ignore_errors=True)

    def drop_outdated(self, block: int, fingerprint_of: Callable[[int], bytes]) -> None:
        """Remove the entries whose files have changed, so that nothing of expired or corrected rows remains."""
        found = self._files(block)
        self._used_bytes[block] = sum(size_bytes for _, size_bytes, _ in found)
        for _, size_bytes, path in found:
            stored = _stored_in(path)
            days = stored.days if stored else {}
            current = {day: entry for day, entry in days.items() if entry.fingerprint == fingerprint_of(day)}
            if not current or len(current) < len(days):
                files.remove(path)
                self._used_bytes[block] -= size_bytes
                if stored and current:
                    self.write(stored.subject, block, current)

    def is_due(self, listed: Sequence[StoredFile], now_ms: int) -> bool:
        """Whether `upkeep.py` has work. Without room, all summaries are deleted instead."""
        if not self._may_write(0):
            shutil.rmtree(self._directory, ignore_errors=True)
            return False
        if not self._directory.exists() and len({file.name.day for file in listed} - {""}) < DAYS_MIN:
            return False
        return files.lines_of(self._directory / "current") != [_digest(listed, now_ms)]

    def mark_current(self, listed: Sequence[StoredFile], now_ms: int) -> None:
        """Record that `upkeep.py` has finished. Raises OSError."""
        self._directory.mkdir(0o700, exist_ok=True)
        files.replace(self._directory / "current", _digest(listed, now_ms).encode(), durable=False)

    def _may_write(self, size_bytes: int) -> bool:
        is_ours = owner_uid(self._archive.stat()) == effective_uid()  # or the platform could not delete them
        return is_ours and disk_space(self._archive).has_room_for_cache(size_bytes)

    def _bytes_max(self, block: int) -> float:
        return max(BYTES_MIN, ARCHIVE_SHARE * self._archive_bytes.get(block, 0))

    def _evict(self, block: int) -> None:
        for _, size_bytes, path in sorted(self._files(block)):
            if self._used_bytes[block] > self._bytes_max(block) / 2:
                files.remove(path)
                self._used_bytes[block] -= size_bytes

    def _files(self, block: int) -> list[tuple[int, int, str]]:
        """The modification time, size and path of each."""
        found = list[tuple[int, int, str]]()
        with suppress(OSError), os.scandir(self._directory / str(block)) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):
                    found.append((entry.stat().st_mtime_ns, _allocated(entry.stat().st_size), entry.path))
        return found

    def _path(self, subject: Subject, block: int) -> str:
        return f"{self._directory}/{block}/{hashlib.sha256(msgspec.msgpack.encode(subject)).hexdigest()[:24]}"


def _stored_in(path: str) -> _Stored | None:
    """The compression has a checksum."""
    try:
        with open(path, "rb", buffering=0) as file:
            stored = _decode(zlib.decompress(file.readall()))
    except OSError, ValueError, zlib.error, msgspec.DecodeError:
        return None
    return stored if stored.version == __version__ else None


def _digest(listed: Sequence[StoredFile], now_ms: int) -> str:
    """Changes when a finished day is merged or corrected, or when files expire."""
    today = day_of(now_ms)
    finished = [file for file in listed if "" < file.name.day < today]
    oldest = [] if finished else listed[:1]
    identities = [(file.name.text, file.size_bytes, file.modified_ns) for file in (*finished, *oldest)]
    return hashlib.sha256(msgspec.msgpack.encode([__version__, identities])).hexdigest()


def _allocated(size_bytes: int) -> int:
    return -(-size_bytes // ALLOCATION_BYTES) * ALLOCATION_BYTES
