"""Consumer group requests: membership, offsets and coordinator discovery.

The state machine is in `broker/coordinator/group.py`.
"""

from typing import Any

from headworks.streams.protocol.api import Api, TopicPartitions, TopicResult
from headworks.streams.protocol.fields import Message, boolean, int8, int16, int32, int64, many, raw, text
from headworks.streams.protocol.topics import OPERATIONS_UNKNOWN

GROUP, TRANSACTION = 0, 1  # values of `kind` in FindCoordinator


class FindCoordinator(Api, key=10, versions=(0, 5), flexible=3):
    """Find the coordinator of a group or transaction, which is always this broker. Version 4 adds multiple keys.

    Omitted: share groups (kind 2) are answered with INVALID_REQUEST.
    """

    class Request(Message):
        key: str = text(until=3, default="")
        kind: int = int8(since=1, default=GROUP)
        keys: list[str] = many(text(), since=4, default=())

    class Response(Message):
        class Coordinator(Message):
            key: str = text()
            node: int = int32(default=-1)
            host: str = text(default="")
            port: int = int32(default=-1)
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)

        throttle_ms: int = int32(since=1, default=0)
        error: int = int16(until=3, default=0)
        message: str | None = text(since=1, until=3, default=None, nullable=True)
        node: int = int32(until=3, default=-1)
        host: str = text(until=3, default="")
        port: int = int32(until=3, default=-1)
        coordinators: list[Coordinator] = many(Coordinator, since=4, default=())


class ConsumerGroupHeartbeat(Api, key=68, versions=(0, 1), flexible=0):
    """The heartbeat of Kafka 4's new group protocol, rejected as by Apache Kafka with that protocol disabled.

    If the API were missing, librdkafka would wait forever without reporting an error.
    """

    class Response(Message):
        throttle_ms: int = int32(default=0)
        error: int = int16()
        message: str | None = text(default=None, nullable=True)
        member: str | None = text(default=None, nullable=True)
        epoch: int = int32(default=0)
        heartbeat_ms: int = int32(default=0)
        assignment: int = int8(default=-1)  # none

    @classmethod
    def read(cls, frame: memoryview, at: int, version: int) -> Any:
        """Ignore the body, since the response is always the same."""


# --- members --------------------------------------------------------------------------------------------------------


class JoinGroup(Api, key=11, versions=(0, 9), flexible=6):
    """Join a group, or rejoin it during a rebalance.

    The response waits until all members have joined or the rebalance times out. From version 4, a new member receives
    its id with MEMBER_ID_REQUIRED and joins again, so that a lost response leaves no phantom member. Members with an
    `instance` are static: a client that rejoins under the same name fences and replaces the old one without a
    rebalance. The leader receives `members`; from version 9, `skip_assignment` tells a returning leader to keep the
    current assignment.
    """

    class Request(Message):
        class Protocol(Message):
            name: str = text()
            metadata: bytes = raw()

        group: str = text()
        session_timeout_ms: int = int32()
        rebalance_timeout_ms: int = int32(since=1, default=-1)
        member: str = text(default="")
        instance: str | None = text(since=5, default=None, nullable=True)
        protocol_type: str = text()
        protocols: list[Protocol] = many(Protocol)
        reason: str | None = text(since=8, default=None, nullable=True)

    class Response(Message):
        class Member(Message):
            member: str = text()
            instance: str | None = text(since=5, default=None, nullable=True)
            metadata: bytes = raw()

        throttle_ms: int = int32(since=2, default=0)
        error: int = int16(default=0)
        generation: int = int32(default=-1)
        protocol_type: str | None = text(since=7, default=None, nullable=True)
        protocol: str | None = text(default="", nullable=True)
        leader: str = text(default="")
        skip_assignment: bool = boolean(since=9, default=False)
        member: str = text(default="")
        members: list[Member] = many(Member, default=())


class SyncGroup(Api, key=14, versions=(0, 5), flexible=4):
    """Fetch a member's assignment. The leader's request supplies the assignments of all members.

    The response waits for the leader and for a sync, so that the group survives a broker crash. It always carries the
    assignment, even on a retry.
    """

    class Request(Message):
        class Assignment(Message):
            member: str = text()
            assignment: bytes = raw()

        group: str = text()
        generation: int = int32()
        member: str = text()
        instance: str | None = text(since=3, default=None, nullable=True)
        protocol_type: str | None = text(since=5, default=None, nullable=True)
        protocol: str | None = text(since=5, default=None, nullable=True)
        assignments: list[Assignment] = many(Assignment, default=())

    class Response(Message):
        throttle_ms: int = int32(since=1, default=0)
        error: int = int16(default=0)
        protocol_type: str | None = text(since=5, default=None, nullable=True)
        protocol: str | None = text(since=5, default=None, nullable=True)
        assignment: bytes = raw(default=b"")


class Heartbeat(Api, key=12, versions=(0, 4), flexible=4):
    """Keep a member's session alive. REBALANCE_IN_PROGRESS tells it to rejoin."""

    class Request(Message):
        group: str = text()
        generation: int = int32()
        member: str = text()
        instance: str | None = text(since=3, default=None, nullable=True)

    class Response(Message):
        throttle_ms: int = int32(since=1, default=0)
        error: int = int16(default=0)


