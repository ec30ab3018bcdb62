"""Writes a partition as Kafka segment files in which every committed record keeps its offset.

A producer cannot reproduce the gaps that retention, compaction and transactions leave, but Kafka loads and replicates a
log that has them. Batches lose their producer ids, which Kafka would assign again, and hence their transactions.
"""

import hashlib
import struct
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import google_crc32c

from headworks.errors import Corrupt
from headworks.streams.client.interface import KafkaClient, StoredBatch, TopicPartition
from headworks.streams.log.record_batch import CRC_FROM, HEADER_SIZE, BatchHeader
from headworks.streams.log.topic_settings import INT_MAX, TopicSettings

_HEADER = struct.Struct(">qiibIhiqqqhii")
_TRANSACTIONAL = 0x10


class PartitionCopy(NamedTuple):
    """The offset range of a copied partition, and the SHA-256 digest of its batches."""

    start: int
    end: int
    records: int
    digest: bytes


def read_batches(
    client: KafkaClient, partition: TopicPartition, start: int, end: int, *, compacted: bool = False
) -> Iterator[StoredBatch]:
    """All batches in an offset range. Raises Corrupt if the last ones are missing, unless compaction explains that."""
    while start < end:
        batches, following = client.stored(partition, start)
        if following <= start:
            if compacted:
                return
            raise Corrupt(f"cannot read {partition[0]}-{partition[1]}: offsets {start} to {end - 1} are missing")
        yield from batches
        start = following


def write_segments(
    batches: Iterator[StoredBatch], start: int, end: int, directory: Path, settings: TopicSettings
) -> PartitionCopy:
    """Write the segments without syncing them. Kafka builds the indexes when it loads them."""
    digest, records, file, base, first_ms = hashlib.sha256(), 0, None, start, 0
    with ExitStack() as opened:
        for header, body in _committed(batches, start, end):
            if (
                file is None
                or file.tell() >= settings.segment_bytes
                or header.max_timestamp_ms - first_ms > settings.segment_ms
                or header.last_offset - base > INT_MAX
            ):
                opened.close()
                base, first_ms = header.base_offset, header.max_timestamp_ms
                file = opened.enter_context((directory / f"{base:020}.log").open("wb"))
            data = _without_producer(header, body)
            file.write(data)
            digest.update(data)
            records += header.records
    if file is None:
        (directory / f"{start:020}.log").touch()
    return PartitionCopy(start, end, records, digest.digest())


def _committed(batches: Iterator[StoredBatch], start: int, end: int) -> Iterator[tuple[BatchHeader, bytes]]:
    """Empty batches, as compaction leaves them, preserve the first and the last offset on all replicas."""
    following, timestamp_ms = start, -1
    for batch in batches:
        timestamp_ms = batch.header.max_timestamp_ms
        if batch.counts and batch.header.records:
            if following == start and start < batch.header.base_offset:
                yield _empty(start, timestamp_ms)
            yield batch.header, batch.data[HEADER_SIZE:]
            following = batch.following
    if following == start and start < end - 1:
        yield _empty(start, timestamp_ms)
    if following < end:
        yield _empty(end - 1, timestamp_ms)


def _empty(offset: int, timestamp_ms: int) -> tuple[BatchHeader, bytes]:
    return BatchHeader(offset, HEADER_SIZE - 12, 0, 2, 0, 0, 0, -1, timestamp_ms, -1, -1, -1, 0), b""


def _without_producer(header: BatchHeader, body: bytes) -> bytes:
    attributes = header.attributes & ~_TRANSACTIONAL
    header = header._replace(leader_epoch=0, attributes=attributes, producer_id=-1, producer_epoch=-1, base_sequence=-1)
    crc = google_crc32c.extend(google_crc32c.value(_HEADER.pack(*header)[CRC_FROM:]), body)
    return _HEADER.pack(*header._replace(crc=crc)) + body
