"""The delivery of an alert rule. It runs the rule's clock, and fires its timers once the rule has caught up.

In a tick, the rule skips the frames that change no stored state, without a turn. The position after such records,
skipped or not, is deferred for a few seconds. After a kill the rule reads them again, and again they change nothing.

Read next: `alert_rule.py`, `shared_reports.py`, `stage/tick/`.
"""

import dataclasses
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import cast

from msgspec.structs import replace

from headworks.errors import Conflict, Error, Refused
from headworks.model.alarms.rules import Alarms, RuleProgress
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.stage.alarms.alarm_reports import AlarmReports
from headworks.stage.alarms.alert_rule import BATCH_RECORDS_MIN, AlertRule
from headworks.stage.alarms.current_values import HISTORY_S, CurrentValues, TopicTail, current_values, fetch_rule_start
from headworks.stage.alarms.device_history import DeviceHistory
from headworks.stage.alarms.key_patterns import KeyPatterns, patterns_of
from headworks.stage.alarms.rule_source import RuleSource
from headworks.stage.alarms.shared_reports import shared_reports
from headworks.stage.alarms.shared_start import SharedStart
from headworks.stage.delivery import READ_S
from headworks.stage.interface import Batch, Ends
from headworks.stage.kafka.topics import OffsetPositions
from headworks.stage.route import Route
from headworks.stage.signals.device_time import arrival_ms_of
from headworks.stage.source_spans import fetch_sources
from headworks.stage.tick.reader import NEAR_OFFSETS_MAX
from headworks.stage.tick.slots import next_slot
from headworks.stage.transforms.state_store import Checkpoint
from headworks.stage.transforms.stateful import StatefulDelivery
from headworks.stage.transforms.transform import Result
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.client.offset_ranges import fetch_retained
from headworks.streams.log.record_batch import Record
from headworks.unit.calls import variable

SLOW_OFFSETS_MAX = 1000  # of each partition, which are searched for the recent records of slow clocks
CHECK_S = 1.0
CALM_CHECK_S = 5.0  # of a rule without `for`, while its alarms do not change
EVIDENCE_STEP_S = 5.0  # between the signs of life of a rule without timers, each with a check of its topic
IDLE_CHECK_INTERVALS = 10  # of the shared reports between its checks, which store the timestamps of its keys
TIME_FRACTION = 0.05  # a rule with many keys is checked less often
STEP_S_MAX = 5.0  # a longer step was a pause of the process, and probably of the senders too


def offsets_of_arrival(client: KafkaClient, topic: str, since_ms: int) -> dict[TopicPartition, int]:
    """The first record of each partition that has arrived since a time, even if its timestamp is older."""
    offsets = dict(offsets_at(client, topic, since_ms, None))
    for partition, start in client.offsets(list(offsets), START).items():
        at = max(start, offsets[partition] - SLOW_OFFSETS_MAX)
        while at < offsets[partition] and (batches := fetch_retained(client, {partition: at})):
            records = (record for batch in batches for record in batch.records)
            recent = (record.offset for record in records if (arrival_ms_of(record) or 0) >= since_ms)
            offsets[partition] = min(offsets[partition], next(recent, offsets[partition]))
            at = batches[-1].following
    return offsets


