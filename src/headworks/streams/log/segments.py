"""The segments of one partition, oldest first; only the last one, the active segment, is written.

An offset is translated to a `LogPosition` through the sparse index and a short scan of headers; the end of each read is
cached for the next one. A new segment is started before the sync threads have synced the previous one, so recovery
begins at the segment of the recovery point and truncates the log at the first invalid batch.

Acknowledged data is never truncated. A missing, short or corrupt segment stays in the list with its former size: reads
from it raise `Corrupt`, and all others work. If it is the newest segment, a new one is started after the highest offset
ever assigned.

`partition.py` is responsible for durability.
"""

import errno
import os
import struct
from bisect import bisect_right
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from headworks.native.files import open_descriptor, read_at
from headworks.streams.log import index
from headworks.streams.log.producer_state import CONTROL, LogPosition
from headworks.streams.log.record_batch import HEADER_SIZE, BatchHeader, read_header, unpack, valid_bytes
from headworks.streams.log.recovery.inventory import Inventory, LostSegment
from headworks.streams.log.recovery.scan import DamagedBatch, damage_error, next_valid_batch
from headworks.streams.log.segment import (
    INDEX,
    LOG,
    TIMES,
    ActiveSegment,
    Truncation,
    base_offsets,
    begin_segment,
    path_of,
    reading,
    rebuild_indexes,
    remove_segment,
)

WALK_BYTES = 64 * 1024
FILES_OPEN_MAX = 8
POSITIONS_MAX = 64
ANY = 2**63 - 1  # any offset
STRAY = ".stray"
_LENGTH = struct.Struct(">i")


class FinishedSegment(NamedTuple):
    """A finished segment, open for reading."""

    fd: int
    size: int
    entries: bytes


class Piece(NamedTuple):
    """Complete batches from one segment, and the position after them."""

    data: bytes
    next_place: LogPosition


