"""Derives the state of each device of one stage. No other module does, so all views and alerts agree. Pure.

The first of these that applies is the state:

    disconnected   the stage is stopped or frozen, its connection is down, or the device does not respond to polls
    stale          the device is overdue by its interval or by a `silent_for` rule, or its value is unconfirmed or
                   superseded by input that waits to be read
    bad            the latest record, or the current reading of any field, is invalid or uncertain
    good

Times are on the monotonic clock, which stages share with the system process.
"""

from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase
from itertools import islice, takewhile
from math import inf
from operator import attrgetter, itemgetter
from typing import NamedTuple

from msgspec.structs import replace

from headworks.foundation.durations import span
from headworks.foundation.sizes import first_few
from headworks.model.alarms.rules import RuleSpec
from headworks.model.label_selectors import fits_labels
from headworks.model.signals.device_readings import (
    FROZEN_S,
    HEARTBEAT_S,
    STOPPED,
    DeviceUpdate,
    LatestBatch,
    LatestRecord,
    LatestRecords,
    SourceStatus,
    TopicMark,
    newest_records,
)
from headworks.model.signals.devices import DeviceState, Labels
from headworks.model.signals.validity import ON_CHANGE, UNKNOWN, Quality, Timing, worst
from headworks.model.signals.writes import WritableField
from headworks.records.event_order import is_late
from headworks.signals.intervals import (
    SCORE_MAX,
    TRANSIT_S,
    first_estimate_s,
    learning_s,
    overdue_after_s,
    provisional_interval_s,
    usual_interval_s,
    with_earlier_evidence,
    with_proven_interval,
)
from headworks.signals.labels import TopicLabels, field_labels
from headworks.signals.readings import READINGS_MAX, SHAPES_MAX, failed_fields, is_discrete, numeric_fields, quality_of
from headworks.signals.rechecks import Bookmark, Due, LearnedIntervals, PeerIntervals, Rechecks
from headworks.signals.writable_readings import WritableReadings

SILENT_TOGETHER_MIN = 3  # devices whose silence is blamed on a common cause, such as a frozen broker
SILENT_SPREAD = 1.5  # intervals between their last messages, at most
DOUBTFUL_S = 300.0  # the silence after which a device of unknown kind may be dead
RATED_PER_S = 100  # records, so that a busy stage is searched for invalid readings only with each heartbeat
ROUNDING_S = 0.001  # by which a deadline is early, because a sum and a difference of times may round differently
_UNKNOWN = SourceStatus()  # of a stage whose status is not stored


class DeviceHealth(NamedTuple):
    """A state and its cause. `interval_s` is 0 if the device has no known interval."""

    state: DeviceState
    reason: str = ""
    interval_s: float = 0.0


class StageSettings(NamedTuple):
    """The part of the configuration that concerns the devices of a stage."""

    labels: TopicLabels = TopicLabels()
    interval_s: float = 0.0  # see `StageSpec.device_interval_s`
    silence_rules: Sequence[RuleSpec] = ()
    writable: WritableReadings | None = None

    def writable_among(self, key: str, fields: Iterable[str]) -> dict[str, WritableField]:
        """The limits of the writable readings of a device."""
        if self.writable is None:
            return {}
        return {field: limits for field in fields if (limits := self.writable.limits(key, field))}


class _Expiry(NamedTuple):
    tolerated_s: float
    spread_until_s: float  # a later record of any device shows that this one has not failed together with the others


