"""A webhook as a source: an HTTP server on the stage's `listen` sockets that responds once the records are durable.

The server has its own thread. Requests wait in a queue, and those that arrive during a commit share the next one.
"""

from __future__ import annotations

import asyncio
import hmac
import os
import socket
import threading
from collections.abc import Mapping
from concurrent.futures import Future
from typing import NamedTuple

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.types import Receive, Scope, Send

from headworks.errors import Refused
from headworks.host.stage_workers import inherited_listeners
from headworks.http_server import HttpServer, json_response
from headworks.stage.interface import Backlog, Position
from headworks.stage.json_bodies import records_in
from headworks.stage.live_source import LiveSource
from headworks.stage.route import Route
from headworks.stage.run_context import current_run
from headworks.streams.client.dead_letters import fault
from headworks.streams.log.record_batch import Record
from headworks.unit.topics import Topics

BODY_BYTES_MAX = 1_000_000  # fits a topic's default record limit
REQUESTS_MAX = 64
BODY_S = 30.0
RETRY = {"Retry-After": "5"}


class Submission(NamedTuple):
    """The records of one request."""

    records: list[Record]
    is_stored: Future[bool]


class WebhookSource(LiveSource):
    """`LiveSource` for HTTP POST requests."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._address = route.source
        has_transform = route.spec.sql or route.spec.program or route.spec.plugin
        self._topic = None if has_transform else Topics().specs.get(route.target.name)
        self._server = threading.Thread(target=lambda: asyncio.run(self._serve()), daemon=True)
        self._finished = Future[None]()
        self._changed = threading.Condition()
        self._queued: list[Submission] = []
        self._writing: list[Submission] = []
        self._is_available, self._requests = True, 0

    # --- the delivery's thread

    def open(self) -> list[int]:
        if self._server.ident is None:
            self._server.start()
        elif not self._server.is_alive():
            raise RuntimeError("the webhook server has failed")  # restarts the stage
        return super().open()

    def receive(self, wait_s: float) -> list[Record]:
        with self._changed:
            self._is_available = True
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
        for descriptor in current_run().listeners or inherited_listeners():
            await server.listen(socket.socket(fileno=os.dup(descriptor)))
        await asyncio.wrap_future(self._finished)
        await server.close()

    async def _handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await send({"type": "websocket.close"})
            return
        request = Request(scope, receive)
        self._requests += 1
        try:
            self._validate(request)
            records = self._parse(await _read_body(request))
            if records and not await self._store(records):
                raise HTTPException(503, "the topic is unavailable", RETRY)
            response = json_response({"records": len(records)})
        except HTTPException as error:
            response = json_response({"error": error.detail}, error.status_code)
            response.headers.update(error.headers or {})
        finally:
            self._requests -= 1
        await response(scope, receive, send)

    def _validate(self, request: Request) -> None:
        options, headers = self._address.options, request.headers
        if token := options.get("token"):
            scheme, _, bearer = headers.get("authorization", "").partition(" ")
            offered = [request.query_params.get("token", ""), headers.get(options.get("header", ""), "")]
            offered += [bearer] if scheme.lower() == "bearer" else []
            if not any(hmac.compare_digest(text.encode(), token.encode()) for text in offered):
                raise HTTPException(401, "the token is missing or wrong", {"WWW-Authenticate": "Bearer"})
        elif "origin" in headers:  # any web page can post to a loopback port
            raise HTTPException(403, "requests from browsers require a webhook with a token")
        if request.scope["path"] != self._address.place:
            raise HTTPException(404, "there is no webhook at this path")
        if request.method != "POST":
            raise HTTPException(405, "use POST", {"Allow": "POST"})
        if headers.get("content-encoding", "identity") != "identity":
            raise HTTPException(415, "compressed bodies are not supported")
        if self._requests > REQUESTS_MAX:
            raise HTTPException(503, f"more than {REQUESTS_MAX} requests are in progress", RETRY)

    def _parse(self, body: bytes) -> list[Record]:
        try:
            records = records_in(body)
        except Refused as error:
            raise HTTPException(400, error.message) from error
        for number, record in enumerate(records, 1):
            if reason := fault(record, self._topic):
                raise HTTPException(400, f"record {number} does not match the schema: {reason}")
        return records

    async def _store(self, records: list[Record]) -> bool:
        submission = Submission(records, Future())
        with self._changed:
            if not self._is_available:
                return False
            self._queued.append(submission)
            self._changed.notify()
        return await asyncio.wrap_future(submission.is_stored)


async def _read_body(request: Request) -> bytes:
    """Reads an oversized body to its end, because many clients see no response before they have sent it."""
    body = bytearray()
    try:
        async with asyncio.timeout(BODY_S):
            async for part in request.stream():
                if len(body) <= BODY_BYTES_MAX:
                    body += part
    except (TimeoutError, ClientDisconnect):
        raise HTTPException(408, f"the body did not arrive within {BODY_S:.0f} s", {"Connection": "close"}) from None
    if len(body) > BODY_BYTES_MAX:
        raise HTTPException(413, f"the body exceeds {BODY_BYTES_MAX:,} bytes")
    return bytes(body)