class RuleDelivery(StatefulDelivery):
    """Writes the transitions of a rule to its topic."""

    shares_reports = True

    def __init__(self, name: str, ends: Ends, rule: AlertRule, route: Route) -> None:
        self._topic_source = cast(RuleSource, ends.source)
        super().__init__(name, ends._replace(may_idle=False), rule, route=route, store=rule.store)
        self._rule, self._ticked_at = rule, 0.0
        self._check_at = self._idle_check_at = 0.0
        self._calm_until = 0.0  # which postpones `_check_at`
        self._awaited: tuple[dict[int, int], float, float] | None = None  # the end offsets and clocks of one moment
        self._reports = AlarmReports(rule)
        self._alarms: Alarms | None = None
        self._has_read_backlog = False
        self._has_caught_up: bool | None = None  # at the check of this step, if it has one
        self._token = variable("HEADWORKS_TOKEN")
        self._deferred = dict[int, Position]()
        self._deferred_counts = RecordCounts()
        self._commit_at = inf  # of the deferred positions
        self._current: CurrentValues | None = None  # until the rule has caught up with them
        self._start: SharedStart | None = None  # while the rule is starting
        self._patterns = KeyPatterns()
        self._key_pattern = route.spec.rule.key if route.spec.rule else ""
        self._by = route.spec.rule.by if route.spec.rule else ""

    @property
    def alarms(self) -> Alarms | None:
        """`undecided` must be as recent as `warning`, or the next report would repeat the warning's alert."""
        return self._alarms and replace(self._alarms, undecided=self._rule.undecided)

    @property
    def announces_news(self) -> bool:
        return self.is_idle or bool(self._calm_until)

    def _end_calm(self) -> None:
        if self._calm_until:
            self._calm_until = 0.0
            self.on_active()

    def _finish(self, *, is_open: bool) -> None:
        if self._deferred:
            with suppress(Error):
                self._commit([], {})
        super()._finish(is_open=is_open)

    def _close(self, *, will_retry: bool = False) -> None:
        shared_reports.forget(self._token)
        self._end_calm()
        self._take_deferred()
        self._release_current()
        super()._close(will_retry=will_retry)

    def _resume(self, known: Mapping[int, Position]) -> None:
        super()._resume(known or self._skip_history())
        self._rule.restore()
        self._rule.held.history = DeviceHistory(fetch_sources, self._recall)
        self._patterns = patterns_of(self._topic_source.topic_id)
        self._release_current()
        if self._rule.is_starting:
            self._start = self._new_start()
        with suppress(Error, OSError):  # a rule must work without the system process
            start = self._start.before_backlog() if self._start else fetch_rule_start(with_devices=False)
            self._rule.begin_backlog(start)
        self._ticked_at, self._awaited = time.monotonic(), None

    def _reset_state(self, checkpoint: Checkpoint) -> None:
        if not checkpoint.kind.startswith("rule "):  # of an ordinary stage that had this name
            self._store.clear()
        self._rule.reset(is_rewound=checkpoint.kind in self._store.valid_kinds or self._check_rewound(checkpoint))

    def _skip_history(self) -> Mapping[int, Position]:
        """A new rule begins slightly in the past, so that it misses no record that arrives while it starts."""
        positions, client = self._source.resume({}), self._topic_target.client
        recent = offsets_of_arrival(client, self._source.name, int((time.time() - HISTORY_S) * 1000))
        if (self._source.name, 0) not in client.committed(self._route.source_group):  # else an operator has chosen
            positions = {n: at._replace(offset=recent[self._source.name, n]) for n, at in positions.items()}
        self._target.write([], positions)
        return positions

    # --- waiting

    def _can_skip(self) -> bool:
        """Several partitions must be merged first, and a responder needs frequent steps."""
        return self._rule.can_skip and self._is_resumed and len(self._positions) == 1 and self._responder is None

    def _can_idle(self) -> bool:
        """Whether the rule has no timers to check, and nothing to commit or report."""
        if not self._can_skip() or self.progress.problem or self.progress.waiting.records:
            return False
        is_reported = self._alarms is not None and self._alarms.is_idle and self._reports.is_settled
        return is_reported and not (self._store.has_changes or self._rule.has_subjects())

    def _plan_wait(self) -> float:
        self.is_idle = self._can_idle()
        now = time.monotonic()
        self._plan_due(now)
        wait_s = max(0.0, self.due_at - now)
        return wait_s if self._topic_source.is_interruptible and self._responder is None else min(wait_s, READ_S)

    @property
    def _next_check_at(self) -> float:
        return self._idle_check_at if self.is_idle else max(self._check_at, self._calm_until)

    def _plan_due(self, now: float) -> None:
        report_at = next_slot(now, shared_reports.interval_s if shared_reports.has_news else EVIDENCE_STEP_S)
        self.due_at = min(self._next_check_at, self._commit_at, report_at)
        self._busy_since = max(now, self.due_at)

    def _read_source(self, wait_s: float) -> list[Batch]:
        try:
            return super()._read_source(wait_s)
        finally:
            self._advance_clock()  # or the wait would count towards the `for` of a violation that ends it

    # --- turns in a tick

    def _is_useful_in_tick(self) -> bool:
        return self.can_share_commit or self._can_skip()

    def _next_turn_at(self) -> float:
        self._plan_wait()
        return self.due_at

    def needs_turn(self) -> bool:
        """Skip what can be skipped. A rule without timers needs no turn for its signs of life either."""
        while self.has_input:
            if not self._skip_frame():
                return True
        if (now := time.monotonic()) < self.due_at:
            return False
        if not self.is_idle or now >= min(self._idle_check_at, self._commit_at) or self._has_topic_changed():
            return True
        self._advance_clock()
        shared_reports.send_due()
        self._plan_due(now)
        return False

    def _has_topic_changed(self) -> bool:
        topic_id, source = self._topic_source.topic_id, self._topic_source
        if has_changed := source.open() != list(self._positions) or source.topic_id != topic_id:
            self._measured_at = 0.0
        return has_changed

    def _skip_frame(self) -> bool:
        """Pass the next frame if it changes no stored state."""
        assert self.reader is not None
        if not self._can_skip():
            return False
        ((partition, position),) = self._positions.items()
        if not (batches := self.reader.peek({partition: position.offset})):
            return not self.has_input
        frame = batches[0].records
        if (frame and frame.offsets[0] < position.offset) or (counts := self._skip(frame)) is None:
            return False
        self._positions = {partition: Position(batches[0].following, position.note)}
        self._defer(self._positions)
        self._count(counts)
        self.reader.peek({partition: batches[0].following})
        return True

    def _skip(self, frame: Frame) -> RecordCounts | None:
        if frame.has_redriven or (decoded := self._converted(frame)) is None:
            return None
        return self._rule.skip(decoded, self._patterns)

    # --- evaluating

    def _converted(self, frame: Frame) -> Frame | None:
        """Only the first rule looks up the topic's schema."""
        decoder = self._decoder
        decode = decoder and frame.once("decoder", lambda: decoder.for_batch(self._source.name, frame))
        return frame.converted(decode) if decode else frame

    def _deliver_all(self, batches: Sequence[Batch]) -> None:
        narrowed = list(map(self._narrowed, batches))
        super()._deliver_all(narrowed)
        if omitted := sum(
            len(whole.records) - len(part.records) for whole, part in zip(batches, narrowed, strict=True)
        ):
            self._count(RecordCounts(received=omitted, filtered=omitted))

    def _narrowed(self, batch: Batch) -> Batch:
        """Omit most of the records that do not match `key`, in one pass for all rules."""
        frame, pattern = batch.records, self._key_pattern
        if not (pattern and isinstance(frame, Frame) and self._can_skip()):
            return batch
        if frame.has_markers or self._converted(frame) is not frame:
            return batch
        part = self._patterns.narrowed(frame, pattern)
        return batch._replace(records=part, positions=OffsetPositions(part, batch.following.note))

    def _transformed(self, batch: Batch) -> Result:
        if len(batch.records) >= BATCH_RECORDS_MIN and (decoded := self._converted(self._shared_frame(batch.records))):
            return self._apply_transform(batch.partition, decoded)
        return super()._transformed(batch)

    def _shared_frame(self, records: Sequence[Record]) -> Frame:
        """The same object for all rules that have cut the same part from the fetched frames, as a merge does."""
        if isinstance(records, Frame):
            return records
        frame = self._topic_source.once((id(records[0]), len(records)), lambda: Frame(records))
        return frame if frame == records else Frame(records)

    # --- committing

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        has_effects = bool(records or self._store.has_changes or self._dead_lettered)
        if has_effects:
            self._end_calm()
        if has_effects or self.progress.problem or self._responder is not None or not self._is_resumed:
            self._commit(records, positions)
        else:
            self._defer(positions)

    def _defer(self, positions: Mapping[int, Position]) -> None:
        """The records count as written, so that they are no backlog."""
        if not self._deferred:
            self._commit_at = next_slot(time.monotonic(), shared_reports.interval_s)
            self.due_at = min(self.due_at, self._commit_at)
        self._deferred |= positions
        self._topic_target.written.update(positions)

    def _take_deferred(self) -> tuple[dict[int, Position], RecordCounts]:
        deferred = self._deferred, self._deferred_counts
        self._deferred, self._deferred_counts = {}, RecordCounts()
        self._commit_at = inf
        return deferred

    def _commit(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        """The transaction includes the deferred positions, since the checkpoint has them."""
        deferred, counts = self._take_deferred()
        try:
            super()._write_output(records, {**deferred, **positions})
        except Refused as error:  # not the fault of an input record
            raise Conflict(error.message, hint=error.hint) from error
        self._count(counts)

    def _count(self, counts: RecordCounts) -> None:
        if self._deferred:
            self._deferred_counts += counts
        else:
            super()._count(counts)

    def _add_counts(self, counts: RecordCounts) -> None:
        """The shared report has them, so the stage's own need not wake."""
        self.counts += counts
        self.progress = dataclasses.replace(self.progress, delivered=self.counts.received - self.counts.dead)
        shared_reports.note(RuleProgress(self._token, self.evaluated_s, self.counts))

    # --- timers

    def _advance_clock(self) -> float:
        """Returns the monotonic time. A rule that has slept has no timers, which a pause of the process would fire."""
        now = time.monotonic()
        step_s = now - self._ticked_at
        self._rule.timers.now += step_s if self.is_idle else min(step_s, STEP_S_MAX)
        self._ticked_at = self.evaluated_s = now
        shared_reports.note(RuleProgress(self._token, now, self.counts))
        return now

    def _write_due(self) -> None:
        super()._write_due()
        self._has_caught_up = None
        if (now := self._advance_clock()) >= self._next_check_at:
            self._check_timers()
        if now >= self._commit_at:
            self._commit([], {})

    def _conclude(self, batches: Sequence[Batch]) -> None:
        if self._has_caught_up:  # until then, older records may bring a retired key back
            self._has_read_backlog = True
            self._rule.end_backlog()
            self._reports.confirm_retired()
        if self._has_caught_up is not None:
            self._publish_alarms()
            self._end_calm()  # a check may have changed the alarms or the warnings
            self._calm_until = next_slot(self._ticked_at, CALM_CHECK_S) if self._is_calm() else 0.0
        shared_reports.send_due()
        super()._conclude(batches)

    def _is_calm(self) -> bool:
        """Whether the next checks would only renew the reports, and remove brief alarms from the list."""
        spec, rule = self._route.spec.rule, self._rule
        if spec is None or spec.for_s or spec.forget_s or not (spec.when and self._has_caught_up and self._can_skip()):
            return False
        return not (rule.is_starting or rule.unreported or self._reports.is_retiring)

    def _check_timers(self) -> None:
        timers, now = self._rule.timers, self._ticked_at
        if self._awaited is None:
            if self._rule.is_starting and self._current is None:
                self._current = self._fetch_current()
            self._awaited = self._end_offsets(), timers.now, timers.heard_s
        ends, *clocks = self._awaited
        if has_caught_up := all(self._positions[number].offset >= end for number, end in ends.items()):
            self._awaited = None
        self._rule.is_current = has_caught_up or (self._rule.is_current and timers.now - clocks[0] < STEP_S_MAX)
        began_at = time.thread_time()
        transitions = list[Record]()
        if has_caught_up and self._current is not None:
            transitions += self._rule.judge_current(self._current)
            self._release_current()
            began_at = time.thread_time()
        transitions += self._rule.retire(dict(sorted(self._reports.retiring.values())))
        transitions += self._rule.check_timers(*clocks if has_caught_up else (-inf, -inf))
        self._check_at = max(next_slot(now, CHECK_S), now + (time.thread_time() - began_at) / TIME_FRACTION)
        self._idle_check_at = next_slot(now, IDLE_CHECK_INTERVALS * shared_reports.interval_s)
        if self._store.has_changes:
            self._write_output(transitions, self._positions)
        self._has_caught_up = has_caught_up

    def _end_offsets(self) -> dict[int, int]:
        """The lookup that the rules of a round share may be older than the current values."""
        if self._current is None:
            return self._topic_source.ends(self._positions)
        partitions = [(self._source.name, number) for number in self._positions]
        return {number: end for (_, number), end in self._topic_target.client.offsets(partitions, END).items()}

    def _fetch_current(self) -> CurrentValues | None:
        """None if the next check should try again. Meanwhile, the rule judges new records."""
        if self.progress.waiting.records > NEAR_OFFSETS_MAX:
            return None
        self._start = self._start or self._new_start()
        try:
            current = self._start.current(self._topic_target.client)
        except Error, OSError:
            return None
        snapshot = self._start.snapshot
        self._topic_source.once(snapshot, lambda: snapshot)  # keeps it for the other rules of this round
        return current

    def _new_start(self) -> SharedStart:
        return SharedStart(self._source.name, self._topic_source.topic_id, self._key_pattern, self._by)

    def _recall(self) -> CurrentValues | None:
        """A rule that is starting will judge the current values anyway."""
        if self._rule.is_starting:
            return None
        tail = TopicTail(self._by)
        return current_values(fetch_rule_start(), tail, self._topic_target.client, self._source.name)

    def _release_current(self) -> None:
        self._current = self._start = None

    def _publish_alarms(self) -> None:
        """The details go first. If they reveal a new retirement, the alarms wait until it has been applied."""
        applied = self._reports.retiring
        self._reports.send()
        if self._rule.alarms is not None and self._reports.retiring.keys() <= applied.keys():
            is_idle = self._has_read_backlog and not (self._rule.has_subjects() or self._rule.is_starting)
            self._alarms = replace(self._rule.alarms, is_idle=is_idle)
