"""Reads a topic as chunks: runs of committed records with a digest of their content.

Every query fetches the records that it needs, so the broker checks permissions and checksums each time. Fetching is
cheap; only unpacking and converting are worth caching. Chunks end at fixed offsets, so appends and retention change
only the first and last chunk of a partition.

A chunk omits the copies that a redrive has appended, because their originals are in the topic too.

Read next: `historian/queries/conversion.py`, `historian/charts/topic_scan.py`.
"""

import hashlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any

import msgspec

from headworks.errors import Unavailable
from headworks.history.archive_groups import archive_of
from headworks.streams.client.dead_letters import Original, as_original, has_redriven, is_copy, original_of
from headworks.streams.client.interface import END, START, KafkaClient, RecordBatch, StoredBatch, TopicPartition
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.log.record_batch import Fields, Record, search_keys, unpack_into

CHUNK_OFFSETS, CHUNK_BYTES_MAX = 32_768, 8 << 20
CHUNK_RECORDS_MIN = 1024  # a smaller chunk continues, even into the next partition
READ_AHEAD_BYTES_MAX = 16 << 20  # of later partitions, plus one response
WAIT_MS = 10_000  # for records that are known to exist
# A batch that is still packed, or one record of an external cluster; the bytes that identify it; its record count.
_Piece = tuple[StoredBatch | Record, bytes, int]
OffsetRanges = dict[TopicPartition, range]
IsMissing = Callable[[Original], bool]  # whether a history lacks a record that its archive has dead-lettered
TopicPart = tuple[OffsetRanges, range, IsMissing | None]  # the records at these offsets, with these timestamps


class Chunk:
    """Equal digests mean equal records, unless reading them has cleared `is_cacheable`."""

    def __init__(self, topic: str = "", is_missing: IsMissing | None = None) -> None:
        self._topic, self._is_missing = topic, is_missing
        self.is_cacheable = True
        self._sources: list[tuple[StoredBatch | Record, range]] = []
        self._hash = hashlib.sha256()
        self.count = self.size_bytes = 0

    def add(self, piece: _Piece, offsets: range) -> None:
        """Append the records of a piece that have these offsets."""
        source, data, count = piece
        self._sources.append((source, offsets))
        if isinstance(source, StoredBatch) and source.header.base_offset < offsets.start:
            self._hash.update(b"from %d" % offsets.start)
        if isinstance(source, StoredBatch) and source.header.last_offset >= offsets.stop:
            self._hash.update(b"until %d" % offsets.stop)
        self._hash.update(data)
        self.count += count
        self.size_bytes += len(data)

    @property
    def digest(self) -> bytes:
        """Does not unpack the records."""
        return self._hash.digest()

    def records(self) -> Iterator[Record]:
        """Unpacks one batch at a time, because a compressed chunk can be much larger than its bytes."""
        for source, offsets in self._sources:
            if not isinstance(source, StoredBatch):
                records = [source]
            elif source.header.base_offset not in offsets or source.header.last_offset not in offsets:
                records = [record for record in source.records if record.offset in offsets]
            else:
                records = source.records
            yield from self._without_copies(records) if has_redriven(records) else records

    def _without_copies(self, rows: Sequence[Fields]) -> list[Record]:
        """A copy that is on its way to an archive stands in for an original that the history lacks."""
        kept = []
        for record in map(Record._make, rows):
            if not is_copy(record, self._topic):
                kept.append(record)
            elif (original := original_of(record, self._topic)) and archive_of(original.group):
                self.is_cacheable = False
                if self._is_missing is not None and self._is_missing(original):
                    kept.append(as_original(record))
        return kept

    def groups(self, records_min: int, keys: Sequence[bytes] = ()) -> Iterator[list[Fields]]:
        """The records as plain tuples, which is faster. A group also ends after `CHUNK_BYTES_MAX` of values.

        With `keys`, records that have another key may be omitted.
        """
        group, size_bytes = list[Fields](), 0
        for source, offsets in self._sources:
            rows: list[Any] = [source]
            if isinstance(source, StoredBatch):
                rows = search_keys(source.data, keys) if keys else unpack_into(tuple, source.data)
            is_partial = rows and (rows[0][-1] not in offsets or rows[-1][-1] not in offsets)
            if is_partial:
                rows = [row for row in rows if row[-1] in offsets]
            group += self._without_copies(rows) if has_redriven(rows) else rows
            size_bytes += sum(map(len, filter(None, map(itemgetter(1), rows))))
            if group and (len(group) >= records_min or size_bytes >= CHUNK_BYTES_MAX):
                yield group
                group, size_bytes = [], 0
        if group:
            yield group


