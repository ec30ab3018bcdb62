"""An event that can be awaited together with a socket, so that a stop interrupts a long wait for records."""

from __future__ import annotations

import os
import threading
import weakref
from contextlib import suppress


class PollableEvent(threading.Event):
    """Readable while it is set. Its pipe is closed when the event is garbage-collected."""

    def __init__(self) -> None:
        super().__init__()
        self._read_fd, self.write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        for descriptor in (self._read_fd, self.write_fd):
            weakref.finalize(self, os.close, descriptor).atexit = False

    def fileno(self) -> int:
        """The descriptor to poll."""
        return self._read_fd

    def set(self) -> None:
        super().set()
        with suppress(BlockingIOError):
            os.write(self.write_fd, b"\0")

    def clear(self) -> None:
        super().clear()
        with suppress(BlockingIOError):
            os.read(self._read_fd, 1 << 16)
