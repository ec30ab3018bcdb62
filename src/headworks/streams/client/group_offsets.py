"""The committed offsets of consumer groups: lag, and the targets of offset resets.

Used by `hw topic lag`, `hw topic reset` and metrics. Committing offsets is part of `interface.py`.
"""

import heapq
from collections.abc import Iterable, Mapping
from typing import NamedTuple
from uuid import UUID

from headworks.errors import Conflict, Corrupt, Refused
from headworks.foundation.sizes import first_few
from headworks.model.scheduling.trigger_input import TRIGGER_GROUP
from headworks.model.stage.specs import READS_NO_MORE, is_of_other_topic, target_of_group
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.declared_readers import is_internal

COUNTED_MAX = 50
MEMBERS_NAMED_MAX = 10
CLIENT_ID_CHARACTERS_MAX = 100


class Lag(NamedTuple):
    """A group's position in a partition. `end` is the offset after the last committed record."""

    group: str
    topic: str
    partition: int
    offset: int
    end: int
    records: int  # left to read


def committed_offsets(cluster: KafkaClient, group: str) -> dict[TopicPartition, int]:
    """The committed offsets of a group. Raises `Corrupt` if the broker has lost any."""
    return undamaged_offsets(group, *cluster.offsets_and_lost(group))


def undamaged_offsets[T](
    group: str, offsets: dict[TopicPartition, T], lost: Iterable[TopicPartition]
) -> dict[TopicPartition, T]:
    """Return `offsets`, or raise `Corrupt` if an offset was lost, since the group would start over. Pure."""
    for topic, number in sorted(lost):
        raise Corrupt(
            f"cannot read the offset of {group} in {topic}-{number}: the committed offset is corrupt",
            hint=f"set a new offset with `hw topic reset {group} {topic} --to …`",
        )
    return offsets


def readers(cluster: KafkaClient) -> list[str]:
    """All groups but internal ones. Dead letters wait for an operator to redrive them, so they are not lag."""
    return [group for group in cluster.list_groups() if not is_internal(group)]


def lags(cluster: KafkaClient, groups: Iterable[str], topic: str | None = None) -> list[Lag]:
    """The lag of these groups in one topic or all. Corrupt partitions are omitted."""
    committed = cluster.offsets_of_groups(list(groups))
    topics = cluster.topics()  # groups may have offsets in deleted topics
    existing = {
        (name, part.number)
        for name, metadata in topics.items()
        for part in metadata.partitions
        if topic in (None, name)
    }
    partitions = sorted({partition for positions in committed.values() for partition in positions} & existing)
    ends, _ = cluster.offsets_and_damage(partitions, END)
    for group, positions in committed.items():
        if not (target := target_of_group(group)):
            continue
        written = {name for name, _ in existing.intersection(positions) if f".{name}." in f".{target}."}
        if written or any(offset < ends.get(partition, 0) for partition, offset in positions.items()):
            for partition in _unconsumed_partitions(
                cluster, group, {name: short_id(topics[name].id) for name in written}
            ):
                positions.pop(partition, None)
    read = [
        (group, partition, positions[partition])
        for group, positions in committed.items()
        for partition in sorted(positions)
        if partition in ends
    ]
    counts = records_between(cluster, {(partition, offset) for _, partition, offset in read}, ends)
    return [
        Lag(group, *partition, offset, ends[partition], counts[partition, offset]) for group, partition, offset in read
    ]


def records_between(
    cluster: KafkaClient, starts: Iterable[tuple[TopicPartition, int]], ends: Mapping[TopicPartition, int]
) -> dict[tuple[TopicPartition, int], int]:
    """The number of records from each start to the end of its partition.

    Transaction markers have offsets too, so a stage that commits each record takes two offsets for it. Counting reads
    the log, so only the longest ranges are counted, and each offset of the others is taken for a record.
    """
    counts = {(partition, offset): max(0, ends[partition] - offset) for partition, offset in starts}
    longest = [start for start in heapq.nlargest(COUNTED_MAX, counts, key=counts.__getitem__) if counts[start]]
    for start, count in zip(longest, cluster.counts_from(longest), strict=True):
        counts[start] = counts[start] if count is None else min(count, counts[start])
    return counts


def short_id(topic_id: UUID) -> str:
    """The topic id as stored in a stage's position. Empty on old clusters without topic ids."""
    return topic_id.hex[:16] if topic_id.int else ""


def _unconsumed_partitions(cluster: KafkaClient, group: str, ids: Mapping[str, str]) -> list[TopicPartition]:
    """The partitions where a stage's offset is not lag: it has left the topic, or stores another source's position."""
    try:
        committed = cluster.committed(group).items()
    except Corrupt:  # `hw topic lag` reports it
        return []
    return [
        partition
        for partition, position in committed
        if position.metadata.partition(" ")[0] in READS_NO_MORE
        or (partition[0] in ids and is_of_other_topic(group, position.metadata, ids[partition[0]]))
    ]


def check_movable(group: str) -> None:
    """Refuse to reset a group that only mirrors the progress of a trigger."""
    if group.startswith(TRIGGER_GROUP):
        raise Refused(
            f"cannot reset {group}: it only mirrors the progress of the data trigger of "
            f"{group.removeprefix(TRIGGER_GROUP)}",
            hint="write the records again to rerun the task; a trigger consumes each record once",
        )


def members_text(members: Iterable[tuple[str, str]]) -> str:
    """Format members as `'billing' on 10.0.0.7, …`. Ids are quoted because clients choose them. Pure."""
    names = sorted(f"{client[:CLIENT_ID_CHARACTERS_MAX]!r} on {host.removeprefix('/')}" for client, host in members)
    return first_few(names, MEMBERS_NAMED_MAX)


def check_no_members(cluster: KafkaClient, group: str, hint: str = "stop its consumers first") -> None:
    """Refuse to reset a group that has active consumers, and list them."""
    if members := cluster.list_members(group):
        readers = "an active consumer" if len(members) == 1 else f"{len(members)} active consumers"
        raise Conflict(f"cannot reset {group}: it has {readers} ({members_text(members)})", hint=hint, code="members")


def offsets_at(cluster: KafkaClient, topic: str, time_ms: int, offset: int | None = None) -> dict[TopicPartition, int]:
    """Resolve a reset target: a timestamp, `START`, `END`, or an offset clamped to the retained range."""
    partitions = [(topic, part.number) for part in cluster.topics([topic])[topic].partitions]
    if offset is None:
        return cluster.offsets(partitions, time_ms)
    starts, ends = cluster.offsets(partitions, START), cluster.offsets(partitions, END)
    return {partition: min(max(offset, starts[partition]), ends[partition]) for partition in partitions}
