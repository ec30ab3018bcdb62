"""The cache of trends and reports: the runs of each day, in a hidden directory of the archive.

An entry has the fingerprint of its day's files, and applies only while these are unchanged. Nothing invalidates it:
after a merge, a load or a correction, it is a miss, and so is a damaged file. I/O errors never fail a reader.

    .headworks-index.STAGE+summaries/BLOCK/DIGEST    one subject, for the `BLOCK_DAYS` from the day `BLOCK`
    .headworks-index.STAGE+summaries/current         the digest of the files that `upkeep.py` has dealt with

The summaries of a bucket are in the query cache of the home. Read next: `summarised_days.py`.
"""

import hashlib
import os
import shutil
import zlib
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks import __version__
from headworks.foundation import files
from headworks.foundation.disk_space import disk_space
from headworks.history.files.file_names import day_of
from headworks.history.files.storage import StoredFile
from headworks.native.accounts import effective_uid, owner_uid

FINE_MS, COARSE_MS = 1_800_000, 21_600_000  # the widths, which divide all wider intervals of a chart
BLOCK_DAYS = 32
BYTES_MIN, ARCHIVE_SHARE = 16 << 20, 0.25  # a block may have the larger of these sizes
ALLOCATION_BYTES = 4096
DAYS_MIN = 8  # an archive with fewer merged days is not summarised in advance


type Subject = tuple[Hashable, ...]  # everything besides a day's rows that determines its summary; must be encodable


class Entry(msgspec.Struct, array_like=True, gc=False):
    """One day. Its reader knows the type of the value."""

    fingerprint: bytes
    value: msgspec.Raw = msgspec.Raw(msgspec.msgpack.encode(None))


class _Stored(msgspec.Struct, array_like=True):
    """Another release may judge readings differently."""

    version: str
    days: dict[int, Entry]


_decode = msgspec.msgpack.Decoder(_Stored).decode


def block_of(day: int) -> int:
    """The first day of its block."""
    return day - day % BLOCK_DAYS


class SummaryFiles:
    """`archive_bytes` has the size of the archive's files in each block."""

    def __init__(self, directory: Path, archive_bytes: Mapping[int, int]) -> None:
        self._directory, self._archive_bytes = directory, archive_bytes
        self._used_bytes = dict[int, int]()  # by block

    def read(self, subject: Subject, block: int) -> dict[int, Entry]:
        """The entries by day."""
        return _entries_in(self._path(subject, block))

    def write(self, subject: Subject, block: int, days: dict[int, Entry]) -> None:
        """Replace the entries, unless the disk is filling. A full block first loses its older half."""
        self._write(self._path(subject, block), block, days)

    def _write(self, location: str, block: int, days: dict[int, Entry]) -> None:
        data, path = zlib.compress(msgspec.msgpack.encode(_Stored(__version__, days)), 1), Path(location)
        with suppress(OSError):
            if not self._may_write(len(data)):
                return
            for directory in (self._directory.parent, self._directory, path.parent):
                directory.mkdir(0o700, exist_ok=True)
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
            days = _entries_in(path)
            current = {day: entry for day, entry in days.items() if entry.fingerprint == fingerprint_of(day)}
            if not current or len(current) < len(days):
                files.remove(path)
                self._used_bytes[block] -= size_bytes
                if current:
                    self._write(path, block, current)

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
        parent = next(path for path in self._directory.parents if path.exists())
        is_ours = owner_uid(parent.stat()) == effective_uid()  # or the platform could not delete them
        return is_ours and disk_space(parent).has_room_for_cache(size_bytes)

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
        return f"{self._directory}/{block}/{hashlib.sha256(msgspec.msgpack.encode(subject)).hexdigest()[:32]}"


def _entries_in(path: str) -> dict[int, Entry]:
    """The compression has a checksum."""
    try:
        with open(path, "rb", buffering=0) as file:
            stored = _decode(zlib.decompress(file.readall()))
    except OSError, ValueError, zlib.error, msgspec.DecodeError:
        return {}
    return stored.days if stored.version == __version__ else {}


def _digest(listed: Sequence[StoredFile], now_ms: int) -> str:
    """Changes when a finished day is merged or corrected, or when files expire."""
    today = day_of(now_ms)
    finished = [file for file in listed if "" < file.name.day < today]
    oldest = [] if finished else listed[:1]
    identities = [(file.name.text, file.size_bytes, file.modified_ns) for file in (*finished, *oldest)]
    return hashlib.sha256(msgspec.msgpack.encode([__version__, identities])).hexdigest()


def _allocated(size_bytes: int) -> int:
    return -(-size_bytes // ALLOCATION_BYTES) * ALLOCATION_BYTES
