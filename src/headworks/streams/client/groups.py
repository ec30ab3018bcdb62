"""Requests that list and describe consumer groups, and fetch and commit their offsets.

Used by `embedded.py` and `consumer.py`. Read next: `group_offsets.py`, which builds on these operations.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from itertools import batched

from headworks.errors import Conflict, Unavailable
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.interface import OffsetAndMetadata, TopicPartition
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import TopicPartitions
from headworks.streams.protocol.groups import DescribeGroups, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch

MemberIdentity = tuple[int, str, str | None]  # generation, member id, instance id
CommittedAndLost = tuple[dict[TopicPartition, OffsetAndMetadata], set[TopicPartition]]
NO_MEMBER: MemberIdentity = (-1, "", None)
GROUPS_PER_REQUEST = 1000  # in one request


def delete_offsets(cluster: Cluster, group: str, topic: str, numbers: Sequence[int]) -> None:
    """Remove the offsets of a group in a topic that its members do not read."""
    partitions = [OffsetDelete.Request.Topic.Partition(number=number) for number in numbers]
    request = OffsetDelete.Request(group=group, topics=[OffsetDelete.Request.Topic(name=topic, partitions=partitions)])
    response = cluster.ask(OffsetDelete, request)
    reasons = {
        error_codes.GROUP_AUTHORIZATION_FAILED: "a declared stage uses the group",
        error_codes.GROUP_SUBSCRIBED: "a consumer of the group is reading the topic",
    }
    for error in (response.error, *(part.error for result in response.topics for part in result.partitions)):
        check(error, f"delete the offsets of {group} in {topic}", reasons.get(error))


def list_groups(cluster: Cluster, topics: Sequence[str] = ()) -> list[str]:
    """All groups, or those that have offsets in one of these topics."""
    response = cluster.ask(ListGroups, ListGroups.Request(topics=list(topics)))
    check(response.error, "list groups")
    return sorted({entry.group for entry in response.groups})


def count_members(cluster: Cluster, groups: Sequence[str]) -> dict[str, int]:
    """The current number of members of each group."""

    def attempt(names: Sequence[str]) -> dict[str, int]:
        descriptions = cluster.ask(DescribeGroups, DescribeGroups.Request(groups=list(names))).groups
        for description in descriptions:
            check(description.error, f"describe group {description.group}")
        return {description.group: len(description.members) for description in descriptions}

    parts = map(list, batched(groups, GROUPS_PER_REQUEST))
    return {name: count for part in parts for name, count in cluster.persist(partial(attempt, part)).items()}


def list_members(cluster: Cluster, group: str) -> list[tuple[str, str]]:
    """The client id and host of each member of a group."""

    def attempt() -> list[tuple[str, str]]:
        (description,) = cluster.ask(DescribeGroups, DescribeGroups.Request(groups=[group])).groups
        check(description.error, f"describe group {group}")
        return [(member.client, member.host) for member in description.members]

    return cluster.persist(attempt)


def offsets_and_lost(
    cluster: Cluster, group: str, places: Sequence[TopicPartition] | None = None
) -> tuple[dict[TopicPartition, int], set[TopicPartition]]:
    """Return a group's committed offsets, and the partitions whose offsets are corrupt."""
    committed, lost = committed_and_lost(cluster, group, places)
    return {partition: position.offset for partition, position in committed.items()}, lost


def committed_and_lost(
    cluster: Cluster, group: str, places: Sequence[TopicPartition] | None = None
) -> CommittedAndLost:
    """Like `offsets_and_lost`, with the metadata of each offset."""
    topics: dict[str, list[int]] = {}
    for name, number in places or ():
        topics.setdefault(name, []).append(number)
    requested = [TopicPartitions(name=name, partitions=numbers) for name, numbers in topics.items()]
    request = OffsetFetch.Request(group=group, topics=None if places is None else requested, stable=places is not None)
    action = f"fetch the offsets of {group}"

    def attempt() -> CommittedAndLost:
        response = cluster.ask(OffsetFetch, request)
        check(response.error, action)
        return _committed_and_lost(response.topics, action)

    return cluster.persist(attempt)


def _committed_and_lost(topics: Sequence[OffsetFetch.Response.Group.Topic], action: str) -> CommittedAndLost:
    results = {(topic.name, part.number): part for topic in topics for part in topic.partitions}
    if any(part.error == error_codes.UNSTABLE_OFFSETS for part in results.values()):
        raise Unavailable(f"cannot {action}: a transaction is open")
    damaged = {partition for partition, part in results.items() if part.error == error_codes.CORRUPT_MESSAGE}
    committed = {
        partition: OffsetAndMetadata(part.offset, (part.metadata or "").rstrip("\0"))  # see `nul_terminated`
        for partition, part in results.items()
        if part.offset >= 0
    }
    return committed, damaged


def committed_and_lost_of_groups(cluster: Cluster, groups: Sequence[str]) -> dict[str, CommittedAndLost]:
    """`committed_and_lost` for several groups, fetched in batches."""

    def attempt(names: Sequence[str]) -> dict[str, CommittedAndLost]:
        requested = [OffsetFetch.Request.Group(group=name, topics=None) for name in names]
        results = {}
        for group in cluster.ask(OffsetFetch, OffsetFetch.Request(groups=requested)).groups:
            action = f"fetch the offsets of {group.group}"
            check(group.error, action)
            results[group.group] = _committed_and_lost(group.topics, action)
        return results

    results = dict[str, CommittedAndLost]()
    for batch in batched(groups, GROUPS_PER_REQUEST):
        results |= cluster.persist(partial(attempt, batch))
    return results


def commit_offsets(
    cluster: Cluster,
    group: str,
    places: Mapping[TopicPartition, int],
    member: MemberIdentity = NO_MEMBER,
    metadata: str = "",
) -> None:
    """Commit offsets on behalf of `member`. A non-member gets `Conflict` while the group has members."""
    request = commit_request(group, places, member, metadata)

    def commit() -> None:
        for topic in cluster.ask(OffsetCommit, request).topics:
            for part in topic.partitions:
                action = f"commit the offset of group {group} in {topic.name}-{part.number}"
                if part.error == error_codes.REBALANCE_IN_PROGRESS:
                    raise Conflict(f"cannot {action}: the group is rebalancing")
                check(part.error, action)

    cluster.persist(commit)


def commit_request(
    group: str, places: Mapping[TopicPartition, int], member: MemberIdentity, metadata: str = ""
) -> OffsetCommit.Request:
    """Build the request that `commit_offsets` sends."""
    kind = OffsetCommit.Request.Topic.Partition
    topics: dict[str, list[OffsetCommit.Request.Topic.Partition]] = {}
    for (topic, number), offset in places.items():
        topics.setdefault(topic, []).append(kind(number=number, offset=offset, metadata=nul_terminated(metadata)))
    request_topics = [
        OffsetCommit.Request.Topic(name=name, partitions=partitions) for name, partitions in topics.items()
    ]
    generation, id, instance = member
    return OffsetCommit.Request(group=group, generation=generation, member=id, instance=instance, topics=request_topics)


def nul_terminated(metadata: str) -> str:
    """Append a NUL byte as confluent-kafka does, because that client reads metadata up to the first NUL."""
    return metadata and f"{metadata}\0"
