"""Reads from offsets that retention may delete at any time, even between their lookup and the fetch."""

from collections.abc import Container, Iterator, Mapping

from headworks.errors import Refused
from headworks.streams.client.interface import START, KafkaClient, RecordBatch, TopicPartition
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import error_codes

ALL_TIMESTAMPS = range(-(2**63), 2**63)


def timestamps_between(since_ms: int | None, until_ms: int | None) -> range:
    """The timestamps that a search accepts. Records are not in order of time, so offsets cannot replace this test."""
    return range(
        ALL_TIMESTAMPS.start if since_ms is None else since_ms, ALL_TIMESTAMPS.stop if until_ms is None else until_ms
    )


def fetch_retained(
    cluster: KafkaClient,
    offsets: Mapping[TopicPartition, int],
    wait_ms: int = 0,
    *,
    without_gap: Container[TopicPartition] = (),
) -> list[RecordBatch]:
    """Like `fetch`, but skip deleted records. In the partitions `without_gap`, they still raise `Refused`."""
    offsets = dict(offsets)
    while True:
        try:
            return list(cluster.fetch(offsets, wait_ms))
        except Refused as error:
            if error.code != f"kafka_{error_codes.OFFSET_OUT_OF_RANGE}":
                raise
            starts = cluster.offsets([partition for partition in offsets if partition not in without_gap], START)
            moved = {partition: start for partition, start in starts.items() if start > offsets[partition]}
            if not moved:
                raise
            offsets |= moved


def records_in(cluster: KafkaClient, partition: TopicPartition, offsets: range) -> Iterator[Record]:
    """The committed records with these offsets, unless they have been deleted."""
    offset = offsets.start
    while offset < offsets.stop and (batches := fetch_retained(cluster, {partition: offset})):
        yield from (record for batch in batches for record in batch.records if offset <= record.offset < offsets.stop)
        offset = max(offset + 1, batches[-1].following)
