"""Segments: three files that hold one range of a partition, named after its first offset in 20 digits.

`.log` holds the record batches, and `.index` and `.timeindex` are its sparse indexes (`index.py`). Only the newest
segment, the `ActiveSegment`, is written. All others were synced before their successor was created, so recovery
examines only the tail, mostly beyond the recovery point (`recovery/scan.py`). A missing or implausible index is rebuilt
from the intact records. Segments are rolled and removed by `journal.py` and `segments.py`.
"""

import errno
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from headworks.foundation.files import replace, replacing
from headworks.native import clocks
from headworks.native.files import (
    O_DIRECTORY,
    open_descriptor,
    read_at,
    remove_files,
    set_size,
    start_writeback,
    sync_all,
    sync_data,
    write_at,
)
from headworks.streams.log import index
from headworks.streams.log.open_files import open_file
from headworks.streams.log.record_batch import BatchHeader, Buffer
from headworks.streams.log.recovery.scan import CHUNK_BYTES, DamagedBatch, Read, ScannedBatch, scan, scan_past_damage

LOG, INDEX, TIMES = ".log", ".index", ".timeindex"
_DIGITS = 20


def path_of(directory: Path, base_offset: int, suffix: str = LOG) -> Path:
    return directory / f"{base_offset:0{_DIGITS}}{suffix}"


def remove_segment(directory: Path, base_offset: int) -> None:
    """Delete whichever of a segment's three files exist."""
    remove_files(*(path_of(directory, base_offset, suffix) for suffix in (LOG, INDEX, TIMES)))


def begin_segment(directory: Path, base_offset: int) -> ActiveSegment:
    """Create a segment. After an OSError none of its files remain, since they would look like a successor."""
    try:
        return ActiveSegment(directory, base_offset)
    except OSError:
        remove_segment(directory, base_offset)
        raise


def base_offsets(directory: Path) -> list[int]:
    """The first offsets of the segments in `directory`, in order."""
    try:
        names = os.listdir(directory)
    except FileNotFoundError:
        return []
    return sorted(
        int(name[:_DIGITS])
        for name in names
        if name.endswith(LOG) and name[:_DIGITS].isdigit() and len(name) == _DIGITS + 4
    )


def size_of(directory: Path) -> int:
    """The total size of the `.log` files in `directory`. Tolerates concurrent deletion by the writer."""
    size = 0
    for base in base_offsets(directory):
        with suppress(FileNotFoundError):
            size += path_of(directory, base).stat().st_size
    return size


@cache
def boot_id() -> bytes:
    """The kernel's boot ID, as 16 bytes."""
    return bytes.fromhex(clocks.boot_id().replace("-", ""))


def write_all(fd: int, data: Buffer, position: int) -> None:
    """Write all of `data` at `position`, the end of the file, or leave the file as it was and raise OSError."""
    done = 0
    try:
        done = write_at(fd, data, position)
        while done < len(data):
            done += write_at(fd, memoryview(data)[done:], position + done)
    except OSError:
        set_size(fd, position)
        raise


def sync_directory(directory: Path) -> None:
    """Sync a directory, making its new entries durable. Raise `Unavailable` if descriptors are exhausted."""
    fd = open_file(directory, os.O_RDONLY | O_DIRECTORY)
    try:
        sync_all(fd)
    finally:
        os.close(fd)


class Truncation(NamedTuple):
    """The bytes that recovery cut from the end of a segment, and the reason."""

    file: str
    position: int
    size_bytes: int
    reason: str


