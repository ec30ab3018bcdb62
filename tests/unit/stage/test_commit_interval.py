"""When a live source commits, in simulated time, with a sender that limits its unacknowledged messages."""

import time
from collections.abc import Callable, Sequence
from math import inf
from types import SimpleNamespace

import pytest

from headworks.connectors.mqtt.runtime.window import InflightWindow
from headworks.model.stage.positions import Position
from headworks.records.event_order import queued_ms
from headworks.stage import live_source
from headworks.stage.live_source import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, LiveSource, Unread
from headworks.streams.log.record_batch import Record
from support.routes import route

COMMIT_S = 0.005


class Sender(LiveSource):
    """Messages are published at `times`. At most `limit` are in flight; without a limit they are polled."""

    def __init__(self, times: Sequence[float], every: str, limit: int | None, round_trip_s: float) -> None:
        super().__init__(route("mqtt://hub/#", f"raw{every}"))
        self.times, self.limit, self.round_trip_s = times, limit, round_trip_s
        self.window = InflightWindow(round_trip_s)
        self.now = self.reopens_at = 0.0
        self.sent = self.confirmed = 0
        self.commits, self.delays = list[float](), list[float]()

    def receive(self, wait_s: float) -> list[Record]:
        self.window.reading(self.now)
        can_send = self.sent < min(len(self.times), self.confirmed + (self.limit or inf))
        arrival = max(self.times[self.sent], self.reopens_at, self.now) if can_send else inf
        self.now = min(arrival, self.now + wait_s + 1e-6)
        if self.now < arrival:
            return []
        self.sent += 1
        if self.limit:
            self.window.received(self.now)
        return [Record(None, b"1")]

    def sender_blocked_at(self) -> float:
        return self.window.full_at

    def confirm(self) -> None:
        self.commits.append(self.now)
        self.delays += [self.now - published for published in self.times[self.confirmed : self.sent]]
        self.confirmed, self.reopens_at = self.sent, self.now + self.round_trip_s
        self.window.acknowledged(self.now)


Run = Callable[..., Sender]


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Run:
    def deliver(times: Sequence[float], every: str = "", limit: int | None = 1000, round_trip_s: float = 0) -> Sender:
        sender, places = Sender(times, every, limit, round_trip_s), {0: Position(0)}
        monkeypatch.setattr(live_source, "time", SimpleNamespace(monotonic=lambda: sender.now))
        while sender.confirmed < len(times):
            for batch in sender.read(places, 0.5):
                assert len(batch.records) <= BATCH_RECORDS_MAX
                sender.now, places = sender.now + COMMIT_S, {0: batch.following}
            sender.acknowledge(places)
            assert sender.backlog(places).records == sender.sent - sender.confirmed, "windows would not wait"
        return sender

    return deliver


