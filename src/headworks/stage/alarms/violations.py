"""Describes the violations of a rule, and keeps them until the system process has stored them as episodes.

They wait in the rule's state, which is committed with its position. So a violation is recorded even if it is brief, is
part of a backlog, or occurs while the system process is down. Read next: `alarm_reports.py`.
"""

import heapq
import time
from collections.abc import Iterable
from itertools import accumulate
from math import inf
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.connector_api.claims import digest
from headworks.model.alarms.alerts import Occurrence
from headworks.model.alarms.rules import VIOLATIONS_MAX, Alarm, RuleSpec, Violation
from headworks.model.signals.device_values import UNSET_BEFORE_MS
from headworks.records.event_order import order_ms, queued_ms
from headworks.signals.labels import label_candidates
from headworks.stage.alarms.alarm_text import alarm_text, record_key_of, stored_name
from headworks.stage.alarms.held_fields import History, Reading
from headworks.stage.alarms.measurements import Measurement, Measurements
from headworks.stage.alarms.subjects import UNTIMED, KeySubject, Unreported
from headworks.stage.alarms.verdicts import Verdict
from headworks.stage.signals.device_time import arrival_ms_of
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.log.record_batch import Record

UNREPORTED_PREFIX = b"episode:"
LABEL_CHARS_MAX = 1000  # of the fields of a record that are kept as possible labels
UNREPORTED_MAX = 50_000
LATE_S = 10.0  # a violation that had ended this long before the rule fired is reported as past
UNKNOWN_DURATION = " (duration unknown, because the messages were queued during an outage)"
UNCONFIRMED = " (unconfirmed value, which may be outdated)"
FROM_HISTORY = " (earlier value, received after an outage)"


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


def raised(begun: Violation, rule: str, subject: bytes, alarm: Alarm, *, serial: int, now: float) -> Violation:
    """The ID depends on the first record, so that reading a topic again adds no episodes."""
    id = digest(rule, subject.hex(), str(begun.since_at), str(begun.offset))
    return replace(begun, id=id, serial=serial, key=alarm.key, text=alarm.text, raised_at=round(now, 3))


def ended(violation: Violation, wall_at: float, outcome: str) -> Violation:
    """A violation with its end."""
    if wall_at <= violation.since_at:  # the device's clock is frozen or was set back
        wall_at = violation.since_at + max(0.0, time.time() - violation.raised_at)
    return replace(violation, resolved_at=wall_at, outcome=outcome)


def alarm_of(spec: RuleSpec, topic: str, name: str | None, subject: KeySubject) -> Alarm:
    """The alarm of a key, or of the whole topic if `name` is None."""
    text = alarm_text(spec, topic, name, subject.sample)
    if (violation := subject.violation) is None:
        return Alarm(name or "", text)
    text = violation.headline or text
    ended_at = violation.resolved_at or inf
    past_until_at = ended_at if violation.raised_at - ended_at >= LATE_S else 0.0
    occurrence = Occurrence(violation.serial, violation.raised_at, violation.since_at, past_until_at)
    return Alarm(name or "", text, occurrence, violation.record_key, violation.label_candidates)


def _candidates(record: Record) -> dict[str, str]:
    candidates = label_candidates(record.value).items()
    sizes = accumulate(len(name) + len(value) for name, value in candidates)
    return dict(item for item, size in zip(candidates, sizes, strict=True) if size <= LABEL_CHARS_MAX)


def note_peak(subject: KeySubject, record: Record, measurements: Measurements, *, is_confirmed: bool) -> None:
    """Apply a further violating record."""
    if subject.is_firing and subject.violation:
        subject.violation = _with_peak(subject.violation, record, measurements)
    elif subject.pending:
        subject.pending = _with_peak(subject.pending, record, measurements)
        if is_confirmed and subject.sample.endswith(UNCONFIRMED):
            subject.sample = subject.sample.removesuffix(UNCONFIRMED)
            subject.pending = replace(subject.pending, headline=subject.pending.headline.removesuffix(UNCONFIRMED))


class Previous(NamedTuple):
    """The time of the reading before the current one of its key, and the history that knows whether it was valid."""

    time_ms: int
    history: History | None

    def lasts_until(self, subject: KeySubject, record: Record, for_s: float) -> bool:
        """Whether it was still valid when `for` elapsed. An outage or its interval may have ended it."""
        if self.history is None or subject.since_ms == UNTIMED:
            return True
        reading = Reading(b"", max(self.time_ms, subject.since_ms))
        return self.history.is_valid(reading, Record(record.key, None, (), subject.since_ms + round(for_s * 1000)))


def held_for_ms(subject: KeySubject, record: Record, verdict: Verdict, for_s: float, previous: Previous) -> int:
    """For how long the violation has lasted at a record. Marks a violation whose duration is a guess.

    With `for: 1m`, a violation and its recovery may arrive 5 ms apart, after a broker has queued them for 10 minutes.
    The violation could have lasted all that time, so it counts. So does one whose recovery alone was queued.
    """
    held_ms = 0 if subject.since_ms == UNTIMED else order_ms(record) - subject.since_ms
    if not held_ms and subject.since_at is not None and subject.since_arrival_ms:  # the clock may be frozen
        held_ms = (arrival_ms_of(record) or 0) - subject.since_arrival_ms
    is_ending = subject.since_at is not None and verdict.violates == 0
    if is_ending and for_s and held_ms > for_s * 1000 and not previous.lasts_until(subject, record, for_s):
        return 0
    is_cut_short = is_ending and held_ms <= for_s * 1000 < held_ms + subject.queued_ms
    has_ended_in_queue = is_ending and for_s and held_ms - queued_ms(record) <= for_s * 1000 < held_ms
    if is_cut_short or has_ended_in_queue:
        held_ms += subject.queued_ms
        subject.sample += UNKNOWN_DURATION
        if subject.pending and subject.pending.headline:
            subject.pending = replace(subject.pending, headline=subject.pending.headline + UNKNOWN_DURATION)
    return held_ms


def restart(subject: KeySubject, begun: Violation, wall_at: float, now: float, *, is_timed: bool) -> None:
    """Let a violation wait for `for` again. `is_timed`: the key's clock has reached `wall_at`."""
    peak_at = None if begun.peak is None else wall_at
    subject.pending = replace(begun, since_at=wall_at, peak_at=peak_at, resolved_at=None, outcome="")
    subject.since_at = now
    subject.since_ms = round(wall_at * 1000) if is_timed else UNTIMED
    subject.since_arrival_ms = None
    subject.queued_ms = 0


def _with_peak(violation: Violation, record: Record, measurements: Measurements) -> Violation:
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
        self._store.put(key, msgspec.msgpack.encode(Unreported(violation=violation)))
        return True

    def oldest(self) -> list[Violation]:
        """The content of the next report."""
        self._keys.intersection_update(self._store.entries if self._keys else ())  # after a failed commit
        entries = (self._store.entries[key] for key in heapq.nsmallest(VIOLATIONS_MAX, self._keys))
        return list(filter(None, (msgspec.msgpack.decode(entry, type=Unreported).violation for entry in entries)))

    def remove(self, violations: Iterable[Violation]) -> None:
        """The system process has stored them durably."""
        for key in map(_key, violations):
            self._keys.discard(key)
            self._store.put(key, None)


def _key(violation: Violation) -> bytes:
    return UNREPORTED_PREFIX + b"%016d" % violation.serial
