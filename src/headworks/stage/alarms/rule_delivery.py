"""The delivery of an alert rule. It runs the rule's clock, and fires its timers once the rule has caught up.

While the rule waits for records, the topic's feed lets it skip those that change no stored state. The position after
such records, skipped or not, is deferred to a commit that the rules of the topic share.

Read next: `alert_rule.py`, `topic_feed.py`, `shared_commits.py`.
"""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import cast

from msgspec.structs import replace

from headworks.errors import Conflict, Error, Refused
from headworks.model.alarms.rules import Alarms
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.stage.alarms.alarm_reports import AlarmReports
from headworks.stage.alarms.alert_rule import BATCH_RECORDS_MIN, AlertRule
from headworks.stage.alarms.current_values import (
    HISTORY_S,
    CurrentValues,
    TopicTail,
    current_values,
    fetch_rule_start,
    tail_of,
)
from headworks.stage.alarms.rule_source import RuleSource
from headworks.stage.alarms.shared_commits import Membership, RuleCommits, SharedCommits
from headworks.stage.alarms.topic_feed import Screen
from headworks.stage.interface import Batch, Ends
from headworks.stage.route import Route
from headworks.stage.signals.device_time import arrival_ms_of
from headworks.stage.transforms.state_store import Checkpoint
from headworks.stage.transforms.stateful import StatefulDelivery
from headworks.stage.transforms.transform import Result
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.log.record_batch import Record
from headworks.unit.calls import variable

UNSETTLED_S_MAX = 15.0  # the wait for sources that restore their latest records
SLOW_OFFSETS_MAX = 1000  # of each partition, which are searched for the recent records of slow clocks
CHECK_S = 1.0
WAIT_S_MIN = 0.05  # for records, when a check is due
QUIET_S_MIN, QUIET_S_MAX = 4.0, 5.0  # the sleep of a rule without timers, in a cluster without shared commits
TIME_FRACTION = 0.05  # a rule with many keys is checked less often
STEP_S_MAX = 5.0  # a longer step was a pause of the process, and probably of the senders too


def offsets_of_arrival(client: KafkaClient, topic: str, since_ms: int) -> dict[TopicPartition, int]:
    """The first record of each partition that has arrived since a time, even if its timestamp is older."""
    offsets = dict(offsets_at(client, topic, since_ms, None))
    for partition, start in client.offsets(list(offsets), START).items():
        at = max(start, offsets[partition] - SLOW_OFFSETS_MAX)
        while at < offsets[partition] and (batches := list(client.fetch({partition: at}))):
            records = (record for batch in batches for record in batch.records)
            recent = (record.offset for record in records if (arrival_ms_of(record) or 0) >= since_ms)
            offsets[partition] = min(offsets[partition], next(recent, offsets[partition]))
            at = batches[-1].following
    return offsets


