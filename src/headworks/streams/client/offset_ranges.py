"""Reads a range of offsets of one partition."""

from collections.abc import Iterator

from headworks.streams.client.interface import KafkaClient, TopicPartition
from headworks.streams.log.record_batch import Record


def records_in(cluster: KafkaClient, partition: TopicPartition, offsets: range) -> Iterator[Record]:
    """The committed records with these offsets."""
    offset = offsets.start
    while offset < offsets.stop and (batches := list(cluster.fetch({partition: offset}))):
        yield from (record for batch in batches for record in batch.records if offset <= record.offset < offsets.stop)
        offset = max(offset + 1, batches[-1].following)
