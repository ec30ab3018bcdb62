"""A journal: a single partition in one directory, with one writer.

    journal = Journal.open(folder)
    offset = journal.append([Record(value=b"...", timestamp_ms=now_ms)])      # on disk when this returns
    records = journal.read(offset)

`append` writes its records atomically, as one batch. With `durable=True` they are synced before it returns, and
concurrent appends share one sync. With `durable=False` they survive a process crash but not a power failure. On a full
disk, the append raises `Unavailable` and changes nothing; appends resume once there is space. After a failed sync the
state of the disk is unknown, so the journal rejects writes until it is reopened.

Opening runs recovery (`recovery/scan.py`), and `journal.truncation` reports what was removed. Corrupt bytes are
quarantined (`recovery/quarantine.py`), so they prevent neither opening a journal nor reading past them.

Like the broker's `partition.py`, a journal writes through `segment.py`, but it has no producers and no sync threads.
Calls block on disk I/O, so asyncio code must make them in a thread. Other processes read the directory through
`reader.py`. `retain` measures ages on the home's timeline, so a clock step expires nothing.
"""

import errno
import os
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from msgspec import Struct

from headworks.errors import Conflict, Refused, Unavailable
from headworks.foundation.timeline import Moment, timeline_above
from headworks.native.files import open_descriptor, read_at, sync_data, write_at
from headworks.native.locks import lock_file
from headworks.streams.log import index
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.open_files import exhausted, exhaustion_reported, is_exhausted
from headworks.streams.log.record_batch import BATCH_BYTES_MAX, PackedRecords, Record, pack, read_header, seal
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.quarantine import REQUEST_NAME, quarantine_damage, valid_size
from headworks.streams.log.recovery.recovery_point import POINT_SIZE, RecoveryPoint, decode_point
from headworks.streams.log.recovery.scan import CHUNK_BYTES
from headworks.streams.log.segment import (
    TIMES,
    ActiveSegment,
    Truncation,
    base_offsets,
    begin_segment,
    boot_id,
    path_of,
    rebuild_indexes,
    remove_segment,
    size_of,
    sync_directory,
)


class Keep(Struct, frozen=True):
    """The segment and retention limits of a journal. 0 means unlimited."""

    segment_bytes_max: int = 64 * 1024 * 1024
    segment_ms_max: int = 7 * 24 * 3600 * 1000
    bytes_max: int = 0
    ms_max: int = 0
    cut_at_gap: bool = False  # truncate at data lost to a power failure; the caller rewrites from there


