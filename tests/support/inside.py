"""An in-process broker without sockets. `Broker` handles all requests independently of the transport.

    with Inside(folder) as inside, inside.cluster() as cluster:
        Writer(cluster).append("orders", [Record(None, b"soup")])

One thread owns the log, as in the broker's own process. `InsideUser` is the interface of `broker_clients.py` over it.
"""

import os
import threading
from collections import deque
from collections.abc import Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from pathlib import Path
from typing import Any

from headworks.errors import Error
from headworks.streams.broker.broker import Broker
from headworks.streams.broker.pending_request import PendingRequest
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.client.connection import BrokerConnection
from headworks.streams.client.consumer import Consumer as OwnMember
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol.frames import read_request_header
from headworks.streams.protocol.registry import ACCEPTED
from support.broker_clients import Member, Seen
from support.waiting import TIMEOUT_S

ADDRESS = ("inside", 1)


class Caller:
    """Receives the response to one request."""

    closed, host, address = False, "inside", ADDRESS
    uid = os.getuid()
    secure, login, edge = False, None, None

    def __init__(self) -> None:
        self.answer: Future[bytes] = Future()

    def on_close(self, call: object) -> None:
        """The connection never closes."""

    def answered(self, pending: PendingRequest) -> None:
        self.answer.set_result(b"".join(pending.chunks or ())[4:])
        pending.sent()


class Inside:
    """A broker on a directory, and its thread."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._loop = folder, EventLoop()
        self._asked: deque[tuple[bytes, Caller]] = deque()
        self._ready = threading.Event()
        self._crash: Future[bytes] = Future()
        self._thread = threading.Thread(target=self._run, name="broker inside")

    def __enter__(self) -> Inside:
        self._thread.start()
        assert self._ready.wait(TIMEOUT_S)
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.stop()
        self._thread.join(TIMEOUT_S)
        self._loop.close()

    def _run(self) -> None:
        with Log.open(self._folder, wake=self._loop.wake, soon=self._loop.last) as log:
            broker = Broker(log, self._loop, "inside")
            self._loop.on_wake += [log.advance, lambda: self._serve(broker)]
            self._ready.set()
            try:
                self._loop.run()
            except Exception as error:
                self._crash.set_exception(error)
                raise

    def _serve(self, broker: Broker) -> None:
        while self._asked:
            frame, caller = self._asked.popleft()
            header = read_request_header(memoryview(frame), ACCEPTED)
            pending = PendingRequest(ACCEPTED[header.key], header.version, header.correlation, header.client, caller)
            pending.request = pending.api.read(memoryview(frame), header.body, header.version)
            if (response := broker.handle(pending)) is not None:
                pending.answer(response)

    def exchange(self, frame: bytes) -> bytes:
        """Return the response to a request, or raise the error that has ended the broker. Thread-safe."""
        caller = Caller()
        self._asked.append((frame, caller))
        self._loop.wake()
        wait((caller.answer, self._crash), 2 * TIMEOUT_S, FIRST_COMPLETED)
        return (self._crash if self._crash.done() else caller.answer).result(0)

    def cluster(self, patience_s: float = 30.0) -> EmbeddedClient:
        """A Headworks client for this broker."""
        return InsideCluster(self, patience_s)


class InsideConnection(BrokerConnection):
    """Hands frames over instead of sending them."""

    def __init__(self, inside: Inside) -> None:
        self.address, self._inside, self._number = ADDRESS, inside, 0
        self._ranges = self._negotiate_versions()

    def _exchange(self, frames: Sequence[bytes], wait_s: float) -> list[bytes]:
        return [self._inside.exchange(frame) for frame in frames]

    def close(self) -> None:
        """There is no socket to close."""


class InsideCluster(EmbeddedClient):
    def __init__(self, inside: Inside, patience_s: float) -> None:
        super().__init__("inside:1", patience_s)
        self._inside = inside

    def another(self, patience_s: float) -> EmbeddedClient:
        return InsideCluster(self._inside, patience_s)

    def _connect(self) -> BrokerConnection:
        return InsideConnection(self._inside)


class InsideMember:
    """Reads in a thread of its own, so that several can share a topic."""

    def __init__(self, cluster: EmbeddedClient, group: str, topic: str) -> None:
        self.group, self._cluster = group, cluster
        self.own = OwnMember(cluster, group, [topic])
        self._seen: deque[Seen] = deque()
        self._lock, self._over = threading.Lock(), threading.Event()
        self._thread = threading.Thread(target=self._read, name=f"member of {group}")
        self._thread.start()

    def _read(self) -> None:
        while not self._over.wait(0.01):
            with self._lock:
                for _, partition, record in self.own.read(50):
                    headers = tuple((name, value or b"") for name, value in record.headers)
                    fields = (record.key, record.value, headers, record.timestamp_ms)
                    self._seen.append(Seen(partition, record.offset, *fields))

    def take(self) -> list[Seen]:
        self._over.wait(0.05)
        return [self._seen.popleft() for _ in range(len(self._seen))]

    def assigned(self) -> set[int]:
        return {partition for _, partition in self.own.places}

    def commit(self) -> None:
        with self._lock:
            assert self.own.commit()

    def close(self) -> None:
        self._over.set()
        self._thread.join(2 * TIMEOUT_S)
        self.own.close()
        self._cluster.close()


class InsideUser:
    """The Headworks client on an in-process broker. It supports neither compression nor uncommitted reads."""

    compressions = ()

    def __init__(self, inside: Inside) -> None:
        self._inside = inside

    def send(self, topic: str, records: Sequence[tuple[bytes | None, bytes | None]], **how: Any) -> list[int]:
        headers, at_ms = tuple(how.get("headers", ())), how.get("timestamp_ms") or 0
        new_records = [Record(key, value, headers, at_ms) for key, value in records]
        with self._inside.cluster() as cluster:
            try:
                (first,) = cluster.producer().append(topic, new_records, how.get("partition", 0)).values()
            except Error as error:
                raise RuntimeError(str(error)) from error
        return list(range(first, first + len(new_records)))

    def transaction(self, name: str, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        raise NotImplementedError("the suite asks it only of clients that can read what is not committed")

    def move(self, name: str, member: Member, topic: str, values: Sequence[bytes], *, commit: bool) -> None:
        assert isinstance(member, InsideMember)
        with self._inside.cluster() as cluster:
            writer = cluster.transactions(name)
            writer.append(topic, [Record(None, value) for value in values])
            if commit:
                writer.commit(member.group, member.own.places)
            else:
                writer.abort()

    def join(self, group: str, topic: str, *, committed: bool = False) -> Member:
        return InsideMember(self._inside.cluster(), group, topic)
