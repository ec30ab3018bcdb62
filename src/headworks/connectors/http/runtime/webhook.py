"""A webhook as a source: an HTTP server on the stage's `listen` sockets that responds once the records are durable.

The server has its own thread. Requests wait in a queue, and those that arrive during a commit share the next one.
"""

import asyncio
import gzip
import hmac
import io
import os
import re
import socket
import threading
import time
import zlib
from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote_plus

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from headworks.config.secret_rules import is_credential_name
from headworks.connectors.http.runtime.json_bodies import FORM, records_in
from headworks.errors import Denied, Refused
from headworks.foundation.http_server import HttpServer, caller_of, json_response
from headworks.foundation.local_users import LocalUsers, listed_users
from headworks.host.stage_workers import ADDRESSES_VARIABLE, inherited_listeners
from headworks.model.signals.device_values import stage_zone
from headworks.model.stage.positions import Position
from headworks.native import event_loop
from headworks.stage.interface import Backlog
from headworks.stage.live_source import Connection, LiveSource
from headworks.stage.missed_input import Cause
from headworks.stage.open_files import raise_file_limit
from headworks.stage.route import Route
from headworks.stage.run_context import current_run
from headworks.stage.transforms.fields import Interpreter
from headworks.streams.address import bind
from headworks.streams.client.dead_letters import fault
from headworks.streams.log.record_batch import Headers, Record
from headworks.unit.topics import Topics

BODY_BYTES_MAX = 1_000_000  # fits a topic's default record limit
METADATA_BYTES_MAX = 8_000_000  # the path, query and headers of a request, times its records
GITHUB_HEADERS = "X-GitHub-Event,X-GitHub-Delivery"
SIGNATURE_HEADERS = {"github": "X-Hub-Signature-256", "stripe": "Stripe-Signature"}
SIGNATURE_AGE_S_MAX = 300  # the default of Stripe's libraries
BUFFER_BYTES_MAX = 64 << 20  # of all requests in progress
REQUEST_BYTES, RECORD_BYTES = 16 << 10, 100  # the memory of each, besides its content
BACKLOG = 4096
BODY_S = 30.0
RETRY = {"Retry-After": "5"}
_FULL = "the buffer for requests in progress is full"
_UNIDENTIFIED = "the webhook has denied requests whose senders did not wait for the response"
DENIALS_REPORTED = 3
DENIALS_PERIOD_S = 3600.0


class Submission(NamedTuple):
    """The records of one request."""

    records: list[Record]
    is_stored: Future[bool]


def _open_listeners() -> list[socket.socket]:
    """The inherited sockets or, where the boot process holds none, new ones. Raises Unavailable."""
    listeners = [socket.socket(fileno=os.dup(fd)) for fd in current_run().listeners or inherited_listeners()]
    with ExitStack() as on_failure:
        for address in os.environ.get(ADDRESSES_VARIABLE, "").split():
            host, _, port = address.removeprefix("tcp://").rpartition(":")
            listeners.append(on_failure.enter_context(bind(host.strip("[]"), int(port), "change `listen`")))
        on_failure.pop_all()
    return listeners


