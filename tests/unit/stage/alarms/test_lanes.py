"""Rules share one lane, and one that is new, behind, slow or failing disturbs no other."""

import threading
from collections import Counter

import pytest

from headworks.errors import Unavailable
from headworks.model.signals.current_values import RuleStart
from headworks.model.stage.record_counts import RecordCounts
from headworks.records import frames
from headworks.stage.alarms import lane, lanes, starting_values
from headworks.streams.client.dead_letters import dead, redriven
from headworks.streams.log.record_batch import Record
from support.rule_lanes import RulesByHand, broker_for_rules, without_delays
from support.waiting import TIMEOUT_S, wait_for


@pytest.fixture
def stage(tmp_path, monkeypatch):
    without_delays(monkeypatch)
    monkeypatch.setattr(lane, "commit_interval_s", lambda _: 0.0)
    with broker_for_rules(tmp_path, monkeypatch) as client:
        client.create_topic("in", 1, {})
        yield RulesByHand(client)


@pytest.fixture
def decoded(monkeypatch):
    """How often each stored batch of readings was decoded."""
    counts, unpack_columns = Counter(), frames.unpack_columns

    def counted(batches):
        batches = list(map(bytes, batches))
        counts.update(batch for batch in batches if b'{"n": ' in batch and b"rule" not in batch)
        return unpack_columns(batches)

    monkeypatch.setattr(frames, "unpack_columns", counted)
    return counts


def started(stage, *names, **settings):
    runs = [stage.rule(name, **settings) for name in names]
    stage.settle(*runs)
    return runs


def test_rules_share_one_decoding_one_commit_and_one_report(stage, decoded, monkeypatch):
    runs = [stage.rule("hot", "n > 2"), stage.rule("sql", "n + 1 > 3"), stage.rule("quiet", "n > 9")]
    stage.settle(*runs)
    commits, reports, commit, post = [], [], lane.commit_shared, stage.post
    monkeypatch.setattr(lane, "commit_shared", lambda client, own: commits.append(len(own)) or commit(client, own))
    stage.post = lambda own: reports.append([report.token for report in own]) or post(own)
    stage.send(1, 2, 3, 4)
    stage.step()
    assert (list(decoded.values()), commits, reports) == ([1], [3], [["hot", "sql"]])
    assert [stage.results(name) for name in ("hot", "sql", "quiet")] == [["firing"], ["firing"], []]


def test_rules_that_start_together_share_the_current_values(stage, monkeypatch):
    requests = []
    monkeypatch.setattr(starting_values, "fetch_rule_start", lambda *given, **_: requests.append(given) or RuleStart())
    stage.send(9)
    runs = started(stage, "a", "b", "c")
    assert requests == [("",)] * 2  # before the backlog, and after it
    assert [run.delivery._rule.alarm_keys for run in runs] == [{b":a"}] * 3


def test_a_rule_judges_new_records_while_it_waits_for_the_current_values(stage, monkeypatch):
    (old,) = started(stage, "old")
    with monkeypatch.context() as patch:
        patch.setattr(starting_values, "fetch_rule_start", lambda *_, **__: RuleStart(is_settled=False))
        new = stage.rule("new")
        stage.send(9)
        stage.step_until(lambda: new.delivery.alarms and new.delivery.alarms.listed)
        assert new.delivery.alarms.is_starting and stage.lane_of(new) is not stage.lane_of(old)
    stage.settle(old, new)
    assert stage.results("new") == ["firing"]


def test_an_edited_rule_rejoins_the_others_which_are_never_reopened(stage):
    edited, other = started(stage, "edited", "other")
    producer = other.delivery._target._writers
    stage.send(7)
    stage.stop(edited)
    stage.send(8)
    stage.step()
    stage.settle(other, stage.rule("edited", "n > 8"))
    assert (stage.results("edited"), stage.results("other")) == (["firing", "resolved"], ["firing"])
    assert other.delivery._target._writers is producer


def test_rules_at_different_positions_in_one_frame_read_each_record_once(stage):
    runs = started(stage, "a", "b", "c")
    for run in runs:
        stage.send(9, 1)
        stage.stop(run)
    stage.send(9)
    runs = started(stage, "a", "b", "c")
    assert [run.delivery.counts.received for run in runs] == [5, 3, 1]
    assert [stage.results(name) for name in "abc"] == [["firing", "resolved"] * 3 + ["firing"]] * 3