class Journal:
    """The writer of a partition. Thread-safe."""

    def __init__(self, directory: Path, keep: Keep) -> None:
        """Use `Journal.open`."""
        self.folder = directory
        self.keep = keep
        self._lock = threading.Lock()  # order: _sync_lock before _lock
        self._sync_lock = threading.Lock()
        self._read_lock = threading.Lock()
        self._reader = JournalReader(directory)
        self._broken = ""
        self._new_names = True  # files were created since the directory was last synced
        self._counts = {"appends": 0, "records": 0, "bytes": 0, "syncs": 0}
        self._point_fd = self._lock_directory()
        try:
            self._active = self._open_tail()
        except BaseException:
            os.close(self._point_fd)
            raise
        self.truncation: Truncation | None = self._active.truncation
        self._synced_offset = self._active.base_offset
        self._write_point()

    @classmethod
    def open(cls, folder: Path, keep: Keep | None = None) -> Journal:
        """Open or create the journal in `folder`. Raise `Conflict` if another process is writing to it."""
        try:
            return cls(folder, keep or Keep())
        except OSError as error:
            raise Unavailable(f"cannot open the journal {folder}: {error.strerror}", file=str(folder)) from error

    def _lock_directory(self) -> int:
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = open_descriptor(self.folder / POINT_NAME, os.O_RDWR | os.O_CREAT, 0o640)
        try:
            lock_file(fd, wait=False)
        except BlockingIOError:
            os.close(fd)
            raise Conflict(
                f"cannot write to the journal {self.folder}: it is locked by another process",
                hint="stop that process; a journal allows only one writer",
            ) from None
        return fd

    def _open_tail(self) -> ActiveSegment:
        bases = base_offsets(self.folder)
        point = decode_point(read_at(self._point_fd, POINT_SIZE, 0))
        newest = bases[-1] if bases else 0
        trusted = point.trusted(newest, boot_id()) if point else 0
        active = ActiveSegment(
            self.folder, newest, trusted if self.keep.cut_at_gap else valid_size(self.folder, newest, trusted)
        )
        if active.bad or (self.folder / REQUEST_NAME).exists():
            active.close()
            quarantine_damage(
                self.folder, point.promised_end(boot_id()) if point and point.base_offset == newest else -1
            )
            active = ActiveSegment(self.folder, newest, path_of(self.folder, newest).stat().st_size)
        for base in bases[:-1]:
            rebuild_indexes(self.folder, base)
        self._synced = min(point.synced, active.size) if point and point.base_offset == newest else 0
        return active

    # --- writing ----------------------------------------------------------------------------------------------------

    def append(self, records: Sequence[Record], *, durable: bool = True) -> int:
        """Write the records as one batch, and return the offset of the first."""
        return self.append_packed(pack(records), durable=durable)

    def append_packed(self, packed: PackedRecords, *, durable: bool = True) -> int:
        """Like `append`, for records that are already packed."""
        if len(packed.body) > min(BATCH_BYTES_MAX, self.keep.segment_bytes_max) - 1024:
            raise Refused(
                f"cannot write a batch of {len(packed.body)} bytes",
                hint="append fewer records at once",
                code="too_large",
            )
        with self._lock:
            self._check()
            try:
                if self._due(packed):
                    self._roll()
                offset = self._active.next_offset
                batch = seal(packed, offset)
                header = read_header(batch)
                assert header is not None
                self._active.append(batch, header)
            except OSError as error:
                if is_exhausted(error):
                    raise exhausted(f"write to the journal {self.folder}", error) from error
                raise Unavailable(
                    f"cannot write to the journal {self.folder}: {error.strerror}",
                    hint="check the free disk space",
                    code="disk",
                    file=str(self.folder),
                ) from error
            self._write_point()
            self._counts["appends"] += 1
            self._counts["records"] += packed.records
            self._counts["bytes"] += len(batch)
        if durable:
            self._sync_to(offset + packed.records)
        return offset

    def sync(self) -> None:
        """Block until everything appended so far is durable."""
        self._sync_to(self.next_offset)

    def _sync_to(self, offset: int) -> None:
        with self._sync_lock:  # a thread that waited here may find its records synced by the previous one
            if self._synced_offset >= offset:
                return
            with self._lock:
                self._check()
                with exhaustion_reported(f"sync the journal {self.folder}"):
                    fd = os.dup(self._active.fd)
                base, size, target = self._active.base_offset, self._active.size, self._active.next_offset
            try:
                sync_data(fd)
                if self._new_names:
                    self._new_names = False
                    sync_directory(self.folder)
                    sync_directory(self.folder.parent)
            except Unavailable:  # the directory temporarily cannot be opened
                self._new_names = True
                raise
            except OSError as error:
                self._mark_broken(error)
            finally:
                os.close(fd)
            with self._lock:
                self._synced_offset = target
                if self._active.base_offset == base:
                    self._synced = size
                    self._write_point()
            self._counts["syncs"] += 1

    def is_removed(self) -> bool:
        """Whether the active segment was unlinked, so that appends are invisible to readers."""
        with self._lock:
            return os.fstat(self._active.fd).st_nlink == 0

    def _check(self) -> None:
        if self._broken:
            raise Unavailable(
                f"cannot write to the journal {self.folder}: {self._broken}", hint="reopen the journal", code="broken"
            )

    def _mark_broken(self, error: OSError) -> NoReturn:
        self._broken = f"fsync failed ({error.strerror})"
        raise Unavailable(
            f"cannot sync the journal {self.folder}: {error.strerror}", hint="reopen the journal", code="broken"
        ) from error

    def _due(self, packed: PackedRecords) -> bool:
        """Whether this batch must start a new segment."""
        active = self._active
        if not active.size:
            return False
        span_ms = packed.max_timestamp_ms - active.first_timestamp_ms
        # Without abs(), a backward clock step would keep the segment open, and unexpired, until the clock caught up.
        aged = (abs(span_ms) if self.keep.ms_max else span_ms) > self.keep.segment_ms_max > 0
        return aged or active.size + len(packed.body) + 1024 > self.keep.segment_bytes_max

    def _roll(self) -> None:
        """Finish the active segment and start the next. After an OSError, the old one remains in use."""
        old = self._active
        try:
            old.finish()
        except OSError as error:
            self._mark_broken(error)
        self._active = begin_segment(self.folder, old.next_offset)
        self._new_names = True
        self._synced, self._synced_offset = 0, old.next_offset
        old.close()

    def _write_point(self) -> None:
        active = self._active
        point = RecoveryPoint(active.base_offset, active.size, self._synced, boot_id(), active.next_offset)
        try:
            write_at(self._point_fd, point.encode(), 0)
        except OSError:
            return  # a stale recovery point only slows the next recovery

    # --- reading ----------------------------------------------------------------------------------------------------

    @property
    def first_offset(self) -> int:
        return self._reader.first_offset()

    @property
    def next_offset(self) -> int:
        return self._active.next_offset

    @property
    def synced_offset(self) -> int:
        """All records below this offset are durable."""
        return self._synced_offset

    def read(self, offset: int, bytes_max: int = CHUNK_BYTES) -> list[Record]:
        """Read about `bytes_max` of records from `offset` on, skipping corrupt ranges."""
        with self._read_lock:
            return self._reader.read(offset, bytes_max)

    def last_record(self) -> Record | None:
        """The newest record, or None if the journal is empty."""
        with self._read_lock:
            return self._reader.last_record()

    def find(self, timestamp_ms: int) -> int:
        """The offset of the first record at or after `timestamp_ms`."""
        with self._read_lock:
            return self._reader.find(timestamp_ms)

    # --- maintenance ------------------------------------------------------------------------------------------------

    def retain(self, now: Moment | None = None) -> int:
        """Delete the oldest segments beyond the limits, except the newest non-empty one. Return their number."""
        with self._lock:
            bases = base_offsets(self.folder)
            if not self._active.size:
                bases = bases[:-1]
            sizes = {base: path_of(self.folder, base).stat().st_size for base in bases}
            total, removed = sum(sizes.values()), 0
            for base in bases[:-1]:
                if not 0 < self.keep.bytes_max < total and not self._has_expired(base, now):
                    break
                try:
                    remove_segment(self.folder, base)
                except OSError as error:
                    if error.errno != errno.EBUSY:
                        raise
                    break  # the next call tries again
                total -= sizes[base]
                removed += 1
            return removed

    def _has_expired(self, base: int, now: Moment | None) -> bool:
        if self.keep.ms_max <= 0:
            return False
        newest = path_of(self.folder, base).stat().st_mtime
        with suppress(FileNotFoundError):
            newest = min(newest, index.last_timestamp(path_of(self.folder, base, TIMES).read_bytes()) / 1000)
        return (now or timeline_above(self.folder).now()).age_s(newest) > self.keep.ms_max / 1000

    def statistics(self) -> dict[str, int]:
        """Counters since the journal was opened, and its current size."""
        return {
            **self._counts,
            "segments": len(base_offsets(self.folder)),
            "size_bytes": size_of(self.folder),
            "first_offset": self.first_offset,
            "next_offset": self.next_offset,
        }

    def close(self, *, durable: bool = True) -> None:
        """Sync and release the lock. A journal that is never closed (kill -9) is recovered when next opened."""
        try:
            if durable and not self._broken:
                self.sync()
        finally:
            with self._lock:
                self._broken = self._broken or "it is closed"
                self._active.close()
                os.close(self._point_fd)
            with self._read_lock:
                self._reader.close()

    def __enter__(self) -> Journal:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
