"""Evaluates an alert rule for each key, and writes a record whenever a key begins or ceases to violate it.

Timers use the rule's own clock, which runs only while the rule does and is part of its state. So neither downtime nor a
step of the wall clock makes a device look silent. A key is judged by the time in which *other* keys were heard: if the
whole topic is silent, that is one alarm.

Each firing begins a violation (`violations.py`), and so does a key in alarm that crosses another limit instead.

A rule that is new or has changed also judges the current values (`current_values.py`), because a device that reports
only changes may never send again. An invalid reading raises and ends no alarm (`invalid_readings.py`).

A retained message has an unknown age, so it counts only for a key without a live reading, and ends no alarm.
A late record is skipped, unless `late_runs.py` finds that the clock of its key was set back.

Read next: `rule_delivery.py`, which drives the timers; `system/alarms/rule_conditions.py`, which raises the conditions.
"""

import heapq
import time
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import chain, compress
from math import inf

import msgspec
from msgspec.structs import replace

from headworks.connector_api.claims import digest
from headworks.errors import Refused
from headworks.foundation.sizes import first_few
from headworks.model.alarms.rules import (
    ALARMS_MAX,
    DETAILED_MAX,
    FIRING,
    Alarm,
    AlarmDetail,
    Alarms,
    RuleSpec,
    Violation,
)
from headworks.model.scheduling.predicate import parse
from headworks.model.signals.current_values import RuleStart
from headworks.model.signals.device_readings import RECORDS_MAX
from headworks.model.stage.record_counts import Outcome, RecordCounts
from headworks.records.event_order import HISTORICAL, RETAINED, is_imported, is_late, order_ms, queued_ms
from headworks.records.frames import Frame
from headworks.records.record_fields import RecordFields
from headworks.records.truncation import is_marker
from headworks.stage.alarms.alarm_text import Samples, alarm_detail, key_text, summary_of
from headworks.stage.alarms.current_values import (
    CurrentValue,
    CurrentValues,
    contradiction_warning,
    invalidated,
    with_other_shapes,
)
from headworks.stage.alarms.frame_subjects import SUBJECT_PREFIX, shortened, subject_of, subjects_of, timed_records
from headworks.stage.alarms.held_fields import HELD_PREFIX, HeldFields, held_names
from headworks.stage.alarms.key_filter import KeyFilter, cleared
from headworks.stage.alarms.key_patterns import KeyPatterns
from headworks.stage.alarms.key_times import ENTRY as _TIMES
from headworks.stage.alarms.key_times import KeyTimes
from headworks.stage.alarms.labelled_keys import LabelledKeys
from headworks.stage.alarms.late_runs import GRACE_S, HeldVerdict, LateRun, is_resent
from headworks.stage.alarms.measurements import Measurements
from headworks.stage.alarms.other_keys import with_latest, without_latest
from headworks.stage.alarms.retired_keys import keys_to_retire
from headworks.stage.alarms.rule_hours import OFF_HOURS, RuleHours, Span
from headworks.stage.alarms.rule_store import store_for, subject_settings
from headworks.stage.alarms.silent_keys import silent_subjects
from headworks.stage.alarms.subjects import TIMED_KEYS_MAX, UNTIMED, KeySubject, Timers
from headworks.stage.alarms.undecided_keys import UndecidedKeys
from headworks.stage.alarms.verdicts import (
    DECISIVE,
    IGNORED,
    UNEVALUATED,
    VERDICTS,
    BatchVerdicts,
    Evaluator,
    Verdict,
)
from headworks.stage.alarms.violations import (
    FROM_HISTORY,
    UNCONFIRMED,
    UNREPORTED_PREFIX,
    Previous,
    UnreportedViolations,
    alarm_of,
    begun_by,
    ended,
    event_time,
    held_for_ms,
    note_peak,
    raised,
    restart,
)
from headworks.stage.notices import Notices
from headworks.stage.signals.device_time import AHEAD_S_MAX, arrival_ms_of, is_past_reading
from headworks.stage.signals.late_records import ClocksSetBack, LateKeys
from headworks.stage.transforms.transform import Result
from headworks.streams.log.record_batch import Record

LISTED_S_MIN = 15.0  # even a brief alarm must last long enough to raise an alert
PRECISION = 0.05  # times are stored after this fraction of the rule's duration, not with each record
BATCH_RECORDS_MIN = 4  # fewer are faster one by one
_TOPIC, _KEY = b"topic", SUBJECT_PREFIX  # the entry of the whole topic, and the prefix of the subjects

_decode, _encode = msgspec.msgpack.Decoder(KeySubject).decode, msgspec.msgpack.Encoder().encode


