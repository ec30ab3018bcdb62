"""The time ranges of the records that a topic has deleted, or that a reader has passed over.

The embedded broker records its deletions. For an external cluster and for the deletions of older versions, the records
are presumed to be no newer than the next ones.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from itertools import islice

from headworks.errors import NotFound
from headworks.history.coverage import Gap, covering, joined
from headworks.history.topic_chunks import chunks_in
from headworks.model.stage.positions import Position, topic_id
from headworks.streams.client.deletions import deletions_of
from headworks.streams.client.interface import END, KafkaClient
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.deleted_spans import AHEAD_MS_MAX

FIRST_RECORDS = 3  # deleted records are presumed to be no newer than the newest of these, some of which may be late
SAMPLED_OFFSETS = 2000
SCANNED_RECORDS_MAX = 200_000  # of those that a reader skips in one partition
ADJACENT_MS = 3_600_000  # the spans of one loss form one gap, unless they are further apart


class TopicCoverage:
    """The deletions of a topic at one instant. `starts` has the first offset of each partition."""

    def __init__(self, cluster: KafkaClient, name: str) -> None:
        self._cluster, self.name = cluster, name
        self.id, count = id_of(cluster, name)
        self._deletions = deletions_of(cluster, name, range(count))
        self.starts = {number: deleted.log_start for number, deleted in self._deletions.items()}
        self._samples = dict[int, list[int]]()

    @property
    def is_recorded(self) -> bool:
        """Whether the broker has recorded the latest deletion of each partition."""
        return all(start == (spans[-1].end if spans else 0) for start, spans in self._deletions.values())

    @cached_property
    def is_compacted(self) -> bool:
        """Whether it may lack records at any offset."""
        return "compact" in self._cluster.topic_configs(self.name).get("cleanup.policy", "")

    @cached_property
    def complete_from_ms(self) -> int:
        """The topic has all records from this time on; 0 if it has deleted none."""
        if self.is_compacted:
            return _now_ms()
        gaps = (gap for number, start in self.starts.items() for gap in self._deleted(number, range(start), 0))
        return max((gap.end_ms for gap in gaps), default=0)

    @property
    def presumed_from_ms(self) -> int:
        """Like `complete_from_ms`, but judged only by the first retained records. Ignores empty partitions."""
        samples = (self._sample(number) for number, start in self.starts.items() if start)
        return max((time_ms + 1 for sample in samples for time_ms in sample[:FIRST_RECORDS]), default=0)

    @property
    def oldest_ms(self) -> int | None:
        """The oldest timestamp among the first retained records."""
        return min((time_ms for number in self.starts for time_ms in self._sample(number)), default=None)

    def passed_over(self, stored: Mapping[int, Position], offsets: Mapping[int, int], reached_ms: int) -> list[Gap]:
        """The gaps of an archive that moves from its stored positions to these offsets without reading.

        `reached_ms` is the time of its newest row, at which an unrecorded deletion is presumed to begin.
        """
        own = {number: at.offset for number, at in stored.items() if topic_id(at.note) == self.id}
        gaps = list[Gap]()
        for number, end in offsets.items():
            first, start = own.get(number, 0), self.starts.get(number, 0)
            gaps += self._deleted(number, range(first, min(start, end)), reached_ms if own else 0)
            gaps += self._retained(number, range(max(first, start), end))
        if gaps and not own:
            return [covering(gaps)._replace(cause="unarchived")]
        widened = joined(gap._replace(end_ms=gap.end_ms + ADJACENT_MS) for gap in gaps)
        return [gap._replace(end_ms=gap.end_ms - ADJACENT_MS) for gap in widened]

    def refills(self, gap: Gap, positions: Mapping[int, Position]) -> bool:
        """Whether a reader at these positions will receive all records of a gap that it has skipped before."""
        if gap.cause not in ("skipped", "unarchived") or not gap.is_exact or gap.start_ms < self.complete_from_ms:
            return False
        firsts = self._cluster.offsets([(self.name, number) for number in positions], max(0, gap.start_ms))
        return all(positions[number].offset <= first for (_, number), first in firsts.items())

    def _deleted(self, partition: int, offsets: range, reached_ms: int) -> Iterator[Gap]:
        if not offsets:
            return
        spans = [span for span in self._deletions[partition].spans if span.end > offsets.start]
        reached = offsets.start
        for at, span in enumerate([*spans, None]):
            if reached < min(span.first if span else offsets.stop, offsets.stop):
                following = [later.newest_ms for later in spans[at:] if later.records][:1]
                newest_ms = max(following or self._sample(partition)[:FIRST_RECORDS], default=_now_ms())
                yield Gap(min(reached_ms, newest_ms), max(reached_ms, newest_ms) + 1, "missed", is_exact=False)
            if span is None or span.first >= offsets.stop:
                return
            if span.records:
                is_counted = span.is_exact and offsets.start <= span.first and span.end <= offsets.stop
                yield Gap(
                    span.oldest_ms, span.newest_ms + 1, "missed", span.records if is_counted else None, span.is_exact
                )
            reached = span.end

    def _retained(self, partition: int, offsets: range) -> Iterator[Gap]:
        now_ms = _now_ms()
        times_ms = list(islice(self._times(partition, offsets), SCANNED_RECORDS_MAX + 1))
        times_ms = [time_ms if time_ms <= now_ms + AHEAD_MS_MAX else now_ms for time_ms in times_ms]
        if len(times_ms) > SCANNED_RECORDS_MAX:
            yield Gap(min(times_ms), max(*times_ms, now_ms) + 1, "skipped", is_exact=False)
        elif times_ms:
            yield Gap(min(times_ms), max(times_ms) + 1, "skipped", len(times_ms))

    def _sample(self, partition: int) -> list[int]:
        """The timestamps of the first retained records; none if retention has just deleted them."""
        if partition not in self._samples:
            (end,) = self._cluster.offsets([(self.name, partition)], END).values()
            sample = self._samples[partition] = list[int]()
            offsets, count = range(self.starts[partition], end), SAMPLED_OFFSETS
            with suppress(NotFound):
                while offsets and len(sample) < FIRST_RECORDS:
                    sample += islice(self._times(partition, offsets[:count]), SAMPLED_OFFSETS)
                    offsets, count = offsets[count:], 2 * count
        return self._samples[partition]

    def _times(self, partition: int, offsets: range) -> Iterator[int]:
        for chunk in chunks_in(self._cluster, {(self.name, partition): offsets}):
            yield from (record.timestamp_ms for record in chunk.records())


def _now_ms() -> int:
    return round(time.time() * 1000)
