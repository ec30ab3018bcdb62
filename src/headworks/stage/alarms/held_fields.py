"""Completes each record of a rule on several fields with the latest valid values of those that it lacks.

After `{"celsius": 9.5}`, the rule judges `{"door": "open"}` as `{"door": "open", "celsius": 9.5}`. Such values are part
of the rule's state, so they survive restarts and retention.

Most devices send the same fields every time, and must stay cheap. Their last record is only kept in memory. If one
sends other fields after a restart, `device_history.py` recalls that record, as it also provides the outages.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import compress, islice
from typing import Any, Protocol

import msgspec

from headworks.errors import Refused
from headworks.model.alarms.rules import PLACEHOLDER, RuleSpec
from headworks.model.alarms.thresholds import fields_in
from headworks.model.signals.validity import (
    NON_SIGNALS,
    QUALITY_HEADER,
    QUALITY_NAMES,
    quality_named,
)
from headworks.records.doubtful_readings import SCOPED, inherited_quality, rating_of, without_missing
from headworks.records.event_order import HISTORICAL, RETAINED, is_late, order_ms
from headworks.records.frames import Frame
from headworks.records.record_groups import RecordGroup
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.stage.alarms.current_values import CurrentValue
from headworks.stage.alarms.frame_subjects import Subjects
from headworks.stage.alarms.late_runs import is_resent
from headworks.stage.alarms.subjects import Timers
from headworks.stage.alarms.verdicts import IGNORED, UNEVALUATED, BatchVerdicts, Evaluator, Verdict
from headworks.stage.transforms.latest_values import LatestValues
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.log.record_batch import Headers, Record

HELD_PREFIX = b"fields"  # followed by the subject
SCANS_PER_LIFETIME = 20  # for silent keys, in each `forget_after`
SUBJECTS_MAX = 100_000  # in memory, and again in the store; keys may be those of events, which never recur
_NAME = r'("[^"]+"|\w+)'
_NULL_TEST = re.compile(
    rf"{_NAME}\s+(?:is\s+(?:not\s+)?|is|not\s*)null\b|\b(?:coalesce|ifnull)\s*\(\s*{_NAME}\s*,", re.I
)
_Shape = frozenset[str]  # the case-folded fields of the rule for which a record has a value
_Last = tuple[bytes | None, bytes | None, Headers, int]  # the arguments of a `Record`


class Reading(msgspec.Struct, array_like=True, gc=False):
    """`member` is a JSON object with one field, or with none after a bad record. A retained message has the time 0."""

    member: bytes
    time_ms: int
    is_uncertain: bool = False
    key: bytes | None = None  # of its record, which may differ within a subject


_Readings = dict[str, Reading]  # by case-folded field


class Held(msgspec.Struct, array_like=True, gc=False):
    """The newest readings of a key, and older ones that have arrived since, in case its clock was set back."""

    newest: _Readings = {}
    late: _Readings = {}
    seen_at: float = 0.0  # its latest record, on the rule's clock


_decode, _encode = msgspec.msgpack.Decoder(Held).decode, msgspec.msgpack.Encoder().encode


class History(Protocol):
    """The current records and validity of the devices in the rule's topic."""

    def is_valid(self, reading: Reading, record: Record) -> bool:
        """Whether neither an outage nor its interval has ended a reading by the time of a record."""

    def current_records(self) -> Sequence[Record] | None:
        """The newest record of each subject and shape, oldest first. None if they are unavailable at the moment."""


def held_names(spec: RuleSpec, latest: LatestValues | None) -> frozenset[str]:
    """The case-folded fields that a rule holds. With a test such as `error is null`, it says what an absence means."""
    text = f"{spec.when}\n{spec.until}"
    tested = {(first or second).strip('"').casefold() for first, second in _NULL_TEST.findall(text)}
    excluded = {*NON_SIGNALS, *tested, *(call.label.casefold() for call in (latest.calls if latest else ()))}
    names = set(map(str.casefold, fields_in(text))) - excluded
    shown = {name.casefold() for name, _ in re.findall(PLACEHOLDER, spec.message)} - excluded
    return frozenset(names | shown if len(names) > 1 else ())