def offset_ranges(cluster: KafkaClient, name: str, since_ms: int, *, only: int | None = None) -> OffsetRanges:
    """The offsets from a time on. Timestamps can be out of order, so each partition is read to its end."""
    partitions = [partition for partition in partitions_of(cluster, name) if only in (None, partition[1])]
    ends, starts = cluster.offsets(partitions, END), cluster.offsets(partitions, since_ms if since_ms > 0 else START)
    return {partition: range(starts[partition], ends[partition]) for partition in partitions}


def chunks_in(cluster: KafkaClient, ranges: OffsetRanges, is_missing: IsMissing | None = None) -> Iterator[Chunk]:
    """The records at these offsets of one topic."""
    topic = next((name for name, _ in ranges), "")
    chunk, previous = Chunk(topic, is_missing), None
    for partition, piece in _pieces(cluster, ranges):
        source = piece[0]
        offset = source.header.base_offset if isinstance(source, StoredBatch) else source.offset
        span = partition, offset // CHUNK_OFFSETS
        if chunk.size_bytes >= CHUNK_BYTES_MAX or (span != previous and chunk.count >= CHUNK_RECORDS_MIN):
            yield chunk
            chunk = Chunk(topic, is_missing)
        chunk.add(piece, ranges[partition])
        previous = span
    if chunk.count:
        yield chunk


def records_in(cluster: KafkaClient, parts: Iterable[TopicPart]) -> Iterator[Record]:
    """Part by part, and partition by partition."""
    for ranges, times, is_missing in parts:
        for chunk in chunks_in(cluster, ranges, is_missing):
            yield from (record for record in chunk.records() if record.timestamp_ms in times)


def _pieces(cluster: KafkaClient, ranges: dict[TopicPartition, range]) -> Iterator[tuple[TopicPartition, _Piece]]:
    """Partition by partition. Later ones are read ahead, because an external cluster is slow to switch between them."""
    pending = {partition: offsets.start for partition, offsets in ranges.items() if offsets}
    queues, queued_bytes = {partition: deque[_Piece]() for partition in pending}, 0
    for partition, queue in queues.items():
        while queue or partition in pending:
            if queue:
                queued_bytes -= len(queue[0][1])
                yield partition, queue.popleft()
                continue
            wanted = pending if queued_bytes < READ_AHEAD_BYTES_MAX else {partition: pending[partition]}
            for batch in _fetch(cluster, wanted):
                if (topic_partition := (batch.topic, batch.partition)) in pending:
                    for piece in _split(batch, range(pending[topic_partition], ranges[topic_partition].stop)):
                        queues[topic_partition].append(piece)
                        queued_bytes += len(piece[1])
                    pending[topic_partition] = batch.following
                    if batch.following >= ranges[topic_partition].stop:
                        del pending[topic_partition]


def _fetch(cluster: KafkaClient, offsets: dict[TopicPartition, int]) -> list[RecordBatch]:
    if batches := cluster.persist(lambda: list(cluster.fetch(dict(offsets), WAIT_MS))):
        return batches
    name, _ = next(iter(offsets))
    raise Unavailable(f"cannot read all of {name}: the broker returned no records", hint="run the query again")


def _split(batch: RecordBatch, offsets: range) -> list[_Piece]:
    """The batches of an external cluster differ from one read to the next, so only their records are comparable."""
    if isinstance(batch, StoredBatch):
        is_needed = batch.counts and batch.header.base_offset < offsets.stop
        return [(batch, batch.data, batch.header.records)] if is_needed else []
    return [(record, msgspec.msgpack.encode(record), 1) for record in batch.records if record.offset in offsets]
