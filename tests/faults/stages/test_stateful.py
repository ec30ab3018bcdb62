"""The changelog of a stateful stage, and lookups in topics, against a real broker."""

from __future__ import annotations

import json
import uuid

import pytest
from msgspec.structs import replace

from headworks.errors import Conflict, Unavailable
from headworks.model.alert_rules import RuleSpec
from headworks.model.stages import StageSpec, StateSpec
from headworks.stage.transforms import lookups
from headworks.streams.client.connect import connect
from headworks.streams.client.topics import empty
from headworks.streams.log.record_batch import Record
from headworks.streams.truncation import truncate_marker
from support.stages import catch_up, produce, stages_by_hand, values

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
    line.run()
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