class RuleDelivery(StatefulDelivery):
    """Writes the transitions of a rule to its topic."""

    shares_reports = True

    def __init__(self, name: str, ends: Ends, rule: AlertRule, route: Route) -> None:
        self._shared = cast(RuleSource, ends.source)
        super().__init__(name, ends._replace(may_idle=False), rule, route=route, store=rule.store)
        self._rule, self._ticked_at, self._check_at = rule, 0.0, 0.0
        self._awaited: tuple[dict[int, int], float, float] | None = None  # the end offsets and clocks of one moment
        self._reports = AlarmReports(rule)
        self._alarms: Alarms | None = None
        self._has_read_backlog = False
        self._commits = RuleCommits(variable("HEADWORKS_TOKEN"), self._publish_counts)
        self._shared_commits: SharedCommits | None = None  # from the resumption until the rule closes its ends
        self._can_defer = False
        self._current: CurrentValues | None = None  # until the rule has caught up with them
        self._tail: TopicTail | None = None
        self._settled_by = 0.0

    @property
    def alarms(self) -> Alarms | None:
        return self._alarms

    def _publish_counts(self, counts: RecordCounts) -> None:
        """Runs in the thread of any rule of the topic."""
        self.counts = counts

    def _run(self, stopping: threading.Event) -> None:
        super()._run(stopping)
        with suppress(Error):
            self._commit_deferred()

    def _open(self) -> None:
        super()._open()
        assert self._shared.feed is not None
        membership = Membership(self._topic_target.advance_builder(), (self._shared.topic_id, len(self._positions)))
        self._can_defer = membership.advance is not None and self._responder is None
        self._shared_commits = self._shared.feed.commits
        self._shared_commits.join(self._commits, membership)

    def _close(self, *, will_retry: bool = False) -> None:
        if self._shared_commits is not None:
            self._shared_commits.leave(self._commits)
        self._shared_commits = None
        self._can_defer = False
        super()._close(will_retry=will_retry)

    def _resume(self, known: Mapping[int, Position]) -> None:
        super()._resume(known or self._skip_history())
        self._rule.restore()
        with suppress(Error, OSError):  # a rule must work without the system process
            self._rule.begin_backlog(fetch_rule_start(with_devices=self._rule.is_starting))
        self._ticked_at, self._awaited = time.monotonic(), None
        self._current, self._settled_by = None, self._ticked_at + UNSETTLED_S_MAX

    def _reset_state(self, checkpoint: Checkpoint) -> None:
        if not checkpoint.kind.startswith("rule "):  # of an ordinary stage that had this name
            self._store.clear()
        self._rule.reset(is_rewound=checkpoint.kind == self._store.kind or self._check_rewound(checkpoint))

    def _skip_history(self) -> Mapping[int, Position]:
        """A new rule begins slightly in the past, so that it misses no record that arrives while it starts."""
        positions, client = self._source.resume({}), self._topic_target.client
        recent = offsets_of_arrival(client, self._source.name, int((time.time() - HISTORY_S) * 1000))
        if (self._source.name, 0) not in client.committed(self._route.source_group):  # else an operator has chosen
            positions = {n: at._replace(offset=recent[self._source.name, n]) for n, at in positions.items()}
        self._target.write([], positions)
        return positions

    def _can_skip(self) -> bool:
        """Several partitions must be merged first, and a responder needs frequent steps."""
        return self._rule.can_skip and self._is_resumed and len(self._positions) == 1 and self._responder is None

    def _can_idle(self) -> bool:
        """Whether the rule has no timers to check, and nothing to commit or report."""
        if not self._can_skip() or self.progress.problem or self.progress.waiting.records:
            return False
        is_reported = self._alarms is not None and self._alarms.is_idle and self._reports.is_settled
        return is_reported and not (self._store.has_changes or self._rule.has_subjects())

    def _read_source(self, wait_s: float) -> list[Batch]:
        if not self._can_skip():
            return super()._read_source(wait_s)
        if self.is_idle:
            wait_s = self._sleep_s()
            self._busy_since = time.monotonic() + wait_s
            self._commits.evaluated_s = inf
        else:
            wait_s = max(WAIT_S_MIN, min(self._check_at - time.monotonic(), CHECK_S))
        self._shared.screen = Screen(self._skip, self._must_wake, self._send_shared)
        try:
            return super()._read_source(wait_s)
        finally:
            self._shared.screen = None
            self._busy_since = time.monotonic()
            self._advance_clock()  # or the wait would count towards the `for` of a violation that ends it
            self._note_activity()

    def _sleep_s(self) -> float:
        if self._can_defer and self._shared_commits is not None:
            return self._shared_commits.sleep_s()
        return random.uniform(QUIET_S_MIN, QUIET_S_MAX)

    def _must_wake(self) -> bool:
        return self._commits.is_recalled or self._route.stopping.is_set()

    def _skip(self, batch: Frame, following: int) -> bool:
        """Runs in the thread of any rule of the topic, while this one waits."""
        if batch.has_redriven or (decoded := self._converted(batch)) is None:
            return False
        assert self._shared.feed is not None
        if (counts := self._rule.skip(decoded, self._shared.feed.key_patterns)) is None:
            return False
        ((partition, position),) = self._positions.items()
        self._defer({partition: Position(following, position.note)}, counts)
        return True

    def _defer(self, positions: Mapping[int, Position], counts: RecordCounts) -> None:
        """The records count as written, because retention may delete them as soon as a shared commit has passed."""
        self._commits.defer(positions, counts)
        self._topic_target.written.update(positions)

    def _converted(self, batch: Frame) -> Frame | None:
        """Only the first rule looks up the topic's schema."""
        decoder = self._decoder
        decode = decoder and batch.once("decoder", lambda: decoder.for_batch(self._source.name, batch))
        return batch.converted(decode) if decode else batch

    def _transformed(self, batch: Batch) -> Result:
        feed = self._shared.feed if len(batch.records) >= BATCH_RECORDS_MIN else None
        if feed is not None and (decoded := self._converted(feed.decoded(batch.records))):
            return self._apply_transform(batch.partition, decoded)
        return super()._transformed(batch)

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        has_effects = bool(records or self._store.has_changes or self._dead_lettered)
        if self._can_defer and not (has_effects or self.progress.problem):
            self._defer(positions, RecordCounts())
        else:
            self._commit(records, positions)

    def _commit(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        """Write in the rule's own transaction. It includes the deferred positions, since the checkpoint has them."""
        deferred = self._commits.deferred
        try:
            super()._write_output(records, {**deferred.positions, **positions} if deferred else positions)
        except Refused as error:  # not the fault of an input record
            raise Conflict(error.message, hint=error.hint) from error
        if deferred is not None:
            self._commits.confirm(deferred)

    def _commit_deferred(self) -> None:
        if self._commits.deferred is not None:
            self._commit([], {})

    def _count(self, counts: RecordCounts) -> None:
        self._commits.count(counts)

    def _send_shared(self) -> None:
        if self._shared_commits is not None:
            self._shared_commits.send_due(self._topic_target.client)

    def _advance_clock(self) -> float:
        """Returns the monotonic time. A rule that has slept has no timers, which a pause of the process would fire."""
        now = time.monotonic()
        step_s = now - self._ticked_at
        self._rule.timers.now += step_s if self.is_idle else min(step_s, STEP_S_MAX)
        self._ticked_at = self.evaluated_s = self._commits.evaluated_s = now
        return now

    def _write_due(self) -> None:
        super()._write_due()
        if self._advance_clock() >= self._check_at:
            self._check_timers()
        if self._commits.is_recalled:
            self._commits.is_recalled = False
            self._commit_deferred()
            self._measured_at = 0.0
        self._send_shared()
        self._update_progress(delivered=self.counts.received - self.counts.dead)

    def _check_timers(self) -> None:
        timers, now = self._rule.timers, self._ticked_at
        if self._awaited is None:
            if self._rule.is_starting and self._current is None:
                self._current = self._fetch_current()
            offsets = self._topic_target.client.offsets(
                [(self._source.name, number) for number in self._positions], END
            )
            self._awaited = {number: end for (_, number), end in offsets.items()}, timers.now, timers.heard_s
        ends, *clocks = self._awaited
        if has_caught_up := all(self._positions[number].offset >= end for number, end in ends.items()):
            self._awaited = None
        self._rule.is_current = has_caught_up or (self._rule.is_current and timers.now - clocks[0] < STEP_S_MAX)
        began_at = time.thread_time()
        transitions = list[Record]()
        if has_caught_up and self._current is not None:
            transitions += self._rule.judge_current(self._current)
            self._current = self._tail = None
            began_at = time.thread_time()
        transitions += self._rule.retire(dict(sorted(self._reports.retiring.values())))
        transitions += self._rule.check_timers(*clocks if has_caught_up else (-inf, -inf))
        self._check_at = now + max(CHECK_S, (time.thread_time() - began_at) / TIME_FRACTION)
        if self._store.has_changes:
            self._write_output(transitions, self._positions)
        if has_caught_up:  # until then, older records may bring a retired key back
            self._has_read_backlog = True
            self._rule.end_backlog()
            self._reports.confirm_retired()
        self._publish_alarms()

    def _fetch_current(self) -> CurrentValues | None:
        """None if the next check should try again. Meanwhile, the rule judges new records."""
        try:
            start = fetch_rule_start()
        except (Error, OSError):
            return None
        if not start.is_settled and time.monotonic() < self._settled_by:
            return None
        self._tail = tail_of((self._source.name, self._shared.topic_id, start.origin))
        return current_values(start, self._tail, self._topic_target.client, self._source.name)

    def _publish_alarms(self) -> None:
        """The details go first. If they reveal a new retirement, the alarms wait until it has been applied."""
        applied = self._reports.retiring
        self._reports.send()
        if self._rule.alarms is not None and self._reports.retiring.keys() <= applied.keys():
            is_idle = self._has_read_backlog and not (self._rule.has_subjects() or self._rule.is_starting)
            self._alarms = replace(self._rule.alarms, is_idle=is_idle, undecided=self._rule.undecided)
