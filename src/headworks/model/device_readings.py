"""The messages with which a live source reports the latest record of each key.

Records stay encoded until someone asks for them, because most are replaced unseen. A stage numbers its updates, and
each response has the highest number that the system process holds. So after a crash of that process, the stage resends
exactly what the snapshot lacks. Read next: `stage/live_delivery.py` and `values/devices.py`.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

import msgspec

PATH = "/v1/self/stage/devices"
RECORDS_MAX, BYTES_MAX = 50_000, 16 << 20  # of one stage
RECORD_BYTES_MAX, KEY_BYTES_MAX = 64 << 10, 1000


class LatestRecord(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`shape` is a hash of the field names: a device may send different fields in different messages."""

    key: str
    shape: int
    value: bytes
    time_ms: int
    number: int


class DeviceUpdate(msgspec.Struct, frozen=True):
    """The records of a stream that are numbered above `after`, oldest first. Each start of a stage is a new stream."""

    stream: str
    after: int
    topic: str
    source: str
    units: dict[str, str]
    records: list[LatestRecord]


class DeviceReceipt(msgspec.Struct, frozen=True):
    """The `after` of the stream's next update."""

    number: int


class LatestRecords:
    """The latest record of each key and shape. At a limit, the least recently updated ones are evicted."""

    def __init__(self) -> None:
        self._records: dict[tuple[str, int], LatestRecord] = {}
        self._size_bytes = 0

    def __iter__(self) -> Iterator[LatestRecord]:
        return iter(self._records.values())

    def __reversed__(self) -> Iterator[LatestRecord]:
        return reversed(self._records.values())

    def update(self, records: list[LatestRecord]) -> int:
        """Add records, and return how many were evicted."""
        for record in records:
            self.remove(record)
            self._records[record.key, record.shape] = record
            self._size_bytes += len(record.key) + len(record.value)
        count = len(self._records)
        while len(self._records) > RECORDS_MAX or self._size_bytes > BYTES_MAX:
            for record in list(islice(self, count // 100 + 1)):
                self.remove(record)
        return count - len(self._records)

    def remove(self, record: LatestRecord) -> None:
        """Remove the record with this key and shape, if there is one."""
        if (old := self._records.pop((record.key, record.shape), None)) is not None:
            self._size_bytes -= len(old.key) + len(old.value)
