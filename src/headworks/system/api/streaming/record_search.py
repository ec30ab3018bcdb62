"""Searches a topic page by page, backwards from the newest record or forwards from a time or an offset.

A filter may match very few records, so a search stops after `SEARCH_S` and returns a cursor from which to continue.
Each record appears in exactly one page. Called by `records.py`.
"""

import heapq
import time
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice

from msgspec import Struct

from headworks.streams.client.interface import KafkaClient, TopicPartition
from headworks.streams.client.offset_ranges import fetch_retained
from headworks.streams.log.record_batch import Record

SEARCH_S = 2.0
STEP_RECORDS = 500  # per read, over all partitions; doubles until the page is full
STEP_RECORDS_MAX = 50_000
Test = Callable[[int, Record], bool]
Found = tuple[int, Record]  # partition and record


class Search(Struct):
    """The offset range of each partition that remains to be searched. The ranges shrink with every page."""

    ranges: dict[TopicPartition, tuple[int, int]]
    backwards: bool
    times_ms: range
    test: Test | None = None
    view: Callable[[Record], Record] | None = None  # transforms each record before `test` and the client see it

    @property
    def left(self) -> int:
        """The number of offsets that remain to be searched."""
        return sum(max(0, end - start) for start, end in self.ranges.values())

    def page(self, client: KafkaClient, limit: int) -> list[Found]:
        """Return up to `limit` matching records; fewer if the time is up or the ranges are exhausted."""
        deadline, step = time.monotonic() + SEARCH_S, STEP_RECORDS
        matches: list[Found] = []
        while self.left and len(matches) < limit:
            open_ranges = {partition: span for partition, span in self.ranges.items() if span[0] < span[1]}
            pieces = {
                partition: self._piece(*span, -(-step // len(open_ranges))) for partition, span in open_ranges.items()
            }
            remaining = limit - len(matches) + 1  # one extra, to detect that more remain
            read = {
                partition: self._truncate(self._read(client, partition, *piece), remaining)
                for partition, piece in pieces.items()
            }
            matches += self._take(pieces, read, limit - len(matches))
            if time.monotonic() > deadline:
                break
            step = min(STEP_RECORDS_MAX, step * 2)
        return matches

    def _piece(self, start: int, end: int, step: int) -> tuple[int, int]:
        return (max(start, end - step), end) if self.backwards else (start, min(end, start + step))

    def _truncate(self, records: Iterable[Record], remaining: int) -> list[Record]:
        """Keep the first `remaining` records in search order. A piece may have thousands of matches."""
        return list(deque(records, remaining) if self.backwards else islice(records, remaining))

    def _read(self, client: KafkaClient, partition: TopicPartition, start: int, end: int) -> Iterable[Record]:
        at = start
        while at < end:
            batches = client.persist(partial(fetch_retained, client, {partition: at}))
            if not batches:
                return
            for batch in batches:
                records = (record for record in batch.records if record.timestamp_ms in self.times_ms)
                for record in records if self.view is None else map(self.view, records):
                    if at <= record.offset < end and (self.test is None or self.test(partition[1], record)):
                        yield record
                at = max(at, batch.following)

    def _take(
        self, pieces: dict[TopicPartition, tuple[int, int]], read: dict[TopicPartition, list[Record]], remaining: int
    ) -> list[Found]:
        """Merge the records by time, preserving partition order, and advance the ranges. The excess is read again."""
        sign = -1 if self.backwards else 1
        streams = (
            [(sign * record.timestamp_ms, partition, record) for record in records[::sign]]
            for partition, records in read.items()
        )
        taken = list(islice(heapq.merge(*streams, key=lambda entry: entry[0]), remaining))
        counts = dict.fromkeys(pieces, 0)
        for _, partition, _ in taken:
            counts[partition] += 1
        last = {partition: record.offset for _, partition, record in taken}
        for partition, piece in pieces.items():
            start, end = self.ranges[partition]
            is_consumed = counts[partition] == len(read[partition])
            if self.backwards:
                self.ranges[partition] = (start, piece[0] if is_consumed else last.get(partition, end))
            else:
                self.ranges[partition] = (piece[1] if is_consumed else last.get(partition, start - 1) + 1, end)
        return [(partition[1], record) for _, partition, record in taken]