def test_rules_that_are_far_behind_share_their_backlog_and_then_join_the_others(stage, monkeypatch, decoded):
    monkeypatch.setattr(lane, "NEAR_OFFSETS_MAX", 5)
    monkeypatch.setattr("headworks.stage.alarms.lane_reader.FRAME_RECORDS_MAX", 10)
    *behind, current = started(stage, "a", "b", "current")
    stage.stop(*behind)
    for _ in range(10):
        stage.send(*[1] * 9, 9)
    stage.step_until(lambda: current.delivery.counts.received == 100)
    stage.stop(current)
    decoded.clear()
    *behind, current = runs = [stage.rule(name) for name in ("a", "b", "current")]
    for _ in range(3):
        stage.step()
    assert current.delivery.alarms and stage.lane_of(behind[0]) is stage.lane_of(behind[1]) is not stage.lane_of(
        current
    )
    stage.settle(*runs)
    stage.step_until(lambda: all(run.delivery.counts.received == 100 for run in behind))
    assert set(decoded.values()) == {1}
    assert [stage.results(name).count("firing") for name in "ab"] == [10, 10]


def test_a_lane_does_not_join_one_that_has_read_further(stage):
    first, second = started(stage, "first", "second")
    late = stage.rule("late")
    stage.attend()
    stage.lane_of(late).step()
    stage.send(9)
    stage.lane_of(first).step()
    stage.merge(stage.lane_of(late))
    assert stage.lane_of(late) is not stage.lane_of(first)
    stage.settle(first, second, late)
    assert stage.results("late") == ["firing"]


def test_the_others_leave_a_stuck_rule_and_keep_their_prepared_commits(stage, monkeypatch):
    before, stuck, after = started(stage, "before", "stuck", "after")
    released, apply, shared = threading.Event(), stuck.delivery._rule.apply, stage.lane_of(stuck)
    monkeypatch.setattr(stuck.delivery._rule, "apply", lambda *given: released.wait(TIMEOUT_S) and apply(*given))
    stage.send(9)
    (thread := threading.Thread(target=shared.step)).start()
    wait_for(lambda: shared.turn and shared.turn.run is stuck)
    stage.attend()
    assert stage.lane_of(after) is shared
    with monkeypatch.context() as patch:
        patch.setattr(lanes, "STUCK_S", -2 * lane.TURN_S_MAX)
        stage.attend()
    stage.send(1)
    for _ in range(3):
        stage.lane_of(after).step()
    assert [stage.results(name) for name in ("before", "after")] == [["firing", "resolved"]] * 2
    assert stage.results("stuck") == [] and list(shared.runs) == [stuck]
    released.set()
    thread.join(TIMEOUT_S)
    stage.step()
    assert stage.results("stuck") == ["firing", "resolved"] and stage.lane_of(stuck) is shared
    shared._aside_until = 0.0
    stage.settle(before, stuck, after)
    assert before.delivery.counts.received == 2 and not before.delivery.progress.problem


def test_a_slow_rule_is_set_aside(stage, monkeypatch):
    slow, other = started(stage, "slow", "other")
    stage.send(9)
    with monkeypatch.context() as patch:
        patch.setattr(lane, "TURN_S_MAX", -1.0)
        stage.step()
    for _ in range(3):
        stage.step()
    assert stage.lane_of(slow) is not stage.lane_of(other)
    assert stage.results("slow") == stage.results("other") == ["firing"]


def test_a_fenced_rule_writes_nothing_and_the_others_continue(stage):
    old, other = started(stage, "old", "other")
    stage.client.transactions("main.alert-old.to.alerts.old:all")
    stage.send(9)
    stage.step()
    assert (stage.results("old"), stage.results("other")) == ([], ["firing"])
    assert old.delivery.progress.problem and old.delivery.progress.waiting.records == 1
    assert stage.lane_of(old) is None and not other.delivery.progress.problem


def test_a_rule_with_a_bug_ends_alone(stage, monkeypatch, caplog):
    broken, other = started(stage, "broken", "other")
    monkeypatch.setattr(broken.delivery._rule, "apply", None)
    stage.send(9)
    stage.step()
    assert (broken.exit_status, other.exit_status, stage.results("other")) == (1, None, ["firing"])
    assert "the rule has failed" in caplog.text


