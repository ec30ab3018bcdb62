"""Syncs the files of one partition to the disk, in any thread.

A sync runs concurrently with the owner thread, which keeps writing. They share the immutable tuple `written()`, and
`_rolled`, the queue of old segments, which only a sync drains. The lock keeps files open during a sync. Files that were
closed to save descriptors (`open_files.py`) are reopened briefly.

A small tail can become durable through the redo log instead (`redo_log.py`). There are thus two ends: `durable`, up to
which records survive a power failure, and `synced`, up to which the segments alone hold them. The recovery point stores
both; see `recovery/scan.py`.

A *conditional batch* must not survive a power cut without certain records of other partitions. The kernel may write it
back at any time, so its magic byte stays invalid until those are durable. Recovery truncates it like a torn write.
"""

import os
import threading
from collections import deque
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Unavailable
from headworks.native.files import sync_data, write_at
from headworks.streams.log.open_files import open_file
from headworks.streams.log.producer_state import LogPosition
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.recovery_point import RecoveryPoint
from headworks.streams.log.redo_format import Extent
from headworks.streams.log.segment import ActiveSegment, base_offsets, boot_id, sync_directory

TAIL_BYTES_MAX = 32 * 1024  # writing more than this twice costs more than a commit of the file system's journal
MAGIC_POSITION, MAGIC = 16, b"\2"  # in a record batch


class LogEnd(NamedTuple):
    """The end of the written part of a partition."""

    end: int
    place: LogPosition
    active: ActiveSegment


class ConditionalBatch(NamedTuple):
    """A batch that is invalid until other partitions are durable up to these offsets."""

    active: ActiveSegment
    place: LogPosition
    prerequisites: Mapping[PartitionSync, int]


class PartitionSync:
    """The syncs of one `Partition`."""

    def __init__(self, directory: Path, written: Callable[[], LogEnd]) -> None:
        self.folder, self.name = directory, directory.name
        self.lock = threading.Lock()
        self.closed = False
        self.new_names = not base_offsets(directory)  # files were created since the directory was last synced
        self.point_base = -1  # the segment of the recovery point; neither it nor later ones may be rewritten
        self.written = written
        self.synced: LogEnd | None = None
        self.durable: LogEnd | None = None
        self.conditional: deque[ConditionalBatch] = deque()  # added before `written()` includes them
        self._failure: OSError | None = None
        self._rolled: deque[ActiveSegment] = deque()
        directory.mkdir(parents=True, exist_ok=True)
        self._point_fd = self._open_point()

    def _open_point(self) -> int:
        return open_file(self.folder / POINT_NAME, os.O_RDWR | os.O_CREAT)

    def rolled(self, active: ActiveSegment) -> None:
        """Queue a rolled segment for syncing. Must be called before `written()` returns its successor."""
        self._rolled.append(active)
        self.new_names = True

    def sync(self) -> LogEnd:
        """Sync everything written so far.

        After an OSError, the state of the disk is unknown. `Unavailable` means that a file could not be opened.
        """
        with self.lock:
            if self._failure:
                raise self._failure  # a second attempt could succeed without writing anything
            if self.closed or (self.written() is self.synced and not self._rolled):
                return self.written()
            try:
                return self._sync()
            except OSError as error:
                self._failure = None if isinstance(error, FileNotFoundError) else error
                raise

    def _sync(self) -> LogEnd:
        rolled = False
        while True:
            written = self.written()
            self._validate_conditional(written)
            if not self._rolled:
                break
            self._rolled[0].sync()
            self._rolled.popleft().close()
            rolled = True
        written.active.sync_records()
        if self.new_names:
            self.new_names = False
            try:
                sync_directory(self.folder)
                sync_directory(self.folder.parent)
            except Unavailable:
                self.new_names = True
                raise
        self._write_point(written, written, durable=rolled)
        self.synced = self.durable = written
        return written

    def _validate_conditional(self, written: LogEnd) -> None:
        while self.conditional and (batch := self.conditional[0]).place < written.place:
            for other, end in batch.prerequisites.items():
                if other.durable is None or other.durable.end < end:
                    other.sync()
            batch.active.overwrite(batch.place.position + MAGIC_POSITION, MAGIC)
            self.conditional.popleft()

    # --- the redo log -------------------------------------------------------------------------------------------------

    def has_small_tail(self, written: LogEnd) -> bool:
        """Whether the redo log may take the records up to `written`. Their segment must exist durably."""
        synced, durable = self.synced, self.durable
        if synced is None or durable is None or synced.active is not written.active or not synced.place.position:
            return False
        return written.place.position - durable.place.position <= TAIL_BYTES_MAX

    def prerequisites(self, written: LogEnd) -> list[PartitionSync]:
        """The partitions that must become durable no later than the records up to `written`."""
        batches = self.conditional.copy()
        return [other for batch in batches if batch.place < written.place for other in batch.prerequisites]

    def read_tail(self, written: LogEnd) -> Extent | None:
        """The batches up to `written` that are not durable, all valid. None if the segment must be synced instead."""
        with self.lock:
            if self.closed or self._failure or self.durable is None or not self.has_small_tail(written):
                return None
            base, start = self.durable.place
            size = max(0, written.place.position - start)
            data = bytearray(written.active.read_back(start, size))
            if len(data) < size:
                return None
            for batch in self.conditional.copy():
                if batch.place < written.place:
                    data[batch.place.position - start + MAGIC_POSITION] = MAGIC[0]
            return Extent(self.name, base, start, written.end, bytes(data))

    def logged(self, written: LogEnd) -> None:
        """Record that the redo log holds the records up to `written`. Call it on their prerequisites first."""
        with self.lock:
            if not self.closed and self.synced and self.durable and self.durable.place < written.place:
                self._validate_conditional(written)
                self._write_point(written, self.synced, durable=False)
                self.durable = written

    def start_writeback(self) -> None:
        """Start writing the segment, so that the syncs of several partitions can share a journal commit."""
        with self.lock:
            if not self.closed and self.written() is not self.synced:
                self.written().active.start_writeback()

    # --- the recovery point -------------------------------------------------------------------------------------------

    def _write_point(self, written: LogEnd, synced: LogEnd, *, durable: bool) -> None:
        """Write the recovery point. `durable` syncs it, so that it refers to a recent segment after a power failure."""
        base, position = written.place
        point = RecoveryPoint(base, position, synced.place.position, boot_id(), written.end)
        try:
            if self._point_fd < 0:
                self._point_fd = self._open_point()
            write_at(self._point_fd, point.encode(), 0)
            if durable:
                sync_data(self._point_fd)
            self.point_base = point.base_offset
            if written.active.is_released:
                self._close_point()
        except OSError, Unavailable:
            pass  # a stale recovery point only slows the next recovery

    def _close_point(self) -> None:
        if self._point_fd >= 0:
            fd, self._point_fd = self._point_fd, -1
            os.close(fd)

    def release(self) -> None:
        """Close the open files. The caller holds the lock."""
        self._close_point()
        for active in self._rolled:
            active.release()

    def close(self) -> None:
        """Close permanently. The caller holds the lock."""
        self.closed = True
        for active in self._rolled:
            active.close()
        self._rolled.clear()
        self._close_point()
