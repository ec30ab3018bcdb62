"""Asks the system process about the devices whose fields a rule combines. Read first: `held_fields.py`.

A rule must work without the system process. It then uses the last response, and before the first it assumes no outage.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf

from headworks.errors import Error
from headworks.model.signals.spans import CollectingSource
from headworks.records.event_order import order_ms
from headworks.signals.timelines import NEVER_MS, Lifetime, Timeline, Timelines
from headworks.stage.alarms.current_values import CurrentValues
from headworks.stage.alarms.held_fields import Reading
from headworks.stage.source_spans import FRESH_S, RETRY_S
from headworks.streams.log.record_batch import Record

RECONNECTION_S, POLL_S = 3.0, 0.2  # a source reports its return after its first records


class DeviceHistory:
    """A `History`. Both functions raise Error or OSError if the system process is unavailable."""

    def __init__(
        self, fetch_sources: Callable[[], Sequence[CollectingSource]], fetch_current: Callable[[], CurrentValues | None]
    ) -> None:
        self._fetch_sources, self._fetch_current = fetch_sources, fetch_current
        self._timelines = Timelines()
        self._fetch_at = self._recall_at = -inf
        self._awaited = set[int]()  # the starts of the outages whose end was not reported in time

    def is_valid(self, reading: Reading, record: Record) -> bool:
        """See `History`. A retained reading has no age."""
        time_ms = order_ms(record)
        if not 0 < reading.time_ms < time_ms:
            return True
        if time.monotonic() >= self._fetch_at:
            self._refresh()
        timeline = self._timeline((reading.key or record.key or b"").decode(errors="replace"), reading.time_ms, time_ms)
        lifetime = Lifetime.of(timeline.timing_at(reading.time_ms))
        if timeline.outages and (last := timeline.outages[-1]).is_presumed and last.affects(lifetime):
            time_ms = min(time_ms, last.start_ms - 1)  # the record shows that the source is still collecting
        return time_ms <= reading.time_ms or timeline.is_valid_at(reading.time_ms, time_ms, lifetime)

    def _timeline(self, key: str, reading_ms: int, time_ms: int) -> Timeline:
        """Wait for the news whether an outage has lost messages, if a record shows that it is over."""
        deadline = time.monotonic() + RECONNECTION_S
        while True:
            timeline = self._timelines.of(key)
            last = timeline.outages[-1] if timeline.outages else None
            if last is None or last.end_ms < NEVER_MS or last.is_presumed:
                return timeline
            if reading_ms >= last.cut_ms or time_ms <= last.start_ms:
                return timeline
            if last.start_ms in self._awaited or time.monotonic() >= deadline:
                self._awaited.add(last.start_ms)
                return timeline
            time.sleep(POLL_S)
            self._refresh()

    def _refresh(self) -> None:
        self._fetch_at = time.monotonic() + RETRY_S
        with suppress(Error, OSError):
            sources = self._fetch_sources()
            self._timelines = Timelines(sources, next((topic for item in sources for topic in item.topics), ""))
            self._fetch_at = time.monotonic() + FRESH_S

    def current_records(self) -> Sequence[Record] | None:
        """See `History`."""
        if time.monotonic() < self._recall_at:
            return None
        self._recall_at = time.monotonic() + RETRY_S
        with suppress(Error, OSError):
            if (current := self._fetch_current()) is not None:
                return [value.record for value in current.values]
        return None
