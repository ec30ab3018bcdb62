"""The interface that Headworks needs from a Kafka cluster, embedded or external.

    with connect(place) as client:                       # connect.py chooses the implementation
        client.topics()                                  # topic metadata
        client.producer().append("plc.raw", [Record(b"pump-1", b"…")])
        for batch in client.fetch({("plc.raw", 0): 17}): …

`embedded.py` implements it for the embedded broker with a small built-in client, and `streams/kafka/client.py` for
external clusters with confluent-kafka. Both raise the errors of `headworks.errors`: `Unavailable` for retriable
failures, `NotFound`, `Refused`, `Denied`, and `Conflict` after losing a race with another client.

Clients are not thread-safe; `another` creates one for another thread. Read next: `topics.py`, `group_offsets.py`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, Protocol, Self

from headworks.errors import Error, Unavailable
from headworks.streams.log.record_batch import BatchHeader, Record, unpack
from headworks.streams.protocol.records import ListOffsets
from headworks.streams.protocol.topics import Metadata

# gzip, which every Kafka client reads, but not for a single record, so that size limits still apply to its content
AUTOMATIC_CODEC = "auto"
START, END, COUNT = ListOffsets.START, ListOffsets.END, ListOffsets.COUNT
HIGH_WATERMARK = -2000  # like END, but past the records of open transactions; never sent to a broker
RETRY_TIMEOUT_S = 30.0
WRITER_REPLACED = {"kafka_47", "kafka_90"}  # `Conflict` codes: fenced by a producer with the same transactional id
TopicPartition = tuple[str, int]  # topic and partition


class OffsetAndMetadata(NamedTuple):
    """A group's committed offset in a partition, with its metadata."""

    offset: int
    metadata: str = ""


class ConsumerRecord(NamedTuple):
    """A record with its topic and partition."""

    topic: str
    partition: int
    record: Record


class RecordBatch(Protocol):
    """Consecutive records of a partition, without aborted or compacted ones, and the next offset to fetch."""

    @property
    def topic(self) -> str: ...
    @property
    def partition(self) -> int: ...
    @property
    def records(self) -> Sequence[Record]: ...
    @property
    def following(self) -> int: ...


class StoredBatch(NamedTuple):
    """A batch as stored in the log. `counts` is false for control batches and aborted transactions."""

    topic: str
    partition: int
    header: BatchHeader
    data: bytes
    counts: bool

    @property
    def records(self) -> list[Record]:
        """The decoded records, or none if the batch does not count."""
        return unpack(self.data) if self.counts else []

    @property
    def following(self) -> int:
        """The offset after the batch."""
        return self.header.last_offset + 1


class RecordProducer(Protocol):
    """Appends records. Not thread-safe."""

    def append(self, topic: str, records: Sequence[Record], partition: int | None = None) -> dict[int, int]:
        """Write records durably and exactly once, in order for each key. Return the first offset by partition.

        Raises `Refused` if the topic rejects any of them.
        """


class Move(NamedTuple):
    """The offsets that a transaction commits for a group. `committed` returns the `metadata`."""

    group: str
    places: Mapping[TopicPartition, int]
    metadata: Mapping[TopicPartition, str]


Changelog = tuple[str, Sequence[Record]]  # another topic, and the records for its first partition


class Transactions(RecordProducer, Protocol):
    """A transactional producer: records become visible on `commit`. After a failed append, the caller must abort."""

    def commit_records(
        self, topic: str, records: Sequence[Record], move: Move, state: Changelog | None = None
    ) -> float:
        """Run a whole transaction, `append` and `commit`, in one request if the broker supports that.

        Returns the seconds that the broker asks a producer without a backlog to wait. After an error this producer is
        unusable; its successor learns the outcome from the group's offsets.
        """

    def commit(
        self,
        group: str,
        places: Mapping[TopicPartition, int],
        member: Any = None,
        metadata: Mapping[TopicPartition, str] | None = None,
    ) -> None:
        """Atomically commit the appended records and the group's offsets, with their `metadata`.

        `GroupReader.commit_with` passes the consuming `member`; raises `Conflict` if that has lost its assignment.
        """

    def commit_moves(self, moves: Sequence[Move]) -> None:
        """Like `commit`, for several groups without members."""

    def abort(self) -> None:
        """Discard everything appended since the last commit."""


class GroupReader(Protocol):
    """A consumer group member, which reads its assigned partitions."""

    places: dict[TopicPartition, int]  # the next offset to read
    kept_s: float  # how long its partitions stay reserved after `close`

    def __enter__(self) -> Self: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...

    def read(self, wait_ms: int = 1000, *, commit: bool = False) -> Iterator[ConsumerRecord]:
        """Yield the next records, waiting up to `wait_ms`. A record counts as read once the next is requested.

        With `commit`, commit first, in the same round trip if the client supports that.
        """

    def commit(self) -> bool:
        """Commit the current positions. Return False if the group has rebalanced and others may own the partitions."""

    def commit_with(self, writer: Transactions) -> bool:
        """Like `commit`, in one transaction with the records that `writer` has appended.

        Returns False if the group has rebalanced. The transaction is then aborted, and the records are redelivered.
        """

    def close(self) -> None:
        """Leave the group. Uncommitted records are redelivered."""


