"""`latest` in deliveries and recomputes, against a real broker."""

import random

import pytest

from headworks.errors import Conflict, Refused
from headworks.model.stage.specs import StageSpec
from headworks.stage.transforms import lookahead
from headworks.streams.client.connect import connect
from support.latest import BALANCE, asof_join, disordered_readings, reading
from support.recomputes import TABLE, Pipeline, rows
from support.stages import catch_up, stages_by_hand, values

OUTFLOW = "select latest('out', 'n', '10m') as n from records where key = 'in'"


class Clock:
    """Replaces the module `time` in `lookahead.py`. Each reading advances it by `step_s`."""

    now = 0.0
    step_s = 60.0

    def monotonic(self):
        self.now += self.step_s
        return self.now


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(lookahead, "time", created := Clock())
    return created


@pytest.fixture
def line(broker, clock, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    with connect(broker.address) as client, stages_by_hand(broker.address, monkeypatch) as process:
        yield Pipeline(client, process)


def append(line, *records):
    line.client.producer().append(line.source, list(records))


def test_live_results_with_restarts_and_those_of_a_backlog_equal_an_asof_join(line, clock, broker):
    records, rng = disordered_readings(7, 200), random.Random(7)
    spec = StageSpec(line.source, (line.middle,), BALANCE)
    clock.step_s = 0
    for start in range(0, len(records), 10):
        append(line, *records[start : start + 10])
        if not start or rng.random() < 0.4:
            delivery = line.process(spec)
            delivery._open()
        delivery._step()
    assert 0 < len(values(broker.address, line.middle)) < len(asof_join(records))
    assert delivery._source.backlog(delivery._target.written).records
    clock.step_s = 60
    assert not catch_up(delivery).warning
    catch_up(line.process(StageSpec(line.source, (f"{line.middle}-backlog",), BALANCE)))
    assert values(broker.address, line.middle) == values(broker.address, f"{line.middle}-backlog") == asof_join(records)


def test_an_edit_loses_no_waiting_record_and_uses_no_reading_from_before_a_gap(line, clock, broker):
    append(line, reading("out", 0, n=1), reading("in", 1))
    line.stage(line.middle, OUTFLOW)
    clock.step_s = 0
    append(line, reading("in", 2, n="waiting"), reading("out", 3, n=2))
    assert not line.live["first"]._step()
    clock.step_s = 60
    line.stage(line.middle, "select n from records where key = 'in'")
    append(line, reading("in", 4))
    line.stage(line.middle, OUTFLOW)
    assert values(broker.address, line.middle) == [{"n": 1}, {"n": "waiting"}, {"n": None}]


def test_a_reading_that_is_late_after_a_restart_is_reported(line):
    append(line, reading("out", 0, n=1), reading("in", 2))
    line.stage(line.middle, OUTFLOW)
    append(line, reading("out", 1, n=2))
    line.stage(line.middle, OUTFLOW)
    assert "a reading of `out` arrived after the wait" in line.live["first"].warning


def test_a_rejected_result_keeps_the_readings(line, broker):
    line.client.create_topic(line.middle, 1, {"max.message.bytes": "2000"})
    append(line, reading("out", 0, n=1), reading("in", 1, note="x" * 3000), reading("out", 2, n=2), reading("in", 3))
    sql = OUTFLOW.replace("select", "select note,")
    line.stage(line.middle, sql)
    assert line.live["first"].counts.dead == 1
    append(line, reading("in", 1.5))
    line.stage(line.middle, sql)
    assert [value["n"] for value in values(broker.address, line.middle)] == [2, 1]


def test_several_partitions_stop_the_stage(line):
    line.client.create_topic(f"{line.source}-2", 2, {})
    with pytest.raises(Conflict, match="has 2 partitions"):
        line.stage(line.middle, OUTFLOW, source=f"{line.source}-2")


def test_a_recompute_corrects_late_readings_and_doubts_a_cold_start(line):
    line.send(0, key=b"out")
    line.send(1, 3, 5, key=b"in")
    line.send(2, 4, key=b"out")
    line.stage(line.middle, OUTFLOW)
    line.stage(TABLE, name="second", source=line.middle)
    assert rows(TABLE) == [0, 0, 4]
    line.recompute(2, 10)
    assert rows(TABLE) == [0, 2, 4]
    line.expire()
    line.send(7, 9, key=b"in")
    line.send(8, key=b"out")
    line.deliver()
    with pytest.raises(Refused, match="no earlier record to warm the state of 1 key"):
        line.recompute(7, 10)
    line.recompute(None, 10)
    assert rows(TABLE) == [0, 2, 4, 4, 8]
