"""Windows on a real broker while the stage's clock is wrong. The tests move the clock and take each step."""

import json
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from headworks.foundation import timeline
from headworks.foundation.timeline import SETTLE_S, Sample, timeline_of
from headworks.model.stage.specs import StageSpec
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import Running
from support.fake_clock import HOUR, YEAR
from support.stages import catch_up, consume, stages_by_hand

START = 1_700_002_800  # a full hour


class Counter:
    """A stage that counts the records of each hour, and its machine's clocks."""

    def __init__(self, address: str, process: Callable[..., Delivery], home: str) -> None:
        self.sample, self._timeline = Sample("first boot", 0.0, START), timeline_of(home)
        self._address, self._process, self.topic = address, process, f"raw{uuid.uuid4().hex[:8]}"
        with connect(address) as client:
            client.create_topic(self.topic, 1, {})

    def restart(self) -> None:
        sql = "select count(*) as n from records"
        self.stage = catch_up(self._process(StageSpec(self.topic, (f"{self.topic}-n",), sql, window_s=HOUR)))

    def set(self, wall: float, boot_id: str = "") -> None:
        self._timeline.now()
        self.sample = self.sample._replace(wall=wall, boot_id=boot_id or self.sample.boot_id)
        self._timeline.now()

    def wait(self, seconds: float) -> None:
        self.sample = self.sample._replace(uptime_s=self.sample.uptime_s + seconds, wall=self.sample.wall + seconds)
        self.stage._input_at -= 2 * HOUR
        self.run()

    def send(self, count: int) -> None:
        with connect(self._address) as client:
            client.producer().append(self.topic, [Record(None, b"{}", (), int(self.sample.wall * 1000))] * count)

    def run(self) -> None:
        for _ in range(8):
            self.stage._step()

    def results(self) -> list[tuple[int, int]]:
        """The start after START and the count of each result, in the order of writing."""
        records = (record for _, record in consume(self._address, f"{self.topic}-n"))
        return [(record.timestamp_ms // 1000 - START, json.loads(record.value or b"")["n"]) for record in records]

    def dead_letters(self) -> int:
        return len(consume(self._address, f"{self.topic}.dlq"))


@pytest.fixture
def counter(broker: Running, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Counter]:
    monkeypatch.setenv("HEADWORKS_HOME", str(tmp_path))
    with stages_by_hand(broker.address, monkeypatch) as process:
        instance = Counter(broker.address, process, str(tmp_path))
        monkeypatch.setattr(timeline, "sample_clocks", lambda: instance.sample)
        instance.restart()
        instance.send(1)
        instance.run()
        yield instance


def test_a_brief_excursion_closes_no_real_window(counter: Counter) -> None:
    counter.set(START + 2 * YEAR)
    counter.send(10)
    counter.run()
    counter.wait(25)
    counter.set(START + 25)
    counter.send(2)
    counter.run()
    counter.wait(HOUR)
    assert counter.results() == [(2 * YEAR, 10), (0, 3)]
    assert not counter.dead_letters()


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("ahead_s", [2 * YEAR, 10 * HOUR])
def test_windows_recover_from_a_watermark_in_the_future(counter: Counter, restarts: bool, ahead_s: int) -> None:
    counter.set(START + ahead_s)
    counter.send(10)
    counter.run()
    counter.wait(HOUR)
    counter.send(20)
    counter.run()
    assert counter.results() == [(0, 1), (ahead_s, 10)]
    counter.set(START + HOUR)
    counter.send(2)
    if restarts:
        counter.restart()
    counter.run()
    counter.restart()
    counter.send(1)
    counter.run()
    counter.wait(HOUR)
    assert counter.results() == [(0, 1), (ahead_s, 10), (ahead_s + HOUR, 20), (HOUR, 3)]
    assert not counter.dead_letters()


def test_a_window_with_a_result_does_not_reopen(counter: Counter) -> None:
    counter.wait(3 * HOUR)
    counter.set(START + 10)
    counter.send(2)
    counter.run()
    counter.wait(HOUR)
    assert (counter.results(), counter.dead_letters()) == ([(0, 1)], 2)


def test_a_stale_boot_keeps_the_open_windows(counter: Counter) -> None:
    counter.wait(50 * HOUR)
    counter.send(5)
    counter.run()
    counter.stage._commit([])
    counter.set(0, "second boot")
    counter.restart()
    counter.wait(60)
    counter.set(START + 52 * HOUR)
    counter.wait(SETTLE_S)
    assert (counter.results(), counter.dead_letters()) == ([(0, 1), (50 * HOUR, 5)], 0)
