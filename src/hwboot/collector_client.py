"""Boot's side of the collector, the process that drains the FIFOs of all runs (see `collector`).

Boot starts it, restarts it when it dies, and announces new FIFOs. Every wait for it has a timeout. The protocol is
line-based:

    boot → collector    <name>         a new pair of FIFOs exists
                        ended <name>   its run has ended; move its last lines now
                        ping           send this back
    collector → boot    up <pid>       it has started, or its standby has taken over with this PID
                        <name>         it has opened this pair
                        EOF            it has exited, and no standby holds the socket
"""

from __future__ import annotations

import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress

from hwboot.fifos import ENDED, PING
from hwboot.loop import Loop, log
from hwboot.run_states import wait_before_restart_s
from hwboot.spawn import start_auxiliary

FAILURES_MAX = 3  # consecutive failed starts, after which new programs write directly to files
RESTART_S_MAX, END_S_MAX = 1.0, 1.0
STEADY_S = 10.0  # after this much uptime, it is restarted without backoff
PINGS_MAX = 2  # unanswered ones


class CollectorClient:
    def __init__(self, loop: Loop, folder: Callable[[], str]) -> None:
        self._loop, self._directory = loop, folder
        self._socket: socket.socket | None = None
        self._group = 0  # the process group of the collector and its standby
        self.successor = 0  # the PID of a standby that took over; reparented to boot
        self._unsent = self._received = b""
        self._opened: set[str] = set()  # pairs reported as open that boot has not waited for yet
        self._started_at = 0.0
        self._failures = 0  # consecutive failed starts
        self._deaths = 0  # consecutive early exits
        self._unresponsive = False  # a wait for it timed out, and it has sent nothing since
        self._closing = False
        self._write_blocked = False  # waiting for the socket to become writable
        self._pings = 0  # unanswered
        self.failure: dict[str, float] | None = None  # its last crash or hang

    @property
    def is_usable(self) -> bool:
        """Whether programs can rely on it. It may be restarting."""
        return self._started_at > 0 and self._failures < FAILURES_MAX and not self._closing

    def start(self) -> None:
        if self._closing:
            return
        parent_end, child_end = socket.socketpair()
        parent_end.setblocking(False)
        self._unsent = self._received = b""  # it scans the directory at startup
        self._started_at, self._pings = time.monotonic(), 0
        script = os.path.dirname(os.path.abspath(__file__)) + "/collector.py"
        try:
            with child_end:
                argv = [sys.executable, "-I", "-S", "-X", "utf8", script, self._directory()]
                pid = start_auxiliary(argv, {0: child_end.fileno()})
        except OSError as error:
            log(f"cannot start the output collector: {error}")
            parent_end.close()
            self._schedule_restart()
            return
        self._socket, self._group, self.successor = parent_end, pid, 0
        self._write_blocked = False
        self._loop.listen(parent_end, self._handle_io)

    def _on_exit(self, parent_end: socket.socket) -> None:
        """Handle the collector's exit. Boot holds the FIFOs open, so their content survives."""
        self._loop.unlisten(parent_end)
        parent_end.close()
        self._socket = None
        if not self._closing:
            log("the output collector exited; restarting it")
            self._record_crash()
            self._schedule_restart()

    def _record_crash(self) -> None:
        if self._pings <= PINGS_MAX and time.monotonic() - self._started_at > STEADY_S:
            self.failure = {"at_mono": time.monotonic(), "hung": False}

    def check(self) -> int:
        """Ping the collector, and return its PID. One that has ignored the previous pings is killed."""
        if not self._socket:
            return 0
        self._pings += 1
        if self._pings > PINGS_MAX:
            log("the output collector is unresponsive; replacing it")
            self.failure = {"at_mono": time.monotonic(), "hung": True}
            with suppress(ProcessLookupError):
                os.killpg(self._group, signal.SIGKILL)
        self.announce([PING])
        return self.successor or self._group

    def _schedule_restart(self) -> None:
        self._failures += 1
        self._deaths = 0 if time.monotonic() - self._started_at > STEADY_S else self._deaths + 1
        self._loop.after(wait_before_restart_s(self._deaths, RESTART_S_MAX), self.start)

    def announce(self, names: list[str]) -> None:
        """Announce new pairs to the collector."""
        self._unsent += b"".join(name.encode() + b"\n" for name in names)
        self._handle_io()

    def request_drain(self, name: str) -> None:
        """Ask the collector to drain this pair now, because the end of its run waits for that."""
        self.announce([ENDED + name])

    def _handle_io(self) -> None:
        if not self._socket:
            return
        with suppress(OSError):  # it is busy or has ended
            if self._unsent:
                self._unsent = self._unsent[self._socket.send(self._unsent) :]
        self._receive()
        if self._socket and self._write_blocked != bool(self._unsent):
            self._write_blocked = not self._write_blocked
            self._loop.listen(self._socket, self._handle_io, write=self._write_blocked)

    def _receive(self) -> None:
        if not self._socket:
            return
        try:
            data = self._socket.recv(65536)
        except BlockingIOError:
            return
        except ConnectionError:  # it exited with unread input
            data = b""
        if not data:
            self._on_exit(self._socket)
            return
        self._unresponsive = False
        *lines, self._received = (self._received + data).split(b"\n")
        for name in (line.decode() for line in lines):
            if name == PING:
                self._pings = 0
            elif name.startswith("up "):
                self._failures = self._pings = 0
                self._record_successor(int(name.removeprefix("up ")))
            else:
                self._opened.add(name)

    def _record_successor(self, pid: int) -> None:
        if pid != self._group:
            log("the output collector was killed; its standby took over")
            self.successor = pid
            self._record_crash()

    def wait_until_open(self, name: str, timeout_s: float) -> None:
        """Wait until the collector has opened a pair, or until the timeout."""
        deadline = time.monotonic() + timeout_s
        while self._socket and not self._unresponsive and name not in self._opened:
            self._unresponsive = not _wait_readable(self._socket, deadline)
            self._receive()
        self._opened.discard(name)

    def end(self) -> None:
        """Kill the collector at shutdown, after all runs have ended."""
        self._closing = True
        if self._socket:  # so its process group still exists
            with suppress(ProcessLookupError):
                os.killpg(self._group, signal.SIGKILL)
        deadline = time.monotonic() + END_S_MAX
        while self._socket and _wait_readable(self._socket, deadline):
            self._receive()


def _wait_readable(connection: socket.socket, deadline: float) -> bool:
    """Whether the collector sends data or exits before the deadline."""
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(max(0.0, deadline - time.monotonic()) * 1000))
