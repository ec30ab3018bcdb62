"""Reads a topic up to fixed end offsets, without a consumer group."""

import heapq
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import chain
from operator import attrgetter

from headworks.errors import Refused, Unavailable
from headworks.stage.recompute.messages import IMPOSSIBLE
from headworks.stage.recompute.ranges import TimeRange
from headworks.streams.client.dead_letters import for_group, has_redriven, is_copy
from headworks.streams.client.interface import END, START, KafkaClient, RecordBatch, StoredBatch
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.record_batch import Record

WAIT_MS = 1000
_NO_READER = "recompute.to."  # a stage for which nothing was redriven, because it reads the originals


class TopicSnapshot:
    """The records that a topic has now. `starts` and `ends` are offsets by partition."""

    def __init__(self, client: KafkaClient, name: str) -> None:
        self._client, self.name = client, name
        self.id, self._count = id_of(client, name)
        self.starts, self.ends = self.offsets_at(START), self.offsets_at(END)

    def offsets_at(self, time_ms: int) -> dict[int, int]:
        """The offset of each partition's first record at or after a time."""
        offsets = self._client.offsets([(self.name, number) for number in range(self._count)], time_ms)
        return {number: offset for (_, number), offset in offsets.items()}

    def read(self, partition: int, offset: int, group: str = _NO_READER) -> Iterator[list[Record]]:
        """The records of a partition from an offset on, as a group receives them."""
        for _, records in self._batches(partition, offset, group):
            yield records

    def between(self, partition: int, start: int, end: int, group: str = _NO_READER) -> Iterator[list[Record]]:
        """Like `read`, for those records of a range that the topic still has."""
        if partition not in self.starts:
            return
        for batch, records in self._batches(partition, max(start, self.starts[partition]), group):
            yield [record for record in records if record.offset < end]
            if batch.following >= end:
                return

    def merged(self, offsets: Mapping[int, int]) -> Iterator[Record]:
        """Merging by time keeps the records of a key in order even if added partitions have moved the key."""
        partitions = [chain.from_iterable(self.read(number, offsets[number])) for number in sorted(offsets)]
        yield from heapq.merge(*partitions, key=attrgetter("timestamp_ms"))

    def times_of_results(self, period: TimeRange) -> Iterator[int]:
        """The timestamps in a range. Raises Refused for a record outside a transaction, which no stage has written."""
        for number, offset in self.offsets_at(period.start_ms).items():
            for batch, records in self._batches(number, offset, _NO_READER):
                selected = period.select(records)
                if selected and isinstance(batch, StoredBatch) and not batch.header.attributes & TRANSACTIONAL:
                    raise Refused(
                        f"cannot recompute: another producer wrote record {selected[0].offset} of {self.name}-{number}",
                        hint=f"choose another range, or start at a stage that reads {self.name}",
                        code=IMPOSSIBLE,
                    )
                yield from [record.timestamp_ms for record in selected]

    def _batches(self, partition: int, offset: int, group: str) -> Iterator[tuple[RecordBatch, list[Record]]]:
        end = self.ends[partition]
        while offset < end:
            for batch in self._client.persist(partial(self._fetch, partition, offset)):
                records = [record for record in batch.records if offset <= record.offset < end]
                if has_redriven(records):
                    if group == _NO_READER:
                        records = [record for record in records if not is_copy(record, self.name)]
                    records = [own for record in records if (own := for_group(record, self.name, group))]
                yield batch, records
                offset = batch.following

    def _fetch(self, partition: int, offset: int) -> list[RecordBatch]:
        batches = list(self._client.fetch({(self.name, partition): offset}, WAIT_MS))
        if not batches:
            raise Unavailable(f"cannot read {self.name}-{partition} from offset {offset}: the broker returned nothing")
        return batches
