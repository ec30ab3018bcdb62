"""The deliveries of alert rules, and the commits that they share, against a real broker."""

from __future__ import annotations

import random
import threading
import time
from contextlib import suppress
from itertools import pairwise
from math import inf
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from headworks.errors import Conflict, Unavailable
from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.stage.alarms import rule_delivery, shared_commits, topic_feed
from headworks.stage.kafka.topic_target import TopicTarget
from headworks.streams.client.connect import connect
from headworks.streams.client.dead_letters import REDRIVEN
from headworks.streams.log.record_batch import Record
from support.single_stage import SingleStage
from support.stages import catch_up, stages_by_hand, values
from support.waiting import TIMEOUT_S, wait_for


@pytest.fixture
def line(broker, monkeypatch):
    for name in ("CHECK_S", "WAIT_S_MIN"):
        monkeypatch.setattr(rule_delivery, name, 0.02)
    for name in ("INTERVAL_S_MAX", "TOPIC_CHECK_S"):
        monkeypatch.setattr(shared_commits, name, 0.0)
    monkeypatch.setattr(shared_commits, "SLEEP_S_MAX", 0.02)
    monkeypatch.setattr(topic_feed, "FETCH_S_MAX", 0.02)
    monkeypatch.setattr("headworks.stage.alarms.alert_rule.LISTED_S_MIN", 0.0)
    with connect(broker.address) as client, stages_by_hand(broker.address, monkeypatch) as process:
        yield SingleStage(broker.address, client, process)


def step_until(stage, is_reached):
    def has_reached():
        stage._step()
        return is_reached()

    wait_for(has_reached)


def rule_process(line, name, when, **settings):
    """A new process of one of several rules on the line's source."""
    rule = RuleSpec(name, when=when, **settings)
    return line.process(replace(line.spec, sql="", rule=rule, targets=(f"{line.target}.{name}",)))


def position(line, stage, partition=0):
    return line.client.committed(stage._route.target_group)[line.source, partition].offset


def defer_all(monkeypatch):
    """Let no shared commit become due."""
    monkeypatch.setattr(shared_commits.SharedCommits, "send_due", lambda *_: None)


def test_a_rule_fires_no_timer_before_it_has_caught_up(line):
    rule = RuleSpec("hot", when="n > 5", for_s=3600)
    line.run(sql="", rule=rule)
    line.send(9)
    stage = line.run(sql="", rule=rule)
    line.send(1)
    stage._rule.timers.now += 7200
    stage._check_at = 0.0
    stage._write_due()
    stage._step()
    assert line.output("state") == []


def test_a_rule_counts_skipped_records_once_and_commits_their_position(line, monkeypatch):
    stage = line.run(sql="", rule=RuleSpec("hot", when="n > 5"))
    line.send(1, 2)
    with monkeypatch.context() as patch:
        patch.setattr(shared_commits, "INTERVAL_S_MAX", inf)
        patch.setattr(shared_commits, "INTERVAL_S_MIN", inf)
        assert not wait_for(stage._read)[0].records
    stage._open()  # as after an error
    step_until(stage, lambda: stage.counts.received)
    line.send(9)
    step_until(stage, lambda: line.output("state"))
    assert (stage.counts, stage.progress.delivered) == (RecordCounts(received=3, delivered=3), 3)
    assert line.client.committed(stage._route.target_group)[line.source, 0].offset == 3


def test_a_rule_idles_only_without_state_and_its_wait_is_no_part_of_a_violation(line):
    stage = line.run(sql="", rule=RuleSpec("hot", when="n > 5", for_s=3))
    step_until(stage, stage._can_idle)
    stage.on_active = (active := threading.Event()).set
    stage._step()
    assert active.is_set()
    line.send(9)
    stage._ticked_at -= 4
    step_until(stage, lambda: stage.counts.received)
    assert not stage._can_idle()
    assert stage._rule.timers.now - msgspec.msgpack.decode(stage._store.entries[b":a"])[1] < 4


