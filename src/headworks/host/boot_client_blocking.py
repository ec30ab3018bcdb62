"""The blocking client for boot. Used by `hw`, for which importing asyncio is too slow, and to pass listening sockets.

Read next: `boot_protocol.py`, and `boot_client.py`, the asyncio client.
"""

import json
import os
import socket
import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from headworks.host.boot_protocol import encode, open_connection, result_of, unreachable
from headworks.native import IS_LINUX

READ_BYTES = 1 << 18


class BootConnection:
    """A connection to the boot process, with one request in flight at a time."""

    def __init__(self, home: str | Path, connection: socket.socket, timeout_s: float) -> None:
        self._home, self._connection, self._timeout_s = home, connection, timeout_s
        self._request_id = 0
        self._lines: deque[bytearray] = deque()
        self._partial_line = bytearray()  # an incomplete line
        self._descriptors: list[int] = []
        self._events: deque[dict[str, Any]] = deque()
        self.hung_up = False  # boot closed the connection: it has exited or is exiting

    def __enter__(self) -> BootConnection:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connection."""
        self._connection.close()

    def call(self, op: str, held: socket.socket | None = None, **fields: Any) -> dict[str, Any]:
        """Send a request and return the fields of the reply, or raise the error that boot returned.

        `held` is a socket to pass with the request. A socket that boot passes back is in the reply's `socket` field.
        """
        self._request_id += 1
        frame = encode(self._request_id, op, fields)
        try:
            self._connection.settimeout(self._timeout_s)
            sent = socket.send_fds(self._connection, [frame], [held.fileno()]) if held else 0  # noqa: TID251
            self._connection.sendall(frame[sent:])
        except ConnectionError:
            pass  # boot may have sent an error before closing
        except OSError as problem:
            raise unreachable(self._home, problem.strerror or problem) from None
        for message in self._messages(self._timeout_s):
            if "event" in message:
                self._events.append(message)
            elif message.get("id") in (self._request_id, None):  # an error without an ID rejects the connection
                reply = result_of(message)
                if self._descriptors:
                    reply["socket"] = socket.socket(fileno=self._descriptors.pop())
                return reply
        raise unreachable(
            self._home, "connection closed" if self.hung_up else f"no response within {self._timeout_s:g} s"
        )

    def events(self, *, timeout_s: float) -> Iterator[dict[str, Any]]:
        """Yield events after `subscribe`, until boot exits or the timeout expires."""
        while self._events:
            yield self._events.popleft()
        yield from (message for message in self._messages(timeout_s) if "event" in message)

    def _receive(self) -> tuple[bytes, list[int]]:
        if IS_LINUX:  # only that boot process holds sockets
            return socket.recv_fds(self._connection, READ_BYTES, 4)[:2]  # noqa: TID251
        return self._connection.recv(READ_BYTES), []

    def _messages(self, timeout_s: float) -> Iterator[dict[str, Any]]:
        deadline = time.monotonic() + timeout_s
        while True:
            while self._lines:
                yield json.loads(self._lines.popleft())
            self._connection.settimeout(max(0.001, deadline - time.monotonic()))
            try:
                chunk, descriptors = self._receive()
            except TimeoutError:
                return
            except OSError:
                chunk, descriptors = b"", []
            for descriptor in descriptors:  # recv_fds ignores its flags
                os.set_inheritable(descriptor, False)
            self._descriptors += descriptors
            if not chunk:
                self.hung_up = True
                return
            self._partial_line += chunk
            if b"\n" in chunk:
                *lines, self._partial_line = self._partial_line.split(b"\n")
                self._lines.extend(lines)


def send_request(
    home: str | Path, op: str, held: socket.socket | None = None, timeout_s: float = 10.0, **fields: Any
) -> dict[str, Any]:
    """Send one request on a new connection."""
    with BootConnection(home, open_connection(home, timeout_s), timeout_s) as boot:
        return boot.call(op, held, **fields)


def take_listener(home: str | Path, name: str) -> socket.socket:
    """Duplicate one of boot's listening sockets, so that `return_listener` can pass it to the next boot process."""
    listener = send_request(home, "listen", name=name, duplicate=True).get("socket")
    if not isinstance(listener, socket.socket):
        raise unreachable(home, f"listener {name} is missing from the response")
    return listener


def return_listener(home: str | Path, name: str, listener: socket.socket) -> str:
    """Pass a listening socket of the previous boot process to the new one. Returns its address."""
    return str(send_request(home, "listen", listener, name=name, returned=True)["address"])