class ActiveSegment:
    """The segment that is being written. Not thread-safe: the journal's lock protects it.

    Its files may be closed for a while (`release`); each access reopens them.
    """

    def __init__(self, directory: Path, base_offset: int, trusted_bytes: int = 0, end_offset: int = -1) -> None:
        """Open and recover the segment.

        The first `trusted_bytes` must be intact, with offsets below `end_offset` if that is known. Corruption there is
        listed in `bad`, and then nothing may be appended.
        """
        self.folder, self.base_offset = directory, base_offset
        self.size = 0
        self.next_offset = base_offset
        self.first_timestamp_ms = -1
        self.truncation: Truncation | None = None
        self.bad: list[DamagedBatch] = []
        self._indexer = index.Indexer(base_offset)
        self.on_open: Callable[[], None] = lambda: None  # called after the files are reopened
        self._closed = False
        self._fd = self._index_fd = self._times_fd = -1
        self._open_all(os.O_CREAT)
        try:
            self._index_size, self._times_size = os.fstat(self._index_fd).st_size, os.fstat(self._times_fd).st_size
            self._recover(trusted_bytes, end_offset)
        except BaseException:
            self.close()
            raise

    def _open(self, suffix: str, flags: int = os.O_CREAT) -> int:
        return open_descriptor(path_of(self.folder, self.base_offset, suffix), os.O_RDWR | flags, 0o640)

    def _open_all(self, flags: int) -> None:
        opened: list[int] = []
        try:
            for suffix in (LOG, INDEX, TIMES):
                opened.append(self._open(suffix, flags))
        except BaseException:
            for fd in opened:
                os.close(fd)
            raise
        self._fd, self._index_fd, self._times_fd = opened

    @property
    def is_released(self) -> bool:
        """Whether the files are temporarily closed."""
        return self._fd < 0

    @property
    def fd(self) -> int:
        """The descriptor of the `.log` file, reopened if necessary."""
        if self._fd < 0:
            self._wake()
        return self._fd

    def _wake(self) -> None:
        """Reopen the files. Raise OSError if another program has changed them meanwhile."""
        if self._closed:
            raise OSError(errno.EBADF, "it is closed")
        self._open_all(0)
        if os.fstat(self._fd).st_size != self.size:
            self.release()
            raise OSError(errno.ESTALE, "the file was modified by another program")
        self.on_open()

    def release(self) -> None:
        """Close the files until they are needed."""
        fds = self._fd, self._index_fd, self._times_fd
        self._fd = self._index_fd = self._times_fd = -1
        for fd in fds:
            if fd >= 0:
                os.close(fd)

    def _recover(self, trusted_bytes: int, end_offset: int) -> None:
        on_disk = os.fstat(self.fd).st_size
        if on_disk == 0:
            self._drop_indexes()
        else:
            start = self._resume(min(trusted_bytes, on_disk), end_offset)
            for batch in scan_past_damage(self._read_to(trusted_bytes), start, self.base_offset, end_offset):
                self._apply_scanned(batch, start)
            tail_start = max(start, trusted_bytes)
            for batch in scan(self._read_to(on_disk), tail_start, max(self.next_offset, end_offset)):
                if isinstance(batch, DamagedBatch):
                    set_size(self.fd, batch.position)
                    path = str(path_of(self.folder, self.base_offset))
                    self.truncation = Truncation(path, batch.position, on_disk - batch.position, batch.reason)
                else:
                    self._apply_scanned(batch, start)
        if on_disk < trusted_bytes:
            self.bad.append(DamagedBatch(on_disk, f"truncated from {trusted_bytes} bytes"))

    def _read_to(self, end: int) -> Read:
        return lambda position, size: read_at(self.fd, max(0, min(size, end - position)), position)

    def _apply_scanned(self, batch: ScannedBatch | DamagedBatch, start: int) -> None:
        """Apply one result of the recovery scan that began at `start`."""
        if isinstance(batch, DamagedBatch):
            self.bad.append(batch)
            return
        if batch.position == start and start:
            self._indexer.resume(batch.header, read_at(self._times_fd, self._times_size, 0))
        else:
            self._add_to_indexes(batch.header, batch.position)
        self.size = batch.position  # there may be a corrupt range before it
        self._advance(batch.header)

    def _resume(self, trusted_bytes: int, end_offset: int) -> int:
        """Return the position at which to start the recovery scan.

        That is the last indexed batch, if the index is plausible and nothing after that batch is corrupt. Otherwise the
        indexes are cleared and the scan starts at 0.
        """
        entries, times = read_at(self._index_fd, self._index_size, 0), read_at(self._times_fd, self._times_size, 0)
        if entries and times and index.is_plausible(entries, times, trusted_bytes):
            start, read = index.positions(entries)[-1], self._read_to(trusted_bytes)
            first = next(scan(read, 0, self.base_offset))
            last = scan(read, start, self.base_offset, end_offset)
            if isinstance(first, ScannedBatch) and not any(isinstance(batch, DamagedBatch) for batch in last):
                self.first_timestamp_ms = first.header.base_timestamp_ms
                self.size = start
                return start
        self._drop_indexes()
        return 0

    def _drop_indexes(self) -> None:
        set_size(self._index_fd, 0)
        set_size(self._times_fd, 0)
        self._index_size = self._times_size = 0

    @property
    def timestamp_ms_max(self) -> int:
        return self._indexer.timestamp_ms_max

    def entries(self) -> bytes:
        """The current contents of the offset index."""
        if self._fd < 0:
            self._wake()
        return read_at(self._index_fd, self._index_size, 0)

    def append(self, batch: bytes, header: BatchHeader) -> None:
        """Write one batch at the end. OSError leaves the segment as it was."""
        self.extend(batch, (header,))

    def extend(self, batches: Buffer, headers: Sequence[BatchHeader]) -> None:
        """Write several batches at the end. OSError leaves the segment as it was."""
        write_all(self.fd, batches, self.size)
        for header in headers:
            position = self.size
            self._advance(header)
            self._add_to_indexes(header, position)

    def _advance(self, header: BatchHeader) -> None:
        if self.first_timestamp_ms < 0:
            self.first_timestamp_ms = header.base_timestamp_ms
        self.size += header.size
        self.next_offset = header.last_offset + 1

    def _add_to_indexes(self, header: BatchHeader, position: int) -> None:
        entry, times = self._indexer.add(header, position)
        if entry:
            self._write_indexes(entry, times)

    def _write_indexes(self, entry: bytes, times: bytes) -> None:
        """Append index entries. A full disk may lose one, which only makes readers scan from an earlier position."""
        try:
            write_all(self._index_fd, entry, self._index_size)
            self._index_size += len(entry)
            write_all(self._times_fd, times, self._times_size)
            self._times_size += len(times)
        except OSError:
            return

    def finish(self) -> None:
        """Complete the time index and sync all three files, before a successor is created."""
        self.complete()
        self.sync()

    def complete(self) -> None:
        """Add the largest timestamp to the time index, after the final append."""
        if self._fd < 0:
            self._wake()
        self._write_indexes(b"", self._indexer.finish())

    def sync(self) -> None:
        """Sync all three files. Raise `Unavailable` if they are closed and descriptors are exhausted."""
        self.sync_records()
        self._sync(self._index_fd, INDEX)
        self._sync(self._times_fd, TIMES)

    def start_writeback(self) -> None:
        """Start writeback of the records to shorten the next sync. This guarantees nothing by itself."""
        if self._fd >= 0:
            with suppress(ImportError, OSError):  # ctypes cannot be loaded while all descriptors are in use
                start_writeback(self._fd)

    def sync_records(self) -> None:
        """Sync only the `.log` file. Other threads may open the files meanwhile, but must not close them."""
        self._sync(self._fd, LOG)

    def _sync(self, fd: int, suffix: str) -> None:
        self._with_file(fd, suffix, sync_data)

    def read_back(self, position: int, size: int) -> bytes:
        """Read written bytes. Like `sync_records`, it may run in any thread."""
        return self._with_file(self._fd, LOG, lambda fd: read_at(fd, size, position))

    def overwrite(self, position: int, data: bytes) -> None:
        """Overwrite written bytes. Like `sync_records`, it may run in any thread."""
        self._with_file(self._fd, LOG, lambda fd: write_at(fd, data, position))

    def _with_file[Result](self, fd: int, suffix: str, use: Callable[[int], Result]) -> Result:
        if fd >= 0:
            return use(fd)
        fd = open_file(path_of(self.folder, self.base_offset, suffix), os.O_RDWR)
        try:
            return use(fd)
        finally:
            os.close(fd)

    def restore(self) -> None:
        """Recreate an unlinked `.log` file from its open descriptor. The indexes are rebuilt at the next start."""
        path, position = path_of(self.folder, self.base_offset), 0
        with replacing(path, durable=True, mode=0o640) as fresh:
            while position < self.size:
                position += fresh.write(read_at(self.fd, min(CHUNK_BYTES, self.size - position), position))
        fd = self._open(LOG)
        os.dup2(fd, self.fd, inheritable=False)
        os.close(fd)

    def close(self) -> None:
        """Close the files permanently."""
        self._closed = True
        self.release()


def rebuild_indexes(directory: Path, base_offset: int) -> bool:
    """Rebuild a finished segment's indexes if they are missing or implausible. Return whether they were."""
    log, entries, times = (path_of(directory, base_offset, suffix) for suffix in (LOG, INDEX, TIMES))
    try:
        if index.is_plausible(entries.read_bytes(), times.read_bytes(), log.stat().st_size):
            return False
    except FileNotFoundError:
        pass
    indexer = index.Indexer(base_offset)
    built: list[tuple[bytes, bytes]] = []
    with log.open("rb", buffering=0) as file:
        for batch in scan_past_damage(reading(file.fileno()), 0, base_offset):
            if not isinstance(batch, DamagedBatch):  # readers get an error there
                built.append(indexer.add(batch.header, batch.position))
    built.append((b"", indexer.finish()))
    for path, data in ((entries, b"".join(entry for entry, _ in built)), (times, b"".join(time for _, time in built))):
        replace(path, data, durable=False)
    return True


def reading(fd: int) -> Read:
    """Adapt a descriptor to the read function that `scan` takes."""
    return lambda position, size: read_at(fd, size, position)
