"""The commits of rules and the positions that they defer, step by step against a broker in process."""

import random
from collections import Counter
from itertools import pairwise
from types import SimpleNamespace

import msgspec
import pytest

from headworks.errors import Unavailable
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.stage.alarms import lane, rule_delivery
from headworks.stage.alarms.rule_delivery import RuleDelivery
from headworks.streams.client.dead_letters import REDRIVEN
from headworks.streams.log.record_batch import Record
from support.latest import reading
from support.rule_lanes import RulesByHand, broker_for_rules, without_delays

PLAIN, SQL = "n > 5", "n + 1 > 6"


@pytest.fixture
def stage(tmp_path, monkeypatch):
    """No deferred position becomes due."""
    without_delays(monkeypatch)
    monkeypatch.setattr(lane, "commit_interval_s", lambda _: 1e12)
    with broker_for_rules(tmp_path, monkeypatch) as client:
        client.create_topic("in", 1, {})
        yield RulesByHand(client)


@pytest.fixture
def requests(monkeypatch):
    """The number of transactions in each shared commit."""
    sizes, commit = [], lane.commit_shared
    monkeypatch.setattr(lane, "commit_shared", lambda client, own: sizes.append(len(own)) or commit(client, own))
    return sizes


def running(stage, name="hot", when=PLAIN, **settings):
    """A rule that has stored the first timestamps of its keys, which it does at once."""
    stage.send(1)
    stage.settle(run := stage.rule(name, when, **settings))
    stage.step()
    return run


def fail_commits(patch, *, is_committed):
    def commit_and_fail(client, commits, commit=lane.commit_shared):
        if is_committed:
            commit(client, commits)
        raise Unavailable("the broker is restarting")

    patch.setattr(lane, "commit_shared", commit_and_fail)


@pytest.mark.parametrize("when", [PLAIN, SQL])
def test_a_deferred_position_is_committed_when_it_is_due_or_with_an_alarm(stage, requests, when):
    rule = running(stage, when=when).delivery
    requests.clear()
    for n in (2, 3):
        stage.send(n)
        stage.step()
    assert (requests, stage.position("hot"), rule.counts.received, rule._target.written[0].offset) == ([], 1, 1, 3)
    rule._commit_at = 0.0
    stage.step()
    assert (requests, stage.position("hot"), rule.counts.received) == ([1], 3, 3)
    for n in (4, 9):
        stage.send(n)
        stage.step()
    assert (stage.results("hot"), stage.position("hot"), rule.counts.received) == (["firing"], 5, 5)
    assert rule._commit_at == float("inf")


def test_a_position_becomes_due_within_the_commit_interval(stage, monkeypatch):
    running(stage)
    monkeypatch.setattr(lane, "commit_interval_s", lambda _: 0.0)
    stage.send(2)
    stage.step_until(lambda: stage.position("hot") == 2)


def test_positions_alone_cost_a_bounded_number_of_commits():
    assert [lane.commit_interval_s(rules) for rules in (1, 10, 11, 50, 200, 2000)] == [1, 1, 2, 5, 5, 50]


def test_nothing_is_counted_or_reported_before_the_commit(stage, monkeypatch):
    rule, commit, before, reported = running(stage).delivery, lane.commit_shared, [], []

    def observed(*arguments):
        before.append((stage.results("hot"), rule.counts.received, rule.alarms.listed, list(reported)))
        return commit(*arguments)

    post = stage.post
    stage.post = lambda reports: reported.extend(reports) or post(reports)
    monkeypatch.setattr(lane, "commit_shared", observed)
    stage.send(9)
    stage.step()
    assert before == [([], 1, [], [])]
    assert (rule.counts.received, [alarm.key for alarm in rule.alarms.listed]) == (2, ["a"])
    assert [list(report.alarms.alarms) for report in reported] == [["a"]]


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_failed_commit_neither_loses_nor_repeats_an_alarm(stage, monkeypatch, is_committed):
    run = running(stage)
    stage.send(2)
    stage.step()
    stage.send(9)
    with monkeypatch.context() as patch:
        fail_commits(patch, is_committed=is_committed)
        stage.step()
    assert "restarting" in run.delivery.progress.problem
    assert (run.delivery.counts.received, run.delivery.alarms.listed) == (1, [])
    stage.send(8, 1)
    stage.step_until(lambda: not run.delivery.progress.problem)
    assert (stage.results("hot"), stage.position("hot")) == (["firing", "resolved"], 5)


def test_failures_and_kills_at_each_step_lose_and_repeat_no_alarm(stage, monkeypatch):
    chance, failures, readings = random.Random(0), Counter(), []

    class Killed(BaseException):
        pass

    def or_fail(function):
        def call(*arguments):
            moment = chance.choice(["before", "after", *[""] * 14])
            result = None if moment == "before" else function(*arguments)
            if moment:
                error = chance.choice([Killed(), Unavailable("the broker is restarting")])
                failures[function.__name__, moment, type(error)] += 1
                raise error
            return result

        return call

    def started():
        created = RulesByHand(stage.client)
        return created, [created.rule("plain", PLAIN), created.rule("sql", SQL)]

    stage, runs = started()
    stage.settle(*runs)
    with monkeypatch.context() as patch:
        patch.setattr(lane, "commit_shared", or_fail(lane.commit_shared))
        for name in ("open", "take_turn", "confirm_turn", "end_turn"):
            patch.setattr(RuleDelivery, name, or_fail(getattr(RuleDelivery, name)))
        while len(failures) < 20:
            readings.append(chance.choice([1, 2, 3, 4, 7, 9]))
            stage.send(readings[-1])
            try:
                stage.step()
            except Killed:
                stage, runs = started()
    stage.step_until(lambda: all(run.delivery.offered.get(0, (0,))[0] == len(readings) for run in runs))
    stage.step()
    changes = [is_hot for was_hot, is_hot in pairwise([False, *(n > 5 for n in readings)]) if was_hot != is_hot]
    for name in ("plain", "sql"):
        assert stage.results(name) == ["firing" if is_hot else "resolved" for is_hot in changes]


