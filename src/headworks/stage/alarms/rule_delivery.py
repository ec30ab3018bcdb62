"""The delivery of one alert rule. It runs the rule's clock, and fires its timers once the rule has caught up.

Its lane offers it the records, and commits its turns. A frame that changes no stored state is skipped without a turn.
The position after such records, skipped or not, is deferred for a few seconds. After a kill the rule reads them again,
and again they change nothing.

Read next: `alert_rule.py`, `lane.py`.
"""

import dataclasses
import threading
import time
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from functools import partial
from math import inf
from typing import cast

from msgspec.structs import replace

from headworks.errors import Conflict, Error, Refused, Unavailable
from headworks.model.alarms.rules import Alarms
from headworks.model.signals.current_values import RuleStart
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.records.sql.record_query import cancellation
from headworks.stage.alarms.alarm_reports import AlarmReports
from headworks.stage.alarms.alert_rule import BATCH_RECORDS_MIN, AlertRule
from headworks.stage.alarms.current_values import HISTORY_S, CurrentValues, TopicTail, current_values, fetch_rule_start
from headworks.stage.alarms.device_history import DeviceHistory
from headworks.stage.alarms.rule_source import RuleSource, Shared
from headworks.stage.delivery import REOPEN
from headworks.stage.interface import Batch, Ends
from headworks.stage.kafka.partition_merge import PartitionMerge
from headworks.stage.kafka.topics import OffsetPositions
from headworks.stage.route import Route
from headworks.stage.signals.device_time import arrival_ms_of
from headworks.stage.source_spans import fetch_sources
from headworks.stage.tick.slots import next_slot
from headworks.stage.transforms.lookahead import WAIT_S_MIN
from headworks.stage.transforms.state_store import Checkpoint
from headworks.stage.transforms.stateful import StatefulDelivery
from headworks.stage.transforms.transform import Result
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import START, KafkaClient, TopicPartition
from headworks.streams.client.offset_ranges import fetch_retained
from headworks.streams.client.transactions import PreparedCommit
from headworks.streams.log.record_batch import Record

