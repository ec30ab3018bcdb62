"""The changelog of a stateful stage, and lookups in topics, against a real broker."""

import json
import random
import sqlite3
import time
from contextlib import closing

import pytest
from msgspec.structs import replace

from headworks.errors import Conflict, Unavailable
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import StateSpec
from headworks.records.truncation import truncate_marker
from headworks.stage.transforms import lookups
from headworks.streams.client.connect import connect
from headworks.streams.client.topics import empty
from headworks.streams.log.record_batch import Record
from support.single_stage import SingleStage
from support.stages import catch_up, stages_by_hand


@pytest.fixture
def line(broker, monkeypatch):
    monkeypatch.setattr(lookups, "TIME_FRACTION", float("inf"))
    with connect(broker.address) as client, stages_by_hand(broker.address, monkeypatch) as process:
        yield SingleStage(broker.address, client, process)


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
