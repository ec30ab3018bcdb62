"""Finds the first record at or after each of many offsets.

An external cluster needs up to a second to start reading a partition, so all partitions are read together, and one
batch serves all the offsets that it covers.
"""

from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from headworks.errors import Refused
from headworks.streams.client.interface import START, KafkaClient, RecordBatch, TopicPartition
from headworks.streams.protocol import error_codes

PartitionOffset = tuple[TopicPartition, int]


class NextRecord(NamedTuple):
    """Without a timestamp there is no record, and `offset` follows any transaction markers."""

    offset: int
    timestamp_ms: int | None = None


class _Search:
    """The progress in one partition."""

    def __init__(self) -> None:
        self.pending = deque[int]()  # ascending
        self._read_until = 0

    @property
    def position(self) -> int:
        return max(self._read_until, self.pending[0])

    def read(self, batch: RecordBatch) -> dict[int, NextRecord]:
        """Resolve the pending offsets that a batch covers."""
        resolved = {}
        for record in batch.records if self.pending else ():
            while self.pending and self.pending[0] <= record.offset:
                resolved[self.pending.popleft()] = NextRecord(record.offset, record.timestamp_ms)
        self._read_until = max(self._read_until, batch.following)
        return resolved

    def skip_to(self, start: int) -> None:
        """Drop the offsets of deleted records."""
        while self.pending and self.position < start:
            self.pending.popleft()


def next_records(client: KafkaClient, offsets: Iterable[PartitionOffset]) -> dict[PartitionOffset, NextRecord]:
    """The result omits the offsets that have been deleted, which retention may do at any time."""
    searches: dict[TopicPartition, _Search] = {}
    for partition, offset in sorted(set(offsets)):
        searches.setdefault(partition, _Search()).pending.append(offset)
    results: dict[PartitionOffset, NextRecord] = {}
    while positions := {partition: search.position for partition, search in searches.items() if search.pending}:
        try:
            batches = list(client.fetch(positions))
        except Refused as error:
            if error.code != f"kafka_{error_codes.OFFSET_OUT_OF_RANGE}":
                raise
            starts = client.offsets(list(positions), START)
            if all(positions[partition] >= start for partition, start in starts.items()):
                raise
            for partition, start in starts.items():
                searches[partition].skip_to(start)
            continue
        if not batches:
            break
        for batch in batches:
            partition = batch.topic, batch.partition
            results |= {(partition, offset): record for offset, record in searches[partition].read(batch).items()}
    for partition, search in searches.items():
        results |= {(partition, offset): NextRecord(max(offset, search.position)) for offset in search.pending}
    return results
