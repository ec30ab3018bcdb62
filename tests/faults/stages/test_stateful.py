"""The changelog of a stateful stage, and lookups in topics, against a real broker."""

from __future__ import annotations

import json
import random
import sqlite3
import threading
import time
import uuid
from contextlib import closing, suppress
from itertools import pairwise

import msgspec
import pytest
from msgspec.structs import replace

from headworks.errors import Conflict, Unavailable
from headworks.model.alert_rules import RuleSpec
from headworks.model.record_counts import RecordCounts
from headworks.model.stages import StageSpec, StateSpec
from headworks.records.truncation import truncate_marker
from headworks.stage.kafka.topic_target import TopicTarget
from headworks.stage.rules import rule_delivery
from headworks.stage.rules.decoded_batch import DecodedBatch
from headworks.stage.transforms import lookups
from headworks.streams.client.connect import connect
from headworks.streams.client.dead_letters import REDRIVEN
from headworks.streams.client.topics import empty
from headworks.streams.log.record_batch import Record
from support.stages import catch_up, produce, stages_by_hand, values
from support.waiting import wait_for

SUM = "select n + coalesce(last_output.sum, 0) as sum, note from records"


class Line:
    def __init__(self, address, client, process):
        self.address, self.client, self.process = address, client, process
        self.source, self.target = (f"t{uuid.uuid4().hex[:8]}" for _ in range(2))
        self.spec = StageSpec(self.source, (self.target,), SUM)
        client.create_topic(self.source, 1, {})

    def send(self, *numbers, key="a", **fields):
        produce(self.address, self.source, [{"key": key, "n": n, **fields} for n in numbers])

    def run(self, **changes):
        return catch_up(self.process(replace(self.spec, **changes)))

    def output(self, field="sum"):
        return [value[field] for value in values(self.address, self.target)]


@pytest.fixture
def line(broker, monkeypatch):
    monkeypatch.setattr(lookups, "TIME_FRACTION", float("inf"))
    with connect(broker.address) as client, stages_by_hand(broker.address, monkeypatch) as process:
        yield Line(broker.address, client, process)


def test_a_fenced_process_changes_nothing_and_reloads_the_state(line):
    line.send(1)
    old = line.run()
    line.send(2)
    line.run()
    with pytest.raises(Conflict):
        old._step()
    line.send(4)
    catch_up(old)
    assert line.output() == [1, 3, 7]


def test_a_record_that_the_target_rejects_leaves_no_trace_in_the_state(line):
    line.client.create_topic(line.target, 1, {"max.message.bytes": "2000"})
    line.send(1, 2)
    line.send(100, note="x" * 3000)
    line.send(4)
    assert line.run().counts == RecordCounts(received=4, delivered=3, dead=1)
    line.send(8)
    line.run()
    assert line.output() == [1, 3, 7, 15]


@pytest.mark.parametrize(("offset", "again"), [(0, [1, 3, 7]), (1, [2, 6]), (3, [])])
def test_a_rewound_stage_does_not_use_state_from_its_future(line, caplog, offset, again):
    line.send(1, 2, 4)
    line.client.commit_offsets(line.run()._route.target_group, {(line.source, 0): offset})
    line.run()
    assert line.output() == [1, 3, 7, *again]
    assert ("moved back" in caplog.text) == (offset == 1)


def test_a_truncated_changelog_is_an_incident(line, caplog):
    line.send(1)
    running = line.run()
    empty(line.client, running._topic)
    line.send(1, key="b")
    running._step()
    assert "may be wrong" not in caplog.text
    line.run()
    assert "may be wrong" in caplog.text


def test_a_full_state_stops_the_stage_without_loss(line):
    for key in "abcdefgha":
        line.send(1, key=key)
    with pytest.raises(Conflict, match="exceeds"):
        line.run(state=StateSpec(size_bytes_max=500))
    line.run()
    assert line.output() == [1] * 8 + [2]


def test_a_lookup_follows_its_topic(line):
    line.client.create_topic(owners := f"{line.source}.owners", 3, {"cleanup.policy": "compact"})
    sql = "select owners.name from records left join owners using (key)"
    stage = line.run(sql=sql, lookups={"owners": f"{owners}?every=0s"})
    line.send(1)
    with pytest.raises(Unavailable, match="no rows"):
        stage._step()
    for name in ("first", "second", None):
        value = name and json.dumps({"name": name}).encode()
        line.client.producer().append(owners, [Record(b"a", value), Record(b"b", b"{}")])
        catch_up(stage)
        line.send(1)
    assert line.output("name") == ["first", "second", None]


