"""Counts the dead letters that were neither redriven nor deleted."""

from __future__ import annotations

from collections.abc import Container, Sequence

from headworks.streams.client import group_offsets
from headworks.streams.client.dead_letters import DEAD
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.declared_readers import REDRIVE_GROUP


def first_pending(cluster: KafkaClient, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
    """The offset of the first dead letter in each partition that was not redriven."""
    redriven = group_offsets.committed_offsets(cluster, REDRIVE_GROUP)
    starts = cluster.offsets(list(partitions), START)
    return {partition: max(start, redriven.get(partition, 0)) for partition, start in starts.items()}


def pending_dead_letters(cluster: KafkaClient, only: Container[str] | None = None) -> dict[str, int]:
    """The number of pending dead letters by original topic. `only` selects among those topics."""
    partitions = [
        (name, partition.number)
        for name, topic in sorted(cluster.topics().items())
        if name.endswith(DEAD) and (only is None or name.removesuffix(DEAD) in only)
        for partition in topic.partitions
    ]
    starts = first_pending(cluster, partitions) if partitions else {}
    counts: dict[str, int] = {}
    for partition, end in cluster.offsets(list(starts), END).items() if starts else ():
        if end > starts[partition]:
            topic = partition[0].removesuffix(DEAD)
            counts[topic] = counts.get(topic, 0) + end - starts[partition]
    return counts
