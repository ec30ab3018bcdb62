"""Detects new, complete files in a watched directory.

A file is complete once its inode, size and mtime have been stable for a while. Its timestamps cannot show that, because
a copy may preserve those of the original. The file must therefore be observed for the whole period, again after a
restart. That delays a file but never loses one.

A directory may hold 100,000 files, most of them already processed, so there are two kinds of scan. A *quick* scan lists
the names if a directory has changed, and stats only files with a new name or inode. A *thorough* scan stats every file,
to detect rewrites in place and changes that the directory's mtime does not reflect. Both intervals grow with the number
of names, which bounds CPU usage.

Used by `system/scheduling/new_files.py` and `system/scheduling/changed_files.py`. Read next: `glob_listing.py`.
"""

import hashlib
import os
import stat as kinds
import zlib
from array import array
from collections.abc import Callable, Iterator
from contextlib import suppress
from heapq import nsmallest
from typing import NamedTuple

from msgspec import Struct, field

from headworks.host.glob_listing import Listing, Stamp, stamp_of
from headworks.host.number_set import NumberSet
from headworks.native.file_changes import changed_at
from headworks.native.files import O_DIRECTORY, open_descriptor

NAMES_PER_S = 500  # a thorough scan of N names runs at most every N / NAMES_PER_S seconds …
LISTED_PER_S = 20_000  # … a quick one every N / LISTED_PER_S seconds
STAMPS_PER_S = 5_000  # or N directories / STAMPS_PER_S
SETTLED_S = 3.0  # for this long, a directory may change again without a new mtime, so it is listed again
WAITING_MAX = 10_000  # pending files, oldest first; the rest are picked up by a later scan

Seen = Callable[[int], bool]


class CompleteFile(NamedTuple):
    """A file that is no longer being written."""

    path: str  # relative to the watched directory
    mark: int
    at: float  # mtime


class _New(NamedTuple):
    """A file that has not been processed yet."""

    at: float
    path: str
    mark: int
    size: int
    since: float  # steady time since which it has been unchanged
    number: int  # a hash of its name and inode


class _Pass(Struct):
    """One scan of all names, and its result so far."""

    listing: Listing
    steady: float
    thorough: bool
    new: int = 0
    known: array[int] = field(default_factory=lambda: array("Q"))
    looks: array[int] = field(default_factory=lambda: array("Q"))


