"""Requests that arrive together, in one turn of the broker's loop."""

import socket
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from headworks.streams.broker.broker import Broker
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.server.server import Server
from headworks.streams.log.isolation import visible_records
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from support.broker_server import Wire
from support.broker_talk import batch, send_fetch, send_produce


class Inside:
    """An in-process broker whose loop the test steps."""

    def __init__(self, home: Path) -> None:
        self.loop = EventLoop()
        self.log = Log.open(home, wake=self.loop.wake, soon=self.loop.last)
        self.loop.on_wake.append(self.log.advance)
        listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{listener.getsockname()[1]}"
        self.server = Server(listener, self.loop, Broker(self.log, self.loop, "cluster").handle)

    def connect(self) -> Wire:
        wire = Wire(self.address)
        self.loop.turn()
        return wire

    def answer(self, wire: Wire, name: str, version: int) -> Any:
        """Step the loop until an earlier request has its response."""
        wire.socket.setblocking(False)
        while True:
            try:
                wire.socket.recv(1, socket.MSG_PEEK)
                break
            except BlockingIOError:
                self.loop.turn()
        wire.socket.setblocking(True)
        return wire.answer(name, version)

    def close(self) -> None:
        self.server.close()
        self.log.close()
        self.loop.close()


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    broker = Inside(tmp_path)
    yield broker
    broker.close()


def written(inside: Inside, topic: str) -> list[bytes]:
    inside.log.flush()
    return [record.value or b"" for record in inside.log.partition(topic).records(0)]


def test_each_connection_gets_its_own_response(inside: Inside) -> None:
    """Even if one client sends garbage, one wants no response, and one disconnects before the write."""
    inside.log.create("t")
    wires = [inside.connect() for _ in range(20)]
    for number, wire in enumerate(wires):
        data = bytearray(batch(f"{number}".encode()))
        data[-1] ^= number == 7
        send_produce(wire, "t", bytes(data), acks=0 if number == 8 else -1)
    wires[9].socket.close()
    outcomes = {}
    for number, wire in enumerate(wires):
        if number not in {8, 9}:
            outcomes[number] = inside.answer(wire, "Produce", 9).responses[0].partition_responses[0]
    assert outcomes.pop(7).error_code == 2
    values = written(inside, "t")
    assert sorted(values) == sorted(b"%d" % number for number in range(20) if number != 7)
    assert all(values[outcome.base_offset] == b"%d" % number for number, outcome in outcomes.items())


def test_pipelined_requests_are_processed_in_order(inside: Inside) -> None:
    inside.log.create("t", configs={"durability": "none"})
    wire = inside.connect()
    for value in (b"a", b"b"):
        send_produce(wire, "t", batch(value))
    send_fetch(wire, "t", 0)
    send_produce(wire, "t", batch(b"c"))
    assert [inside.answer(wire, "Produce", 9).responses[0].partition_responses[0].base_offset for _ in "ab"] == [0, 1]
    records = bytes(inside.answer(wire, "Fetch", 12).responses[0].partitions[0].records)
    assert [record.value for record in visible_records(records, 0, [])[0]] == [b"a", b"b"]
    assert inside.answer(wire, "Produce", 9).responses[0].partition_responses[0].base_offset == 2


def test_a_multi_topic_request_completes_when_all_topics_are_written(inside: Inside) -> None:
    inside.log.create("t", partitions=2)
    wire = inside.connect()
    asked = {"t": [0, 1, 5], "nowhere": [0]}
    data = [
        {"name": name, "partition_data": [{"index": number, "records": batch(b"a")} for number in numbers]}
        for name, numbers in asked.items()
    ]
    wire.send("Produce", 9, transactional_id=None, acks=-1, timeout_ms=1000, topic_data=data)
    answer = inside.answer(wire, "Produce", 9)
    assert {
        topic_response.name: [(part.index, part.error_code) for part in topic_response.partition_responses]
        for topic_response in answer.responses
    } == {
        "t": [(0, 0), (1, 0), (5, 3)],
        "nowhere": [(0, 3)],
    }
    assert inside.log.partition("t", 1).high_watermark == 1


def test_an_acks_0_request_that_cannot_be_written_ends_its_connection_only(inside: Inside) -> None:
    inside.log.create("t")
    bad, good = inside.connect(), inside.connect()
    send_produce(bad, "nowhere", batch(b"a"), acks=0)
    send_produce(good, "t", batch(b"a"))
    assert inside.answer(good, "Produce", 9).responses[0].partition_responses[0].error_code == 0
    assert bad.receive() == b""


def test_large_and_small_batches_keep_their_order(inside: Inside) -> None:
    inside.log.create("t")
    wire = inside.connect()
    values = [b"a", b"b" * 70_000, b"c", b"d" * 70_000, b"e"]
    for value in values:
        send_produce(wire, "t", batch(value))
    for offset in range(len(values)):
        assert inside.answer(wire, "Produce", 9).responses[0].partition_responses[0].base_offset == offset
    assert written(inside, "t") == values


def test_written_batches_are_freed_while_the_producer_waits_for_the_sync(inside: Inside) -> None:
    inside.log.create("t")
    wire, partition = inside.connect(), inside.log.partition("t")
    assert isinstance(partition, Partition)
    tracemalloc.start()
    with partition.disk.lock:  # a slow disk
        for number in range(1, 21):
            send_produce(wire, "t", batch(b"x" * 300_000))
            while partition.end < number:
                inside.loop.turn()
        assert tracemalloc.get_traced_memory()[0] < 2_000_000
    tracemalloc.stop()
    answers = [inside.answer(wire, "Produce", 9).responses[0].partition_responses[0] for _ in range(20)]
    assert [response.base_offset for response in answers] == list(range(20))
