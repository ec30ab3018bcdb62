"""The delivery of an alert rule. It runs the rule's clock, and fires its timers once the rule has caught up.

While the rule waits for records, the topic's feed lets it skip those that change no stored state. The position after
them is committed with the next batch that the rule needs, or at the end of the wait. After a kill they are read again.

Read next: `alert_rule.py`, `topic_feed.py`.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from math import inf
from typing import cast

from msgspec.structs import replace

from headworks.errors import Conflict, Refused
from headworks.model.alert_rules import EVIDENCE_S, Alarms
from headworks.model.positions import Position
from headworks.model.record_counts import RecordCounts
from headworks.stage.devices.device_time import arrival_ms_of
from headworks.stage.interface import Batch, Ends
from headworks.stage.route import Route
from headworks.stage.rules.alarm_reports import AlarmReports
from headworks.stage.rules.alert_rule import BATCH_RECORDS_MIN, AlertRule
from headworks.stage.rules.decoded_batch import DecodedBatch
from headworks.stage.rules.rule_source import RuleSource
from headworks.stage.rules.topic_feed import Screen
from headworks.stage.transforms.state_store import Checkpoint
from headworks.stage.transforms.stateful import StatefulDelivery
from headworks.stage.transforms.transform import Result
from headworks.streams.client.group_offsets import offsets_at
from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
from headworks.streams.log.record_batch import Record

HISTORY_S = 300.0
SLOW_OFFSETS_MAX = 1000  # of each partition, which are searched for the recent records of slow clocks
CHECK_S = 1.0
WAIT_S_MIN = 0.05  # for records, when a check is due
QUIET_S_MIN, QUIET_S_MAX = 4.0, 5.0  # the wait of a rule without timers; it varies, so that rules commit in turn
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

    def __init__(self, name: str, ends: Ends, rule: AlertRule, route: Route) -> None:
        self._shared = cast(RuleSource, ends.source)
        super().__init__(name, ends._replace(may_idle=False), rule, route=route, store=rule.store)
        self._rule, self._ticked_at, self._check_at = rule, 0.0, 0.0
        self._awaited: tuple[dict[int, int], float, float] | None = None  # the end offsets and clocks of one moment
        self._reports = AlarmReports(rule)
        self._alarms: Alarms | None = None
        self._has_read_backlog = False
        self._skipped = RecordCounts()  # since the last commit

    @property
    def alarms(self) -> Alarms | None:
        return self._alarms

    def _resume(self, known: Mapping[int, Position]) -> None:
        self._skipped = RecordCounts()
        super()._resume(known or self._skip_history())
        self._rule.restore()
        self._ticked_at, self._awaited = time.monotonic(), None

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
            wait_s = random.uniform(QUIET_S_MIN, QUIET_S_MAX)
        else:
            wait_s = max(WAIT_S_MIN, min(self._check_at - time.monotonic(), CHECK_S))
        decode = self._decoder.for_batch(self._source.name, []) if self._decoder else None  # may wait for the platform
        self._shared.screen = Screen(partial(self._skip, decode), self._route.stopping)
        try:
            return super()._read_source(wait_s)
        finally:
            self._shared.screen = None
            self._advance_clock()  # or the wait would count towards the `for` of a violation that ends it
            self._note_activity()

    def _skip(self, decode: Callable[[Record], Record] | None, batch: DecodedBatch) -> bool:
        """Runs in the thread of any rule of the topic, while this one waits."""
        if batch.has_redriven or (decoded := batch.converted(decode) if decode else batch) is None:
            return False
        if (counts := self._rule.skip(decoded)) is None:
            return False
        self._skipped += counts
        return True

    def _transformed(self, batch: Batch) -> Result:
        if len(batch.records) >= BATCH_RECORDS_MIN and self._shared.feed is not None:
            records = self._shared.feed.decoded(batch.records)
            decode = self._decoding(batch)
            if decoded := records.converted(decode) if decode else records:
                return self._apply_transform(batch.partition, decoded)
        return super()._transformed(batch)

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        try:
            super()._write_output(records, positions)
        except Refused as error:  # not the fault of an input record
            raise Conflict(error.message, hint=error.hint) from error
        skipped, self._skipped = self._skipped, RecordCounts()
        self.counts += skipped
        self._update_progress(delivered=self.progress.delivered + skipped.received)

    def _advance_clock(self) -> float:
        """Returns the monotonic time."""
        now = time.monotonic()
        self._rule.timers.now += min(now - self._ticked_at, STEP_S_MAX)
        self._ticked_at = now
        return now

    def _write_due(self) -> None:
        super()._write_due()
        now = self._advance_clock()
        timers = self._rule.timers
        if now - self.evaluated_s >= EVIDENCE_S:
            self.evaluated_s = now
        if now < self._check_at:
            return
        if self._awaited is None:
            offsets = self._topic_target.client.offsets(
                [(self._source.name, number) for number in self._positions], END
            )
            self._awaited = {number: end for (_, number), end in offsets.items()}, timers.now, timers.heard_s
        ends, *clocks = self._awaited
        if has_caught_up := all(self._positions[number].offset >= end for number, end in ends.items()):
            self._awaited = None
        self._rule.is_current = has_caught_up or (self._rule.is_current and timers.now - clocks[0] < STEP_S_MAX)
        began_at = time.thread_time()
        transitions = self._rule.retire(dict(sorted(self._reports.retiring.values())))
        transitions += self._rule.check_timers(*clocks if has_caught_up else (-inf, -inf))
        self._check_at = now + max(CHECK_S, (time.thread_time() - began_at) / TIME_FRACTION)
        if self._store.has_changes:
            self._write_output(transitions, self._positions)
        if has_caught_up:  # until then, older records may bring a retired key back
            self._has_read_backlog = True
            self._reports.confirm_retired()
        self._publish_alarms()

    def _publish_alarms(self) -> None:
        """The details go first. If they reveal a new retirement, the alarms wait until it has been applied."""
        applied = self._reports.retiring
        self._reports.send()
        if self._rule.alarms is not None and self._reports.retiring.keys() <= applied.keys():
            is_idle = self._has_read_backlog and not self._rule.has_subjects()
            self._alarms = replace(self._rule.alarms, is_idle=is_idle, undecided=self._rule.undecided)
