"""Reads the partitions of a topic in timestamp order, for a stage with state.

Adding partitions moves keys, so a key's older records may still wait in another partition. Anyone can add partitions,
and Kafka does not record when. The reader therefore restores the order itself, also when it replays the topic later.

It works in rounds. Each merges the records before the end offsets of one moment, so an idle partition delays nothing.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import accumulate, groupby, repeat
from math import inf
from operator import attrgetter, itemgetter

from headworks.model.stage.positions import Position
from headworks.stage.interface import Batch
from headworks.stage.kafka.fetch_buffer import BATCH_RECORDS_MAX
from headworks.stage.kafka.topics import OffsetPositions, TopicSource
from headworks.streams.log.record_batch import Record

READ_AHEAD_BYTES = 32 << 20  # over all partitions, for a client that makes pausing one expensive
RECORD_BYTES = 250  # Python's overhead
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
        self._paused = set[int]()  # partitions that are far ahead of the others
        self._read_ahead_bytes = READ_AHEAD_BYTES // len(positions) if source.prefetches else 0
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
        if self._awaits_deferred() or any(map(self._is_low, self._unfetched())):
            self._fetch(wait_s)
        if self._awaits_deferred():
            return []
        if self._deferred and self._has_key_moved_back():
            self._begin_round(wait_s)
        if not all(self._held[number] for number in self._unfetched()):
            return []
        batches = [self._take(number, count) for number, count in self._ready_counts().items()]
        if len(batches) == 1 or (self._by_key and _have_distinct_keys(batches)):
            return batches
        return _interleaved(batches)

    def _is_low(self, partition: int) -> bool:
        return len(self._held[partition]) < BATCH_RECORDS_MAX

    def _awaits_deferred(self) -> bool:
        return any(self._fetched[number].offset == self._returned[number] for number in self._deferred)

    def _has_key_moved_back(self) -> bool:
        """Whether a new partition has the earlier record of a key, as when partitions were added twice."""
        first_ms = {record.key: record.timestamp_ms for n in self._deferred for record in reversed(self._held[n])}
        older = (record for number in self._unfinished() for record in self._held[number])
        return any(record.timestamp_ms > first_ms.get(record.key, inf) for record in older)

    def _begin_round(self, wait_s: float) -> bool:
        self._deferred = []
        if not self._has_unreturned():
            self._fetch(wait_s)
        if self._has_unreturned():
            self._ends = self._source.ends(self._fetched)
        return bool(self._unfinished())

    def _has_unreturned(self) -> bool:
        return any(self._returned[number] < position.offset for number, position in self._fetched.items())

    def _unfinished(self) -> list[int]:
        return [number for number, end in sorted(self._ends.items()) if self._returned[number] < end]

    def _unfetched(self) -> list[int]:
        return [number for number, end in self._ends.items() if self._fetched[number].offset < end]

    def _fetch(self, wait_s: float) -> None:
        self._paused = {number for number in self._paused if not self._is_low(number)}
        active = {number: position for number, position in self._fetched.items() if number not in self._paused}
        for batch in self._source.read(active, wait_s):
            held = self._held[batch.partition]
            held += batch.records
            self._fetched[batch.partition] = batch.following
            if batch.records and len(held) * _mean_bytes(batch.records) > self._read_ahead_bytes:
                self._paused.add(batch.partition)

    def _ready_counts(self) -> dict[int, int]:
        """For each partition that can advance, the number of held records that no later one can precede."""
        windows = {number: self._held[number][: 2 * BATCH_RECORDS_MAX] for number in self._unfinished()}
        newest = {number: max(map(_time, held)) for number, held in windows.items() if held}
        continuing = [
            number for number, held in windows.items() if self._offset_at(number, len(held)) < self._ends[number]
        ]
        horizon = min(((newest[number], number) for number in continuing), default=None)
        counts = {}
        for number, held in windows.items():
            count = bisect_left(held, self._ends[number], key=_offset)
            if count and horizon is not None and (newest[number], number) > horizon:
                limit_ms = horizon[0] if number < horizon[1] else horizon[0] - 1
                count = next((index for index in range(count) if held[index].timestamp_ms > limit_ms), count)
                if not count:
                    continue
            counts[number] = count
        return counts

    def _offset_at(self, partition: int, index: int) -> int:
        held = self._held[partition]
        return held[index].offset if index < len(held) else self._fetched[partition].offset

    def _take(self, partition: int, count: int) -> Batch:
        held, fetched = self._held[partition], self._fetched[partition]
        records = held[:count]
        del held[:count]
        self._returned[partition] = self._offset_at(partition, 0)
        following = Position(self._returned[partition], fetched.note)
        return Batch(partition, records, OffsetPositions(records, fetched.note), following)


def merge_of(
    source: TopicSource, positions: Mapping[int, Position], known_partitions: int, *, by_key: bool
) -> PartitionMerge | None:
    """None for a single partition. `known_partitions`: in how many the reader has had a position before."""
    if len(positions) < 2:
        return None
    merge = PartitionMerge(source, positions, by_key=by_key)
    begun = max((number + 1 for number, position in positions.items() if position.offset), default=0)
    older = known_partitions if known_partitions < len(positions) else begun  # the addition may precede a restart
    if by_key and 0 < older < len(positions):
        merge.finish_first(range(older))
    return merge


def _mean_bytes(records: Sequence[Record]) -> float:
    return RECORD_BYTES + sum([len(record.value or b"") for record in records]) / len(records)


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