def test_a_rule_skips_only_records_that_it_would_receive_unchanged(line):
    stage, healthy = line.run(sql="", rule=RuleSpec("hot", when="n > 5")), Record(b"a", b'{"n": 1}')
    assert stage._skip(Frame([healthy]), 1)
    assert not stage._skip(Frame([healthy._replace(headers=((REDRIVEN, b"1"),))]), 2)
    stage._decoder = SimpleNamespace(for_batch=lambda *_: lambda record: record._replace(value=b'{"n": 9}'))
    assert not stage._skip(Frame([healthy]), 2)


def test_a_rule_reads_all_partitions(line):
    line.client.add_partitions(line.source, 2)
    line.run(sql="", rule=(rule := RuleSpec("hot", when="n > 5")))
    for key in "abcdef":
        line.send(1, 9, key=key)
    line.run(sql="", rule=rule)
    assert sorted(line.output("subject")) == list("abcdef")


def test_one_request_commits_the_positions_of_all_rules(line, monkeypatch):
    rules = [catch_up(rule_process(line, f"r{n}", when)) for n, when in enumerate(["n > 5", "n > 6", "n / 2 > 5"])]
    for rule in rules:
        rule._step()
    requests, commit, send_due = [], shared_commits.commit_shared, shared_commits.SharedCommits.send_due
    monkeypatch.setattr(shared_commits, "commit_shared", lambda *given: requests.append(given[1]) or commit(*given))
    monkeypatch.setattr(TopicTarget, "_write", None)
    defer_all(monkeypatch)
    line.send(1, 2, 3)
    for rule in rules:
        step_until(rule, lambda rule=rule: rule._positions[0].offset == 3)
    assert [(position(line, rule), rule.counts.received) for rule in rules] == [(0, 0)] * 3
    send_due(rules[0]._shared_commits, line.client)
    assert [(position(line, rule), rule.counts.received) for rule in rules] == [(3, 3)] * 3
    assert list(map(len, requests)) == [3]


def test_a_fenced_rule_finds_out_and_the_others_continue(line):
    old, other = (catch_up(rule_process(line, name, "n > 5")) for name in ("old", "other"))
    old._step()
    catch_up(rule_process(line, "old", "n > 5"))._close()
    line.send(1)
    with pytest.raises(Conflict):
        for _ in range(1000):
            old._step()
    step_until(other, lambda: other.counts.received)
    assert (position(line, old), old.counts.received, position(line, other)) == (0, 0, 1)


def test_an_alarm_commits_the_deferred_positions_of_other_partitions(line, monkeypatch, caplog):
    line.client.add_partitions(line.source, 2)
    rule = catch_up(rule_process(line, "hot", "n > 5"))
    rule._step()
    defer_all(monkeypatch)
    for partition, value in enumerate([b'{"n": 1}', b'{"n": 9}']):
        line.client.producer().append(line.source, [Record(b"k%d" % partition, value)], partition)
        step_until(rule, lambda partition=partition: rule._positions[partition].offset)
    assert (position(line, rule, 0), position(line, rule, 1), rule.counts.received) == (1, 1, 2)
    assert catch_up(rule_process(line, "hot", "n > 5"))._rule.has_subjects()


def test_a_failed_request_counts_nothing_and_a_reopened_rule_counts_once(line, monkeypatch):
    def fail(*_):
        raise Unavailable("the broker is restarting")

    rule = catch_up(rule_process(line, "hot", "n > 5"))
    line.send(1)
    step_until(rule, lambda: rule.counts.received and not rule._store.has_changes)
    with monkeypatch.context() as patch:
        defer_all(patch)
        line.send(2)
        step_until(rule, lambda: rule._commits.deferred)
    with monkeypatch.context() as patch:
        patch.setattr(shared_commits, "commit_shared", fail)
        rule._send_shared()
    assert (position(line, rule), rule.counts.received, rule._commits.is_recalled) == (1, 1, True)
    rule._close(will_retry=True)
    rule._open()
    step_until(rule, lambda: position(line, rule) == 2)
    assert rule.counts.received == 2


def test_a_rule_that_has_recovered_reports_no_backlog(line):
    rule = catch_up(rule_process(line, "hot", "n > 5"))
    for count in (1, 2):  # the second position is deferred
        line.send(1)
        step_until(rule, lambda: rule.counts.received == count and not rule._store.has_changes)  # noqa: B023
    rule._report(Unavailable("the broker is restarting"), 1)
    rule._close(will_retry=True)
    line.send(2)
    rule._open()
    step_until(rule, lambda: position(line, rule) == 3)
    rule._measure_backlog(at_once=True)
    assert rule.progress.waiting.records == 0


