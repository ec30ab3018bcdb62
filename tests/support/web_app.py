"""An HTTP service for proxy tests, and a client that chooses the host name freely."""

import socket
import ssl
import sys
from collections.abc import Mapping
from contextlib import closing
from http.client import HTTPConnection, HTTPMessage
from typing import NamedTuple

from support.waiting import TIMEOUT_S

COMMAND = f"command: [{sys.executable}, app.py]"
PROGRAM = """
import fcntl, json, os, signal, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

if directory := os.environ.get("STATE"):
    journal = open(f"{directory}/journal", "a", buffering=1)
    try:
        fcntl.flock(journal, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        journal.write("second run\\n")
        raise
    signal.signal(signal.SIGTERM, lambda *_: (time.sleep(0.3), os._exit(0)))
sent = threading.Event()

class Handler(BaseHTTPRequestHandler):
    def reply(self, body, status=200, **headers):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        journal.write(self.rfile.read(int(self.headers["Content-Length"])).decode() + "\\n")
        self.reply(os.environ["RELEASE"].encode())

    def do_GET(self):
        if self.path == "/events":
            self.wfile.write(b"HTTP/1.0 200 OK\\r\\nContent-Type: text/event-stream\\r\\n\\r\\ndata: 1\\n\\n")
            self.rfile.read()
        elif self.path == "/download":
            self.reply(bytes(40 << 20))
            sent.set()
        else:
            facts = {"unit": os.environ["HEADWORKS_UNIT"], "path": self.path, "sent": sent.is_set(), **self.headers}
            self.reply(json.dumps(facts).encode(), 500 if "fail" in self.path else 200, Large="x" * 20_000)

    def log_message(self, *_):
        pass

ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


class Response(NamedTuple):
    status: int
    headers: HTTPMessage
    body: bytes
    certificate: bytes | None


def fetch(
    port: int,
    url: str,
    *,
    tls: ssl.SSLContext | None = None,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
) -> Response:
    """Request `NAME/PATH` from 127.0.0.2, which the proxy does not trust."""
    name, _, path = url.partition("/")
    with closing(HTTPConnection(name)) as connection:
        connection.sock, certificate = socket.create_connection(("127.0.0.1", port), TIMEOUT_S, ("127.0.0.2", 0)), None
        if tls is not None:
            connection.sock = secure = tls.wrap_socket(connection.sock, server_hostname=name)
            certificate = secure.getpeercert(binary_form=True)
        connection.request("GET" if body is None else "POST", f"/{path}", body, dict(headers or {}))
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read(), certificate)
