"""Committed offsets of consumer groups: how far they are behind, and where they would go on.

Used by `hw topic lag`, `hw topic reset`, metrics. Changing them is part of the `interface.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypeVar
from uuid import UUID

from headworks.errors import Conflict, Corrupt, Refused
from headworks.model.stages import READS_NO_MORE, is_of_other_topic, target_of_group
from headworks.model.trigger_input import TRIGGER_GROUP
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.declared_readers import is_internal

MEMBERS_NAMED_MAX = 10
CLIENT_ID_CHARACTERS_MAX = 100
T = TypeVar("T")


class Lag(NamedTuple):
    """How far a group is in a partition. `end` is the offset after the last committed record."""

    group: str
    topic: str
    partition: int
    offset: int
    end: int

    @property
    def records(self) -> int:
        """So many it still has to read."""
        return max(0, self.end - self.offset)


def committed_offsets(cluster: KafkaClient, group: str) -> dict[TopicPartition, int]:
    """Where a group goes on, as far as it has said so."""
    return undamaged_offsets(group, *cluster.offsets_and_lost(group))


def undamaged_offsets(
    group: str, found: dict[TopicPartition, T], lost: Iterable[TopicPartition]
) -> dict[TopicPartition, T]:
    """`found`; Corrupt when the broker has lost an offset: the group would begin again. Pure."""
    for topic, number in sorted(lost):
        raise Corrupt(
            f"cannot read the offset of {group} in {topic}-{number}: the committed offset is corrupt",
            hint=f"set a new offset with `hw topic reset {group} {topic} --to …`",
        )
    return found


def readers(cluster: KafkaClient) -> list[str]:
    """All groups that read. Dead letters stay where they are until a person sends them back, so these are no lag."""
    return [group for group in cluster.list_groups() if not is_internal(group)]


def lags(cluster: KafkaClient, groups: Iterable[str], topic: str | None = None) -> list[Lag]:
    """How far behind groups are, in all topics or one. It is unknown for partitions that are damaged."""
    found = cluster.offsets_of_groups(list(groups))
    topics = cluster.topics()  # groups may remember topics that are gone
    there = {(name, part.number) for name, one in topics.items() for part in one.partitions if topic in (None, name)}
    places = sorted({place for own in found.values() for place in own} & there)
    ends, _ = cluster.offsets_and_damage(places, END)
    for group, own in found.items():
        if not (target := target_of_group(group)):
            continue
        written = {name for name, _ in there.intersection(own) if f".{name}." in f".{target}."}
        if written or any(offset < ends.get(place, 0) for place, offset in own.items()):
            for place in _not_read(cluster, group, {name: short_id(topics[name].id) for name in written}):
                own.pop(place, None)
    return [
        Lag(group, *place, own[place], ends[place])
        for group, own in found.items()
        for place in sorted(own)
        if place in ends
    ]


def short_id(topic_id: UUID) -> str:
    """How the position of a stage names a topic; empty in old clusters."""
    return topic_id.hex[:16] if topic_id.int else ""


def _not_read(cluster: KafkaClient, group: str, ids: Mapping[str, str]) -> list[TopicPartition]:
    """Where an offset of a stage is no lag: it has left that topic, or keeps there its position in another source."""
    try:
        found = cluster.committed(group).items()
    except Corrupt:  # `hw topic lag` says so
        return []
    return [
        place
        for place, one in found
        if one.metadata.partition(" ")[0] in READS_NO_MORE
        or (place[0] in ids and is_of_other_topic(group, one.metadata, ids[place[0]]))
    ]


def check_movable(group: str) -> None:
    """Refuse to move a group that only shows how far a trigger is."""
    if group.startswith(TRIGGER_GROUP):
        raise Refused(
            f"cannot reset {group}: it only mirrors the progress of the data trigger of "
            f"{group.removeprefix(TRIGGER_GROUP)}",
            hint="write the records again to rerun the task; a trigger consumes each record once",
        )


def members_text(members: Iterable[tuple[str, str]]) -> str:
    """`'billing' on 10.0.0.7, …`; empty without members. Clients choose their ids, so these are quoted. Pure."""
    names = sorted(f"{client[:CLIENT_ID_CHARACTERS_MAX]!r} on {host.removeprefix('/')}" for client, host in members)
    others = len(names) - MEMBERS_NAMED_MAX
    return ", ".join(names[:MEMBERS_NAMED_MAX]) + (f" and {others} more" if others > 0 else "")


def check_no_members(cluster: KafkaClient, group: str, hint: str = "stop its consumers first") -> None:
    """Refuse to move a group while programs read with it, and name them."""
    if members := cluster.list_members(group):
        readers = "an active consumer" if len(members) == 1 else f"{len(members)} active consumers"
        raise Conflict(f"cannot reset {group}: it has {readers} ({members_text(members)})", hint=hint, code="members")


def offsets_at(cluster: KafkaClient, topic: str, time_ms: int, offset: int | None = None) -> dict[TopicPartition, int]:
    """Where a group would go on: at a time (`START` and `END` are some), or at an offset that is kept."""
    places = [(topic, part.number) for part in cluster.topics([topic])[topic].partitions]
    if offset is None:
        return cluster.offsets(places, time_ms)
    starts, ends = cluster.offsets(places, START), cluster.offsets(places, END)
    return {place: min(max(offset, starts[place]), ends[place]) for place in places}