def test_a_lookup_in_captured_changes_is_emptied_by_a_truncation(line):
    line.client.create_topic(owners := f"{line.source}.owners", 1, {"cleanup.policy": "compact"})
    line.client.producer().append(owners, [Record(b"a", b"{}"), truncate_marker(["id"], 0, 0), Record(b"b", b"{}")])
    line.send(1)
    line.run(sql="select count(*) as sum from owners", lookups={"owners": owners})
    assert line.output() == [1]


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


@pytest.fixture
def brief_waits(monkeypatch):
    for name in ("CHECK_S", "WAIT_S_MIN", "QUIET_S_MIN", "QUIET_S_MAX"):
        monkeypatch.setattr(rule_delivery, name, 0.02)
    monkeypatch.setattr("headworks.stage.rules.alert_rule.LISTED_S_MIN", 0.0)


def step_until(stage, is_reached):
    def has_reached():
        stage._step()
        return is_reached()

    wait_for(has_reached)


@pytest.mark.usefixtures("brief_waits")
def test_a_rule_counts_skipped_records_once_and_commits_their_position(line):
    stage = line.run(sql="", rule=RuleSpec("hot", when="n > 5"))
    line.send(1, 2)
    assert not wait_for(stage._read)[0].records
    stage._open()  # as after an error
    step_until(stage, lambda: stage.counts.received)
    line.send(9)
    step_until(stage, lambda: line.output("state"))
    assert (stage.counts, stage.progress.delivered) == (RecordCounts(received=3, delivered=3), 3)
    assert line.client.committed(stage._route.target_group)[line.source, 0].offset == 3


@pytest.mark.usefixtures("brief_waits")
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
    assert stage._skip(None, DecodedBatch([healthy]))
    assert not stage._skip(None, DecodedBatch([healthy._replace(headers=((REDRIVEN, b"1"),))]))
    assert not stage._skip(lambda record: record._replace(value=b'{"n": 9}'), DecodedBatch([healthy]))


def test_a_rule_reads_all_partitions(line):
    line.client.add_partitions(line.source, 2)
    line.run(sql="", rule=(rule := RuleSpec("hot", when="n > 5")))
    for key in "abcdef":
        line.send(1, 9, key=key)
    line.run(sql="", rule=rule)
    assert sorted(line.output("subject")) == list("abcdef")


@pytest.mark.usefixtures("brief_waits")
def test_kills_around_the_commits_of_a_rule_lose_and_repeat_no_alarm(line, monkeypatch):
    rule, rng, write = RuleSpec("hot", when="n > 5"), random.Random(0), TopicTarget._write
    stage = line.run(sql="", rule=rule)

    def write_or_die(*arguments):
        if (fate := rng.choice(["before", "after", "", ""])) != "before":
            write(*arguments)
        if fate:
            raise SystemExit

    readings = [rng.choice([1, 2, 3, 9]) for _ in range(40)]
    with monkeypatch.context() as patch:
        patch.setattr(TopicTarget, "_write", write_or_die)
        for reading in readings:
            line.send(reading)
            try:
                stage._step()
            except SystemExit:
                stage._close()
                stage = line.process(replace(line.spec, sql="", rule=rule))
                while not stage._is_resumed:
                    with suppress(SystemExit):
                        stage._open()
    line.run(sql="", rule=rule)
    changes = [is_hot for was_hot, is_hot in pairwise([False, *(n > 5 for n in readings)]) if was_hot != is_hot]
    assert line.output("state") == ["firing" if is_hot else "resolved" for is_hot in changes]


STEP = "select n - coalesce(previous.n, -1) as step from records"


