"""The ticks of a worker, and the choice among them."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Mapping

from headworks.stage.tick.feed import LAG_OFFSETS_MAX, Subscription
from headworks.stage.tick.tick import Tick
from headworks.streams.client.interface import KafkaClient

PLATFORM_CLUSTER = ""  # others are identified by their address


class Ticks:
    """Thread-safe. The stages of a worker have the same access to a cluster, so any of them can supply `connect`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._current = dict[str, Tick]()
        self._for_backlogs = defaultdict[str, list[Tick]](list)

    def current(self, cluster: str, connect: Callable[[], KafkaClient]) -> Tick:
        """The tick of the stages that have caught up."""
        with self._lock:
            if cluster not in self._current:
                self._current[cluster] = Tick(connect)
            return self._current[cluster]

    def join_backlog(
        self,
        cluster: str,
        connect: Callable[[], KafkaClient],
        topic: str,
        offsets: Mapping[int, int],
        *,
        is_starting: bool,
    ) -> tuple[Tick, Subscription]:
        """Subscribe to a tick that is near these offsets, or to a new one.

        Rules that start one after the other would each decode the whole backlog. So one that `is_starting` also joins
        a tick that has only just begun, at any distance. One that has fallen behind waits for no other.
        """
        with self._lock:
            ticks = self._for_backlogs[cluster] = [
                item for item in self._for_backlogs[cluster] if item.feed.subscriptions
            ]

            def is_suitable(tick: Tick) -> bool:
                if (distance := tick.feed.distance(topic, offsets)) is None:
                    return False
                return is_starting if tick.is_patient else distance <= LAG_OFFSETS_MAX // 2

            if (tick := next(filter(is_suitable, ticks), None)) is None:
                tick = Tick(connect, is_for_backlog=True, is_patient=is_starting)
                ticks.append(tick)
            return tick, tick.subscribe(topic, offsets)
