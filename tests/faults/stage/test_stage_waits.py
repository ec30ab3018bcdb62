"""How long a stage waits: after a commit when the broker asks for it, and for records when they stop coming."""

import threading
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import deliveries_of
from headworks.stage.delivery import SMALL_BYTES_MAX, SMALL_RECORDS_MAX, Delivery, Progress, is_small
from headworks.stage.interface import Batch, Ends
from headworks.stage.kafka.chain import Chain
from headworks.stage.kafka.fetch_buffer import FetchBuffer
from headworks.stage.kafka.topic_target import TopicTarget, Way
from headworks.stage.kafka.topics import TopicSource
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.transforms.transform import Unchanged
from headworks.streams.broker.commit_throttle import CommitThrottle, FinishedCommit
from headworks.streams.client.connect import connect
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import Move
from headworks.streams.log.record_batch import Record
from support.broker_server import running
from support.inside import Inside
from support.listed_source import ListedDeadLetters
from support.ports import own_folder
from support.stages import produce, running_stage, values
from support.waiting import TIMEOUT_S, wait_for

GROUP, HOUR_S = "main.copy.good", 3600


@pytest.fixture
def client(tmp_path: Path) -> Iterator[EmbeddedClient]:
    with Inside(tmp_path) as inside, inside.cluster() as server:
        server.create_topic("raw", 1, {})
        yield server


class AfterFirstRecords(threading.Event):
    """Stops a delivery after its first records, and records its waits."""

    def __init__(self, delivery: Delivery) -> None:
        self.delivery, self.waits = delivery, list[float]()

    def is_set(self) -> bool:
        return bool(self.delivery.progress.delivered or self.delivery.progress.problem)

    def wait(self, timeout: float) -> bool:
        self.waits.append(timeout)
        return True


@pytest.mark.parametrize(
    ("records", "hours"),
    [
        ([Record(b"k", b"v")] * SMALL_RECORDS_MAX, [1]),
        ([Record(b"k", b"v")] * (SMALL_RECORDS_MAX + 1), []),
        ([Record(b"k", bytes(SMALL_BYTES_MAX))], []),
        ([Record(b"k", None, (("photo", bytes(SMALL_BYTES_MAX)),))], []),
    ],
)
def test_a_stage_waits_as_the_broker_asks_unless_it_has_a_backlog(
    client: EmbeddedClient, records: list[Record], hours: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(CommitThrottle, "throttle_ms", lambda *_: HOUR_S * 1000)
    client.producer().append("raw", records)
    source = TopicSource(client, "raw", GROUP, Chain(), is_own=True)
    target = TopicTarget(client, "good", GROUP, Way(is_own=True))
    delivery = Delivery("good", Ends(source, target, ListedDeadLetters()), Unchanged())
    over = AfterFirstRecords(delivery)
    delivery.run(over)
    assert delivery.progress.delivered == len(records)
    assert [round(wait_s / HOUR_S) for wait_s in over.waits] == hours


def test_a_stage_wakes_soon_after_records_stop_and_rarely_later(client: EmbeddedClient) -> None:
    source = TopicSource(client, "raw", GROUP, Chain(), is_own=True)
    client.producer().append("raw", [Record(b"k", b"v")])
    (batch,) = source.read(source.resume({}), TIMEOUT_S)
    began_at, reads = time.monotonic(), 0
    while time.monotonic() - began_at < 0.3:
        assert source.read({0: batch.following}, TIMEOUT_S) == []
        reads += 1
    assert time.monotonic() - began_at < TIMEOUT_S / 2
    assert reads <= 7


@pytest.fixture(scope="module")
def broker() -> Iterator[str]:
    with running(own_folder()) as server:
        yield server.address


@pytest.mark.parametrize("window_s", [0.0, 1.0])
def test_records_and_a_stop_end_the_long_wait_of_an_idle_delivery(
    broker: str, monkeypatch: pytest.MonkeyPatch, window_s: float
) -> None:
    source, target = f"in{window_s:.0f}", f"out{window_s:.0f}"
    with connect(broker) as client:
        client.create_topic(source, 1, {})
    for name, value in (("BOOTSTRAP", broker), ("APP", "main"), ("UNIT", source)):
        monkeypatch.setenv(f"HEADWORKS_{name}", value)
    monkeypatch.setattr("headworks.stage.delivery.MEASURE_INTERVAL_S", 0.0)
    read, over, active = FetchBuffer.read, PollableEvent(), threading.Event()
    spec = StageSpec(source, (target,), sql="select sum(n) as n from records", window_s=window_s)
    (delivery,) = deliveries_of(spec if window_s else StageSpec(source, (target,)), 1, over)
    waiting = threading.Event()

    def read_for_an_hour_if_idle(buffer: FetchBuffer, offsets: dict[int, int], wait_s: float) -> object:
        if delivery.is_idle:
            waiting.set()
        return read(buffer, offsets, HOUR_S if delivery.is_idle else wait_s)

    monkeypatch.setattr(FetchBuffer, "read", read_for_an_hour_if_idle)
    delivery.on_active = active.set
    thread = threading.Thread(target=delivery.run, args=(over,), daemon=True)
    thread.start()
    try:
        assert waiting.wait(TIMEOUT_S)
        waiting.clear()
        produce(broker, source, [{"n": 1}])
        assert active.wait(TIMEOUT_S) and waiting.wait(TIMEOUT_S)
        assert values(broker, target) == [{"n": 1}]
        assert delivery.progress == Progress(delivered=1)
    finally:
        over.set()
        thread.join(TIMEOUT_S)
    assert not (thread.is_alive() or delivery.progress.problem)


def test_no_thread_of_an_idle_stage_wakes_up_for_seconds(broker: str, tmp_path: Path) -> None:
    with connect(broker) as client:
        client.create_topic("quiet", 1, {})
    with running_stage(tmp_path, broker, StageSpec("quiet", ("copy",))) as stage:
        process = psutil.Process(stage.process.pid)

        def wakeups() -> int:
            return sum(psutil.Process(thread.id).num_ctx_switches().voluntary for thread in process.threads())

        def sleeps() -> bool:
            before = wakeups()
            time.sleep(2.5)
            return wakeups() == before

        wait_for(sleeps, "an idle stage")
        produce(broker, "quiet", [{"n": 1}])
        wait_for(lambda: values(broker, "copy") == [{"n": 1}])
        assert stage.end() == 0 and not stage.log()


def test_a_stage_does_not_wait_between_batches_of_aborted_transactions() -> None:
    assert not is_small([Batch(0, [], [], Position(1000, ""))])


def test_the_broker_paces_a_stage_unless_it_follows_a_busy_stage(
    client: EmbeddedClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    def wait_s(source: str, target: str) -> float:
        client.create_topic(target, 1, {})
        move = Move(f"main.{target}", {(source, 0): 0}, {})
        return client.transactions(move.group).commit_records(target, [Record(b"k", b"v")], move)

    monkeypatch.setattr("headworks.streams.broker.commit_throttle.BUSY_MS", HOUR_S * 1000)
    monkeypatch.setattr(FinishedCommit, "took_ms", 1)
    assert wait_s("raw", "good") == wait_s("good", "behind") == 0 < wait_s("raw", "beside")
