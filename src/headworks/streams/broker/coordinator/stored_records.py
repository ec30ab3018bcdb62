"""The storage format of groups and transactions, which matches Apache Kafka's so that its tools work. Pure.

| topic | key | value |
|---|---|---|
| `__consumer_offsets` | version 1, group, topic, partition | an offset: see `log/consumer_offsets.py` |
| `__consumer_offsets` | version 2, group | a group with its members |
| `__transaction_state` | version 0, transactional id | a transaction |

Keys and values begin with an int16 version. Both topics are compacted, and a null value is a tombstone.

Kafka stores pending offsets as transactional records in `__consumer_offsets`. We store them in a tagged field of the
transaction, which Kafka's readers skip. One record then holds the whole state, and the offsets are published by an
ordinary write that can be replayed after a crash. Two more tagged fields hold the decision of one-phase commits, and
another the previous epoch, with which a producer may still request its current one.
"""

import struct
from functools import lru_cache
from itertools import chain, repeat

from headworks.errors import Refused
from headworks.streams.broker.coordinator.group import ConsumerGroup, GroupMember
from headworks.streams.broker.coordinator.group_state import GroupState
from headworks.streams.broker.coordinator.transaction import PendingOffset, Transaction, TransactionState
from headworks.streams.protocol.fields import Message, decode, encode, int8, int16, int32, int64, many, raw, text

GROUP_KEY, GROUP_VALUE = 2, 3
TRANSACTION_KEY, TRANSACTION_VALUE = 0, 1
_VERSION = struct.Struct(">h")


class StoredMember(Message):
    member: str = text()
    instance: str | None = text(nullable=True)
    client: str = text()
    host: str = text()
    rebalance_timeout_ms: int = int32()
    session_timeout_ms: int = int32()
    subscription: bytes = raw()
    assignment: bytes = raw()


class StoredGroup(Message):
    protocol_type: str = text()
    generation: int = int32()
    protocol: str | None = text(nullable=True)
    leader: str | None = text(nullable=True)
    changed_ms: int = int64()
    members: list[StoredMember] = many(StoredMember)


class StoredPartitions(Message):
    topic: str = text()
    partitions: list[int] = many(int32())


class StoredOffset(Message):
    group: str = text()
    topic: str = text()
    partition: int = int32()
    offset: int = int64()
    metadata: str = text()


class StoredFirst(Message):
    topic: str = text()
    partition: int = int32()
    offset: int = int64()


class StoredTransaction(Message):
    producer_id: int = int64()
    producer_epoch: int = int16()
    timeout_ms: int = int32()
    stage: int = int8()
    partitions: list[StoredPartitions] | None = many(StoredPartitions, nullable=True)
    changed_ms: int = int64()
    started_ms: int = int64()
    positions: list[StoredOffset] = many(StoredOffset, default=[], tag=1000)
    leader_epochs: list[int] = many(int32(), default=[], tag=1001)  # parallel to `positions`
    firsts: list[StoredFirst] = many(StoredFirst, default=[], tag=1002)
    moved: list[StoredOffset] = many(StoredOffset, default=[], tag=1003)
    last_epoch: int = int16(default=-1, tag=1004)


class _Name(Message):
    name: str = text()


def _key(version: int, name: str) -> bytes:
    return _VERSION.pack(version) + encode(_Name(name=name), version, flexible=False)


def _name(key: bytes, version: int) -> str | None:
    if len(key) < 2 or _VERSION.unpack_from(key)[0] != version:
        return None
    decoded: _Name = decode(_Name, key, 2, version, flexible=False)
    return decoded.name


def group_key(name: str) -> bytes:
    """The key of a group."""
    return _key(GROUP_KEY, name)


def group_name(key: bytes) -> str | None:
    """The group that a key names; None for other keys."""
    return _name(key, GROUP_KEY)


def group_value(group: ConsumerGroup, now_ms: int) -> bytes:
    """Encode the state needed to restore a group after a restart."""
    members = [
        StoredMember(
            member=member.id,
            instance=member.instance,
            client=member.client,
            host=member.host,
            rebalance_timeout_ms=member.rebalance_ms,
            session_timeout_ms=member.session_ms,
            subscription=member.metadata(group.protocol),
            assignment=member.assignment,
        )
        for member in group.members.values()
    ]
    stored = StoredGroup(
        protocol_type=group.protocol_type or "",
        generation=group.generation,
        protocol=group.protocol,
        leader=group.leader or None,
        changed_ms=now_ms,
        members=members,
    )
    return _VERSION.pack(GROUP_VALUE) + encode(stored, GROUP_VALUE, flexible=False)


