"""Commits and reports the progress of all rules of a topic together, in one request each.

A rule that changes its state or writes a transition commits in its own transaction. Otherwise only its position moves,
and it defers that to the next shared commit. After a kill it reads those records again, and again they change nothing.

There is no thread for this: whichever rule is awake when a commit is due sends it. A rule whose entry fails is
*recalled*, and commits by itself, so it meets and reports the cause like any stage.

Read next: `rule_delivery.py`; `streams/broker/shared_commit.py` for the fencing.
"""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import NamedTuple

import msgspec

from headworks.errors import Error
from headworks.model.alarms.rules import EVIDENCE_S, RuleProgress
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.stage.kafka.topic_target import AdvanceBuilder
from headworks.stage.run_context import current_run
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.client.transactions import commit_shared

INTERVAL_S_MIN, INTERVAL_S_PER_RULE, INTERVAL_S_MAX = 1.0, 0.1, 5.0  # between shared commits
SLEEP_S_MIN, SLEEP_S_PER_RULE, SLEEP_S_MAX = 7.0, 3.0, 300.0  # of a rule without timers, while its records are healthy
TOPIC_CHECK_S = 5.0


class Deferred(NamedTuple):
    """Positions that await their commit, and the counts of the whole run up to them. `serial` orders the snapshots."""

    serial: int
    positions: Mapping[int, Position]
    counts: RecordCounts


class Membership(NamedTuple):
    """`advance` is None if the cluster has no shared commits. `topic` is the result of `id_of` that the rule read."""

    advance: AdvanceBuilder | None
    topic: tuple[str, int]


class RuleCommits:
    """The committed and the deferred progress of one rule. Thread-safe. `publish` receives the committed counts."""

    def __init__(self, token: str, publish: Callable[[RecordCounts], None]) -> None:
        self._token, self._publish = token, publish
        self._lock = threading.Lock()
        self._counts = RecordCounts()
        self._serial = self._settled_serial = 0
        self.deferred: Deferred | None = None
        self.is_recalled = False
        self.evaluated_s = 0.0  # on the monotonic clock; infinite while its screen runs in the threads of other rules

    def defer(self, positions: Mapping[int, Position], counts: RecordCounts) -> None:
        """Advance these partitions, and count their records once that is committed."""
        with self._lock:
            earlier = self.deferred or Deferred(0, {}, self._counts)
            self._serial += 1
            self.deferred = Deferred(self._serial, {**earlier.positions, **positions}, earlier.counts + counts)

    def count(self, counts: RecordCounts) -> None:
        """Count the records of the last write, which may have been deferred."""
        with self._lock:
            if self.deferred is None:
                self._counts += counts
                self._publish(self._counts)
            else:
                self._serial += 1
                self.deferred = Deferred(self._serial, self.deferred.positions, self.deferred.counts + counts)

    def confirm(self, committed: Deferred) -> None:
        """Has no effect if a later snapshot was confirmed or discarded meanwhile."""
        with self._lock:
            if committed.serial > self._settled_serial:
                self._settled_serial = committed.serial
                self._counts = committed.counts
                self._publish(self._counts)
            if self.deferred is committed:
                self.deferred = None

    def discard(self) -> None:
        """The rule will resume from its stored position."""
        with self._lock:
            self._settled_serial = self._serial
            self.deferred = None

    def progress(self, now: float) -> RuleProgress:
        """This rule's part of a report."""
        return RuleProgress(self._token, min(self.evaluated_s, now), self._counts)


def report_progress(rules: Sequence[RuleProgress]) -> None:
    """Send a report over the channel of the calling thread's stage, without waiting."""
    current_run().unit.talker.put(lambda outbox: outbox.state("rules", rules=msgspec.to_builtins(rules)))


class SharedCommits:
    """Thread-safe."""

    def __init__(self, topic: str, report: Callable[[Sequence[RuleProgress]], None] = report_progress) -> None:
        self._topic, self._report = topic, report
        self._members = dict[RuleCommits, Membership]()
        self._sending = threading.Lock()
        self._committed_at = self._checked_at = self._reported_at = -inf
        self._reported_counts = list[RecordCounts]()

    def join(self, rule: RuleCommits, membership: Membership) -> None:
        """Call this after each opening of the rule's target, and `leave` before the next."""
        self._members[rule] = membership

    def leave(self, rule: RuleCommits) -> None:
        """Discard the rule's deferred positions."""
        self._members.pop(rule, None)
        rule.discard()

    def sleep_s(self) -> float:
        """The more rules there are, the less often each one wakes. The time varies, so that they wake in turn."""
        return random.uniform(0.5, 1.0) * min(SLEEP_S_MIN + SLEEP_S_PER_RULE * len(self._members), SLEEP_S_MAX)

    def send_due(self, client: KafkaClient) -> None:
        """Commit and report if that is due, unless another thread is doing so. `client` is the caller's own."""
        now = time.monotonic()
        interval_s = min(max(INTERVAL_S_PER_RULE * len(self._members), INTERVAL_S_MIN), INTERVAL_S_MAX)
        if now - self._committed_at < interval_s or not self._sending.acquire(blocking=False):
            return
        try:
            members = dict(self._members)
            if self._commit(client, members) | self._send_report(members, now):
                self._committed_at = now
            if now - self._checked_at >= TOPIC_CHECK_S:
                self._checked_at = now
                self._check_topic(client, members)
        finally:
            self._sending.release()

    def _commit(self, client: KafkaClient, members: Mapping[RuleCommits, Membership]) -> bool:
        """Returns whether there was anything to commit."""
        rules, advances = list[tuple[RuleCommits, Deferred]](), []
        for rule, membership in members.items():
            deferred = rule.deferred
            is_current = self._members.get(rule) is membership  # or `deferred` may belong to another producer
            if deferred is not None and membership.advance is not None and is_current and not rule.is_recalled:
                rules.append((rule, deferred))
                advances.append(membership.advance(deferred.positions))
        if not rules:
            return False
        results = [False] * len(rules)
        with suppress(Error):
            results = commit_shared(client, advances)
        for (rule, deferred), is_committed in zip(rules, results, strict=True):
            if is_committed:
                rule.confirm(deferred)
            else:
                rule.is_recalled = True
        return True

    def _send_report(self, members: Mapping[RuleCommits, Membership], now: float) -> bool:
        """Returns whether any counts have changed."""
        progress = [rule.progress(now) for rule in members]
        counts = [entry.counts for entry in progress]
        has_changed = counts != self._reported_counts
        if has_changed or now - self._reported_at >= EVIDENCE_S:
            self._report(progress)
            self._reported_counts = counts
            self._reported_at = now
        return has_changed

    def _check_topic(self, client: KafkaClient, members: Mapping[RuleCommits, Membership]) -> None:
        """Sleeping rules do not notice that their topic was replaced, or has more partitions."""
        actual = None
        with suppress(Error):
            actual = id_of(client, self._topic)
        for rule, membership in members.items():
            if membership.topic != actual:
                rule.is_recalled = True
