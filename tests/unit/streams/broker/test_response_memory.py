"""Clients share the memory for responses in order of arrival. One that does not read is dropped if others wait."""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.streams.broker import response_memory
from headworks.streams.broker.broker import Broker
from headworks.streams.broker.pending_request import PendingRequest
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import fetch
from support.log_batches import NOW_MS

RECORD_BYTES, RECORDS = 100_000, 20


class Client:
    """Fetches all records, and reads the response when the test allows it."""

    def __init__(self, broker: Broker, uid: int | None = None) -> None:
        self.closed, self.host, self.address = False, "here", ("here", 1)
        self.uid = os.getuid() if uid is None else uid
        self.secure, self.login, self.edge = False, None, None
        self.pending = PendingRequest(fetch.Fetch, 12, 1, "client", self)
        places = [fetch.RequestedPartition(0, -1, 0, 50 << 20)]
        self.pending.request = fetch.FetchRequest(0, 1, 50 << 20, 0, (0, -1), [("t", places)])
        self.told = ""
        response = broker.handle(self.pending)
        if response is not None:
            self.pending.answer(response)

    def answered(self, pending: PendingRequest) -> None:
        """The response is being sent."""

    def fail(self, error: Exception) -> None:
        self.closed, self.told = True, str(error)
        self.pending.sent()

    @property
    def size(self) -> int:
        return sum(len(chunk) for chunk in self.pending.chunks or ())


@pytest.fixture
def loop() -> Iterator[EventLoop]:
    event_loop = EventLoop()
    yield event_loop
    event_loop.close()


@pytest.fixture
def broker(tmp_path: Path, loop: EventLoop, monkeypatch: pytest.MonkeyPatch) -> Iterator[Broker]:
    monkeypatch.setattr(response_memory, "RESPONSES_BYTES_MAX", 5 * RECORD_BYTES)
    (tmp_path / "runtime/broker").mkdir(parents=True)
    (tmp_path / "runtime/broker/shared").write_text(json.dumps({"topics": [], "users": []}))
    with Log.open(tmp_path, wake=loop.wake, soon=loop.last) as log:
        log.create("t")
        for _ in range(RECORDS):
            log.partition("t").write([Record(None, os.urandom(RECORD_BYTES))], now_ms=NOW_MS)
        log.flush()
        yield Broker(log, loop, "cluster")


def test_response_memory_is_granted_in_arrival_order(broker: Broker, loop: EventLoop) -> None:
    clients = [Client(broker) for _ in range(12)]
    served = [client for client in clients if client.size]
    assert 1 < len(served) < 8 and served == clients[: len(served)]
    assert all(RECORD_BYTES < client.size < 3 * RECORD_BYTES for client in served)
    for number, client in enumerate(clients):
        assert client.size, "its turn has come"
        client.pending.sent()
        loop.last_turn()
        assert sum(client.size > 0 for client in clients) >= min(12, number + 2)
    assert Client(broker).size == clients[0].size


def test_a_stalled_client_is_disconnected_while_others_wait(
    broker: Broker, loop: EventLoop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(response_memory, "SLOW_MS", 20)
    clients = [Client(broker) for _ in range(8)]
    served, waiting = clients[0], clients[-1]
    assert served.size and not waiting.size
    while not waiting.size:
        loop.turn()
    assert "other clients are waiting" in served.told and not waiting.told


def test_a_slow_client_stays_connected_while_no_other_waits(
    broker: Broker, loop: EventLoop, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_ms = loop.now_ms()
    monkeypatch.setattr(loop, "now_ms", lambda: now_ms)
    clients = [Client(broker)]
    while clients[-1].size:
        clients.append(Client(broker))
    clients[0].pending.sent()
    loop.last_turn()
    assert clients[-1].size, "it had to wait, and has its answer"
    now_ms += 2 * response_memory.SLOW_MS
    loop.last_turn()
    assert not any(client.told for client in clients)


def test_a_delayed_guest_gains_no_read_permissions(broker: Broker, loop: EventLoop) -> None:
    clients = [Client(broker) for _ in range(8)]
    guest = Client(broker, uid=os.getuid() + 4321)
    assert not guest.size
    for client in clients:
        client.pending.sent()
        loop.last_turn()
    assert 0 < guest.size < 200, "an error"
