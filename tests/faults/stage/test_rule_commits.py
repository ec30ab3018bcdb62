"""The delivery of an alert rule, and the positions that it defers, against a real broker."""

import threading
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from headworks.errors import Conflict, Unavailable
from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.stage.alarms import rule_delivery
from headworks.stage.alarms.shared_reports import SharedReports
from headworks.streams.client.connect import connect
from headworks.streams.client.dead_letters import REDRIVEN
from headworks.streams.log.record_batch import Record
from support.single_stage import SingleStage
from support.stages import catch_up, stages_by_hand
from support.waiting import TIMEOUT_S, wait_for


@pytest.fixture
def line(broker, monkeypatch):
    for name in ("CHECK_S", "READ_S"):
        monkeypatch.setattr(rule_delivery, name, 0.02)
    monkeypatch.setattr(SharedReports, "interval_s", 0.0)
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
    """Let no deferred position become due."""
    monkeypatch.setattr(SharedReports, "interval_s", 1e12)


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


def test_a_reopened_rule_counts_its_deferred_records_once(line, monkeypatch):
    rule = catch_up(rule_process(line, "hot", "n > 5"))
    line.send(1)
    step_until(rule, lambda: rule.counts.received and not rule._store.has_changes)
    with monkeypatch.context() as patch:
        defer_all(patch)
        line.send(2)
        step_until(rule, lambda: rule._deferred)
    assert (position(line, rule), rule.counts.received) == (1, 1)
    rule._close(will_retry=True)
    rule._open()
    step_until(rule, lambda: position(line, rule) == 2)
    assert (rule.counts, rule.progress.delivered) == (RecordCounts(received=2, delivered=2), 2)


def test_a_rule_idles_only_without_state_and_its_wait_is_no_part_of_a_violation(line):
    stage = line.run(sql="", rule=RuleSpec("hot", when="n > 5", for_s=3))
    step_until(stage, stage._can_idle)
    stage.on_active = (active := threading.Event()).set
    stage._step()
    line.send(9)
    stage._ticked_at -= 4
    step_until(stage, lambda: stage.counts.received)
    assert active.is_set() and not stage._can_idle()
    assert stage._rule.timers.now - msgspec.msgpack.decode(stage._store.entries[b":a"])[1] < 4


def test_a_rule_skips_only_records_that_it_would_receive_unchanged(line):
    stage, healthy = line.run(sql="", rule=RuleSpec("hot", when="n > 5")), Record(b"a", b'{"n": 1}')
    assert stage._skip(Frame([healthy]))
    assert stage._skip(Frame([healthy._replace(headers=((REDRIVEN, b"1"),))])) is None
    stage._decoder = SimpleNamespace(for_batch=lambda *_: lambda record: record._replace(value=b'{"n": 9}'))
    assert stage._skip(Frame([healthy])) is None


def test_rules_share_the_current_values_unless_they_are_older_than_their_position(line):
    first, second, late = (rule_process(line, name, "n > 5") for name in "abc")
    first._open()
    second._open()
    line.send(9)
    first._check_timers()
    second._check_timers()
    assert first._current.frame is second._current.frame
    late._open()
    late._check_timers()
    assert late._current.frame is not first._current.frame
    for rule in (first, second, late):
        step_until(rule, lambda rule=rule: not rule._rule.is_starting and rule.alarms)
        assert rule._rule.alarm_keys == {b":a"}


def test_rules_that_have_missed_a_large_snapshot_gather_for_the_next(line, monkeypatch):
    monkeypatch.setattr("headworks.stage.alarms.shared_start.PAUSE_S_PER_BYTE", 1000.0)
    monkeypatch.setattr("headworks.stage.alarms.shared_start.PAUSE_S_MAX", 1000.0)
    monkeypatch.setattr("headworks.stage.alarms.shared_start._pauses", pauses := {})
    first, *late = (rule_process(line, name, "n > 5") for name in "abc")
    first._open()
    line.send(9)
    assert first._fetch_current() is not None
    for rule in late:
        rule._open()
        assert rule._fetch_current() is None
    pauses.clear()
    second, third = (rule._fetch_current() for rule in late)
    assert second.frame is third.frame


def test_rules_with_different_keys_take_turns_with_the_current_values(line, monkeypatch):
    monkeypatch.setattr("headworks.stage.alarms.shared_start.HELD_VALUES_MAX", 1)
    first, second = (rule_process(line, name, "n > 5", key=f"*{name}") for name in "ab")
    first._open()
    second._open()
    line.send(9)
    first._check_timers()
    second._check_timers()
    assert first._current is not None and second._current is None
    for rule in (first, second):
        step_until(rule, lambda rule=rule: not rule._rule.is_starting)


def test_a_rule_reads_all_partitions(line):
    line.client.add_partitions(line.source, 2)
    line.run(sql="", rule=(rule := RuleSpec("hot", when="n > 5")))
    for key in "abcdef":
        line.send(1, 9, key=key)
    line.run(sql="", rule=rule)
    assert sorted(line.output("subject")) == list("abcdef")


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


def test_a_dead_letter_is_committed_at_once(line, monkeypatch):
    rule = catch_up(rule_process(line, "hot", "json(n) > 5"))
    rule._step()
    defer_all(monkeypatch)
    line.send("{")
    step_until(rule, lambda: rule._positions[0].offset)
    assert (position(line, rule), rule.counts) == (1, RecordCounts(received=1, dead=1))


def test_a_stop_commits_the_deferred_position(line, monkeypatch):
    rule = rule_process(line, "hot", "n > 5")
    thread = threading.Thread(target=rule.run, args=(rule._route.stopping,))
    thread.start()
    wait_for(lambda: rule.alarms)
    line.send(1)
    wait_for(lambda: rule.counts.received)  # its first timestamps are stored at once
    defer_all(monkeypatch)
    line.send(2)
    wait_for(lambda: rule._deferred)
    rule._route.stopping.set()
    thread.join(TIMEOUT_S)
    assert (position(line, rule), rule.counts.received) == (2, 2)


def test_a_report_identifies_the_keys_of_its_warning(line, monkeypatch):
    """Otherwise the next report seems to add them, which repeats the alert."""
    stage, reported = line.run(sql="", rule=RuleSpec("hot", when="n > high")), []
    step_until(stage, lambda: stage.alarms)
    monkeypatch.setattr(stage._reports, "send", lambda: reported.append((stage.warning, stage.alarms.undecided)))
    line.send(9)
    step_until(stage, lambda: "cannot check" in stage.warning)
    assert [len(undecided) for warning, undecided in reported if "cannot check" in warning] == [1]
