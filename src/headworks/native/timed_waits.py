"""Keeps the timeouts of threads independent of the wall clock.

A Python that was built for glibc before 2.30, such as conda's and the bundle's, waits for a lock until a time on the
wall clock. Setting the clock back by an hour then extends `Event.wait(1)` by that hour.
"""

import ctypes
import sysconfig
import threading
import time

from headworks.native import IS_LINUX

__all__ = ["use_monotonic_waits"]

_CLOCK_MONOTONIC = 1
_Semaphore = ctypes.c_long * 4  # sem_t
_Timespec = ctypes.c_long * 2
if IS_LINUX:
    _blocking, _immediate = ctypes.CDLL(None), ctypes.PyDLL(None)  # only the first releases the GIL


def use_monotonic_waits() -> None:
    """Correct the timeouts of conditions, and so of events, queues and futures. It needs glibc 2.30."""
    if IS_LINUX and not sysconfig.get_config_var("HAVE_SEM_CLOCKWAIT") and hasattr(_blocking, "sem_clockwait"):
        threading._allocate_lock = _MonotonicLock  # type: ignore[attr-defined]  # `Condition.wait` blocks on one


class _MonotonicLock:
    """A replacement for `threading.Lock`, as far as `threading` itself uses one."""

    def __init__(self) -> None:
        self._semaphore = _Semaphore()
        _immediate.sem_init(self._semaphore, 0, 1)

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if _immediate.sem_trywait(self._semaphore) == 0:
            return True
        if not blocking:
            return False
        if timeout < 0:
            while _blocking.sem_wait(self._semaphore):  # interrupted by a signal
                pass
            return True
        deadline_ns = time.monotonic_ns() + int(timeout * 1e9)
        while _blocking.sem_clockwait(self._semaphore, _CLOCK_MONOTONIC, _Timespec(*divmod(deadline_ns, 10**9))):
            if time.monotonic_ns() >= deadline_ns:
                return False
        return True

    def release(self, *_: object) -> None:
        _immediate.sem_post(self._semaphore)

    __enter__, __exit__ = acquire, release
