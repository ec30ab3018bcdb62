"""Requests of producers that want no duplicates, or transactions. How a transaction decides:
`broker/coordinator/transaction.py`.

Omitted: versions for transactions of the second kind (KIP-890), and those that brokers use among themselves.
"""

from __future__ import annotations

from headworks.streams.protocol.api import Api, TopicPartitions, TopicResult
from headworks.streams.protocol.fields import Message, boolean, int16, int32, int64, many, raw, text


class InitProducerId(Api, key=22, versions=(0, 4), flexible=2):
    """An identity for a producer.

    With a transactional id the epoch grows at each call: earlier users of the id are fenced, and what it left open is
    aborted first. From version 3 on a producer may ask for a new epoch of the identity it has, after an error that left
    its sequence in doubt (KIP-360).

    `one_phase` is ours: a client asks whether the broker takes `OnePhaseCommit`. Kafka skips the field.
    """

    class Request(Message):
        transaction: str | None = text(nullable=True)
        timeout_ms: int = int32()
        producer_id: int = int64(since=3, default=-1)
        producer_epoch: int = int16(since=3, default=-1)
        one_phase: bool = boolean(since=2, default=False, tag=10000)

    class Response(Message):
        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        producer_id: int = int64(default=-1)
        producer_epoch: int = int16(default=-1)
        one_phase: bool = boolean(since=2, default=False, tag=10000)


class AddPartitionsToTxn(Api, key=24, versions=(0, 3), flexible=3):
    """A transaction is about to write to these partitions. The first call begins it.

    All partitions are taken or none: when one of them does not exist the others are answered with
    OPERATION_NOT_ATTEMPTED.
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
    """A transaction is about to commit positions of this group."""

    class Request(Message):
        transaction: str = text()
        producer_id: int = int64()
        producer_epoch: int = int16()
        group: str = text()

    class Response(Message):
        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)


class TxnOffsetCommit(Api, key=28, versions=(0, 3), flexible=3):
    """Positions that count only when the transaction is committed.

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
    """Commit or abort. A repeated call gets the same answer.

    The decision is on the disk before the first marker is written. The answer leaves when all markers are readable, so
    a reader that starts after it sees the whole transaction or nothing of it.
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
    """Not of Kafka: a whole transaction, with at most one batch for each partition of a topic, and offsets of a group.

    It is never repeated. After an error, or without an answer, the producer asks for a new epoch, and the offsets of
    the group say whether it was committed.
    """

    class Request(Message):
        class Batch(Message):
            number: int = int32()
            records: bytes = raw()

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
        throttle_ms: int = int32(default=0, tag=0)  # so long a producer without a backlog should wait
