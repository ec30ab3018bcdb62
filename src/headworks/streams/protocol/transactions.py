"""Requests of idempotent and transactional producers. The state machine is in `broker/coordinator/transaction.py`.

Omitted: the versions for transaction protocol 2 (KIP-890), and inter-broker versions.
"""

from headworks.streams.protocol.api import Api, TopicPartitions, TopicResult
from headworks.streams.protocol.fields import Message, boolean, int16, int32, int64, many, raw, text


class InitProducerId(Api, key=22, versions=(0, 4), flexible=2):
    """Allocate a producer id and epoch.

    With a transactional id, each request bumps the epoch, which fences earlier producers and aborts their open
    transaction. From version 3, a producer may request a new epoch for its current id after an error that left its
    sequence numbers uncertain (KIP-360).

    `one_phase` and `shared_commit` negotiate the extensions `OnePhaseCommit` and `SharedCommit`. Kafka skips them.
    The tag 10001 is reserved.
    """

    class Request(Message):
        transaction: str | None = text(nullable=True)
        timeout_ms: int = int32()
        producer_id: int = int64(since=3, default=-1)
        producer_epoch: int = int16(since=3, default=-1)
        one_phase: bool = boolean(since=2, default=False, tag=10000)
        shared_commit: bool = boolean(since=2, default=False, tag=10002)

    class Response(Message):
        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        producer_id: int = int64(default=-1)
        producer_epoch: int = int16(default=-1)
        one_phase: bool = boolean(since=2, default=False, tag=10000)
        shared_commit: bool = boolean(since=2, default=False, tag=10002)


class AddPartitionsToTxn(Api, key=24, versions=(0, 3), flexible=3):
    """Add partitions to a transaction before writing to them. The first request begins the transaction.

    All or nothing: if one partition does not exist, the others get OPERATION_NOT_ATTEMPTED.
    """

    class Request(Message):
        transaction: str = text()
        producer_id: int = int64()
        producer_epoch: int = int16()
        topics: list[TopicPartitions] = many(TopicPartitions)

    class Response(Message):
        throttle_ms: int = int32(default=0)
        topics: list[TopicResult] = many(TopicResult)


class AddOffsetsToTxn(Api, key=25, versions=(0, 3), flexible=3):
    """Add a group to a transaction before committing its offsets."""

    class Request(Message):
        transaction: str = text()
        producer_id: int = int64()
        producer_epoch: int = int16()
        group: str = text()

    class Response(Message):
        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)


class TxnOffsetCommit(Api, key=28, versions=(0, 3), flexible=3):
    """Commit offsets that take effect only if the transaction commits.

    From version 3 on the sender is checked as a member of the group, so a zombie cannot commit for its successor.
    """

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                offset: int = int64()
                leader_epoch: int = int32(since=2, default=-1)
                metadata: str | None = text(default="", nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        transaction: str = text()
        group: str = text()
        producer_id: int = int64()
        producer_epoch: int = int16()
        generation: int = int32(since=3, default=-1)
        member: str = text(since=3, default="")
        instance: str | None = text(since=3, default=None, nullable=True)
        topics: list[Topic] = many(Topic)

    class Response(Message):
        throttle_ms: int = int32(default=0)
        topics: list[TopicResult] = many(TopicResult)


class EndTxn(Api, key=26, versions=(0, 3), flexible=3):
    """Commit or abort a transaction. A retry gets the same response.

    The decision is durable before the first marker is written. The response is sent once all markers are readable, so a
    reader that starts afterwards sees all of the transaction or none of it.
    """

    class Request(Message):
        transaction: str = text()
        producer_id: int = int64()
        producer_epoch: int = int16()
        commit: bool = boolean()

    class Response(Message):
        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)


class OnePhaseCommit(Api, key=30000, versions=(0, 0), flexible=0):
    """A Headworks extension: a whole transaction, with at most one batch per partition, and group offsets.

    It is never retried. After an error or a lost response, the producer requests a new epoch, and the group's offsets
    show whether the transaction committed.
    """

    class Request(Message):
        class Batch(Message):
            number: int = int32()
            records: bytes = raw()
            topic: str = text(default="", tag=0)  # instead of the request's; only if the broker has `SharedCommit`

        class Offset(Message):
            topic: str = text()
            number: int = int32()
            offset: int = int64()
            metadata: str = text()

        transaction: str = text()
        producer_id: int = int64()
        producer_epoch: int = int16()
        topic: str = text()
        batches: list[Batch] = many(Batch)
        group: str = text()
        offsets: list[Offset] = many(Offset)

    class Response(Message):
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        throttle_ms: int = int32(default=0, tag=0)  # how long a producer without a backlog should wait


class SharedCommit(Api, key=30001, versions=(1, 1), flexible=0):
    """A Headworks extension: the one-phase commits of several producers, which wait for the disk together.

    Each succeeds or fails by itself.
    """

    class Request(Message):
        commits: list[OnePhaseCommit.Request] = many(OnePhaseCommit.Request)

    class Response(Message):
        error: int = int16(default=0)
        results: list[OnePhaseCommit.Response] = many(OnePhaseCommit.Response)
