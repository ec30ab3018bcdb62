"""Serves an engine to another node's `Remote` over one message connection.

    reason = await serve(engine, connection)   # until the connection ends; the engine stays open

Requests may come from another version or a buggy client, so they are validated like those of a local caller. A
malformed message closes its connection with a reason, and affects no other connection.

A client that lost its connection reads to learn the outcome of its last writes, so no in-flight write may be applied
after that read. Before serving a client's new connection, the server therefore stops reading from the old one and
completes the writes it has received.

Next: `messages.py` for the requests, `link.py` for the transport.
"""

import asyncio
import logging
import time
from contextlib import aclosing, suppress
from typing import Any

from headworks.errors import Error, Refused
from headworks.store.engine import Engine
from headworks.store.errors import TooLarge, Unknown
from headworks.store.link import Connection, Ended, Link, Pace, close
from headworks.store.messages import (
    LIMITS,
    REQUESTS_MAX,
    RESPONSE_BYTES_MAX,
    WATCHES_MAX,
    AskStatus,
    Compact,
    Hello,
    Malformed,
    Request,
    Response,
    Stop,
    Transact,
    Watch,
    decode_request,
    encode,
)
from headworks.store.types import (
    Batch,
    Event,
    Get,
    GetResult,
    Grant,
    KeepAlive,
    List,
    ListResult,
    Revoke,
    Txn,
    TxnResult,
)
from headworks.store.validation import check_key, check_prefix, check_txn

PACE = Pace(pulse_s=5.0, silence_s=15.0, unfinished_bytes_max=64 << 20)  # clients request pulses more often
SLOW_PACE = Pace(pulse_s=60.0, silence_s=120.0, unfinished_bytes_max=PACE.unfinished_bytes_max)
SLOW_BOOKMARK_S = 3600.0
TASKS_MAX = WATCHES_MAX + 2 * REQUESTS_MAX + 8
TIMEOUT_S_MAX = 3600.0
CLIENT_CHARACTERS_MAX = 64
NORMAL, GOING_AWAY, PROTOCOL_ERROR, FAILED, REPLACED = 1000, 1001, 1002, 1011, 4000  # WebSocket close codes
UNCANCELLABLE = (Hello, Transact, Grant, Revoke, Compact)  # completed even if the client disconnects

log = logging.getLogger("headworks")


async def serve(engine: Engine, connection: Connection) -> str:
    """Serve a `Remote` until the connection ends, then close it. Returns the reason it ended."""
    return await _Session(engine, connection).run()


