"""The source of an alert rule. It finds the rule's position like any topic source, but its lane reads for it."""

import time
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import cast

from headworks.errors import Error
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import Start
from headworks.records.frames import Frame
from headworks.stage.alarms.key_patterns import KeyPatterns
from headworks.stage.interface import Batch, Decoder
from headworks.stage.kafka.topics import TopicSource
from headworks.stage.route import Route
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END, KafkaClient

OBSERVATIONS_MAX = 1000


class Shared:
    """The connection, decoder and key patterns of a lane's rules, and their lookups in one round."""

    def __init__(self, client: KafkaClient, decoder: Decoder) -> None:
        self.client, self.decoder = client, decoder
        self.patterns = KeyPatterns()
        self._results = dict[Hashable, object]()

    def lend_connection(self, client: KafkaClient) -> None:
        """Let a rule's client use this connection, if it is one of the embedded broker."""
        if isinstance(client, EmbeddedClient) and isinstance(self.client, EmbeddedClient):
            client.lender = self.client

    def once[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """The first result for this key. An error is shared too, or each rule would wait for its own timeout."""
        if key not in self._results:
            try:
                self._results[key] = compute()
            except Error as error:
                self._results[key] = error
        if isinstance(result := self._results[key], Error):
            raise result.with_traceback(None)
        return cast(T, result)

    def forget(self) -> None:
        """Look everything up again."""
        self._results.clear()


class RuleSource(TopicSource):
    """See `TopicSource`. `offered` has the positions after the last batches that the lane has offered."""

    def __init__(self, route: Route) -> None:
        client = route.client(route.source)
        super().__init__(client, route.source.name, route.source_group, route.chain, is_own=route.same_cluster)
        self.offered = dict[int, Position]()
        self.unread = deque[Batch]()
        self._observed_ends = deque[tuple[float, Mapping[int, int]]]()
        self._lane: Shared

    def attach(self, shared: Shared) -> None:
        """Call this before `open`, and whenever the rule changes lanes."""
        self._lane = shared
        shared.lend_connection(self._client)

    def once[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        return self._lane.once(key, compute)

    def open(self) -> list[int]:
        topic_id, partitions = self._id, super().open()
        if self._id != topic_id:
            self._observed_ends.clear()
        return partitions

    def _in_range(self, requested: Mapping[int, int | None], start: Start) -> dict[int, Position]:
        """The rule's previous run may have advanced since the lane has looked up the end of the topic."""
        ends = self._offsets(requested, END)
        if any((offset or 0) > ends[number] for number, offset in requested.items()):
            self._lane.forget()
        return super()._in_range(requested, start)

    def offer(self, batches: Sequence[Batch]) -> None:
        """Keep the records that follow the rule's position. Their `records` must be frames."""
        for batch in batches:
            start = self.offered[batch.partition].offset
            if batch.following.offset > start:
                self.offered[batch.partition] = batch.following
                frame = cast(Frame, batch.records)
                is_partly_read = bool(frame) and frame.offsets[0] < start
                self.unread.append(batch._replace(records=_from_offset(frame, start)) if is_partly_read else batch)

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """The next offered batch, without waiting."""
        if not self.unread:
            return []
        batch = self.unread.popleft()
        return [self._batch(batch.partition, batch.records, batch.following.offset)]

    def _waiting_since(self, offsets: Mapping[int, int], ends: Mapping[int, int]) -> float:
        """When the oldest unread record was first seen. Unlike its timestamp, this does not depend on a device."""
        observed = self._observed_ends
        while observed and all(at >= min(observed[0][1].get(n, 0), ends[n]) for n, at in offsets.items()):
            observed.popleft()
        if len(observed) < OBSERVATIONS_MAX:
            observed.append((time.time(), ends))
        return observed[0][0]

    def close(self) -> None:
        self.unread.clear()
        super().close()


def _from_offset(frame: Frame, start: int) -> Frame:
    """The same object for all rules at this position."""
    return frame.once(("from", start), lambda: frame.part(range(bisect_left(frame.offsets, start), len(frame))))
