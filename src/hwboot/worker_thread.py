"""Worker thread: a thread that does one thing at a time while its caller waits for it (0.02 ms). Its users:

`spawn_thread` starts all programs in one. `fifo_descriptors` keeps open files in others: a table of descriptors has a
limit, and a thread may have a table of its own.
"""

from __future__ import annotations

import _thread
import gc
import signal
from collections.abc import Callable, Container

from hwboot import linux
from hwboot.type_hints import Any


class Thread:
    def __init__(self) -> None:
        self._asked, self._done = _thread.allocate_lock(), _thread.allocate_lock()
        self._asked.acquire()
        self._done.acquire()
        self._goes_on = True
        self._found: Any = None
        _thread.start_new_thread(self._serve, ())

    def call(self, do: Callable[..., Any], *args: Any) -> Any:
        """The result of `do(*args)`, called in this thread. Without garbage collection: it could close a forgotten
        socket there, whose number means something else there after `keep_only`.
        """
        self._do, self._args = do, args
        gc.disable()
        self._asked.release()
        self._done.acquire()
        gc.enable()
        found, self._found = self._found, None
        if isinstance(found, Exception):
            raise found
        return found

    def keep_only(self, descriptors: Container[int]) -> None:
        """Give the thread a table of its own, with only these descriptors. Raises OSError where that is forbidden
        (Linux before 5.9 in a container).
        """
        self.call(_keep_only, descriptors)

    def end(self) -> None:
        """Linux closes the descriptors that only this thread had."""
        self._goes_on = False
        self._asked.release()

    def _serve(self) -> None:
        while self._asked.acquire() and self._goes_on:
            try:
                self._found = self._do(*self._args)
            except Exception as problem:
                self._found = problem
            self._done.release()


def _keep_only(descriptors: Container[int]) -> None:
    """Signals are for the main thread: the descriptor that wakes the loop is closed here."""
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    linux.own_descriptors()
    linux.close_others(descriptors)
