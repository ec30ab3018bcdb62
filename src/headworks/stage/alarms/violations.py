"""Describes the violations of a rule, and keeps them until the system process has stored them as episodes.

They wait in the rule's state, which is committed with its position. So a violation is recorded even if it is brief, is
part of a backlog, or occurs while the system process is down. Read next: `alarm_reports.py`.
"""

from __future__ import annotations

import heapq
import time
from collections.abc import Iterable
from itertools import accumulate
from math import inf

import msgspec
from msgspec.structs import replace

from headworks.model.alarms.rules import VIOLATIONS_MAX, Violation
from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.records.event_order import order_ms
from headworks.signals.labels import label_candidates
from headworks.stage.alarms.alarm_text import record_key_of, stored_name
from headworks.stage.alarms.measurements import Measurement, Measurements
from headworks.stage.alarms.subjects import Subject
from headworks.stage.signals.device_time import arrival_ms_of
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.log.record_batch import Record

UNREPORTED_PREFIX = b"episode:"
LABEL_CHARS_MAX = 1000  # of the fields of a record that are kept as possible labels
UNREPORTED_MAX = 50_000


class _Unreported(Subject, array_like=True, gc=False):
    """Versions up to 0.4.0 read this entry as a subject that is never overdue."""

    violation: Violation | None = None


def event_time(record: Record) -> float:
    """The time of a record, or its arrival if the device's clock is unset or ahead."""
    time_ms, now = order_ms(record), time.time()
    if UNSET_BEFORE_MS <= time_ms <= now * 1000:
        return time_ms / 1000
    return min(now, (arrival_ms_of(record) or inf) / 1000)


def begun_by(record: Record, exceeded: Measurement | None, at: float | None = None) -> Violation:
    """The violation that begins with a record, by default at its time. It gets its ID when the rule fires."""
    at = at or event_time(record)
    violation = Violation(
        since_at=at, record_key=record_key_of(record), offset=record.offset, label_candidates=_candidates(record)
    )
    if exceeded is None:
        return violation
    comparison = exceeded.comparison
    return replace(
        violation,
        field=stored_name(record, exceeded.fields[0]),
        reading=comparison.reading,
        direction=comparison.direction,
        limit=exceeded.limit,
        peak=exceeded.value,
        peak_at=at,
    )


def _candidates(record: Record) -> dict[str, str]:
    candidates = label_candidates(record.value).items()
    sizes = accumulate(len(name) + len(value) for name, value in candidates)
    return dict(item for item, size in zip(candidates, sizes, strict=True) if size <= LABEL_CHARS_MAX)


def with_peak(violation: Violation, record: Record, measurements: Measurements) -> Violation:
    """The violation after a further record."""
    if violation.peak is None or (value := measurements.value(record, violation.reading)) is None:
        return violation
    is_worse = (value - violation.peak) * violation.direction > 0
    return replace(violation, peak=value, peak_at=event_time(record)) if is_worse else violation


class UnreportedViolations:
    """The outbox within the state of a rule."""

    def __init__(self, store: StateStore) -> None:
        self._store = store
        self._keys = {key for key in store.entries if key.startswith(UNREPORTED_PREFIX)}

    def __len__(self) -> int:
        return len(self._keys)

    def put(self, violation: Violation) -> bool:
        """Add or update a violation. Returns false if the outbox is full."""
        key = _key(violation)
        if len(self._keys) >= UNREPORTED_MAX and key not in self._keys:
            return False
        self._keys.add(key)
        self._store.put(key, msgspec.msgpack.encode(_Unreported(inf, violation=violation)))
        return True

    def oldest(self) -> list[Violation]:
        """The content of the next report."""
        self._keys.intersection_update(self._store.entries if self._keys else ())  # after a failed commit
        entries = (self._store.entries[key] for key in heapq.nsmallest(VIOLATIONS_MAX, self._keys))
        return list(filter(None, (msgspec.msgpack.decode(entry, type=_Unreported).violation for entry in entries)))

    def remove(self, violations: Iterable[Violation]) -> None:
        """The system process has stored them durably."""
        for key in map(_key, violations):
            self._keys.discard(key)
            self._store.put(key, None)


def _key(violation: Violation) -> bytes:
    return UNREPORTED_PREFIX + b"%016d" % violation.serial
