"""Finds the sampled devices that were overdue in a window, by the timings that reports use.

The last reading of each device is kept in memory only. Without one, as after a restart, a device is presumed to have
sent one interval before the first window that was watched.

Read first: `signals/timelines.py`. Read next: `records/sql/window_validity.py`, which marks the results.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from math import inf

from msgspec.structs import replace

from headworks.errors import Error
from headworks.model.signals.spans import CollectingSource
from headworks.model.signals.validity import Timing
from headworks.signals.timelines import NEVER_MS, Timeline, Timelines
from headworks.stage.source_spans import FRESH_S, RETRY_S
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns

DEVICES_MAX = 300_000  # that are remembered from one window to the next
FetchSources = Callable[[], Sequence[CollectingSource]]


@dataclass(slots=True)
class _Run:
    """Readings of one device, none of which is more than `hold_ms` from the others."""

    first_ms: int
    last_ms: int
    hold_ms: int
    timeline: Timeline
    record: Record
    earlier: _Run | None = None  # in the order of arrival


@dataclass(slots=True)
class _Device:
    """`record` is a recent one, if any is known. `gap` is the latest time between readings that marked a window."""

    last_ms: int
    due_ms: int  # it is overdue after this time
    record: Record | None = None
    gap: range = range(0)


class OverdueDevices:
    """The `Silences` of one stage. While `fetch_sources` fails, its last response applies.

    An instance that `reads_all` partitions also expects the devices that it has never seen.
    """

    def __init__(self, fetch_sources: FetchSources, *, reads_all: bool = True) -> None:
        self._fetch_sources, self._reads_all = fetch_sources, reads_all
        self._fetch_at = -inf
        self._timelines = Timelines()
        self._is_active = False
        self._window = range(0)
        self._watched_from_ms = NEVER_MS  # every device that has sent since then is remembered
        self._runs = dict[bytes | None, _Run]()  # the latest of each device in this window
        self._holds_ms = dict[Timeline, int]()  # the shortest in this window
        self._devices = dict[bytes | None, _Device]()

    def refresh(self) -> None:
        """Fetch the timings, unless they are recent."""
        if time.monotonic() < self._fetch_at:
            return
        self._fetch_at = time.monotonic() + RETRY_S
        with suppress(Error, OSError):
            sources = self._fetch_sources()
            self._is_active = any(map(_has_samples, sources))
            # The windows of events count as sampled for reports, but one without a result has lost nothing.
            sources = [source if _has_samples(source) else replace(source, window_s=None) for source in sources]
            self._timelines = Timelines(sources, next((topic for item in sources for topic in item.topics), ""))
            self._fetch_at = time.monotonic() + FRESH_S

    def begin(self, window: range) -> None:
        """See `Silences`."""
        self.refresh()
        self._window = window
        self._runs.clear()
        self._holds_ms.clear()
        self._watched_from_ms = min(self._watched_from_ms, window.start)
        if not self._is_active:
            self._devices.clear()
        if not self._is_active or len(self._devices) >= DEVICES_MAX:
            self._watched_from_ms = NEVER_MS

    def observe(self, records: Sequence[Record]) -> None:
        """See `Silences`."""
        if not self._is_active:
            return
        columns, runs = RecordColumns.of(records), self._runs
        for index, key, time_ms in zip(count(), columns.keys, columns.timestamps_ms):
            run = runs.get(key)
            if run is None:
                runs[key] = self._first_run(columns[index])
            elif 0 <= time_ms - run.last_ms <= run.hold_ms:
                run.last_ms = time_ms
            elif run.first_ms - run.hold_ms <= time_ms < run.last_ms:
                run.first_ms = min(run.first_ms, time_ms)
            else:
                runs[key] = _Run(time_ms, time_ms, run.hold_ms, run.timeline, run.record, run)

    def finish(self) -> set[bytes | None]:
        """See `Silences`."""
        return {key for key, run in self._runs.items() if self._finish_device(key, run)}

    def absent(self) -> dict[bytes | None, Record | None]:
        """See `Silences`."""
        if not self._is_active:
            return {}
        start_ms, timelines = self._window.start, self._timelines
        for name in timelines.keys if self._reads_all else ():
            key = name.encode() or None
            is_new = key not in self._devices and key not in self._runs
            if is_new and timelines.is_enrolled(name, start_ms, copied=True):
                self._remember(key, _silent_since(start_ms, self._timeline(key).timing_at(start_ms)))
        return {key: device.record for key, device in self._devices.items() if self._is_missed(key, device)}

    def covers(self, late: Record) -> bool:
        """See `Silences`."""
        if (device := self._devices.get(late.key)) is None:
            return False
        if late.timestamp_ms > device.last_ms:
            return device.due_ms < self._window.stop
        return late.timestamp_ms in device.gap

    def _finish_device(self, key: bytes | None, latest: _Run) -> bool:
        """Remember the last reading of a device, and return whether it was overdue."""
        timeline, window = latest.timeline, self._window
        periods_ms = sorted(_periods_ms(latest))
        device = self._devices.get(key)
        if device is None or device.last_ms >= window.start:  # the latter if a window is computed again
            since_ms = window.start if device else min(self._watched_from_ms, window.start)
            device = _silent_since(since_ms, timeline.timing_at(periods_ms[0][0]))
            self._remember(key, device)
        device.record = latest.record if latest.hold_ms < NEVER_MS else None
        is_overdue = False
        for first_ms, last_ms in periods_ms:
            if first_ms > max(device.due_ms, window.start):
                is_overdue = True
                device.gap = range(device.last_ms + 1, first_ms)
            device.last_ms = max(device.last_ms, last_ms)
            device.due_ms = device.last_ms + _hold_ms(timeline.timing_at(device.last_ms))
        return is_overdue or device.due_ms < window.stop

    def _is_missed(self, key: bytes | None, device: _Device) -> bool:
        if device.due_ms >= self._window.stop or key in self._runs:
            return False
        name, start_ms = _name_of(key), self._window.start
        was_dropped = name in self._timelines.keys and not self._timelines.is_enrolled(name, start_ms)
        return not was_dropped and self._timeline(key).timing_at(start_ms).kind == "sampled"

    def _remember(self, key: bytes | None, device: _Device) -> None:
        if key in self._devices or len(self._devices) < DEVICES_MAX:
            self._devices[key] = device

    def _first_run(self, record: Record) -> _Run:
        timeline = self._timeline(record.key)
        if timeline not in self._holds_ms:
            self._holds_ms[timeline] = min(map(_hold_ms, timeline.timings_within(self._window)))
        return _Run(record.timestamp_ms, record.timestamp_ms, self._holds_ms[timeline], timeline, record)

    def _timeline(self, key: bytes | None) -> Timeline:
        return self._timelines.of(_name_of(key))


def _silent_since(time_ms: int, timing: Timing) -> _Device:
    last_ms = time_ms - round(timing.interval_s * 1000)
    return _Device(last_ms, last_ms + _hold_ms(timing))


def _has_samples(source: CollectingSource) -> bool:
    return any(entry.timing and entry.timing.kind == "sampled" for entry in source.enrolments)


def _periods_ms(run: _Run | None) -> Iterator[tuple[int, int]]:
    while run is not None:
        yield run.first_ms, run.last_ms
        run = run.earlier


def _hold_ms(timing: Timing) -> int:
    return round(timing.hold_s * 1000) if timing.kind == "sampled" else NEVER_MS


def _name_of(key: bytes | None) -> str:
    return (key or b"").decode(errors="replace")
