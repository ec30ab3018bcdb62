"""Tracks this node's declared readers in the broker of another node or in an external cluster.

Another node's embedded broker only needs their names, and then treats them like its own. An external cluster has no
concept of declared readers, so their offsets are compared with its topics from outside. All calls block.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from typing import NamedTuple

from headworks.model.specs import TopicSpec
from headworks.model.stages import stage_of_group
from headworks.streams.client.group_offsets import short_id
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.declared_readers import NODE_GROUP, DeclaredReaders, is_read_position
from headworks.streams.retention_report import RISK_FRACTION, Gap, RetentionReport, Risk

METADATA_BYTES_MAX = 4096  # of an offset
LAGGING_S = 60.0  # a group lags if its oldest unread record is older than this
OVERTAKEN_REPORTED_S = 3600.0
Offsets = dict[str, dict[TopicPartition, int]]  # by group


class GroupPartition(NamedTuple):
    """A group's use of a partition. A recreated topic has another id."""

    group: str
    topic_id: str
    topic: str
    partition: int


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


class Overtaking:
    """Detects that retention may have overtaken a lagging group between two checks.

    A client then resets its offset and commits again, which leaves no gap. From outside, that looks the same as reading
    the records just in time, so it is a risk and not a proven loss.
    """

    def __init__(self) -> None:
        self._lagging: dict[GroupPartition, int] = {}  # the first unread offsets at the previous check
        self._reported_until: dict[Risk, float] = {}  # monotonic

    def check(self, starts: Mapping[GroupPartition, int], lagging: dict[GroupPartition, int]) -> list[Risk]:
        """`starts` has the first retained offset of each partition. Returns the recent risks."""
        now = time.monotonic()
        for reader, unread in self._lagging.items():
            if unread < starts.get(reader, 0):
                self._reported_until[Risk(reader.group, reader.topic, "overtaken")] = now + OVERTAKEN_REPORTED_S
        self._lagging = lagging
        self._reported_until = {risk: until for risk, until in self._reported_until.items() if until > now}
        return list(self._reported_until)

    def forget(self, reader: GroupPartition) -> None:
        """Call this for a gap, which is reported as a loss instead."""
        self._lagging.pop(reader, None)


class ExternalReaders:
    """Compares offsets with the topics of one external cluster."""

    def __init__(self) -> None:
        self._read_until: dict[tuple[str, TopicPartition, int], int] = {}  # past the transaction markers at an offset
        self._overtaking = Overtaking()

    def inspect(
        self, client: KafkaClient, readers: DeclaredReaders, topics: Mapping[str, TopicSpec], only_group: str = ""
    ) -> RetentionReport:
        """The records that groups have missed, and the groups that have used half of a declared time limit."""
        offsets, ids = _positions(client, readers, only_group)
        partitions = sorted({partition for group_offsets in offsets.values() for partition in group_offsets})
        starts, ends = (client.offsets_and_damage(partitions, edge)[0] if partitions else {} for edge in (START, END))
        gaps, risks, read_until = list[Gap](), set[Risk](), dict[tuple[str, TopicPartition, int], int]()
        retained_from, lagging = dict[GroupPartition, int](), dict[GroupPartition, int]()
        for group, group_offsets in offsets.items():
            for partition in group_offsets.keys() & starts.keys() & ends.keys():
                topic, key = partition[0], (group, partition, group_offsets[partition])
                offset = self._read_until.get(key, group_offsets[partition])
                reader = GroupPartition(group, ids[topic], *partition)
                retained_from[reader] = starts[partition]
                if offset < starts[partition] and stage_of_group(group):
                    risks.add(Risk(group, topic, "passed"))
                elif offset < starts[partition]:
                    self._overtaking.forget(reader)
                    gaps.append(
                        Gap(f"{group} {ids[topic]} {topic}-{partition[1]}", group, topic, offset, starts[partition])
                    )
                elif offset < ends[partition]:
                    keep_s = topics[topic].retention_s if topic in topics else None
                    offset, oldest_ms = _first_unread(client, partition, offset)
                    age_s = 0.0 if oldest_ms is None else time.time() - oldest_ms / 1000
                    if keep_s and age_s > keep_s * RISK_FRACTION:
                        risks.add(Risk(group, topic, "time"))
                    if age_s > LAGGING_S and not stage_of_group(group):  # a stage reports its own losses
                        lagging[reader] = offset
                read_until[key] = offset
        if not only_group:
            self._read_until = read_until
            risks.update(self._overtaking.check(retained_from, lagging))
        return RetentionReport(gaps=gaps, risks=sorted(risks))


def _first_unread(client: KafkaClient, partition: TopicPartition, offset: int) -> tuple[int, int | None]:
    """The offset and timestamp of the next record; without one, the offset up to which there is none."""
    for batch in client.fetch({partition: offset}):
        for record in batch.records:
            if record.offset >= offset:
                return record.offset, record.timestamp_ms
        offset = max(offset, batch.following)
    return offset, None
