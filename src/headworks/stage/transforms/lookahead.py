"""Reads ahead of a delivery's position, and passes each record on once its `latest` values are known.

Records keep their order, and a waiting one still counts as backlog. So a restart or an edit of the query loses none,
and downstream windows and recomputes wait for them. Read first: `latest_values.py`.
"""

import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress

from headworks.errors import Conflict, Refused
from headworks.model.stage.positions import Position
from headworks.stage.interface import Batch, Decoder, Source
from headworks.stage.kafka.fetch_buffer import BATCH_RECORDS_MAX
from headworks.stage.transforms.latest_values import LatestValues
from headworks.streams.log.record_batch import Record

WAIT_S_MIN = 0.05  # for records, while a wait is overdue


class Lookahead:
    """Reads from `positions` on. Raises Conflict for several partitions, whose records have no common order."""

    def __init__(
        self, source: Source, positions: Mapping[int, Position], decoder: Decoder | None, latest: LatestValues
    ) -> None:
        if len(positions) > 1:
            message = f"cannot use `latest`: {source.name} has {len(positions)} partitions"
            raise Conflict(message, hint="copy the keys that you need to a topic with one partition")
        self._source = source
        self._decoder = decoder
        self._latest = latest
        self._fetched = dict(positions)
        self._held = deque[tuple[Record, Position]]()  # each with the position after it

    def read(self, wait_s: float) -> list[Batch]:
        """Like `Source.read`."""
        if not self._has_ready():
            wait_s = min(wait_s, max(WAIT_S_MIN, self._latest.due_at - time.monotonic()))
            for batch in self._source.read(self._fetched, wait_s):
                self._fetched[batch.partition] = batch.following
                if not (batch.records or self._held):
                    return [batch]
                self._hold(batch)
            now = time.monotonic()
            if self._latest.due_at < now and not any(self._source.behind(self._fetched).values()):
                self._latest.expire(now)
        return [self._take()] if self._has_ready() else []

    def _has_ready(self) -> bool:
        return bool(self._held) and not self._latest.is_waiting(self._held[0][0].offset)

    def _hold(self, batch: Batch) -> None:
        """A record that cannot be decoded has no readings, and will become a dead letter."""
        decode: Callable[[Record], Record] | None = None
        if self._decoder is not None and batch.records:
            decode = self._decoder.for_batch(self._source.name, batch.records)
        now = time.monotonic()
        for index, record in enumerate(batch.records):
            self._held.append((record, batch.positions[index]))
            with suppress(Refused):
                self._latest.feed(decode(record) if decode else record, now)
        self._held[-1] = self._held[-1][0], batch.following

    def _take(self) -> Batch:
        ready = list[tuple[Record, Position]]()
        while len(ready) < BATCH_RECORDS_MAX and self._has_ready():
            ready.append(self._held.popleft())
        (partition,) = self._fetched
        positions = [position for _, position in ready]
        return Batch(partition, [record for record, _ in ready], positions, positions[-1])
