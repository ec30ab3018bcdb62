"""The stored state of a rule. Each entry is a MessagePack array in a topic, which no migration can rewrite.

The position of each field is therefore fixed: append new fields, with a default for the entries that lack them.

Read next: `alert_rule.py`; docs/contributors/formats/stage-state.md.
"""

import msgspec

from headworks.model.alarms.rules import Violation
from headworks.stage.alarms.key_intervals import KeyInterval
from headworks.stage.alarms.late_runs import LateRun

TIMED_KEYS_MAX = 10_000  # the most recently active keys, whose newest timestamp is stored
UNTIMED = -1  # instead of a timestamp that cannot be compared with later ones; only the timer measures `for`


class Subject(msgspec.Struct, array_like=True, gc=False):
    """The first fields of every entry except `Timers`. Only `KeySubject` uses them; in the others they are padding."""

    seen_at: float = 0.0  # for silence, on the scale of `Timers.heard_s`
    since_at: float | None = None  # `when` has held since then …
    since_ms: int = 0  # … which is this timestamp of a record
    is_firing: bool = False
    fired_at: float = 0.0  # wall clock; 0 once the alarm is no longer listed
    sample: str = ""  # the condition at that time, and the record that met it


class KeySubject(Subject, array_like=True, gc=False):
    """The state of a key. Times are on the rule's clock, unless noted."""

    late: LateRun | None = None
    since_arrival_ms: int | None = None  # of the record that has `since_ms`
    causes: tuple[str, ...] = ()  # see `measurements.py`
    raised_by: tuple[str, ...] = ()  # the causes at the beginning of the violation
    pending: Violation | None = None  # the violation that waits for `for`
    violation: Violation | None = None  # the latest one that has fired
    queued_ms: int = 0  # by which the record that has `since_ms` may be late
    is_violating: bool = True  # false while an alarm lasts only because of `until`


class NewestTimes(Subject, array_like=True, gc=False):
    """The newest timestamp of each key, healthy ones included."""

    by_key: dict[bytes, int] = {}
    intervals: list[KeyInterval | None] = []  # in the order of `by_key`; empty if no key has one


class Unreported(Subject, array_like=True, gc=False):
    """A violation that the system process has not stored yet."""

    violation: Violation | None = None


class Timers(msgspec.Struct, array_like=True):
    """The state of the whole topic."""

    topic: KeySubject
    now: float = 0.0
    heard_s: float = 0.0  # the time in which records have been arriving
    resumed_s: float = 0.0  # its value at the end of the last outage
    has_matched: bool = False  # whether any record has matched `key`
    keyed_topic: str = ""  # the topic, if the subjects are its keys and the rule has a threshold
    serial: int = 0  # of the newest violation
    judged: str = ""  # the digest of the settings with which the rule has judged the current values
    complete: str = ""  # that of the settings whose fields have all occurred in records
    unused: dict[bytes, list[str]] = {}  # stored entries have this position
    retired: list[bytes] = []  # subjects that count again from their next valid reading
