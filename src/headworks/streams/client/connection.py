"""A blocking request-response connection to the broker. Not thread-safe.

It negotiates API versions on connecting, and sends each request in the newest version that both sides support. Any
connection failure raises `Unavailable` and closes the connection. Owned by `embedded_cluster.py`.
"""

import socket
import struct
from collections.abc import Sequence
from typing import Any

from headworks.errors import Refused, Unavailable
from headworks.native.polling import HasFileno, ready
from headworks.streams.client.messages import VERSIONS_MAX
from headworks.streams.protocol.api import Api, ApiVersions
from headworks.streams.protocol.fields import decode, encode, malformed, read_uvarint
from headworks.streams.protocol.transactions import OnePhaseCommit, SharedCommit

CONNECT_S, RESPONSE_TIMEOUT_S = 5.0, 60.0
RESPONSE_BYTES_MAX = 256 * 1024 * 1024
NUMBERS = 2**31  # correlation ids wrap around here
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
    long_poll_s = LONG_POLL_S

    def __init__(self, address: tuple[str, int]) -> None:
        self.address = address
        self._number, self._read_ahead = 0, b""  # `_read_ahead` buffers received but unconsumed bytes
        try:
            self._socket = socket.create_connection(address, CONNECT_S)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except OSError as error:
            raise self._unavailable(error) from error
        self._ranges = self._negotiate_versions()

    def _unavailable(self, problem: object) -> Unavailable:
        (host, port), reason = self.address, str(getattr(problem, "strerror", None) or problem)
        return Unavailable(f"cannot reach the broker at {host}:{port}: {reason.lower()}", code="broker_away")

    def _negotiate_versions(self) -> dict[int, tuple[int, int]]:
        """Return the range of versions that the broker supports for each API key."""
        (response,) = self._exchange([_HEAD.pack(ApiVersions.key, 0, 0, len(CLIENT)) + CLIENT], 0.0)
        error, count = struct.unpack_from(">hi", response, 4)
        if error:
            raise self._unavailable(f"API version negotiation failed (error {error})")
        advertised = {key: (first, last) for key, first, last in _RANGE.iter_unpack(response[10 : 10 + 6 * count])}
        return advertised | {OnePhaseCommit.key: (0, 0), SharedCommit.key: (1, 1)}  # InitProducerId reports support

    def version_of(self, kind: type[Api], *, for_several: bool = False) -> int:
        """The newest version that both sides support. `for_several` allows versions that batch several groups."""
        first, last = self._ranges.get(kind.key, (1, 0))
        version = min(last, kind.last, kind.last if for_several else VERSIONS_MAX.get(kind.key, kind.last))
        if version < max(first, kind.first):
            host, port = self.address
            raise Refused(
                f"cannot send {kind.name} to {host}:{port}: the broker supports only versions {first} to {last}"
            )
        return version

    def ask(self, kind: type[Api], request: Any, wait_s: float = 0.0) -> Any:
        """Send a request and return its response. `wait_s` is how long the broker may deliberately delay it."""
        return self.ask_all([(kind, request)], wait_s)[0]

    def ask_all(self, requests: Sequence[tuple[type[Api], Any]], wait_s: float = 0.0) -> list[Any]:
        """Pipeline several requests and return their responses."""
        frames, forms = [], []
        for kind, request in requests:
            version = self.version_of(kind, for_several=bool(getattr(request, "groups", ())))
            flexible = version >= kind.flexible
            self._number = (self._number + 1) % NUMBERS
            head = _HEAD.pack(kind.key, version, self._number, len(CLIENT)) + CLIENT + (b"\0" if flexible else b"")
            frames.append(head + encode(request, version, flexible=flexible))
            forms.append((kind, version))
        return [_decoded(response, *form) for response, form in zip(self._exchange(frames, wait_s), forms, strict=True)]

    def _exchange(self, frames: Sequence[bytes], wait_s: float) -> list[bytes]:
        try:
            self._socket.settimeout(RESPONSE_TIMEOUT_S + wait_s)
            self._socket.sendall(b"".join([part for frame in frames for part in (_SIZE.pack(len(frame)), frame)]))
            if wait_s > self.long_poll_s:
                self._await_response(wait_s)
            return [self._read_response() for _ in frames]
        except OSError as error:
            self.close()
            raise self._unavailable(error) from error

    def _await_response(self, wait_s: float) -> None:
        if self.cancel and ready([self._socket, self.cancel], timeout_s=wait_s) == {self.cancel.fileno()}:
            self.close()
            raise Unavailable("the request was cancelled", code=CANCELLED)

    def _read_response(self) -> bytes:
        size = _SIZE.unpack(self._receive(4))[0]
        if not 4 <= size <= RESPONSE_BYTES_MAX:
            raise OSError(f"invalid response size of {size} bytes")
        return self._receive(size)

    def _receive(self, size: int) -> bytes:
        """Receive exactly `size` bytes. Reads ahead, so that a small response takes one system call."""
        ahead = self._read_ahead or self._socket.recv(RECEIVE_BYTES)
        self._read_ahead = ahead[size:]
        if len(ahead) >= size:
            return ahead[:size]
        data, received = bytearray(size), len(ahead)
        data[:received] = ahead
        view = memoryview(data)
        while received < size:
            count = self._socket.recv_into(view[received:])
            if not count:
                raise ConnectionResetError("the broker closed the connection")
            received += count
        return bytes(data)

    def close(self) -> None:
        """Close the socket."""
        self.is_closed = True
        self._socket.close()


def _decoded(response: bytes, kind: type[Api], version: int) -> Any:
    at, flexible = 4, version >= kind.flexible
    if flexible:
        tags, at = read_uvarint(response, at)
        if tags:
            raise malformed("unexpected tagged fields in the response header")
    return decode(kind.Response, response, at, version, flexible=flexible)