class AlertRule:
    """A `Transform` from the records of a topic to the transitions of a rule. Other threads may read `alarms`."""

    def __init__(self, spec: RuleSpec, topic: str, *, late_s: float = 0.0) -> None:
        self._expressions_digest = spec.expressions_digest
        spec, self.latest = without_latest(spec, late_s)
        self._held_names = held_names(spec, self.latest)
        self._spec, self._topic, self._sql = spec, topic, Evaluator(spec)
        settings = subject_settings(spec, topic, spec.by)
        self.store = store_for(spec, topic)
        self._definition = digest(*settings, self._expressions_digest, spec.listed_labels, str(bool(self._held_names)))
        self._judged_at: float | None = None  # during `judge_current`, whose records are older than their transitions
        self._hours = RuleHours(spec.calendar)
        self._labelled = LabelledKeys(spec) if spec.labels else None
        self._slack_s = PRECISION * min(filter(None, (spec.silent_s, spec.for_s, spec.forget_s)), default=float("inf"))
        self._listed_at, self._notices = dict[bytes, float](), Notices()
        self._late_keys, self._clocks_set_back = LateKeys(self._notices), ClocksSetBack()
        self._keys = KeyFilter(spec.key, self._notices)
        self._samples = Samples(spec, topic)
        self.alarms: Alarms | None = None
        self._detailed = list[tuple[bytes, KeySubject]]()  # the oldest alarms, as of the last check
        self._latest = dict[bytes, Record]()  # of the keys in alarm
        self._keyed_topic = "" if spec.by or spec.where else topic if spec.when else f"{topic} silence"
        self._dropped = list[str]()
        self._started_at = time.time()
        self._arrived_at = dict[bytes, float]()  # wall clock, of the latest record of each key that has state
        self._measurements = Measurements(spec)
        self._undecided = UndecidedKeys(self._measurements)
        self.restore()

    @property
    def warning(self) -> str:
        unmatched = self._labelled.warning if self._labelled else ""
        of_query = self._sql.warning_except_fields if self.timers.complete == self._definition else self._sql.warning
        texts = of_query, self._keys.warning, self._samples.warning, self._notices, self._clocks_set_back
        of_latest = self.latest.warning if self.latest else ""
        return "; ".join(filter(None, map(str, (self._undecided.warning, of_latest, unmatched, *texts))))

    @property
    def undecided(self) -> tuple[int, ...]:
        return self._undecided.checksums

    @property
    def alarm_keys(self) -> set[bytes]:
        return {key for key, _ in self._detailed}

    def alarm_details(self) -> dict[str, AlarmDetail]:
        """The alarms with their current values, including those that `alarms` only counts."""
        field = self._spec.threshold[0]
        alarms = ((self._alarm(key, subject), self._latest.get(key)) for key, subject in self._detailed)
        return {alarm.key: alarm_detail(alarm, field, latest) for alarm, latest in alarms}

    def open_violations(self) -> list[Violation]:
        """Those of `alarm_details`, with their current peaks."""
        return [subject.violation for _, subject in self._detailed if subject.is_firing and subject.violation]

    def keep_listed(self) -> None:
        """The system process may not have seen the brief alarms, so their time on the list starts again."""
        self._listed_at.clear()

    def retire(self, retired_at: Mapping[str, float]) -> list[Record]:
        """Forget devices until their next valid reading, unless they have sent one since."""
        keys = keys_to_retire(retired_at, self.store.entries, self._arrived_at, self._times, self._started_at)
        if self._spec.when and (known := [key for key in keys if key in self.store.entries]):
            self.timers.retired = [*self.timers.retired, *known][-DETAILED_MAX:]
        return [transition for key in keys for transition in self._forget(key)]

    def reset(self, *, is_rewound: bool) -> None:
        """Discard the stored state. If only `key` has changed, the keys that still match keep theirs."""
        entries = self.store.entries
        old = msgspec.msgpack.decode(entries[_TOPIC], type=Timers) if _TOPIC in entries else Timers(KeySubject())
        is_valid = bool(self._keyed_topic) and old.keyed_topic == self._keyed_topic and not is_rewound
        firing = [(old.topic.fired_at, "")] if old.topic.is_firing and not is_valid else []
        self.unreported = UnreportedViolations(self.store)
        if not is_valid:
            self._end_violation(old.topic, time.time(), "rule changed")
        for key in [key for key in entries if key.startswith(_KEY)]:
            if not (is_valid and fnmatchcase(key[1:].decode(errors="replace"), self._spec.key or "*")):
                if (subject := _decode(entries[key])).is_firing:
                    firing.append((subject.fired_at, key_text(key[1:])))
                    self._end_violation(subject, time.time(), "rule changed")
                self.store.put(key, None)
        self._dropped = [name for _, name in heapq.nsmallest(ALARMS_MAX, firing)]
        if is_valid:
            self.store.put(_TOPIC, _encode(replace(old, has_matched=False)))
        else:
            HeldFields(self._spec, self._held_names, self._sql, self.store, old).clear()
            self.store.put(_TIMES, None)
            self.store.put(_TOPIC, _encode(Timers(KeySubject(), serial=old.serial)))

    def restore(self) -> None:
        """Continue from the contents of the store."""
        stored = self.store.entries.get(_TOPIC)
        self.timers = msgspec.msgpack.decode(stored, type=Timers) if stored else Timers(KeySubject())
        self.timers.keyed_topic = self._keyed_topic
        self._saved_at = self.timers.now
        self.timers.has_matched |= self.has_subjects()
        self._times = KeyTimes(self.store)
        self.held = HeldFields(self._spec, self._held_names, self._sql, self.store, self.timers)
        self._restored_ms = dict(self._times.by_key) if self.is_starting else {}
        self.is_current = False  # whether records are applied as they arrive, and not from a backlog
        self._recovered = set[bytes]()  # stored only because their alarm is still listed
        self._keys.clear()
        self.unreported = UnreportedViolations(self.store)
        self._held_retained = dict[bytes, tuple[Record, Verdict]]()  # until the live values are known
        self.begin_backlog(RuleStart())

    def begin_backlog(self, start: RuleStart) -> None:
        """Note what is already known about the records that are in the topic now."""
        self._reported_until = start.reported_until
        self._unconfirmed = start.unconfirmed
        self._backlog_until = time.time()

    def end_backlog(self) -> None:
        """The rule has caught up. Otherwise, the records of a slow clock would still count as a part of the backlog."""
        self._reported_until = {}
        self._unconfirmed = frozenset()

    @property
    def is_starting(self) -> bool:
        """Whether `judge_current` is due. A trigger must not run its task for an old record."""
        return self.timers.judged != self._definition and self._spec.notifies and self.latest is None

    def judge_current(self, current: CurrentValues) -> list[Record]:
        """Judge the keys that have sent nothing since `restore`. The rule must have read all of these records."""
        values, batch = current.values, current.frame
        if batch is None or self._spec.forget_s or self._measurements.invalid.needs_rating:
            values = [value for value in values if not 0 < self._spec.forget_s <= value.device.age_s]
            batch = Frame(self._measurements.invalid.all_rated([value.record for value in values]))
        subjects = self._sql.subjects(batch)
        excluded = with_other_shapes(subjects, self._excluded_by_labels(batch))
        transitions = self._drop(subject_of(batch[number]) for number in excluded if not self._spec.by)
        decided = dict[bytes, tuple[CurrentValue, Verdict]]()
        excluded |= invalidated(batch, subjects, self._spec.by)
        selected = cleared(self._keys.select(batch, self.timers), excluded) if batch else b""
        is_rated = batch is not current.frame
        for number, key, verdict in self._sql.evaluate_selected(batch, selected):
            if verdict != (None, None) or not self._spec.when or key not in decided:
                decided[key] = values[number]._replace(record=batch[number]) if is_rated else values[number], verdict
        self.held.merge(decided, compress(zip(subjects, batch, strict=True), selected))
        self._judged_at = self._backlog_until = time.time()
        self._unconfirmed = current.unconfirmed
        if self._spec.when:
            for key, (value, verdict) in decided.items():
                transitions += self._judge_value(key, value, verdict)
                if current.inherited and key_text(key[1:]) in current.inherited:
                    transitions += self._inherit(key, value.record, verdict)
        else:
            silent = {key: value for key, (value, _) in decided.items()}
            for key, subject in silent_subjects(silent, current.inherited, self.timers, self.store.entries, self._spec):
                self._arrived_at[key] = time.time() - silent[key].device.age_s
                self._put(key, subject)
        if current.unread:
            names = first_few([key_text(key.encode()) for key in current.unread])
            self._notices.add("unread", f"the end of {self._topic} has no value of {names}, so none was judged")
        self._judged_at, self._restored_ms = None, {}
        self.timers.judged = self._definition
        self.end_backlog()
        held, self._held_retained = self._held_retained, {}
        for key, (record, verdict) in held.items():
            if key not in decided:
                transitions += self._apply_retained(key, record, verdict)
        self._save_timers(is_urgent=True)
        return transitions

    def _judge_value(self, key: bytes, value: CurrentValue, verdict: Verdict) -> list[Record]:
        if verdict == (None, None) and key not in self.store.entries:  # a device without the rule's fields
            return []
        record, newest_ms = value.record, self._times.newest_ms(key)
        was_judged = newest_ms != self._restored_ms.get(shortened(key), 0) and not value.is_merged
        if value.device.is_overdue or was_judged or (RETAINED in record.headers and newest_ms):
            return []
        if is_late(order_ms(record), newest_ms):
            if not value.is_ordered:
                return []
            record = record._replace(timestamp_ms=newest_ms)
        result = self._apply_evaluated(key, record, verdict)
        return result if isinstance(result, list) else []

    def _inherit(self, key: bytes, record: Record, verdict: Verdict) -> list[Record]:
        """Continue an alarm that the rule has raised under its former name, unless the key has recovered."""
        subject = _decode(stored) if (stored := self.store.entries.get(key)) else KeySubject(self.timers.now)
        has_newer_record = self._times.newest_ms(key) > order_ms(record)
        verdict, _ = self._decide(KeySubject(is_firing=True), record, verdict)
        has_recovered = verdict.recovers == 1 and RETAINED not in record.headers
        is_over = subject.since_at is None and (has_newer_record or has_recovered)
        if subject.is_firing or is_over or not self._hours.is_open(time.time()):
            return []
        if subject.since_at is None:
            subject.sample, subject.pending = self._onset(key, record)
        transition = self._toggle(key, subject, time.time())
        self._put(key, subject)
        return [transition]

    def apply(self, topic: str, partition: int, records: Sequence[Record]) -> Result:
        records = self._measurements.invalid.all_rated(records)
        if self.latest is not None:
            records = [with_latest(record, self.latest) for record in records]
        transitions, failed = list[Record](), dict[int, str]()
        outcomes: dict[Outcome, list[int]] = {}
        had_matched = self.timers.has_matched
        numbers: Sequence[int] = range(len(records))
        verdicts = None
        excluded = self._excluded_by_labels(records)
        transitions += self._drop(subject_of(records[number]) for number in excluded if not self._spec.by)
        if len(records) >= BATCH_RECORDS_MIN and self._sql.takes_batches:
            batch = Frame.of(records)
            if not batch.has_markers:
                verdicts = self._sql.evaluate_batch(batch, cleared(self._keys.select(batch, self.timers), excluded))
                numbers = self._notable_records(verdicts, batch)
                self.held.note_healthy(verdicts, batch, numbers)
                self._times.note_healthy(verdicts, batch, numbers, self.timers.now)
                if self._measurements.has_limit_fields:
                    self._undecided.observe_batch(verdicts, records, self.timers.now)
                if ignored := verdicts.indexes(IGNORED):
                    outcomes["filtered"] = ignored
        for number in numbers:
            record = records[number]
            if is_marker(record):
                self._times.clear()
                self.held.clear()
                subjects = [key for key in self.store.entries if key.startswith(_KEY)]
                transitions += [item for key in subjects for item in self._forget(key)]
                continue
            try:
                if verdicts and (verdict := VERDICTS.get(verdicts.codes[number])):
                    result = self._apply_completed(verdicts.subjects.keys[number], record, verdict)
                else:
                    result = "filtered" if number in excluded else self._apply(partition, record)
            except Refused as error:
                failed[number] = error.message
                continue
            if isinstance(result, list):
                transitions += result
            else:
                outcomes.setdefault(result, []).append(number)
        self._times.limit(self._timed_keys_max)
        self._save_timers(is_urgent=bool(transitions) or self.timers.has_matched != had_matched)
        return Result(transitions, failed, outcomes)

    @property
    def _timed_keys_max(self) -> int:
        return RECORDS_MAX if self.is_starting else 2 * TIMED_KEYS_MAX

    @property
    def can_skip(self) -> bool:
        """Whether the rule supports `skip`. Its cost for a record is then small and bounded."""
        is_plain = self._sql.plain_limits is not None and self._sql.takes_batches and self._labelled is None
        adds_fields = self.latest is not None or self._measurements.invalid.needs_rating
        return is_plain and not adds_fields and (self.timers.has_matched or not self._spec.key)

    def skip(self, whole: Frame, patterns: KeyPatterns) -> RecordCounts | None:
        """`apply` for a batch that changes no stored state. Returns None and applies nothing if it might."""
        if whole.has_markers:
            return None
        if not (batch := patterns.narrowed(whole, self._spec.key) if self._spec.key else whole):
            return RecordCounts(received=len(whole), filtered=len(whole))
        is_untracked = not self._spec.key and subjects_of(batch).distinct.isdisjoint(self.store.entries)
        if is_untracked and self._sql.is_unrelated(batch) and not self.held.concerns(batch):
            return RecordCounts(received=len(whole), delivered=len(whole))
        is_part = batch is not whole and patterns.is_exact(self._spec.key)
        selected = b"\1" * len(batch) if is_part else self._keys.select(batch, self.timers)
        verdicts = self._sql.evaluate_batch(batch, selected)
        if self._notable_records(verdicts, batch):
            return None
        self.held.note_healthy(verdicts, batch, ())
        self._times.note_healthy(verdicts, batch, (), self.timers.now)
        self._times.limit(self._timed_keys_max)
        delivered = len(batch) - verdicts.codes.count(IGNORED)
        return RecordCounts(received=len(whole), delivered=delivered, filtered=len(whole) - delivered)

    def _excluded_by_labels(self, records: Sequence[Record]) -> set[int]:
        return self._labelled.excluded(records, self.store.entries, self.timers.now) if self._labelled else set()

    def _drop(self, keys: Iterable[bytes]) -> list[Record]:
        """Forget the keys whose labels no longer match."""
        transitions = list[Record]()
        for key in sorted(self.store.entries.keys() & set(keys)):
            if resolved := self._forget(key, outcome="rule changed"):
                self._dropped = [*self._dropped, key_text(key[1:])][-ALARMS_MAX:]
                transitions += resolved
        return transitions

    def _notable_records(self, verdicts: BatchVerdicts, batch: Frame) -> list[int]:
        """The indexes of the selected records, except those of keys that are healthy so far."""
        if not self._spec.when or (self._spec.by and UNEVALUATED in verdicts.codes):
            return verdicts.indexes(UNEVALUATED, *VERDICTS)
        subjects = verdicts.subjects
        notable = subjects.disordered | (self.store.entries.keys() - self._recovered)
        notable |= self.held.irregular(verdicts, batch)
        notable.update([_KEY + key for key in chain(self._late_keys, self._clocks_set_back)], self.timers.retired)
        notable.update(subjects.keys[number] for number in batch.retained)
        if timed := timed_records(batch, subjects, verdicts.mask(*DECISIVE)):
            notable.update(self._times.late_keys(timed))
        return verdicts.notable_indexes(notable)

    def _apply(self, partition: int, record: Record) -> list[Record] | Outcome:
        """The transitions that a record causes, or the reason why it does not count."""
        spec = self._spec
        if not self._keys.matches(record, self.timers):
            return "filtered"
        if record.value is None:
            return self._forget(subject_of(record))
        if spec.where and not parse(spec.where)(RecordFields(partition, record)):
            return "filtered"
        key, verdict = self._sql.evaluate(record)
        self._undecided.observe(key, record, verdict.violates, self.timers.now)
        return self._apply_completed(key, record, verdict)

    def _apply_completed(self, key: bytes, record: Record, verdict: Verdict) -> list[Record] | Outcome:
        if (completed := self.held.completed(key, record)) is not record:
            _, verdict = self._sql.evaluate(completed)
            self._undecided.revise(key, completed, verdict.violates, self.timers.now)
        return self._apply_evaluated(key, completed, verdict)

    def _apply_evaluated(self, key: bytes, record: Record, verdict: Verdict) -> list[Record] | Outcome:
        verdict = self._measurements.screened(record, verdict)
        subject = _decode(stored) if (stored := self.store.entries.get(key)) else None
        if subject is None and key in self.timers.retired:
            if not self._measurements.invalid.is_reading(record, verdict):
                return []
            self.timers.retired.remove(key)
            self._save_timers(is_urgent=True)
        is_tracked = subject is not None or verdict.violates
        if not self._spec.when or (is_tracked and self._measurements.invalid.is_reading(record, verdict)):
            self._arrived_at[key] = time.time() if self.is_current else min(time.time(), order_ms(record) / 1000)
        if not self._spec.when:
            return self._record_arrival(key, subject, record)
        if RETAINED in record.headers:
            return self._apply_retained(key, record, verdict)
        if verdict.violates and self._reported_until and self._was_reported(key, record):
            self._times.forget(key)  # queued messages share a time, so this one may still be the current value
            return []
        causes: Sequence[str] = ()
        if subject is not None and (subject.is_firing or subject.since_at is not None or subject.late):
            verdict, causes = self._decide(subject, record, verdict)
        elif verdict.violates:
            _, causes = self._measurements.decide(record, verdict, ())
        if HISTORICAL in record.headers and is_late(order_ms(record), self._times.newest_ms(key)):
            return "late"
        if (HISTORICAL in record.headers or is_imported(record)) and is_past_reading(record):
            return "late"
        has_verdict = verdict.violates is not None or verdict.recovers is not None
        if has_verdict and subject is not None and subject.late and self._confirms_late(key, subject.late, record):
            held = self._follow_clock(key, subject, subject.late, self.timers.now)
            result = self._apply_evaluated(key, record, verdict)
            return held + result if isinstance(result, list) else held
        previous_ms = self._times.newest_ms(key)
        if has_verdict and not self._advance_time(key, subject, order_ms(record)):
            self._hold_late(key, subject or KeySubject(self.timers.now), record, verdict)
            return "late"
        if verdict.violates != 1 and subject is None:
            return []
        subject = subject or KeySubject(self.timers.now)
        if has_verdict or not is_late(order_ms(record), self._times.newest_ms(key)):
            subject.causes = tuple(causes)
        transitions = self._apply_current(key, subject, record, verdict, previous_ms)
        if has_verdict and (key in self._latest or len(self._latest) < 2 * DETAILED_MAX):
            self._latest[key] = record
        return transitions

    def _was_reported(self, key: bytes, record: Record) -> bool:
        """Whether a violating record belongs to a violation that has ended under a former name of the rule."""
        return not self._judged_at and event_time(record) <= self._reported_until.get(key_text(key[1:]), 0.0)

    def _apply_retained(self, key: bytes, record: Record, verdict: Verdict) -> list[Record]:
        """Its timestamp is not noted, so `_times` has only the keys with live readings."""
        subject = _decode(stored) if (stored := self.store.entries.get(key)) else KeySubject(self.timers.now)
        if not verdict.violates or subject.is_firing or subject.since_at is not None:
            return []
        if self.is_starting and not self._judged_at:
            if len(self._held_retained) < RECORDS_MAX:
                self._held_retained[key] = record, verdict
            return []
        if shortened(key) in self._times.by_key:
            self._notices.add_name("retained", key_text(key[1:]) or self._topic, contradiction_warning)
            return []
        subject.causes = tuple(self._measurements.decide(record, verdict, ())[1])
        if len(self._latest) < 2 * DETAILED_MAX:
            self._latest[key] = record
        return self._apply_current(key, subject, record, verdict, 0)

    def _is_unconfirmed(self, record: Record) -> bool:
        if RETAINED in record.headers:
            return True
        is_doubted = bool(self._unconfirmed) and (record.key or b"").decode(errors="replace") in self._unconfirmed
        return is_doubted and (bool(self._judged_at) or event_time(record) <= self._backlog_until)

    def _decide(self, subject: KeySubject, record: Record, verdict: Verdict) -> tuple[Verdict, Sequence[str]]:
        """An invalid reading ends no alarm, not even the one that it raises by ending the wait for `for`."""
        verdict, causes = self._measurements.decide(record, verdict, subject.causes)
        if verdict.recovers != 1 or not (valid := self._measurements.without_invalid(record, subject.causes)):
            return verdict, causes
        return valid if subject.is_firing else (Verdict(verdict.violates, valid[0].recovers), causes)

    def _event_time(self, record: Record) -> float:
        return self._judged_at or event_time(record)

    def _advance_time(self, key: bytes, subject: KeySubject | None, time_ms: int) -> bool:
        """Make a timestamp the newest of its key. Returns false if it is late."""
        newest_ms = self._times.newest_ms(key)
        if is_late(time_ms, newest_ms) or (subject is not None and is_late(time_ms, subject.since_ms)):
            self._late_keys.observe(key[1:], is_late=True)
            return False
        self._late_keys.observe(key[1:], is_late=False)
        self._times.note(shortened(key), time_ms, self.timers.now)
        if subject is not None:
            subject.late = None
            if time_ms < subject.since_ms:
                subject.since_ms = UNTIMED
        self._clocks_set_back.observe(key[1:], time_ms)
        return True

    def _hold_late(self, key: bytes, subject: KeySubject, record: Record, verdict: Verdict) -> None:
        """Keep the verdict of a late record, unless it is known to be old."""
        now, time_ms, arrival_ms = self.timers.now, order_ms(record), arrival_ms_of(record)
        newest_ms = max(self._times.newest_ms(key), subject.since_ms)
        has_arrived_before = arrival_ms is not None and arrival_ms < newest_ms - AHEAD_S_MAX * 1000
        if has_arrived_before or is_resent(record):
            return
        subject.late = LateRun.with_record(subject.late, now, time_ms)
        if subject.late.is_new(verdict):
            sample, violation = self._onset(key, record) if verdict.violates else ("", None)
            subject.late.add(HeldVerdict(now, *verdict, sample, violation))
        subject.seen_at = now
        self._put(key, subject)

    def _check_late(self, key: bytes, subject: KeySubject, run: LateRun, now: float) -> list[Record]:
        next_due_at = self._times.interval(key).due_at
        if run.is_due(now, next_due_at, is_firing=subject.is_firing):
            return self._follow_clock(key, subject, run, now)
        is_in_grace = self.timers.now - run.began_at < GRACE_S
        has_unsaved_wait = now < next_due_at and self.timers.now - self._saved_at >= GRACE_S
        self._save_timers(is_urgent=is_in_grace or has_unsaved_wait)  # or a restart would prolong the wait
        return []

    def _confirms_late(self, key: bytes, run: LateRun, record: Record) -> bool:
        time_ms, newest_ms = order_ms(record), self._times.newest_ms(key)
        is_current = not (is_late(time_ms, newest_ms) or is_resent(record))
        return is_current and run.is_confirmed_by(self.timers.now, time_ms, newest_ms)

    def _follow_clock(self, key: bytes, subject: KeySubject, run: LateRun, now: float) -> list[Record]:
        """Follow a clock that was set back. The held verdicts are timed by the rule's clock."""
        transitions = list[Record]()
        for change in run.changes:
            held_ms = 0 if subject.since_at is None else round((change.at - subject.since_at) * 1000)
            wall_at = time.time() - (self.timers.now - change.at)
            if change.violates and subject.since_at is None and not subject.is_firing:
                subject.since_at, subject.sample = change.at, change.sample
                subject.raised_by = subject.causes = ()
                subject.pending = replace(change.violation or Violation(), since_at=wall_at, peak_at=wall_at)
            transitions += self._apply_verdict(key, subject, change.verdict, held_ms, wall_at)
        is_due = subject.since_at is not None and now - subject.since_at >= self._spec.for_s
        if is_due and self._hours.is_open(time.time()):
            transitions.append(self._toggle(key, subject, time.time()))
        self._clocks_set_back.add(key[1:], run.last_ms, self.timers.now - run.last_at)
        self._late_keys.observe(key[1:], is_late=False)
        self._times.set_back(key, run.last_ms)
        self.held.set_back(key, run.last_ms)
        subject.late, subject.since_ms = None, UNTIMED
        self._put(key, subject)
        return transitions

    def _apply_current(
        self, key: bytes, subject: KeySubject, record: Record, verdict: Verdict, previous_ms: int
    ) -> list[Record]:
        now, time_ms = self.timers.now, order_ms(record)
        transitions = self._follow_hours(key, subject, self._event_time(record), is_record=True) if self._hours else []
        if now - subject.seen_at > self._slack_s:
            subject.seen_at = now
        is_still_firing = verdict.violates and subject.is_firing
        if verdict.violates and subject.since_at is None and not subject.is_firing:
            subject.since_ms = time_ms
            subject.since_arrival_ms = arrival_ms_of(record) if self._spec.for_s else None
            subject.queued_ms = queued_ms(record) if self._spec.for_s and not self._judged_at else 0
            subject.since_at = now
            subject.sample, subject.pending = self._onset(key, record)
            subject.raised_by = subject.causes
        elif is_still_firing and self._measurements.is_superseded(subject.raised_by, subject.causes):
            self._end_violation(subject, self._event_time(record), "superseded")
            subject.sample, subject.pending = self._onset(key, record)
            subject.raised_by = subject.causes
            self._begin_violation(key, subject, self._event_time(record))
        elif verdict.violates:
            note_peak(subject, record, self._measurements, is_confirmed=not self._is_unconfirmed(record))
        held_ms = held_for_ms(subject, record, verdict, self._spec.for_s, Previous(previous_ms, self.held.history))
        transitions += self._apply_verdict(key, subject, verdict, held_ms, self._event_time(record))
        self._put(key, subject)
        return transitions

    def _apply_verdict(
        self, key: bytes, subject: KeySubject, verdict: Verdict, held_ms: int, wall_at: float
    ) -> list[Record]:
        """A null verdict, as for a missing field, changes nothing. `held_ms`: since the violation began, if any."""
        transitions = []
        if verdict.violates is not None:
            subject.is_violating = bool(verdict.violates)
        if subject.is_firing:
            if verdict.recovers == 1 and verdict.violates != 1:
                transitions.append(self._toggle(key, subject, wall_at))
        elif verdict.violates is not None:
            held_ms += verdict.violates  # a value holds until the next one
            is_open = self._hours.is_open(max(wall_at, subject.pending.since_at if subject.pending else 0))
            if subject.since_at is not None and held_ms > self._spec.for_s * 1000 and is_open:
                transitions.append(self._toggle(key, subject, wall_at))
                return transitions + self._apply_verdict(key, subject, verdict, 0, wall_at)
            if not verdict.violates:
                subject.since_at = subject.pending = None
        return transitions

    def _follow_hours(self, key: bytes, subject: KeySubject, until: float, *, is_record: bool) -> list[Record]:
        """Apply the openings and closings of `calendar` since a violation began.

        Before a record, the previous value has held. A timer cannot know that, because the rule may have been stopped.
        """
        transitions, begun = list[Record](), subject.violation if subject.is_firing else subject.pending
        if begun is None or not (subject.is_firing or subject.since_at is not None):
            return transitions
        changes = list(self._hours.changes(begun.since_at, until))
        if subject.is_firing and not changes and until > begun.raised_at and not self._hours.is_open(until):
            changes.append(Span(until, until, is_open=False))  # the calendar was edited
        for change in changes:
            was_due = is_record and subject.pending and change.start - subject.pending.since_at > self._spec.for_s
            if not change.is_open and was_due and subject.since_at is not None:
                transitions.append(self._toggle(key, subject, change.start))
            if subject.is_firing and not change.is_open:
                transitions.append(self._toggle(key, subject, change.start, outcome=OFF_HOURS))
            if self._spec.when and subject.is_violating and not subject.is_firing:
                if (latest := self._latest.get(key)) and self._sql.evaluate(latest)[1].violates:
                    subject.sample, begun = self._onset(key, latest)
                restart(subject, begun, change.start, self.timers.now, is_timed=is_record)
        if changes:
            self._put(key, subject)
        return transitions

    def _onset(self, key: bytes, record: Record) -> tuple[str, Violation]:
        """The sample and the violation, for the first violating record of a key."""
        mark = FROM_HISTORY if HISTORICAL in record.headers else UNCONFIRMED * self._is_unconfirmed(record)
        violation = begun_by(record, self._measurements.exceeded(record, self._spec.message), self._judged_at)
        if not self._spec.message:
            summary = summary_of(violation, self._spec.when, record)
            violation = replace(violation, headline=f"{key_text(key[1:]) or self._topic}: {summary}{mark}")
        return self._samples.text(key, record) + mark, violation

    def _record_arrival(self, key: bytes, subject: KeySubject | None, record: Record) -> list[Record]:
        timers, transitions = self.timers, list[Record]()
        if subject is not None and RETAINED in record.headers:  # no sign of life
            return transitions
        # A long pause counts only in part, or all keys would be overdue when the first one returns.
        timers.heard_s += min(timers.now - timers.topic.seen_at, self._spec.silent_s / 2)
        timers.topic.seen_at = timers.now
        if timers.topic.is_firing:
            timers.resumed_s = timers.heard_s
            transitions.append(self._toggle(_TOPIC, timers.topic, time.time()))
        if subject is None or subject.is_firing or timers.heard_s - subject.seen_at > self._slack_s:
            subject = subject or KeySubject()
            subject.seen_at = timers.heard_s
            if subject.pending is None and len(self.store.entries) <= TIMED_KEYS_MAX:  # for the labels of its alarm
                subject.pending = begun_by(record, None)
            transitions += [self._toggle(key, subject, time.time())] if subject.is_firing else []
            self._put(key, subject)
        return transitions

    def check_timers(self, now: float, heard_s: float, wall_at: float | None = None) -> list[Record]:
        """Fire the timers that were due when `timers` had these values, and update `alarms`.

        All records that the topic had at that moment must have been applied.
        """
        spec, timers, transitions, listed = self._spec, self.timers, list[Record](), list[tuple[bytes, KeySubject]]()
        wall_at = time.time() - (timers.now - now) if wall_at is None else wall_at
        is_open = self._hours.is_open(wall_at, spec.silent_s)
        for key, stored in list(self.store.entries.items()):
            if key == _TIMES or key.startswith((UNREPORTED_PREFIX, HELD_PREFIX)):
                continue
            subject = timers.topic if key == _TOPIC else _decode(stored)
            if subject.late is not None:
                transitions += self._check_late(key, subject, subject.late, now)
            if self._hours:
                transitions += self._follow_hours(key, subject, wall_at, is_record=False)
            age_s = (now if spec.when or key == _TOPIC else heard_s) - subject.seen_at - self._slack_s
            if key != _TOPIC and 0 < spec.forget_s <= age_s:
                transitions += self._forget(key)
                continue
            if spec.when:
                is_due = subject.since_at is not None and now - subject.since_at >= spec.for_s
            else:
                is_due = age_s >= spec.silent_s and (key == _TOPIC or heard_s - timers.resumed_s >= spec.silent_s)
            if is_due and is_open and not subject.is_firing:
                silent_since = self._arrived_at.get(key, time.time() - spec.silent_s)
                silent_since = max(silent_since, wall_at - spec.silent_s) if self._hours else silent_since
                transitions.append(self._toggle(key, subject, time.time() if spec.when else silent_since))
            if subject.fired_at:
                if timers.now - self._listed_at.setdefault(key, timers.now) < LISTED_S_MIN or subject.is_firing:
                    listed.append((key, subject))
                else:
                    subject.fired_at, subject.violation = 0.0, None
                    del self._listed_at[key]
                self._put(key, subject)
        self.held.forget_silent(now)
        self._undecided.update_warning(timers.now)
        if self._sql.has_seen_all_fields:
            timers.complete = self._definition
        self._times.save(timers.now)
        self._save_timers()
        self._detailed = heapq.nsmallest(DETAILED_MAX, listed, key=lambda pair: (pair[1].fired_at, pair[0]))
        kept = self.alarm_keys if len(self._latest) > DETAILED_MAX else self.store.entries
        self._latest = {key: record for key, record in self._latest.items() if key in kept}
        self._arrived_at = {key: at for key, at in self._arrived_at.items() if key in self.store.entries}
        oldest = self._detailed[:ALARMS_MAX]
        newest_at = max((subject.fired_at for _, subject in listed), default=0.0)
        self.alarms = Alarms(
            [self._alarm(*pair) for pair in oldest], len(listed) - len(oldest), newest_at, dropped=self._dropped,
            is_starting=self.is_starting, expressions_digest=self._expressions_digest,
            is_off_hours=now > -inf and not self._hours.is_open(wall_at),
        )  # fmt: skip
        return transitions

    def _forget(self, key: bytes, *, outcome: str = "retired") -> list[Record]:
        stored = self.store.entries.get(key)
        self.store.put(key, None)
        self._listed_at.pop(key, None)
        self._recovered.discard(key)
        self._times.forget(key)
        self._undecided.forget(key)
        self.held.forget(key)
        if stored and (subject := _decode(stored)).is_firing:
            return [self._toggle(key, subject, time.time(), outcome=outcome)]
        return []

    def _put(self, key: bytes, subject: KeySubject) -> None:
        if key != _TOPIC:
            is_needed = self._spec.silent_s or subject.fired_at or subject.since_at is not None
            has_late = subject.late is not None
            self.store.put(key, _encode(subject) if is_needed or has_late else None)
            is_active = subject.is_firing or subject.since_at is not None or has_late or self._spec.forget_s
            if is_needed and self._spec.when and not is_active:
                self._recovered.add(key)
            else:
                self._recovered.discard(key)
        elif subject != msgspec.msgpack.decode(self.store.entries[key], type=Timers).topic:
            self._save_timers(is_urgent=True)

    def has_subjects(self) -> bool:
        """Whether the rule has state for any key."""
        return any(key.startswith(_KEY) for key in self.store.entries)

    def _save_timers(self, *, is_urgent: bool = False) -> None:
        is_running = not self.timers.topic.is_firing if self._spec.silent_s else self.has_subjects()
        is_due = is_running and self.timers.now - self._saved_at > self._slack_s
        if is_urgent or is_due or self.store.has_changes or _TOPIC not in self.store.entries:
            self.store.put(_TOPIC, _encode(self.timers))
            self._saved_at = self.timers.now

    def _toggle(self, key: bytes, subject: KeySubject, wall_at: float, *, outcome: str = "recovered") -> Record:
        subject.is_firing, subject.since_at = not subject.is_firing, None
        subject.fired_at = subject.fired_at or time.time()
        if subject.is_firing:
            self._begin_violation(key, subject, wall_at)
        else:
            self._end_violation(subject, wall_at, outcome)
        alarm, state = self._alarm(key, subject), FIRING if subject.is_firing else "resolved"
        self._dropped = [name for name in self._dropped if name != alarm.key]
        value = {"rule": self._spec.name, "state": state, "subject": alarm.key or None, "text": alarm.text}
        return Record(None if key == _TOPIC else key[1:] or None, msgspec.json.encode(value))

    def _begin_violation(self, key: bytes, subject: KeySubject, wall_at: float) -> None:
        begun, now = subject.pending or Violation(since_at=wall_at), time.time()
        if not self._spec.when:
            begun = replace(begun, since_at=wall_at)
        subject.pending, subject.violation = None, begun
        self.timers.serial = max(self.timers.serial + 1, int(now * 1000))
        self._listed_at.pop(key, None)
        alarm = self._alarm(key, subject)
        subject.violation = raised(begun, self._spec.name, key, alarm, serial=self.timers.serial, now=now)
        self._report(subject.violation)

    def _end_violation(self, subject: KeySubject, wall_at: float, outcome: str) -> None:
        if (violation := subject.violation) is None or violation.resolved_at is not None:
            return
        subject.violation = ended(violation, wall_at, outcome)
        self._report(subject.violation)

    def _report(self, violation: Violation) -> None:
        if self._spec.notifies and not self.unreported.put(violation):
            self._notices.add("episodes", "some alarms are missing from the history, because too many await storage")

    def _alarm(self, key: bytes, subject: KeySubject) -> Alarm:
        name = None if key == _TOPIC else key_text(key[1:])
        return alarm_of(self._spec, self._topic, name, subject)
