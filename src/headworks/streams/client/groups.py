"""Requests about consumer groups: which there are, how far they are, and changing that.

Used by `embedded.py` and `consumer.py`. What is built on it: `group_offsets.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from headworks.errors import Conflict, Unavailable
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.interface import OffsetAndMetadata, TopicPartition
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import TopicPartitions
from headworks.streams.protocol.groups import DescribeGroups, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch

MemberIdentity = tuple[int, str, str | None]  # a member: generation, id, instance
NO_MEMBER: MemberIdentity = (-1, "", None)
GROUPS_AT_ONCE = 1000  # in one request


def delete_offsets(cluster: Cluster, group: str, topic: str, numbers: Sequence[int]) -> None:
    """Remove the offsets of a group in a topic that its members do not read."""
    partitions = [OffsetDelete.Request.Topic.Partition(number=number) for number in numbers]
    request = OffsetDelete.Request(group=group, topics=[OffsetDelete.Request.Topic(name=topic, partitions=partitions)])
    answer = cluster.ask(OffsetDelete, request)
    reasons = {
        error_codes.GROUP_AUTHORIZATION_FAILED: "a declared stage uses the group",
        error_codes.GROUP_SUBSCRIBED: "a consumer of the group is reading the topic",
    }
    for error in (answer.error, *(part.error for result in answer.topics for part in result.partitions)):
        check(error, f"delete the offsets of {group} in {topic}", reasons.get(error))


def list_groups(cluster: Cluster, topics: Sequence[str] = ()) -> list[str]:
    """All groups, or those that have offsets in one of these topics."""
    answer = cluster.ask(ListGroups, ListGroups.Request(topics=list(topics)))
    check(answer.error, "list groups")
    return sorted({one.group for one in answer.groups})


def count_members(cluster: Cluster, groups: Sequence[str]) -> dict[str, int]:
    """How many members each of these groups has now."""

    def attempt(some: Sequence[str]) -> dict[str, int]:
        found = cluster.ask(DescribeGroups, DescribeGroups.Request(groups=list(some))).groups
        for one in found:
            check(one.error, f"describe group {one.group}")
        return {one.group: len(one.members) for one in found}

    parts = [groups[first : first + GROUPS_AT_ONCE] for first in range(0, len(groups), GROUPS_AT_ONCE)]
    return {name: count for part in parts for name, count in cluster.persist(partial(attempt, part)).items()}


def list_members(cluster: Cluster, group: str) -> list[tuple[str, str]]:
    """See `KafkaClient`."""

    def attempt() -> list[tuple[str, str]]:
        (found,) = cluster.ask(DescribeGroups, DescribeGroups.Request(groups=[group])).groups
        check(found.error, f"describe group {group}")
        return [(one.client, one.host) for one in found.members]

    return cluster.persist(attempt)


def offsets_and_lost(
    cluster: Cluster, group: str, places: Sequence[TopicPartition] | None = None
) -> tuple[dict[TopicPartition, int], set[TopicPartition]]:
    """See `KafkaClient`."""
    found, lost = committed_and_lost(cluster, group, places)
    return {place: one.offset for place, one in found.items()}, lost


def committed_and_lost(
    cluster: Cluster, group: str, places: Sequence[TopicPartition] | None = None
) -> tuple[dict[TopicPartition, OffsetAndMetadata], set[TopicPartition]]:
    """As `offsets_and_lost`, with what the group has noted there."""
    topics: dict[str, list[int]] = {}
    for name, number in places or ():
        topics.setdefault(name, []).append(number)
    asked = [TopicPartitions(name=name, partitions=numbers) for name, numbers in topics.items()]
    request = OffsetFetch.Request(group=group, topics=None if places is None else asked, stable=places is not None)
    what = f"fetch the offsets of {group}"

    def attempt() -> tuple[dict[TopicPartition, OffsetAndMetadata], set[TopicPartition]]:
        answer = cluster.ask(OffsetFetch, request)
        check(answer.error, what)
        found = {(topic.name, part.number): part for topic in answer.topics for part in topic.partitions}
        if any(part.error == error_codes.UNSTABLE_OFFSETS for part in found.values()):
            raise Unavailable(f"cannot {what}: a transaction is open")
        damaged = {place for place, part in found.items() if part.error == error_codes.CORRUPT_MESSAGE}
        there = {place: part for place, part in found.items() if part.offset >= 0}
        notes = {place: (part.metadata or "").rstrip("\0") for place, part in there.items()}  # see `terminated`
        return {place: OffsetAndMetadata(part.offset, notes[place]) for place, part in there.items()}, damaged

    return cluster.persist(attempt)


def offsets_of_groups(cluster: Cluster, groups: Sequence[str]) -> dict[str, dict[TopicPartition, int]]:
    """See `KafkaClient`."""
    found = {}
    for first in range(0, len(groups), GROUPS_AT_ONCE):
        asked = [OffsetFetch.Request.Group(group=one, topics=None) for one in groups[first : first + GROUPS_AT_ONCE]]
        answer = cluster.persist(partial(cluster.ask, OffsetFetch, OffsetFetch.Request(groups=asked)))
        for group in answer.groups:
            check(group.error, f"fetch the offsets of {group.group}")
            parts = ((topic.name, part) for topic in group.topics for part in topic.partitions)
            found[group.group] = {(name, part.number): part.offset for name, part in parts if part.offset >= 0}
    return found


def commit_offsets(
    cluster: Cluster,
    group: str,
    places: Mapping[TopicPartition, int],
    member: MemberIdentity = NO_MEMBER,
    metadata: str = "",
) -> None:
    """The group goes on at these offsets. `member` says so; Conflict for others while the group has members."""
    request = commit_request(group, places, member, metadata)

    def commit() -> None:
        for topic in cluster.ask(OffsetCommit, request).topics:
            for part in topic.partitions:
                what = f"commit the offset of group {group} in {topic.name}-{part.number}"
                if part.error == error_codes.REBALANCE_IN_PROGRESS:
                    raise Conflict(f"cannot {what}: the group is rebalancing")
                check(part.error, what)

    cluster.persist(commit)


def commit_request(
    group: str, places: Mapping[TopicPartition, int], member: MemberIdentity, metadata: str = ""
) -> OffsetCommit.Request:
    """What `commit_offsets` asks."""
    kind = OffsetCommit.Request.Topic.Partition
    topics: dict[str, list[OffsetCommit.Request.Topic.Partition]] = {}
    for (topic, number), offset in places.items():
        topics.setdefault(topic, []).append(kind(number=number, offset=offset, metadata=terminated(metadata)))
    asked = [OffsetCommit.Request.Topic(name=name, partitions=partitions) for name, partitions in topics.items()]
    generation, id, instance = member
    return OffsetCommit.Request(group=group, generation=generation, member=id, instance=instance, topics=asked)


def terminated(metadata: str) -> str:
    """With a zero byte at its end, as confluent-kafka writes it: that client reads on until it meets one."""
    return metadata and f"{metadata}\0"
