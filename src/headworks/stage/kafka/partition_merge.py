"""Reads the partitions of a topic in timestamp order, for a stage with state.

Adding partitions moves keys, so a key's older records may still wait in another partition. Anyone can add partitions,
and Kafka does not record when. The reader therefore restores the order itself, also when it replays the topic later.

It works in rounds. Each merges the records before the end offsets of one moment, so an idle partition delays nothing.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import accumulate, groupby, repeat
from math import inf
from operator import attrgetter, itemgetter

from headworks.stage.interface import Batch, Position
from headworks.stage.kafka.fetch_buffer import BATCH_RECORDS_MAX
from headworks.stage.kafka.topics import OffsetPositions, TopicSource
from headworks.streams.log.record_batch import Record

_key, _offset, _time = attrgetter("key"), attrgetter("offset"), attrgetter("timestamp_ms")


class PartitionMerge:
    """Reads from `positions` on. `by_key`: the state belongs to the records' keys, so other keys need no order."""

    def __init__(self, source: TopicSource, positions: Mapping[int, Position], *, by_key: bool) -> None:
        self._source = source
        self._by_key = by_key
        self._fetched = dict(positions)
        self._returned = {number: position.offset for number, position in positions.items()}
        self._held = {number: list[Record]() for number in positions}
        self._ends = dict(self._returned)  # of the current round
        self._deferred = list[int]()  # new partitions with records, which the current round omits

    def finish_first(self, partitions: Sequence[int]) -> None:
        """Limit the first round to the older partitions, which does not depend on the senders' clocks."""
        ends = self._source.ends(self._fetched)
        self._ends |= {number: ends[number] for number in partitions}
        self._deferred = [number for number, end in ends.items() if end > self._ends[number]]

    def read(self, wait_s: float) -> list[Batch]:
        """The next batches, to be processed in this order. A partition may occur several times."""
        if not self._unfinished() and not self._begin_round(wait_s):
            return []
        low = [number for number in self._unfetched() if len(self._held[number]) < BATCH_RECORDS_MAX]
        low += [number for number in self._deferred if self._fetched[number].offset == self._returned[number]]
        if low:
            self._fetch(low, wait_s)
        if any(self._fetched[number].offset == self._returned[number] for number in self._deferred):
            return []
        if self._deferred and self._has_key_moved_back():
            self._begin_round(wait_s)
        if not all(self._held[number] for number in self._unfetched()):
            return []
        batches = [self._take(number, count) for number, count in self._ready_counts().items()]
        if len(batches) == 1 or (self._by_key and _have_distinct_keys(batches)):
            return batches
        return _interleaved(batches)

    def _has_key_moved_back(self) -> bool:
        """Whether a new partition has the earlier record of a key, as when partitions were added twice."""
        first_ms = {record.key: record.timestamp_ms for n in self._deferred for record in reversed(self._held[n])}
        older = (record for number in self._unfinished() for record in self._held[number])
        return any(record.timestamp_ms > first_ms.get(record.key, inf) for record in older)

    def _begin_round(self, wait_s: float) -> bool:
        self._deferred = []
        if not self._has_unreturned():
            self._fetch(list(self._fetched), wait_s)
        if self._has_unreturned():
            self._ends = self._source.ends(self._fetched)
        return bool(self._unfinished())

    def _has_unreturned(self) -> bool:
        return any(self._returned[number] < position.offset for number, position in self._fetched.items())

    def _unfinished(self) -> list[int]:
        return [number for number, end in sorted(self._ends.items()) if self._returned[number] < end]

    def _unfetched(self) -> list[int]:
        return [number for number, end in self._ends.items() if self._fetched[number].offset < end]

    def _fetch(self, partitions: Sequence[int], wait_s: float) -> None:
        for batch in self._source.read({number: self._fetched[number] for number in partitions}, wait_s):
            self._held[batch.partition] += batch.records
            self._fetched[batch.partition] = batch.following

    def _ready_counts(self) -> dict[int, int]:
        """For each partition that can advance, the number of held records that no unfetched one can precede."""
        newest = {number: max(map(_time, held)) for number, held in self._held.items() if held}
        horizon = min(((newest[number], number) for number in self._unfetched()), default=None)
        counts = {}
        for number in self._unfinished():
            held = self._held[number]
            count = bisect_left(held, self._ends[number], key=_offset)
            if count and horizon is not None and (newest[number], number) > horizon:
                limit_ms = horizon[0] if number < horizon[1] else horizon[0] - 1
                count = next((index for index in range(count) if held[index].timestamp_ms > limit_ms), count)
                if not count:
                    continue
            counts[number] = count
        return counts

    def _take(self, partition: int, count: int) -> Batch:
        held, fetched = self._held[partition], self._fetched[partition]
        records = held[:count]
        del held[:count]
        self._returned[partition] = held[0].offset if held else fetched.offset
        following = Position(self._returned[partition], fetched.note)
        return Batch(partition, records, OffsetPositions(records, fetched.note), following)


def _have_distinct_keys(batches: Sequence[Batch]) -> bool:
    keys = [set(map(_key, batch.records)) for batch in batches]
    return sum(map(len, keys)) == len(set().union(*keys))


def _interleaved(batches: Sequence[Batch]) -> list[Batch]:
    """Merge by timestamp. Each partition keeps its order, and the lower one wins a tie."""
    order = list[tuple[int, int]]()
    for index, batch in enumerate(batches):
        order += zip(accumulate(map(_time, batch.records), max), repeat(index))
    runs = [batch for batch in batches if not batch.records]
    taken = [0] * len(batches)
    for index, run in groupby(sorted(order), itemgetter(1)):
        batch, start = batches[index], taken[index]
        end = taken[index] = start + len(list(run))
        following = batch.following if end == len(batch.records) else batch.positions[end - 1]
        runs.append(Batch(batch.partition, batch.records[start:end], batch.positions[start:end], following))
    return runs
