"""The source of an alert rule: a topic whose records come from the feed that its rules share."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Mapping
from functools import partial

from headworks.records.frames import Frame
from headworks.stage.alarms.topic_feed import Fetched, Screen, TopicFeed, feed_of
from headworks.stage.kafka.topics import TopicSource
from headworks.stage.route import Route
from headworks.streams.client.dead_letters import has_redriven
from headworks.streams.log.record_batch import Record

OBSERVATIONS_MAX = 1000


class RuleSource(TopicSource):
    """`feed` is set by `open`. A read omits the records that `screen` skips."""

    feed: TopicFeed | None = None
    screen: Screen | None = None

    def __init__(self, route: Route) -> None:
        address = route.source
        super().__init__(
            route.client(address), address.name, route.source_group, route.chain, is_own=route.same_cluster
        )
        self._address, self._connect = address, partial(route.client, address)
        self._observed_ends = deque[tuple[float, Mapping[int, int]]]()

    def open(self) -> list[int]:
        partitions = super().open()
        feed = feed_of((self._address.is_shared, self.name, self._id), self.name, self._connect)
        if self.feed is not None and self.feed is not feed:
            self.feed.leave(self)
            self._observed_ends.clear()
        self.feed = feed
        return partitions

    @property
    def topic_id(self) -> str:
        """As of the last `open`."""
        return self._id

    def _fetch(self, offsets: Mapping[int, int], wait_s: float) -> Fetched:
        assert self.feed is not None
        return self.feed.read(self, offsets, wait_s, self.screen)

    def _has_redriven(self, records: list[Record]) -> bool:
        return records.has_redriven if isinstance(records, Frame) else has_redriven(records)

    def _waiting_since(self, offsets: Mapping[int, int], ends: Mapping[int, int]) -> float:
        """When the oldest unread record was first seen. Unlike its timestamp, this does not depend on a device."""
        observed = self._observed_ends
        while observed and all(at >= min(observed[0][1].get(n, 0), ends[n]) for n, at in offsets.items()):
            observed.popleft()
        if len(observed) < OBSERVATIONS_MAX:
            observed.append((time.time(), ends))
        return observed[0][0]

    def close(self) -> None:
        if self.feed is not None:
            self.feed.leave(self)
        super().close()
