"""The redo log: makes small appends to any number of partitions durable with a single sync.

Syncing a segment that has grown also commits the file system's journal, which writes 16 KiB for the smallest record.
This file never grows, so its sync writes one block. Records still go to their segments first; a commit copies them from
there. When the file is full, a *checkpoint* syncs those segments and starts a new generation.

The log is optional. Without space for it, segments are synced directly. Thread-safe; its lock is taken before that of a
partition.

The format: `redo_format.py`. After a crash: `recovery/redo_replay.py`. The caller: `sync_threads.py`.
"""

import os
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.disk_space import disk_space
from headworks.home import Layout
from headworks.native.files import drop_cache, sync_data, write_at
from headworks.streams.log.open_files import open_file
from headworks.streams.log.partition_sync import LogEnd, PartitionSync
from headworks.streams.log.recovery.redo_replay import new_header, replay
from headworks.streams.log.redo_format import FRAMES_START, GENERATION_BYTES, encode_frame

SIZE_BYTES_MIN, SIZE_BYTES_MAX = 64 * 1024, 4 << 20
DISK_DIVISOR = 256  # the file takes at most 1/256 of its file system
BLOCK_BYTES = 4096


class RedoLog:
    """The redo log of a home. Opening it replays it, so the caller must hold the lock of the log."""

    def __init__(self, home: Path) -> None:
        self._home, self._path = home, home / Layout.REDO_LOG
        self.lock = threading.RLock()
        self.is_on = False
        self._fd, self._header = -1, new_header(home)
        self._generation = b""  # empty while the header on the disk is unknown
        self._size_bytes, self._position = 0, FRAMES_START
        self._logged: dict[str, PartitionSync] = {}  # the partitions in this generation, by directory name
        self.damage = replay(home)
        with suppress(FileNotFoundError):
            self._open()
        self.refresh()

    @property
    def is_nearly_full(self) -> bool:
        """Whether the next commit may have to wait for a checkpoint."""
        return self._size_bytes - self._position < SIZE_BYTES_MIN // 2

    def refresh(self) -> None:
        """Turn the log on or off, and create it if necessary. Raises like `checkpoint`."""
        try:
            space = disk_space(self._home / Layout.TOPICS)
        except OSError:  # the partitions report a missing directory
            return
        size_bytes = min(SIZE_BYTES_MAX, space.total_bytes // DISK_DIVISOR // BLOCK_BYTES * BLOCK_BYTES)
        is_wanted = size_bytes >= SIZE_BYTES_MIN and not space.is_low
        is_usable = self._size_bytes >= size_bytes and self._path.exists()
        stays_on = is_wanted and self.is_on and is_usable
        stays_off = not is_wanted and not self.is_on and not self._logged
        if stays_on or stays_off:
            return
        with self.lock:
            self.is_on = False
            self.checkpoint()
            with suppress(OSError, Unavailable):  # the next call tries again
                if is_wanted and not (is_usable and self._generation):
                    self._allocate(size_bytes)
                self.is_on = is_wanted and bool(self._generation)

    def _allocate(self, size_bytes: int) -> None:
        """Write real zeros: the first write to a block from `fallocate` would commit the journal."""
        with files.replacing(self._path, durable=True) as file:
            file.write(self._header.encode().ljust(FRAMES_START, b"\0"))
            for _ in range(FRAMES_START, size_bytes, BLOCK_BYTES):
                file.write(bytes(BLOCK_BYTES))
        self._open()

    def _open(self) -> None:
        self.close()
        self._fd = open_file(self._path, os.O_RDWR)
        self._size_bytes = os.fstat(self._fd).st_size
        drop_cache(self._fd)  # a large folio could be written back as a whole
        self._begin_generation()

    def _begin_generation(self) -> None:
        """Discard all frames. If the header cannot be written, the file is removed instead."""
        self._generation = b""
        header = self._header._replace(generation=os.urandom(GENERATION_BYTES))
        try:
            write_at(self._fd, header.encode(), 0)
            sync_data(self._fd)
            self._generation = header.generation
        except OSError:
            self.close()
            files.remove_durably(self._path)
        self._position = FRAMES_START

    def commit(self, disks: Iterable[PartitionSync]) -> dict[PartitionSync, LogEnd]:
        """Make these partitions durable, and return the end of each. Raises like `PartitionSync.sync`."""
        with self.lock:
            requested = {disk: disk.written() for disk in disks}
            ends = dict(requested)
            for disk, end in requested.items():  # read again, since they may have grown before `end` was read
                ends |= {other: other.written() for other in disk.prerequisites(end)}
            if not self._append(ends):
                self.checkpoint()
                if not self._append(ends):
                    for disk in ends:
                        disk.sync()
            return ends

    def _append(self, ends: dict[PartitionSync, LogEnd]) -> bool:
        """Write and sync one frame; False if there is no room for it."""
        if not self.is_on or not self._generation:
            return False
        extents, room_bytes = [], self._size_bytes - self._position
        for disk, end in ends.items():
            if not disk.closed:
                self._logged[disk.name] = disk
            extent = disk.read_tail(end)
            if extent is None:
                disk.sync()
            elif extent.data:
                extents.append(extent)
                if (room_bytes := room_bytes - len(extent.data)) < 0:
                    return False
        if extents:
            frame = encode_frame(self._generation, extents)
            if self._position + len(frame) > self._size_bytes or not self._write(frame):
                return False
            self._sync()
            self._position += len(frame)
        for disk in sorted(ends, key=lambda disk: bool(disk.conditional)):
            disk.logged(ends[disk])
        return True

    def _write(self, frame: bytes) -> bool:
        try:
            return write_at(self._fd, frame, self._position) == len(frame)
        except OSError:  # a copy-on-write file system needs space even to overwrite
            self.is_on = False
            return False

    def _sync(self) -> None:
        try:
            sync_data(self._fd)
        except OSError:
            self._generation = b""  # a second attempt could succeed without writing anything
            raise

    def checkpoint(self) -> None:
        """Sync the segments and empty the log. Raises like `PartitionSync.sync`."""
        with self.lock:
            for disk in self._logged.values():
                disk.start_writeback()
            for disk in self._logged.values():
                with suppress(FileNotFoundError):  # `Partition.check_files` reports it
                    disk.sync()
            if self._position > FRAMES_START:
                self._begin_generation()
            self._logged = {}

    def forget(self, name: str) -> None:
        """Call before opening a partition, so that the extents of an earlier one with that name cannot reach it."""
        if name in self._logged:
            self.checkpoint()

    def close(self) -> None:
        """Close the file, without a checkpoint."""
        if self._fd >= 0:
            fd, self._fd, self._size_bytes = self._fd, -1, 0
            os.close(fd)