class HeldFields:
    """Without `names`, it changes no record. It deletes the stored values that the rule no longer reads."""

    def __init__(
        self, spec: RuleSpec, names: frozenset[str], sql: Evaluator, store: StateStore, timers: Timers
    ) -> None:
        self._spec, self._names, self._sql, self._store, self._timers = spec, names, sql, store, timers
        self.history: History | None = None
        self._scan_at = 0.0
        # A record is complete without the fields that only `message` names, until one has them.
        self._seen = names.intersection(map(str.casefold, fields_in(f"{spec.when}\n{spec.until}")))
        self._known_last = dict[bytes, _Last]()
        self._unread: tuple[Subjects, Frame, bytes] | None = None  # the latest batch, and a mask of its healthy records
        self._shapes = dict[bytes, _Shape]()  # of those among them that lack some of `_seen`
        self._stored = dict[bytes, None]()  # the other subjects, the most recent last
        self._recalled: dict[bytes, list[Record]] | None = None
        for key in [key for key in store.entries if key.startswith(HELD_PREFIX)]:
            held = self._load(subject := key.removeprefix(HELD_PREFIX))
            is_watched = spec.by or fnmatchcase(subject[1:].decode(errors="replace"), spec.key or "*")
            kept = names if is_watched else frozenset()
            newest, late = ({name: part[name] for name in part if name in kept} for part in (held.newest, held.late))
            self._save(subject, Held(newest, late, held.seen_at))

    @property
    def _last(self) -> dict[bytes, _Last]:
        """The last record of each subject that needs no other one."""
        if self._unread is not None:
            self._read_batch(*self._unread)
        return self._known_last

    def _read_batch(self, subjects: Subjects, batch: Frame, mask: bytes) -> None:
        def last_records() -> dict[bytes, _Last]:
            records = zip(batch.keys, batch.values, batch.headers, batch.timestamps_ms, strict=True)
            return dict(compress(zip(subjects.keys, records, strict=True), mask))

        self._unread = None
        self._known_last |= batch.once(("last records", self._spec.by, mask), last_records)
        self._limit()

    def concerns(self, batch: Frame) -> bool:
        """Whether any record may change a held value."""
        return bool(self._names) and any(self._fields_of(group) or _bad_indexes(group) for group in batch.groups)

    def irregular(self, verdicts: BatchVerdicts, batch: Frame) -> set[bytes]:
        """The subjects whose records need `completed`. Those of the others are for `note_healthy`."""
        if not self._names:
            return set()
        keys, irregular = verdicts.subjects.keys, self._stored.keys() & verdicts.subjects.distinct
        parts = list[tuple[_Shape, Sequence[int]]]()
        for group in batch.groups:
            if fields := self._fields_of(group):
                parts += _by_shape(group, fields)
            else:
                irregular.update(keys[index] for index in _bad_indexes(group))
        self._seen = self._seen.union(*(shape for shape, _ in parts))
        for shape, indexes in parts:
            if shape != self._seen:
                stamps_ms = batch.timestamps_ms
                irregular.update(keys[at] for at in indexes if not self._continues(keys[at], shape, stamps_ms[at]))
            elif not self._shapes.keys().isdisjoint(verdicts.subjects.distinct):
                irregular.update(self._shapes.keys() & map(keys.__getitem__, indexes))
        return irregular

    def _continues(self, subject: bytes, shape: _Shape, timestamp_ms: int) -> bool:
        """Whether a record supersedes the last one of a subject that lacks some fields."""
        return self._shapes.get(subject) == shape and self._last[subject][-1] <= timestamp_ms

    def note_healthy(self, verdicts: BatchVerdicts, batch: Frame, notable: Collection[int]) -> None:
        """Keep the last record of each subject, except for the `notable` ones."""
        if not self._names:
            return
        mask = bytearray(len(batch))
        for group in filter(self._fields_of, batch.groups):
            if len(group.indexes) == len(batch):
                mask = bytearray(b"\1" * len(batch))
                break
            for index in group.indexes:
                mask[index] = 1
        for index in (*notable, *verdicts.indexes(IGNORED, UNEVALUATED)):
            mask[index] = 0
        if self._unread is not None and (0 in mask or not self._unread[0].distinct <= verdicts.subjects.distinct):
            self._read_batch(*self._unread)  # otherwise this batch supersedes it
        self._unread = verdicts.subjects, batch, bytes(mask)

    def completed(self, subject: bytes, record: Record) -> Record:
        """Note the values of a record, and add those that it lacks. Returns the same object if it needs none."""
        if not self._names:
            return record
        sent = self._readings_of(record)
        if not sent and not (self._spec.forget_s and subject in self._stored):
            if subject not in self._stored and subject not in self._last:  # `fields` gives a foreign device nulls
                self._last[subject], self._shapes[subject] = (None, None, (), 0), frozenset()
                self._limit()
            return record
        held = self._load(subject)
        if subject not in self._stored:
            for earlier in self._earlier(subject, record, is_whole=sent.keys() == self._names):
                _absorb(held, earlier, self._readings_of(earlier))
        held.seen_at = self._timers.now
        _absorb(held, record, sent)
        self._keep(subject, held, record, sent)
        if not sent:
            return record
        is_behind = is_late(order_ms(record), max(reading.time_ms for reading in held.newest.values()))
        readings = held.newest | held.late if is_behind else held.newest
        return self._with_readings(record, {name: reading for name, reading in readings.items() if name not in sent})

    def merge(
        self, decided: dict[bytes, tuple[CurrentValue, Verdict]], current: Iterable[tuple[bytes, Record]]
    ) -> None:
        """Decide again about each subject whose fields are in several `current` records, or in those read since."""
        by_subject = dict[bytes, list[Record]]()
        for subject, record in current if self._names else ():
            if subject in decided and self._readings_of(record):
                by_subject.setdefault(subject, []).append(record)
        self._recalled = {}
        for subject, records in by_subject.items():
            if (whole := self._merged(subject, records)) is not None:
                value = CurrentValue(whole, decided[subject][0].device, is_ordered=True, is_merged=True)
                with suppress(Refused):
                    decided[subject] = value, self._sql.evaluate(whole)[1]

    def _merged(self, subject: bytes, records: Sequence[Record]) -> Record | None:
        held = self._load(subject)
        if subject in self._last:
            last = Record(*self._last[subject])
            _absorb(held, last, self._readings_of(last))
        if not held.newest:
            held.seen_at = self._timers.now
        live = {name: reading for name, reading in held.newest.items() if reading.time_ms}
        for record in records:
            held.newest |= self._readings_of(record)
        held.newest |= live
        sent = self._readings_of(records[-1])
        if subject in self._last and held.newest == live:
            return None
        if not self._keep(subject, held, records[-1], sent):
            return None
        others = {name: reading for name, reading in held.newest.items() if reading != sent.get(name)}
        return self._with_readings(records[-1], others, max(reading.time_ms for reading in held.newest.values()))

    def set_back(self, subject: bytes, time_ms: int) -> None:
        """The clock of a key was set back to this time, so its late readings are the newest."""
        held = self._load(subject)
        readings = held.newest | held.late
        for reading in readings.values():
            reading.time_ms = min(reading.time_ms, time_ms)
        self._save(subject, Held(readings, seen_at=held.seen_at))

    def forget(self, *subjects: bytes) -> None:
        """Delete the values of these keys."""
        for subject in subjects:
            self._save(subject, Held())
            self._drop_last(subject)

    def forget_silent(self, now: float) -> None:
        """Delete the values of the keys that have sent nothing for `forget_after`."""
        lifetime_s = self._spec.forget_s
        if lifetime_s and now >= self._scan_at:
            self._scan_at = now + lifetime_s / SCANS_PER_LIFETIME
            self.forget(*[subject for subject in self._stored if now - self._load(subject).seen_at >= lifetime_s])

    def clear(self) -> None:
        """Delete the values of all keys."""
        self.forget(*self._stored, *self._last, *(self._recalled or ()))

    def _fields_of(self, group: RecordGroup) -> list[str]:
        return [name for name in group.fields or () if name.casefold() in self._names]

    def _earlier(self, subject: bytes, record: Record, *, is_whole: bool) -> list[Record]:
        """The records from before this one of a subject without stored values."""
        if subject in self._last and self._readings_of(last := Record(*self._last[subject])):
            is_forgotten = 0 < self._spec.forget_s * 1000 <= order_ms(record) - order_ms(last)
            return [] if is_forgotten else [last]
        if is_whole:
            return []
        if self._recalled is None and self.history and (records := self.history.current_records()) is not None:
            self._recalled = {}
            for key, earlier in zip(self._sql.subjects(records), records, strict=True):
                self._recalled.setdefault(key, []).append(earlier)
        return [earlier for earlier in (self._recalled or {}).get(subject, ()) if order_ms(earlier) <= order_ms(record)]

    def _keep(self, subject: bytes, held: Held, record: Record, sent: _Readings) -> bool:
        """Store the values, unless the record has them all. Returns whether it lacks any."""
        self._drop_last(subject)
        lacks_values = bool(held.late) or held.newest != sent
        self._save(subject, held if lacks_values else Held())
        if not lacks_values:
            self._last[subject] = record.key, record.value, record.headers, record.timestamp_ms
            fields = decode_fields(record.value) or {}
            shape = self._names.intersection(name.casefold() for name in fields if fields[name] is not None)
            self._seen |= shape
            if shape != self._seen:
                self._shapes[subject] = shape
        self._limit()
        return lacks_values

    def _drop_last(self, subject: bytes) -> None:
        self._last.pop(subject, None)
        self._shapes.pop(subject, None)
        if self._recalled:
            self._recalled.pop(subject, None)

    def _limit(self) -> None:
        for subjects in (self._last, self._stored):
            if len(subjects) > SUBJECTS_MAX:
                self.forget(*list(islice(subjects, len(subjects) - SUBJECTS_MAX * 9 // 10)))

    def _readings_of(self, record: Record) -> _Readings:
        """A bad record ends the values of its own fields, and a last will all those of its key."""
        time_ms = 0 if RETAINED in record.headers else order_ms(record)
        fields = decode_fields(without_missing(record).value, decimals=True) or {}
        rating = rating_of(record)
        if rating.quality == "bad":
            ended = self._names.intersection(map(str.casefold, fields)) if SCOPED in record.headers else self._names
            return {name: Reading(b"{}", time_ms) for name in ended}
        readings = dict[str, Reading]()
        for name, value in fields.items():
            if (folded := name.casefold()) in self._names:
                is_uncertain = rating.of([folded]) == "uncertain"
                member = {name: None if folded in rating.substitutes else value}
                readings[folded] = Reading(encode_exact(member), time_ms, is_uncertain, record.key)
        return readings

    def _with_readings(self, record: Record, readings: _Readings, time_ms: int = 0) -> Record:
        """Add those that are valid at the record's time, or at a later `time_ms`.

        An uncertain reading makes the record uncertain, so that it ends no alarm.
        """
        if not readings or (own := decode_fields(record.value, decimals=True)) is None:
            return record
        fields: dict[str, Any] = {name: value for name, value in own.items() if name.casefold() not in readings}
        judged = record._replace(timestamp_ms=max(time_ms, record.timestamp_ms))
        valid = [item for item in readings.values() if self.history is None or self.history.is_valid(item, judged)]
        for reading in valid:
            fields |= decode_fields(reading.member, decimals=True) or {}
        if any(reading.is_uncertain for reading in valid) and not inherited_quality(record.headers):
            record = record._replace(headers=(*record.headers, (QUALITY_HEADER, b"uncertain")))
        return record._replace(value=encode_exact(fields))

    def _load(self, subject: bytes) -> Held:
        return _decode(stored) if (stored := self._store.entries.get(HELD_PREFIX + subject)) else Held()

    def _save(self, subject: bytes, held: Held) -> None:
        self._stored.pop(subject, None)
        if held.newest:
            self._stored[subject] = None
        self._store.put(HELD_PREFIX + subject, _encode(held) if held.newest else None)


def _absorb(held: Held, record: Record, sent: _Readings) -> None:
    """A retained or late reading replaces no newer one."""
    for name, reading in sent.items():
        newest_ms = held.newest[name].time_ms if name in held.newest else 0
        if newest_ms and RETAINED in record.headers:
            continue
        if not is_late(reading.time_ms, newest_ms):
            held.newest[name] = reading
            held.late.pop(name, None)
        elif not (HISTORICAL in record.headers or is_resent(record)):
            held.late[name] = reading


def _by_shape(group: RecordGroup, fields: Sequence[str]) -> Iterator[tuple[_Shape, Sequence[int]]]:
    assert group.fields is not None
    if not any(None in group.fields[name] for name in fields):
        yield frozenset(map(str.casefold, fields)), group.indexes
        return
    for part in group.split_by_types(fields):
        yield frozenset(name.casefold() for name in fields if part.column(name)[0] is not None), part.indexes


def _bad_indexes(group: RecordGroup) -> list[int]:
    name = next((name for name in QUALITY_NAMES if name in (group.fields or ())), None)
    qualities = group.column(name) if name else []
    if qualities.count("good") == len(qualities):
        return []
    return list(compress(group.indexes, (quality_named(quality) == "bad" for quality in qualities)))
