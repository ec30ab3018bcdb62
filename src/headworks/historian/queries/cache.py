"""The query cache: files in the home, named by a digest of everything that determines their content.

An entry is therefore never stale, and nothing has to invalidate it. Entries have a checksum instead of being synced: a
damaged one is a miss. Only one query at a time writes, which keeps the size bound exact. I/O errors never fail a query.

The system process deletes old entries, and all of them when the disk is filling: `system/cleanup/query_cache.py`.
"""

import os
import zlib
from contextlib import suppress
from pathlib import Path

from headworks.foundation import files
from headworks.foundation.disk_space import disk_space
from headworks.home import Layout
from headworks.native.accounts import effective_uid, owner_uid
from headworks.native.files import is_artifact
from headworks.native.locks import lock_file, open_lock

BYTES_MAX, DISK_SHARE_MAX = 512 << 20, 0.05
KEPT_FRACTION = 0.75  # of the bound, after a query has reached it
BLOCK_BYTES, CHECKSUM_BYTES = 4096, 4


class QueryCache:
    """Call `close` after the query."""

    def __init__(self, home: Path, bytes_max: int = BYTES_MAX) -> None:
        self._directory, self._bytes_max = home / Layout.QUERY_CACHE, bytes_max
        self._lock: int | None = None
        self._used_bytes, self._is_writable, self._is_full = 0, True, False

    def get(self, key: str) -> bytes | None:
        """The value, unless it is missing or damaged."""
        try:
            data = (self._directory / key).read_bytes()
        except OSError:
            return None
        if data[:CHECKSUM_BYTES] != _checksum(key, value := data[CHECKSUM_BYTES:]):
            return None
        with suppress(OSError):
            os.utime(self._directory / key)
        return value

    def put(self, key: str, value: bytes) -> None:
        """Store a value if there is room. Evicting now could remove the entries that this query needs next."""
        if not self._is_writable:
            return
        try:
            if self._lock is None:
                self._open()
            size_bytes, space = _allocated_bytes(CHECKSUM_BYTES + len(value)), disk_space(self._directory)
            if self._used_bytes + size_bytes > self._bytes_max:
                self._is_full = True
            elif space.has_room_for_cache(size_bytes):
                files.replace(self._directory / key, _checksum(key, value) + value, durable=False)
                self._used_bytes += size_bytes
        except OSError:
            self._is_writable = False

    def _open(self) -> None:
        if owner_uid(self._directory.parent.stat()) != effective_uid():  # the platform could not delete our files
            raise PermissionError
        self._directory.mkdir(mode=0o700, exist_ok=True)
        self._lock = open_lock(self._directory)
        lock_file(self._lock, wait=False)
        self._bytes_max = min(self._bytes_max, int(disk_space(self._directory).total_bytes * DISK_SHARE_MAX))
        self._used_bytes = sum(size_bytes for _, size_bytes, _ in self._entries())

    def _entries(self) -> list[tuple[int, int, Path]]:
        """The time of last use, size and path of each file, including those that a crash left unfinished."""
        statuses = {path: path.stat() for path in self._directory.iterdir() if not is_artifact(path.name)}
        return [(status.st_mtime_ns, _allocated_bytes(status.st_size), path) for path, status in statuses.items()]

    def close(self) -> None:
        """If the cache is full, evict the least recently used entries to make room for the next query."""
        if self._lock is None:
            return
        with suppress(OSError):
            kept_bytes = 0
            for _, size_bytes, path in sorted(self._entries(), reverse=True) if self._is_full else ():
                if (kept_bytes := kept_bytes + size_bytes) > self._bytes_max * KEPT_FRACTION:
                    files.remove(path)
        os.close(self._lock)
        self._lock, self._is_full = None, False


def _checksum(key: str, value: bytes) -> bytes:
    return zlib.crc32(value, zlib.crc32(key.encode())).to_bytes(CHECKSUM_BYTES)


def _allocated_bytes(size_bytes: int) -> int:
    return -(-size_bytes // BLOCK_BYTES) * BLOCK_BYTES
