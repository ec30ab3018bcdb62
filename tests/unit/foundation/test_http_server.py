"""The web server of the system process and of the console."""

import asyncio
import socket
from typing import Any

from headworks.foundation.http_server import HttpServer, json_response

REQUEST = b"GET / HTTP/1.1\r\nHost: here\r\n\r\n"


async def answer(scope: Any, receive: Any, send: Any) -> None:
    await json_response({"ok": True})(scope, receive, send)


async def sends_at_once() -> bool:
    """Whether the server's end of a connection has TCP_NODELAY."""
    server = HttpServer(answer)
    sock = socket.create_server(("127.0.0.1", 0))
    await server.listen(sock)
    reader, writer = await asyncio.open_connection(*sock.getsockname())
    try:
        writer.write(REQUEST)
        assert b"200" in await reader.readline()
        (connection,) = server._state.connections
        served = connection.transport.get_extra_info("socket")
        return bool(served.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
    finally:
        writer.close()
        await server.close()


def test_short_responses_are_not_delayed() -> None:
    """Headers and body are sent separately. Without TCP_NODELAY, the body waits up to 40 ms for an ACK."""
    assert asyncio.run(sends_at_once())
