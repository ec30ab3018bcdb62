"""Requests of tools that inspect a cluster.

The single broker has the only replica of each partition, so there are no reassignments or leader elections. ACLs,
quotas and passwords cannot be changed by clients, but some tools query them first. Unsupported ones get Kafka's
response for a cluster without an authorizer, or an empty list.
"""

from headworks.streams.protocol.api import Api, TopicPartitions, TopicResult
from headworks.streams.protocol.fields import Message, boolean, int8, int16, int32, int64, many, text

# --- producers and transactions, for tools that search for hanging ones ---------------------------------------------


class DescribeProducers(Api, key=61, versions=(0, 0), flexible=0):
    """The producer state of partitions."""

    class Request(Message):
        topics: list[TopicPartitions] = many(TopicPartitions)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                class Producer(Message):
                    producer_id: int = int64()
                    epoch: int = int32()
                    last_sequence: int = int32(default=-1)
                    last_timestamp_ms: int = int64(default=-1)
                    coordinator_epoch: int = int32(default=-1)
                    transaction_start: int = int64(default=-1)

                number: int = int32()
                error: int = int16(default=0)
                message: str | None = text(default=None, nullable=True)
                producers: list[Producer] = many(Producer, default=())

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(default=0)
        topics: list[Topic] = many(Topic)


class DescribeTransactions(Api, key=65, versions=(0, 0), flexible=0):
    """The partitions of open transactions."""

    class Request(Message):
        transactions: list[str] = many(text())

    class Response(Message):
        class Transaction(Message):
            error: int = int16(default=0)
            transaction: str = text()
            state: str = text(default="")
            timeout_ms: int = int32(default=0)
            started_ms: int = int64(default=-1)
            producer_id: int = int64(default=-1)
            epoch: int = int16(default=-1)
            topics: list[TopicPartitions] = many(TopicPartitions, default=())

        throttle_ms: int = int32(default=0)
        transactions: list[Transaction] = many(Transaction)


class ListTransactions(Api, key=66, versions=(0, 1), flexible=0):
    """All transactional ids, or those in some states."""

    class Request(Message):
        states: list[str] = many(text())
        producer_ids: list[int] = many(int64())
        older_than_ms: int = int64(since=1, default=-1)

    class Response(Message):
        class Transaction(Message):
            transaction: str = text()
            producer_id: int = int64()
            state: str = text()

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        unknown_states: list[str] = many(text())
        transactions: list[Transaction] = many(Transaction)


class WriteTxnMarkers(Api, key=27, versions=(1, 1), flexible=1):
    """End transactions in some partitions."""

    class Request(Message):
        class Marker(Message):
            producer_id: int = int64()
            producer_epoch: int = int16()
            commit: bool = boolean()
            topics: list[TopicPartitions] = many(TopicPartitions)
            coordinator_epoch: int = int32()

        markers: list[Marker] = many(Marker)

    class Response(Message):
        class Marker(Message):
            producer_id: int = int64()
            topics: list[TopicResult] = many(TopicResult)

        markers: list[Marker] = many(Marker)


# --- replicas -------------------------------------------------------------------------------------------------------


class ElectLeaders(Api, key=43, versions=(0, 2), flexible=2):
    """Elect partition leaders."""

    class Request(Message):
        kind: int = int8(since=1, default=0)
        topics: list[TopicPartitions] | None = many(TopicPartitions, nullable=True)
        timeout_ms: int = int32(default=60_000)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                error: int = int16(default=0)
                message: str | None = text(default=None, nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(default=0)
        error: int = int16(since=1, default=0)
        topics: list[Topic] = many(Topic)


class ListPartitionReassignments(Api, key=46, versions=(0, 0), flexible=0):
    """List ongoing reassignments. The embedded broker never has any."""

    class Request(Message):
        timeout_ms: int = int32(default=60_000)
        topics: list[TopicPartitions] | None = many(TopicPartitions, default=None, nullable=True)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                replicas: list[int] = many(int32())
                adding: list[int] = many(int32())
                removing: list[int] = many(int32())

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        topics: list[Topic] = many(Topic, default=())


# --- ACLs, quotas, passwords ------------------------------------------------------------------------------------------


class AclFilter(Message):
    """Selects ACL rules. None matches any value."""

    resource_type: int = int8()
    resource: str | None = text(nullable=True)
    pattern_type: int = int8()
    principal: str | None = text(nullable=True)
    host: str | None = text(nullable=True)
    operation: int = int8()
    permission: int = int8()


class DescribeAcls(Api, key=29, versions=(1, 3), flexible=2):
    """The rules that match a filter."""

    Request = AclFilter

    class Response(Message):
        class Resource(Message):
            class Rule(Message):
                principal: str = text()
                host: str = text()
                operation: int = int8()
                permission: int = int8()

            type: int = int8()
            name: str = text()
            pattern_type: int = int8()
            rules: list[Rule] = many(Rule)

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        resources: list[Resource] = many(Resource, default=())


class CreateAcls(Api, key=30, versions=(1, 3), flexible=2):
    """Create ACL rules."""

    class Request(Message):
        class Rule(Message):
            resource_type: int = int8()
            resource: str = text()
            pattern_type: int = int8()
            principal: str = text()
            host: str = text()
            operation: int = int8()
            permission: int = int8()

        rules: list[Rule] = many(Rule)

    class Response(Message):
        class Result(Message):
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)

        throttle_ms: int = int32(default=0)
        results: list[Result] = many(Result)


class DeleteAcls(Api, key=31, versions=(1, 3), flexible=2):
    """Remove the rules that match filters."""

    class Request(Message):
        filters: list[AclFilter] = many(AclFilter)

    class Response(Message):
        class Result(Message):
            class Rule(Message):
                error: int = int16(default=0)
                message: str | None = text(default=None, nullable=True)
                resource_type: int = int8()
                resource: str = text()
                pattern_type: int = int8()
                principal: str = text()
                host: str = text()
                operation: int = int8()
                permission: int = int8()

            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)
            deleted: list[Rule] = many(Rule, default=())

        throttle_ms: int = int32(default=0)
        results: list[Result] = many(Result)


class DescribeClientQuotas(Api, key=48, versions=(0, 1), flexible=1):
    """List client quotas."""

    class Request(Message):
        class Component(Message):
            type: str = text()
            match_type: int = int8()
            match: str | None = text(nullable=True)

        components: list[Component] = many(Component)
        strict: bool = boolean()

    class Response(Message):
        class Entry(Message):
            class Entity(Message):
                type: str = text()
                name: str | None = text(nullable=True)

            class Quota(Message):
                key: str = text()
                value: int = int64()  # the bits of a float64

            entities: list[Entity] = many(Entity)
            values: list[Quota] = many(Quota)

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        entries: list[Entry] | None = many(Entry, default=(), nullable=True)


class DescribeUserScramCredentials(Api, key=50, versions=(0, 0), flexible=0):
    """Users with passwords."""

    class Request(Message):
        class User(Message):
            name: str = text()

        users: list[User] | None = many(User, nullable=True)

    class Response(Message):
        class Result(Message):
            class Credential(Message):
                mechanism: int = int8()
                iterations: int = int32()

            user: str = text()
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)
            credentials: list[Credential] = many(Credential, default=())

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        results: list[Result] = many(Result, default=())
