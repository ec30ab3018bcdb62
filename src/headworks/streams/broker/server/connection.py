"""A client connection: parses requests, and sends responses in request order.

All buffers are bounded. Reading stops, and received requests are held back, while UNSENT_BYTES_MAX of responses are
unsent, REQUESTS_MAX requests are pending, or a Fetch is waiting for records. A Fetch is handled alone because its
response may be large.

An idle connection has no buffers: all connections read into the server's shared buffer, and only a partial frame gets
its own (`protocol/frames.py`). Malformed input closes only the offending connection.
"""

import socket
import sys
import traceback
from collections import deque
from collections.abc import Callable
from typing import Any

from headworks.errors import Error, Refused, Unavailable
from headworks.native.tcp import send_pieces
from headworks.streams.broker.pending_request import PendingRequest
from headworks.streams.broker.server.event_loop import GONE, READ, WRITE, EventLoop
from headworks.streams.broker.server.peer_user import Peer, peer_of
from headworks.streams.protocol import fetch
from headworks.streams.protocol.api import ApiVersions
from headworks.streams.protocol.frames import FrameBuffer, read_request_header
from headworks.streams.protocol.registry import ACCEPTED, APIS

UNSENT_BYTES_MAX = 1024 * 1024
REQUESTS_MAX = 1000
CLIENT_ID_CHARS_MAX = 64  # in reports
JOINED_BYTES_MAX = 64 * 1024  # smaller responses are concatenated before sending
PIECES_MAX = 512  # per `sendmsg`; IOV_MAX is 1024
Handler = Callable[[PendingRequest], object]


