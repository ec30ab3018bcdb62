"""A line between Kafka clients and a broker of one node, which counts its bytes and breaks at a chosen moment.

    with kafka_line(address) as line:
        line.address                   where clients connect; the broker's answers name it instead of the broker
        line.cut_at_commit("answer")   the next transaction is committed, and nothing passes from then on
        line.mend()

A line that is cut is silent, as with a pulled cable; with `hangs_up=True` it ends connections instead.
"""

from __future__ import annotations

import socket
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Literal

from headworks.streams.protocol.produce import Produce
from headworks.streams.protocol.transactions import EndTxn

HOST = "127.0.0.1"
Loss = Literal["request", "answer"]


class KafkaLine:
    """`bytes`: that have passed, in both directions. `bytes_per_s`: of each connection; 0: no limit."""

    def __init__(self, listener: socket.socket, port: int, *, hangs_up: bool) -> None:
        own = listener.getsockname()[1]
        self._listener, self._port, self._hangs_up = listener, port, hangs_up
        self._names = [HOST.encode() + struct.pack(">i", one) for one in (port, own)]
        self._ends: list[socket.socket] = []
        self._will_lose: Loss | None = None
        self._loses: Loss | None = None
        self._lock = threading.Lock()
        self.address, self.bytes, self.is_cut = f"{HOST}:{own}", 0, False
        self.bytes_per_s = 0

    def cut_at_commit(self, loses: Loss) -> None:
        """Break when a client ends the next transaction that has records."""
        self._will_lose = loses

    def mend(self) -> None:
        """Clients have to connect again."""
        self.hang_up()
        self.is_cut = False

    def hang_up(self) -> None:
        """End all connections."""
        with self._lock:
            ends, self._ends = self._ends, []
        for end in ends:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def serve(self) -> None:
        """Until the listener is shut down."""
        with suppress(OSError):
            while True:
                threading.Thread(target=self._carry, args=(self._listener.accept()[0],), daemon=True).start()

    def _carry(self, near: socket.socket) -> None:
        with near, suppress(OSError), socket.create_connection((HOST, self._port)) as far:
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self._lock:
                self._ends += (near, far)
            answers = threading.Thread(target=self._pass_on, args=(far, near, False), daemon=True)
            answers.start()
            self._pass_on(near, far, True)
            answers.join()

    def _pass_on(self, source: socket.socket, target: socket.socket, are_requests: bool) -> None:
        with suppress(OSError, struct.error), source.makefile("rb") as frames:
            while True:
                head = frames.read(4)
                body = frames.read(struct.unpack(">i", head)[0])
                passes = not self.is_cut
                key = struct.unpack_from(">h", body)[0] if are_requests else None
                if key == Produce.key and self._will_lose:
                    self._loses, self._will_lose = self._will_lose, None
                if passes and self._loses and key == EndTxn.key:
                    passes, self.is_cut, self._loses = self._loses == "answer", True, None
                if passes and self.bytes_per_s:
                    time.sleep(len(body) / self.bytes_per_s)
                if passes:
                    target.sendall(head + (body if are_requests else body.replace(*self._names)))
                    self.bytes += len(head + body)
                elif self._hangs_up:
                    break
        for end in (source, target):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


@contextmanager
def kafka_line(address: str, *, hangs_up: bool = False) -> Iterator[KafkaLine]:
    """A line to the broker at this address of the loopback."""
    with socket.create_server((HOST, 0)) as listener:
        line = KafkaLine(listener, int(address.rpartition(":")[2]), hangs_up=hangs_up)
        thread = threading.Thread(target=line.serve, daemon=True)
        thread.start()
        try:
            yield line
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()
            line.hang_up()