def steady(rate: float, seconds: int = 120, burst: int = 1) -> list[float]:
    return [number // burst * burst / rate for number in range(int(rate * seconds))]


@pytest.mark.parametrize("rate", [0.1, 1])
def test_a_poll_after_a_quiet_period_is_committed_at_once(run: Run, rate: float) -> None:
    assert max(run(steady(rate), limit=None).delays) < 2 * COMMIT_S


@pytest.mark.parametrize(("every", "interval_s"), [("", 1), ("?every=10s", 10)])
@pytest.mark.parametrize(("rate", "burst"), [(1, 1), (3, 1), (8, 1), (15, 1), (30, 1), (90, 1), (50, 50), (80, 20)])
def test_steady_flow_is_committed_once_per_interval(
    run: Run, every: str, interval_s: int, rate: int, burst: int
) -> None:
    sender = run(steady(rate, burst=burst), every)
    assert len([at for at in sender.commits if at > 60]) <= 60 / interval_s + 2
    assert max(sender.delays) < interval_s + 0.1


@pytest.mark.parametrize("limit", [1, 20, 1000])
@pytest.mark.parametrize("round_trip_s", [0.001, 0.3])
def test_a_backlog_is_not_slowed(run: Run, limit: int, round_trip_s: float) -> None:
    sender = run([0.0] * 20_000, "?every=1h", limit, round_trip_s)
    unpaused_s = 20_000 / limit * (COMMIT_S + round_trip_s)
    assert sender.commits[-2] < 1.1 * unpaused_s + 3 * (0.2 + 4 * round_trip_s)


@pytest.mark.parametrize("rate", [20, 200, 1000])
def test_no_queue_builds_up_behind_a_full_window(run: Run, rate: int) -> None:
    delays = run(steady(rate), "?every=1h", limit=20).delays[:-20]
    assert max(delays) < 20 / rate + 1


def test_a_window_that_shrinks_is_noticed() -> None:
    window, now = InflightWindow(), 0.0
    for count in (40, 20, 20, 20):
        for _ in range(count):
            window.received(now)
        is_detected, now = window.full_at < inf, now + 1
        window.acknowledged(now)
    assert is_detected


def test_the_sender_is_acknowledged_only_when_the_last_record_is_committed() -> None:
    sender = Sender([0.0], "?every=0s", None, 0)
    sender.receive = lambda wait_s: [Record(None, b"1"), Record(None, b"2")]
    (batch,) = sender.read({0: Position(0)}, 1.0)
    sender.acknowledge({0: Position(batch.following.offset - 1)})
    assert not sender.commits
    sender.acknowledge({0: batch.following})
    assert len(sender.commits) == 1


@pytest.mark.parametrize(
    ("stored", "repeated", "confirmations"), [(0, [b"1", b"2"], 0), (1, [b"2"], 0), (2, [], 1), (3, [b"1", b"2"], 0)]
)
def test_after_a_failed_commit_only_stored_records_are_acknowledged(
    stored: int, repeated: list[bytes], confirmations: int
) -> None:
    """A position beyond the batch was written by another process, and proves nothing about these records."""
    sender = Sender([0.0], "?every=0s", None, 0)
    sender.receive = lambda wait_s: [Record(None, b"1"), Record(None, b"2")]
    sender.read(sender.resume({}), 1.0)
    sender.receive = lambda wait_s: []
    positions = sender.resume({0: Position(stored)})
    assert sender.behind(positions) == {0: bool(repeated)}
    assert [record.value for batch in sender.read(positions, 0.0) for record in batch.records] == repeated
    assert len(sender.commits) == confirmations


@pytest.mark.parametrize(("count", "size_bytes"), [(BATCH_RECORDS_MAX, 1), (1, BATCH_BYTES_MAX)])
def test_a_full_batch_does_not_wait_for_the_interval(count: int, size_bytes: int) -> None:
    sender = Sender([0.0], "?every=1h", None, 0)
    sender.receive = lambda wait_s: [Record(None, b"x" * size_bytes)] * count
    (first,) = sender.read({0: Position(0)}, 0.0)
    sender.acknowledge({0: first.following})
    assert [len(batch.records) for batch in sender.read({0: first.following}, 0.0)] == [count]


def test_unread_input_is_a_backlog_and_delays_its_devices() -> None:
    sender, now_s = Sender([], "", None, 0), time.monotonic()
    sender.unread = {"press": Unread(5000, now_s - 600), "oven": Unread(1, now_s + 60)}
    backlog = sender.backlog({0: Position(0)})
    assert backlog.records == 5001 and backlog.since == pytest.approx(time.time() - 600, abs=60)
    assert sender.delayed_keys() == {"press"}
    records = [Record(b"press", b"1"), Record(b"press", b"2")]
    assert sender.as_queued(records, now_s + 60) == records and not sender.time_warning
    assert all(queued_ms(record) >= 600_000 for record in sender.as_queued(records, now_s - 600))
    assert "distorts windows" in sender.time_warning
