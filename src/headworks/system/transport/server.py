"""The HTTP server on the sockets of `sockets.py`.

Each request carries its sender's UID from the peer credentials; a client's own claims are never trusted. Other nodes
are identified by their certificates: `system/cluster/listener.py` accepts them for a separate server.

Read next: `headworks/foundation/http_server.py` (the base, shared with the console) and `api/application.py`.
"""

import asyncio
import socket
from typing import Any

from uvicorn.protocols.utils import ClientDisconnected
from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol

from headworks.foundation.http_server import HttpProtocol, HttpServer
from headworks.native import IS_LINUX
from headworks.native.connections import BACKLOG, is_abandoned, peer

CONNECTIONS_MAX = 500
ACCEPT_BATCH_MAX = 20  # so that the first of many queued clients are served before the last are accepted
MESSAGE_BYTES_MAX = 64 * 1024  # of a WebSocket client
CALLER = "caller"  # an attribute of TLS connections
SHUTDOWN_POLL_S = 0.02
LATE_REQUEST_S = 1.0  # how long a shutdown waits for the request of a client that has already connected


def _peer(transport: Any) -> tuple[str, int] | None:
    """`("uid:0", pid)` of a local process, `("node:edge-1", 0)` of another node."""
    if (secure := transport.get_extra_info("ssl_object")) is not None:
        return getattr(secure, CALLER), 0
    sock = transport.get_extra_info("socket")
    client = None if sock is None else peer(sock)
    return None if client is None else (f"uid:{client.uid}", client.pid)


def _is_disconnected(transport: Any) -> bool:
    """Whether the client has already disconnected."""
    return is_abandoned(transport.get_extra_info("socket"))


class _WebSocket(WebSocketsSansIOProtocol):
    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self.client = _peer(transport)

    async def send(self, message: Any) -> None:
        """Raise once the client has disconnected, or uvicorn would log a line for every further message."""
        if message["type"] == "websocket.send" and self.transport.is_closing():
            raise ClientDisconnected
        await super().send(message)


class _Http(HttpProtocol):
    silent: dict[_Http, None]  # connections without a request yet, oldest first; set by Server

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self.client = _peer(transport)
        if len(self.connections) > CONNECTIONS_MAX and self._exceeds_connection_limit():
            next(iter(self.silent), self).transport.abort()
        self.silent[self] = None
        if _is_disconnected(transport):  # it gave up while queued, and assumes that its request was not executed
            transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self.silent.pop(self, None)

    def _exceeds_connection_limit(self) -> bool:
        """Check the limit without counting WebSockets, because each unit may hold one."""
        return sum(isinstance(connection, _Http) for connection in self.connections) > CONNECTIONS_MAX

    def handle_websocket_upgrade(self, event: Any) -> None:
        super().handle_websocket_upgrade(event)
        self.silent.pop(self, None)

    def handle_events(self) -> None:
        super().handle_events()
        if self.cycle is not None:
            self.silent.pop(self, None)


class Server(HttpServer):
    """Serves an application on sockets that are already bound."""

    def __init__(self, app: Any, message_bytes_max: int = MESSAGE_BYTES_MAX) -> None:
        super().__init__(app, _Http, _WebSocket, ws_max_size=message_bytes_max, ws_per_message_deflate=False)
        self._silent: dict[_Http, None] = {}

    async def listen(self, sock: socket.socket, backlog: int = ACCEPT_BATCH_MAX) -> None:
        """Start serving on the socket."""
        await super().listen(sock, backlog)
        sock.listen(BACKLOG)  # asyncio has also used `backlog` as the queue length

    def adopt(self, transport: Any, caller: str) -> None:
        """Serve a TLS connection that was accepted elsewhere."""
        setattr(transport.get_extra_info("ssl_object"), CALLER, caller)
        http = self._protocol()
        transport.set_protocol(http)
        http.connection_made(transport)

    def disconnect(self, caller: str, after_s: float) -> None:
        """Abort the caller's current connections after a delay."""
        current = {
            candidate for candidate in self._state.connections if getattr(candidate, "client", None) == (caller, 0)
        }

        def end() -> None:
            for connection in current & self._state.connections:
                connection.transport.abort()

        asyncio.get_running_loop().call_later(after_s, end)

    def _protocol(self) -> HttpProtocol:
        http = super()._protocol()
        assert isinstance(http, _Http)
        http.silent = self._silent
        return http

    async def close(self) -> None:
        """Serve the clients that were already accepted, and leave the others queued for the next process.

        The listeners close last, because asyncio drops a connection whose listener closes just after accepting it.
        """
        loop = asyncio.get_running_loop()
        for listener in self._listeners if IS_LINUX else ():  # elsewhere, the queue ends with this process
            for sock in listener.sockets:
                loop.remove_reader(sock.fileno())
        for _ in range(round(LATE_REQUEST_S / SHUTDOWN_POLL_S)):  # a stall of this process counts as one interval
            await asyncio.sleep(SHUTDOWN_POLL_S)
            if not self._silent:
                break
        await super().close()
