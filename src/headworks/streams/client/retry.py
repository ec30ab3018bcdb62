"""Does work again while a broker is away, or changes its roles. Everything that goes through it can be done twice."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from headworks.errors import Unavailable

T = TypeVar("T")
AGAIN_S, AGAIN_S_MAX = 0.02, 0.5
AGAIN_SHARE = 0.2  # of the time that has passed: records are held up by no more than that when the wait is over
SILENT_S = 5.0  # a broker that is away for longer is reported


def persist(
    work: Callable[[], T],
    patience_s: float,
    on_wait: Callable[[Unavailable], object] | None = None,
    on_failure: Callable[[], object] | None = None,
) -> T:
    """The result of `work`, which is done again while it raises `Unavailable`, for `patience_s`. `on_wait` gets the
    reason when that takes long.
    """
    began_at, is_told = time.monotonic(), False
    while True:
        try:
            return work()
        except Unavailable as error:
            if on_failure is not None:
                on_failure()
            passed_s = time.monotonic() - began_at
            if passed_s >= patience_s:
                raise
            if on_wait is not None and not is_told and passed_s >= SILENT_S:
                on_wait(error)
                is_told = True
        time.sleep(min(max(AGAIN_S, AGAIN_SHARE * passed_s), AGAIN_S_MAX))
