"""Lets the stages of a worker open a few at a time, so that hundreds of threads do not starve those that run."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

OPENING_MAX = 4
WAIT_S_MAX = 2.0  # the others may be waiting for an unavailable target, or for this very stage

_slots = threading.Semaphore(OPENING_MAX)


@contextmanager
def opening_slot() -> Iterator[None]:
    """Wait until few stages are opening, but not for long."""
    has_slot = _slots.acquire(timeout=WAIT_S_MAX)
    try:
        yield
    finally:
        if has_slot:
            _slots.release()
