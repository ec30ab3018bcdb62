"""An HTTP/1.1 server on the loopback interface whose responses a test computes."""

import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple


class Seen(NamedTuple):
    """A request. `port` identifies its connection."""

    method: str
    path: str
    headers: Message
    body: bytes
    port: int


def response(body: Any = b"", status: int = 200, **headers: str) -> bytes:
    """A response on the wire. A body that is not bytes is sent as JSON."""
    content = body if isinstance(body, bytes) else json.dumps(body).encode()
    lines = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 {status} X\r\nContent-Length: {len(content)}\r\n{lines}\r\n".encode() + content


@contextmanager
def scripted(
    respond: Callable[[Seen], bytes], tls: ssl.SSLContext | None = None, host: str = "127.0.0.1"
) -> Iterator[tuple[str, list[Seen]]]:
    """Yield the URL and the requests so far. An empty response closes the connection."""
    requests: list[Seen] = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def handle_request(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            requests.append(Seen(self.command, self.path, self.headers, body, self.client_address[1]))
            self.wfile.write(sent := respond(requests[-1]))
            self.close_connection = not sent

        do_GET = do_HEAD = do_POST = do_PUT = handle_request

    with ThreadingHTTPServer((host, 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http{'s' if tls else ''}://{host}:{server.server_port}", requests
        finally:
            server.shutdown()