SLOW_OFFSETS_MAX = 1000  # of each partition, which are searched for the recent records of slow clocks
CHECK_S = 1.0
CALM_CHECK_S = 5.0  # of a rule without `for`, while its alarms do not change
IDLE_CHECK_INTERVALS = 10  # of commits between the checks of a rule without timers, which store the times of its keys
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
    """Writes the transitions of a rule to its topic. One lane at a time runs it.

    After `take_turn`, a rule that `is_in_turn` needs the outcome of its `commit` in `confirm_turn`, then the dispatch
    of its `reports` if it `has_checked`, and then `end_turn`.
    """

    def __init__(self, name: str, ends: Ends, rule: AlertRule, route: Route) -> None:
        assert route.spec.rule is not None
        self.route, self.spec = route, route.spec.rule
        self._topic_source = cast(RuleSource, ends.source)
        super().__init__(name, ends._replace(may_idle=False), rule, route=route, store=rule.store)
        self.may_share_commit = True
        self.cancelled = threading.Event()  # ends a slow turn, which then has no effect
        self.is_in_turn = False
        self.commit: PreparedCommit | None = None
        self.reports = AlarmReports(rule)
        self.known_partitions = 0  # see `merge_of`
        self._rule, self._ticked_at = rule, 0.0
        self._check_at = self._idle_check_at = 0.0
        self._calm_until = 0.0  # which postpones `_check_at`
        self._read_at = 0.0
        self._awaited: tuple[dict[int, int], float, float] | None = None  # the end offsets and clocks of one moment
        self._alarms: Alarms | None = None
        self._has_read_backlog = False
        self._has_caught_up: bool | None = None  # at the check of this turn, if it has one
        self._applied_retirements = set[str]()  # as of that check
        self._deferred = dict[int, Position]()
        self._deferred_counts = RecordCounts()
        self._commit_s = 0.0  # for which positions are deferred
        self._commit_at = inf
        self._current: CurrentValues | None = None  # until the rule has caught up with them
        self._shared: Shared

    @property
    def alarms(self) -> Alarms | None:
        """`undecided` must be as recent as `warning`, or the next report would repeat the warning's alert."""
        return self._alarms and replace(self._alarms, undecided=self._rule.undecided)

    # --- opening and closing

    def attach(self, shared: Shared) -> None:
        """Move to a lane."""
        self._shared, self._decoder = shared, shared.decoder
        self._topic_source.attach(shared)
        shared.lend_connection(self.target_client)
        if self.spec.key:
            shared.patterns.add(self.spec.key)

    def open(self) -> None:
        """Fence the rule's previous run, and load its position and state."""
        cancellation.set(self.cancelled)
        self._open()
        self._topic_source.offered = dict(self._positions)
        self._busy_since = None  # while the other rules of its lane open
        self.due_at = 0.0

    def suspend(self, error: Error, failures: int) -> None:
        """Report an error, and drop whatever is not committed."""
        self._abandon_turn()
        self._busy_since = None
        if error.code != REOPEN:
            self._report(error, failures)
        self._close(will_retry=True)

    def _problem_of(self, error: Error) -> str:
        return self._shared.once(("problem", str(error)), partial(super()._problem_of, error))

    def close(self) -> None:
        """End the delivery."""
        self._close()

    def _close(self, *, will_retry: bool = False) -> None:
        self.is_in_turn = self.is_idle = False
        self.commit = self._current = None
        self._calm_until = 0.0
        self._take_deferred()
        super()._close(will_retry=will_retry)

    def _resume(self, known: Mapping[int, Position]) -> None:
        super()._resume(known or self._skip_history())
        self._rule.restore()
        self._rule.held.history = DeviceHistory(fetch_sources, self._recall)
        self._ticked_at, self._awaited = time.monotonic(), None

    def _create_merge(self, known_partitions: int) -> PartitionMerge | None:
        """The lane merges the partitions for all of its rules."""
        self.known_partitions = known_partitions
        return None

    def _reset_state(self, checkpoint: Checkpoint) -> None:
        if not checkpoint.kind.startswith("rule "):  # of an ordinary stage that had this name
            self._store.clear()
        self._rule.reset(is_rewound=checkpoint.kind in self._store.valid_kinds or self._check_rewound(checkpoint))

    def _skip_history(self) -> Mapping[int, Position]:
        """A new rule begins slightly in the past, so that it misses no record that arrives while it starts."""
        positions, client = self._source.resume({}), self._topic_target.client
        since_ms = int((time.time() - HISTORY_S) * 1000)
        recent = self._shared.once(
            ("recent", *positions), partial(offsets_of_arrival, client, self._source.name, since_ms)
        )
        if (self._source.name, 0) not in client.committed(self._route.source_group):  # else an operator has chosen
            positions = {n: at._replace(offset=recent[self._source.name, n]) for n, at in positions.items()}
        self._target.write([], positions)
        return positions

    @property
    def needs_current_values(self) -> bool:
        """Whether the rule is new or has changed, and has not got them yet."""
        return self._rule.is_starting and self._current is None

    def begin_backlog(self, start: RuleStart) -> None:
        """See `AlertRule.begin_backlog`."""
        self._rule.begin_backlog(start.of_rule(self.spec.name))

    def take_current_values(self, current: CurrentValues, start: RuleStart) -> None:
        """Judge them once the rule has read the records that the topic has now."""
        unread = tuple(key for key in current.unread if fnmatchcase(key, self.spec.key or "*"))
        self._current = current._replace(inherited=start.of_rule(self.spec.name).inherited, unread=unread)
        self._awaited = None
        self._check_at = self.due_at = 0.0

    # --- reading

    @property
    def offered(self) -> Mapping[int, Position]:
        """The positions from which its lane must read."""
        return self._topic_source.offered

    @property
    def is_by_key(self) -> bool:
        """Whether only the records of each key need an order."""
        return not self.spec.by or len(self.offered) == 1

    @property
    def kind(self) -> object:
        """Equal for rules that read the same partitions of the same topic in the same order."""
        return tuple((number, at.note) for number, at in self.offered.items()), self.is_by_key

    def offer(self, batches: Sequence[Batch]) -> None:
        """Take the lane's next records."""
        self._topic_source.offer(batches)
        self.due_at = 0.0

    def _read_source(self, wait_s: float) -> list[Batch]:
        if not self._is_resumed:  # it drains its former topic by itself
            return super()._read_source(wait_s)
        batches, self._read_at = list[Batch](), time.monotonic()
        while (more := super()._read_source(0.0)) or self._topic_source.unread:
            batches += more
        return batches

    # --- turns

    def take_turn(self, commit_s: float) -> None:
        """Skip what can be skipped, and begin a turn if anything else is left or due."""
        self._commit_s = commit_s
        now = self._advance_clock()
        unread = self._topic_source.unread
        while unread and self._skip_batch(unread[0]):
            unread.popleft()
        if self._deferred and self.route.stopping.is_set():
            self._commit_at = 0.0
        self._plan_due(now)
        if unread or now >= self.due_at:
            self.commit = self.begin_turn()
            self.is_in_turn = True

    def begin_turn(self) -> PreparedCommit | None:
        """In an external cluster, each rule commits by itself."""
        if self.can_share_commit:
            return super().begin_turn()
        self._turn = self._read(0.0)
        self._deliver_input(self._turn)
        return None

    def confirm_turn(self, error: Exception | None) -> None:
        self.commit = None
        super().confirm_turn(error)
        if self._has_caught_up:  # until then, older records may bring a retired key back
            self._has_read_backlog = True
            self._rule.end_backlog()
            self.reports.confirm_retired()
        self._applied_retirements = set(self.reports.retiring)

    @property
    def has_checked(self) -> bool:
        """Whether the rule has checked its timers in this turn."""
        return self._has_caught_up is not None

    def end_turn(self) -> None:
        self.is_in_turn = False
        if self.has_checked:
            self._publish_alarms()
            self._calm_until = next_slot(self._ticked_at, CALM_CHECK_S) if self._is_calm() else 0.0
        self._conclude(self._turn)
        self._turn = ()
        self.is_idle = self._can_idle()
        self._plan_due(time.monotonic())

    def _can_skip(self) -> bool:
        return self._rule.can_skip and self._is_resumed and not self.progress.problem

    def _can_idle(self) -> bool:
        """Whether the rule has no timers to check, and nothing to commit or report."""
        if not self._can_skip() or self.progress.waiting.records:
            return False
        is_reported = self._alarms is not None and self._alarms.is_idle and self.reports.is_settled
        return is_reported and not (self._store.has_changes or self._rule.has_subjects())

    @property
    def _next_check_at(self) -> float:
        return self._idle_check_at if self.is_idle else max(self._check_at, self._calm_until)

    def _plan_due(self, now: float) -> None:
        self.due_at = min(self._next_check_at, self._commit_at)
        if self._latest is not None:
            self.due_at = min(self.due_at, max(self._latest.due_at, self._read_at + WAIT_S_MIN))
        self._busy_since = max(now, self.due_at)

    def _skip_batch(self, batch: Batch) -> bool:
        """Pass a batch if it changes no stored state."""
        if not self._can_skip() or (counts := self._skip(cast(Frame, batch.records))) is None:
            return False
        self._positions = {**self._positions, batch.partition: batch.following}
        self._defer({batch.partition: batch.following})
        self._count(counts)
        return True

    def _skip(self, frame: Frame) -> RecordCounts | None:
        if frame.has_redriven or (decoded := self._converted(frame)) is None:
            return None
        return self._rule.skip(decoded, self._shared.patterns)

    # --- evaluating

    def _converted(self, frame: Frame) -> Frame | None:
        """The records in the current schema of the topic. The first rule converts them for all."""
        decode = self._shared.decoder.for_batch(self._source.name, frame)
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
        frame, pattern = batch.records, self.spec.key
        if not (pattern and isinstance(frame, Frame) and self._can_skip()):
            return batch
        if frame.has_markers or self._converted(frame) is not frame:
            return batch
        part = self._shared.patterns.narrowed(frame, pattern)
        return batch._replace(records=part, positions=OffsetPositions(part, batch.following.note))

    def _transformed(self, batch: Batch) -> Result:
        if len(batch.records) >= BATCH_RECORDS_MIN and (decoded := self._converted(Frame.of(batch.records))):
            return self._apply_transform(batch.partition, decoded)
        return super()._transformed(batch)

    # --- committing

    def _check_cancelled(self) -> None:
        """A cancelled query looks like a failed one, so its results must not be stored."""
        if self.cancelled.is_set():
            raise Unavailable("the rule was stopped during a slow query", code=REOPEN)

    def _dead_letter(self, partition: int, failures: Sequence[tuple[Record, str]]) -> None:
        self._check_cancelled()
        super()._dead_letter(partition, failures)

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        self._check_cancelled()
        has_effects = bool(records or self._store.has_changes or self._dead_lettered)
        if has_effects:
            self._calm_until = 0.0
        if has_effects or self.progress.problem or not self._is_resumed:
            self._commit(records, positions)
        else:
            self._defer(positions)

    def _defer(self, positions: Mapping[int, Position]) -> None:
        """The records count as written, so that they are no backlog."""
        if not self._deferred:
            self._commit_at = next_slot(time.monotonic(), self._commit_s)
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

    # --- timers

    def _advance_clock(self) -> float:
        """Returns the monotonic time. A rule that has slept has no timers, which a pause of the process would fire."""
        now = time.monotonic()
        step_s = now - self._ticked_at
        self._rule.timers.now += step_s if self.is_idle else min(step_s, STEP_S_MAX)
        self._ticked_at = self.evaluated_s = now
        return now

    def _write_due(self) -> None:
        super()._write_due()
        self._has_caught_up = None
        if not self._is_resumed:
            return
        if self._ticked_at >= self._next_check_at:
            self._check_timers()
        if self._deferred and (self._ticked_at >= self._commit_at or self.route.stopping.is_set()):
            self._commit([], {})

    def _is_calm(self) -> bool:
        """Whether the next checks would only renew the reports, and remove brief alarms from the list."""
        spec, rule = self.spec, self._rule
        if spec.for_s or spec.forget_s or not (spec.when and self._has_caught_up and self._can_skip()):
            return False
        return not (rule.is_starting or rule.unreported or self.reports.is_retiring)

    def _check_timers(self) -> None:
        timers, now = self._rule.timers, self._ticked_at
        if self._awaited is None:
            self._awaited = self._topic_source.ends(self._positions), timers.now, timers.heard_s
        ends, *clocks = self._awaited
        if has_caught_up := all(self._positions[number].offset >= end for number, end in ends.items()):
            self._awaited = None
        self._rule.is_current = has_caught_up or (self._rule.is_current and timers.now - clocks[0] < STEP_S_MAX)
        began_at = time.thread_time()
        transitions = list[Record]()
        if has_caught_up and self._current is not None:
            transitions += self._rule.judge_current(self._current)
            self._current = None
            began_at = time.thread_time()
        transitions += self._rule.retire(dict(sorted(self.reports.retiring.values())))
        transitions += self._rule.check_timers(*clocks if has_caught_up else (-inf, -inf))
        self._check_at = max(next_slot(now, CHECK_S), now + (time.thread_time() - began_at) / TIME_FRACTION)
        self._idle_check_at = next_slot(now, IDLE_CHECK_INTERVALS * self._commit_s)
        if self._store.has_changes:
            self._write_output(transitions, self._positions)
        self._has_caught_up = has_caught_up

    def _recall(self) -> CurrentValues | None:
        """A rule that is starting will judge the current values anyway."""
        if self._rule.is_starting:
            return None
        tail = TopicTail(self.spec.by)
        return current_values(fetch_rule_start(self.spec.key), tail, self._topic_target.client, self._source.name)

    def _publish_alarms(self) -> None:
        """The details go first. If they reveal a new retirement, the alarms wait until it has been applied."""
        if self._rule.alarms is not None and self.reports.retiring.keys() <= self._applied_retirements:
            is_idle = self._has_read_backlog and not (self._rule.has_subjects() or self._rule.is_starting)
            self._alarms = replace(self._rule.alarms, is_idle=is_idle)
