"""Counts the dead letters that were neither redriven nor deleted."""

from collections import Counter, defaultdict
from collections.abc import Container, Sequence

from headworks.streams.client import group_offsets
from headworks.streams.client.dead_letters import DEAD, DEAD_HEADER
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.client.offset_ranges import fetch_retained
from headworks.streams.declared_readers import REDRIVE_GROUP
from headworks.streams.log.record_batch import header_text

COMPARED_MAX = 1000
Counted = dict[TopicPartition, tuple[int, ...]]  # the start, the end and the number of records


def first_pending(cluster: KafkaClient, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
    """The offset of the first dead letter in each partition that was not redriven."""
    redriven = group_offsets.committed_offsets(cluster, REDRIVE_GROUP)
    starts = cluster.offsets(list(partitions), START)
    return {partition: max(start, redriven.get(partition, 0)) for partition, start in starts.items()}


def pending_dead_letters(cluster: KafkaClient, only: Container[str] | None, known: Counted) -> dict[str, int]:
    """The number of records with pending dead letters, by original topic. `only` selects among those topics.

    `known` is the caller's cache, so that an unchanged partition is not read again.
    """
    partitions = [
        (name, partition.number)
        for name, topic in sorted(cluster.topics().items())
        if name.endswith(DEAD) and (only is None or name.removesuffix(DEAD) in only)
        for partition in topic.partitions
    ]
    starts = first_pending(cluster, partitions) if partitions else {}
    counts: dict[str, int] = {}
    ends = cluster.offsets(list(starts), END) if starts else {}
    ends = {partition: end for partition, end in ends.items() if end > starts[partition]}
    for partition in known.keys() - ends.keys():
        del known[partition]
    for partition, end in ends.items():
        topic = partition[0].removesuffix(DEAD)
        if known.get(partition, ())[:2] != (starts[partition], end):
            known[partition] = starts[partition], end, _distinct(cluster, partition, starts[partition], end)
        counts[topic] = counts.get(topic, 0) + known[partition][2]
    return counts


def _distinct(cluster: KafkaClient, partition: TopicPartition, start: int, end: int) -> int:
    """A record has one dead letter for each target or group that failed. A large backlog is not read to tell."""
    if not 1 < end - start <= COMPARED_MAX:
        return end - start
    letters = [record for batch in fetch_retained(cluster, {partition: start}) for record in batch.records]
    groups = defaultdict[object, Counter[str]](Counter)
    for letter in [letter for letter in letters if start <= letter.offset < end]:
        origin = (header_text(letter, f"{DEAD_HEADER}partition"), header_text(letter, f"{DEAD_HEADER}offset"))
        groups[origin, letter.key, letter.value][header_text(letter, f"{DEAD_HEADER}group")] += 1
    return end - start - sum(counts.total() - max(counts.values()) for counts in groups.values())