def send_readings(line, numbers, skew_ms=0):
    """Eight meters count up, in batches of random size. The clock of each is `skew_ms` behind the one before."""
    start_ms, rng = (int(time.time()) // 86400 - 2) * 86_400_000, random.Random(0)
    records = [
        Record(b"m%d" % meter, b'{"n":%d}' % n, (), start_ms + n - meter * skew_ms)
        for n in numbers
        for meter in range(8)
    ]
    with connect(line.address) as client:
        producer = client.producer()
        while records:
            count = rng.randint(1, 900)
            producer.append(line.source, records[:count])
            del records[:count]


def test_keys_that_moved_between_partitions_keep_their_order(line):
    send_readings(line, range(300))
    for count in (2, 3):
        line.client.add_partitions(line.source, count)
        send_readings(line, range(450 * count - 600, 450 * count - 150))
    interrupted = line.process(replace(line.spec, sql=STEP))
    interrupted._open()
    interrupted._step()
    assert not line.run(sql=STEP).warning
    assert line.output("step") == [1] * 9600


@pytest.mark.parametrize("restarts", [False, True])
def test_partitions_added_during_a_backlog_need_no_synchronized_clocks(line, restarts):
    send_readings(line, range(1), skew_ms=60_000)
    line.run(sql=STEP)
    send_readings(line, range(1, 300), skew_ms=60_000)
    line.client.add_partitions(line.source, 3)
    send_readings(line, range(300, 400), skew_ms=60_000)
    if restarts:
        line.process(replace(line.spec, sql=STEP))._open()
    line.run(sql=STEP)
    assert line.output("step") == [1] * 3200


def test_a_rejected_record_among_alternating_partitions(line):
    line.client.create_topic(line.target, 1, {"max.message.bytes": "2000"})
    line.client.add_partitions(line.source, 2)
    now_ms = int(time.time() * 1000)
    notes = ["x" * 3000 * (n == 3) for n in range(8)]
    records = [Record(b"a", json.dumps({"n": n, "note": notes[n]}).encode(), (), now_ms + n) for n in range(8)]
    for partition in (0, 1):
        line.client.producer().append(line.source, records[partition::2], partition)
    assert line.run().counts == RecordCounts(received=8, delivered=7, dead=1)
    assert line.output() == [0, 1, 3, 7, 12, 18, 25]


class Customers:
    """A lookup table that is due only once an hour, and the times at which it was read."""

    def __init__(self, path):
        self.path, self.reads = path, []
        self.lookups = {"customers": f"sqlite:{path}?table=customers&every=1h"}
        self.execute("create table customers(id integer, name text); insert into customers values (1, 'old')")

    def execute(self, sql):
        with closing(sqlite3.connect(self.path)) as database:
            database.executescript(sql)


@pytest.fixture
def customers(tmp_path, monkeypatch):
    table, read = Customers(tmp_path / "shop.db"), lookups.Lookups._read

    def timed_read(*arguments):
        table.reads.append(time.monotonic())
        read(*arguments)

    monkeypatch.setattr(lookups.Lookups, "_read", timed_read)
    monkeypatch.setattr(lookups, "RELOAD_S_MIN", 0.1)
    return table


JOIN = "select name from records join customers on id = n"


@pytest.mark.parametrize("copies", [1, 40], ids=["singly", "batch"])
@pytest.mark.parametrize(
    "sql",
    [
        JOIN,
        "select coalesce(name, 'unknown') as name, previous.n from records left join customers on id = n",
        "select max(name) as name from records join customers on id = n",
        "select (select name from customers where id = n) as name from records",
    ],
)
def test_a_record_finds_the_row_that_was_inserted_before_it(line, customers, sql, copies):
    line.send(1)
    stage = line.run(sql=sql, lookups=customers.lookups)
    for number in (2, 3):
        customers.execute(f"insert into customers values ({number}, 'new')")
        line.send(*[number] * copies)
        stage._step()
    assert line.output("name") == ["old"] + ["new"] * 2 * copies
    assert customers.reads[2] - customers.reads[1] >= lookups.RELOAD_S_MIN


def test_a_backlog_of_unknown_keys_causes_one_reload(line, customers):
    for start in range(10, 4010, 1000):
        line.send(*range(start, start + 1000))
    stage = line.run(sql=JOIN, lookups=customers.lookups)
    assert "no record so far has a matching row" in stage.warning
    line.send(1)
    stage._step()
    assert (len(customers.reads), stage.warning) == (2, "")
    assert stage.counts == RecordCounts(received=4001, delivered=1, unmatched=4000)


def test_a_miss_waits_while_the_lookup_is_unreadable(line, customers):
    line.send(1)
    stage = line.run(sql=JOIN, lookups=customers.lookups)
    customers.execute("insert into customers values (2, 'new'); alter table customers rename to hidden")
    line.send(2)
    with pytest.raises(Unavailable, match="cannot read the lookup"):
        stage._step()
    customers.execute("alter table hidden rename to customers")
    catch_up(stage)
    assert line.output("name") == ["old", "new"]


def test_a_stop_ends_the_wait_for_a_reload_without_losing_the_record(line, customers, monkeypatch):
    monkeypatch.setattr(lookups, "RELOAD_S_MIN", 3600.0)
    line.send(1)
    stage = line.run(sql=JOIN, lookups=customers.lookups)
    customers.execute("insert into customers values (2, 'new')")
    line.send(2)
    stage._arrivals.stopping.set()
    stage._step()
    assert line.output("name") == ["old", "new"]
