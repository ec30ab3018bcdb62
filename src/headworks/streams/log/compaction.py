"""Log compaction, which keeps only the newest record of each key. Pure.

Offsets never change, so a reader at a removed offset gets the next surviving record. Compaction removes:

* superseded records, and all records of aborted transactions;
* *tombstones* (a key with a null value) and transaction markers, but only after `delete.retention.ms`, so that a reader
  from the start still sees the deletion. As in Kafka, the first compaction stores this *delete horizon* as the batch's
  base timestamp, and sets an attribute bit;
* never the header of a producer's last batch, because it holds the producer's last sequence number.

A batch that loses nothing keeps its bytes; others are rewritten uncompressed. Batches that cannot be decompressed are
left alone. `log_cleaner.py` applies this to files.
"""

import struct
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from hashlib import blake2b

import google_crc32c
from msgspec import Struct, field

from headworks.errors import Refused
from headworks.foundation.timeline import Moment
from headworks.streams.log.producer_state import CONTROL, TRANSACTIONAL, AbortedTransaction
from headworks.streams.log.record_batch import HEADER_SIZE, BatchHeader, Record, pack_at, unpack
from headworks.streams.log.transaction_marker import read_end_marker

DELETE_HORIZON = 0x40
_CODEC = 0x07
_AFTER_CRC = struct.Struct(">hiqqqhii")
_BEFORE_CRC = struct.Struct(">qiibI")


def short_key(key: bytes) -> bytes:
    """The key as stored in the offset map, which holds only a digest of long keys."""
    return key if len(key) <= 16 else blake2b(key, digest_size=17).digest()


class CompactionRules(Struct):
    """The inputs of a compaction. `last_offsets` holds the end of each active producer's last batch."""

    now_ms: int
    delete_retention_ms: int
    aborted: Mapping[int, Sequence[AbortedTransaction]] = field(default_factory=dict)  # of each producer, oldest first
    last_offsets: frozenset[int] = frozenset()
    latest: dict[bytes, int] = field(default_factory=dict)
    unreadable: int = 0  # batches with unknown keys, which block the removal of tombstones
    now: Moment | None = None  # `now_ms` with the history of the clock

    def has_passed(self, horizon_ms: int) -> bool:
        """Whether `delete.retention.ms` has elapsed since a horizon was set, allowing for clock steps."""
        if self.now is None or len(self.now.periods) == 1:
            return self.now_ms >= horizon_ms
        return self.now.age_s((horizon_ms - self.delete_retention_ms) / 1000) * 1000 >= self.delete_retention_ms

    def is_aborted(self, header: BatchHeader) -> bool:
        """Whether this batch belongs to an aborted transaction."""
        ranges = self.aborted.get(header.producer_id, ()) if header.attributes & TRANSACTIONAL else ()
        number = bisect_right(ranges, header.base_offset, key=lambda aborted: aborted.last_offset)
        return number < len(ranges) and ranges[number].first_offset <= header.base_offset

    def learn(self, header: BatchHeader, batch: bytes) -> None:
        """Record the newest offset of each key. Batches must be passed in order."""
        if header.attributes & CONTROL or not header.records or self.is_aborted(header):
            return
        try:
            for record in unpack(batch):
                if record.key is not None:
                    self.latest[short_key(record.key)] = record.offset
        except Refused:
            self.unreadable += 1


class BatchCleaner:
    """Compacts the batches of a partition, in order from the first."""

    def __init__(self, rules: CompactionRules) -> None:
        self.rules = rules
        self.markers_gone: list[int] = []
        self._unfinished: set[int] = set()  # producers with records left since their last marker

    def clean(self, header: BatchHeader, batch: bytes) -> bytes:
        """Return the batch unchanged, rewritten, or as empty bytes if it is removed."""
        if header.attributes & CONTROL:
            return self._clean_marker(header, batch)
        if self.rules.is_aborted(header):
            return self._emptied(header)
        if not header.records:
            return self._emptied(header)
        try:
            records = unpack(batch)
        except Refused:
            self._keep(header)
            return batch
        kept = [record for record in records if self._should_keep(header, record)]
        if not kept:
            return self._emptied(header)
        self._keep(header)
        dated = header.attributes & DELETE_HORIZON or all(record.value is not None for record in kept)
        if len(kept) == len(records) and dated:
            return batch
        horizon = header.base_timestamp_ms if header.attributes & DELETE_HORIZON else self._horizon(kept)
        return rewrite_batch(header, kept, horizon)

    def _keep(self, header: BatchHeader) -> None:
        if header.attributes & TRANSACTIONAL:
            self._unfinished.add(header.producer_id)

    def _horizon(self, records: Iterable[Record]) -> int | None:
        if all(record.value is not None for record in records):
            return None
        return self.rules.now_ms + self.rules.delete_retention_ms

    def _should_keep(self, header: BatchHeader, record: Record) -> bool:
        if record.key is None:
            return False
        if self.rules.latest.get(short_key(record.key), -1) > record.offset:
            return False
        return record.value is not None or not self._expired(header)

    def _expired(self, header: BatchHeader) -> bool:
        """Whether the delete horizon of this batch has passed."""
        dated = bool(header.attributes & DELETE_HORIZON)
        return dated and self.rules.has_passed(header.base_timestamp_ms) and not self.rules.unreadable

    def _emptied(self, header: BatchHeader) -> bytes:
        """Drop the batch, but keep its header if that holds a producer's last sequence number."""
        if header.producer_id < 0 or header.last_offset not in self.rules.last_offsets:
            return b""
        self._keep(header)
        return rewrite_batch(header, [], None)

    def _clean_marker(self, header: BatchHeader, batch: bytes) -> bytes:
        if read_end_marker(batch) is None:
            return batch
        if header.producer_id in self._unfinished:  # a marker must stay while its records do
            self._unfinished.discard(header.producer_id)
            return batch
        if not header.attributes & DELETE_HORIZON:
            return rewrite_batch(header, unpack(batch), self.rules.now_ms + self.rules.delete_retention_ms)
        if not self._expired(header):
            return batch
        self.markers_gone.append(header.base_offset)
        return b""


def rewrite_batch(header: BatchHeader, records: Sequence[Record], horizon_ms: int | None) -> bytes:
    """Rebuild the batch, uncompressed, with only these records. Offsets and producer are preserved."""
    base_ms = header.base_timestamp_ms if horizon_ms is None else horizon_ms
    attributes = header.attributes & ~_CODEC & ~DELETE_HORIZON | (0 if horizon_ms is None else DELETE_HORIZON)
    body = pack_at(records, header.base_offset, base_ms)
    after = _AFTER_CRC.pack(
        attributes,
        header.last_offset_delta,
        base_ms,
        max((record.timestamp_ms for record in records), default=header.max_timestamp_ms),
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
        len(records),
    )
    crc = google_crc32c.extend(google_crc32c.value(after), body)
    length = HEADER_SIZE - 12 + len(body)
    return b"".join((_BEFORE_CRC.pack(header.base_offset, length, header.leader_epoch, 2, crc), after, body))


def is_dirty_enough(sizes: Mapping[int, int], cleaned_to: int, ratio_min: float) -> bool:
    """Whether the uncompacted share of these segments reaches `ratio_min`. `sizes` is keyed by base offset."""
    dirty = sum(size for base, size in sizes.items() if base >= cleaned_to)
    return dirty > 0 and dirty >= ratio_min * sum(sizes.values())
