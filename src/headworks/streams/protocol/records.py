"""Requests that look up offsets and delete records. Reading is in `fetch.py`."""

from headworks.streams.protocol.api import Api
from headworks.streams.protocol.fields import Message, boolean, int8, int16, int32, int64, many, text


class ListOffsets(Api, key=2, versions=(1, 8), flexible=6):
    """Look up an offset by timestamp.

    `timestamp_ms` is a time, or -1 for the end, -2 for the start, -3 for the record with the largest timestamp, or -4
    for the local start (here the same as -2). A time yields the first record at or after it, or offset and timestamp -1
    if there is none. With `isolation` 1, the end is the last stable offset.

    `COUNT` is a Headworks extension for `hw topic ls` that returns the number of records. Offsets cannot provide it,
    because transaction markers occupy offsets and compaction leaves gaps. `COUNT_FROM - offset` counts the committed
    records from an offset on. Its response has the timestamp `COUNT`.

    `with_deletions` is another extension, in a tag that Kafka skips. The response then has the spans of
    `log/deleted_spans.py`, and the offset below which records will expire soon.

    Omitted: version 9 and later (tiered storage).
    """

    END, START, NEWEST, LOCAL_START = -1, -2, -3, -4
    COUNT, COUNT_FROM = -1000, -2000

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                leader_epoch: int = int32(since=4, default=-1)
                timestamp_ms: int = int64()
                with_deletions: bool = boolean(since=6, default=False, tag=10_000)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        replica: int = int32(default=-1)
        isolation: int = int8(since=2, default=0)
        topics: list[Topic] = many(Topic)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                class Deleted(Message):
                    first: int = int64()
                    end: int = int64()
                    oldest_ms: int = int64()
                    newest_ms: int = int64()
                    records: int = int64()
                    is_exact: bool = boolean()

                number: int = int32()
                error: int = int16(default=0)
                timestamp_ms: int = int64(default=-1)
                offset: int = int64(default=-1)
                leader_epoch: int = int32(since=4, default=-1)
                deleted: list[Deleted] = many(Deleted, since=6, default=(), tag=10_000)
                expiring: int = int64(since=6, default=-1, tag=10_001)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(since=2, default=0)
        topics: list[Topic] = many(Topic)


class DeleteRecords(Api, key=21, versions=(0, 2), flexible=2):
    """Delete the records before an offset, or all records if it is -1."""

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                offset: int = int64()

            name: str = text()
            partitions: list[Partition] = many(Partition)

        topics: list[Topic] = many(Topic)
        timeout_ms: int = int32(default=60_000)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                log_start: int = int64(default=-1)
                error: int = int16(default=0)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(default=0)
        topics: list[Topic] = many(Topic)


class OffsetForLeaderEpoch(Api, key=23, versions=(2, 4), flexible=4):
    """Look up the end offset of a leader epoch.

    There is only one epoch, which ends at the high watermark. Any later epoch is reported as unknown.
    """

    class Request(Message):
        class Topic(Message):
            class Partition(Message):
                number: int = int32()
                current_epoch: int = int32(default=-1)
                epoch: int = int32()

            name: str = text()
            partitions: list[Partition] = many(Partition)

        replica: int = int32(since=3, default=-2)
        topics: list[Topic] = many(Topic)

    class Response(Message):
        class Topic(Message):
            class Partition(Message):
                error: int = int16(default=0)
                number: int = int32()
                epoch: int = int32(default=-1)
                end: int = int64(default=-1)

            name: str = text()
            partitions: list[Partition] = many(Partition)

        throttle_ms: int = int32(default=0)
        topics: list[Topic] = many(Topic)
