"""The tick of a worker, which exists once a stage needs it."""

import threading
from collections.abc import Callable

from headworks.stage.tick.tick import Tick
from headworks.streams.client.interface import KafkaClient


class Ticks:
    """Thread-safe. The stages of a worker have the same access to the broker, so any of them can supply `connect`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tick: Tick | None = None

    def current(self, connect: Callable[[], KafkaClient]) -> Tick:
        """The tick of the stages that have caught up."""
        with self._lock:
            self._tick = self._tick or Tick(connect)
            return self._tick
