"""Tracks this node's declared readers in the broker of another node or in an external cluster.

Another node's embedded broker only needs their names, and then treats them like its own. An external cluster has no
concept of declared readers, so their offsets are compared with its topics from outside. All calls block.
"""

import json
import time
from collections.abc import Mapping

from headworks.errors import Denied, NotFound, Refused
from headworks.model.specs import TopicSpec
from headworks.model.stage.specs import stage_of_group
from headworks.streams.client.group_offsets import short_id
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.client.next_records import next_records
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
        now = time.time()  # before the offsets are read, so that a slow check does not count as lag
        positions = self._read_positions(client, readers, only_group)
        gaps: list[Gap] = []
        risks: set[Risk] = set()
        for reader, position in positions.items():
            group, topic_id, topic, partition = reader
            keep_s = topics[topic].retention_s if topic in topics else None
            if position.offset < position.start and stage_of_group(group):
                risks.add(Risk(group, topic, "passed"))
            elif position.offset < position.start:
                gaps.append(
                    Gap(f"{group} {topic_id} {topic}-{partition}", group, topic, position.offset, position.start)
                )
                self._skips.forget(reader)
            elif keep_s and position.age_s(now) > keep_s * RISK_FRACTION:
                risks.add(Risk(group, topic, "time"))
        skips = [] if only_group else self._suspected_skips(client, topics, positions, now)
        return RetentionReport(gaps=gaps, skips=skips, risks=sorted(risks))

    def _read_positions(
        self, client: KafkaClient, readers: DeclaredReaders, only_group: str
    ) -> dict[GroupPartition, Position]:
        offsets, ids = _positions(client, readers, only_group)
        partitions = sorted({partition for group_offsets in offsets.values() for partition in group_offsets})
        starts, ends = (client.offsets_and_damage(partitions, edge)[0] if partitions else {} for edge in (START, END))
        read_until = {
            (group, partition, committed): self._read_until.get((group, partition, committed), committed)
            for group, group_offsets in offsets.items()
            for partition, committed in group_offsets.items()
            if partition in starts and partition in ends
        }
        behind = {
            (partition, offset)
            for (_, partition, _), offset in read_until.items()
            if starts[partition] <= offset < ends[partition]
        }
        unread = next_records(client, behind)
        positions = {}
        for (group, partition, committed), offset in read_until.items():
            if record := unread.get((partition, offset)):
                read_until[group, partition, committed] = record.offset
                position = Position(starts[partition], record.offset, record.timestamp_ms)
            else:
                position = Position(starts[partition], offset, was_deleted=(partition, offset) in behind)
            positions[GroupPartition(group, ids[partition[0]], *partition)] = position
        if not only_group:
            self._read_until = read_until
        return positions

    def _suspected_skips(
        self,
        client: KafkaClient,
        topics: Mapping[str, TopicSpec],
        positions: Mapping[GroupPartition, Position],
        now: float,
    ) -> list[Skip]:
        """A stage reports its own losses."""
        programs = {reader: position for reader, position in positions.items() if not stage_of_group(reader.group)}
        limits = {topic: _limits(client, topics, topic) for topic in {reader.topic for reader in programs}}
        return sorted({Skip(reader.group, reader.topic) for reader in self._skips.check(programs, limits, now)})


def _limits(client: KafkaClient, topics: Mapping[str, TopicSpec], topic: str) -> Limits:
    try:
        return Limits.of(client.topic_configs(topic, with_defaults=True))
    except Denied, NotFound, Refused:  # a user that may read a topic need not have access to its settings
        return Limits.of(configs_of(topics[topic], embedded=False) if topic in topics else {})
