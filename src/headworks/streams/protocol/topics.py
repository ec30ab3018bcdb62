"""Topic and cluster metadata requests. There is a single broker, which leads every partition.

Settings: `configs.py`.
"""

from uuid import UUID

from headworks.streams.protocol.api import Api, TopicPartitions
from headworks.streams.protocol.fields import NO_ID, Message, boolean, int8, int16, int32, int64, many, text, uuid

OPERATIONS_UNKNOWN = -(2**31)  # returned when the client did not request them
# A bit for each: read 3, write 4, create 5, delete 6, alter 7, describe 8, act for the cluster 9, describe settings 10,
# alter settings 11, write idempotently 12.
OPERATIONS_OF_TOPICS = sum(1 << bit for bit in (3, 4, 5, 6, 7, 8, 10, 11))
OPERATIONS_OF_CLUSTERS = sum(1 << bit for bit in (5, 7, 8, 9, 10, 11, 12))
OPERATIONS_OF_GROUPS = sum(1 << bit for bit in (3, 6, 8, 10, 11))
BROKERS = 1  # the only supported value of `endpoints` in DescribeCluster


class Metadata(Api, key=3, versions=(0, 12), flexible=9):
    """List topics and their leaders.

    If `topics` is None, or empty in version 0, all topics are listed. A missing topic is created if the request allows
    it (always before version 4), and appears in the same response. Topics have ids from version 10, and can be
    requested by id alone from 12. The response advertises the address that the client connected to, so it is correct on
    every interface.

    Authorized operations are always reported as unrestricted, because there are no ACLs.

    `epochs` is a Headworks extension, in a tag that Kafka skips: the broker's latest epochs (`streams/epochs.py`).
    """

    class Request(Message):
        class Topic(Message):
            id: UUID = uuid(since=10, default=NO_ID)
            name: str | None = text(nullable=True)

        topics: list[Topic] | None = many(Topic, nullable=True)
        may_create: bool = boolean(since=4, default=True)
        cluster_operations: bool = boolean(since=8, until=10, default=False)
        topic_operations: bool = boolean(since=8, default=False)
        epochs: int = int32(since=9, default=0, tag=10_000)

    class Response(Message):
        class Epoch(Message):
            id: str = text()
            restore: str = text()
            ends: list[int] = many(int64())

        class Node(Message):
            id: int = int32()
            host: str = text()
            port: int = int32()
            rack: str | None = text(since=1, default=None, nullable=True)

        class Topic(Message):
            class Partition(Message):
                error: int = int16(default=0)
                number: int = int32()
                leader: int = int32()
                leader_epoch: int = int32(since=7, default=-1)
                replicas: list[int] = many(int32())
                in_sync: list[int] = many(int32())
                offline: list[int] = many(int32(), since=5, default=())

            error: int = int16(default=0)
            name: str | None = text(nullable=True)
            id: UUID = uuid(since=10, default=NO_ID)
            internal: bool = boolean(since=1, default=False)
            partitions: list[Partition] = many(Partition, default=())
            operations: int = int32(since=8, default=OPERATIONS_UNKNOWN)

        throttle_ms: int = int32(since=3, default=0)
        nodes: list[Node] = many(Node)
        cluster: str | None = text(since=2, nullable=True)
        controller: int = int32(since=1)
        topics: list[Topic] = many(Topic)
        cluster_operations: int = int32(since=8, until=10, default=OPERATIONS_UNKNOWN)
        epochs: list[Epoch] = many(Epoch, since=9, default=(), tag=10_000)


