"""A proxy between Kafka clients and a single-node broker that counts bytes and injects faults.

    with kafka_line(address) as line:
        line.address                   where clients connect; the broker's answers name it instead of the broker
        line.cut_at_commit("answer")   the next transaction is committed, and nothing passes from then on
        line.restore()
        line.fail(ListOffsets)         the next such request ends its connection
        line.fail(ListOffsets, 6)      … or its answer has this error code
        line.edits[ListOffsets] = f    every such response is replaced with f(response)

A cut link is silent, like a pulled cable. With `hangs_up=True`, it closes connections instead.
"""

import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Literal

from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import Api
from headworks.streams.protocol.fields import Message, decode, encode
from headworks.streams.protocol.produce import Produce
from headworks.streams.protocol.transactions import EndTxn

HOST = "127.0.0.1"
Loss = Literal["request", "answer"]


class KafkaLine:
    """`bytes`: the total in both directions. `bytes_per_s`: the limit per connection, or 0. `failing`: the pending
    failures from `fail`.
    """

    def __init__(self, listener: socket.socket, port: int, *, hangs_up: bool, is_named: bool) -> None:
        own = listener.getsockname()[1]
        self._listener, self._port, self._hangs_up = listener, port, hangs_up
        self._names = [
            HOST.encode() + struct.pack(">i", port_number) for port_number in (port, own if is_named else port)
        ]
        self._ends: list[socket.socket] = []
        self._will_lose: Loss | None = None
        self._loses: Loss | None = None
        self._lock = threading.Lock()
        self.address, self.bytes, self.is_cut = f"{HOST}:{own}", 0, False
        self.bytes_per_s = self._spared = 0
        self.failing: tuple[type[Api], int] | None = None
        self._errors = dict[tuple[socket.socket, bytes], tuple[type[Api], int, int]]()  # by client and correlation id
        self.edits = dict[type[Api], Callable[[Any], Any]]()
        self._to_edit = dict[tuple[socket.socket, bytes], tuple[type[Api], int, Callable[[Any], Any]]]()

    def fail(self, kind: type[Api], error: int = 0, *, after: int = 0) -> None:
        """Fail a request of this kind, `after` that many have passed."""
        self._spared, self.failing = after, (kind, error)

    def cut_at_commit(self, loses: Loss) -> None:
        """Cut the link when a client ends the next non-empty transaction."""
        self._will_lose = loses

    def restore(self) -> None:
        """Restore the link. Clients must reconnect."""
        self.hang_up()
        self.is_cut = False

    def hang_up(self) -> None:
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

    def _ends_connection(self, client: socket.socket, request: bytes) -> bool:
        """Whether `fail` scheduled a disconnect for this request. A scheduled error code is recorded instead."""
        key, version, correlation = struct.unpack_from(">hh4s", request)
        for kind, edit in list(self.edits.items()):
            if key == kind.key:
                self._to_edit[client, correlation] = kind, version, edit
        if (failing := self.failing) is None or key != failing[0].key:
            return False
        (kind, error), self._spared = failing, self._spared - 1
        if self._spared >= 0:
            return False
        if error:
            self._errors[client, correlation] = kind, version, error
        else:
            self.failing = None
        return not error

    def _pass_on(self, source: socket.socket, target: socket.socket, are_requests: bool) -> None:
        with suppress(OSError, struct.error), source.makefile("rb") as frames:
            while True:
                head = frames.read(4)
                body = frames.read(struct.unpack(">i", head)[0])
                passes = not self.is_cut
                key = struct.unpack_from(">h", body)[0] if are_requests else None
                if are_requests and self._ends_connection(source, body):
                    break
                if ordered := self._errors.pop((target, body[:4]), None):
                    failed = _edited(body, *ordered[:2], partial(_with_error, error=ordered[2]))
                    assert failed != body
                    head, body, self.failing = struct.pack(">i", len(failed)), failed, None
                if pending := self._to_edit.pop((target, body[:4]), None):
                    body = _edited(body, *pending)
                    head = struct.pack(">i", len(body))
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


def _edited(answer: bytes, kind: type[Api], version: int, edit: Callable[[Any], Any]) -> bytes:
    flexible = version >= kind.flexible
    message = decode(kind.Response, answer, 4 + flexible, version, flexible=flexible)
    return answer[: 4 + flexible] + encode(edit(message), version, flexible=flexible)


def _with_error(part: Any, error: int) -> Any:
    """Drop the results. An open transaction is a per-partition error; other errors fill every error field."""
    if isinstance(part, list):
        return [_with_error(item, error) for item in part]
    if not isinstance(part, Message):
        return part
    fields = {name: _with_error(value, error) for name, value in vars(part).items()}
    if "error" in fields and ("number" in fields or error != error_codes.UNSTABLE_OFFSETS):
        failed = {"error": error, "offset": -1, "topics": [], "members": []}
        fields |= {name: value for name, value in failed.items() if name in fields}
        if "groups" in fields:
            fields["groups"] = [item for item in fields["groups"] if hasattr(item, "error")]
    return type(part)(**fields)


@contextmanager
def kafka_line(address: str, *, hangs_up: bool = False, is_named: bool = True) -> Iterator[KafkaLine]:
    """A proxy to the broker at this loopback address. Unless it `is_named`, clients use it only to bootstrap."""
    with socket.create_server((HOST, 0)) as listener:
        line = KafkaLine(listener, int(address.rpartition(":")[2]), hangs_up=hangs_up, is_named=is_named)
        thread = threading.Thread(target=line.serve, daemon=True)
        thread.start()
        try:
            yield line
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()
            line.hang_up()
