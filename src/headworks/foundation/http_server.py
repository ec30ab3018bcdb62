"""The HTTP server of all our services: uvicorn's protocols on pre-bound sockets, and JSON responses.

uvicorn's own server wakes ten times a second and installs signal handlers, while an idle platform should sleep. Only
its protocol classes are therefore used. The API, the console, webhooks and the schema registry each add their own
limits.
"""

import asyncio
import socket
from contextlib import suppress
from typing import Any

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Scope
from uvicorn.config import Config
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol
from uvicorn.server import ServerState

from headworks.errors import Error, Refused, Unavailable
from headworks.foundation.local_users import Caller

KEEP_ALIVE_S = 30
FIRST_REQUEST_S = 10.0  # a client that connects and sends nothing is disconnected
HEAD_BYTES_MAX = 64 * 1024
DRAIN_TIMEOUT_S = 2.0  # grace period for in-flight requests at shutdown


def json_response(body: Any, status: int = 200) -> Response:
    """Encode `body` as a JSON response."""
    return Response(msgspec.json.encode(body), status, media_type="application/json")


def error_response(error: Error, status: int | None = None) -> Response:
    """The standard error response, with Retry-After for `Unavailable`."""
    response = json_response(error.to_dict(), status or error.http_status)
    if isinstance(error, Unavailable):
        response.headers["retry-after"] = str(max(1, round(error.retry_after_s)))
    return response


def caller_of(scope: Scope) -> Caller:
    """The client of a request or WebSocket."""
    caller: Caller = scope["state"]["caller"]
    return caller


class HttpProtocol(H11Protocol):
    """An HTTP connection that is closed if its first request does not arrive in time."""

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        sock = transport.get_extra_info("socket")
        self.app_state["caller"] = Caller(sock)  # each connection has its own state
        if sock is not None and sock.family in (socket.AF_INET, socket.AF_INET6):
            with suppress(OSError):  # macOS fails if the client has already disconnected
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # asyncio skips sockets it has not bound
        self._idle_timer = self.loop.call_later(FIRST_REQUEST_S, self._abort_if_idle)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._idle_timer.cancel()

    def handle_websocket_upgrade(self, event: Any) -> None:
        super().handle_websocket_upgrade(event)
        self._idle_timer.cancel()

    def _abort_if_idle(self) -> None:
        if self.cycle is None and self.transport.get_protocol() is self:
            self.transport.abort()


class HttpServer:
    """Serves an ASGI application. `settings` are additional uvicorn options."""

    def __init__(
        self,
        app: Any,
        http: type[HttpProtocol] = HttpProtocol,
        ws: type[WebSocketsSansIOProtocol] = WebSocketsSansIOProtocol,
        **settings: Any,
    ) -> None:
        self._config = Config(
            app,
            http=http,
            ws=ws,
            lifespan="off",
            log_config=None,
            access_log=False,
            server_header=False,
            date_header=False,
            timeout_keep_alive=KEEP_ALIVE_S,
            h11_max_incomplete_event_size=HEAD_BYTES_MAX,
            proxy_headers=False,  # do not trust X-Forwarded-For
            ws_ping_interval=None,
            **settings,
        )
        self._config.load()
        self._http = http
        self._state = ServerState()
        self._listeners: list[asyncio.Server] = []

    async def listen(self, sock: socket.socket, backlog: int = 100) -> None:
        """Start serving on a bound socket."""
        loop = asyncio.get_running_loop()
        self._listeners.append(await loop.create_server(self._protocol, sock=sock, backlog=backlog))

    def _protocol(self) -> HttpProtocol:
        loop = asyncio.get_running_loop()
        return self._http(config=self._config, server_state=self._state, app_state={}, _loop=loop)

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return len(self._state.connections)

    async def close(self) -> None:
        """Stop accepting connections, close the open ones, and wait briefly for in-flight requests."""
        for listener in self._listeners:
            listener.close()
        for connection in list(self._state.connections):
            connection.shutdown()
        if self._state.tasks:
            await asyncio.wait(set(self._state.tasks), timeout=DRAIN_TIMEOUT_S)


async def read_body(http: Request, bytes_max: int, timeout_s: float | None = None) -> bytes:
    """Raises Refused if the body of a request is too large or incomplete."""
    data = bytearray()
    try:
        async with asyncio.timeout(timeout_s):
            async for chunk in http.stream():
                data += chunk
                if len(data) > bytes_max:
                    raise Refused(f"cannot accept a request body larger than {bytes_max} bytes", code="too_large")
    except TimeoutError, ClientDisconnect:
        raise Refused("cannot read the request body: it is incomplete", code="bad_body") from None
    return bytes(data)
