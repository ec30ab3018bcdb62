"""Reads the committed records of a topic from the broker's files: in any process, without a connection or a lock.

    with CommittedReader(home / "data" / "orders-0") as reader:
        records, offset = reader.read(offset)

It sees what a client with `read_committed` sees: records that are on the disk and belong to no transaction that is
open or aborted. Whether a transaction counts is said by its marker, which comes after its records, so it
looks ahead until it finds the markers of what it has read, and gives out what lies before the first that is missing.
A marker counts before it is synced, because it only repeats a durable decision.
It keeps nothing but open files; the offset is the caller's.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from headworks.streams.log.producer_state import CONTROL, TRANSACTIONAL
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record, unpack
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.recovery_point import RecoveryPoint, decode_point
from headworks.streams.log.recovery.scan import CHUNK_BYTES, ScannedBatch
from headworks.streams.log.segment import base_offsets, boot_id
from headworks.streams.log.transaction_marker import read_end_marker


class CommittedReader:
    """Reads one partition. Not thread-safe."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._reader = Reader(folder)

    def __enter__(self) -> CommittedReader:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Give the open file back; the reader may be used again."""
        self._reader.close()

    def first_offset(self) -> int:
        """The oldest offset still kept."""
        return self._reader.first_offset()

    def end(self) -> int:
        """The offset after the last record that is on the disk. It never goes back while the topic is the same."""
        point = self._point()
        if point is None:
            return 0
        segments = base_offsets(self.folder)
        for block in self._reader.backward():
            for batch in reversed(block):
                base = max(base for base in segments if base <= batch.header.base_offset)
                if base < point.base_offset or (
                    base == point.base_offset and batch.position + batch.header.size <= self._durable_bytes(point)
                ):
                    return batch.header.last_offset + 1
        return point.base_offset

    def read(self, offset: int, bytes_max: int = CHUNK_BYTES) -> tuple[list[Record], int]:
        """Committed records from `offset` on, and from where to read next; none when there is nothing new.

        `NotFound` as `Reader.read` when retention was faster.
        """
        found: list[ScannedBatch] = []
        following = offset
        while more := self._synced(following, bytes_max):
            found += more
            following = more[-1].header.last_offset + 1
            settled, end = decided_records(found, offset)
            if settled or end == following:
                return settled, end
        if not found:
            return [], offset
        markers = [batch for batch in self._reader.batches(following, bytes_max) if batch.header.attributes & CONTROL]
        settled, end = decided_records([*found, *markers], offset)
        return settled, min(end, following)  # a power cut could take a later offset back

    def _synced(self, offset: int, bytes_max: int) -> list[ScannedBatch]:
        """Batches that are on the disk. The broker writes the recovery point after each sync."""
        point = self._point()
        found = self._reader.batches(offset, bytes_max) if point else []
        if not found or point is None:
            return []
        base = self._reader.segment
        if base < point.base_offset:
            return found
        size = self._durable_bytes(point) if base == point.base_offset else 0
        return [batch for batch in found if batch.position + batch.header.size <= size]

    def _durable_bytes(self, point: RecoveryPoint) -> int:
        """The broker counts bytes as written only when the redo log has them."""
        return point.trusted(point.base_offset, boot_id())

    def _point(self) -> RecoveryPoint | None:
        try:
            return decode_point((self.folder / POINT_NAME).read_bytes())
        except FileNotFoundError:
            return None


def decided_records(batches: Iterable[ScannedBatch], offset: int) -> tuple[list[Record], int]:
    """The records from `offset` on whose fate is known, and the offset after them. Pure."""
    batches = list(batches)
    fates: dict[int, bool] = {}  # by producer: what its next marker says, seen from the end
    counts: list[bool | None] = []
    for header, _, data in reversed(batches):
        if header.attributes & CONTROL:
            ended = read_end_marker(data)
            if ended:
                fates[header.producer_id] = ended[0]
            counts.append(False)
        else:
            counts.append(fates.get(header.producer_id) if header.attributes & TRANSACTIONAL else True)
    records: list[Record] = []
    end = offset
    for (header, _, data), fate in zip(batches, reversed(counts), strict=True):
        if fate is None and header.records:
            break
        if fate:
            records += [record for record in unpack(data) if record.offset >= offset]
        end = header.last_offset + 1
    return records, end