def read_group(name: str, value: bytes, now_ms: int, wall_ms: int) -> ConsumerGroup:
    """Restore a group. Its members get a full session timeout to send a heartbeat."""
    if _VERSION.unpack_from(value)[0] != GROUP_VALUE:
        raise Refused(f"cannot read group {name!r}: unknown record version", code="malformed")
    stored: StoredGroup = decode(StoredGroup, value, 2, GROUP_VALUE, flexible=False)
    group = ConsumerGroup(
        name, generation=stored.generation, protocol_type=stored.protocol_type or None, protocol=stored.protocol
    )
    group.leader = stored.leader or ""
    group.empty_since_ms = now_ms - max(0, wall_ms - stored.changed_ms)
    for member in stored.members:
        group.members[member.member] = GroupMember(
            id=member.member,
            instance=member.instance,
            client=member.client,
            host=member.host,
            session_ms=member.session_timeout_ms,
            rebalance_ms=member.rebalance_timeout_ms,
            protocols=[(stored.protocol or "", member.subscription)],
            deadline_ms=now_ms + member.session_timeout_ms,
            assignment=member.assignment,
            synced=True,
        )
        if member.instance is not None:
            group.instances[member.instance] = member.member
    group.state = GroupState.STABLE if group.members else GroupState.EMPTY
    return group


@lru_cache(maxsize=1024)
def transaction_key(name: str) -> bytes:
    """The key of a transaction."""
    return _key(TRANSACTION_KEY, name)


def transaction_name(key: bytes) -> str | None:
    """The transactional id that a key names; None for other keys."""
    return _name(key, TRANSACTION_KEY)


def transaction_value(transaction: Transaction) -> bytes:
    """Encode the complete state of a transaction."""
    topics: dict[str, list[int]] = {}
    for topic, number in sorted(transaction.partitions):
        topics.setdefault(topic, []).append(number)
    stored = StoredTransaction(
        producer_id=transaction.producer_id,
        producer_epoch=transaction.epoch,
        last_epoch=transaction.last_epoch,
        timeout_ms=transaction.timeout_ms,
        stage=transaction.stage.value,
        partitions=[StoredPartitions(topic=topic, partitions=numbers) for topic, numbers in topics.items()],
        changed_ms=transaction.changed_ms,
        started_ms=transaction.started_ms,
        positions=_stored(transaction.positions),
        leader_epochs=[position.leader_epoch for position in transaction.positions.values()],
        firsts=[
            StoredFirst(topic=topic, partition=number, offset=offset)
            for (topic, number), offset in transaction.firsts.items()
        ],
        moved=_stored(transaction.moved),
    )
    return _VERSION.pack(TRANSACTION_VALUE) + encode(stored, TRANSACTION_VALUE, flexible=True)


def _stored(positions: dict[tuple[str, str, int], PendingOffset]) -> list[StoredOffset]:
    return [
        StoredOffset(group=group, topic=topic, partition=number, offset=position.offset, metadata=position.metadata)
        for (group, topic, number), position in positions.items()
    ]


def read_transaction(name: str, value: bytes) -> Transaction:
    """Restore a transaction from its record."""
    if _VERSION.unpack_from(value)[0] != TRANSACTION_VALUE:
        raise Refused(f"cannot read transaction {name!r}: unknown record version", code="malformed")
    stored: StoredTransaction = decode(StoredTransaction, value, 2, TRANSACTION_VALUE, flexible=True)
    return Transaction(
        name,
        producer_id=stored.producer_id,
        epoch=stored.producer_epoch,
        last_epoch=stored.last_epoch,
        timeout_ms=stored.timeout_ms,
        stage=TransactionState(stored.stage),
        partitions={(entry.topic, number) for entry in stored.partitions or () for number in entry.partitions},
        positions={
            (entry.group, entry.topic, entry.partition): PendingOffset(entry.offset, entry.metadata, epoch)
            for entry, epoch in zip(stored.positions, chain(stored.leader_epochs, repeat(-1)), strict=False)
        },
        changed_ms=stored.changed_ms,
        started_ms=stored.started_ms,
        firsts={(entry.topic, entry.partition): entry.offset for entry in stored.firsts},
        moved={
            (entry.group, entry.topic, entry.partition): PendingOffset(entry.offset, entry.metadata)
            for entry in stored.moved
        },
    )
