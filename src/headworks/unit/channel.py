"""A unit's channel: a thread that sends the outbox to the platform and receives pushes.

The thread starts on first use, runs until the process exits, and never raises into the program. If the platform is
unavailable, drops the connection or does not recognise the run, it reconnects: rapidly at first, and twice a second
after a minute. Messages wait in the outbox meanwhile. Rejected messages count as lost, and each reason is logged once.
Outbox overflows and messages still unsent at exit are logged too.

Protocol: docs/reference/unit-api.md. Frames: `websocket.py`.
"""

from __future__ import annotations

import atexit
import json
import os
import socket
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from headworks.errors import Denied, Error, Refused, Unavailable, from_dict
from headworks.foundation.http_client import read_head, request_head
from headworks.native import polling
from headworks.native.connections import connect
from headworks.native.forks import after_fork
from headworks.native.wakeups import Wakeup
from headworks.unit.calls import Endpoint, call_once
from headworks.unit.outbox import Outbox, Report
from headworks.unit.websocket import CLOSE, PING, PONG, TEXT, UPGRADE, FrameParser, frame

RETRY_S = (0.02, 0.05, *[0.1] * 600, 0.5)  # a restart takes under a minute, and the new process may be short-lived
STRANGER_S = 5.0  # retry delay after the platform reports that this run has ended
SEND_S_MAX = 10.0  # reconnect if a send blocks for this long
PUSHES_MAX = 1000
COMPLAINTS_MAX = 20
OVERFLOW_S = 60.0  # between two warnings about a full outbox
STEADY_S = 1.0  # a connection that lasts this long resets the backoff
EXIT_FLUSH_S = 1.0  # how long process exit waits for the outbox to be flushed


class Push(NamedTuple):
    """A message from the platform: `stop`, `reload`, `drain`, `log-level`, or a custom kind."""

    kind: str
    data: dict[str, Any]
    at: float
    seq: int


class ConnectionClosed(Exception):
    """The platform closed the connection, or it was lost."""