class StageDevices:
    """The latest records of one stage, and its latest report. `header.after` is the highest number received."""

    def __init__(self, header: DeviceUpdate, settings: StageSettings) -> None:
        self.header = replace(header, records=[], restored=[])
        self.settings = settings
        self.latest = LatestRecords()
        self.evicted = 0
        # The stale devices that need an alert, and whether a message would have been read by now.
        self.overdue: dict[str, bool] = {}
        self.silent_together: set[str] = set()  # those of them since whose due time no device has sent anything
        self.invalid: set[str] = set()  # the devices whose `quality` is bad, unless the source reports them itself
        self.numeric: dict[str, frozenset[str]] = {}  # by device: the fields in which it has sent numbers
        self.before_outage: dict[str, list[LatestRecord]] = {}  # by unreachable device, whose later records are empty
        self.lost_s = -inf  # see `SourceStatus.lost_s`, but of any run
        self.missing_since: TopicMark | None = None  # until the stage has restored the records of its earlier runs
        self._earlier_lost_s = -inf  # its value at the start of the current run
        self.has_reported = False  # to this process
        self._rated_number = -1  # of the last record that `_find_invalid` has seen
        self._rating_due_s = -inf
        self._resumed_s = -inf  # the end of such a silence
        self._epoch = object()  # is replaced when records are removed or reordered, other than by eviction
        self._record_count = 0
        self._gained_numeric: list[str] = []  # the devices whose `numeric` has grown during the epoch
        self._learned = LearnedIntervals()
        self._peers: PeerIntervals | None = None  # the cache of `peer_intervals`
        self._overdue_rechecks = Rechecks(follows_rules=False)
        self._expired: dict[str, _Expiry] = {}  # the overdue devices, including those with a fault

    @property
    def status(self) -> SourceStatus:
        return self.header.status or _UNKNOWN

    def apply(self, update: DeviceUpdate, batches: Sequence[LatestBatch] = ()) -> None:
        """Store the next update of a stream, which has either records or batches."""
        after = batches[-1].last_number if batches else update.records[-1].number if update.records else update.after
        previous, key_count, evicted = self.header, len(self.latest.by_key), self.evicted
        self.header = replace(update, after=after, records=[], restored=[], mark=update.mark or previous.mark)
        if update.stream != previous.stream:
            self.missing_since = self.missing_since or previous.mark
            self._earlier_lost_s = self.lost_s
            self._rated_number = -1
        self.has_reported = True
        if self.missing_since is not None and update.restored is not None:
            self._merge_restored(update.restored, self.missing_since)
        if self.status.lost_s:
            self.lost_s = max(self.lost_s, self.status.lost_s)
        if self.silent_together and (update.records or batches):
            self._resumed_s = update.sent_s
        self._keep_records_before_outage()
        self.evicted += self._store(update.records, batches)
        self._note_dropped(previous, has_evicted=self.evicted > evicted)
        self._record_count += len(update.records) + sum(len(batch.keys) for batch in batches)
        self._peers = None
        if len(self.latest.by_key) != key_count or self._rated_number < 0 or update.sent_s >= self._rating_due_s:
            self._find_invalid()
        self.find_overdue()

    def _keep_records_before_outage(self) -> None:
        """A fault is reported no later than the first record without readings."""
        status, kept = self.status, self.before_outage
        unreachable = (key for key, fault in status.faults.items() if fault.is_unreachable)
        self.before_outage = {key: kept[key] if key in kept else self.records(key) for key in unreachable}
        if status.is_starting or status.outage or status.is_stopped:
            self.before_outage |= kept

    def _store(self, records: Sequence[LatestRecord], batches: Sequence[LatestBatch]) -> int:
        """Returns the number of evicted records."""
        ignores_cadences = self.status.is_subscription and not self.settings.interval_s
        if batches:
            if ignores_cadences or all(batch.least_score >= SCORE_MAX for batch in batches):
                return self.latest.update_packed(batches)
            records = newest_records(batches)
        if not ignores_cadences:
            records = [item for item in records if item.cadence.estimates or not self._precedes_earlier_run(item)]
            records = [item if item.cadence.score >= SCORE_MAX else self._with_known_cadence(item) for item in records]
        return self.latest.update(records) if records else 0

    def _precedes_earlier_run(self, record: LatestRecord) -> bool:
        """A restarted stage cannot know that its first record of a device is a delayed one."""
        known = self.latest.get(record.key, record.shape)
        if known is None or known.is_retained or self.status.is_exhaustive:
            return False
        return known.stored_s < self.status.started_s and is_late(record.time_ms, known.time_ms)

    def _note_dropped(self, previous: DeviceUpdate, *, has_evicted: bool) -> None:
        """The table also has the devices of earlier runs, so it may reach a limit that the stage does not."""
        own = {self.latest.evicting_limit: self.header.sent_s} if has_evicted else {}
        if times := [*previous.dropped_s.items(), *own.items()]:
            oldest_first = sorted([*times, *self.header.dropped_s.items()], key=itemgetter(1))
            self.header = replace(self.header, dropped_s=dict(oldest_first))

    def _merge_restored(self, restored: Sequence[LatestRecord], mark: TopicMark) -> None:
        """Insert the records of earlier runs before those of the current one. They keep their learned intervals.

        A device's clock may be slow, but a record that the table lacks was stored after all those that it has.
        """
        self.missing_since = None
        current = list(takewhile(lambda item: item.stored_s >= self.status.started_s, reversed(self.latest)))
        earlier_s = (item.stored_s for item in reversed(self.latest) if item.stored_s < self.status.started_s)
        stored_s = max(next(earlier_s, -inf), self._earlier_lost_s)
        merged, shared = [], dict[frozenset[str], frozenset[str]]()
        for record in restored:
            known = self.latest.get(record.key, record.shape)
            if known is None:
                is_new = mark.producer_id >= 0 or record.key in self.latest.by_key  # or it may be another stage's
            else:
                is_same = (known.time_ms, known.value) == (record.time_ms, record.value)
                is_earlier = known.stored_s < self.status.started_s
                is_new = (not is_same and is_earlier) or (known.is_retained and not record.is_retained)
                if not (is_new or is_same or self.status.is_exhaustive):  # the current run has replaced it
                    self._learn_numeric(record, shared)
            if is_new:
                cadence = (known or record).cadence
                merged.append(replace(record, stored_s=max(record.stored_s, stored_s), cadence=cadence))
        if merged:
            self.evicted += self.latest.update([*merged, *reversed(current)])
            self._begin_epoch()
        self._rated_number = -1

    def _find_invalid(self) -> None:
        """Rate the records that have arrived since the last call, and learn their numeric fields."""
        if self.status.is_exhaustive:
            self.invalid = set()
            return
        started_s = self.status.started_s if self._rated_number >= 0 else -inf  # each run has its own numbers
        newest = reversed(self.latest)
        recent = list(takewhile(lambda item: item.number > self._rated_number and item.stored_s >= started_s, newest))
        invalid, shared = self.invalid & self.latest.by_key.keys(), dict[frozenset[str], frozenset[str]]()
        suspects = dict[str, LatestRecord]()  # only these need a look at their other records
        for record in reversed(recent):
            self._learn_numeric(record, shared)
            if record.is_retained and not self.records(record.key)[-1].is_retained:
                continue
            if record.key in invalid or self._own_quality(record) == "bad":
                invalid.add(record.key)
                suspects[record.key] = record
        invalid -= {key for key, record in suspects.items() if self.quality(record) != "bad"}
        self.invalid = invalid
        if len(self.numeric) > len(self.latest.by_key):
            self.numeric = {key: fields for key, fields in self.numeric.items() if key in self.latest.by_key}
        self._rated_number = self.header.after
        self._rating_due_s = self.header.sent_s + min(HEARTBEAT_S, len(recent) / RATED_PER_S)

    def _learn_numeric(self, record: LatestRecord, shared: dict[frozenset[str], frozenset[str]]) -> None:
        """Devices with the same fields get the same set from `shared`."""
        known, numeric = self.numeric.get(record.key, frozenset()), numeric_fields(record.value)
        if not numeric <= known and len(numeric := numeric | known) <= READINGS_MAX:
            self.numeric[record.key] = shared.setdefault(numeric, numeric)
            self._gained_numeric.append(record.key)
            if len(self._gained_numeric) > 2 * len(self.latest.by_key):
                self._begin_epoch()

    def _begin_epoch(self) -> None:
        self._epoch = object()
        self._gained_numeric = []
        self._peers = None

    def remove(self, key: str) -> None:
        """Forget a device."""
        for record in self.latest.of_key(key):
            self.latest.remove(record)
        self.invalid = self.invalid - {key}
        self.numeric.pop(key, None)
        self.before_outage.pop(key, None)
        self._begin_epoch()
        self.find_overdue()

    def quality(self, record: LatestRecord) -> Quality:
        """The quality of a device as of its newest record. A reading of one field does not repair another."""
        own = self._own_quality(record)
        if own == "bad" or len(self.latest.by_key.get(record.key, ())) < 2:
            return own
        return worst(own, *self._failed(record.key).values())

    def _own_quality(self, record: LatestRecord) -> Quality:
        return quality_of(record.value, self.numeric.get(record.key, ()), self.settings.labels.fields)

    def _failed(self, key: str) -> dict[str, Quality]:
        """The fields whose current reading is bad or uncertain. An exhaustive source reports its own faults."""
        if self.status.is_exhaustive:
            return {}
        records, numeric = [item for item in self.records(key) if not item.is_retained], self.numeric.get(key, ())
        resumed_s = self.status.connected_s if key in self.invalid else -inf  # an outage ends no failure
        failed = dict[str, Quality]()
        for name, (quality, record) in failed_fields(records, numeric, self.settings.labels.fields).items():
            silent_s = records[-1].stored_s - max(record.stored_s, resumed_s)
            if silent_s <= self._failure_s(record, is_numeric=name in numeric):
                failed[name] = quality
        return failed

    def _failure_s(self, record: LatestRecord, *, is_numeric: bool) -> float:
        """How long a failed field counts while its device sends only others.

        A field without numbers may be the status in a last will, which no message replaces, so it must be periodic.
        """
        if self.settings.interval_s < 0:
            return inf if is_numeric else -inf
        if own_s := usual_interval_s(record.cadence):
            return self._tolerated_s(max(own_s, self.settings.interval_s))
        interval_s = self._interval_s(self.records(record.key))
        return max(DOUBTFUL_S, overdue_after_s(interval_s)) if is_numeric else -inf

    def collected_keys(self) -> set[str]:
        """The devices that the source still reads. It excludes those that were removed from its list."""
        if not self.status.is_exhaustive:
            return set(self.latest.by_key)
        started_s = self.status.started_s
        return {record.key for record in self.latest if record.stored_s >= started_s}

    def device_keys(self) -> Collection[str]:
        """Including devices that do not respond, and whose failed polls a query drops."""
        unreachable = (key for key, fault in self.status.faults.items() if fault.is_unreachable)
        return dict.fromkeys((*self.latest.by_key, *unreachable))

    def unreachable_keys(self) -> set[str]:
        """The devices that do not respond."""
        return {key for key, fault in self.status.faults.items() if fault.is_unreachable}

    def keys_version(self) -> object:
        """Changes whenever `device_keys` does."""
        return self._epoch, self.evicted, len(self.latest.by_key), self.unreachable_keys()

    def bookmark(self) -> Bookmark:
        """The current position, for `changed_since`. Its basis has everything that applies to all devices."""
        status = self.status
        run = self.header.stream, status.started_s, self.lost_s, self.missing_since
        source = status.is_exhaustive, status.reports_changes, status.may_drop_records, status.every_s, status.delay_s
        basis = self._epoch, self.evicted, self.settings, run, source, status.is_delayed, status.delayed
        return Bookmark(basis, self.header.after, self._record_count, len(self._gained_numeric))

    def changed_since(self, bookmark: Bookmark) -> list[LatestRecord] | None:
        """At least the records that are newer than a bookmark, newest first. None if any device may have changed."""
        if bookmark.basis != self.bookmark().basis:
            return None
        newest, number = islice(reversed(self.latest), self._record_count - bookmark.record_count), bookmark.number
        return list(takewhile(lambda record: record.number > number, newest))

    def gained_numeric_since(self, bookmark: Bookmark) -> set[str]:
        """The devices with a further numeric field, which may change the quality of a record that has not changed."""
        return set(self._gained_numeric[bookmark.numeric_count :])

    def due(self, rechecks: Rechecks, now_s: float) -> Due:
        """The devices that a reader must evaluate again, apart from those with another fault or numeric field."""
        changed = self.changed_since(rechecks.bookmark) if now_s >= rechecks.checked_s else None
        if changed is None:
            rechecks.clear()
        rechecks.bookmark = self.bookmark()
        shapes, rule_limit_s = self.latest.by_key, self._shortest_rule_limit_s(rechecks)
        timely, keys, deadlines_s = list[LatestRecord](), set[str](), dict[str, float]()
        records = list(self.latest) if changed is None else changed
        for record, tolerated_s in zip(records, self._least_tolerated_s(records), strict=True):
            deadline_s = record.stored_s - ROUNDING_S + (tolerated_s if tolerated_s < rule_limit_s else rule_limit_s)
            if now_s < deadline_s and len(shapes[record.key]) == 1:  # a shortcut for `_rescheduled`
                timely.append(record)
                deadlines_s[record.key] = deadline_s
            else:
                keys.add(record.key)
        rechecks.schedule(deadlines_s)
        due = self._rescheduled(rechecks, keys | rechecks.take_expired(now_s), now_s)
        return Due([*timely, *due.timely], due.others, is_all=changed is None)

    def _rescheduled(self, rechecks: Rechecks, keys: set[str], now_s: float) -> Due:
        """Give these devices new deadlines, and also those whose peers have changed."""
        if rechecks.peer_dependent and rechecks.peers != self.peer_intervals():
            keys |= rechecks.peer_dependent
        rule_limit_s = self._shortest_rule_limit_s(rechecks)
        timely, others, deadlines_s = list[LatestRecord](), set[str](), dict[str, float]()
        for key in keys:
            records = self.records(key)
            stored_s = records[-1].stored_s
            deadlines_s[key] = stored_s - ROUNDING_S + min(rule_limit_s, *self._least_tolerated_s(records))
            if now_s < deadlines_s[key]:
                timely.append(records[-1])
                continue
            others.add(key)
            limits_s = [self._tolerated_s(self._interval_s(records))]
            if rule_limit_s < inf:
                limits_s.append(self._rule_limit_s(key) + TRANSIT_S)
            pending_s = [limit_s for limit_s in limits_s if now_s - stored_s <= limit_s]
            deadlines_s[key] = stored_s - ROUNDING_S + min(pending_s, default=inf)
        rechecks.schedule(deadlines_s)
        if self.learns_intervals:
            rechecks.peer_dependent.update(key for key in others if _may_be_provisional(self.records(key)))
        if rechecks.peer_dependent:
            rechecks.peers = self.peer_intervals()
        rechecks.checked_s = now_s
        return Due(timely, others)

    def records(self, key: str) -> list[LatestRecord]:
        """A device's latest record of each shape, oldest first."""
        return self.latest.of_key(key)[-SHAPES_MAX:]

    def labels(self, key: str, origins: TopicLabels | None = None) -> Labels:
        """A device's labels in the stage's topic, or in a derived one."""
        origins = origins or self.settings.labels
        labels = Labels()
        for record in self.records(key) if origins.fields else ():
            labels |= field_labels(record.value, origins.fields)
        return labels | origins.listed.get(key, {})

    def outage(self, problem: str | None, now_s: float) -> str:
        """Why all devices are disconnected, if they are. `problem` is the stage's, or None if it does not run."""
        if problem is None:
            return STOPPED
        if self.header.status is not None and now_s - self.header.sent_s > FROZEN_S:
            return "the stage is not responding"
        return problem or self.status.outage

    def health(self, key: str, outage: str, now_s: float) -> DeviceHealth:
        """The state of a device, given the result of `outage`."""
        records = self.records(key)
        fault = self.status.faults.get(key)
        interval_s = self._interval_s(records)
        if outage:
            return DeviceHealth("disconnected", outage, interval_s)
        if fault is not None and fault.is_unreachable:
            return DeviceHealth("disconnected", fault.reason, interval_s)
        if reason := self._staleness(records[-1], interval_s, now_s):
            return DeviceHealth("stale", reason, interval_s)
        if fault is not None:
            return DeviceHealth("bad", fault.reason, interval_s)
        if (quality := self.quality(records[-1])) != "good":
            fields = f" of {first_few(list(failed))}" if (failed := self._failed(key)) else ""
            return DeviceHealth("bad", f"the latest reading{fields} has {quality} quality", interval_s)
        return DeviceHealth("good", "", interval_s)

    def timely_state(self, newest: LatestRecord, now_s: float) -> DeviceState:
        """A faster `health` without an outage, for a device in `Due.timely`."""
        status = self.status
        may_be_unconfirmed = newest.is_retained or newest.stored_s < status.started_s or newest.stored_s < self.lost_s
        if may_be_unconfirmed or newest.key in status.faults or self._is_delayed(newest.key):
            return self.health(newest.key, "", now_s).state
        return "good" if self.quality(newest) == "good" else "bad"

    def timing(self, key: str) -> Timing:
        """The kind of a device's signals."""
        records = self.records(key)
        if interval_s := self._interval_s(records):
            return Timing("sampled", interval_s, self._tolerated_s(interval_s))
        if self.settings.interval_s < 0 or (self.status.reports_changes and not self.status.may_drop_records):
            return ON_CHANGE
        return ON_CHANGE if records and all(map(_is_switch, records)) else UNKNOWN

    @property
    def has_uniform_timing(self) -> bool:
        """Whether `timing` does not depend on a device's records."""
        return bool(self.settings.interval_s) or (self.status.reports_changes and not self.status.may_drop_records)

    def doubt(self, key: str, now_s: float) -> str:
        """Why a device that counts as good may have failed unnoticed."""
        if self.status.is_exhaustive or not (records := self.records(key)):
            return ""
        if now_s - records[-1].stored_s < DOUBTFUL_S or self.timing(key) != UNKNOWN or self.silence_rules(key):
            return ""
        return "it is unknown whether this device reports only changes or has failed; set `device_interval`"

    def is_outdated(self, record: LatestRecord, timing: Timing, now_s: float) -> bool:
        """Whether a device has stopped sending one kind of message, although it may still send others."""
        interval_s = self._interval_s([record]) if usual_interval_s(record.cadence) else 0.0
        if self._predates_run(record) or self._lacks_confirmation(record, timing.interval_s):
            return True
        return now_s - record.stored_s > self._tolerated_s(interval_s)

    def is_overdue(self, key: str, now_s: float) -> bool:
        """Whether the latest record of a sampled device has expired."""
        records = self.records(key)
        return bool(records) and now_s - records[-1].stored_s > self._tolerated_s(self._interval_s(records))

    def is_stale(self, key: str, now_s: float) -> bool:
        """Whether a device's latest record is overdue or unconfirmed."""
        records = self.records(key)
        return bool(self._staleness(records[-1], self._interval_s(records), now_s))

    def find_overdue(self) -> None:
        """Update `overdue` as of the last report, so that a frozen stage is not blamed on its devices."""
        self.overdue = {}
        self.silent_together = set()
        now_s, declared_s = self.header.sent_s, self.settings.interval_s
        trusts_learning = not (declared_s or self.status.is_exhaustive)
        if self.header.status is None or not (declared_s > 0 or trusts_learning):
            return
        self._find_expired(now_s)
        connected_s = max(self.status.connected_s, self._resumed_s)
        heard_s = next((record.stored_s for record in reversed(self.latest)), -inf)
        faults = self.status.faults
        for key, (tolerated_s, spread_until_s) in self._expired.items():
            if key not in faults:
                self.overdue[key] = now_s - connected_s > tolerated_s and not self._is_delayed(key)
                if heard_s < spread_until_s:
                    self.silent_together.add(key)
        if len(self.silent_together) < SILENT_TOGETHER_MIN:
            self.silent_together.clear()

    def _find_expired(self, now_s: float) -> None:
        """No record expires within `TRANSIT_S`, so the devices that always send sooner never need a deadline."""
        rechecks = self._overdue_rechecks
        changed = self.changed_since(rechecks.bookmark) if now_s >= rechecks.checked_s else None
        if changed is None or any(now_s - item.stored_s > TRANSIT_S or item.is_retained for item in changed):
            due = self.due(rechecks, now_s)
        else:
            expired = rechecks.take_expired(now_s).difference(map(attrgetter("key"), changed))
            due = self._rescheduled(rechecks, expired, now_s)
            due = due._replace(timely=[*due.timely, *changed])
        if due.is_all:
            self._expired = {}
        for record in due.timely if self._expired else ():
            self._expired.pop(record.key, None)
        for key in due.others:
            self._expired.pop(key, None)
            records = self.records(key)
            interval_s = self._interval_s(records)
            tolerated_s = self._tolerated_s(interval_s)
            if self._predates_run(records[-1]) or self._rule_limit_s(key) < inf:
                continue  # it was removed from its list, or the rule reports it
            if now_s - records[-1].stored_s > tolerated_s:
                self._expired[key] = _Expiry(tolerated_s, records[-1].stored_s + SILENT_SPREAD * interval_s)

    def _staleness(self, newest: LatestRecord, interval_s: float, now_s: float) -> str:
        if self._predates_run(newest):
            return "no reading since the stage was started"
        if self._is_delayed(newest.key):
            return "delayed, because newer input is waiting to be read"
        age_s = now_s - newest.stored_s
        if age_s > self._tolerated_s(interval_s):
            return f"overdue, expected every {span(max(1, round(interval_s)))}"
        if self.settings.silence_rules and age_s > (limit_s := self._rule_limit_s(newest.key)) + TRANSIT_S:
            return f"silent for more than {span(limit_s)}"
        return self._lacks_confirmation(newest, interval_s)

    def _lacks_confirmation(self, record: LatestRecord, interval_s: float) -> str:
        """A sampled value expires by itself, whereas a missed change would go unnoticed for ever."""
        if record.is_retained:
            return "unconfirmed, because the broker has retained the message for an unknown time"
        if self.missing_since is not None and record.stored_s < self.status.started_s:
            return "unconfirmed until the stage has read the end of its topic"
        if record.stored_s < self.lost_s and not (interval_s or self.status.is_exhaustive):
            return "unconfirmed, because a change may have been missed during an outage"
        return ""

    def _is_delayed(self, key: str) -> bool:
        status = self.status
        return status.is_delayed or key in status.delayed

    def _predates_run(self, record: LatestRecord) -> bool:
        return self.status.is_exhaustive and record.stored_s < self.status.started_s

    def _tolerated_s(self, interval_s: float) -> float:
        if not interval_s:
            return inf
        return max(overdue_after_s(interval_s), interval_s + self.status.delay_s + TRANSIT_S)

    def _interval_s(self, records: Sequence[LatestRecord]) -> float:
        if declared_s := self.settings.interval_s:
            return max(0.0, declared_s)
        status = self.status
        if status.reports_changes:
            return 0.0
        for record in reversed(records):
            if (learned_s := usual_interval_s(record.cadence)) and (status.every_s or not _is_switch(record)):
                return max(learned_s, status.every_s)
        return status.every_s or self._provisional_s(records)

    def _least_tolerated_s(self, records: Sequence[LatestRecord]) -> list[float]:
        """For each record, a lower bound of the tolerated silence if `_interval_s` follows it. It decodes nothing."""
        if not self.learns_intervals:
            return [self._tolerated_s(self._interval_s([]))] * len(records)
        intervals_s = [usual_interval_s(record.cadence) or first_estimate_s(record.cadence) for record in records]
        return [overdue_after_s(interval_s) if interval_s else inf for interval_s in intervals_s]

    @property
    def learns_intervals(self) -> bool:
        """Whether nothing but its records gives a device an interval."""
        return not (self.settings.interval_s or self.status.reports_changes or self.status.every_s)

    def _provisional_s(self, records: Sequence[LatestRecord]) -> float:
        """The peers of a device are those that send the same fields."""
        for record in reversed(records):
            if not first_estimate_s(record.cadence):
                continue
            if self._follows_polls(record):
                return record.cadence.interval_s
            interval_s = provisional_interval_s(record.cadence, self.peer_intervals().get(record.shape, ()))
            if interval_s and not _is_switch(record):
                return interval_s
        return 0.0

    def _follows_polls(self, record: LatestRecord) -> bool:
        """A URL may list events, whose keys never recur. So a device must have been in two successive polls."""
        poll_s = self.status.poll_s
        return abs(record.cadence.interval_s - poll_s) < poll_s / 2

    def peer_intervals(self) -> PeerIntervals:
        """The intervals that the devices have learned."""
        if self._peers is None:
            if (changed := self.changed_since(self._learned.bookmark)) is None:
                self._learned = LearnedIntervals()
            self._learned.update(list(self.latest) if changed is None else changed)
            self._learned.bookmark = self.bookmark()
            self._peers = self._learned.by_shape
        return self._peers

    def _rule_limit_s(self, key: str) -> float:
        """The silence after which a rule raises an alarm for the device."""
        return min((rule.silent_s for rule in self.silence_rules(key)), default=inf)

    def _shortest_rule_limit_s(self, rechecks: Rechecks) -> float:
        """No rule that concerns this reader makes a younger record stale."""
        rules = self.settings.silence_rules if rechecks.follows_rules else ()
        return min((rule.silent_s for rule in rules), default=inf) + TRANSIT_S

    def silence_rules(self, key: str) -> list[RuleSpec]:
        """The rules that report the silence of a device."""
        rules = (rule for rule in self.settings.silence_rules if not rule.key or fnmatchcase(key, rule.key))
        return [rule for rule in rules if not rule.labels or fits_labels(rule.labels, self.labels(key))]

    def _with_known_cadence(self, record: LatestRecord) -> LatestRecord:
        """A restarted stage learns each interval again. Until then, the previous one applies."""
        if (previous := self.latest.get(record.key, record.shape)) is None:
            return record
        cadence = with_proven_interval(record.cadence, previous.cadence, record.stored_s - previous.stored_s)
        if not usual_interval_s(cadence) and (known_s := usual_interval_s(previous.cadence)):
            is_learning = record.stored_s - self.status.started_s < learning_s(known_s)
            cadence = previous.cadence if is_learning else cadence
        if not usual_interval_s(cadence):
            cadence = with_earlier_evidence(cadence, previous.cadence)
        return record if cadence is record.cadence else replace(record, cadence=cadence)


def _may_be_provisional(records: Sequence[LatestRecord]) -> bool:
    return any(first_estimate_s(record.cadence) and not usual_interval_s(record.cadence) for record in records)


def _is_switch(record: LatestRecord) -> bool:
    """A switch reports only changes, even if it has toggled at a steady pace."""
    return not record.cadence.repeats and is_discrete(record)


def reading_state(device: DeviceState, quality: str, *, is_outdated: bool = False) -> DeviceState:
    """The state of one reading. A bad device may have good readings."""
    if device in ("disconnected", "stale"):
        return device
    if is_outdated:
        return "stale"
    return "good" if quality == "good" else "bad"
