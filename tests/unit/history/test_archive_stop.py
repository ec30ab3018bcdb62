"""A stage that stops without writing its archive loses no record, and reports that the archive is behind."""

import threading
from pathlib import Path

import pyarrow.parquet as pq

from headworks.errors import Unavailable
from headworks.history.files.original_files import RecordBuffer
from headworks.model.stage.specs import StageSpec
from headworks.stage import assemble
from support.waiting import wait_for


class Run:
    """One run of a stage, in the real loop."""

    def __init__(self, source: str) -> None:
        self.stopping = threading.Event()
        (self.delivery,) = assemble.deliveries_of(StageSpec(source, ("parquet:archive/",)), 1, self.stopping)
        self._thread = threading.Thread(target=self.delivery.run, args=(self.stopping,), daemon=True)

    def buffer(self, count: int) -> Run:
        self._thread.start()
        wait_for(lambda: self.delivery.progress.delivered == count, "the records to be buffered")
        return self

    def stop(self) -> Run:
        self.stopping.set()
        self._thread.join()
        assert not self.delivery.has_crashed
        return self


def archived() -> list[int]:
    return [row["n"] for path in sorted(Path("archive").glob("*.parquet")) for row in pq.read_table(path).to_pylist()]


def assert_next_run_writes_all(source: str) -> None:
    assert archived() == []
    assert not Run(source).buffer(3).stop().delivery.is_archive_behind
    assert archived() == [1, 2, 3]


def test_a_stop_while_waiting_to_retry_keeps_the_position_of_buffered_records(plant, monkeypatch) -> None:
    plant.send(1, 2, 3)
    run = Run(plant.source).buffer(3)

    def time_out(*_: object) -> None:
        raise Unavailable("the broker did not respond")

    def stop_instead_of_waiting(_: float) -> None:
        run.stopping.set()

    monkeypatch.setattr(run.stopping, "wait", stop_instead_of_waiting)
    monkeypatch.setattr(run.delivery._source, "read", time_out)
    wait_for(run.stopping.is_set, "the stop")
    run.stop()
    assert Run(plant.source).delivery._target.load()[0].offset == 0
    assert run.delivery.is_archive_behind
    assert_next_run_writes_all(plant.source)


def test_a_file_that_cannot_be_written_at_the_stop_is_reported(plant, monkeypatch, caplog) -> None:
    plant.send(1, 2, 3)
    run = Run(plant.source).buffer(3)

    def fill_disk(*_: object) -> None:
        raise OSError("no space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(RecordBuffer, "write", fill_disk)
        assert run.stop().delivery.is_archive_behind
    assert "no space left on device" in caplog.text
    assert_next_run_writes_all(plant.source)


def test_a_stop_before_the_first_read_is_reported(plant) -> None:
    plant.send(1, 2, 3)
    run = Run(plant.source)
    run.stopping.set()
    assert run.buffer(0).stop().delivery.is_archive_behind
    assert_next_run_writes_all(plant.source)


def test_a_closed_target_does_not_store_the_position_of_dropped_records(plant) -> None:
    plant.send(1, 2, 3)
    delivery = Run(plant.source).delivery
    delivery._open()
    wait_for(delivery._step, "the records")
    delivery._target.close()
    delivery._target.flush()
    delivery._close()
    assert_next_run_writes_all(plant.source)