class FolderScanner:
    """Scans `directory` for files that match the glob `pattern`, where `**` matches any number of directories.

    With `may_move`, marks exclude the inode, so that the directory can be restored or copied elsewhere.
    """

    def __init__(
        self, directory: str, pattern: str, stable_s: float, size_min: int = 0, *, may_move: bool = False
    ) -> None:
        self._directory, self._pattern, self._may_move = directory, pattern, may_move
        self._stable_s, self._size_min = stable_s, size_min
        self._new: dict[str, _New] = {}
        self._known = NumberSet()  # a hash of name and inode of each checked file …
        self._stat_hashes = NumberSet()  # … and one of its size and time, if it needs no further check
        self._recheck_paths: set[str] = set()  # paths to recheck unconditionally
        self._names = 0
        self._stamps: dict[str, Stamp | None] = {}
        self._changed_at = self._listed_at = self._checked_at = self._thorough_at = float("-inf")
        self._has_overflow = False  # there are more new files than WAITING_MAX

    def scan(self, steady: float, seen: Seen, limit: int) -> list[CompleteFile] | None:
        """Return up to `limit` complete files whose marks are not `seen`, oldest first.

        Returns None if the directory is unreadable, which does not mean that its files are gone.
        """
        try:
            os.close(open_descriptor(self._directory, os.O_RDONLY | O_DIRECTORY))
        except OSError:
            return None
        if steady - self._thorough_at >= self._names / NAMES_PER_S:
            self._thorough_at = steady
            self._list(steady, seen, thorough=True)
        elif self._has_changed(steady):
            self._list(steady, seen, thorough=False)
        return self._complete(steady, seen, limit)

    def is_unchanged(self, path: str, is_expected: Seen) -> bool:
        """Whether a file still has the expected mark. If not, any file at that path is treated as new."""
        file = self._file_state(path)
        if file is not None and is_expected(file.mark):
            return True
        self._recheck_paths.add(path)
        return False

    def marks(self) -> set[int]:
        """The marks of all existing files. Stats every file."""
        files = (self._file_state(path) for path, _ in Listing(self._directory, self._pattern))
        return {file.mark for file in files if file is not None}

    @property
    def count(self) -> int:
        """The approximate number of files."""
        return len(self._known)

    def _has_changed(self, steady: float) -> bool:
        if steady - self._checked_at < max(self._names / LISTED_PER_S, len(self._stamps) / STAMPS_PER_S):
            return False
        self._checked_at = steady
        if self._has_overflow and len(self._new) < WAITING_MAX / 2:
            return True
        if self._listed_at - self._changed_at < SETTLED_S:
            return True
        return any(stamp_of(self._directory + directory) != stamp for directory, stamp in self._stamps.items())

    def _list(self, steady: float, seen: Seen, *, thorough: bool) -> None:
        """Scan all names, and track new files until they are complete."""
        scan = _Pass(Listing(self._directory, self._pattern), steady, thorough)
        self._new = {file.path: file for file in nsmallest(WAITING_MAX, self._new_files(scan, seen))}
        scan.known.extend(file.number for file in self._new.values())
        self._has_overflow = scan.new > WAITING_MAX
        if scan.listing.folders != self._stamps:
            self._changed_at = steady
        if thorough:
            self._stat_hashes, self._recheck_paths = NumberSet(scan.looks), set()
        self._known, self._names, self._stamps = NumberSet(scan.known), scan.listing.names, scan.listing.folders
        self._listed_at = self._checked_at = steady

    def _new_files(self, scan: _Pass, seen: Seen) -> Iterator[_New]:
        """Yield new files, and record the others in `scan`."""
        for path, inode in scan.listing:
            number, waiting = _number(path, inode), self._new.get(path)
            is_known = number in self._known and path not in self._recheck_paths
            if is_known and not scan.thorough:
                file = waiting
            else:
                file = self._check_file(scan, _New(0.0, path, 0, 0, scan.steady, number), seen, is_known=is_known)
            if file is None:
                scan.known.append(number)
            else:
                scan.new += 1
                yield file

    def _check_file(self, scan: _Pass, file: _New, seen: Seen, *, is_known: bool) -> _New | None:
        """The current state of the file; None if it needs no further check."""
        waiting, stat = self._new.get(file.path), self._stat(file.path)
        if stat is None:
            return None
        signature = _number(file.path, stat.st_ino, stat.st_mtime_ns, stat.st_size)
        # An undersized file counts as new only once; after that, only thorough scans check it.
        if is_known and waiting is None and (signature in self._stat_hashes or stat.st_size < self._size_min):
            scan.looks.append(signature)
            return None
        mark = mark_of(file.path, stat, may_move=self._may_move)
        if seen(mark):
            scan.looks.append(signature)
            return None
        if waiting is not None and waiting.mark == mark:
            return waiting
        return _New(stat.st_mtime, file.path, mark, stat.st_size, scan.steady, file.number)

    def _complete(self, steady: float, seen: Seen, limit: int) -> list[CompleteFile]:
        """The oldest files that have been unchanged for long enough, and still are."""
        for file in [file for file in self._new.values() if 0 < steady - file.since < self._stable_s]:
            self._recheck(file, steady)
        complete: list[CompleteFile] = []
        ready = (file for file in self._new.values() if steady - file.since >= self._stable_s)
        for file in sorted(ready) if limit else ():
            if seen(file.mark):
                del self._new[file.path]
            elif self._recheck(file, steady):
                if file.size < self._size_min:
                    del self._new[file.path]
                    continue
                complete.append(CompleteFile(file.path, file.mark, file.at))
                if len(complete) == limit:
                    break
        return complete

    def _recheck(self, file: _New, steady: float) -> bool:
        """Whether a file is unchanged. A changed file restarts its wait, and a missing one is dropped."""
        current = self._file_state(file.path, steady, file.number)
        if current is None:
            del self._new[file.path]
        elif current.mark != file.mark:
            self._new[file.path] = current
        return current is not None and current.mark == file.mark

    def _file_state(self, path: str, steady: float = 0.0, number: int = 0) -> _New | None:
        """The current state of a regular file, or None if there is none."""
        stat = self._stat(path)
        if stat is None:
            return None
        return _New(stat.st_mtime, path, mark_of(path, stat, may_move=self._may_move), stat.st_size, steady, number)

    def _stat(self, path: str) -> os.stat_result | None:
        try:
            stat = os.stat(self._directory + path)
        except OSError:
            return None
        return stat if kinds.S_ISREG(stat.st_mode) else None


class FileSignature(NamedTuple):
    """The observed state of a file."""

    mark: int
    changed_at: float  # ctime; unlike mtime, programs cannot set it


def files_below(directory: str, pattern: str) -> dict[str, FileSignature] | None:
    """Stat all matching files, by relative path. Returns None if the directory is unreadable."""
    if stamp_of(directory) is None:
        return None
    signatures = {}
    for path, _ in Listing(directory, pattern):
        with suppress(OSError):
            stat = os.stat(directory + path)
            if kinds.S_ISREG(stat.st_mode):
                signatures[path] = FileSignature(mark_of(path, stat), changed_at(stat))
    return signatures


def _number(*values: str | int) -> int:
    """A hash that is stable within this process."""
    return hash(values) & 0xFFFF_FFFF_FFFF_FFFF


def mark_of(path: str, stat: os.stat_result, *, may_move: bool = False) -> int:
    """A fingerprint that changes when the file is written or replaced. Its 53 bits fit in any JSON number."""
    inode = 0 if may_move else stat.st_ino
    identity = f"{path}\0{inode}\0{stat.st_mtime_ns}\0{stat.st_size}".encode("utf-8", "surrogateescape")
    lower = int.from_bytes(hashlib.blake2b(identity, digest_size=5).digest(), "big")
    return (zlib.crc32(identity) & 0x1FFF) << 40 | lower
