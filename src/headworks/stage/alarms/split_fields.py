"""Warns of keys that send in separate records the fields that a rule needs together.

`door = 'open' and celsius > 8` is never true for `{"door": "open"}` or `{"celsius": 9}`. A *run* is a key's records
since the last one that had all such fields. Only fields that the key has sent count, so a device of another kind has
no run. Times are on the rule's clock. Read next: `held_fields.py`.
"""

from collections.abc import Callable
from dataclasses import dataclass

from headworks.foundation.sizes import first_few
from headworks.model.alarms.rules import RuleSpec
from headworks.model.signals.validity import QUALITY
from headworks.records.doubtful_readings import PARTIAL, has_doubt, inherited_quality, without_missing
from headworks.records.frames import Frame
from headworks.records.sql.predicates import Predicate
from headworks.records.typed_records import decode_fields
from headworks.stage.alarms.alarm_text import key_text
from headworks.stage.alarms.key_intervals import KeyInterval
from headworks.stage.alarms.subjects import TIMED_KEYS_MAX, Timers
from headworks.stage.alarms.verdicts import UNDECIDED, VERDICTS, BatchVerdicts
from headworks.streams.log.record_batch import Record

RUN_RECORDS_MIN = 3  # fewer may be chance omissions
RUN_S_MIN = 10.0
QUIET_S_MIN = 60.0  # after a single omission
STORED_MAX = 10  # keys whose warning survives a restart
_Fields = frozenset[str]  # case-folded


@dataclass
class _Run:
    since_at: float
    first: _Fields  # the fields of its first record
    omissions: int = 0  # the records that lack a field, as opposed to having a null
    is_certain: bool = False

    def is_split(self, now: float, interval: KeyInterval) -> bool:
        """One omission is enough if the key's next record is overdue, since it may report only changes."""
        if self.is_certain:
            return now - self.since_at >= RUN_S_MIN
        due_at = interval.due_after(self.since_at) + (self.omissions - 1) * interval.gap_s
        return self.omissions > 0 and now > max(self.since_at + QUIET_S_MIN, due_at)


class SplitFields:
    """One thread observes, and any may read `warning`. A key that sends all fields costs one lookup in a set."""

    def __init__(self, spec: RuleSpec, timers: Timers) -> None:
        self._timers, self._holds = timers, spec.hold_fields
        terms = (term - {QUALITY} for term in Predicate(spec.when or "null").required_fields())
        self._terms = {term for term in terms if len(term) > 1}
        self._names = frozenset[str]().union(*self._terms)
        self._known = dict[bytes, _Fields]()  # the fields that each key has sent
        self._settled = set[bytes]()  # the keys that have sent all fields, and have no run
        self._runs = dict[bytes, dict[_Fields, _Run]]()  # by key and term
        self.warning = ""
        for key, names in {} if self._holds else timers.split.items():
            for term in self._terms:
                if len(needed := term.intersection(names)) > 1:
                    self._known[key] = frozenset(names)
                    self._runs.setdefault(key, {})[term] = _Run(timers.now - RUN_S_MIN, needed, is_certain=True)

    def observe_batch(self, verdicts: BatchVerdicts, batch: Frame) -> None:
        """`observe` for the records that can matter."""
        if not self._terms:
            return
        subjects = verdicts.subjects
        keys = subjects.distinct - self._settled
        keys.update(map(subjects.keys.__getitem__, verdicts.indexes(*UNDECIDED)))
        if not keys:
            return
        groups = (group for group in batch.groups if not self._names.isdisjoint(map(str.casefold, group.fields or ())))
        related = {number for group in groups for number in group.indexes}
        for number in subjects.indexes_of(keys):
            if number in related and (verdict := VERDICTS.get(verdicts.codes[number])):
                self.observe(subjects.keys[number], batch[number], verdict.violates)

    def observe(self, key: bytes, record: Record, violates: int | None = None) -> None:
        """Note a record and the result of `when`."""
        if not self._terms or (violates is not None and key in self._settled):
            return
        if key not in self._known and len(self._known) >= TIMED_KEYS_MAX:
            return
        if has_doubt([record.value]) or inherited_quality(record.headers):
            return
        fields = decode_fields(without_missing(record).value) or {}
        sent = self._names.intersection(map(str.casefold, fields))
        # Without the header, a null may be an invalid reading, or stand for a field that was not sent.
        is_marked = PARTIAL in record.headers
        present = sent if is_marked else sent & {name.casefold() for name in fields if fields[name] is not None}
        known = self._known[key] = self._known.get(key, frozenset()) | present
        runs = self._runs.pop(key, {})
        for term in self._terms:
            if not (own := term & present) or (self._holds and len(term & known) < 2):
                continue
            if len(own) > 1 and own == term & known:
                runs.pop(term, None)
                continue
            run = runs.setdefault(term, _Run(self._timers.now, own))
            run.omissions += not (self._holds or term & known <= sent)
            run.is_certain |= run.omissions >= RUN_RECORDS_MIN or not (own <= run.first or run.first <= own)
        if runs:
            self._runs[key] = runs
            self._settled.discard(key)
        elif known == self._names:
            self._settled.add(key)

    def forget(self, key: bytes) -> None:
        """The key was retired."""
        self._known.pop(key, None)
        self._runs.pop(key, None)
        self._settled.discard(key)

    def update_warning(self, interval_of: Callable[[bytes], KeyInterval]) -> bool:
        """Returns whether `timers` has changed."""
        now, split = self._timers.now, dict[bytes, _Fields]()
        for key, runs in self._runs.items():
            for term, run in runs.items():
                if run.is_split(now, interval_of(key)):
                    split[key] = split.get(key, frozenset()) | (term & self._known[key])
        self.warning = self._describe(split) if split else ""
        stored = {key: sorted(split[key]) for key in sorted(split)[:STORED_MAX]}
        has_changed, self._timers.split = stored != self._timers.split, stored
        return has_changed

    def _describe(self, split: dict[bytes, _Fields]) -> str:
        keys = first_few([key_text(key[1:]) or "a sender without a key" for key in sorted(split)])
        fields = " and ".join(f"`{name}`" for name in sorted(frozenset[str]().union(*split.values())))
        advice = "set `hold_fields: true` in the rule"
        if self._holds:
            advice = "a null ends a held value, so omit the fields that were not measured"
        return f"the rule can miss alarms of {keys}, because {fields} arrive in separate records; {advice}"
