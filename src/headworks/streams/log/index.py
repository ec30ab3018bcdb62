"""The two sparse indexes beside a segment, in Kafka's format. Pure.

An `.index` entry has 8 bytes: an offset relative to the segment's base (4) and the position in the `.log` file of the
batch that *ends* with this offset (4). A `.timeindex` entry has 12: the largest timestamp so far (8) and the relative
offset of the last record in its batch (4). An entry is added every `INTERVAL_BYTES`, so a lookup yields only a starting
point for a scan.

The same `Indexer` runs when a segment is written and when its indexes are rebuilt, so the results are identical.
"""

import struct

from headworks.streams.log.record_batch import BatchHeader

INTERVAL_BYTES = 4096
OFFSET_SIZE = 8
TIME_SIZE = 12
_OFFSET = struct.Struct(">ii")
_TIME = struct.Struct(">qi")
_POSITION = struct.Struct(">4xi")


class Indexer:
    """Produces the index entries that are due after each batch."""

    def __init__(self, base_offset: int) -> None:
        self.base_offset = base_offset
        self.timestamp_ms_max = -1
        self._timestamp_offset = base_offset
        self._timestamp_written = -1
        self._since_bytes = 0

    def add(self, header: BatchHeader, position: int) -> tuple[bytes, bytes]:
        """Entries for `.index` and `.timeindex` (mostly empty) after the batch that begins at `position`."""
        self._add_batch(header)
        entry = times = b""
        if self._since_bytes > INTERVAL_BYTES:
            entry = _OFFSET.pack(header.last_offset - self.base_offset, position)
            times = self.finish()
            self._since_bytes = 0
        self._since_bytes += header.size
        return entry, times

    def finish(self) -> bytes:
        """Return the `.timeindex` entry for the largest timestamp, or empty bytes if it was already written."""
        if self.timestamp_ms_max <= self._timestamp_written:
            return b""
        self._timestamp_written = self.timestamp_ms_max
        return _TIME.pack(self.timestamp_ms_max, self._timestamp_offset - self.base_offset)

    def resume(self, header: BatchHeader, times: bytes) -> None:
        """Continue an existing index. `header` belongs to the batch that the last `.index` entry points to."""
        if times:
            self._timestamp_written, relative = _TIME.unpack_from(times, len(times) - TIME_SIZE)
            self.timestamp_ms_max, self._timestamp_offset = self._timestamp_written, self.base_offset + relative
        self._add_batch(header)
        self._since_bytes = header.size

    def _add_batch(self, header: BatchHeader) -> None:
        if header.max_timestamp_ms > self.timestamp_ms_max:
            self.timestamp_ms_max, self._timestamp_offset = header.max_timestamp_ms, header.last_offset


def position_of(index: bytes, relative: int) -> int:
    """The position in the `.log` file from which to scan for this relative offset."""
    slot = _last(index, OFFSET_SIZE, relative, _OFFSET)
    return 0 if slot < 0 else int(_OFFSET.unpack_from(index, slot * OFFSET_SIZE)[1])


def batch_before(index: bytes, position: int) -> int:
    """The position of the last indexed batch that starts at or before `position`."""
    slot = _last(index, OFFSET_SIZE, position, _POSITION)
    return 0 if slot < 0 else int(_POSITION.unpack_from(index, slot * OFFSET_SIZE)[0])


def offset_before(times: bytes, timestamp_ms: int) -> int:
    """The relative offset from which to scan for the first record at or after `timestamp_ms`."""
    slot = _last(times, TIME_SIZE, timestamp_ms - 1, _TIME)
    return 0 if slot < 0 else int(_TIME.unpack_from(times, slot * TIME_SIZE)[1])


def positions(index: bytes) -> list[int]:
    """All indexed positions, in order."""
    return [position for _, position in _OFFSET.iter_unpack(index)]


def last_timestamp(times: bytes) -> int:
    """The largest indexed timestamp, or -1 if the index is empty."""
    return int(_TIME.unpack_from(times, len(times) - TIME_SIZE)[0]) if times else -1


def is_plausible(index: bytes, times: bytes, log_size: int) -> bool:
    """Whether both indexes are consistent with a `.log` file of this size. If not, they are rebuilt."""
    if len(index) % OFFSET_SIZE or len(times) % TIME_SIZE or (log_size and not times):
        return False
    return not index or positions(index)[-1] < log_size


def _last(index: bytes, size: int, target: int, entry: struct.Struct) -> int:
    """Binary search for the last entry whose first field is at most `target`. Return its number, or -1."""
    low, high = 0, len(index) // size
    while low < high:
        middle = (low + high) // 2
        if int(entry.unpack_from(index, middle * size)[0]) <= target:
            low = middle + 1
        else:
            high = middle
    return low - 1
