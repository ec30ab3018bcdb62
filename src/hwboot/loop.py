"""The event loop: dispatches descriptors, signals and timers, and never wakes up when idle.

Within a pass, signals come first, so that an exited child is reaped before any decision about it. Timers come last, so
that a heartbeat that has already arrived counts, however long the machine was suspended.
"""

from __future__ import annotations

import heapq
import selectors
import signal
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress

from hwboot.type_hints import Any

WAIT_S_MAX = 86_400.0 * 7  # close to the kernel's limit; a longer timer fires early and is rearmed


def log(text: str) -> None:
    """Write a line to stderr, which is boot's log. Errors such as a full disk are ignored."""
    with suppress(OSError):
        print(time.strftime("%Y-%m-%d %H:%M:%S"), text, file=sys.stderr, flush=True)


class Loop:
    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self._timers: list[list[Any]] = []
        self._sequence = 0
        self._signals: dict[int, Callable[[], None]] = {}
        self.after_pass: list[Callable[[], None]] = []
        self.running = True
        self._wakeup_reader, self._wakeup_writer = socket.socketpair()
        self._wakeup_reader.setblocking(False)
        self._wakeup_writer.setblocking(False)
        signal.set_wakeup_fd(self._wakeup_writer.fileno(), warn_on_full_buffer=False)
        self.listen(self._wakeup_reader, self._dispatch_signals)

    def listen(self, source: Any, fn: Callable[..., None], *args: Any, read: bool = True, write: bool = False) -> None:
        """Call `fn(*args)` whenever the source is ready. A second call replaces the registration."""
        events = (selectors.EVENT_READ if read else 0) | (selectors.EVENT_WRITE if write else 0)
        known = source.fileno() in self._selector.get_map()  # a failed lookup is slower with the object itself
        change = self._selector.modify if known else self._selector.register
        change(source, events, (fn, args))

    def unlisten(self, source: Any) -> None:
        if source in self._selector.get_map():
            self._selector.unregister(source)

    def on_signal(self, number: int, fn: Callable[[], None]) -> None:
        self._signals[number] = fn
        signal.signal(number, lambda *_: None)

    def after(self, wait_s: float, fn: Callable[..., None], *args: Any) -> list[Any]:
        """Call `fn(*args)` once, after `wait_s` on the monotonic clock. Returns a handle for `cancel`."""
        self._sequence += 1
        timer = [time.monotonic() + min(max(0.0, wait_s), WAIT_S_MAX), self._sequence, fn, args]
        heapq.heappush(self._timers, timer)
        return timer

    @staticmethod
    def cancel(timer: list[Any] | None) -> None:
        if timer:
            timer[2] = None

    def run(self) -> None:
        while self.running:
            while self._timers and self._timers[0][2] is None:
                heapq.heappop(self._timers)
            ready = self._selector.select(max(0.0, self._timers[0][0] - time.monotonic()) if self._timers else None)
            for key, _ in sorted(ready, key=lambda entry: entry[0].fileobj is not self._wakeup_reader):
                if self._selector.get_map().get(key.fd) is key:  # an earlier call may have closed it
                    self._call(key.data[0], *key.data[1])
            now = time.monotonic()
            while self._timers and self._timers[0][0] <= now:
                _, _, callback, args = heapq.heappop(self._timers)
                self._call(callback, *args)
            for callback in self.after_pass:
                self._call(callback)

    def _dispatch_signals(self) -> None:
        for number in set(self._wakeup_reader.recv(4096)) & self._signals.keys():
            self._call(self._signals[number])

    @staticmethod
    def _call(fn: Callable[..., None] | None, *args: Any) -> None:
        """An unexpected error in a handler is logged, and the loop continues."""
        try:
            if fn:
                fn(*args)
        except Exception as error:
            log("internal error in boot:")
            sys.excepthook(type(error), error, error.__traceback__)
