"""Lets a rule on silence start from the devices that are already silent. Read next: `alert_rule.py`."""

from collections.abc import Container, Iterator, Mapping

import msgspec

from headworks.model.alarms.rules import RuleSpec
from headworks.stage.alarms.alarm_text import key_text
from headworks.stage.alarms.current_values import CurrentValue
from headworks.stage.alarms.frame_subjects import SUBJECT_PREFIX
from headworks.stage.alarms.subjects import TIMED_KEYS_MAX, KeySubject, Timers
from headworks.stage.alarms.violations import begun_by


def silent_subjects(
    values: Mapping[bytes, CurrentValue],
    inherited: Container[str],
    timers: Timers,
    entries: Mapping[bytes, bytes],
    spec: RuleSpec,
) -> Iterator[tuple[bytes, KeySubject]]:
    """The new state of the keys that the rule does not track yet, or whose alarm it inherits. Adjusts `timers`.

    As always, only the time in which other keys were heard counts. If two tanks last sent 10 and 9 minutes ago, the
    first has been silent for one minute, and the whole topic for nine.
    """
    quiet_s = min((value.device.silent_s for value in values.values()), default=0.0)
    if not any(key.startswith(SUBJECT_PREFIX) for key in entries):
        timers.topic.seen_at = min(timers.topic.seen_at, timers.now - quiet_s)
    if not timers.resumed_s:  # no outage has ended, after which each key would get time to report
        timers.resumed_s = -spec.silent_s
    for key, (record, device, *_) in values.items():
        is_inherited = device.age_s >= spec.silent_s and key_text(key[1:]) in inherited
        if key in entries and not is_inherited:
            continue
        subject = msgspec.msgpack.decode(entries[key], type=KeySubject) if key in entries else KeySubject()
        subject.seen_at = timers.heard_s - (2 * spec.silent_s if is_inherited else device.silent_s - quiet_s)
        if len(entries) <= TIMED_KEYS_MAX and not subject.is_firing:  # for the labels of its alarm
            subject.pending = begun_by(record, None)
        yield key, subject
