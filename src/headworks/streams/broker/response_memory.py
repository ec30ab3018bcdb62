"""Limits the total memory of the Fetch responses that are being sent on all connections.

A client may request 50 MB and read it slowly, and there may be thousands of clients. Each response therefore gets a
fraction of the unused RESPONSES_BYTES_MAX, but at least one batch: a lone reader gets large responses, and many readers
all make progress. When the budget is exhausted, responses wait in FIFO order. A client that takes longer than SLOW_MS
to receive its response while others wait is disconnected; it may reconnect and continue.

Called by `fetch.py`.
"""

from collections import deque
from collections.abc import Callable

from headworks.errors import Unavailable
from headworks.streams.broker.pending_request import PendingRequest
from headworks.streams.broker.server.event_loop import EventLoop

RESPONSES_BYTES_MAX = 32 * 1024 * 1024
RESPONSE_BYTES_MIN = 64 * 1024
PART = 4  # one response gets a quarter of the free bytes
SLOW_MS = 10_000


class ResponseMemory:
    """The memory budget for responses. Use only from the event loop's thread."""

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._bytes = 0
        self._sending_since: dict[PendingRequest, int] = {}  # the time at which sending began, oldest first
        self._waiting: deque[tuple[PendingRequest, Callable[[], None]]] = deque()
        self._check_scheduled = False  # a check for slow clients is scheduled

    @property
    def share(self) -> int:
        """The size limit of the next response; 0 when it has to wait."""
        left = RESPONSES_BYTES_MAX - self._bytes
        return max(RESPONSE_BYTES_MIN, left // PART) if left > 0 else 0

    def hold(self, pending: PendingRequest, size: int) -> None:
        """Record the bytes that are being sent for this request."""
        if size:
            self._bytes += size
            self._sending_since[pending] = self._loop.now_ms()
            pending.on_sent = lambda: self._sent(pending, size)

    def _sent(self, pending: PendingRequest, size: int) -> None:
        self._bytes -= size
        del self._sending_since[pending]
        if self._waiting:
            self._loop.soon(self._serve)

    def wait(self, pending: PendingRequest, call: Callable[[], None]) -> None:
        """Run `call` once there is room again."""
        self._waiting.append((pending, call))
        self._schedule_check()

    def _serve(self) -> None:
        while self._waiting and self.share:
            pending, call = self._waiting.popleft()
            if not pending.connection.closed:
                call()

    def _schedule_check(self) -> None:
        if self._waiting and not self._check_scheduled:
            self._check_scheduled = True
            oldest_ms = next(iter(self._sending_since.values()), self._loop.now_ms())
            self._loop.at(oldest_ms + SLOW_MS, self._disconnect_slow)

    def _disconnect_slow(self) -> None:
        """Disconnect clients that keep others waiting."""
        self._check_scheduled = False
        before_ms = self._loop.now_ms() - SLOW_MS
        slow = (
            [pending for pending, since_ms in self._sending_since.items() if since_ms <= before_ms]
            if self._waiting
            else []
        )
        for pending in slow:
            if not pending.connection.closed:
                message = (
                    f"cannot buffer the response for {pending.client or 'a client'} any longer: other clients are "
                    "waiting for memory"
                )
                pending.connection.fail(Unavailable(message))
        self._serve()
        self._schedule_check()
