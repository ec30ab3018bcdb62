"""Looks after this node's declared readers in a broker that another node or an external cluster runs.

The embedded broker of another node only needs to know them, and then treats them like its own. An external cluster
knows nothing of readers, so their offsets are compared with its topics from outside. All calls block.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping

from headworks.model.specs import TopicSpec
from headworks.model.stages import stage_of_group
from headworks.streams.client.group_offsets import short_id
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.declared_readers import NODE_GROUP, DeclaredReaders, is_read_position
from headworks.streams.retention_report import RISK_SHARE, Gap, RetentionReport, Risk

METADATA_BYTES_MAX = 4096  # of an offset
Offsets = dict[str, dict[TopicPartition, int]]  # by group


def _positions(client: KafkaClient, readers: DeclaredReaders, only_group: str = "") -> tuple[Offsets, dict[str, str]]:
    """The offsets of the declared readers, and the ids of all topics."""
    ids = {name: short_id(topic.id) for name, topic in client.topics().items()}
    offsets = {
        group: {
            place: committed.offset
            for place, committed in client.committed(group).items()
            if place[0] in ids
            and readers.reads(group, place[0])
            and is_read_position(group, committed.metadata, ids[place[0]])
        }
        for group in ([only_group] if only_group else client.list_groups())
        if readers.unit_of(group)
    }
    return offsets, ids


def publish(client: KafkaClient, readers: DeclaredReaders, node: str) -> None:
    """Tell the embedded broker of another node which groups read its topics."""
    offsets, ids = _positions(client, readers)
    marker = f"{NODE_GROUP}{node}"
    published = {topic: committed.metadata for (topic, _), committed in client.committed(marker).items()}
    for topic in ids:
        groups = sorted(group for group, places in offsets.items() if any(name == topic for name, _ in places))
        while len(text := json.dumps(groups)) > METADATA_BYTES_MAX:
            groups.pop()
        if text != published.get(topic, "[]"):
            client.commit_offsets(marker, {(topic, 0): 0}, text)


class ExternalReaders:
    """Compares offsets with the topics of one external cluster."""

    def __init__(self) -> None:
        self._read_until: dict[tuple[str, TopicPartition, int], int] = {}  # past the transaction markers at an offset

    def inspect(
        self, client: KafkaClient, readers: DeclaredReaders, topics: Mapping[str, TopicSpec], only_group: str = ""
    ) -> RetentionReport:
        """The records that groups have missed, and the groups that have used half of a declared time limit."""
        offsets, ids = _positions(client, readers, only_group)
        places = sorted({place for own in offsets.values() for place in own})
        starts, ends = (client.offsets_and_damage(places, edge)[0] if places else {} for edge in (START, END))
        gaps, risks, read_until = list[Gap](), set[Risk](), dict[tuple[str, TopicPartition, int], int]()
        for group, own in offsets.items():
            for place in own.keys() & starts.keys() & ends.keys():
                topic, key = place[0], (group, place, own[place])
                offset = self._read_until.get(key, own[place])
                if offset < starts[place] and stage_of_group(group):
                    risks.add(Risk(group, topic, "passed"))
                elif offset < starts[place]:
                    gaps.append(Gap(f"{group} {ids[topic]} {topic}-{place[1]}", group, topic, offset, starts[place]))
                elif offset < ends[place]:
                    keep_s = topics[topic].retention_s if topic in topics else None
                    offset, oldest_ms = _first_unread(client, place, offset)
                    if keep_s and oldest_ms is not None and time.time() - oldest_ms / 1000 > keep_s * RISK_SHARE:
                        risks.add(Risk(group, topic, "time"))
                read_until[key] = offset
        if not only_group:
            self._read_until = read_until
        return RetentionReport(gaps=gaps, risks=sorted(risks))


def _first_unread(client: KafkaClient, place: TopicPartition, offset: int) -> tuple[int, int | None]:
    """The offset and timestamp of the next record; without one, the offset up to which there is none."""
    for batch in client.fetch({place: offset}):
        for record in batch.records:
            if record.offset >= offset:
                return record.offset, record.timestamp_ms
        offset = max(offset, batch.following)
    return offset, None
