"""Segments: three files that hold one stretch of a partition, named by the 20 digits of their first offset.

`.log` has the record batches, `.index` and `.timeindex` say from where to look (`index.py`). Only the newest segment
of a folder is written: that is a `ActiveSegment`. All others were synced before their successor came into being, so at
the next start only the tail is examined, and of the tail mostly what lies behind the recovery point
(`recovery/scan.py`). Indexes are a view: a missing or impossible one is built again from the records that are whole.
Segments are rolled and removed by `journal.py` and `segments.py`.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple, TypeVar, cast

from headworks import procfs
from headworks.files import replace, replacing
from headworks.streams.log import index
from headworks.streams.log.open_files import open_file
from headworks.streams.log.record_batch import BatchHeader, Buffer
from headworks.streams.log.recovery.scan import DamagedBatch, Read, ScannedBatch, scan, scan_past_damage

LOG, INDEX, TIMES = ".log", ".index", ".timeindex"
_DIGITS = 20
_SYNC_FILE_RANGE_WRITE = 2  # the flags that wait would take errors away from the next sync
Result = TypeVar("Result")


def path_of(folder: Path, base_offset: int, suffix: str = LOG) -> Path:
    return folder / f"{base_offset:0{_DIGITS}}{suffix}"


def remove_segment(folder: Path, base_offset: int) -> None:
    """Its log and its indexes, as far as they exist."""
    for suffix in (LOG, INDEX, TIMES):
        path_of(folder, base_offset, suffix).unlink(missing_ok=True)


def begin_segment(folder: Path, base_offset: int) -> ActiveSegment:
    """A new segment. An OSError leaves none of its three files: that would look like a successor."""
    try:
        return ActiveSegment(folder, base_offset)
    except OSError:
        remove_segment(folder, base_offset)
        raise


def base_offsets(folder: Path) -> list[int]:
    """The first offsets of the segments in `folder`, in order."""
    try:
        names = os.listdir(folder)
    except FileNotFoundError:
        return []
    return sorted(
        int(name[:_DIGITS])
        for name in names
        if name.endswith(LOG) and name[:_DIGITS].isdigit() and len(name) == _DIGITS + 4
    )


def size_of(folder: Path) -> int:
    """Bytes of records in `folder`. Its writer may remove old segments while we look."""
    size = 0
    for base in base_offsets(folder):
        with suppress(FileNotFoundError):
            size += path_of(folder, base).stat().st_size
    return size


@cache
def boot_id() -> bytes:
    """Which start of the machine this is: 16 bytes."""
    return bytes.fromhex(procfs.boot_id().replace("-", ""))


def write_all(fd: int, data: Buffer, position: int) -> None:
    """Write all of `data` at `position`, the end of the file, or leave the file as it was and raise OSError."""
    done = 0
    try:
        done = os.pwrite(fd, data, position)
        while done < len(data):
            done += os.pwrite(fd, memoryview(data)[done:], position + done)
    except OSError:
        os.ftruncate(fd, position)
        raise


def sync_folder(folder: Path) -> None:
    """New names in a folder are on the disk only after this. `Unavailable` when it cannot be opened just now."""
    fd = open_file(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


@cache
def _sync_file_range() -> Callable[[int, int, int, int], int]:
    import ctypes  # Python lacks this call, and only a busy broker needs it

    call: Any = getattr(ctypes.CDLL(None), "sync_file_range", lambda *_: 0)  # not each C library has it
    call.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]
    return cast("Callable[[int, int, int, int], int]", call)


class Truncation(NamedTuple):
    """What recovery took away from the end of a segment, and why."""

    file: str
    position: int
    size_bytes: int
    reason: str


class ActiveSegment:
    """The segment that is being written. Not thread-safe: the journal's lock protects it.

    Its files may be closed for a while (`release`); each access reopens them.
    """

    def __init__(self, folder: Path, base_offset: int, trusted_bytes: int = 0, end_offset: int = -1) -> None:
        """`trusted_bytes` of it were promised, with offsets below `end_offset` if that is known. Where these are not
        what was written, `bad` says so; then nothing may be appended.
        """
        self.folder, self.base_offset = folder, base_offset
        self.size = 0
        self.next_offset = base_offset
        self.first_timestamp_ms = -1
        self.truncation: Truncation | None = None
        self.bad: list[DamagedBatch] = []
        self._indexer = index.Indexer(base_offset)
        self.on_open: Callable[[], None] = lambda: None  # called when it has opened its files again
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
        return os.open(path_of(self.folder, self.base_offset, suffix), os.O_RDWR | os.O_CLOEXEC | flags, 0o640)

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
        """Whether its files are closed for now."""
        return self._fd < 0

    @property
    def fd(self) -> int:
        """The file with the records, open."""
        if self._fd < 0:
            self._wake()
        return self._fd

    def _wake(self) -> None:
        """Open the files again; OSError when another program has changed them meanwhile."""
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
            for found in scan_past_damage(self._read_to(trusted_bytes), start, self.base_offset, end_offset):
                self._recall(found, start)
            behind = max(start, trusted_bytes)
            for found in scan(self._read_to(on_disk), behind, max(self.next_offset, end_offset)):
                if isinstance(found, DamagedBatch):
                    os.ftruncate(self.fd, found.position)
                    path = str(path_of(self.folder, self.base_offset))
                    self.truncation = Truncation(path, found.position, on_disk - found.position, found.reason)
                else:
                    self._recall(found, start)
        if on_disk < trusted_bytes:
            self.bad.append(DamagedBatch(on_disk, f"truncated from {trusted_bytes} bytes"))

    def _read_to(self, end: int) -> Read:
        return lambda position, size: os.pread(self.fd, max(0, min(size, end - position)), position)

    def _recall(self, found: ScannedBatch | DamagedBatch, start: int) -> None:
        """Take in what a scan from `start` on has found."""
        if isinstance(found, DamagedBatch):
            self.bad.append(found)
            return
        if found.position == start and start:
            self._indexer.resume(found.header, os.pread(self._times_fd, self._times_size, 0))
        else:
            self._add_to_indexes(found.header, found.position)
        self.size = found.position  # damage may lie before it
        self._advance(found.header)

    def _resume(self, trusted_bytes: int, end_offset: int) -> int:
        """Where to begin the scan: at the last batch that a believable index names, else at 0 with empty indexes. When
        something is wrong behind that batch, all others are looked at as well.
        """
        entries, times = os.pread(self._index_fd, self._index_size, 0), os.pread(self._times_fd, self._times_size, 0)
        if entries and times and index.is_plausible(entries, times, trusted_bytes):
            start, read = index.positions(entries)[-1], self._read_to(trusted_bytes)
            first = next(scan(read, 0, self.base_offset))
            last = scan(read, start, self.base_offset, end_offset)
            if isinstance(first, ScannedBatch) and not any(isinstance(found, DamagedBatch) for found in last):
                self.first_timestamp_ms = first.header.base_timestamp_ms
                self.size = start
                return start
        self._drop_indexes()
        return 0

    def _drop_indexes(self) -> None:
        os.ftruncate(self._index_fd, 0)
        os.ftruncate(self._times_fd, 0)
        self._index_size = self._times_size = 0

    @property
    def timestamp_ms_max(self) -> int:
        return self._indexer.timestamp_ms_max

    def entries(self) -> bytes:
        """The offset index as it is now."""
        if self._fd < 0:
            self._wake()
        return os.pread(self._index_fd, self._index_size, 0)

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
        """A full disk may cost an entry: then readers look from a little earlier."""
        try:
            write_all(self._index_fd, entry, self._index_size)
            self._index_size += len(entry)
            write_all(self._times_fd, times, self._times_size)
            self._times_size += len(times)
        except OSError:
            return

    def finish(self) -> None:
        """The last thing before a successor: complete the time index and sync all three files."""
        self.complete()
        self.sync()

    def complete(self) -> None:
        """Name the largest timestamp in the time index: nothing more will be written."""
        if self._fd < 0:
            self._wake()
        self._write_indexes(b"", self._indexer.finish())

    def sync(self) -> None:
        """Bring all three files to the disk. `Unavailable` when they are closed and cannot be opened just now."""
        self.sync_records()
        self._sync(self._index_fd, INDEX)
        self._sync(self._times_fd, TIMES)

    def start_writeback(self) -> None:
        """Let the disk begin with the records, so that their sync is shorter. Only that sync promises anything."""
        if self._fd >= 0:
            with suppress(ImportError, OSError):  # ctypes cannot be loaded while all descriptors are in use
                _sync_file_range()(self._fd, 0, 0, _SYNC_FILE_RANGE_WRITE)

    def sync_records(self) -> None:
        """Bring the records to the disk, as `sync`. Others may open the files meanwhile, but not close them."""
        self._sync(self._fd, LOG)

    def _sync(self, fd: int, suffix: str) -> None:
        self._with_file(fd, suffix, os.fdatasync)

    def read_back(self, position: int, size: int) -> bytes:
        """Bytes that were written; in any thread, as `sync_records`."""
        return self._with_file(self._fd, LOG, lambda fd: os.pread(fd, size, position))

    def overwrite(self, position: int, data: bytes) -> None:
        """Change bytes that were written; in any thread, as `sync_records`."""
        self._with_file(self._fd, LOG, lambda fd: os.pwrite(fd, data, position))

    def _with_file(self, fd: int, suffix: str, use: Callable[[int], Result]) -> Result:
        if fd >= 0:
            return use(fd)
        fd = open_file(path_of(self.folder, self.base_offset, suffix), os.O_RDWR)
        try:
            return use(fd)
        finally:
            os.close(fd)

    def restore(self) -> None:
        """The file was removed, but it is still open here: write it again. Indexes are built at the next start."""
        path, position = path_of(self.folder, self.base_offset), 0
        with replacing(path, durable=True, mode=0o640) as fresh:
            while position < self.size:
                position += os.sendfile(fresh.fileno(), self.fd, position, self.size - position)
        fd = self._open(LOG)
        os.dup2(fd, self.fd, inheritable=False)
        os.close(fd)

    def close(self) -> None:
        """For good."""
        self._closed = True
        self.release()


def rebuild_indexes(folder: Path, base_offset: int) -> bool:
    """Build the indexes of a finished segment again when they are missing or impossible; whether that was needed."""
    log, entries, times = (path_of(folder, base_offset, suffix) for suffix in (LOG, INDEX, TIMES))
    try:
        if index.is_plausible(entries.read_bytes(), times.read_bytes(), log.stat().st_size):
            return False
    except FileNotFoundError:
        pass
    indexer = index.Indexer(base_offset)
    built: list[tuple[bytes, bytes]] = []
    with log.open("rb", buffering=0) as file:
        for found in scan_past_damage(reading(file.fileno()), 0, base_offset):
            if not isinstance(found, DamagedBatch):  # readers get an error there
                built.append(indexer.add(found.header, found.position))
    built.append((b"", indexer.finish()))
    for path, data in ((entries, b"".join(entry for entry, _ in built)), (times, b"".join(time for _, time in built))):
        replace(path, data, durable=False)
    return True


def reading(fd: int) -> Read:
    """How `scan` reads an open file."""
    return lambda position, size: os.pread(fd, size, position)
