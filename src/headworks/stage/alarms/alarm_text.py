"""Describes an alarm with the values of a record."""

import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from msgspec.structs import replace

from headworks.foundation.control_characters import escape_controls
from headworks.foundation.durations import span
from headworks.model.alarms.rules import PLACEHOLDER, Alarm, AlarmDetail, RuleSpec, Violation
from headworks.model.alarms.thresholds import fields_in
from headworks.records.typed_records import decode_fields, field_text
from headworks.streams.log.record_batch import Record

VALUE_CHARS_MAX = KEY_BYTES_MAX = SAMPLE_BYTES_MAX = 200
SUMMARY_FIELDS_MAX = 3
TEXT_CHARS_MAX = 300
RECORD_KEY_BYTES_MAX = 1000
NUMBER_MAX = 1e30  # larger ones are shown as written


class Samples:
    """Describes the first violating record of each alarm, and warns of placeholders that none has filled."""

    def __init__(self, spec: RuleSpec, topic: str) -> None:
        self._spec, self._topic = spec, topic
        self._unseen_fields = missing_fields(spec.message, None)
        self.warning = ""

    def text(self, subject: bytes, record: Record) -> str:
        """The rule's `message`, or else its condition and the start of the record."""
        if not self._spec.message:
            return f"{self._spec.when[:200]}: {excerpt(record.value or b'', SAMPLE_BYTES_MAX)}"
        if self._unseen_fields:
            self._unseen_fields &= missing_fields(self._spec.message, record)
            names = ", ".join(f"`{name}`" for name in sorted(self._unseen_fields))
            self.warning = names and f"`message` uses {names}, which no violating record has had so far"
        return render_message(self._spec.message, key_text(subject[1:]) or self._topic, record)


def render_message(template: str, subject: str, record: Record | None) -> str:
    """Fill in the placeholders of a rule's `message`. A missing field appears as `?`."""

    def substitute(match: re.Match[str]) -> str:
        name, decimals = match.groups()
        if name == "key":
            return subject
        if record is None or (value := field_of(record, name)) is None:
            return "?"
        return f"{value:.{decimals}f}" if decimals and _is_number(value) else _shown(value)

    return re.sub(PLACEHOLDER, substitute, template)[:TEXT_CHARS_MAX]


def alarm_text(spec: RuleSpec, topic: str, name: str | None, sample: str) -> str:
    """The text of the alarm of a key, or of the whole topic if `name` is None."""
    if name is None:
        matching = "matching " * bool(spec.key or spec.where)
        return f"{topic} has had no {matching}records for {span(spec.silent_s)}"
    if spec.message:
        message = sample if spec.when else render_message(spec.message, name or topic, None)
        return with_subject(spec.message, name or topic, message)
    if spec.when:
        return f"{name or topic} has {sample}"
    return f"{name or 'a sender without a key'} has sent nothing for {span(spec.silent_s)}"


def missing_fields(template: str, record: Record | None) -> set[str]:
    """The placeholders that would appear as `?`."""
    names = {name for name, _ in re.findall(PLACEHOLDER, template)} - {"key"}
    return {name for name in names if record is None or field_of(record, name) is None}


def with_subject(template: str, subject: str, message: str) -> str:
    """Make sure that a rendered message names its device."""
    return message if "{key}" in template and subject in message else f"{subject}: {message}"


def summary_of(violation: Violation, condition: str, record: Record) -> str:
    """Describe a new violation of a rule without `message`, as in `celsius is 95, above 90`."""
    value, limit = violation.peak, violation.limit
    if value is not None and limit is not None:
        side = "above" if value > limit else "below" if value < limit else "at its limit of"
        reading = violation.reading.replace('"', "")[:VALUE_CHARS_MAX]
        return f"{reading} is {value:.7g}, {side} {limit:.7g}"
    values = ((name, field_of(record, name)) for name in fields_in(condition))
    facts = [f"{name} is {_shown(value)}" for name, value in values if not isinstance(value, dict | list | None)]
    return (", ".join(facts[:SUMMARY_FIELDS_MAX]) or condition)[:TEXT_CHARS_MAX]


def alarm_detail(alarm: Alarm, field: str, latest: Record | None) -> AlarmDetail:
    """An alarm with the value of `field` in the latest record of its key."""
    detail = AlarmDetail(alarm.text, alarm.record_key, None, None, alarm.occurrence, alarm.label_candidates)
    if latest is None:
        return detail
    value, stored = field_of(latest, field), stored_name(latest, field)
    if stored != field:
        detail = replace(detail, field=stored)
    if _is_number(value):
        value = float(value)
    elif not isinstance(value, bool | None):
        value = _shown(value)
    return replace(detail, record_key=record_key_of(latest), value=value, at=latest.timestamp_ms / 1000)


def record_key_of(record: Record) -> str:
    """The key by which charts and live values know the device."""
    return (record.key or b"")[:RECORD_KEY_BYTES_MAX].decode(errors="replace")


def key_text(key: bytes) -> str:
    """A key as alarms display it."""
    return excerpt(key, KEY_BYTES_MAX)


def excerpt(data: bytes, bytes_max: int) -> str:
    """The beginning of a key or value, as one printable line."""
    return escape_controls(data[:bytes_max].decode(errors="backslashreplace")) + "…" * (len(data) > bytes_max)


def number_of(value: Any) -> float | None:
    """A number or numeric string as a float, otherwise None."""
    if isinstance(value, str) and re.fullmatch(r"[-+]?[0-9]{1,20}(\.[0-9]{1,20})?", value):
        return float(value)
    return float(value) if _is_number(value) else None


def field_of(record: Record, name: str) -> Any:
    """A field by its name or dotted path. As in SQL, `value` is a payload that has no fields."""
    value: Any = decode_fields(record.value)
    if value is None:
        text = (record.value or b"").decode(errors="replace")
        number = re.fullmatch(r"-?[0-9]+(\.[0-9]+)?", text)
        return (Decimal(text) if number else text) if name == "value" else None
    if (member := _member_named(value, name)) is not None:
        return value[member]
    for part in name.split("."):
        value = value.get(part) if isinstance(value, dict) else None
    return value


def stored_name(record: Record, name: str) -> str:
    """The record's own spelling of a field, by which charts and live values know it."""
    return _member_named(decode_fields(record.value) or {}, name) or name


def _member_named(fields: Mapping[str, Any], name: str) -> str | None:
    """SQL ignores the case of a column."""
    if name in fields:
        return name
    folded = name.casefold()
    return next((member for member in fields if member.casefold() == folded), None)


def _is_number(value: Any) -> bool:
    return type(value) in (int, float, Decimal) and -NUMBER_MAX < value < NUMBER_MAX


def _shown(value: Any) -> str:
    return escape_controls(field_text(value)[:VALUE_CHARS_MAX].encode(errors="replace").decode())
