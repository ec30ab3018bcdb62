"""An event that can be awaited together with a socket, so that a stop interrupts a long wait for records."""

import threading
import weakref

from headworks.native.wakeups import SocketWakeup


class PollableEvent(threading.Event):
    """Readable while it is set. Its sockets are closed when the event is garbage-collected."""

    def __init__(self) -> None:
        super().__init__()
        self._wakeup = SocketWakeup()
        self.write_fd = self._wakeup.write_fd
        weakref.finalize(self, self._wakeup.close).atexit = False

    def fileno(self) -> int:
        """The descriptor to poll."""
        return self._wakeup.fileno()

    def set(self) -> None:
        super().set()
        self._wakeup.set()

    def clear(self) -> None:
        super().clear()
        self._wakeup.clear()
