"""No dead letter stops a stage, and a program that hangs or is stopped costs no good record."""

import os
import signal
import threading
from contextlib import closing
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.model.stage.specs import StageSpec
from headworks.stage import delivery
from headworks.stage.dead_letters import DeadLetters
from headworks.stage.transforms import transform
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import Running
from support.processes import alive
from support.stages import catch_up, consume, produce, running_stage, stages_by_hand, values
from support.waiting import wait_for


@pytest.mark.parametrize(
    ("source", "size_bytes", "time_ms"), [("large", 2_000_000, 0), ("future", 1, 10**13), ("Order Details", 1, 0)]
)
def test_each_record_can_be_a_dead_letter(broker: Running, source: str, size_bytes: int, time_ms: int) -> None:
    value = os.urandom(size_bytes)
    with closing(DeadLetters(connect(broker.address), "main.one")) as dead:
        dead.add(source, 0, [(Record(b"k", value, (), time_ms), "it is refused")])
    assert [record.value for _, record in consume(broker.address, f"{source.replace(' ', '_')}.dlq")] == [value]


def test_a_program_that_is_stopped_with_its_stage_runs_again(broker: Running, tmp_path: Path) -> None:
    with connect(broker.address) as client:
        client.create_topic("raw", 1, {})
    produce(broker.address, "raw", [{"v": 1}])
    script = "test -e pid && exec cat; echo $$ > new; mv new pid; exec sleep 100"
    with running_stage(tmp_path, broker.address, StageSpec("raw", ("out",), program=("sh", "-c", script))) as stage:
        wait_for((tmp_path / "pid").exists, "the program")
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGTERM)
        stage.end()
        assert not consume(broker.address, "raw.dlq")
        stage.start()
        wait_for(lambda: values(broker.address, "out") == [{"v": 1}], "the record")


def test_a_program_that_hangs_is_killed_with_its_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transform, "PROGRAM_S_MAX", 1.0)
    program = transform.Program(["sh", "-c", f"sleep 200 & echo $! > {tmp_path}/pid; wait"])
    with pytest.raises(Refused, match="timed out after"):
        program.apply("raw", 0, [Record(None, b"1")])
    wait_for(lambda: not alive(int((tmp_path / "pid").read_text())), "the end of the child")


def test_a_step_that_takes_long_is_reported(broker: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    with connect(broker.address) as client:
        client.create_topic("slow", 1, {})
    with stages_by_hand(broker.address, monkeypatch) as process:
        stage = catch_up(process(StageSpec("slow", ("slower",))))
        assert not stage.warning
        monkeypatch.setattr(delivery, "STALLED_S", 0.0)
        assert "may be locked" in stage.warning


def test_an_unexpected_error_ends_the_whole_stage(broker: Running, monkeypatch: pytest.MonkeyPatch) -> None:
    """In a worker, no exit of the process stops the other deliveries."""
    with connect(broker.address) as client:
        client.create_topic("buggy", 1, {})
    produce(broker.address, "buggy", [{"v": 1}])
    monkeypatch.setattr(transform.Unchanged, "apply", lambda *_: 1 / 0)
    with stages_by_hand(broker.address, monkeypatch) as process:
        stage, over = process(StageSpec("buggy", ("never",))), threading.Event()
        with pytest.raises(ZeroDivisionError):
            stage.run(over)
        assert over.is_set() and stage.has_crashed


def test_a_query_passes_deeply_nested_values_on() -> None:
    records = [Record(None, b"[" * depth + b"]" * depth) for depth in (*range(900, 1000), 5000)]
    assert len(transform.Sql("select *, 1 as more from records").apply("raw", 0, records).records) == len(records)
