"""Buffers the fetch responses of a topic source, so that each record crosses the network once.

A response holds more records than one transaction should, so the rest is kept for the next reads. The buffer also
remembers the timestamps that it has seen, which give the age of the backlog without a second fetch.

Read next: `topics.py`.
"""

import time
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol

from headworks.errors import Refused, Unavailable
from headworks.records.frames import Frame
from headworks.streams.client.connection import CANCELLED
from headworks.streams.client.interface import KafkaClient, RecordBatch, StoredBatch
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import error_codes

BATCH_RECORDS_MAX = 1000  # per partition and read; a stored batch is not split
FULL_BYTES, FULL_RECORDS = 512 << 10, 500  # such a response may have been cut off by a limit of its client
STALLED_S = 30.0
SPANS_MAX = 256  # per partition; beyond that, the newest span grows


class _Span(NamedTuple):
    """A range of offsets, and the timestamp of its first record."""

    start: int
    end: int
    timestamp_ms: int


class SharedFetch(Protocol):
    """The fetch that the stages of a worker share; see `tick/reader.py`."""

    def take(self, client: KafkaClient, offsets: Mapping[int, int], wait_s: float) -> Sequence[RecordBatch] | None:
        """The next batch of each partition that has one; None if the caller must fetch by itself."""

    def leave(self) -> None:
        """Fetch nothing until the next `take`."""

    def once[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """A result that all stages need in the same round of a tick, such as the end of a topic."""


class FetchBuffer:
    """Reads one topic. Offsets are given by partition."""

    def __init__(self, client: KafkaClient, topic: str, shared: SharedFetch | None = None) -> None:
        self._client, self._topic, self._shared = client, topic, shared
        self._batches = defaultdict[int, deque[RecordBatch]](deque)
        self._offsets: dict[int, int] = {}  # of the next read
        self._spans = defaultdict[int, deque[_Span]](deque)
        self._peeked = False
        self.records_max = BATCH_RECORDS_MAX

    def clear(self) -> None:
        """Drop the buffered records. The timestamps stay, so retries during an outage of the target fetch nothing."""
        self._batches.clear()
        self._offsets.clear()
        if self._shared is not None:
            self._shared.leave()

    def read(self, offsets: Mapping[int, int], wait_s: float) -> dict[int, tuple[Sequence[Record], int]]:
        """The next records of each partition that has advanced, and the offset after them."""
        self._seek(offsets)
        if not any(self._batches[partition] for partition in offsets):
            self._fetch(offsets, wait_s)
        elif self._peeked:  # add the records that have arrived since
            self._fetch(offsets, 0.0)
        self._peeked = False
        return {partition: self._take(partition) for partition in offsets if self._batches[partition]}

    def fetched_until(self, partition: int) -> int:
        """The offset after the records that were read or are buffered. Retention can no longer take those away."""
        batches = self._batches[partition]
        return batches[-1].following if batches else self._offsets.get(partition, 0)

    def oldest_ms(self, offsets: Mapping[int, int]) -> int:
        """Approximately the earliest timestamp at these offsets; 0 if no record follows them."""
        timestamps = self._timestamps(offsets)
        if not timestamps and not any(self._batches.values()):
            self._seek({number: max(offset, self._offsets.get(number, 0)) for number, offset in offsets.items()})
            self._fetch(self._offsets, 0.0, is_shared=False)
            self._peeked, timestamps = True, self._timestamps(offsets)
        return min(timestamps, default=0)

    def release(self, offsets: Mapping[int, int]) -> None:
        """Forget the timestamps before these offsets."""
        for partition, offset in offsets.items():
            spans = self._spans[partition]
            while spans and not spans[0].start <= offset < spans[0].end:
                spans.popleft()

    def _timestamps(self, offsets: Mapping[int, int]) -> list[int]:
        for partition, start in offsets.items():
            if not self._spans[partition]:
                for batch in self._batches[partition]:
                    if records := [record for record in batch.records if record.offset >= start]:
                        self._spans[partition].append(_Span(start, batch.following, records[0].timestamp_ms))
                        break
        return [spans[0].timestamp_ms for partition in offsets if (spans := self._spans[partition])]

    def _seek(self, offsets: Mapping[int, int]) -> None:
        for partition, offset in offsets.items():
            if self._offsets.get(partition) != offset:
                self._batches[partition].clear()
                self._offsets[partition] = offset

    def _fetch(self, offsets: Mapping[int, int], wait_s: float, *, is_shared: bool = True) -> None:
        following = {
            partition: buffered[-1].following if (buffered := self._batches[partition]) else offset
            for partition, offset in offsets.items()
        }
        try:
            batches = self._shared.take(self._client, following, wait_s) if self._shared and is_shared else None
            if batches is None:
                request = {(self._topic, partition): offset for partition, offset in following.items()}
                batches = list(self._client.fetch(request, int(wait_s * 1000)))
            for batch in batches:
                self._batches[batch.partition].append(batch)
        except Unavailable as error:
            if error.code != CANCELLED:  # otherwise the stage is stopping
                raise
        except Refused as error:
            if error.code != f"kafka_{error_codes.OFFSET_OUT_OF_RANGE}":
                raise
            raise Unavailable(error.message) from error  # the source finds a valid offset when it resumes

    def _take(self, partition: int) -> tuple[Sequence[Record], int]:
        batches, spans = self._batches[partition], self._spans[partition]
        start = end = self._offsets[partition]
        taken, count = list[RecordBatch](), 0
        while batches and count < self.records_max and not (taken and _begins_before(batches[0], end)):
            taken.append(batch := batches.popleft())
            count += batch.header.records * batch.counts if isinstance(batch, StoredBatch) else len(batch.records)
            end = batch.following
        records: Sequence[Record] = Frame.decoded(taken)  # it may be one that other stages share
        if records and records[0].offset < start:
            records = [record for record in records if record.offset >= start]
        self._offsets[partition] = end
        if len(spans) >= SPANS_MAX:
            spans[-1] = spans[-1]._replace(end=end)
        elif records:  # a span includes the transaction markers before it
            spans.append(_Span(min(start, spans[-1].end) if spans else 0, end, records[0].timestamp_ms))
        return records, end


def _begins_before(batch: RecordBatch, offset: int) -> bool:
    """A shared frame joins several stored batches, some of which this reader may have fetched by itself."""
    return not isinstance(batch, StoredBatch) and bool(batch.records) and batch.records[0].offset < offset


def is_full(batches: Sequence[RecordBatch]) -> bool:
    """Whether a response has probably left records behind."""
    stored_bytes = sum(len(batch.data) for batch in batches if isinstance(batch, StoredBatch))
    records = [record for batch in batches if not isinstance(batch, StoredBatch) for record in batch.records]
    if len(records) >= FULL_RECORDS:
        return True
    return stored_bytes + sum(len(record.value or b"") for record in records) >= FULL_BYTES


def read_until(client: KafkaClient, topic: str, starts: Mapping[int, int], ends: Mapping[int, int]) -> Iterator[Record]:
    """Yield the committed records between these offsets, in order within each partition."""
    buffer, offsets, advanced_at = FetchBuffer(client, topic), dict(starts), time.monotonic()
    while unread := {number: offset for number, offset in offsets.items() if offset < ends[number]}:
        for number, (records, following) in buffer.read(unread, 0.5).items():
            yield from (record for record in records if record.offset < ends[number])
            offsets[number], advanced_at = following, time.monotonic()
        if time.monotonic() - advanced_at > STALLED_S:
            raise Unavailable(f"cannot read {topic} to its end")