class KafkaClient(Protocol):
    """A client for one cluster.

    `persist` retries for `patience_s`, and passes the error to `on_wait` if that takes long. `home` locates an embedded
    broker's files, if they are readable. `topics` sets the cluster's `id` and the `node_ids` of live brokers.
    """

    patience_s: float
    compression: str  # the codec of producers that are created from now on, or `none`
    home: Path | None
    id: str
    on_wait: Callable[[Unavailable], object] | None

    @property
    def node_ids(self) -> tuple[int, ...]: ...

    def __enter__(self) -> Self: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...

    def another(self, patience_s: float) -> KafkaClient:
        """Create a client for the same cluster with its own connections, for another thread."""

    def close(self) -> None:
        """Close all connections; the client may be used again."""

    def persist[T](self, work: Callable[[], T]) -> T:
        """Return the result of `work`, retrying while it raises `Unavailable`."""

    # --- topics

    def topics(self, names: Iterable[str] | None = None) -> dict[str, Metadata.Response.Topic]:
        """Return the metadata of the named topics, or of all topics. Raise `NotFound` for a missing one."""

    def create_topic(self, name: str, partitions: int, configs: Mapping[str, str], replicas: int = -1) -> None:
        """Create a topic, or raise `Conflict` if it exists. Other brokers may see it only after a delay.

        `replicas` of -1 selects the cluster's default.
        """

    def delete_topic(self, name: str) -> None:
        """Delete a topic and its records."""

    def add_partitions(self, name: str, count: int) -> None:
        """Increase a topic's partitions to a total of `count`."""

    def topic_configs(self, name: str, *, with_defaults: bool = False) -> dict[str, str]:
        """The non-default settings of a topic, or all of them."""

    def change_configs(self, name: str, configs: Mapping[str, str | None]) -> None:
        """Change settings of a topic; None restores the default."""

    def delete_records(self, places: Sequence[TopicPartition]) -> None:
        """Delete all current records of these partitions. Offsets are not reset."""

    # --- records

    def offsets(self, places: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]:
        """The offset of each partition's first record at or after `time_ms`, which may also be `START` or `END`."""

    def offsets_and_damage(
        self, places: Sequence[TopicPartition], time_ms: int
    ) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Error]]:
        """Like `offsets`, but return an error for each unreadable partition instead of raising.

        The error is `Corrupt`, or `Unavailable` while no replica is online.
        """

    def counts_from(self, positions: Sequence[tuple[TopicPartition, int]]) -> list[int | None]:
        """The number of committed records from each offset on; None where the broker cannot count them."""

    def fetch(self, places: Mapping[TopicPartition, int], wait_ms: int = 0) -> Iterator[RecordBatch]:
        """Yield some of the batches from these offsets on, if any, waiting up to `wait_ms` for the first."""

    def arrived(self, places: Mapping[TopicPartition, int]) -> Iterator[RecordBatch]:
        """Yield some of the batches that have already arrived from these offsets on.

        Meant for polling the same partitions repeatedly. External clusters are prefetched, so a poll adds no load.
        """

    def stored(self, place: TopicPartition, offset: int) -> tuple[list[StoredBatch], int]:
        """Return some raw batches from `offset` on, and the next offset, which is unchanged at the end.

        The batches of an external cluster are not accessible, so they are rebuilt from its records.
        """

    def append_batch(self, place: TopicPartition, data: bytes) -> int:
        """Write the records of one encoded batch, and return the offset of the first."""

    def producer(self) -> RecordProducer:
        """Create a producer."""

    def transactions(self, id: str) -> Transactions:
        """Create a transactional producer, fencing earlier producers with this id."""

    # --- groups

    def consumer(
        self, group: str, topics: Iterable[str], first: int = START, instance: str | None = None
    ) -> GroupReader:
        """Create a member of a consumer group.

        `first` is where to start in a partition without a committed offset. `instance` is a unique static membership
        id; the next member with that id resumes the same assignment.
        """

    def list_groups(self) -> list[str]:
        """The names of all groups."""

    def groups_of_topics(self, topics: Sequence[str]) -> list[str] | None:
        """A superset of the groups that have offsets in these topics, or None if the broker cannot filter."""

    def count_members(self, group: str) -> int:
        """The current number of members of a group."""

    def list_members(self, group: str) -> list[tuple[str, str]]:
        """The client id and host of each current member of a group."""

    def count_all_members(self, names: Sequence[str]) -> dict[str, int]:
        """The number of members of each group, fetched in batches."""

    def offsets_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, int]]:
        """The committed offsets of each group, fetched in batches."""

    def committed_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        """`committed` for each group, fetched in batches."""

    def offsets_and_lost(
        self, group: str, places: Sequence[TopicPartition] | None = None
    ) -> tuple[dict[TopicPartition, int], set[TopicPartition]]:
        """Return a group's committed offsets, and the partitions whose offsets the broker has lost.

        `places` limits the result to these partitions, and waits until no open transaction can change their offsets.
        """

    def committed(
        self, group: str, places: Sequence[TopicPartition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return a group's committed offsets with their metadata. Raise `Corrupt` if the broker has lost any.

        `places` works as in `offsets_and_lost`.
        """

    def commit_offsets(self, group: str, places: Mapping[TopicPartition, int], metadata: str = "") -> None:
        """Commit offsets, each with this metadata. Raise `Conflict` while the group has members."""