class LogSegments:
    """The segment files of a partition. Used only by the partition's owner thread."""

    def __init__(self, directory: Path, inventory: Inventory) -> None:
        self.folder = directory
        self.truncation: Truncation | None = None
        self.lost = inventory.lost()
        self.bad: set[LogPosition] = set()  # batches known to be corrupt
        self._sizes: dict[int, int] = {}  # the expected sizes of finished segments
        self._sealed: dict[int, FinishedSegment] = {}
        self._positions: dict[int, LogPosition] = {}
        for stray in inventory.renamed_files():
            self._set_aside(stray)
        self.bases = sorted({*base_offsets(directory), *self.lost}) or [inventory.end_offset]
        self.on_open: Callable[[], None] = lambda: None  # called after files are opened
        self.active = self._recover(inventory)
        self.active.on_open = self._opened
        self._sizes |= {base: self.must_have(base) for base in self.bases}

    def _recover(self, inventory: Inventory) -> ActiveSegment:
        """Check the segments from the recovery point on, and return the active one, ready for appends."""
        expected, point = inventory.expected(), inventory.point
        first = min(point.base_offset if point else max(expected, default=0), self.bases[-1])
        for base in self.bases:
            if base < first and not self._is_gone(base):
                self._ensure_indexes(base)
        unverified = [base for base in self.bases if base >= first]
        for number, base in enumerate(unverified):
            later = unverified[number + 1 :]
            promised, end = expected.get(base, (0, -1))
            active = None if self._is_gone(base) else self._examine(base, promised, end)
            following = max(end, active.next_offset if active else base)
            self.truncation = (active.truncation if active else None) or (
                self._detect_gap(following, later) if point and later else None
            )
            if self.truncation:
                for later_base in later:
                    if self.lost:
                        self._set_aside(later_base)
                    else:
                        remove_segment(self.folder, later_base)
                self.bases = [other for other in self.bases if other <= base]
            if self.truncation or not later:
                break
            if active:
                self._seal(active)
        if active and not active.bad and active.next_offset >= inventory.end_offset:
            return active
        if active:
            self._seal(active)
        self.bases.append(max(following, inventory.end_offset, base + 1))
        return ActiveSegment(self.folder, self.bases[-1])

    def _examine(self, base: int, promised: int, end_offset: int) -> ActiveSegment:
        active = ActiveSegment(self.folder, base, promised, end_offset)
        self.bad.update(LogPosition(base, bad.position) for bad in active.bad)
        return active

    def _seal(self, active: ActiveSegment) -> None:
        try:
            active.finish()
        finally:
            active.close()

    def _detect_gap(self, end_offset: int, later: list[int]) -> Truncation | None:
        """Detect a gap before the next segment. A power failure can lose a segment's tail but keep its successor."""
        if end_offset == later[0]:
            return None
        lost = sum(path_of(self.folder, base).stat().st_size for base in later)
        reason = f"offset {end_offset} is missing before this segment"
        return Truncation(str(path_of(self.folder, later[0])), 0, lost, reason)

    def _set_aside(self, base: int) -> None:
        """Rename an unexpected segment instead of deleting it, because it may be a missing one under another name."""
        path_of(self.folder, base).rename(path_of(self.folder, base, LOG + STRAY))
        remove_segment(self.folder, base)

    # --- writing ----------------------------------------------------------------------------------------------------

    @property
    def end_position(self) -> LogPosition:
        return LogPosition(self.active.base_offset, self.active.size)

    def roll(self) -> ActiveSegment:
        """Start a new segment and return the old one, complete but unsynced. An OSError changes nothing."""
        old = self.active
        assert old.fd >= 0  # open, before anything changes
        self.active = begin_segment(self.folder, old.next_offset)
        self.active.on_open = self._opened
        old.complete()
        self._sizes[old.base_offset] = old.size
        self.bases.append(self.active.base_offset)
        return old

    def drop(self, base: int) -> int:
        """Delete a finished segment and return its size."""
        size = self.size_of(base)
        self.forget(base)
        try:
            remove_segment(self.folder, base)
        except OSError as error:
            if error.errno != errno.EBUSY:  # a busy segment is intact, and the next maintenance tries again
                self.bases.remove(base)
            raise
        self.bases.remove(base)
        return size

    def forget(self, base: int) -> None:
        """Drop everything cached about a segment whose files were replaced or removed."""
        self._positions = {offset: position for offset, position in self._positions.items() if position.base != base}
        self.bad = {position for position in self.bad if position.base != base}
        self._sizes.pop(base, None)
        self.lost.pop(base, None)
        sealed = self._sealed.pop(base, None)
        if sealed:
            os.close(sealed.fd)

    def miss(self, lost: LostSegment) -> None:
        """Record that a segment's file is missing."""
        self.forget(lost.base)
        self.lost[lost.base] = lost

    def close(self) -> None:
        """Close all files permanently."""
        self.release()
        self.active.close()

    def release(self) -> None:
        """Close all files until they are needed."""
        self.release_finished()
        self.active.release()

    def release_finished(self) -> None:
        """Close the finished segments until they are needed."""
        for sealed in self._sealed.values():
            os.close(sealed.fd)
        self._sealed.clear()

    def _opened(self) -> None:
        self.on_open()

    @property
    def descriptors(self) -> int:
        """The number of open files, including the recovery point."""
        return len(self._sealed) + (0 if self.active.is_released else 4)

    # --- finding ----------------------------------------------------------------------------------------------------

    def locate(self, offset: int, passing: int = -1) -> LogPosition:
        """The position of the batch that contains `offset`, or of the next batch. For `passing`, see `headers`."""
        cached = self._positions.get(offset)
        if cached:
            return cached
        base = self.bases[max(0, bisect_right(self.bases, offset) - 1)]
        start = 0 if self._is_gone(base) else index.position_of(self._entries(base), offset - base)
        for position, header in self._walk(base, start, max(offset, passing)):
            if header.last_offset >= offset:
                return position
        following = self._after(base)
        return self.end_position if following is None else LogPosition(following, 0)

    def first_not_older(
        self, timestamp_ms: int, offsets: range, limit: LogPosition, *, markers: bool = False
    ) -> tuple[int, int] | None:
        """The timestamp and offset of the first record at or after `timestamp_ms`, within `offsets` and `limit`.

        Transaction markers carry the commit time, not an event time, so they match only with `markers`.
        """
        for base in self.bases:
            if self.newest_ms(base) < timestamp_ms:
                continue
            from_offset = base + index.offset_before(self.times(base), timestamp_ms)
            for position, header in self.headers(self.locate(max(from_offset, offsets.start), ANY)):
                if position >= limit:
                    return None
                if header.attributes & CONTROL and not markers:
                    continue
                if header.max_timestamp_ms >= timestamp_ms and header.records:
                    data = self.read(position, limit, 1).data
                    for record in unpack(data[: header.size]):
                        if record.timestamp_ms >= timestamp_ms and record.offset in offsets:
                            return record.timestamp_ms, record.offset
            break  # the scan has covered all later segments
        return None

    def headers(self, place: LogPosition, passing: int = ANY) -> Iterator[tuple[LogPosition, BatchHeader]]:
        """Yield the headers of all batches from `place` on.

        A corrupt range is skipped if it ends at or before the offset `passing`, and raises `Corrupt` otherwise.
        """
        base: int | None = place.base
        position = place.position
        while base is not None:
            yield from self._walk(base, position, passing)
            base, position = self._after(base), 0

    def _walk(self, base: int, position: int, passing: int) -> Iterator[tuple[LogPosition, BatchHeader]]:
        following = self._after(base)
        end_offset = self.active.next_offset if following is None else following
        if self._is_gone(base) and end_offset <= passing:
            return
        fd, size = self._file(base)
        buffer, start, expected = b"", position, base
        while position < size:
            header = read_header(buffer, position - start) if position >= start else None
            if header is None:
                buffer, start = read_at(fd, WALK_BYTES, position), position
                header = read_header(buffer)
            location = LogPosition(base, position)
            if header is None or location in self.bad or not _is_plausible(header, expected, end_offset):
                bad = DamagedBatch(position, "invalid batch header")
                position = next_valid_batch(reading(fd), position + 1, expected, end_offset)
                header = read_header(read_at(fd, HEADER_SIZE, position)) if position >= 0 else None
                if (header.base_offset if header else end_offset) > passing:
                    raise damage_error(path_of(self.folder, base), bad)
                if header is None:
                    return
                location = LogPosition(base, position)
            yield location, header
            position += header.size
            expected = header.last_offset + 1

    # --- reading ----------------------------------------------------------------------------------------------------

    def fetch(self, offset: int, limit: LogPosition, end_offset: int, bytes_max: int) -> tuple[bytes, int]:
        """Read verified batches, starting with the one that contains `offset`. Also return the offset after them.

        Many clients ignore checksums, so the broker checks them. Raises `Corrupt` if the first batch is invalid.
        """
        first = offset if offset in self._positions else -1
        data, (base, position) = self.read(self.locate(offset), limit, bytes_max)
        size, following = valid_bytes(data, first, end_offset)
        position += size - len(data)
        if not size and data:
            raise damage_error(
                path_of(self.folder, base), DamagedBatch(position, "the data changed after it was written")
            )
        if following > offset:  # the consumer will probably fetch this offset next
            if len(self._positions) >= POSITIONS_MAX and following not in self._positions:
                del self._positions[next(iter(self._positions))]
            self._positions[following] = LogPosition(base, position)
        return data if size == len(data) else data[:size], following

    def read(self, place: LogPosition, limit: LogPosition, bytes_max: int) -> Piece:
        """Read about `bytes_max` of complete batches between `place` and `limit`, and at least one if there is any."""
        while place < limit:
            fd, size = self._file(place.base)
            end = limit.position if place.base == limit.base else size
            if place.position < end:
                read_size = min(end - place.position, max(bytes_max, HEADER_SIZE))
                if WALK_BYTES < read_size < end - place.position:  # trimming afterwards would copy the data
                    read_size = self._whole_bytes(fd, place, read_size) or read_size
                data = read_at(fd, read_size, place.position)
                if len(data) < end - place.position:
                    data = self._trim(fd, data, place, end)
                return Piece(data, LogPosition(place.base, place.position + len(data)))
            following = self._after(place.base)
            if following is None:
                break
            place = LogPosition(following, 0)
        return Piece(b"", place)

    def _whole_bytes(self, fd: int, origin: LogPosition, bytes_max: int) -> int:
        """The size of the whole batches within `bytes_max`, from the headers after the last index entry."""
        start = max(0, index.batch_before(self._entries(origin.base), origin.position + bytes_max) - origin.position)
        headers, at = read_at(fd, 2 * index.INTERVAL_BYTES, origin.position + start), 0
        while at + 12 <= len(headers):
            length = int(_LENGTH.unpack_from(headers, at + 8)[0]) + 12
            if start + at + length > bytes_max or length < HEADER_SIZE:
                return start + at
            at += length
        return 0

    def _trim(self, fd: int, data: bytes, origin: LogPosition, end: int) -> bytes:
        """Drop a partial batch from the end. If it is the only batch, read the rest of it instead."""
        size = len(data)
        at = max(0, index.batch_before(self._entries(origin.base), origin.position + size) - origin.position)
        read = _LENGTH.unpack_from
        while at + 12 <= size:
            length = int(read(data, at + 8)[0]) + 12
            if at + length > size or length < HEADER_SIZE:
                break
            at += length
        if at:
            return data[:at]
        length = int(read(data, 8)[0]) + 12 if size >= 12 else 0
        if length < HEADER_SIZE:
            raise damage_error(path_of(self.folder, origin.base), DamagedBatch(origin.position, "invalid batch header"))
        return read_at(fd, min(length, end - origin.position), origin.position)

    def _entries(self, base: int) -> bytes:
        return self.active.entries() if base == self.active.base_offset else self._open(base).entries

    def _after(self, base: int) -> int | None:
        number = bisect_right(self.bases, base)
        return self.bases[number] if number < len(self.bases) else None

    def _file(self, base: int) -> tuple[int, int]:
        if base == self.active.base_offset:
            return self.active.fd, self.active.size
        sealed = self._open(base)
        return sealed.fd, sealed.size

    def _open(self, base: int) -> FinishedSegment:
        sealed = self._sealed.get(base)
        if sealed is None:
            if len(self._sealed) >= FILES_OPEN_MAX:
                os.close(self._sealed.pop(next(iter(self._sealed))).fd)
            size = self.must_have(base)
            try:
                fd = open_descriptor(path_of(self.folder, base), os.O_RDONLY)
            except FileNotFoundError:
                raise LostSegment(base, size, self._after(base) or self.active.next_offset, -1).error(
                    self.folder
                ) from None
            try:
                self._ensure_indexes(base)
                sealed = self._sealed[base] = FinishedSegment(fd, size, path_of(self.folder, base, INDEX).read_bytes())
            except BaseException:
                os.close(fd)
                raise
            self._opened()
        return sealed

    def _ensure_indexes(self, base: int) -> None:
        if not all(path_of(self.folder, base, suffix).exists() for suffix in (INDEX, TIMES)):
            rebuild_indexes(self.folder, base)

    def _is_gone(self, base: int) -> bool:
        return base in self.lost and self.lost[base].found < 0

    def must_have(self, base: int) -> int:
        """The expected size of a segment, even if its file was since truncated or removed."""
        if base == self.active.base_offset:
            return self.active.size
        if base in self.lost:
            return self.lost[base].size
        if base not in self._sizes:
            self._sizes[base] = path_of(self.folder, base).stat().st_size
        return self._sizes[base]

    def size_of(self, base: int) -> int:
        """Bytes of records in this segment."""
        return 0 if self._is_gone(base) else self.must_have(base)

    def times(self, base: int) -> bytes:
        """The time index of a segment. The active segment's lacks its final entry."""
        return b"" if self._is_gone(base) else path_of(self.folder, base, TIMES).read_bytes()

    def newest_ms(self, base: int) -> int:
        """The largest timestamp in a segment, or -1 if it is empty or missing."""
        return (
            self.active.timestamp_ms_max if base == self.active.base_offset else index.last_timestamp(self.times(base))
        )

    def written_ms(self, base: int) -> int:
        """The modification time of a segment's file."""
        return path_of(self.folder, base).stat().st_mtime_ns // 1_000_000

    @property
    def oldest(self) -> int:
        """The first segment that exists. Missing ones before it are dropped only with it, to keep the loss visible."""
        return next(base for base in self.bases if not self._is_gone(base))


def _is_plausible(header: BatchHeader, first: int, end: int) -> bool:
    """Whether a header is valid and its offsets are in range. The CRC does not cover these fields."""
    is_valid = header.magic == 2 and header.size >= HEADER_SIZE and not header.leader_epoch
    return is_valid and first <= header.base_offset <= header.last_offset < end
