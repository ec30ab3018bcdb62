"""The source of an alert rule: a topic whose backlog is timed by the rule's own observations."""

import time
from collections import deque
from collections.abc import Mapping

from headworks.stage.kafka.topics import TopicSource, source_client
from headworks.stage.route import Route

OBSERVATIONS_MAX = 1000


class RuleSource(TopicSource):
    """See `TopicSource`."""

    def __init__(self, route: Route) -> None:
        client = source_client(route)
        super().__init__(client, route.source.name, route.source_group, route.chain, is_own=route.same_cluster)
        self._observed_ends = deque[tuple[float, Mapping[int, int]]]()

    def open(self) -> list[int]:
        topic_id, partitions = self._id, super().open()
        if self._id != topic_id:
            self._observed_ends.clear()
        return partitions

    @property
    def topic_id(self) -> str:
        """As of the last `open`."""
        return self._id

    def _waiting_since(self, offsets: Mapping[int, int], ends: Mapping[int, int]) -> float:
        """When the oldest unread record was first seen. Unlike its timestamp, this does not depend on a device."""
        observed = self._observed_ends
        while observed and all(at >= min(observed[0][1].get(n, 0), ends[n]) for n, at in offsets.items()):
            observed.popleft()
        if len(observed) < OBSERVATIONS_MAX:
            observed.append((time.time(), ends))
        return observed[0][0]
