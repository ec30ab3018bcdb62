"""Implements `hold_fields`: completes each record with the latest values of the fields that it lacks.

After `{"celsius": 9.5}`, the rule judges `{"door": "open"}` as `{"door": "open", "celsius": 9.5}`. The values are part
of the rule's state, so they survive restarts and retention. Read next: `split_fields.py`, which suggests the setting.
"""

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Any

import msgspec

from headworks.errors import Refused
from headworks.model.alarms.rules import PLACEHOLDER, RuleSpec
from headworks.model.signals.validity import QUALITY, QUALITY_HEADER, quality_of_values
from headworks.records.doubtful_readings import inherited_quality, without_missing
from headworks.records.event_order import HISTORICAL, RETAINED, is_late, order_ms
from headworks.records.sql.expressions import usage_of
from headworks.records.sql.text import normalized
from headworks.records.truncation import is_marker
from headworks.records.typed_records import decode_fields, encode_exact
from headworks.stage.alarms.current_values import CurrentValue, CurrentValues
from headworks.stage.alarms.frame_subjects import subject_of
from headworks.stage.alarms.late_runs import is_resent
from headworks.stage.alarms.subjects import Timers
from headworks.stage.alarms.verdicts import Evaluator
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.log.record_batch import Record

HELD_PREFIX = b"fields"  # followed by the subject
SCANS_PER_LIFETIME = 20  # for silent keys, in each `forget_after`


class Reading(msgspec.Struct, array_like=True, gc=False):
    """`member` is a JSON object with one field, or with none after a bad record. A retained message has the time 0."""

    member: bytes
    time_ms: int
    is_uncertain: bool = False


_Readings = dict[str, Reading]  # by case-folded field


class Held(msgspec.Struct, array_like=True, gc=False):
    """The newest readings of a key, and older ones that have arrived since, in case its clock was set back."""

    newest: _Readings = {}
    late: _Readings = {}
    seen_at: float = 0.0  # its latest record, on the rule's clock


_decode, _encode = msgspec.msgpack.Decoder(Held).decode, msgspec.msgpack.Encoder().encode


