"""Requests that inspect and change a KRaft quorum (KIP-853). The embedded broker does not serve them."""

from uuid import UUID

from headworks.streams.protocol.api import Api
from headworks.streams.protocol.fields import Message, int8, int16, int32, int64, many, text, uuid


class Listener(Message):
    """A controller's endpoint. `port` holds the bits of an unsigned integer."""

    name: str = text()
    host: str = text()
    port: int = int16()


class VotersRecord(Message):
    """The control record that defines the voters."""

    class Voter(Message):
        id: int = int32()
        directory: UUID = uuid()
        listeners: list[Listener] = many(Listener)
        kraft_version_min: int = int16(default=0)
        kraft_version_max: int = int16(default=1)
        kraft_version_tags: int = int8(default=0)  # the versions are a nested structure

    version: int = int16(default=0)
    voters: list[Voter] = many(Voter)


class ReplicaState(Message):
    """A voter or an observer of the metadata log."""

    id: int = int32()
    directory: UUID = uuid()
    end_offset: int = int64()
    fetched_ms: int = int64()
    caught_up_ms: int = int64()


class QuorumState(Message):
    """The metadata partition, as its leader sees it."""

    number: int = int32()
    error: int = int16()
    message: str | None = text(nullable=True)
    leader: int = int32()
    leader_epoch: int = int32()
    high_watermark: int = int64()
    voters: list[ReplicaState] = many(ReplicaState)
    observers: list[ReplicaState] = many(ReplicaState)


class ChangeResponse(Message):
    """The result of a membership change."""

    throttle_ms: int = int32()
    error: int = int16()
    message: str | None = text(nullable=True)


class DescribeQuorum(Api, key=55, versions=(2, 2), flexible=0):
    """Lists voters and observers."""

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()

            name: str = text()
            partitions: list[Partition] = many(Partition)

        topics: list[Topic] = many(Topic)

    class Response(Message):
        class Topic(Message):
            name: str = text()
            partitions: list[QuorumState] = many(QuorumState)

        class Node(Message):
            id: int = int32()
            listeners: list[Listener] = many(Listener)

        error: int = int16()
        message: str | None = text(nullable=True)
        topics: list[Topic] = many(Topic)
        nodes: list[Node] = many(Node)


class AddRaftVoter(Api, key=80, versions=(0, 0), flexible=0):
    """Promotes an observer that has caught up."""

    class Request(Message):
        cluster: str | None = text(default=None, nullable=True)
        timeout_ms: int = int32(default=30_000)
        id: int = int32()
        directory: UUID = uuid()
        listeners: list[Listener] = many(Listener)

    Response = ChangeResponse


class RemoveRaftVoter(Api, key=81, versions=(0, 0), flexible=0):
    """Removes a voter."""

    class Request(Message):
        cluster: str | None = text(default=None, nullable=True)
        id: int = int32()
        directory: UUID = uuid()

    Response = ChangeResponse


class UnregisterBroker(Api, key=64, versions=(0, 0), flexible=0):
    """Keeps new partitions from being assigned to a broker."""

    class Request(Message):
        id: int = int32()

    Response = ChangeResponse
