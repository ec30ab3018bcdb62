"""Finds the release that wrote a record, from the journals that stages keep with their target topic.

A span stores the end of the topic at its start, and the producer IDs in its batches. An external cluster does not
reveal those IDs, so there a record is attributed only if its headers leave a single stage that may have written it.
"""

from bisect import bisect_left
from contextlib import suppress
from typing import NamedTuple

from headworks.errors import Error
from headworks.model.cluster.origin import NODE_HEADER
from headworks.model.releases.record_spans import REJECTED_STATES, ReleaseJournal, ReleaseSpan, parse_journal
from headworks.stage.positions.topic_slots import CLAIM_PREFIX
from headworks.streams.client.interface import END, KafkaClient
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.declared_readers import RELEASE_JOURNAL
from headworks.streams.log.record_batch import BatchHeader, Record, header_text


class RecordRelease(NamedTuple):
    """The writer of a record."""

    app: str
    stage: str
    name: str
    number: int
    rejected: bool


class RecordReleases:
    """Looks up the records of one topic. Without permission to read the journals, it finds none."""

    def __init__(self, cluster: KafkaClient, topic: str) -> None:
        self._cluster, self._topic = cluster, topic
        self._journals = list[ReleaseJournal]()
        self._ends = dict[int, int]()  # the journals cover the records before these offsets
        self._batches = dict[int, list[BatchHeader]]()  # the last fetched ones, by partition

    def of(self, partition: int, record: Record) -> RecordRelease | None:
        """None unless a stage of a deployed app has written the record."""
        with suppress(Error):
            if record.offset >= self._ends.get(partition, 0):
                self._load()
            if self._journals:
                return self._writer(partition, record)
        return None

    def _load(self) -> None:
        cluster, topic = self._cluster, self._topic
        self._ends = {number: end for (_, number), end in cluster.offsets(partitions_of(cluster, topic), END).items()}
        groups = cluster.groups_of_topics([topic])
        names = [
            name for name in (cluster.list_groups() if groups is None else groups) if name.endswith(RELEASE_JOURNAL)
        ]
        entries = filter(None, (cluster.committed(name).get((topic, 0)) for name in names))
        journals = (parse_journal(entry.metadata.removeprefix(CLAIM_PREFIX)) for entry in entries)
        self._journals = [journal for journal in journals if any(span.target_offsets for span in journal.spans)]

    def _writer(self, partition: int, record: Record) -> RecordRelease | None:
        has_ids = any(span.producers for journal in self._journals for span in journal.spans)
        producer = self._producer_id(partition, record.offset) if has_ids else -1
        writers = list[tuple[ReleaseJournal, ReleaseSpan]]()
        for journal in self._journals:
            begun = [span for span in journal.spans if span.target_offsets.get(partition, 0) <= record.offset]
            if producer >= 0:
                begun = [span for span in begun if producer in span.producers]
            elif any(span.producers for span in begun) or not _may_have_written(journal, record):
                continue
            writers += [(journal, span) for span in begun[-1:]]
        if len(writers) != 1:
            return None
        journal, span = writers[0]
        together = (
            other for other in journal.spans if (other.release, other.began_ms) == (span.release, span.began_ms)
        )
        is_rejected = any(other.state in REJECTED_STATES for other in together)
        return RecordRelease(journal.app, journal.stage, span.name, span.release, is_rejected)

    def _producer_id(self, partition: int, offset: int) -> int:
        headers = self._batches.get(partition)
        if not headers or not headers[0].base_offset <= offset <= headers[-1].last_offset:
            batches, _ = self._cluster.stored((self._topic, partition), offset)
            headers = self._batches[partition] = [batch.header for batch in batches]
        index = bisect_left(headers, offset, key=lambda header: header.last_offset)
        return headers[index].producer_id if index < len(headers) else -1


def _may_have_written(journal: ReleaseJournal, record: Record) -> bool:
    return not journal.node or journal.node == header_text(record, NODE_HEADER)
