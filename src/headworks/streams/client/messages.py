"""The client's definitions of Produce and Fetch, which the broker codes by hand, and its version limits. Pure.

Used by `records.py`. Read next: `protocol/produce.py` and `protocol/fetch.py`, which explain the fields.
"""

from headworks.streams.protocol.api import Api
from headworks.streams.protocol.fields import Message, int8, int16, int32, int64, many, raw, text

VERSIONS_MAX = {9: 7, 10: 3, 20: 5}  # OffsetFetch, FindCoordinator, DeleteTopics; later versions are batched


class ClientProduce(Api, name="Produce", key=0, versions=(9, 9), flexible=9):
    """One batch for each partition."""

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                records: bytes | None = raw(nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        transaction: str | None = text(default=None, nullable=True)
        acks: int = int16(default=-1)
        timeout_ms: int = int32(default=30_000)
        topics: list[Topic] = many(Topic)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                class Fault(Message):
                    number: int = int32()
                    message: str | None = text(default=None, nullable=True)

                number: int = int32()
                error: int = int16(default=0)
                offset: int = int64(default=-1)
                append_time_ms: int = int64(default=-1)
                log_start: int = int64(default=-1)
                faults: list[Fault] = many(Fault, default=())
                message: str | None = text(default=None, nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        topics: list[Topic] = many(Topic)
        throttle_ms: int = int32(default=0)


class ClientFetch(Api, name="Fetch", key=1, versions=(12, 12), flexible=12):
    """Fetches the batches from an offset on, in each partition."""

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                leader_epoch: int = int32(default=-1)
                offset: int = int64()
                last_epoch: int = int32(default=-1)
                log_start: int = int64(default=-1)
                bytes_max: int = int32()

            name: str = text()
            partitions: list[Partition] = many(Partition)

        replica: int = int32(default=-1)
        wait_ms: int = int32()
        bytes_min: int = int32(default=1)
        bytes_max: int = int32()
        isolation: int = int8(default=1)
        session: int = int32(default=0)
        session_epoch: int = int32(default=-1)
        topics: list[Topic] = many(Topic)
        forgotten: list[str] = many(text(), default=())
        rack: str = text(default="")

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                class Aborted(Message):
                    producer: int = int64()
                    first_offset: int = int64()

                number: int = int32()
                error: int = int16(default=0)
                high_watermark: int = int64(default=-1)
                stable: int = int64(default=-1)
                log_start: int = int64(default=-1)
                aborted: list[Aborted] | None = many(Aborted, default=None, nullable=True)
                replica: int = int32(default=-1)
                records: bytes | None = raw(default=None, nullable=True)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(default=0)
        error: int = int16(default=0)
        session: int = int32(default=0)
        topics: list[Topic] = many(Topic)