class WebhookSource(LiveSource):
    """`LiveSource` for HTTP requests."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._address, self._spec = route.source, route.spec
        self._topic = None if route.spec.changes_records else Topics().specs.get(route.target.name)
        allowed = listed_users(self._address.options.get("allow_users", ""))
        home = Path(os.environ.get("HEADWORKS_HOME", "/"))
        self._local_users = LocalUsers(home, allowed, "`allow_users={}` to its address")
        self._server = threading.Thread(target=lambda: event_loop.run(self._serve()), daemon=True)
        self._listeners: list[socket.socket] = []
        self._finished = Future[None]()
        self._changed = threading.Condition()
        self._queued: list[Submission] = []
        self._writing: list[Submission] = []
        self._is_available = True
        self._buffered_bytes = 0
        self._denied_at = deque[float](maxlen=DENIALS_REPORTED)
        self._unidentified_count = 0  # since the last local sender that was admitted
        self._warned_at = 0.0
        self._fields: Interpreter | None = None  # only the server's thread uses it
        if route.spec.fields:
            self._fields = Interpreter(dict(route.spec.fields), stage_zone(os.environ), lambda *_: None)

    # --- the delivery's thread

    def open(self) -> list[int]:
        if not self.connection.since_s:
            self.connection = Connection(time.monotonic())
        if self._server.ident is None:
            raise_file_limit()
            self._listeners = _open_listeners()
            self._server.start()
        elif not self._server.is_alive():
            raise RuntimeError("the webhook server has failed")  # restarts the stage
        return super().open()

    def receive(self, wait_s: float) -> list[Record]:
        with self._changed:
            self._is_available = True
            if self.warning and time.monotonic() - self._warned_at > DENIALS_PERIOD_S:
                self.warning = ""
            self._changed.wait_for(lambda: self._queued, wait_s)
            self._writing, self._queued = self._queued, []
        return [record for submission in self._writing for record in submission.records]

    def confirm(self) -> None:
        while self._writing:
            self._writing.pop().is_stored.set_result(True)

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """See `Source`. Queued records already have timestamps, so downstream windows must wait for them."""
        with self._changed:
            count = sum(len(submission.records) for submission in self._queued)
            return Backlog(count, self._queued[0].records[0].timestamp_ms / 1000 if count else 0.0)

    def close(self) -> None:
        """See `Source`. Uncommitted records are dropped, because their senders get status 503."""
        self.connection = Connection()
        with self._changed:
            for submission in self._writing + self._queued:
                submission.is_stored.set_result(False)
            self._is_available, self._writing, self._queued, self._pending = False, [], [], []
        if self._stopping.is_set() and self._server.is_alive():
            self._finished.set_result(None)
            self._server.join()

    # --- the server's thread

    async def _serve(self) -> None:
        server = HttpServer(self._handle, interface="asgi3")
        for listener in self._listeners:
            await server.listen(listener, BACKLOG)
        await asyncio.wrap_future(self._finished)
        await server.close()

    async def _handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await send({"type": "websocket.close"})
            return
        request = Request(scope, receive)
        reserved_bytes = 0

        def reserve(size_bytes: int) -> bool:
            nonlocal reserved_bytes
            if self._buffered_bytes + size_bytes > BUFFER_BYTES_MAX:
                return False
            self._buffered_bytes += size_bytes
            reserved_bytes += size_bytes
            return True

        try:
            self._validate(request)
            body = await _read_body(request, reserve)
            records = self._parse(request, body)
            if not reserve(max(0, sum(map(_size_bytes, records)) - len(body))):
                raise HTTPException(503, _FULL, RETRY)
            del body
            if records and not await self._store(records):
                raise HTTPException(503, "the topic is unavailable", RETRY)
            is_influx = self._spec.payload_format == "influx"  # its clients expect 204
            response = Response(status_code=204) if is_influx else json_response({"records": len(records)})
        except HTTPException as error:
            if error.status_code == 503:  # an unavailable topic has its own condition
                self.missed.add(Cause.REFUSED_REQUESTS, weight=float(error.detail == _FULL))
            if error.status_code == 401 and self._serves(request):
                self._note_denial(error.detail)
            response = json_response({"error": error.detail}, error.status_code)
            response.headers.update(error.headers or {})
        finally:
            self._buffered_bytes -= reserved_bytes
        await response(scope, receive, send)

    def _note_denial(self, reason: str) -> None:
        """A sender with an outdated secret loses its data, so repeated denials are a warning."""
        self._denied_at.append(now := time.monotonic())
        if len(self._denied_at) == DENIALS_REPORTED and now - self._denied_at[0] < DENIALS_PERIOD_S:
            self._warn(f"the webhook has repeatedly denied requests within the last hour: {reason}")

    def _note_unidentified(self, reason: str) -> None:
        """The sender has closed its connection. If it only timed out, its next request ends the warning."""
        self._unidentified_count += 1
        if self._unidentified_count >= DENIALS_REPORTED:
            self._warn(f"{_UNIDENTIFIED}: {reason}")

    def _warn(self, warning: str) -> None:
        with self._changed:
            self.warning = warning
            self._warned_at = time.monotonic()

    def _check_values(self, records: list[Record]) -> None:
        """Devices ignore the response, so a refusal is also a warning."""
        if self._fields and (misfit := self._fields.find_misfit(records)):
            index, problem = misfit
            self._warn(f"the webhook has refused a request within the last hour: record {index + 1}: {problem}")
            hint = "correct the value, or if it marks a missing one, list it in the field's `null=`"
            raise HTTPException(400, f"record {index + 1}: {problem}; {hint}")

    def _serves(self, request: Request) -> bool:
        path, own = request.scope["path"], self._address.place
        return path == own or (own.endswith("/*") and f"{path}/".startswith(own[:-1]))

    def _validate(self, request: Request) -> None:
        options, headers = self._address.options, request.headers
        if token := options.get("token"):
            scheme, _, bearer = headers.get("authorization", "").partition(" ")
            offered = [request.query_params.get(name, "") for name in self._token_parameters()]
            offered += [headers.get(options.get("header", ""), ""), bearer * (scheme.lower() in ("bearer", "token"))]
            if not any(hmac.compare_digest(text.encode(), token.encode()) for text in offered):
                raise HTTPException(401, "the token is missing or wrong", {"WWW-Authenticate": "Bearer"})
        elif "secret" not in options:
            self._check_local_sender(request)
        if not self._serves(request):
            raise HTTPException(404, "there is no webhook at this path")
        if request.method not in (methods := options.get("methods", "POST").split(",")):
            raise HTTPException(405, f"use {' or '.join(methods)}", {"Allow": ", ".join(methods)})
        if headers.get("content-encoding", "identity").lower() not in ("identity", "gzip"):
            raise HTTPException(415, "the only supported compression is gzip", {"Accept-Encoding": "gzip"})

    def _check_local_sender(self, request: Request) -> None:
        """A webhook without a credential listens only on this machine, where any web page can also reach it."""
        headers = request.headers
        if "origin" in headers or (request.method == "GET" and "sec-fetch-site" in headers):
            raise HTTPException(403, "requests from browsers require a webhook with a token")
        caller = caller_of(request.scope)
        try:
            self._local_users.check(caller)
        except Denied as error:
            reason = f"{error.message}; give the webhook a `token`, or {error.hint}"
            if self._serves(request) and caller.uid is None:
                self._note_unidentified(reason)
            elif self._serves(request):
                self._note_denial(reason)
            raise HTTPException(403, reason) from None
        if self._unidentified_count:
            self._unidentified_count = 0
            with self._changed:
                if self.warning.startswith(_UNIDENTIFIED):
                    self.warning = ""

    def _is_credential(self, parameter: str) -> bool:
        return parameter in self._token_parameters() or is_credential_name(parameter)

    def _token_parameters(self) -> set[str]:
        options = self._address.options
        return {"token", options.get("parameter", "token")} if "token" in options else set()

    def _metadata(self, request: Request, query: bytes) -> Headers:
        """The record headers for a request."""
        options = self._address.options
        names = options.get("headers", GITHUB_HEADERS if options.get("signature") == "github" else "").split(",")
        path = request.scope["path"] if self._address.place.endswith("/*") or self._spec.fields else ""
        chosen = [(name, ", ".join(request.headers.getlist(name)).encode("latin-1")) for name in names]
        return tuple(pair for pair in (("http.path", path.encode()), ("http.query", query), *chosen) if pair[1])

    def _parse(self, request: Request, body: bytes) -> list[Record]:
        options, content_type = self._address.options, request.headers.get("content-type", "")
        if "signature" in options and (
            problem := signature_problem(options["signature"], options["secret"], request.headers, body, time.time())
        ):
            raise HTTPException(401, problem)
        pairs = request.scope["query_string"].split(b"&")
        query = b"&".join(
            pair for pair in pairs if not self._is_credential(unquote_plus(pair.partition(b"=")[0].decode("latin-1")))
        )
        if request.method == "GET":
            body, content_type = query, FORM
        elif request.headers.get("content-encoding", "").lower() == "gzip":
            body = _decompressed(body)
        try:
            records = records_in(body, content_type, self._spec.payload_format)
        except Refused as error:
            raise HTTPException(400, error.message) from error
        if metadata := self._metadata(request, query):
            if len(records) * sum(len(name) + len(value or b"") for name, value in metadata) > METADATA_BYTES_MAX:
                raise HTTPException(
                    413, f"the path, query and headers of all records exceed {METADATA_BYTES_MAX:,} bytes"
                )
            records = [record._replace(headers=(*record.headers, *metadata)) for record in records]
        for number, record in enumerate(records, 1):
            if reason := fault(record, self._topic):
                raise HTTPException(400, f"record {number} does not match the schema: {reason}")
        self._check_values(records)
        return records

    async def _store(self, records: list[Record]) -> bool:
        submission = Submission(records, Future())
        with self._changed:
            if not self._is_available:
                return False
            self._queued.append(submission)
            self._changed.notify()
        return await asyncio.wrap_future(submission.is_stored)


def signature_problem(style: str, secret: str, headers: Mapping[str, str], body: bytes, now: float) -> str:
    """The reason to reject a request; empty if its HMAC-SHA256 signature is valid. `body` is as it was sent."""
    pairs = [part.strip().partition("=") for part in headers.get(SIGNATURE_HEADERS[style], "").split(",")]
    signed_at = next((value for name, _, value in pairs if name == "t" and re.fullmatch("[0-9]{1,18}", value)), "0")
    scheme, message = ("v1", f"{signed_at}.".encode() + body) if style == "stripe" else ("sha256", body)
    expected = hmac.digest(secret.encode(), message, "sha256").hex().encode()
    if not any(name == scheme and hmac.compare_digest(value.encode(), expected) for name, _, value in pairs):
        return f"the signature in {SIGNATURE_HEADERS[style]} is missing or wrong"
    if style == "stripe" and now - int(signed_at) > SIGNATURE_AGE_S_MAX:
        return f"the signature is older than {SIGNATURE_AGE_S_MAX} s"
    return ""


def _decompressed(body: bytes) -> bytes:
    try:
        body = gzip.GzipFile(fileobj=io.BytesIO(body)).read(BODY_BYTES_MAX + 1)
    except OSError, EOFError, zlib.error:
        raise HTTPException(400, "the body is not valid gzip") from None
    if len(body) > BODY_BYTES_MAX:
        raise HTTPException(413, f"the decompressed body exceeds {BODY_BYTES_MAX:,} bytes")
    return body


def _size_bytes(record: Record) -> int:
    return RECORD_BYTES + len(record.value or b"") + sum(len(value or b"") for _, value in record.headers)


async def _read_body(request: Request, reserve: Callable[[int], bool]) -> bytes:
    """Reads a refused body to its end, because many clients see no response before they have sent it."""
    body = bytearray()
    has_room = reserve(REQUEST_BYTES)
    try:
        async with asyncio.timeout(BODY_S):
            async for part in request.stream():
                if has_room and len(body) <= BODY_BYTES_MAX and (has_room := reserve(len(part))):
                    body += part
    except TimeoutError, ClientDisconnect:
        raise HTTPException(408, f"the body did not arrive within {BODY_S:.0f} s", {"Connection": "close"}) from None
    if len(body) > BODY_BYTES_MAX:
        raise HTTPException(413, f"the body exceeds {BODY_BYTES_MAX:,} bytes")
    if not has_room:
        raise HTTPException(503, _FULL, RETRY)
    return bytes(body)
