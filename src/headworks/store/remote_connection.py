"""One connection of a `Remote`, with its pending requests and watches, which end when it does.

A caller may abandon a write that has already been sent. The write is then *in doubt* until its response arrives, and
other requests wait, because a read that overtook it would not show whether it was applied.

Next: `remote.py`, which handles reconnection.
"""

import asyncio
import itertools
from collections.abc import AsyncGenerator, Callable

import msgspec

from headworks.errors import Error, Unavailable
from headworks.store.link import Connection, Ended, Link, Pace
from headworks.store.messages import (
    BATCH,
    REQUESTS_MAX,
    RESPONSE_BYTES_MAX,
    Compact,
    Request,
    Response,
    Stop,
    Transact,
    Watch,
    encode,
    error_of,
)
from headworks.store.types import Batch, Grant, KeepAlive, Revoke, Token
from headworks.store.watches import Watcher

PACE = Pace(pulse_s=2.2, silence_s=4.0, unfinished_bytes_max=REQUESTS_MAX * RESPONSE_BYTES_MAX)
SLOW_PACE = Pace(pulse_s=14.0, silence_s=60.0, unfinished_bytes_max=PACE.unfinished_bytes_max)
STALLS_MAX = 3  # consecutive checks that a watch may lag behind the store before it is reopened
WRITES = (Transact, Grant, Revoke, Compact)
ABOUT_LEASES = (Grant, KeepAlive, Revoke)  # never queued behind other requests


class Call:
    """A request in progress. Once `sent` is true, the server may have received it."""

    def __init__(self, request: Request) -> None:
        self.request = request
        self.sent = False

    @property
    def writes(self) -> bool:
        return isinstance(self.request, WRITES)

    def on_sent(self) -> None:
        self.sent = True


class _Watch(Watcher):
    """`rev` is the last revision received. `error` is the error with which the server ended the watch."""

    __slots__ = ("error", "rev", "stalls")

    def __init__(self, prefix: str, rev: int) -> None:
        super().__init__(prefix)
        self.joined = True
        self.rev = rev
        self.stalls = 0
        self.error: Error | None = None

    def end(self) -> None:
        self.joined = False
        self.wake.set()


class RemoteConnection:
    def __init__(self, connection: Connection, *, slow_link: bool = False) -> None:
        self._link = Link(connection, SLOW_PACE if slow_link else PACE)
        self._streams = itertools.count(1)
        self._responses: dict[int, asyncio.Future[bytes | None]] = {}  # by stream; None: the connection ended
        self._in_doubt: set[asyncio.Future[bytes | None]] = set()
        self._watches: dict[int, _Watch] = {}
        self._disconnected = asyncio.Event()
        self._close_reason = "the connection was closed"

    async def run(self, on_end: Callable[[], None]) -> None:
        """Run until the connection ends, then call `on_end`, wake all waiters and raise the reason."""
        try:
            await self._link.run(self._take)
        except Exception as error:
            self._close_reason = str(error)
            raise
        finally:
            on_end()
            self._end()

    def _end(self) -> None:
        self._disconnected.set()
        for future in self._responses.values():
            if not future.done():
                future.set_result(None)
        for watch in self._watches.values():
            watch.end()
        self._watches.clear()

    async def ask[T](self, call: Call, decoder: msgspec.msgpack.Decoder[Response[T]]) -> Response[T]:
        """Send a request and return the response. Raises `Ended` if the connection ends first."""
        while self._in_doubt and not isinstance(call.request, ABOUT_LEASES):
            await asyncio.wait(self._in_doubt)
        stream = next(self._streams)
        future = self._responses[stream] = asyncio.get_running_loop().create_future()
        try:
            await self._link.send(stream, encode(call.request), on_last=call.on_sent)
            body = await asyncio.shield(future)
        except Ended:
            await self._disconnected.wait()
            raise Ended(self._close_reason) from None
        except asyncio.CancelledError:
            self._abandon(stream, call)
            raise
        if body is None:
            raise Ended(self._close_reason)
        return _decoded(body, decoder)

    async def follow(self, prefix: str, since: Token) -> AsyncGenerator[Batch]:
        """Yield batches until the connection ends or the queue overflows. The caller resumes from the last batch."""
        stream, watch = next(self._streams), _Watch(prefix, since.rev)
        self._watches[stream] = watch
        try:
            await self._link.send(stream, encode(Watch(prefix, since)))
            while watch.joined or watch.queue:
                while watch.queue:
                    yield watch.take()
                if watch.joined:
                    watch.wake.clear()
                    await watch.wake.wait()
            if watch.error is not None:
                raise watch.error
        except Ended:
            await self._disconnected.wait()
        finally:
            if stream in self._watches:
                self._stop(stream)

    def renew_stalled_watches(self, rev: int) -> int:
        """Reopen the watches that lag behind `rev` without even a bookmark. Returns the number still open."""
        for stream, watch in list(self._watches.items()):
            watch.stalls = watch.stalls + 1 if watch.rev < rev else 0
            if watch.stalls > STALLS_MAX:
                self._stop(stream)
        return len(self._watches)

    def _abandon(self, stream: int, call: Call) -> None:
        """Abandon a request whose caller was cancelled."""
        future = self._responses.get(stream)
        if future is None or future.done():
            return
        if call.sent and call.writes:
            self._in_doubt.add(future)
            future.add_done_callback(self._in_doubt.discard)
        else:
            del self._responses[stream]
            self._link.post(next(self._streams), encode(Stop(stream)))

    def _stop(self, stream: int) -> None:
        self._watches.pop(stream).end()
        self._link.post(next(self._streams), encode(Stop(stream)))

    def _take(self, stream: int, body: bytes) -> None:
        """Dispatch a response or a watch batch. Messages for abandoned streams are dropped."""
        if (future := self._responses.pop(stream, None)) is not None:
            if not future.done():
                future.set_result(body)
        elif (watch := self._watches.get(stream)) is not None:
            try:
                response = _decoded(body, BATCH)
                if response.error is not None:
                    raise error_of(response.error)
            except Error as error:
                watch.error = error
                self._watches.pop(stream).end()
                return
            if response.value is not None:
                watch.rev, watch.stalls = response.value.rev, 0
                if not watch.offer(response.value, len(body)):
                    self._stop(stream)


def _decoded[T](body: bytes, decoder: msgspec.msgpack.Decoder[Response[T]]) -> Response[T]:
    try:
        return decoder.decode(body)
    except msgspec.MsgspecError as error:
        raise Unavailable(
            f"cannot read the response from the node that holds the store: {error}",
            hint="update Headworks on both nodes",
        ) from None
