"""The channel of a unit: a thread that sends what is in the outbox and receives pushes from the platform.

It starts with the first call and ends with the process, and it never raises an error into the program. If the platform
is away, breaks the connection or does not know this run, it tries again: at first at once, after a minute twice a
second. Meanwhile the program continues, and its messages wait in the outbox. It counts what the platform refuses as
lost, and logs each reason once. It also logs what the outbox had no room for, and what is left when the process ends.

Protocol: docs/reference/channel.md. Frames: `websocket.py`.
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

from headworks import polling
from headworks.errors import Denied, Error, Refused, Unavailable, from_dict
from headworks.http_client import read_head, request_head
from headworks.sockets import connect
from headworks.unit.calls import Endpoint, call_once
from headworks.unit.outbox import Outbox, Report
from headworks.unit.websocket import CLOSE, PING, PONG, TEXT, UPGRADE, FrameParser, frame

AGAIN_S = (0.02, 0.05, *[0.1] * 600, 0.5)  # one that is away comes back within a minute, and may not live long then
STRANGER_S = 5.0  # until the next try when the platform says that this run is over
SEND_S_MAX = 10.0  # a platform that takes nothing for so long is left, and tried again
PUSHES_MAX = 1000
COMPLAINTS_MAX = 20
OVERFLOW_S = 60.0  # between two warnings about a full outbox
STEADY_S = 1.0  # a connection that lasted so long forgives the failures before it
LAST_WORDS_S = 1.0  # so long the end of the process waits for the platform to take what was said


class Push(NamedTuple):
    """Something the platform tells this run: `stop`, `reload`, `drain`, `log-level`, or a word of your own."""

    kind: str
    data: dict[str, Any]
    at: float
    seq: int


class ConnectionClosed(Exception):
    """The connection is over."""


class Channel:
    """Shared by all threads of the process."""

    def __init__(self, place: Endpoint) -> None:
        self.place = place
        self.trouble = ""  # why the platform does not listen, or what was not understood
        self.listeners: list[Callable[[], None]] = []  # called in the thread of the channel for each push
        self._begin()
        renew = weakref.WeakMethod(self._begin)
        os.register_at_fork(after_in_child=lambda: (again := renew()) and again())

    def _begin(self) -> None:
        """Nothing is said yet. A forked child starts again too: threads do not follow it, and what its parent had to
        say is its parent's affair.
        """
        self.outbox = Outbox()
        self._changed = threading.Condition()
        self._pushes: deque[Push] = deque(maxlen=PUSHES_MAX)
        self._after = 0
        self._thread: threading.Thread | None = None
        self._wake_fd = -1
        self._called = False  # the thread knows that there is something to do, or will see it when it wakes
        self._asked = self._answered = 0  # by `flush`
        self._over = threading.Event()
        self._complaints: set[str] = set()  # reasons of refusals that were logged
        self._warned, self._warned_at = 0, -OVERFLOW_S  # of how much overflow, and when

    # --- for the unit's threads

    def put(self, put: Callable[[Outbox], None]) -> None:
        """Put something into the outbox. Never waits for the platform."""
        if self.place.path:
            with self._changed:
                put(self.outbox)
                self._call()

    def _call(self) -> None:
        if self._thread is None:
            self._wake_fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
            weakref.finalize(self._changed, os.close, self._wake_fd).atexit = False
            self._thread = threading.Thread(target=self._run, name="headworks", daemon=True)
            self._thread.start()
            atexit.register(self._last_words, os.getpid())
        if not self._called:
            self._called = True
            os.eventfd_write(self._wake_fd, 1)

    def next_push(self, timeout_s: float | None) -> Push | None:
        """The next push; None when none comes in time."""
        with self._changed:
            if self.place.path:
                self._call()
            self._changed.wait_for(lambda: self._pushes, timeout_s)
            return self._pushes.popleft() if self._pushes else None

    def flush(self, timeout_s: float) -> bool:
        """Wait until the platform has taken what was said before; False when it does not in time."""
        if not self.place.path or self._thread is None:  # nothing was said yet
            return True
        with self._changed:
            self._asked += 1
            mine = self._asked
            self._call()
            return self._changed.wait_for(lambda: self._answered >= mine, timeout_s)

    def close(self) -> None:
        """Say and hear no more."""
        self._over.set()
        with self._changed:
            thread = self._thread
            if thread is not None:
                self._call()
        if thread is not None:
            thread.join(SEND_S_MAX)
            atexit.unregister(self._last_words)

    def _last_words(self, pid: int) -> None:
        if pid == os.getpid() and not self._over.is_set():
            is_sent = self.flush(LAST_WORDS_S)
            self._warn_of_overflow(0.0)
            with self._changed:
                left = self.outbox.waiting
            if left and not is_sent:
                _warn(
                    f"dropped {left:,} readings and reports: the program exited before the platform acknowledged them"
                )

    def _warn_of_overflow(self, pause_s: float = OVERFLOW_S) -> None:
        count = self.outbox.overflowed - self._warned
        if count and time.monotonic() - self._warned_at >= pause_s:
            self._warned, self._warned_at = self._warned + count, time.monotonic()
            _warn(
                f"dropped {count:,} readings and reports: the platform did not acknowledge them in time; see "
                "unit.flush()"
            )

    # --- the thread

    def _run(self) -> None:
        tries = 0
        while not self._over.is_set():
            began_at, wait_s = time.monotonic(), AGAIN_S[min(tries, len(AGAIN_S) - 1)]
            try:
                with self._open() as line:
                    self._talk(line)
            except Denied as error:
                self.trouble, wait_s = error.message, STRANGER_S
            except (OSError, ConnectionClosed, Error, ValueError) as error:
                self.trouble = str(error) or type(error).__name__
            with self._changed:
                self.outbox.end()
            self._warn_of_overflow()
            tries = 0 if time.monotonic() - began_at > STEADY_S else tries + 1
            self._over.wait(wait_s)

    def _open(self) -> socket.socket:
        line = connect(self.place.path, SEND_S_MAX)
        try:
            fields = {**UPGRADE, "Authorization": f"Bearer {self.place.token}"}
            line.sendall(request_head("GET", "/v1/self/channel", fields))
            with line.makefile("rb", buffering=0) as file:  # without a buffer: what follows belongs to the frames
                status, _ = read_head(file)
            if status == 403:
                raise Denied("the platform does not recognise this run")
            if status != 101:
                raise Unavailable(f"the platform responded with status {status}")
        except BaseException:
            line.close()
            raise
        return line

    def _talk(self, line: socket.socket) -> None:
        """Say and hear until one of both ends fails."""
        frames = FrameParser()
        with self._changed:
            self.outbox.begin()
            asked = self._answered  # up to which `flush` the platform was asked
        greetings = deque([asked])  # what each answer to a greeting confirms
        self._greet(line)
        while not self._over.is_set():
            with self._changed:
                if self._called:
                    self._called = False
                    os.eventfd_read(self._wake_fd)
                messages, reports = self.outbox.take(), list(self.outbox.reports)[:1]
                is_last = self.outbox.is_empty and len(self.outbox.reports) == len(reports)
                wanted = self._asked if is_last else asked
            self._warn_of_overflow()
            if messages:
                line.sendall(b"".join(frame(TEXT, message) for message in messages))
            for report in reports:
                self._report(report)
            if wanted > asked:
                asked = wanted
                greetings.append(asked)
                self._greet(line)
            for kind, data in self._receive(line, frames, None if is_last else 0):
                if kind == CLOSE:
                    raise ConnectionClosed("the platform closed the channel")
                if kind == PING:
                    line.sendall(frame(PONG, data))
                elif kind == TEXT:
                    self._handle(json.loads(data), greetings)

    def _greet(self, line: socket.socket) -> None:
        """The platform answers when it has dealt with everything that came before."""
        line.sendall(frame(TEXT, json.dumps({"type": "hello", "after": self._after}).encode()))

    def _report(self, report: Report) -> None:
        """Reports may be large and must not get lost, so each goes as a call of its own."""
        try:
            call_once(self.place, "POST", f"/v1/self/reports?id={report.id}", report.data)
        except Refused as error:
            with self._changed:
                self.outbox.refused(report.id)
            self._complain(error.message, error.message)
        else:
            with self._changed:
                self.outbox.confirmed(report.id)

    def _receive(self, line: socket.socket, frames: FrameParser, wait_s: float | None) -> list[tuple[int, bytes]]:
        """What has come; waits until there is something to hear or to say."""
        if line.fileno() not in polling.ready([self._wake_fd, line], timeout_s=wait_s):
            return []
        data = line.recv(1 << 16)
        if not data:
            raise ConnectionClosed("the connection to the platform was lost")
        return frames.feed(data)

    def _handle(self, message: dict[str, Any], greetings: deque[int]) -> None:
        kind = message.get("type")
        if kind == "hello" and greetings:
            self.trouble = ""
            with self._changed:
                self._answered = max(self._answered, greetings.popleft())
                self._changed.notify_all()
        elif kind == "push":
            told = message["push"]
            push = Push(str(told["kind"]), dict(told["data"]), float(told["at"]), int(told["seq"]))
            with self._changed:
                if push.seq > self._after:
                    self._after = push.seq
                    self._pushes.append(push)
                    self._changed.notify_all()
            for listener in list(self.listeners):
                listener()
        elif kind == "error":
            error = from_dict(message.get("error", {}))
            self.trouble = error.message
            if isinstance(error, Refused):
                with self._changed:
                    self.outbox.lost += int(error.detail.get("count", 1))
                self._complain(error.message, str(error.detail.get("why", error.message)))

    def _complain(self, text: str, reason: str) -> None:
        """Log what the platform refused, once for each reason."""
        self.trouble = text
        if reason in self._complaints or len(self._complaints) >= COMPLAINTS_MAX:
            return
        self._complaints.add(reason)
        _warn(f"the platform rejected a message from this program: {text}")


def _warn(text: str) -> None:
    """Whatever the program's logging does stays here."""
    with suppress(Exception):
        import logging  # rarely needed, and programs are to start quickly

        logging.getLogger("headworks").warning("%s", text)