def test_a_change_of_state_without_an_alarm_is_not_deferred(stage):
    running(stage, for_s=3600)
    stage.send(9)
    stage.step()
    assert (stage.results("hot"), stage.position("hot")) == ([], 2)


def test_a_dead_letter_is_committed_at_once(stage):
    stage.settle(run := stage.rule("hot", "json(n) > 5"))
    stage.send("{")
    stage.step()
    assert (stage.position("hot"), run.delivery.counts) == (1, RecordCounts(received=1, dead=1))


def test_skipped_records_need_no_turn_and_a_stop_commits_their_position(stage, monkeypatch):
    run = running(stage)
    with monkeypatch.context() as patch:
        patch.setattr(run.delivery, "begin_turn", None)
        stage.send(2, 3)
        stage.step()
    assert (stage.position("hot"), run.delivery.counts.received) == (1, 1)
    stage.stop(run)
    assert (stage.position("hot"), run.delivery.counts) == (3, RecordCounts(received=3, delivered=3))
    assert run.exit_status == 0


def test_a_reopened_rule_counts_its_deferred_records_once(stage, monkeypatch):
    run = running(stage)
    stage.send(2)
    stage.step()
    stage.lane_of(run)._fail_all(Unavailable("the broker is restarting"))
    stage.step_until(lambda: not run.delivery.progress.problem)
    assert (run.delivery.counts, run.delivery.progress.delivered) == (RecordCounts(received=2, delivered=2), 2)
    assert stage.position("hot") == 2, "a rule with a problem defers nothing"
    run.delivery._measure_backlog(at_once=True)
    assert run.delivery.progress.waiting.records == 0


def test_an_alarm_commits_the_deferred_position_of_each_partition(stage):
    stage.client.add_partitions("in", 3)
    running(stage)
    for partition, n in enumerate((1, 1, 9)):
        stage.send(n, key=b"%d" % partition, partition=partition)
        stage.step()
    assert [stage.position("hot", partition) for partition in range(3)] == [2, 1, 1]


def test_a_rule_that_cannot_share_a_commit_makes_its_own(stage, requests):
    running(stage).delivery.may_share_commit = False  # as with an external cluster
    requests.clear()
    stage.send(9)
    stage.step()
    assert (stage.results("hot"), stage.position("hot"), requests) == (["firing"], 2, [])


def test_a_rule_fires_no_timer_before_it_has_caught_up(stage, monkeypatch):
    run = running(stage, for_s=3600)
    stage.send(9)
    stage.step()
    stage.send(1)
    run.delivery._rule.timers.now += 7200
    with monkeypatch.context() as patch:
        patch.setattr(stage.lane_of(run)._reader, "next_batches", lambda _: [])
        stage.step()
    stage.step()
    assert stage.results("hot") == []


def test_a_rule_idles_only_without_state_and_its_wait_is_no_part_of_a_violation(stage):
    rule = running(stage, for_s=3).delivery
    assert rule.is_idle
    stage.send(9)
    rule._ticked_at -= 4
    stage.step()
    assert not rule.is_idle
    assert rule._rule.timers.now - msgspec.msgpack.decode(rule._store.entries[b":a"])[1] < 4


def test_a_rule_skips_only_records_that_it_would_receive_unchanged(stage):
    rule, healthy = running(stage).delivery, Record(b"b", b'{"n": 1}')
    assert rule._skip(Frame([healthy]))
    assert rule._skip(Frame([healthy._replace(headers=((REDRIVEN, b"1"),))])) is None
    rule._shared.decoder = SimpleNamespace(for_batch=lambda *_: lambda record: record._replace(value=b'{"n": 9}'))
    assert rule._skip(Frame([healthy])) is None


def test_a_report_identifies_the_keys_of_its_warning(stage):
    """Otherwise the next report seems to add them, which repeats the alert."""
    stage.settle(run := stage.rule("hot", "n > high"))
    stage.send(9)
    stage.step_until(lambda: "cannot check" in run.delivery.warning)
    assert len(run.status().target.alarms.undecided) == 1


def test_a_rule_keeps_the_other_keys_readings_across_a_restart(stage, monkeypatch):
    monkeypatch.setattr(rule_delivery, "HISTORY_S", 1e9)
    monkeypatch.setattr("headworks.stage.transforms.latest_values.DEFAULT_LATE_S", 1e-9)
    when, producer = "flow - latest('out', 'flow', '10s') > 5", stage.client.producer()
    producer.append("in", [reading("in", 0, flow=50), reading("out", 0, flow=50), reading("out", 1, flow=40)])
    stage.settle(stage.rule("leak", when, key="in"))
    assert stage.results("leak") == []
    producer.append("in", [reading("in", 2, flow=50)])
    restarted = RulesByHand(stage.client)
    restarted.settle(restarted.rule("leak", when, key="in"))
    assert stage.results("leak", "text") == ["in: flow - out.flow is 10, above 5"]
