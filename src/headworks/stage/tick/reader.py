"""A topic source's end of the feed. It subscribes when that pays; otherwise the source fetches by itself."""

from collections.abc import Callable, Hashable, Mapping
from functools import partial
from typing import cast

from headworks.stage.route import Route
from headworks.stage.tick.feed import FRAME_OFFSETS_MAX, SharedBatch, Subscription
from headworks.stage.tick.tick import Lookups, Tick
from headworks.stage.tick.ticks import Ticks
from headworks.streams.client.interface import END, KafkaClient

NEAR_OFFSETS_MAX = 2 * FRAME_OFFSETS_MAX  # before the end of a topic
PATIENCE_FRACTION, PATIENCE_S_MAX = 0.1, 1.0


class TickReader:
    """`SharedFetch` for the source of a route.

    `holds_s` is the time for which the stage keeps its input anyway, in a window or in the buffer of its target.
    """

    def __init__(self, ticks: Ticks, route: Route, holds_s: float = 0.0) -> None:
        self.patience_s = min(PATIENCE_FRACTION * holds_s, PATIENCE_S_MAX)
        self._ticks, self._topic, self._stopping = ticks, route.source.name, route.stopping
        self._connect = partial(route.client, route.source)
        self._subscription: Subscription | None = None
        self._tick: Tick | None = None
        self.lookups: Lookups | None = None  # during a turn

    @property
    def tick(self) -> Tick | None:
        """The tick in which the delivery can take its turns."""
        subscription = self._subscription
        if subscription is None or (subscription.is_ending and not subscription.has_frames):
            return None
        return None if subscription.has_backlog else self._tick

    @property
    def has_frames(self) -> bool:
        return self._subscription is not None and self._subscription.has_frames

    @property
    def next_offsets(self) -> int:
        """The size of the next frames."""
        return self._subscription.next_offsets if self._subscription is not None else 0

    def take(self, client: KafkaClient, offsets: Mapping[int, int], wait_s: float) -> list[SharedBatch] | None:
        subscription = self._subscription
        if subscription is None or not subscription.covers(offsets):
            self.leave()
            if (subscription is not None and subscription.has_failed) or self._stopping.is_set():
                return None
            subscription = self._subscription = self._subscribe(client, offsets)
        if subscription is None:
            return None
        return subscription.take(offsets, 0.0 if self._stopping.is_set() else wait_s)

    def _subscribe(self, client: KafkaClient, offsets: Mapping[int, int]) -> Subscription | None:
        ends = client.offsets([(self._topic, partition) for partition in offsets], END)
        if any(end < offsets[partition] for (_, partition), end in ends.items()):
            return None  # the fetch would fail for all readers
        if sum(ends.values()) - sum(offsets.values()) > NEAR_OFFSETS_MAX:
            return None
        self._tick = self._ticks.current(self._connect)
        return self._tick.subscribe(self._topic, offsets, self.patience_s)

    def leave(self) -> None:
        subscription, self._subscription = self._subscription, None
        if subscription is not None:
            subscription.cancel()

    def interrupt(self) -> None:
        """End the wait of `take`, because the stage is stopping. Any thread may call this."""
        if (subscription := self._subscription) is not None:
            subscription.cancel()

    def once[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        if (lookups := self.lookups) is None:
            return compute()
        if key not in lookups:
            lookups[key] = compute()
        return cast(T, lookups[key])
