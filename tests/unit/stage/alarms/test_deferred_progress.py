"""A rule's counts include a record once its position is committed, however own and shared commits interleave."""

from __future__ import annotations

import pytest

from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.stage.alarms.shared_commits import RuleCommits


@pytest.fixture
def rule():
    published = []
    rule = RuleCommits("token", lambda counts: published.append(counts.received))
    rule.published = published
    return rule


def defer(rule, partition, offset, count):
    rule.defer({partition: Position(offset, "topic")}, RecordCounts(received=count))
    return rule.deferred


def test_progress_during_a_commit_stays_deferred(rule):
    sent = defer(rule, 0, 10, 10)
    defer(rule, 1, 5, 5)
    rule.count(RecordCounts(received=2))
    rule.confirm(sent)
    assert rule.published == [10]
    assert {number: position.offset for number, position in rule.deferred.positions.items()} == {0: 10, 1: 5}
    rule.confirm(rule.deferred)
    rule.count(RecordCounts(received=1))
    assert (rule.published, rule.deferred) == ([10, 17, 18], None)
    assert defer(rule, 0, 11, 1).counts.received == 19


def test_a_late_response_does_not_lower_the_counts(rule):
    shared = defer(rule, 0, 10, 10)
    rule.confirm(defer(rule, 0, 15, 5))
    rule.count(RecordCounts(received=1))
    rule.confirm(shared)
    assert rule.published == [15, 16]


def test_records_that_are_read_again_count_once(rule):
    sent = defer(rule, 0, 10, 10)
    rule.discard()
    again = defer(rule, 0, 12, 12)
    rule.confirm(sent)
    assert (rule.published, rule.deferred) == ([], again)
    rule.confirm(again)
    assert rule.progress(5.0).counts.received == 12
