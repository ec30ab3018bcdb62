"""A thread that executes one call at a time while the caller waits (0.02 ms).

`spawn_thread` spawns all programs in one. `fifo_descriptors` uses others to hold files open, since the descriptor limit
applies per table and a thread can have its own.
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
        self._requested, self._done = _thread.allocate_lock(), _thread.allocate_lock()
        self._requested.acquire()
        self._done.acquire()
        self._running = True
        self._result: Any = None
        _thread.start_new_thread(self._serve, ())

    def call(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call `function(*args)` in this thread, and return the result.

        Garbage collection is disabled meanwhile. It could close an unreferenced socket in this thread, where that
        descriptor number refers to something else after `keep_only`.
        """
        self._function, self._args = function, args
        gc.disable()
        self._requested.release()
        self._done.acquire()
        gc.enable()
        result, self._result = self._result, None
        if isinstance(result, Exception):
            raise result
        return result

    def keep_only(self, descriptors: Container[int]) -> None:
        """Give the thread its own descriptor table, with only these entries.

        Raises OSError where that is forbidden (Linux before 5.9 in a container).
        """
        self.call(_keep_only, descriptors)

    def end(self) -> None:
        """End the thread, which closes the descriptors that only it held."""
        self._running = False
        self._requested.release()

    def _serve(self) -> None:
        while self._requested.acquire() and self._running:
            try:
                self._result = self._function(*self._args)
            except Exception as error:
                self._result = error
            self._done.release()


def _keep_only(descriptors: Container[int]) -> None:
    """Also blocks all signals, because the loop's wakeup descriptor is closed in this thread."""
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    linux.unshare_files()
    linux.close_others(descriptors)
