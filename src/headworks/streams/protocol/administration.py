"""Requests to change replica placement, quotas, passwords and tokens, none of which this broker allows.

Each gets the error of a cluster that lacks the feature. They are advertised because tools such as kminion infer a
broker's version from its APIs, and would otherwise assume Kafka 0.11.

Handled by `broker/administration.py`.
"""

from headworks.streams.protocol.api import Api, TopicPartitions, TopicResult
from headworks.streams.protocol.fields import Message, boolean, int8, int16, int32, int64, many, raw, text

# --- replicas -------------------------------------------------------------------------------------------------------


class AlterReplicaLogDirs(Api, key=34, versions=(1, 2), flexible=2):
    """Move replicas to other log directories of a broker."""

    class Request(Message):
        class Folder(Message):
            path: str = text()
            topics: list[TopicPartitions] = many(TopicPartitions)

        folders: list[Folder] = many(Folder)

    class Response(Message):
        throttle_ms: int = int32(default=0)
        topics: list[TopicResult] = many(TopicResult)


class AlterPartitionReassignments(Api, key=45, versions=(0, 0), flexible=0):
    """Move replicas to other brokers, or cancel a move if `replicas` is null."""

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                replicas: list[int] | None = many(int32(), nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        timeout_ms: int = int32(default=60_000)
        topics: list[Topic] = many(Topic)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                error: int = int16(default=0)
                message: str | None = text(default=None, nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        topics: list[Topic] = many(Topic)


# --- quotas and passwords -------------------------------------------------------------------------------------------


class QuotaEntity(Message):
    """A user or a client id; None stands for the default."""

    type: str = text()
    name: str | None = text(nullable=True)


class AlterClientQuotas(Api, key=49, versions=(0, 1), flexible=1):
    """Set or remove client quotas."""

    class Request(Message):
        class Entry(Message):
            class Change(Message):
                key: str = text()
                value: int = int64()  # the bits of a float64
                remove: bool = boolean()

            entities: list[QuotaEntity] = many(QuotaEntity)
            changes: list[Change] = many(Change)

        entries: list[Entry] = many(Entry)
        validate_only: bool = boolean()

    class Response(Message):
        class Entry(Message):
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)
            entities: list[QuotaEntity] = many(QuotaEntity)

        throttle_ms: int = int32(default=0)
        entries: list[Entry] = many(Entry)


class AlterUserScramCredentials(Api, key=51, versions=(0, 0), flexible=0):
    """Set or remove passwords."""

    class Request(Message):
        class Deletion(Message):
            user: str = text()
            mechanism: int = int8()

        class Upsertion(Message):
            user: str = text()
            mechanism: int = int8()
            iterations: int = int32()
            salt: bytes = raw()
            salted_password: bytes = raw()

        deletions: list[Deletion] = many(Deletion)
        upsertions: list[Upsertion] = many(Upsertion)

    class Response(Message):
        class Result(Message):
            user: str = text()
            error: int = int16(default=0)
            message: str | None = text(default=None, nullable=True)

        throttle_ms: int = int32(default=0)
        results: list[Result] = many(Result)


# --- delegation tokens ----------------------------------------------------------------------------------------------


class TokenPrincipal(Message):
    """The owner or a renewer of a token."""

    type: str = text()
    name: str = text()


class TokenPeriod(Message):
    """A token and its remaining validity period."""

    hmac: bytes = raw()
    period_ms: int = int64()


class TokenExpiry(Message):
    """The expiry time of a token."""

    error: int = int16(default=0)
    expires_ms: int = int64(default=-1)
    throttle_ms: int = int32(default=0)


class CreateDelegationToken(Api, key=38, versions=(1, 3), flexible=2):
    """Create a token with which others can authenticate as this user."""

    class Request(Message):
        owner_type: str | None = text(since=3, default=None, nullable=True)
        owner: str | None = text(since=3, default=None, nullable=True)
        renewers: list[TokenPrincipal] = many(TokenPrincipal)
        lifetime_ms: int = int64()

    class Response(Message):
        error: int = int16(default=0)
        owner_type: str = text(default="")
        owner: str = text(default="")
        requester_type: str = text(since=3, default="")
        requester: str = text(since=3, default="")
        issued_ms: int = int64(default=-1)
        expires_ms: int = int64(default=-1)
        ends_ms: int = int64(default=-1)
        token: str = text(default="")
        hmac: bytes = raw(default=b"")
        throttle_ms: int = int32(default=0)


class RenewDelegationToken(Api, key=39, versions=(1, 2), flexible=2):
    """Extend a token's lifetime."""

    Request, Response = TokenPeriod, TokenExpiry


class ExpireDelegationToken(Api, key=40, versions=(1, 2), flexible=2):
    """Shorten a token's lifetime."""

    Request, Response = TokenPeriod, TokenExpiry


class DescribeDelegationToken(Api, key=41, versions=(1, 3), flexible=2):
    """List the tokens of the given owners."""

    class Request(Message):
        owners: list[TokenPrincipal] | None = many(TokenPrincipal, nullable=True)

    class Response(Message):
        error: int = int16(default=0)
        tokens: list[bytes] = many(raw(), default=())  # always empty, so the fields of a token are not described
        throttle_ms: int = int32(default=0)
