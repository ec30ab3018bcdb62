"""The built-in client for the embedded broker, which lets topics work without additional packages.

It implements `interface.py` by delegating to the modules that it imports. Read next: `embedded_cluster.py`, which
manages the connection, and `records.py`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from headworks.errors import Error
from headworks.streams.client import admin, groups, records
from headworks.streams.client.consumer import Consumer
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.group_offsets import undamaged_offsets
from headworks.streams.client.interface import START, OffsetAndMetadata, StoredBatch, TopicPartition
from headworks.streams.client.transactions import TransactionalProducer


class EmbeddedClient(Cluster):
    """`KafkaClient` for the embedded broker."""

    compression = "none"

    def create_topic(self, name: str, partitions: int, configs: Mapping[str, str], replicas: int = -1) -> None:
        """Create a topic. `replicas` is ignored, because there is only one broker."""
        admin.create(self, name, partitions, configs)

    def delete_topic(self, name: str) -> None:
        admin.delete(self, name)

    def add_partitions(self, name: str, count: int) -> None:
        admin.add_partitions(self, name, count)

    def topic_configs(self, name: str, *, with_defaults: bool = False) -> dict[str, str]:
        return admin.configs(self, name, with_defaults=with_defaults)

    def change_configs(self, name: str, configs: Mapping[str, str | None]) -> None:
        admin.change_configs(self, name, configs)

    def delete_records(self, places: Sequence[TopicPartition]) -> None:
        admin.delete_records(self, places)

    def offsets(self, places: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]:
        return records.offsets(self, places, time_ms)

    def offsets_and_damage(
        self, places: Sequence[TopicPartition], time_ms: int
    ) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Error]]:
        return records.offsets_and_damage(self, places, time_ms)

    def counts_from(self, positions: Sequence[tuple[TopicPartition, int]]) -> list[int | None]:
        return records.counts_from(self, positions)

    def fetch(self, places: Mapping[TopicPartition, int], wait_ms: int = 0) -> Iterator[StoredBatch]:
        return records.fetch(self, places, wait_ms)

    def arrived(self, places: Mapping[TopicPartition, int]) -> Iterator[StoredBatch]:
        return self.fetch(places)

    def stored(self, place: TopicPartition, offset: int) -> tuple[list[StoredBatch], int]:
        batches = list(records.fetch(self, {place: offset}))
        return batches, batches[-1].following if batches else offset

    def append_batch(self, place: TopicPartition, data: bytes) -> int:
        return records.append_batch(self, place, data)

    def producer(self) -> records.Producer:
        return records.Producer(self, self.compression)

    def transactions(self, id: str) -> TransactionalProducer:
        return TransactionalProducer(self, id, self.compression)

    def consumer(self, group: str, topics: Iterable[str], first: int = START, instance: str | None = None) -> Consumer:
        return Consumer(self, group, topics, first, instance)

    def list_groups(self) -> list[str]:
        return groups.list_groups(self)

    def groups_of_topics(self, topics: Sequence[str]) -> list[str] | None:
        return groups.list_groups(self, topics) if topics else []

    def count_members(self, group: str) -> int:
        return groups.count_members(self, [group])[group]

    def list_members(self, group: str) -> list[tuple[str, str]]:
        return groups.list_members(self, group)

    def count_all_members(self, names: Sequence[str]) -> dict[str, int]:
        return groups.count_members(self, names)

    def offsets_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, int]]:
        return {
            name: {partition: position.offset for partition, position in committed.items()}
            for name, (committed, _) in groups.committed_and_lost_of_groups(self, names).items()
        }

    def committed_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        results = groups.committed_and_lost_of_groups(self, names)
        return {name: undamaged_offsets(name, *result) for name, result in results.items()}

    def offsets_and_lost(
        self, group: str, places: Sequence[TopicPartition] | None = None
    ) -> tuple[dict[TopicPartition, int], set[TopicPartition]]:
        return groups.offsets_and_lost(self, group, places)

    def committed(
        self, group: str, places: Sequence[TopicPartition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        return undamaged_offsets(group, *groups.committed_and_lost(self, group, places))

    def commit_offsets(self, group: str, places: Mapping[TopicPartition, int], metadata: str = "") -> None:
        groups.commit_offsets(self, group, places, metadata=metadata)