def test_an_unavailable_topic_costs_two_timeouts_however_many_rules_there_are(stage, monkeypatch):
    runs, attempts = [stage.rule(f"r{number}") for number in range(10)], []

    def fail(*_):
        attempts.append(1)
        raise Unavailable("the broker is restarting")

    with monkeypatch.context() as patch:
        patch.setattr(type(stage.client), "ask", fail)
        stage.step()
    assert all("restarting" in run.delivery.progress.problem for run in runs) and len(attempts) <= 4
    stage.settle(*runs)
    assert not any(run.delivery.progress.problem for run in runs)


def test_a_rule_that_waits_for_its_retry_stops_at_once(stage):
    (run,) = started(stage, "hot")
    stage.lane_of(run)._fail_all(Unavailable("the broker is restarting"))
    run.retry_at = float("inf")
    stage.stop(run)
    assert run.exit_status == 0


def test_rules_notice_a_new_partition_and_read_it(stage):
    by_key, by_field = stage.rule("key"), stage.rule("field", by="n")
    stage.settle(by_key, by_field)
    stage.client.add_partitions("in", 2)
    stage.step()
    assert not (by_key.delivery.progress.problem or stage.lane_of(by_key))
    stage.send(8, key=b"a", partition=0)
    stage.send(9, key=b"b", partition=1)
    stage.step_until(lambda: len(stage.results("key")) == len(stage.results("field")) == 2)
    assert (sorted(stage.results("key", "subject")), sorted(stage.results("field", "subject"))) == (
        ["a", "b"],
        ["8", "9"],
    )
    assert stage.lane_of(by_key) is not stage.lane_of(by_field), "they need the records in different orders"


def test_a_rule_moves_to_another_topic(stage):
    (run,) = started(stage, "hot")
    stage.send(9)
    stage.stop(run)
    stage.client.create_topic("other", 1, {})
    stage.settle(stage.rule("hot", topic="other"))
    stage.client.producer().append("other", [Record(b"b", b'{"n": 9}')])
    stage.step()
    assert stage.results("hot", "subject") == ["a", "b"]


def test_rules_on_some_keys_count_the_others_as_filtered(stage):
    runs = [stage.rule("a", key="a*"), stage.rule("b", key="b1")]
    for key in (b"a", b"b1"):
        stage.send(1, key=key)
    stage.settle(*runs)
    records = [Record(b"other", b'{"n": 9}')] * 20 + [Record(b"a1", b'{"n": 9}'), Record(b"b1", b'{"n": 1}')]
    stage.client.producer().append("in", records)
    expected = RecordCounts(received=24, delivered=2, filtered=22)
    stage.step_until(lambda: all(run.delivery.counts == expected for run in runs))
    assert (stage.results("a", "subject"), stage.results("b", "subject")) == (["a1"], [])


def test_a_redriven_dead_letter_reaches_only_its_own_rule(stage):
    started(stage, "own", "other")
    letter = dead(Record(b"a", b'{"n": 9}', offset=0), ("in", 0), "main.alert-own.to.alerts.own", 1, "failed")
    stage.client.producer().append("in", [redriven(letter, "in", "main.alert-own.to.alerts.own")])
    stage.step()
    assert (stage.results("own"), stage.results("other")) == (["firing"], [])


def test_a_stop_interrupts_a_slow_query_and_keeps_its_record(stage, monkeypatch):
    endless = "(with recursive c(i) as (select 1 union all select i + 1 from c where n = 7) select count(*) from c) > 1"
    stage.settle(slow := stage.rule("slow", endless), other := stage.rule("other"))
    monkeypatch.setattr("headworks.records.sql.record_query.QUERY_S_MAX", 10 * TIMEOUT_S)
    shared = stage.lane_of(slow)
    stage.send(7)
    (thread := threading.Thread(target=shared.step)).start()
    wait_for(lambda: shared.turn and shared.turn.run is slow)
    slow.stopping.set()
    with monkeypatch.context() as patch:
        patch.setattr(lanes, "STUCK_S", -2 * lane.TURN_S_MAX)
        stage.attend()
    thread.join(TIMEOUT_S)
    stage.step_until(lambda: other.delivery.counts.received)
    assert (slow.exit_status, slow.delivery.progress.dead, stage.position("slow")) == (0, 0, 0)
    stage.settle(stage.rule("slow"))
    assert stage.results("slow") == stage.results("other") == ["firing"]
