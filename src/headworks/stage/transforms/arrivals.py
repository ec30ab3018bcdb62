"""Tells a delivery's lookups by when the current records had arrived.

Record timestamps come from the sender and prove nothing. But every record before a topic's end offsets had arrived when
those were queried, so one reload serves a whole backlog.

Read next: `lookups.py`.
"""

import threading
import time
from collections.abc import Mapping, Sequence
from math import inf

from headworks.model.stage.positions import Position
from headworks.stage.interface import Batch, Source
from headworks.stage.kafka.topics import TopicSource


class Arrivals:
    """Times are monotonic. Without a delivery, as in a preview, all records arrived before any table was loaded."""

    def __init__(self) -> None:
        self.arrived_by = -inf
        self.stopping = threading.Event()
        self._topic: TopicSource | None = None
        self._positions: Mapping[int, Position] = {}
        self._ends = dict[tuple[int, str], int]()  # by partition and topic ID
        self._measured_at = -inf

    @property
    def can_accumulate(self) -> bool:
        """Whether the records that arrive during a pause will share the next reload."""
        return self._topic is not None

    def note(self, source: Source, positions: Mapping[int, Position], batches: Sequence[Batch]) -> None:
        """These batches have just been read."""
        self._topic = source if isinstance(source, TopicSource) else None
        self._positions = positions
        is_measured = self._topic is not None and all(
            batch.following.offset <= self._ends.get((batch.partition, batch.following.note), -1) for batch in batches
        )
        self.arrived_by = self._measured_at if is_measured else time.monotonic()

    def prepare_reload(self, at: float) -> None:
        """Wait until this time or a stop, and then measure which records have arrived."""
        if (wait_s := at - time.monotonic()) > 0:
            self.stopping.wait(wait_s)
        if self._topic is not None:
            ends = self._topic.ends(self._positions)
            self._ends = {(number, self._positions[number].note): end for number, end in ends.items()}
            self._measured_at = time.monotonic()
