"""The sd_notify protocol: a process of the platform tells boot that it is ready and alive.

The event loop sends the watchdog messages, so a loop that hangs sends none. The socket is opened at the start, since a
process may later run out of file descriptors. `hwboot` has its own, for systemd.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial

FIRST_SIGN_S_MAX = 10.0  # the first one that repeats READY
SIGN_S_MAX = 20.0  # each wakes this process and boot
EARLY_S = 3.0  # a sign comes so long before the watchdog's time, or after half of a short one


class Notify:
    """Sends to the socket in NOTIFY_SOCKET. Without that variable it does nothing."""

    def __init__(self) -> None:
        address = os.environ.pop("NOTIFY_SOCKET", "")
        self._address = "\0" + address[1:] if address.startswith("@") else address
        usec = os.environ.pop("WATCHDOG_USEC", "")
        limit_s = int(usec) / 1e6 if usec.isdigit() else 0.0
        self._every_s = min(SIGN_S_MAX, max(limit_s / 2, limit_s - EARLY_S))
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)

    def send(self, text: str) -> None:
        """Send lines like `READY=1`. Errors are ignored: the receiver may be away or busy."""
        if self._address:
            with suppress(OSError):
                self._socket.sendto(text.encode(), self._address)

    def pulse(self, after: Callable[[float, Callable[[], None]], object], wait_s_max: float = FIRST_SIGN_S_MAX) -> None:
        """Send a watchdog message now and then regularly. `after(seconds, function)` schedules a call on the event
        loop. Each message repeats READY, since the receiver may have been away the first time.
        """
        if self._every_s:
            self.send("READY=1\nWATCHDOG=1")
            after(min(wait_s_max, self._every_s), partial(self.pulse, after, SIGN_S_MAX))

    def end(self) -> None:
        """Send no more watchdog messages."""
        self._every_s = 0.0
