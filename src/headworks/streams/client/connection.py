"""One connection to the broker: a request goes out, its answer comes back. Not for several threads at once.

On connecting it asks which versions the broker speaks; each request then has the newest that both know. Every
failure of the connection is `Unavailable`, and closes it. Kept by `embedded_cluster.py`.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence
from typing import Any

from headworks.errors import Refused, Unavailable
from headworks.polling import HasFileno, ready
from headworks.streams.client.messages import VERSIONS_MAX
from headworks.streams.protocol.api import Api, ApiVersions
from headworks.streams.protocol.fields import decode, encode, malformed, read_uvarint
from headworks.streams.protocol.transactions import OnePhaseCommit

CONNECT_S, ANSWER_S = 5.0, 60.0
ANSWER_BYTES_MAX = 256 * 1024 * 1024
NUMBERS = 2**31  # of requests; then they begin again
RECEIVE_BYTES = 16 * 1024
CLIENT = b"headworks"
CANCELLED = "cancelled"
LONG_POLL_S = 0.5  # shorter waits are never cancelled
_HEAD = struct.Struct(">hhih")
_SIZE = struct.Struct(">i")
_RANGE = struct.Struct(">hhh")


class BrokerConnection:
    """`address` is (host, port). Once `cancel` is readable, a long poll raises Unavailable with the code CANCELLED."""

    is_closed = False
    cancel: HasFileno | None = None

    def __init__(self, address: tuple[str, int]) -> None:
        self.address = address
        self._number, self._ahead = 0, b""  # `_ahead`: received, and not asked for yet
        try:
            self._socket = socket.create_connection(address, CONNECT_S)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except OSError as error:
            raise self._away(error) from error
        self._ranges = self._look_around()

    def _away(self, problem: object) -> Unavailable:
        (host, port), reason = self.address, str(getattr(problem, "strerror", None) or problem)
        return Unavailable(f"cannot reach the broker at {host}:{port}: {reason.lower()}", code="broker_away")

    def _look_around(self) -> dict[int, tuple[int, int]]:
        """The first and last version of each kind of request that the node takes."""
        (answer,) = self._exchange([_HEAD.pack(ApiVersions.key, 0, 0, len(CLIENT)) + CLIENT], 0.0)
        error, count = struct.unpack_from(">hi", answer, 4)
        if error:
            raise self._away(f"API version negotiation failed (error {error})")
        told = {key: (first, last) for key, first, last in _RANGE.iter_unpack(answer[10 : 10 + 6 * count])}
        return told | {OnePhaseCommit.key: (0, 0)}  # not advertised: InitProducerId says whether it may be sent

    def version_of(self, kind: type[Api], *, for_several: bool = False) -> int:
        """The newest version that both sides speak. `for_several`: also one that asks for several groups at once."""
        first, last = self._ranges.get(kind.key, (1, 0))
        version = min(last, kind.last, kind.last if for_several else VERSIONS_MAX.get(kind.key, kind.last))
        if version < max(first, kind.first):
            host, port = self.address
            raise Refused(
                f"cannot send {kind.name} to {host}:{port}: the broker supports only versions {first} to {last}"
            )
        return version

    def ask(self, kind: type[Api], request: Any, wait_s: float = 0.0) -> Any:
        """The answer to a request; `wait_s` is how long the node may take on purpose."""
        return self.ask_all([(kind, request)], wait_s)[0]

    def ask_all(self, requests: Sequence[tuple[type[Api], Any]], wait_s: float = 0.0) -> list[Any]:
        """The answers to requests that are sent together."""
        frames, forms = [], []
        for kind, request in requests:
            version = self.version_of(kind, for_several=bool(getattr(request, "groups", ())))
            flexible = version >= kind.flexible
            self._number = (self._number + 1) % NUMBERS
            head = _HEAD.pack(kind.key, version, self._number, len(CLIENT)) + CLIENT + (b"\0" if flexible else b"")
            frames.append(head + encode(request, version, flexible=flexible))
            forms.append((kind, version))
        return [_decoded(answer, *form) for answer, form in zip(self._exchange(frames, wait_s), forms, strict=True)]

    def _exchange(self, frames: Sequence[bytes], wait_s: float) -> list[bytes]:
        try:
            self._socket.settimeout(ANSWER_S + wait_s)
            self._socket.sendall(b"".join([part for frame in frames for part in (_SIZE.pack(len(frame)), frame)]))
            if wait_s > LONG_POLL_S:
                self._await_answer(wait_s)
            return [self._next_answer() for _ in frames]
        except OSError as error:
            self.close()
            raise self._away(error) from error

    def _await_answer(self, wait_s: float) -> None:
        if self.cancel and ready([self._socket, self.cancel], timeout_s=wait_s) == {self.cancel.fileno()}:
            self.close()
            raise Unavailable("the request was cancelled", code=CANCELLED)

    def _next_answer(self) -> bytes:
        size = _SIZE.unpack(self._receive(4))[0]
        if not 4 <= size <= ANSWER_BYTES_MAX:
            raise OSError(f"invalid response size of {size} bytes")
        return self._receive(size)

    def _receive(self, size: int) -> bytes:
        """A small answer comes with its size, in one system call."""
        ahead = self._ahead or self._socket.recv(RECEIVE_BYTES)
        self._ahead = ahead[size:]
        if len(ahead) >= size:
            return ahead[:size]
        data, have = bytearray(size), len(ahead)
        data[:have] = ahead
        view = memoryview(data)
        while have < size:
            count = self._socket.recv_into(view[have:])
            if not count:
                raise ConnectionResetError("the broker closed the connection")
            have += count
        return bytes(data)

    def close(self) -> None:
        """Hang up."""
        self.is_closed = True
        self._socket.close()


def _decoded(answer: bytes, kind: type[Api], version: int) -> Any:
    at, flexible = 4, version >= kind.flexible
    if flexible:
        tags, at = read_uvarint(answer, at)
        if tags:
            raise malformed("unexpected tagged fields in the response header")
    return decode(kind.Response, answer, at, version, flexible=flexible)
