"""The sd_notify protocol, by which a platform process sends readiness and heartbeats to boot.

Heartbeats come from the event loop, so they stop if it hangs. The socket is opened at startup, because the process may
later run out of file descriptors. `hwboot` has its own implementation for systemd.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from headworks.native.notify_sockets import NotifySender

FIRST_HEARTBEAT_S_MAX = 10.0  # the longest delay before READY is first repeated
HEARTBEAT_S_MAX = 20.0  # each heartbeat wakes this process and boot
WATCHDOG_MARGIN_S = 3.0  # the margin before the watchdog timeout, at most half of that timeout


class Notify:
    """Sends to a socket, by default the one in NOTIFY_SOCKET. Without an address it does nothing."""

    def __init__(self, address: str = "") -> None:
        self._address = address or os.environ.pop("NOTIFY_SOCKET", "")
        usec = os.environ.pop("WATCHDOG_USEC", "")
        timeout_s = int(usec) / 1e6 if usec.isdigit() else 0.0
        self._interval_s = min(HEARTBEAT_S_MAX, max(timeout_s / 2, timeout_s - WATCHDOG_MARGIN_S))
        self._sender = NotifySender(self._address)

    def send(self, text: str) -> None:
        """Send lines such as `READY=1`. Errors are ignored, because the receiver may be down or busy."""
        if self._address:
            with suppress(OSError):
                self._sender.send(text.encode())

    def pulse(
        self, call_later: Callable[[float, Callable[[], None]], object], wait_s_max: float = FIRST_HEARTBEAT_S_MAX
    ) -> None:
        """Send a heartbeat now and periodically. `call_later(seconds, function)` schedules a call on the event loop.

        Each heartbeat repeats READY, in case the receiver missed it.
        """
        if self._interval_s:
            self.send("READY=1\nWATCHDOG=1")
            call_later(min(wait_s_max, self._interval_s), partial(self.pulse, call_later, HEARTBEAT_S_MAX))

    def end(self) -> None:
        """Stop sending heartbeats."""
        self._interval_s = 0.0

    def close(self) -> None:
        """Release the socket."""
        self._sender.socket.close()