class HeldFields:
    """Without `hold_fields`, it changes no record. It deletes the stored values that the rule no longer reads."""

    def __init__(self, spec: RuleSpec, sql: Evaluator, store: StateStore, timers: Timers) -> None:
        self._spec, self._sql, self._store, self._timers = spec, sql, store, timers
        self._scan_at = 0.0
        self._names = set[str]()
        if spec.hold_fields:
            shown = (name.casefold() for name, _ in re.findall(PLACEHOLDER, spec.message))
            self._names = {*usage_of(normalized(spec.sql)).names, *shown} - {QUALITY}
        for subject in self._subjects():
            held = self._load(subject)
            is_watched = spec.by or fnmatchcase(subject[1:].decode(errors="replace"), spec.key or "*")
            kept = self._names if is_watched else set()
            newest, late = ({name: part[name] for name in part if name in kept} for part in (held.newest, held.late))
            self._save(subject, Held(newest, late, held.seen_at))

    def completed(self, records: Sequence[Record]) -> Sequence[Record]:
        """Store the values of the records, and add those that they lack."""
        return list(map(self._complete, records)) if self._names else records

    def _complete(self, record: Record) -> Record:
        if is_marker(record):
            self.clear()
            return record
        if record.value is None:
            self.forget(subject_of(record))
            return record
        sent = self._readings_of(record)
        if not (sent or self._spec.forget_s) or (subject := self._subject_of(record)) is None:
            return record
        held = self._load(subject)
        held.seen_at = self._timers.now
        is_live = not (HISTORICAL in record.headers or is_resent(record))
        for name, reading in sent.items():
            newest_ms = held.newest[name].time_ms if name in held.newest else 0
            if newest_ms and RETAINED in record.headers:
                continue
            if not is_late(reading.time_ms, newest_ms):
                held.newest[name] = reading
                held.late.pop(name, None)
            elif is_live:
                held.late[name] = reading
        self._save(subject, held)
        if not sent:
            return record
        is_behind = is_late(order_ms(record), max(reading.time_ms for reading in held.newest.values()))
        readings = held.newest | held.late if is_behind else held.newest
        return _with_readings(record, {name: reading for name, reading in readings.items() if name not in sent})

    def merged(self, current: CurrentValues) -> CurrentValues:
        """One complete record for each key. Values from before the rule's start are stored now."""
        if not self._names:
            return current
        newest, found = dict[bytes, CurrentValue](), dict[bytes, _Readings]()
        for value in current.values:
            is_forgotten = 0 < self._spec.forget_s <= value.device.age_s
            if not is_forgotten and (subject := self._subject_of(value.record)) is not None:
                newest[subject] = value
                found.setdefault(subject, {}).update(self._readings_of(value.record))
        values = []
        for subject, value in newest.items():
            held = self._load(subject)
            live = {name: reading for name, reading in held.newest.items() if reading.time_ms}
            if not held.newest:
                held.seen_at = self._timers.now
            held.newest |= found[subject] | live
            self._save(subject, held)
            values.append(CurrentValue(_with_readings(value.record, held.newest), value.device, is_ordered=True))
        return current._replace(values=values, frame=None)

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
            self._store.put(HELD_PREFIX + subject, None)

    def forget_silent(self, now: float) -> None:
        """Delete the values of the keys that have sent nothing for `forget_after`."""
        lifetime_s = self._spec.forget_s
        if lifetime_s and now >= self._scan_at:
            self._scan_at = now + lifetime_s / SCANS_PER_LIFETIME
            self.forget(*(subject for subject in self._subjects() if now - self._load(subject).seen_at >= lifetime_s))

    def clear(self) -> None:
        """Delete the values of all keys."""
        self.forget(*self._subjects())

    def _readings_of(self, record: Record) -> _Readings:
        """A record of bad quality, such as a last will, ends all values of its key."""
        time_ms = 0 if RETAINED in record.headers else order_ms(record)
        fields = decode_fields(without_missing(record).value, decimals=True) or {}
        quality = inherited_quality(record.headers) or quality_of_values(fields)
        if quality == "bad":
            return {name: Reading(b"{}", time_ms) for name in self._names}
        return {
            name.casefold(): Reading(encode_exact({name: value}), time_ms, quality == "uncertain")
            for name, value in fields.items()
            if name.casefold() in self._names
        }

    def _subject_of(self, record: Record) -> bytes | None:
        """None if the rule ignores the record, or fails on it."""
        if not fnmatchcase((record.key or b"").decode(errors="replace"), self._spec.key or "*"):
            return None
        try:
            return self._sql.evaluate(record)[0] if self._spec.by else subject_of(record)
        except Refused:
            return None

    def _subjects(self) -> list[bytes]:
        return [key.removeprefix(HELD_PREFIX) for key in self._store.entries if key.startswith(HELD_PREFIX)]

    def _load(self, subject: bytes) -> Held:
        return _decode(stored) if (stored := self._store.entries.get(HELD_PREFIX + subject)) else Held()

    def _save(self, subject: bytes, held: Held) -> None:
        self._store.put(HELD_PREFIX + subject, _encode(held) if held.newest else None)


def _with_readings(record: Record, readings: _Readings) -> Record:
    """An uncertain reading makes the record uncertain, so that it ends no alarm."""
    if not readings or (own := decode_fields(record.value, decimals=True)) is None:
        return record
    fields: dict[str, Any] = {name: value for name, value in own.items() if name.casefold() not in readings}
    for reading in readings.values():
        fields |= decode_fields(reading.member, decimals=True) or {}
    if any(reading.is_uncertain for reading in readings.values()) and not inherited_quality(record.headers):
        record = record._replace(headers=(*record.headers, (QUALITY_HEADER, b"uncertain")))
    return record._replace(value=encode_exact(fields))
