"""Accepts clients and creates their connections. Read next: `connection.py`, `event_loop.py`."""

import socket
from collections.abc import Callable

from headworks.native.limits import open_files_limits, set_open_files_limit
from headworks.streams.broker.server.connection import Handler, SocketConnection
from headworks.streams.broker.server.event_loop import READ, EventLoop
from headworks.streams.broker.server.peer_user import Peer
from headworks.streams.broker.usage import Limit
from headworks.streams.log.open_files import own_shares

RECEIVE_BYTES = 256 * 1024
PAUSE_MS = 1000
REPORT_MS = 10_000  # clients that had to wait are reported for this long
REJECTED_MS, REJECTED_MAX = 60_000, 3  # how long rejected clients are reported, and how many


class Server:
    """Accepts clients on one socket."""

    def __init__(self, listener: socket.socket, loop: EventLoop, handler: Handler) -> None:
        self._listener, self._loop, self._handler = listener, loop, handler
        self._shared = memoryview(bytearray(RECEIVE_BYTES))
        self.connections: set[SocketConnection] = set()
        self.on_connect: list[Callable[[SocketConnection], None]] = []
        self._connections_max = own_shares().connections
        self._paused_ms = -REPORT_MS
        self._rejected: dict[str, int] = {}  # the time of the last attempt, oldest first
        listener.setblocking(False)
        loop.watch(listener.fileno(), READ, self._accept)

    def _accept(self, _events: int) -> None:
        while True:
            if len(self.connections) >= self._connections_max:
                self._pause()
                return
            try:
                client, _ = self._listener.accept()
            except BlockingIOError:
                return
            except ConnectionAbortedError:
                continue
            except OSError:  # out of descriptors: wait for some to be closed
                self._pause()
                return
            self._accept_client(client)

    def _accept_client(self, client: socket.socket) -> None:
        try:
            client.setblocking(False)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            self.adopt(client)
        except OSError:  # already disconnected
            client.close()

    def adopt(self, client: socket.socket, peer: Peer | None = None) -> None:
        """Serve a client. Pass `peer` if the socket does not identify it."""
        connection = SocketConnection(client, self._loop, self._shared, self._handler, peer)
        self.connections.add(connection)
        connection.on_close(self._closed)
        for call in self.on_connect:
            call(connection)

    def _closed(self, connection: SocketConnection) -> None:
        self.connections.discard(connection)
        if connection.unsupported:
            self._rejected.pop(connection.unsupported, None)
            self._rejected[connection.unsupported] = self._loop.now_ms()
            if len(self._rejected) > REJECTED_MAX:
                del self._rejected[next(iter(self._rejected))]

    def rejected_clients(self) -> list[str]:
        """The clients that were recently disconnected for an unsupported protocol version."""
        return sorted(client for client, at_ms in self._rejected.items() if self._loop.now_ms() - at_ms < REJECTED_MS)

    def _pause(self) -> None:
        """Stop accepting for a moment, leaving new clients in the backlog, to avoid a busy loop."""
        self._paused_ms = self._loop.now_ms()
        self._loop.change(self._listener.fileno(), 0)
        self._loop.at(self._loop.now_ms() + PAUSE_MS, lambda: self._loop.change(self._listener.fileno(), READ))

    def limits(self) -> list[Limit]:
        """The number of connections, and their limit."""
        return [Limit("connections", len(self.connections), self._connections_max)]

    def shortage(self) -> str:
        """The reason why new clients have to wait; empty when they do not."""
        if self._loop.now_ms() - self._paused_ms > REPORT_MS:
            return ""
        return f"new clients have to wait: the open file limit is reached at {len(self.connections)} connections"

    def close(self) -> None:
        self._loop.forget(self._listener.fileno())
        self._listener.close()
        for connection in list(self.connections):
            connection.close()


def raise_descriptor_limit() -> None:
    """Raise the soft limit on open files to the hard limit."""
    soft, hard = open_files_limits()
    if soft < hard:
        set_open_files_limit(hard)