class CreateTopics(Api, key=19, versions=(2, 7), flexible=5):
    """Create topics, which are durable by the time of the response.

    A partition count of -1 selects the default. With one broker, the replication factor must be -1 or 1.
    `validate_only` is a dry run. The response includes the topic's settings from version 5, and its id from 7.

    Manual replica assignments must name only this broker.
    """

    class Request(Message):
        class Topic(Message):
            class Assignment(Message):
                number: int = int32()
                nodes: list[int] = many(int32())

            class Config(Message):
                name: str = text()
                value: str | None = text(nullable=True)

            name: str = text()
            partitions: int = int32(default=-1)
            replication: int = int16(default=-1)
            assignments: list[Assignment] = many(Assignment, default=())
            configs: list[Config] = many(Config, default=())

        topics: list[Topic] = many(Topic)
        timeout_ms: int = int32(default=60_000)
        validate_only: bool = boolean(default=False)

    class Response(Message):
        class Topic(Message):
            class Config(Message):
                name: str = text()
                value: str | None = text(nullable=True)
                read_only: bool = boolean(default=False)
                source: int = int8()
                sensitive: bool = boolean(default=False)

            name: str = text()
            id: UUID = uuid(since=7, default=NO_ID)
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)
            partitions: int = int32(since=5, default=-1)
            replication: int = int16(since=5, default=-1)
            configs: list[Config] | None = many(Config, since=5, default=(), nullable=True)

        throttle_ms: int = int32(default=0)
        topics: list[Topic] = many(Topic)


class DeleteTopics(Api, key=20, versions=(1, 6), flexible=4):
    """Delete topics and their records, by name or, from version 6, by id."""

    class Request(Message):
        class Topic(Message):
            name: str | None = text(nullable=True)
            id: UUID = uuid(default=NO_ID)

        topics: list[Topic] = many(Topic, since=6, default=())
        names: list[str] = many(text(), until=5, default=())
        timeout_ms: int = int32(default=60_000)

    class Response(Message):
        class Topic(Message):
            name: str | None = text(nullable=True)
            id: UUID = uuid(since=6, default=NO_ID)
            error: int = int16(default=0)
            message: str | None = text(since=5, default=None, nullable=True)

        throttle_ms: int = int32(default=0)
        topics: list[Topic] = many(Topic)


class CreatePartitions(Api, key=37, versions=(0, 3), flexible=2):
    """Add partitions to topics. `count` is the new total, which cannot decrease."""

    class Request(Message):
        class Topic(Message):
            class Assignment(Message):
                nodes: list[int] = many(int32())

            name: str = text()
            count: int = int32()
            assignments: list[Assignment] | None = many(Assignment, default=None, nullable=True)

        topics: list[Topic] = many(Topic)
        timeout_ms: int = int32(default=60_000)
        validate_only: bool = boolean(default=False)

    class Response(Message):
        class Topic(Message):
            name: str = text()
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)

        throttle_ms: int = int32(default=0)
        topics: list[Topic] = many(Topic)


class DescribeLogDirs(Api, key=35, versions=(1, 4), flexible=2):
    """Report the size of each partition and the free disk space."""

    class Request(Message):
        topics: list[TopicPartitions] | None = many(TopicPartitions, nullable=True)

    class Response(Message):
        class Folder(Message):
            class Topic(Message):
                class Partition(Message):
                    number: int = int32()
                    size_bytes: int = int64()
                    lag: int = int64(default=0)
                    future: bool = boolean(default=False)

                name: str = text()
                partitions: list[Partition] = many(Partition)

            error: int = int16(default=0)
            path: str = text()
            topics: list[Topic] = many(Topic)
            total_bytes: int = int64(since=4, default=-1)
            free_bytes: int = int64(since=4, default=-1)

        throttle_ms: int = int32(default=0)
        error: int = int16(since=3, default=0)
        folders: list[Folder] = many(Folder)


class DescribeCluster(Api, key=60, versions=(0, 1), flexible=0):
    """List the brokers.

    Omitted: controllers as endpoints (version 1 may ask for them).
    """

    class Request(Message):
        operations: bool = boolean(default=False)
        endpoints: int = int8(since=1, default=BROKERS)

    class Response(Message):
        class Node(Message):
            id: int = int32()
            host: str = text()
            port: int = int32()
            rack: str | None = text(default=None, nullable=True)

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        endpoints: int = int8(since=1, default=BROKERS)
        cluster: str = text(default="")
        controller: int = int32(default=-1)
        nodes: list[Node] = many(Node, default=())
        operations: int = int32(default=OPERATIONS_UNKNOWN)