class _Session:
    """One connection of one client."""

    def __init__(self, engine: Engine, connection: Connection) -> None:
        self._engine = engine
        self._connection = connection
        self._link = Link(connection, PACE)
        self._client = ""
        self._tasks: dict[int, asyncio.Task[None]] = {}  # by stream
        self._uncancellable: set[int] = set()  # streams whose tasks are not cancelled
        self._running: asyncio.Task[None] | None = None
        self._outcome: tuple[int, str] | None = None
        self._finished = asyncio.Event()  # set once no request from this connection can change the store

    async def run(self) -> str:
        self._running = asyncio.create_task(self._link.run(self._take))
        try:
            await asyncio.wait([self._running])
            code, reason = self._outcome or _outcome(self._running)
        except asyncio.CancelledError:
            code, reason = GOING_AWAY, "the node is shutting down its store"
            raise
        finally:
            try:
                await self._finish()
            finally:
                self._finished.set()
                if _clients.get(self._client) is self:
                    del _clients[self._client]
                await close(self._connection, code, reason)
        return reason

    def _end(self, code: int, reason: str) -> None:
        assert self._running is not None
        self._outcome = self._outcome or (code, reason)
        self._running.cancel()

    async def _finish(self) -> None:
        """Stop receiving, cancel the reads and watches, and wait for the writes."""
        assert self._running is not None
        self._running.cancel()
        for stream, task in self._tasks.items():
            if stream not in self._uncancellable:
                task.cancel()
        await asyncio.gather(self._running, *self._tasks.values(), return_exceptions=True)

    def _take(self, stream: int, body: bytes) -> None:
        """Start a task to handle an incoming request."""
        try:
            request: Request | Refused = decode_request(body)
        except Refused as error:
            request = error
        if isinstance(request, Stop):
            if request.stream in self._tasks and request.stream not in self._uncancellable:
                self._tasks[request.stream].cancel()
            return
        if isinstance(request, Hello) == bool(self._client):
            raise Malformed("Hello must be sent exactly once, as the first request")
        if stream in self._tasks or len(self._tasks) >= TASKS_MAX:
            raise Malformed(f"stream {stream} is in use" if stream in self._tasks else "too many concurrent requests")
        if isinstance(request, Hello):
            self._client = request.client[:CLIENT_CHARACTERS_MAX] or "-"
            self._link.pace = SLOW_PACE if request.slow_link else PACE
        if isinstance(request, UNCANCELLABLE):
            self._uncancellable.add(stream)
        task = self._tasks[stream] = asyncio.create_task(self._respond(stream, request))
        task.add_done_callback(lambda _: self._forget(stream))  # runs even if the task never starts

    def _forget(self, stream: int) -> None:
        del self._tasks[stream]
        self._uncancellable.discard(stream)

    async def _respond(self, stream: int, request: Request | Refused) -> None:
        with suppress(Ended):
            try:
                if isinstance(request, Watch):
                    await self._follow(stream, request)
                else:
                    await self._link.send(stream, _response_body(request, await self._execute(request)))
            except Error as error:
                await self._link.send(stream, encode(Response[None](error=error.to_dict())))
            except Ended:
                raise
            except Exception:
                log.exception("a store request from another node failed: %s", type(request).__name__)
                await self._link.send(stream, encode(Response[None](error=_internal_error(request).to_dict())))

    async def _execute(self, request: Request | Refused) -> Any:
        engine = self._engine
        match request:
            case Refused():
                raise request
            case Get(key):
                check_key(key)
                return await engine.get(key)
            case List():
                check_txn(Txn(then=(request,)), LIMITS)
                return await engine.list(request)
            case Transact(txn, timeout_s):
                check_txn(txn, LIMITS)
                return await engine.txn(txn, min(timeout_s, TIMEOUT_S_MAX))
            case Grant(ttl_s) if ttl_s > LIMITS.lease_ttl_s_max:
                raise Refused(f"cannot grant a lease of {ttl_s:g} s", hint=f"the limit is {LIMITS.lease_ttl_s_max:g} s")
            case Grant() | KeepAlive() | Revoke():
                return await engine.lease(request)
            case Compact(rev):
                return await engine.compact(rev)
            case Hello():
                await self._replace_earlier()
                return await engine.status()
            case AskStatus():
                return await engine.status()
        raise AssertionError(f"no handler for {request}")

    async def _replace_earlier(self) -> None:
        """End the client's previous connection, and wait for its writes to complete."""
        earlier, _clients[self._client] = _clients.get(self._client), self
        if earlier is not None:
            earlier._end(REPLACED, "the client reconnected")
            await earlier._finished.wait()

    async def _follow(self, stream: int, request: Watch) -> None:
        """Send the batches of a watch until the client stops it, or the store closes and ends it."""
        check_prefix(request.prefix)
        is_slow, bookmark_at = self._link.pace is SLOW_PACE, 0.0
        async with aclosing(self._engine.watch(request.prefix, request.since)) as changes:
            async for batch in changes:
                if is_slow and not batch.events:
                    if time.monotonic() < bookmark_at:
                        continue
                    bookmark_at = time.monotonic() + SLOW_BOOKMARK_S
                await self._link.send(stream, _batch_body(_without_previous(batch) if is_slow else batch), in_turn=True)
        self._end(GOING_AWAY, "the store is closing")


_clients: dict[str, _Session] = {}  # the current connection of each client


def _outcome(running: asyncio.Task[None]) -> tuple[int, str]:
    """The close code and reason for a connection whose link task has ended."""
    match running.exception():
        case Malformed() as error:
            return PROTOCOL_ERROR, str(error)
        case Ended() as error:
            return NORMAL, str(error)
        case error:
            log.error("a store connection from another node failed", exc_info=error)
            return FAILED, "internal error"


def _response_body(request: Request | Refused, value: Any) -> bytes:
    if (size_bytes := _size_of(value)) <= RESPONSE_BYTES_MAX:
        return encode(Response(value))
    if isinstance(request, Transact) and any(isinstance(result, int) for result in value.results):
        raise Unknown(
            f"cannot send a response of {size_bytes} bytes",
            hint="read the affected keys to check whether the write was committed",
        )
    raise TooLarge(f"cannot send a response of {size_bytes} bytes", hint="set a limit and list the keys page by page")


def _size_of(value: Any) -> int:
    """Estimate the size of a response without encoding it."""
    match value:
        case GetResult(entry) if entry is not None:
            return len(entry.value)
        case ListResult(entries):
            return sum(100 + len(entry.value) for entry in entries)
        case TxnResult(results=results):
            return sum(map(_size_of, results))
    return 0


def _batch_body(batch: Batch) -> bytes:
    """Encode a batch, omitting the previous entries if it would otherwise be too large."""
    body = encode(Response(batch))
    if len(body) <= RESPONSE_BYTES_MAX:
        return body
    body = encode(Response(_without_previous(batch)))
    if len(body) > RESPONSE_BYTES_MAX:
        raise TooLarge(f"cannot send the changes of revision {batch.rev}: they are too large ({len(body)} bytes)")
    return body


def _without_previous(batch: Batch) -> Batch:
    return Batch(batch.token, tuple(Event(event.entry, None, event.deleted) for event in batch.events))


def _internal_error(request: Request | Refused) -> Error:
    if isinstance(request, UNCANCELLABLE):
        return Unknown(
            "cannot determine the outcome of the request: internal error on the node that holds the store",
            hint="see the log of that node",
        )
    return Error(
        "cannot handle the request: internal error on the node that holds the store", hint="see the log of that node"
    )
