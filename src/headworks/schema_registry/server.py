"""The registry's HTTP server, which parses requests and reports errors in Confluent's format.

Clients keep their connections open and cache schemas, so requests are rare. Read next: `requests.py`.
"""

import json
import logging
import socket
from http.client import HTTPException, parse_headers
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from headworks.errors import Error, Unavailable
from headworks.foundation.http_client import read_chunks
from headworks.native import tcp
from headworks.schema_registry.registry import Problem
from headworks.schema_registry.requests import Request
from headworks.schema_registry.topic import StoredRegistry

TYPE = "application/vnd.schemaregistry.v1+json"
BODY_BYTES_MAX = 4 * 1024 * 1024
IDLE_S = 60.0
log = logging.getLogger("headworks")


class RegistryServer(ThreadingHTTPServer):
    """Serves the registry at the given host and port."""

    allow_reuse_address = False  # see `server_bind`
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], stored: StoredRegistry) -> None:
        self.stored = stored
        if ":" in address[0]:
            self.address_family = socket.AF_INET6
        super().__init__(address, Handler)

    def server_bind(self) -> None:
        tcp.reuse_address(self.socket)
        super().server_bind()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Stay silent, since a client disconnecting is not an error."""


class Handler(BaseHTTPRequestHandler):
    """One connection."""

    server: RegistryServer
    protocol_version = "HTTP/1.1"
    timeout = IDLE_S
    disable_nagle_algorithm = True

    def _handle_request(self) -> None:
        try:
            address = urlsplit(self.path)
            path = [unquote(part) for part in address.path.split("/") if part]
            accepts = self.headers.get("Confluent-Accept-Unknown-Properties", "").lower() == "true"
            query = dict(parse_qsl(address.query))
            request = Request(self.command, path, query, self._body(), has_new_fields=accepts)
            self._respond(200, request.answer(self.server.stored))
        except Problem as problem:
            self._respond(int(str(problem.code)[:3]), {"error_code": problem.code, "message": problem.message})
        except Error as error:
            log.warning("%s", error)
            self._respond(500, {"error_code": 50001, "message": f"Error in the backend data store: {error}"})

    do_GET = do_POST = do_PUT = do_DELETE = _handle_request

    def _read_body(self) -> bytes:
        too_large = Problem(413, f"The request body exceeds {BODY_BYTES_MAX} bytes")
        encoding = ",".join(self.headers.get_all("Transfer-Encoding", [])).strip().lower()
        if not encoding:
            length = self.headers.get("Content-Length", "0")
            if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
                raise too_large if length.isdecimal() else Problem(400, "Content-Length is not a number")
            return self.rfile.read(int(length))
        if encoding != "chunked" or "Content-Length" in self.headers:
            raise Problem(400, "Send either Content-Length or Transfer-Encoding: chunked")
        body = bytearray()
        try:
            for part in read_chunks(self.rfile, BODY_BYTES_MAX + 1):
                body += part
                if len(body) > BODY_BYTES_MAX:
                    raise too_large
            parse_headers(self.rfile)  # the trailer
        except Unavailable, HTTPException:
            raise Problem(400, "The chunked request body is malformed") from None
        return bytes(body)

    def _body(self) -> dict[str, Any]:
        try:
            data = self._read_body()
        except Problem:
            self.close_connection = True  # the rest of the body is unread
            raise
        if self.command not in ("POST", "PUT"):
            return {}
        if "json" not in self.headers.get("Content-Type", ""):  # prevents cross-site requests from browsers
            raise Problem(415, f"HTTP 415 Unsupported Media Type: send {TYPE}")
        try:
            parsed = json.loads(data)
        except ValueError, RecursionError:
            parsed = None
        if not isinstance(parsed, dict):
            raise Problem(400, "The request is not a JSON object")
        return parsed

    def _respond(self, status: int, body: Any) -> None:
        data = json.dumps(body, ensure_ascii=False).encode("utf-8", "surrogatepass")
        self.send_response(status)
        self.send_header("Content-Type", TYPE)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, format: str, *args: object) -> None:
        """Disable the access log. Errors are logged where they occur."""
