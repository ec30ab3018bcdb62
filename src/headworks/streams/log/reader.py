"""Reads a journal's directory from any process, while another process writes it.

A reader takes no lock and stores no position: the caller tracks the next offset. Each batch is verified before it is
returned. A corrupt one raises `Corrupt` with the file and position, except beyond the recovery point of the newest
segment, where it is treated as an unfinished write and ignored. A missing segment is also an error
(`recovery/inventory.py`).

Read next: `journal.py`, the writer, which uses this code for its own reads.
"""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Self

from headworks.errors import Corrupt, NotFound
from headworks.native.files import open_descriptor, read_at, read_file
from headworks.streams.log import index
from headworks.streams.log.record_batch import Record, unpack
from headworks.streams.log.recovery.inventory import PLAN_NAME, Inventory, current_segments, lost_segments, read_point
from headworks.streams.log.recovery.scan import (
    CHUNK_BYTES,
    DamagedBatch,
    ScannedBatch,
    damage_error,
    scan,
    scan_past_damage,
)
from headworks.streams.log.segment import INDEX, TIMES, base_offsets, boot_id, path_of, reading

BLOCK_BYTES = 64 * 1024  # the read size when scanning backward


class Reader:
    """Reads one partition. Cheap to create, and not thread-safe."""

    def __init__(self, directory: Path) -> None:
        self.folder = directory
        self._fd = -1
        self._fd_base = -1
        self._next: tuple[int, int, int] | None = None  # (offset, segment, position): where the last read ended

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the open file. The reader remains usable."""
        if self._fd >= 0:
            os.close(self._fd)
        self._fd = self._fd_base = -1

    def first_offset(self) -> int:
        """The oldest retained offset, or 0 for an empty or missing directory."""
        return next(iter(base_offsets(self.folder)), 0)

    @property
    def segment(self) -> int:
        """The base offset of the segment that was read last, or -1 before the first read."""
        return self._next[1] if self._next else -1

    def next_offset(self) -> int:
        """The offset that the next record will get."""
        last = self.last_batch()
        return last.header.last_offset + 1 if last else max(base_offsets(self.folder), default=0)

    def last_batch(self) -> ScannedBatch | None:
        """The newest batch."""
        return next((block[-1] for block in self.backward() if block), None)

    def read(self, offset: int, bytes_max: int = CHUNK_BYTES) -> list[Record]:
        """Read about `bytes_max`, but at least one batch, from `offset` on. The result is empty at the end.

        If retention has deleted `offset`, raises `NotFound` with the oldest retained offset as `first`.
        """
        records = [record for batch in self.batches(offset, bytes_max) for record in unpack(batch.data)]
        return (
            records
            if not records or records[0].offset >= offset
            else [record for record in records if record.offset >= offset]
        )

    def batches(self, offset: int, bytes_max: int = CHUNK_BYTES) -> list[ScannedBatch]:
        """Like `read`, but whole batches, of which the first may begin before `offset`."""
        while True:
            try:
                return self._batches(offset, bytes_max)
            except FileNotFoundError:  # raced with retention; retry
                self.close()
                self._next = None

    def find(self, timestamp_ms: int) -> int:
        """The offset of the first record at or after `timestamp_ms`, or the next offset if there is none."""
        while True:
            try:
                return self._find(timestamp_ms)
            except NotFound:  # raced with retention; retry
                continue

    def _find(self, timestamp_ms: int) -> int:
        bases = base_offsets(self.folder)
        for base in bases:
            times = self._read_sidecar(base, TIMES)
            if base != bases[-1] and times and index.last_timestamp(times) < timestamp_ms:
                continue
            offset = base + index.offset_before(times, timestamp_ms)
            while batches := self.batches(offset):
                for batch in batches:
                    if batch.header.max_timestamp_ms >= timestamp_ms:
                        newer = (record.offset for record in unpack(batch.data) if record.timestamp_ms >= timestamp_ms)
                        return next(newer, batch.header.last_offset + 1)
                offset = batches[-1].header.last_offset + 1
            return offset
        return self.next_offset()

    def verify(self, *, gaps: bool = False) -> list[Corrupt]:
        """Read every byte. Return one error per corrupt segment, with file and position.

        No checksum covers a batch's offset and leader epoch, but their values are predictable: only compaction (`gaps`)
        skips offsets.
        """
        damaged = [self.check_segment(base, gaps=gaps)[1] for base in base_offsets(self.folder)]
        missing = [lost.error(self.folder) for lost in lost_segments(self.folder).values() if lost.found < 0]
        return missing + [error for error in damaged if error is not None]

    def check_segment(
        self, base: int, *, gaps: bool = False, enough: Callable[[], bool] = lambda: False
    ) -> tuple[int, Corrupt | None]:
        """Verify one segment, stopping early if `enough()`. Return the bytes read and the first corruption."""
        seen: tuple[object, ...] = ()
        try:
            while True:
                self.close()  # a compaction may have replaced the file
                following = self._following(base)
                size, bad, lost = self._check_segment(base, following, gaps, enough)
                if bad is None:
                    return size, None
                before, seen = seen, (os.fstat(self._file(base)).st_ino, following, bad.position)
                if seen == before:  # otherwise it was written or replaced meanwhile
                    return size, damage_error(path_of(self.folder, base), bad, lost)
        except FileNotFoundError:  # raced with retention
            return 0, None

    def _following(self, base: int) -> int | None:
        """The base offset of the next existing or expected segment, or None after the newest."""
        bases = {*current_segments(self.folder), *Inventory(self.folder).expected()}
        return min((other for other in bases if other > base), default=None)

    def _check_segment(
        self, base: int, following: int | None, gaps: bool, should_stop: Callable[[], bool]
    ) -> tuple[int, DamagedBatch | None, range | None]:
        inventory = Inventory(self.folder)
        segments = inventory.expected()
        promised = segments[base].size if base in segments else 0
        end = inventory.end_offset if following is None else following
        expected, position = base, 0
        is_bounded = end > base and (following is not None or inventory.knows_end)
        batches = scan_past_damage(reading(self._file(base)), 0, base, end if is_bounded else -1)
        for batch in batches:
            if isinstance(batch, DamagedBatch):
                if following is None and batch.position >= promised:
                    return batch.position, None, None
                next_batch = next(batches, None)
                until = next_batch.header.base_offset if isinstance(next_batch, ScannedBatch) else end
                return batch.position, batch, range(expected, until)
            header = batch.header
            if header.base_offset != expected and not gaps:
                return (
                    position,
                    DamagedBatch(position, f"offset {header.base_offset} instead of {expected}"),
                    None,
                )
            expected = header.last_offset + 1
            position += header.size
            if should_stop():
                return position, None, None
        if position < promised:
            return position, DamagedBatch(position, f"truncated from {promised} bytes"), range(expected, end)
        if following is not None and expected != following and not gaps and expected != inventory.end_offset:
            return (
                position,
                DamagedBatch(position, f"the next segment starts at offset {following}"),
                range(expected, following),
            )
        return position, None, None

    def backward(self) -> Iterator[list[ScannedBatch]]:
        """Yield all batches in blocks, newest block first. Within a block, batches are in offset order."""
        newest = True
        for base in reversed(base_offsets(self.folder)):
            try:
                fd = open_descriptor(path_of(self.folder, base), os.O_RDONLY)
            except FileNotFoundError:
                return
            try:
                yield from self._blocks(fd, base, newest)
            finally:
                os.close(fd)
            newest = False

    def _blocks(self, fd: int, base: int, newest: bool) -> Iterator[list[ScannedBatch]]:
        """Yield the blocks of one segment, newest first."""
        end = os.fstat(fd).st_size
        for start in self._starts(fd, base, end):
            yield self._block(fd, base, start, end, newest)
            end = start

    def _starts(self, fd: int, base: int, end: int) -> list[int]:
        """The start positions of the blocks, in descending order down to 0."""
        starts: list[int] = []
        for position in reversed([0, *index.positions(self._index(fd, base))]):
            if position < end and (position == 0 or end - position >= BLOCK_BYTES):
                starts.append(position)
                end = position
        return starts

    def _block(self, fd: int, base: int, start: int, end: int, newest: bool) -> list[ScannedBatch]:
        batches: list[ScannedBatch] = []
        for batch in scan(lambda position, size: read_at(fd, min(size, end - position), position), start, base):
            if isinstance(batch, DamagedBatch):
                if not newest or not self._is_being_written(base, batch):
                    self._recheck_batch(fd, base, batch)  # if valid now, it was written after this scan began
                break
            batches.append(batch)
        return batches

    def _batches(self, offset: int, bytes_max: int) -> list[ScannedBatch]:
        base, position = self._locate(offset)
        if base < 0:
            return []
        while True:
            batches, position = self._take(base, position, offset, bytes_max)
            if batches:
                if batches[0].header.base_offset > offset:
                    self._check_gap(offset, batches[0].header.base_offset)
                self._next = (batches[-1].header.last_offset + 1, base, position)
                return batches
            following = next((other for other in base_offsets(self.folder) if other > base), None)
            if following is None:
                return []
            if not self._is_current(self._file(base), base):  # compacted, perhaps together with those that followed
                self.close()
                return self._batches(offset, bytes_max)
            if (
                position >= os.fstat(self._file(base)).st_size
            ):  # checked after seeing the successor, so this segment is finished
                base, position = following, 0

    def _locate(self, offset: int) -> tuple[int, int]:
        """The segment and position from which to scan for `offset`. The segment is -1 if there is none."""
        if self._next and self._next[:2] == (offset, self._fd_base) and self._is_current(self._fd, self._fd_base):
            return self._next[1], self._next[2]
        self.close()
        bases = base_offsets(self.folder)
        if not bases:
            return -1, 0
        if offset < bases[0]:
            self._check_gap(offset, bases[0])
            raise NotFound(
                f"cannot read offset {offset} of {self.folder.name}: the record was deleted",
                code="offset_gone",
                first=bases[0],
                hint="resume from the earliest offset",
            )
        base = max(base for base in bases if base <= offset)
        return base, index.position_of(self._index(self._file(base), base), offset - base)

    def _check_gap(self, first: int, end: int) -> None:
        """Raise if a lost segment explains this gap. Gaps from retention and compaction are legitimate."""
        for lost in lost_segments(self.folder).values():
            if lost.base < end and lost.end_offset > first:
                raise lost.error(self.folder)

    def _take(self, base: int, position: int, offset: int, bytes_max: int) -> tuple[list[ScannedBatch], int]:
        """Scan a segment from `position` for batches at or past `offset`. Return them and the next position."""
        batches: list[ScannedBatch] = []
        size = 0
        for batch in scan(reading(self._file(base)), position, base):
            if isinstance(batch, DamagedBatch):
                if batches or (base == base_offsets(self.folder)[-1] and self._is_being_written(base, batch)):
                    break
                self._recheck_batch(self._file(base), base, batch)
                return self._take(base, batch.position, offset, bytes_max)
            position = batch.position + batch.header.size
            if batch.header.last_offset >= offset:
                batches.append(batch)
                size += batch.header.size
                if size >= bytes_max:
                    break
        return batches, position

    def _recheck_batch(self, fd: int, base: int, bad: DamagedBatch) -> None:
        """Reread a bad batch and raise `Corrupt`, unless it is now valid because its write has completed."""
        batch = next(scan(reading(fd), bad.position, base), bad)
        if isinstance(batch, DamagedBatch):
            raise damage_error(path_of(self.folder, base), batch)

    def _is_being_written(self, base: int, bad: DamagedBatch) -> bool:
        """Whether a bad batch in the newest segment lies beyond the recovery point."""
        return bad.position >= self._promised(base)

    def _promised(self, base: int) -> int:
        """The size of a segment according to the recovery point, or 0 if that refers to another segment."""
        point = read_point(self.folder)
        return point.trusted(base, boot_id()) if point else 0

    def _is_current(self, fd: int, base: int) -> bool:
        """Whether this descriptor still refers to the segment, which compaction may have replaced."""
        try:
            return os.path.samestat(os.fstat(fd), path_of(self.folder, base).stat())
        except FileNotFoundError:
            return False

    def _index(self, fd: int, base: int) -> bytes:
        """The offset index of this open file, or empty bytes if a compaction may have made them inconsistent."""
        data = self._read_sidecar(base, INDEX)
        return b"" if (self.folder / PLAN_NAME).exists() or not self._is_current(fd, base) else data

    def _read_sidecar(self, base: int, suffix: str) -> bytes:
        """Read an index file. A missing one only slows the search."""
        try:
            data = read_file(path_of(self.folder, base, suffix))
        except FileNotFoundError:
            return b""
        entry = index.OFFSET_SIZE if suffix == INDEX else index.TIME_SIZE
        return data[: len(data) - len(data) % entry]

    def _file(self, base: int) -> int:
        if self._fd_base != base:
            self.close()
            self._fd = open_descriptor(path_of(self.folder, base), os.O_RDONLY)
            self._fd_base = base
        return self._fd
