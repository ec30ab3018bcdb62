"""Deletes records between a reader's lookup of an offset and its fetch, as retention may."""

from collections.abc import Iterator, Mapping

from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.errors import check
from headworks.streams.client.interface import StoredBatch, TopicPartition
from headworks.streams.protocol.records import DeleteRecords


def delete_before_next_fetch(client: EmbeddedClient, partition: TopicPartition, start: int) -> None:
    """Make the client's next fetch first delete the records below `start`."""

    def delete_and_fetch(offsets: Mapping[TopicPartition, int], wait_ms: int = 0) -> Iterator[StoredBatch]:
        del client.fetch
        kind = DeleteRecords.Request.Topic
        topic = kind(name=partition[0], partitions=[kind.Partition(number=partition[1], offset=start)])
        response = client.ask(DeleteRecords, DeleteRecords.Request(topics=[topic]))
        check(response.topics[0].partitions[0].error, "delete records")
        return client.fetch(offsets, wait_ms)

    client.fetch = delete_and_fetch
