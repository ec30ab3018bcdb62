"""Tracks this node's declared readers in the broker of another node or in an external cluster.

Another node's embedded broker only needs their names, and then treats them like its own. An external cluster has no
concept of declared readers, so their offsets are compared with its topics from outside. All calls block.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from functools import cache, partial

from headworks.errors import Denied, NotFound
from headworks.model.specs import TopicSpec
from headworks.model.stages import stage_of_group
from headworks.streams.client.group_offsets import short_id
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.client.topics import configs_of
from headworks.streams.declared_readers import NODE_GROUP, DeclaredReaders, is_read_position
from headworks.streams.retention_report import RISK_FRACTION, Gap, RetentionReport, Risk, Skip
from headworks.system.processes.reader_skips import GroupPartition, Limits, Position, SkipDetector

METADATA_BYTES_MAX = 4096  # of an offset
Offsets = dict[str, dict[TopicPartition, int]]  # by group


def _positions(client: KafkaClient, readers: DeclaredReaders, only_group: str = "") -> tuple[Offsets, dict[str, str]]:
    """The offsets of the declared readers, and the ids of all topics."""
    ids = {name: short_id(topic.id) for name, topic in client.topics().items()}
    offsets = {
        group: {
            partition: committed.offset
            for partition, committed in client.committed(group).items()
            if partition[0] in ids
            and readers.reads(group, partition[0])
            and is_read_position(group, committed.metadata, ids[partition[0]])
        }
        for group in ([only_group] if only_group else client.list_groups())
        if readers.unit_of(group)
    }
    return offsets, ids


def publish(client: KafkaClient, readers: DeclaredReaders, node: str) -> None:
    """Publish to the embedded broker of another node which groups read its topics."""
    offsets, ids = _positions(client, readers)
    marker = f"{NODE_GROUP}{node}"
    published = {topic: committed.metadata for (topic, _), committed in client.committed(marker).items()}
    for topic in ids:
        groups = sorted(group for group, partitions in offsets.items() if any(name == topic for name, _ in partitions))
        while len(text := json.dumps(groups)) > METADATA_BYTES_MAX:
            groups.pop()
        if text != published.get(topic, "[]"):
            client.commit_offsets(marker, {(topic, 0): 0}, text)


class ExternalReaders:
    """Compares offsets with the topics of one external cluster."""

    def __init__(self) -> None:
        self._read_until: dict[tuple[str, TopicPartition, int], int] = {}  # past the transaction markers at an offset
        self._skips = SkipDetector()

    @property
    def next_check_s(self) -> float:
        """The longest delay after `inspect` that cannot hide the expiry of unread records."""
        return self._skips.next_check_s

    def inspect(
        self, client: KafkaClient, readers: DeclaredReaders, topics: Mapping[str, TopicSpec], only_group: str = ""
    ) -> RetentionReport:
        """The records that groups have or may have missed, and the groups that have used half of a declared limit."""
        offsets, ids = _positions(client, readers, only_group)
        partitions = sorted({partition for group_offsets in offsets.values() for partition in group_offsets})
        starts, ends = (client.offsets_and_damage(partitions, edge)[0] if partitions else {} for edge in (START, END))
        gaps, risks, read_until = list[Gap](), set[Risk](), dict[tuple[str, TopicPartition, int], int]()
        positions: dict[GroupPartition, Position] = {}
        limits_of = cache(partial(_limits, client, topics))
        for group, group_offsets in offsets.items():
            for partition in group_offsets.keys() & starts.keys() & ends.keys():
                topic, key = partition[0], (group, partition, group_offsets[partition])
                offset = self._read_until.get(key, group_offsets[partition])
                reader = GroupPartition(group, ids[topic], *partition)
                unread_at = None
                if offset < starts[partition] and stage_of_group(group):
                    risks.add(Risk(group, topic, "passed"))
                elif offset < starts[partition]:
                    self._skips.forget(reader)
                    gaps.append(
                        Gap(f"{group} {ids[topic]} {topic}-{partition[1]}", group, topic, offset, starts[partition])
                    )
                elif offset < ends[partition]:
                    keep_s = topics[topic].retention_s if topic in topics else None
                    offset, unread_at = _first_unread(client, partition, offset)
                    if keep_s and unread_at is not None and time.time() - unread_at > keep_s * RISK_FRACTION:
                        risks.add(Risk(group, topic, "time"))
                read_until[key] = offset
                if not only_group and not stage_of_group(group):  # a stage reports its own losses
                    positions[reader] = Position(limits_of(topic), starts[partition], offset, unread_at)
        if only_group:
            return RetentionReport(gaps=gaps, risks=sorted(risks))
        self._read_until = read_until
        skips = {Skip(reader.group, reader.topic) for reader in self._skips.check(positions, time.time())}
        return RetentionReport(gaps=gaps, risks=sorted(risks), skips=sorted(skips))


def _limits(client: KafkaClient, topics: Mapping[str, TopicSpec], topic: str) -> Limits:
    try:
        return Limits.of(client.topic_configs(topic))
    except (Denied, NotFound):  # a user that may read a topic need not have access to its settings
        return Limits.of(configs_of(topics[topic], embedded=False) if topic in topics else {})


def _first_unread(client: KafkaClient, partition: TopicPartition, offset: int) -> tuple[int, float | None]:
    """The offset and timestamp of the next record; without one, the offset up to which there is none."""
    for batch in client.fetch({partition: offset}):
        for record in batch.records:
            if record.offset >= offset:
                return record.offset, record.timestamp_ms / 1000
        offset = max(offset, batch.following)
    return offset, None
