"""A queue from several threads to one reader, which can poll it along with its file descriptors."""

import os
from collections import deque
from contextlib import suppress


class Waker:
    """Wakes a thread that waits in `select`. The pipe is closed on garbage collection."""

    def __init__(self) -> None:
        self._read_fd, self._write_fd = os.pipe()
        for fd in (self._read_fd, self._write_fd):
            os.set_blocking(fd, False)

    def __del__(self) -> None:
        os.close(self._read_fd)
        os.close(self._write_fd)

    def fileno(self) -> int:
        return self._read_fd

    def wake(self) -> None:
        """Make the descriptor readable."""
        with suppress(BlockingIOError):  # a full pipe is already readable
            os.write(self._write_fd, b".")

    def clear(self) -> None:
        """Drain the pipe, so that it is not readable until the next `wake`."""
        with suppress(BlockingIOError):
            os.read(self._read_fd, 65536)


class Inbox[T](Waker):
    """A queue that wakes its reader."""

    def __init__(self) -> None:
        super().__init__()
        self._items: deque[T] = deque()

    def put(self, item: T) -> None:
        self._items.append(item)
        self.wake()

    def take(self) -> list[T]:
        """Remove and return all queued items."""
        self.clear()
        return [self._items.popleft() for _ in range(len(self._items))]
