"""The broker's event loop: sockets, timers, and wakeups from other threads.

On Linux it uses epoll directly, which saves a third of the time per event compared with `selectors`. asyncio would cost
8 MB and half the request throughput, and the broker needs neither tasks nor streams.

    loop.watch(fd, READ, call)      call(events) whenever the socket is ready, until `forget`
    loop.at(due_ms, call)           call() once at that time of `now_ms`; the result's `cancel()` prevents it
    loop.soon(call)                 call() once at the end of this turn
    loop.last(call)                 likewise, but after all `soon` calls, so that blocking work delays no response
    loop.wake()                     from any thread: run the `on_wake` callbacks, unless the loop is closed
    loop.call(call)                 from any thread: call() once in the loop's own thread

Used by `server.py`.
"""

import heapq
import itertools
import threading
import time
from collections import deque
from collections.abc import Callable

from headworks.native import polling
from headworks.native.wakeups import Wakeup

READ, WRITE, GONE = polling.READ, polling.WRITE, polling.GONE
EVENTS_MAX = 256
Call = Callable[[], None]


class Timer:
    """A scheduled callback that can be cancelled."""

    __slots__ = ("call",)

    def __init__(self, call: Call) -> None:
        self.call: Call | None = call

    def cancel(self) -> None:
        self.call = None


class EventLoop:
    """All callbacks run in the thread that runs it."""

    def __init__(self) -> None:
        self._poller = polling.Poller()
        self._calls: dict[int, Callable[[int], None]] = {}
        self._timers: list[tuple[int, int, Timer]] = []
        self._tickets = itertools.count()
        self._soon: list[Call] = []
        self._last: deque[Call] = deque()
        self._threadsafe_calls: deque[Call] = deque()  # by other threads
        self._wakeup = Wakeup()
        self._wakeup_lock = threading.RLock()  # reentrant, because signal handlers call `wake`
        self._is_closed = False
        self.on_wake: list[Call] = []
        self.stopping = False
        self.watch(self._wakeup.fileno(), READ, self._on_wakeup)

    @staticmethod
    def now_ms() -> int:
        """Monotonic time, for timeouts."""
        return time.monotonic_ns() // 1_000_000

    @staticmethod
    def wall_ms() -> int:
        """Wall-clock time, for record timestamps."""
        return time.time_ns() // 1_000_000

    def watch(self, fd: int, events: int, call: Callable[[int], None]) -> None:
        self._calls[fd] = call
        self._poller.register(fd, events)

    def change(self, fd: int, events: int) -> None:
        """Change the event mask of a watched descriptor."""
        self._poller.modify(fd, events)

    def forget(self, fd: int) -> None:
        del self._calls[fd]
        self._poller.unregister(fd)

    def at(self, due_ms: int, call: Call) -> Timer:
        timer = Timer(call)
        heapq.heappush(self._timers, (due_ms, next(self._tickets), timer))
        return timer

    def soon(self, call: Call) -> None:
        self._soon.append(call)

    def last(self, call: Call) -> None:
        self._last.append(call)

    def wake(self) -> None:
        with self._wakeup_lock:
            if not self._is_closed:  # the descriptor's number may belong to another file by now
                self._wakeup.set()

    def call(self, call: Call) -> None:
        """Schedule a callback in the loop's thread. Thread-safe."""
        self._threadsafe_calls.append(call)
        self.wake()

    def stop(self) -> None:
        """End `run` after this turn. Safe to call from signal handlers and other threads."""
        self.stopping = True
        self.wake()

    def _on_wakeup(self, _events: int) -> None:
        self._wakeup.clear()
        while self._threadsafe_calls:
            self._threadsafe_calls.popleft()()
        for call in self.on_wake:
            call()

    def run(self) -> None:
        """Run until `stop` is called."""
        while not self.stopping:
            self.turn()

    def turn(self) -> None:
        """Poll for events, blocking only if no callback is queued, and run all that are due."""
        for fd, events in self._poller.poll(self._poll_timeout_s(), EVENTS_MAX):
            call = self._calls.get(fd)  # an earlier call may have closed it
            if call:
                call(events)
        self._run_timers()
        while self._soon or self._last:
            if not self._soon:
                self._last.popleft()()
            soon, self._soon = self._soon, []
            for later in soon:
                later()

    def last_turn(self) -> None:
        """Run the callbacks that are due, without blocking."""
        self.soon(lambda: None)
        self.turn()

    def _poll_timeout_s(self) -> float | None:
        if self._soon or self._last:
            return 0
        while self._timers and self._timers[0][2].call is None:
            heapq.heappop(self._timers)
        return max(0, self._timers[0][0] - self.now_ms()) / 1000 if self._timers else None

    def _run_timers(self) -> None:
        now_ms = self.now_ms()
        while self._timers and self._timers[0][0] <= now_ms:
            call = heapq.heappop(self._timers)[2].call
            if call:
                call()

    def close(self) -> None:
        self._poller.close()
        with self._wakeup_lock:
            self._is_closed = True
            self._wakeup.close()
