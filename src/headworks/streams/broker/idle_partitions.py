"""Remembers the partitions in which a consumer is at the end, so that a Fetch reads only the others.

librdkafka has no fetch sessions: it lists all its partitions in each request, in rotating order. A partition's empty
response stays valid until the partition advances or closes, and both remove it here. Retention moves the log start
without notice, so `fetch.py` discards all responses after `AGE_MS_MAX`.
"""

from __future__ import annotations

from collections.abc import Callable

from headworks.streams.log.partition import Partition
from headworks.streams.protocol.fetch import FetchedPartition, RequestedPartition, TopicKey

PARTITIONS_MIN = 8  # a request for fewer reads them all
AGE_MS_MAX = 5000


class IdlePartitions:
    """For one connection and isolation level. Holds at most one response for each existing partition."""

    def __init__(self, isolation: int, now_ms: int) -> None:
        self.isolation, self.created_ms = isolation, now_ms
        self.responses: dict[TopicKey, dict[RequestedPartition, FetchedPartition]] = {}
        self.on_advance: Callable[[], None] | None = None  # of the Fetch that is waiting
        self._watched: dict[Partition, tuple[TopicKey, RequestedPartition, Callable[[], None]]] = {}

    def add(
        self, partition: Partition, topic: TopicKey, request: RequestedPartition, response: FetchedPartition
    ) -> None:
        """Remember an empty response until the partition advances."""
        self._remove(partition)
        self.responses.setdefault(topic, {})[request] = response
        self._watched[partition] = topic, request, partition.on_advance(lambda: self._advanced(partition))

    def clear(self) -> None:
        """Stop watching all partitions."""
        for partition in list(self._watched):
            self._remove(partition)

    def _advanced(self, partition: Partition) -> None:
        self._remove(partition)
        if self.on_advance:
            self.on_advance()

    def _remove(self, partition: Partition) -> None:
        if watched := self._watched.pop(partition, None):
            topic, request, cancel = watched
            self.responses[topic].pop(request, None)
            cancel()
