"""The loop of the broker: sockets, timers, and a bell for other threads. It sleeps until one of them has something.

`selectors` would do the same; epoll by itself saves a third of the time per event. There is no asyncio: it would
cost 8 MB and half of the requests per second, and the broker needs neither tasks nor streams.

    loop.watch(fd, READ, call)      call(events) whenever the socket is ready, until `forget`
    loop.at(due_ms, call)           call() once at that time of `now_ms`; the result's `cancel()` prevents it
    loop.soon(call)                 call() once at the end of this turn
    loop.last(call)                 the same, but after all of those: for what blocks, so that answers leave before
    loop.wake()                     from any thread: the calls of `on_wake` follow at once
    loop.call(call)                 from any thread: call() once in the loop's own thread

Used by `server.py`.
"""

from __future__ import annotations

import heapq
import itertools
import os
import select
import time
from collections import deque
from collections.abc import Callable

READ, WRITE, GONE = select.EPOLLIN, select.EPOLLOUT, select.EPOLLHUP | select.EPOLLERR
EVENTS_MAX = 256
Call = Callable[[], None]


class Timer:
    """A call that is due at some time."""

    __slots__ = ("call",)

    def __init__(self, call: Call) -> None:
        self.call: Call | None = call

    def cancel(self) -> None:
        self.call = None


class EventLoop:
    """One thread runs it, and makes all calls."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._calls: dict[int, Callable[[int], None]] = {}
        self._timers: list[tuple[int, int, Timer]] = []
        self._tickets = itertools.count()
        self._soon: list[Call] = []
        self._last: deque[Call] = deque()
        self._called: deque[Call] = deque()  # by other threads
        self._bell = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self.on_wake: list[Call] = []
        self.stopping = False
        self.watch(self._bell, READ, self._rung)

    @staticmethod
    def now_ms() -> int:
        """A clock that cannot be set: for timeouts."""
        return time.monotonic_ns() // 1_000_000

    @staticmethod
    def wall_ms() -> int:
        """The time of day: for records."""
        return time.time_ns() // 1_000_000

    def watch(self, fd: int, events: int, call: Callable[[int], None]) -> None:
        self._calls[fd] = call
        self._epoll.register(fd, events)

    def change(self, fd: int, events: int) -> None:
        """Watch for other events."""
        self._epoll.modify(fd, events)

    def forget(self, fd: int) -> None:
        del self._calls[fd]
        self._epoll.unregister(fd)

    def at(self, due_ms: int, call: Call) -> Timer:
        timer = Timer(call)
        heapq.heappush(self._timers, (due_ms, next(self._tickets), timer))
        return timer

    def soon(self, call: Call) -> None:
        self._soon.append(call)

    def last(self, call: Call) -> None:
        self._last.append(call)

    def wake(self) -> None:
        os.eventfd_write(self._bell, 1)

    def call(self, call: Call) -> None:
        """Have the loop's thread make a call. From any thread."""
        self._called.append(call)
        self.wake()

    def stop(self) -> None:
        """End `run` after this turn. Also from signal handlers and other threads."""
        self.stopping = True
        self.wake()

    def _rung(self, _events: int) -> None:
        os.eventfd_read(self._bell)
        while self._called:
            self._called.popleft()()
        for call in self.on_wake:
            call()

    def run(self) -> None:
        """Until `stop`."""
        while not self.stopping:
            self.turn()

    def turn(self) -> None:
        """Wait for something (not when there is work for `soon`), and do all that is due."""
        for fd, events in self._epoll.poll(self._patience_s(), EVENTS_MAX):
            call = self._calls.get(fd)  # an earlier call may have closed it
            if call:
                call(events)
        self._ring_timers()
        while self._soon or self._last:
            if not self._soon:
                self._last.popleft()()
            soon, self._soon = self._soon, []
            for later in soon:
                later()

    def last_turn(self) -> None:
        """Do what is due now, and wait for nothing."""
        self.soon(lambda: None)
        self.turn()

    def _patience_s(self) -> float | None:
        if self._soon or self._last:
            return 0
        while self._timers and self._timers[0][2].call is None:
            heapq.heappop(self._timers)
        return max(0, self._timers[0][0] - self.now_ms()) / 1000 if self._timers else None

    def _ring_timers(self) -> None:
        now_ms = self.now_ms()
        while self._timers and self._timers[0][0] <= now_ms:
            call = heapq.heappop(self._timers)[2].call
            if call:
                call()

    def close(self) -> None:
        self._epoll.close()
        os.close(self._bell)