class Channel:
    """Shared by all threads of the process."""

    def __init__(self, place: Endpoint) -> None:
        self.place = place
        self.trouble = ""  # the latest connection error or rejection
        self.listeners: list[Callable[[], None]] = []  # called on the channel's thread for each push
        self.on_write: Callable[[dict[str, Any]], None] | None = None  # of a stage; called on the channel's thread
        self._reset()
        after_fork(self._reset)

    def _reset(self) -> None:
        """Reset the state. Also runs in a forked child, which has no thread and must not resend the parent's data."""
        self.outbox = Outbox()
        self._changed = threading.Condition()
        self._pushes: deque[Push] = deque(maxlen=PUSHES_MAX)
        self._last_push_seq = 0
        self._thread: threading.Thread | None = None
        self._wakeup_pending = False  # a wakeup of the thread is pending
        self._flushes_requested = self._flushes_acknowledged = 0  # flush requests, and how many are acknowledged
        self._closed = threading.Event()
        self._logged_reasons: set[str] = set()  # rejection reasons that have been logged
        self._warned_count, self._warned_at = 0, -OVERFLOW_S  # the overflow count and time of the last warning

    # --- for the unit's threads

    def put(self, put: Callable[[Outbox], None]) -> None:
        """Apply `put` to the outbox and wake the thread. Never waits for the platform."""
        if self.place.path:
            with self._changed:
                put(self.outbox)
                self._wake_thread()

    def amend(self, kind: str, **fields: Any) -> None:
        """See `Outbox.amend`. The thread keeps sleeping."""
        with self._changed:
            self.outbox.amend(kind, **fields)

    def _wake_thread(self) -> None:
        if self._thread is None:
            self._wakeup = Wakeup()
            weakref.finalize(self._changed, self._wakeup.close).atexit = False
            self._thread = threading.Thread(target=self._run, name="headworks", daemon=True)
            self._thread.start()
            atexit.register(self._flush_at_exit, os.getpid())
        if not self._wakeup_pending:
            self._wakeup_pending = True
            self._wakeup.set()

    def next_push(self, timeout_s: float | None) -> Push | None:
        """The next push, or None on timeout."""
        with self._changed:
            if self.place.path:
                self._wake_thread()
            self._changed.wait_for(lambda: self._pushes, timeout_s)
            return self._pushes.popleft() if self._pushes else None

    def flush(self, timeout_s: float) -> bool:
        """Wait until the platform has acknowledged all earlier messages. Returns False on timeout."""
        if not self.place.path or self._thread is None:  # nothing has been queued
            return True
        with self._changed:
            self._flushes_requested += 1
            ticket = self._flushes_requested
            self._wake_thread()
            return self._changed.wait_for(lambda: self._flushes_acknowledged >= ticket, timeout_s)

    def close(self) -> None:
        """Stop the thread and disconnect."""
        self._closed.set()
        with self._changed:
            thread = self._thread
            if thread is not None:
                self._wake_thread()
        if thread is not None:
            thread.join(SEND_S_MAX)
            atexit.unregister(self._flush_at_exit)

    def _flush_at_exit(self, pid: int) -> None:
        if pid == os.getpid() and not self._closed.is_set():
            is_sent = self.flush(EXIT_FLUSH_S)
            self._warn_of_overflow(0.0)
            with self._changed:
                unsent = self.outbox.waiting
            if unsent and not is_sent:
                _warn(
                    f"dropped {unsent:,} readings and reports: the program exited before the platform acknowledged them"
                )

    def _warn_of_overflow(self, interval_s: float = OVERFLOW_S) -> None:
        count = self.outbox.overflowed - self._warned_count
        if count and time.monotonic() - self._warned_at >= interval_s:
            self._warned_count, self._warned_at = self._warned_count + count, time.monotonic()
            _warn(
                f"dropped {count:,} readings and reports: the platform did not acknowledge them in time; see "
                "unit.flush()"
            )

    # --- the thread

    def _run(self) -> None:
        attempts = 0
        while not self._closed.is_set():
            started_at, wait_s = time.monotonic(), RETRY_S[min(attempts, len(RETRY_S) - 1)]
            try:
                with self._open() as connection:
                    self._run_connection(connection)
            except Denied as error:
                self.trouble, wait_s = error.message, STRANGER_S
            except (OSError, ConnectionClosed, Error, ValueError) as error:
                self.trouble = str(error) or type(error).__name__
            with self._changed:
                self.outbox.end()
            self._warn_of_overflow()
            attempts = 0 if time.monotonic() - started_at > STEADY_S else attempts + 1
            self._closed.wait(wait_s)

    def _open(self) -> socket.socket:
        connection = connect(self.place.path, SEND_S_MAX)
        try:
            fields = {**UPGRADE, "Authorization": f"Bearer {self.place.token}"}
            connection.sendall(request_head("GET", "/v1/self/channel", fields))
            with connection.makefile("rb", buffering=0) as file:  # unbuffered, because frames follow
                status, _ = read_head(file)
            if status == 403:
                raise Denied("the platform does not recognise this run")
            if status != 101:
                raise Unavailable(f"the platform responded with status {status}")
        except BaseException:
            connection.close()
            raise
        return connection

    def _run_connection(self, connection: socket.socket) -> None:
        """Send and receive until the connection fails or the channel is closed."""
        frames = FrameParser()
        with self._changed:
            self.outbox.begin()
            flush_sent = self._flushes_acknowledged  # the latest flush request sent to the platform
        pending_flushes = deque([flush_sent])  # the flush that each `hello` reply acknowledges
        self._send_hello(connection)
        while not self._closed.is_set():
            with self._changed:
                if self._wakeup_pending:
                    self._wakeup_pending = False
                    self._wakeup.clear()
                messages, reports = self.outbox.take(), list(self.outbox.reports)[:1]
                is_drained = self.outbox.is_empty and len(self.outbox.reports) == len(reports)
                flush_due = self._flushes_requested if is_drained else flush_sent
            self._warn_of_overflow()
            if messages:
                connection.sendall(b"".join(frame(TEXT, message) for message in messages))
            for report in reports:
                self._send_report(report)
            if flush_due > flush_sent:
                flush_sent = flush_due
                pending_flushes.append(flush_sent)
                self._send_hello(connection)
            for kind, data in self._receive(connection, frames, None if is_drained else 0):
                if kind == CLOSE:
                    raise ConnectionClosed("the platform closed the channel")
                if kind == PING:
                    connection.sendall(frame(PONG, data))
                elif kind == TEXT:
                    self._handle_message(json.loads(data), pending_flushes)

    def _send_hello(self, connection: socket.socket) -> None:
        """Send `hello`, to which the platform replies once it has processed all earlier messages."""
        hello = {"type": "hello", "after": self._last_push_seq, "columns": True, "writes": bool(self.on_write)}
        connection.sendall(frame(TEXT, json.dumps(hello).encode()))

    def _send_report(self, report: Report) -> None:
        """Reports may be large and must not be lost, so each is sent as a separate request."""
        try:
            call_once(self.place, "POST", f"/v1/self/reports?id={report.id}", report.data)
        except Refused as error:
            with self._changed:
                self.outbox.refused(report.id)
            self._log_rejection(error.message, error.message)
        else:
            with self._changed:
                self.outbox.confirmed(report.id)

    def _receive(self, connection: socket.socket, frames: FrameParser, wait_s: float | None) -> list[tuple[int, bytes]]:
        """Wait for incoming data or a wakeup, and return the complete messages."""
        if connection.fileno() not in polling.ready([self._wakeup, connection], timeout_s=wait_s):
            return []
        data = connection.recv(1 << 16)
        if not data:
            raise ConnectionClosed("the connection to the platform was lost")
        return frames.feed(data)

    def _handle_message(self, message: dict[str, Any], pending_flushes: deque[int]) -> None:
        kind = message.get("type")
        if kind == "hello" and pending_flushes:
            self.trouble = ""
            with self._changed:
                self.outbox.may_send_columns = bool(message.get("columns"))
                self._flushes_acknowledged = max(self._flushes_acknowledged, pending_flushes.popleft())
                self._changed.notify_all()
        elif kind == "push":
            fields = message["push"]
            push = Push(str(fields["kind"]), dict(fields["data"]), float(fields["at"]), int(fields["seq"]))
            with self._changed:
                if push.seq > self._last_push_seq:
                    self._last_push_seq = push.seq
                    self._pushes.append(push)
                    self._changed.notify_all()
            for listener in list(self.listeners):
                listener()
        elif kind == "write" and self.on_write is not None:
            self.on_write(message["write"])
        elif kind == "error":
            error = from_dict(message.get("error", {}))
            self.trouble = error.message
            if isinstance(error, Refused):
                with self._changed:
                    self.outbox.lost += int(error.detail.get("count", 1))
                self._log_rejection(error.message, str(error.detail.get("why", error.message)))

    def _log_rejection(self, text: str, reason: str) -> None:
        """Log a rejection, once per reason."""
        self.trouble = text
        if reason in self._logged_reasons or len(self._logged_reasons) >= COMPLAINTS_MAX:
            return
        self._logged_reasons.add(reason)
        _warn(f"the platform rejected a message from this program: {text}")


def _warn(text: str) -> None:
    """Log a warning, suppressing errors from the program's logging handlers."""
    with suppress(Exception):
        import logging  # rarely needed, and slow to import

        logging.getLogger("headworks").warning("%s", text)
