"""The work for a record does not grow with the number of partitions that its consumer follows."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks.streams.broker import fetch as fetch_handler
from headworks.streams.broker.fetch import FetchHandler
from headworks.streams.broker.pending_request import PendingRequest
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import fetch
from support.log_batches import NOW_MS

HOUR_MS = 3_600_000


class Consumer:
    """A connection that follows all partitions of a topic, and lists them in rotating order, as librdkafka does."""

    def __init__(self, log: Log, loop: EventLoop, partitions: int) -> None:
        self.log, self.loop, self.handler = log, loop, FetchHandler(log, loop)
        self.topic, self.closed = f"t{partitions}", False
        self.close_calls: list[Callable[[Any], None]] = []
        log.create(self.topic, partitions=partitions, configs={"durability": "none"})
        self.requests = [fetch.RequestedPartition(number, -1, 0, 1 << 20) for number in range(partitions)]

    def on_close(self, call: Callable[[Any], None]) -> None:
        self.close_calls.append(call)

    def answered(self, pending: PendingRequest) -> None:
        pending.sent()

    def send(self, wait_ms: int) -> tuple[PendingRequest, Any]:
        self.requests = self.requests[1:] + self.requests[:1]
        pending = PendingRequest(fetch.Fetch, 12, 1, "client", self)  # type: ignore[arg-type]
        pending.request = fetch.FetchRequest(wait_ms, 1, 1 << 20, 1, (0, -1), [(self.topic, self.requests)])
        return pending, self.handler.fetch_records(pending)

    def poll(self) -> dict[int, fetch.FetchedPartition]:
        return {partition.number: partition for partition in self.send(0)[1].topics[0][1]}

    def write(self, number: int) -> None:
        self.log.partition(self.topic, number).write([Record(None, b"payload")], now_ms=NOW_MS)


@pytest.fixture
def follow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[int], Consumer]]:
    monkeypatch.setattr(fetch_handler, "IDLE_MS_MAX", HOUR_MS)
    loop = EventLoop()
    with Log.open(tmp_path, wake=loop.wake, soon=loop.last) as log:
        yield lambda partitions: Consumer(log, loop, partitions)
    loop.close()


def calls_for_a_record(consumer: Consumer) -> int:
    """The calls of Python functions in a Fetch that waits for one record."""
    consumer.poll()
    events: list[str] = []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    try:
        pending, response = consumer.send(HOUR_MS)
        consumer.write(3)
        consumer.loop.last_turn()
    finally:
        sys.setprofile(None)
    assert response is None and b"payload" in b"".join(pending.chunks or ())
    return events.count("call")


def test_idle_partitions_add_no_calls(follow: Callable[[int], Consumer]) -> None:
    assert calls_for_a_record(follow(100)) < calls_for_a_record(follow(10)) + 90


def test_records_between_requests_and_seeks_are_seen(follow: Callable[[int], Consumer]) -> None:
    consumer = follow(10)
    consumer.poll()
    consumer.write(3)
    for _ in range(2):
        assert [number for number, partition in consumer.poll().items() if partition.records] == [3]
    beginning = consumer.requests
    consumer.requests = [request._replace(offset=int(request.number == 3)) for request in beginning]
    assert not consumer.poll()[3].records
    consumer.requests = beginning
    assert consumer.poll()[3].records


def test_lost_permissions_and_deleted_topics_are_reported(follow: Callable[[int], Consumer]) -> None:
    consumer = follow(10)
    consumer.poll()
    consumer.log.guard = lambda _name, _is_read_only: False
    assert all(partition.error for partition in consumer.poll().values())
    consumer.log.guard = None
    pending, response = consumer.send(HOUR_MS)
    consumer.log.delete(consumer.topic)
    consumer.loop.last_turn()
    assert response is None and pending.chunks
    assert all(partition.error for partition in consumer.poll().values())


def test_a_closed_connection_is_forgotten(follow: Callable[[int], Consumer]) -> None:
    consumer = follow(10)
    consumer.poll()
    consumer.poll()
    (close,) = consumer.close_calls
    close(consumer)
    assert not consumer.handler._idle and not consumer.log.partition(consumer.topic, 0)._waiting
