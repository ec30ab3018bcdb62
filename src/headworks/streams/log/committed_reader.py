"""Reads a topic's committed records from the broker's files, in any process, without a connection or a lock.

    with CommittedReader(home / "data" / "orders-0") as reader:
        records, offset = reader.read(offset)

Like a `read_committed` client, it sees only durable records that belong to no open or aborted transaction. A
transaction's marker follows its records, so the reader looks ahead for markers and returns the records before the first
undecided transaction. A marker counts before it is synced, because it only repeats a durable decision. The only state
is the open files; the caller tracks the offset.
"""

from collections.abc import Iterable
from pathlib import Path

from headworks.streams.log.producer_state import CONTROL, TRANSACTIONAL
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record, unpack
from headworks.streams.log.recovery.inventory import read_point
from headworks.streams.log.recovery.recovery_point import RecoveryPoint
from headworks.streams.log.recovery.scan import CHUNK_BYTES, ScannedBatch
from headworks.streams.log.segment import base_offsets, boot_id
from headworks.streams.log.transaction_marker import read_end_marker


class CommittedReader:
    """Reads one partition. Not thread-safe."""

    def __init__(self, directory: Path) -> None:
        self.folder = directory
        self._reader = Reader(directory)

    def __enter__(self) -> CommittedReader:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the open file. The reader remains usable."""
        self._reader.close()

    def first_offset(self) -> int:
        """The oldest retained offset."""
        return self._reader.first_offset()

    def end(self) -> int:
        """The offset after the last durable record. It never decreases unless the topic is recreated."""
        point = read_point(self.folder)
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
        """Return the committed records from `offset` on, if any, and the next offset to read.

        Like `Reader.read`, raises `NotFound` if retention has deleted `offset`.
        """
        scanned: list[ScannedBatch] = []
        next_offset = offset
        while more := self._synced(next_offset, bytes_max):
            scanned += more
            next_offset = more[-1].header.last_offset + 1
            settled, end = decided_records(scanned, offset)
            if settled or end == next_offset:
                return settled, end
        if not scanned:
            return [], offset
        markers = [batch for batch in self._reader.batches(next_offset, bytes_max) if batch.header.attributes & CONTROL]
        settled, end = decided_records([*scanned, *markers], offset)
        return settled, min(end, next_offset)  # a later offset might not survive a power failure

    def _synced(self, offset: int, bytes_max: int) -> list[ScannedBatch]:
        """Read only durable batches. The broker writes the recovery point after each sync."""
        point = read_point(self.folder)
        batches = self._reader.batches(offset, bytes_max) if point else []
        if not batches or point is None:
            return []
        base = self._reader.segment
        if base < point.base_offset:
            return batches
        size = self._durable_bytes(point) if base == point.base_offset else 0
        return [batch for batch in batches if batch.position + batch.header.size <= size]

    def _durable_bytes(self, point: RecoveryPoint) -> int:
        """The durable size of the segment. The broker counts bytes as written once they are in the redo log."""
        return point.trusted(point.base_offset, boot_id())


def decided_records(batches: Iterable[ScannedBatch], offset: int) -> tuple[list[Record], int]:
    """Return the committed records from `offset` to the first undecided transaction, and the next offset. Pure."""
    batches = list(batches)
    commits: dict[int, bool] = {}  # by producer: whether its next marker commits
    visibility: list[bool | None] = []
    for header, _, data in reversed(batches):
        if header.attributes & CONTROL:
            marker = read_end_marker(data)
            if marker:
                commits[header.producer_id] = marker[0]
            visibility.append(False)
        else:
            visibility.append(commits.get(header.producer_id) if header.attributes & TRANSACTIONAL else True)
    records: list[Record] = []
    end = offset
    for (header, _, data), visible in zip(batches, reversed(visibility), strict=True):
        if visible is None and header.records:
            break
        if visible:
            records += [record for record in unpack(data) if record.offset >= offset]
        end = header.last_offset + 1
    return records, end
