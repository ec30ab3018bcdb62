"""The ticks of a worker, and the choice among them."""

import threading
from collections import defaultdict
from collections.abc import Callable, Mapping
from math import inf
from typing import NamedTuple

from headworks.stage.tick.feed import LAG_OFFSETS_MAX, Subscription
from headworks.stage.tick.tick import Tick
from headworks.streams.client.interface import KafkaClient

PLATFORM_CLUSTER = ""  # others are identified by their address
AWAITED_OFFSETS_MAX = 300_000  # a few seconds of work


class _Backlog(NamedTuple):
    tick: Tick
    is_start: bool  # its first rule had only just started


class Ticks:
    """Thread-safe. The stages of a worker have the same access to a cluster, so any of them can supply `connect`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._current = dict[str, Tick]()
        self._backlogs = defaultdict[str, list[_Backlog]](list)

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

        Rules that start one after the other, or that an overload leaves behind one after the other, would each decode
        the whole backlog. So a new tick waits a while for those that join it from further behind. That is any distance
        among rules that are starting, but a rule that was current never waits for a long replay.
        """
        with self._lock:
            backlogs = self._backlogs[cluster] = [
                item for item in self._backlogs[cluster] if item.tick.feed.subscriptions
            ]
            current = [_Backlog(self._current[cluster], is_start=False)] if cluster in self._current else []
            for tick, is_start in (*current, *backlogs):
                patient_max = inf if is_start and is_starting else AWAITED_OFFSETS_MAX
                distance = tick.feed.distance(topic, offsets)
                if distance is not None and distance <= (patient_max if tick.is_patient else LAG_OFFSETS_MAX // 2):
                    return tick, tick.subscribe(topic, offsets)
            tick = Tick(connect, is_for_backlog=True)
            backlogs.append(_Backlog(tick, is_starting))
            return tick, tick.subscribe(topic, offsets)