def test_records_that_a_rule_has_skipped_are_not_lost_if_its_wait_fails(line):
    rule = catch_up(rule_process(line, "hot", "n > 5"))
    line.send(1, 2, 3)
    assert rule._skip(Frame([Record(b"a", b'{"n": 1}')] * 3), 3)
    rule._send_shared()
    line.client.delete_records([(line.source, 0)])
    rule._report(Unavailable("the broker is restarting"), 1)
    assert (position(line, rule), rule.progress.lost) == (3, 0)


def test_a_dead_letter_is_committed_at_once(line, monkeypatch):
    rule = catch_up(rule_process(line, "hot", "json(n) > 5"))
    rule._step()
    defer_all(monkeypatch)
    line.send("{")
    step_until(rule, lambda: rule._positions[0].offset)
    assert (position(line, rule), rule.counts) == (1, RecordCounts(received=1, dead=1))


def test_a_stop_commits_the_deferred_position(line, monkeypatch):
    defer_all(monkeypatch)
    rule = rule_process(line, "hot", "n > 5")
    thread = threading.Thread(target=rule.run, args=(rule._route.stopping,))
    thread.start()
    wait_for(lambda: rule.alarms)
    line.send(1)
    wait_for(lambda: rule.counts.received)  # its first timestamps are stored at once
    line.send(2)
    wait_for(lambda: rule._commits.deferred)
    rule._route.stopping.set()
    thread.join(TIMEOUT_S)
    assert (position(line, rule), rule.counts.received) == (2, 2)


def test_a_sleeping_rule_commits_and_notices_a_new_partition(line, monkeypatch):
    rule = catch_up(rule_process(line, "hot", "n > 5"))
    step_until(rule, rule._can_idle)
    monkeypatch.setattr(shared_commits.SharedCommits, "sleep_s", lambda _: 2 * TIMEOUT_S)
    began_at = time.monotonic()

    def add_partition():
        line.send(1, 2)
        wait_for(lambda: rule.counts.received == 2)
        line.client.add_partitions(line.source, 2)

    threading.Thread(target=add_partition).start()
    with pytest.raises(Unavailable, match="partitions"):
        rule._step()
    assert position(line, rule) == 2 and time.monotonic() - began_at < 2 * TIMEOUT_S


def test_kills_around_own_and_shared_commits_lose_and_repeat_no_alarm(line, monkeypatch):
    rng, limits = random.Random(0), {"plain": ("n > 5", 5), "high": ("n > 8", 8), "computed": ("n + 1 > 6", 5)}
    rules = {name: catch_up(rule_process(line, name, when)) for name, (when, _) in limits.items()}
    deaths = []

    def or_die(function):
        def call(*arguments):
            fate = rng.choice(["before", "after", "", "", "", ""])
            result = None if fate == "before" else function(*arguments)
            if fate:
                deaths.append((function.__name__, fate))
                raise SystemExit
            return result

        return call

    def restart_worker():
        for name, (when, _) in limits.items():
            rules[name]._close()
            rules[name] = rule_process(line, name, when)
            while not rules[name]._is_resumed:
                with suppress(SystemExit):
                    rules[name]._open()

    readings = [rng.choice([1, 2, 3, 4, 7, 9]) for _ in range(40)]
    with monkeypatch.context() as patch:
        patch.setattr(TopicTarget, "_write", or_die(TopicTarget._write))
        patch.setattr(shared_commits, "commit_shared", or_die(shared_commits.commit_shared))
        for reading in readings:
            line.send(reading)
            try:
                for rule in rules.values():
                    rule._step()
            except SystemExit:
                restart_worker()
    assert len(set(deaths)) == 4
    for name, (when, limit) in limits.items():
        catch_up(rule_process(line, name, when))
        changes = [is_hot for was_hot, is_hot in pairwise([False, *(n > limit for n in readings)]) if was_hot != is_hot]
        states = [value["state"] for value in values(line.address, f"{line.target}.{name}")]
        assert states == ["firing" if is_hot else "resolved" for is_hot in changes]
