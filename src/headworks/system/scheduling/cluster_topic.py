"""`TopicSource` implementations for a topic in an external Kafka cluster or on another node.

A trigger polls four times a second, indefinitely. `FollowedTopic` therefore keeps a fetch pending, and refreshes the
metadata only periodically or when records arrive, since those may belong to a recreated topic.

Only an out-of-range error proves that records are gone. The reported end of a partition may briefly move backwards
during a leader change.

Read next: `streams/kafka/fetcher.py`.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Denied, NotFound, Refused, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.streams.log.record_batch import Record
lazy from headworks.streams.client.connect import ClusterAddress, connect
lazy from headworks.streams.client.interface import END, START, KafkaClient

OUT_OF_RANGE = "kafka_1"
METADATA_INTERVAL_S = 10.0  # interval for checking the topic's ID and partition count
MISSING_S, MISSING_S_MAX = 0.25, 5.0  # backoff of that check while the topic does not exist
AHEAD_MS = 60_000  # a timestamp further in the future is not trusted as the write time


class ClusterTopic:
    """A topic of an external cluster."""

    def __init__(self, address: Callable[[], ClusterAddress], topic: str, kind: str = "kafka") -> None:
        self._address, self._topic, self._kind = address, topic, kind
        self._client: KafkaClient | None = None
        self._partitions = 0

    def id(self) -> str:
        """Look up the topic's ID in the cluster's metadata."""
        try:
            metadata = self._connected().topics([self._topic])[self._topic]
        except NotFound:
            return ""
        except Denied, Unavailable:  # the next connection rereads the password
            self.close()
            raise
        self._partitions = len(metadata.partitions)
        return f"{self._kind}:{metadata.id}"

    def partitions(self) -> list[str]:
        """Return the partitions as of the last call of `id`."""
        return [str(number) for number in range(self._partitions)]

    def ends(self, partitions: Sequence[str], since_ms: int) -> dict[str, int]:
        """Return the offsets after the last committed records that precede `since_ms`.

        For a partition with unreliable timestamps, return its end.
        """
        ends = self._offsets(partitions, END)
        start_offsets = self._offsets(partitions, since_ms)
        ahead = self._offsets(partitions, int(time.time() * 1000) + AHEAD_MS)
        return {
            partition: ends[partition] if start_offsets[partition] == ahead[partition] else start_offsets[partition]
            for partition in partitions
        }

    def expect(self, places: Mapping[str, int]) -> None:
        """Do nothing: `read` fetches each partition on demand."""

    def read(self, partition: str, offset: int) -> tuple[list[Record], int]:
        """Fetch records from `offset`. May wait while other records are incomplete."""
        records: list[Record] = []
        following = offset
        try:
            for batch in self._connected().fetch({(self._topic, int(partition)): offset}):
                records += [record for record in batch.records if record.offset >= offset]
                following = batch.following
        except Denied, Unavailable:
            self.close()
            raise
        except Refused as error:
            if (
                error.code != OUT_OF_RANGE
                or (first := self._resume_offsets({partition: offset}).get(partition)) is None
            ):
                raise
            raise self._no_such_offset(offset, first) from error
        return records, following

    def point(self, partition: str) -> bytes:
        """Return nothing: finding out would cost as much as reading."""
        return b""

    def folders(self) -> list[Path]:
        """Return nothing: the topic has no local files."""
        return []

    def close(self) -> None:
        """Close the connection."""
        if self._client is not None:
            self._client.close()
        self._client = None

    def _resume_offsets(self, offsets: Mapping[str, int]) -> dict[str, int]:
        """Return where to resume for each of these offsets that is out of range.

        That is the first record if older ones were deleted, or the end if a broker without the newest ones became
        leader.
        """
        start_offsets, ends = self._offsets(list(offsets), START), self._offsets(list(offsets), END)
        return {
            partition: min(max(offset, start_offsets[partition]), ends[partition])
            for partition, offset in offsets.items()
            if not start_offsets[partition] <= offset <= ends[partition]
        }

    def _no_such_offset(self, offset: int, first: int) -> NotFound:
        return NotFound(f"cannot read offset {offset} of {self._topic}: no such record", first=first)

    def _offsets(self, partitions: Sequence[str], time_ms: int) -> dict[str, int]:
        topic_partitions = [(self._topic, int(number)) for number in partitions]
        return {
            str(number): offset for (_, number), offset in self._connected().offsets(topic_partitions, time_ms).items()
        }

    def _connected(self) -> KafkaClient:
        if self._client is None:
            self._client = connect(self._address(), patience_s=0)
        return self._client


class _Arrived(NamedTuple):
    """Fetched records, and the offset range that they cover."""

    start: int
    records: list[Record]
    following: int


class FollowedTopic(ClusterTopic):
    """A topic that is followed continuously. `read` never waits for records."""

    def __init__(self, address: Callable[[], ClusterAddress], topic: str, kind: str = "kafka") -> None:
        super().__init__(address, topic, kind)
        self._id = ""
        self._metadata_check_at, self._missing = 0.0, 0  # time of the next metadata check; consecutive misses
        self._next: dict[str, int] = {}  # next fetch offset by partition
        self._fetched: dict[str, _Arrived] = {}  # latest fetch result by partition
        self._out_of_range: dict[str, int] = {}  # resume offsets of partitions that were out of range
        self._is_drained = False  # nothing has arrived since the last poll

    def id(self) -> str:
        """Return the cached ID, refreshing it periodically and when records arrive."""
        self._is_drained = False
        if time.monotonic() < self._metadata_check_at and not self._poll():
            return self._id
        topic_id = super().id()
        if topic_id != self._id:
            self._forget()
        self._id, self._missing = topic_id, 0 if topic_id else self._missing + 1
        self._metadata_check_at = time.monotonic() + (
            METADATA_INTERVAL_S if topic_id else backoff_s(self._missing, MISSING_S, MISSING_S_MAX)
        )
        return topic_id

    def expect(self, places: Mapping[str, int]) -> None:
        """Seek to these offsets, unless they lie within or at the end of the fetched records."""
        for partition, offset in places.items():
            arrived = self._fetched.get(partition)
            if arrived is not None and not arrived.start <= offset <= arrived.following:
                del self._fetched[partition]
                arrived = None
            if arrived is None and self._next.get(partition) != offset:
                self._next[partition] = offset
                self._out_of_range.pop(partition, None)
                self._is_drained = False

    def read(self, partition: str, offset: int) -> tuple[list[Record], int]:
        """Return the records that have arrived from `offset` on."""
        for _ in range(2):
            if partition in self._out_of_range:
                raise self._no_such_offset(offset, self._out_of_range.pop(partition))
            arrived = self._fetched.get(partition)
            if arrived is not None and arrived.start <= offset < arrived.following:
                self._is_drained = False
                return [record for record in arrived.records if record.offset >= offset], arrived.following
            if self._is_drained or not self._poll():
                break
        return [], offset

    def close(self) -> None:
        """Close the connection and reset the state, so that the next poll starts over."""
        super().close()
        self._forget()
        self._metadata_check_at = 0.0

    def _forget(self) -> None:
        self._next, self._fetched, self._out_of_range = {}, {}, {}

    def _poll(self) -> bool:
        """Collect the records that have arrived, and return whether there was anything new."""
        if not self._next:
            return False
        self._is_drained, new = True, dict[str, _Arrived]()
        try:
            for batch in self._connected().arrived(
                {(self._topic, int(partition)): offset for partition, offset in self._next.items()}
            ):
                partition = str(batch.partition)
                start, records, _ = new.get(partition) or (self._next[partition], [], 0)
                records += batch.records  # an embedded broker sends several batches of a partition
                self._fetched[partition] = new[partition] = _Arrived(start, records, batch.following)
                self._next[partition] = batch.following
                self._is_drained = False
        except Denied, Unavailable:
            self.close()
            raise
        except Refused as error:
            if error.code != OUT_OF_RANGE:
                raise
            self._out_of_range = self._resume_offsets(self._next) | error.detail.get("ends", {})
            return bool(self._out_of_range)
        return not self._is_drained