class SocketConnection:
    """One client. `handler` receives each request and returns the response, or None to defer it."""

    __slots__ = (
        "_alone",
        "_flushing",
        "_handler",
        "_held",
        "_inbox",
        "_leaving",
        "_loop",
        "_mask",
        "_on_close",
        "_out",
        "_owed",
        "_pauses",
        "_pending",
        "_queued",
        "_sent",
        "_shared",
        "_socket",
        "address",
        "closed",
        "edge",
        "exchange",
        "host",
        "login",
        "secure",
        "uid",
        "unsupported",
    )

    def __init__(
        self, client: socket.socket, loop: EventLoop, shared: memoryview, handler: Handler, peer: Peer | None = None
    ) -> None:
        self._socket, self._loop, self._shared, self._handler = client, loop, shared, handler
        self._on_close: tuple[Callable[[SocketConnection], None], ...] = ()
        self._inbox = FrameBuffer()
        self._pending: deque[PendingRequest] = deque()
        self._held: deque[bytearray] = deque()
        self._out: list[bytes | bytearray | memoryview] = []
        self._owed = 0  # unsent response bytes
        self._queued = self._sent = 0  # bytes queued and sent since the connection began
        self._leaving: deque[tuple[int, PendingRequest]] = (
            deque()
        )  # requests, each with the `_sent` that completes its response
        self._alone: PendingRequest | None = None
        self._pauses = 0  # active quota pauses
        self._flushing = False
        self._mask = READ
        self.closed = False
        self.host, self.uid, self.address, self.secure, self.edge = peer or peer_of(client)
        self.login: Any = None
        self.exchange: Any = None
        self.unsupported = ""  # describes the request whose protocol version ended the connection
        loop.watch(client.fileno(), READ, self._ready)

    def on_close(self, call: Callable[[SocketConnection], None]) -> None:
        """Add a callback for when the connection closes."""
        self._on_close += (call,)

    def limit_frames(self, bytes_max: int) -> None:
        """Refuse larger requests from now on."""
        self._inbox.bytes_max = bytes_max

    def pause(self, wait_ms: int) -> None:
        """Start no further requests for `wait_ms`."""
        self._pauses += 1
        self._loop.at(self._loop.now_ms() + wait_ms, self._resume)

    def _resume(self) -> None:
        self._pauses -= 1
        self._flush_soon()

    # --- receiving ----------------------------------------------------------------------------------------------------

    def _ready(self, events: int) -> None:
        try:
            if events & READ:
                self._receive()
            elif events & GONE:
                self.close()
            if events & WRITE and not self.closed:
                self._flush()
        except Exception as error:
            self.fail(error)

    def fail(self, error: Exception) -> None:
        """Close this connection after an error. A disk failure is re-raised instead."""
        if isinstance(error, Unavailable) and error.code == "broken":
            raise error
        if isinstance(error, Error):
            if self.login is not None or not self.secure:  # or unauthenticated clients could fill the disk
                self._log_close(str(error))
        elif not isinstance(error, OSError):
            self._log_close("".join(traceback.format_exception(error)))
        self.close()

    def _log_close(self, reason: str) -> None:
        print(f"connection from {self.host} closed: {reason}", file=sys.stderr, flush=True)

    def _receive(self) -> None:
        space = self._inbox.space()
        count = self._socket.recv_into(self._shared if space is None else space)
        if not count:
            self.close()
        elif space is None:
            for frame in self._inbox.frames(self._shared[:count]):
                self._handle(frame)
        else:
            space.release()
            completed = self._inbox.filled(count)
            if completed:
                self._handle(completed)

    @property
    def _full(self) -> bool:
        is_waiting = self._alone is not None or self._pauses > 0
        return is_waiting or self._owed >= UNSENT_BYTES_MAX or len(self._pending) >= REQUESTS_MAX

    def _handle(self, frame: memoryview) -> None:
        if self.closed:
            return
        if self._held or self._full:
            self._held.append(bytearray(frame))
            self._watch(self._mask & ~READ)
        else:
            self._begin(frame)

    def _begin(self, frame: memoryview) -> None:
        header = read_request_header(frame, ACCEPTED)
        api = ACCEPTED[header.key]
        pending = PendingRequest(api, header.version, header.correlation, header.client, self)
        self._pending.append(pending)
        if not api.first <= header.version <= api.last:
            if api is not ApiVersions:
                if self.login is not None or not self.secure:
                    self.unsupported = (
                        f"client {header.client[:CLIENT_ID_CHARS_MAX]!a} at {self.host} for sending {api.name} "
                        f"version {header.version} (supported: {api.first} to {api.last})"
                    )
                raise Refused(
                    f"cannot handle {api.name}: version {header.version} is not supported", code="unsupported"
                )
            pending.answer(ApiVersions.Response(APIS.values(), unknown=True))
            return
        pending.request = api.read(frame, header.body, header.version)
        response = self._handler(pending)
        if response is not None:
            pending.answer(response)
        elif pending.chunks is None and api is fetch.Fetch:
            self._alone = pending

    # --- sending ------------------------------------------------------------------------------------------------------

    def answered(self, pending: PendingRequest) -> None:
        if pending is self._alone:
            self._alone = None
        assert pending.chunks is not None
        self._owed += sum([len(chunk) for chunk in pending.chunks])
        if pending is self._pending[0]:
            self._flush_soon()

    def _flush_soon(self) -> None:
        if not self._flushing:
            self._flushing = True
            self._loop.soon(self._flush_now)

    def _flush_now(self) -> None:
        self._flushing = False
        if not self.closed:
            try:
                self._flush()
            except Exception as error:
                self.fail(error)

    def _flush(self) -> None:
        """Send the responses that are ready, then start the requests that were held back."""
        sent = self._send()
        while self._held and not self._full and not self.closed:
            self._begin(memoryview(self._held.popleft()))
        if not self.closed:
            self._watch((0 if self._held else READ) | (0 if sent else WRITE))

    def _send(self) -> bool:
        """Send the responses that are ready. Returns False if the socket buffer is full."""
        requests, out = self._pending, self._out
        while requests and requests[0].chunks is not None:
            pending = requests.popleft()
            chunks = pending.chunks or ()
            out += chunks
            self._queued += sum([len(chunk) for chunk in chunks])
            if pending.on_sent:
                self._leaving.append((self._queued, pending))
        while out:
            if len(out) > 1 and self._owed <= JOINED_BYTES_MAX:
                out[:] = [b"".join(out)]
            try:
                sent = send_pieces(self._socket, out[:PIECES_MAX])
            except BlockingIOError:
                return False
            self._owed -= sent
            self._sent += sent
            while self._leaving and self._leaving[0][0] <= self._sent:
                self._leaving.popleft()[1].sent()
            if not self._forget_sent(sent):
                return False
        return True

    def _forget_sent(self, sent: int) -> bool:
        """Remove `sent` bytes from the queue. Returns False after a partial write."""
        out, done = self._out, 0
        offered = min(len(out), PIECES_MAX)
        while done < offered and sent >= len(out[done]):
            sent -= len(out[done])
            done += 1
        if done < offered:
            out[done] = memoryview(out[done])[sent:]
        del out[:done]
        return done == offered

    def _watch(self, mask: int) -> None:
        if mask != self._mask:
            self._mask = mask
            self._loop.change(self._socket.fileno(), mask)

    def close(self) -> None:
        """Close the connection. Later responses are discarded."""
        if self.closed:
            return
        self.closed = True
        self._loop.forget(self._socket.fileno())
        self._socket.close()
        for pending in [*(pending for _, pending in self._leaving), *self._pending]:
            pending.sent()
        self._leaving.clear()
        self._pending.clear()
        self._held.clear()
        self._out = []
        for call in self._on_close:
            call(self)