class LeaveGroup(Api, key=13, versions=(0, 5), flexible=4):
    """Remove members and rebalance immediately.

    Up to version 2, a member gives its own id. From version 3, several can be removed, static ones by instance alone.
    """

    class Request(Message):
        class Member(Message):
            member: str = text(default="")
            instance: str | None = text(default=None, nullable=True)
            reason: str | None = text(since=5, default=None, nullable=True)

        group: str = text()
        member: str = text(until=2, default="")
        members: list[Member] = many(Member, since=3, default=())

    class Response(Message):
        class Member(Message):
            member: str = text()
            instance: str | None = text(default=None, nullable=True)
            error: int = int16(default=0)

        throttle_ms: int = int32(since=1, default=0)
        error: int = int16(default=0)
        members: list[Member] = many(Member, since=3, default=())


# --- offsets ----------------------------------------------------------------------------------------------------------


class OffsetCommit(Api, key=8, versions=(2, 9), flexible=8):
    """Commit a group's offsets.

    Members send their generation. Clients that assign partitions manually send -1, which is allowed only while the
    group has no members. The response is sent once the offsets are durable. OffsetFetch returns the `metadata`.

    Omitted: per-commit retention (`retention_ms` is ignored).
    """

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                offset: int = int64()
                leader_epoch: int = int32(since=6, default=-1)
                metadata: str | None = text(default="", nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        group: str = text()
        generation: int = int32(default=-1)
        member: str = text(default="")
        instance: str | None = text(since=7, default=None, nullable=True)
        retention_ms: int = int64(until=4, default=-1)
        topics: list[Topic] = many(Topic)

    class Response(Message):
        throttle_ms: int = int32(since=3, default=0)
        topics: list[TopicResult] = many(TopicResult)


class OffsetFetch(Api, key=9, versions=(1, 9), flexible=6):
    """Fetch the committed offsets of a group, or from version 8 of several groups.

    If `topics` is None, all of the group's offsets are returned. A partition without one has offset -1 and no error.
    With `stable`, offsets that an open transaction is about to change yield UNSTABLE_OFFSET_COMMIT, and the client
    retries.
    """

    class Request(Message):
        class Group(Message):
            group: str = text()
            member: str | None = text(since=9, default=None, nullable=True)
            member_epoch: int = int32(since=9, default=-1)
            topics: list[TopicPartitions] | None = many(TopicPartitions, nullable=True)

        group: str = text(until=7, default="")
        topics: list[TopicPartitions] | None = many(TopicPartitions, until=7, default=None, nullable=True)
        groups: list[Group] = many(Group, since=8, default=())
        stable: bool = boolean(since=7, default=False)

    class Response(Message):
        class Group(Message):
            class Topic(Message):
                class Partition(Message):
                    number: int = int32()
                    offset: int = int64(default=-1)
                    leader_epoch: int = int32(since=5, default=-1)
                    metadata: str | None = text(default="", nullable=True)
                    error: int = int16(default=0)

                name: str = text()
                partitions: list[Partition] = many(Partition)

            group: str = text()
            topics: list[Topic] = many(Topic)
            error: int = int16(default=0)

        throttle_ms: int = int32(since=3, default=0)
        topics: list[Group.Topic] = many(Group.Topic, until=7, default=())
        error: int = int16(since=2, until=7, default=0)
        groups: list[Group] = many(Group, since=8, default=())


class OffsetDelete(Api, key=47, versions=(0, 0)):
    """Delete a group's offsets in some partitions, except in topics to which it is subscribed."""

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()

            name: str = text()
            partitions: list[Partition] = many(Partition)

        group: str = text()
        topics: list[Topic] = many(Topic)

    class Response(Message):
        error: int = int16(default=0)
        throttle_ms: int = int32(default=0)
        topics: list[TopicResult] = many(TopicResult, default=())


# --- all groups -----------------------------------------------------------------------------------------------------


class ListGroups(Api, key=16, versions=(0, 5), flexible=3):
    """List groups, optionally filtered by state or type. All groups are "classic".

    `topics` is a Headworks extension, in a tag that Kafka skips: it selects groups with offsets in any of these topics.
    """

    class Request(Message):
        states: list[str] = many(text(), since=4, default=())
        types: list[str] = many(text(), since=5, default=())
        topics: list[str] = many(text(), since=3, default=(), tag=10_000)

    class Response(Message):
        class Group(Message):
            group: str = text()
            protocol_type: str = text()
            state: str = text(since=4)
            type: str = text(since=5, default="classic")

        throttle_ms: int = int32(since=1, default=0)
        error: int = int16(default=0)
        groups: list[Group] = many(Group)


class DescribeGroups(Api, key=15, versions=(0, 5), flexible=5):
    """Describe the members of groups and their assignments. An unknown group is "Dead".

    Omitted: version 6.
    """

    class Request(Message):
        groups: list[str] = many(text())
        operations: bool = boolean(since=3, default=False)

    class Response(Message):
        class Group(Message):
            class Member(Message):
                member: str = text()
                instance: str | None = text(since=4, default=None, nullable=True)
                client: str = text()
                host: str = text()
                metadata: bytes = raw()
                assignment: bytes = raw()

            error: int = int16(default=0)
            group: str = text()
            state: str = text()
            protocol_type: str = text(default="")
            protocol: str = text(default="")
            members: list[Member] = many(Member, default=())
            operations: int = int32(since=3, default=OPERATIONS_UNKNOWN)

        throttle_ms: int = int32(since=1, default=0)
        groups: list[Group] = many(Group)


class DeleteGroups(Api, key=42, versions=(0, 2), flexible=2):
    """Delete empty groups and their offsets."""

    class Request(Message):
        groups: list[str] = many(text())

    class Response(Message):
        class Group(Message):
            group: str = text()
            error: int = int16(default=0)

        throttle_ms: int = int32(default=0)
        groups: list[Group] = many(Group)
