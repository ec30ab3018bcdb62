"""Assigns every thread of a worker to a stage, including the threads that libraries start.

A thread inherits the context variables of its creator. They select the stage's credentials (`unit/calls.py`), its state
(`run_context.py`) and its log. The worker also needs to know when the last thread of a stage has ended.
"""

import io
import logging
import os
import sys
import threading
import time
from contextlib import suppress
from contextvars import ContextVar, copy_context
from weakref import WeakSet

_start_thread = threading.Thread.start


def name_thread(name: str) -> None:
    """Set the name of the calling thread in /proc, by which its CPU time is attributed."""
    with suppress(OSError), open("/proc/thread-self/comm", "w") as file:
        file.write(name)


class ThreadGroup:
    """The threads of one stage. `name` is their name in /proc; `stderr` is a descriptor."""

    def __init__(self, name: str, stderr: int) -> None:
        self.name, self.stderr = name, stderr
        self._threads = WeakSet[threading.Thread]()
        self._lock = threading.Lock()

    def enter(self) -> None:
        """Make the calling thread, and all that it starts, members."""
        _group.set(self)
        name_thread(self.name)

    def start(self, thread: threading.Thread) -> None:
        """Start a thread in a copy of the caller's context."""
        run, context = thread.run, copy_context()

        def run_as_member() -> None:
            del thread.run  # a reference cycle
            self.enter()
            try:
                run()
            except Exception:  # `threading.excepthook` would run outside the context
                logging.exception("unexpected error in the thread %s", thread.name)

        thread.run = lambda: context.run(run_as_member)  # type: ignore[method-assign]
        with self._lock:
            _start_thread(thread)
            self._threads.add(thread)

    def join(self, timeout_s: float) -> bool:
        """Wait for the started threads, and return whether all have ended."""
        deadline = time.monotonic() + timeout_s
        while True:
            with self._lock:
                alive = next((thread for thread in self._threads if thread.is_alive()), None)
            if alive is None or (left_s := deadline - time.monotonic()) <= 0:
                return alive is None
            alive.join(left_s)


_group = ContextVar[ThreadGroup | None]("thread_group", default=None)


class _StageOutput(io.TextIOBase):
    """Writes to the stderr of the calling thread's stage."""

    def write(self, text: str) -> int:
        if (group := _group.get()) is not None:
            data = text.encode(errors="backslashreplace")
            with suppress(OSError):  # a full disk
                while data:
                    data = data[os.write(group.stderr, data) :]
        return len(text)


class _LogHandler(logging.Handler):
    """Takes no lock, so that a stage whose output is blocked does not block the others."""

    def handle(self, record: logging.LogRecord) -> bool:
        sys.stderr.write(f"{self.format(record)}\n")
        return True


def install() -> None:
    """Set up the process. Python has no hook for new threads, so this replaces `Thread.start`."""

    def start(thread: threading.Thread) -> None:
        group = _group.get()
        _start_thread(thread) if group is None else group.start(thread)

    threading.Thread.start = start  # type: ignore[method-assign, assignment]
    sys.stdout = sys.stderr = _StageOutput()
    logging.basicConfig(format="%(message)s", level=logging.INFO, handlers=[_LogHandler()])
