"""A barrier passes once a delivery has read every record that had entered its chain when the barrier started.

Partitions and upstream stages can reorder a backlog by hours, so a timestamp alone proves nothing about older records.
But producers wrote those before the newer one, so they have all arrived after a barrier.

Read next: `upstream.py`.
"""

import time
from collections.abc import Generator, Mapping, Sequence
from math import inf

from headworks.model.stage.positions import Position
from headworks.stage.interface import Batch, Source
from headworks.stage.windowing.upstream import Upstream, Wait

CHECK_S_MIN, CHECK_S_MAX = 0.1, 2.0  # between two checks; the interval grows while the barrier waits
COUNTED_MAX = 10_000  # sources may stop counting a larger backlog


class Barrier:
    """`upstream` is None for a source that is not a topic."""

    def __init__(self, source: Source, upstream: Upstream | None = None) -> None:
        self._source, self.upstream = source, upstream
        self.positions: Mapping[int, Position] = {}
        self._records = 0

    def advance(self, positions: Mapping[int, Position], batches: Sequence[Batch]) -> None:
        """Record the delivery's read positions after a step that has read `batches`."""
        self.positions = dict(positions)
        count = sum(len(batch.records) for batch in batches)
        self._records += count
        if count and self.upstream is not None:
            self.upstream.note_input()

    def wait(self, poll_s: float) -> Wait:
        """Resume this after each step. Yields "" while the delivery itself is behind."""
        wait = self._read_backlog() if self.upstream is None else self._read_topic(self.upstream, poll_s)
        started_at = time.monotonic()
        while True:
            try:
                awaited = next(wait)
            except StopIteration as done:
                return float(done.value)
            yield awaited
            yield from pause(min(CHECK_S_MIN + (time.monotonic() - started_at) / 10, CHECK_S_MAX), awaited)

    def close(self) -> None:
        """Disconnect. `wait` reconnects."""
        if self.upstream is not None:
            self.upstream.client.close()

    def _read_topic(self, upstream: Upstream, poll_s: float) -> Wait:
        bound_ms = yield from upstream.drain(self._source.name, poll_s)
        ends = upstream.end_offsets(self._source.name)
        while any(position.offset < ends.get(partition, 0) for partition, position in self.positions.items()):
            yield ""
        return bound_ms

    def _read_backlog(self) -> Wait:
        """A busy table always has unread rows, so this also passes once as many were read as were waiting."""
        goal = inf
        while self._records < goal and (waiting := self._source.backlog(self.positions).records):
            if waiting < COUNTED_MAX:
                goal = min(goal, self._records + waiting)
            yield ""
        return inf


def pause(seconds: float, awaited: str = "") -> Generator[str]:
    """Yield until some time has passed."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        yield awaited
