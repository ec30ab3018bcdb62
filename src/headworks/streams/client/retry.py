"""Retries operations while a broker is unavailable or leadership moves. The operations must be idempotent."""

import time
from collections.abc import Callable

from headworks.errors import Unavailable

RETRY_S, RETRY_S_MAX = 0.02, 0.5
RETRY_FRACTION = 0.2  # of the elapsed time, which bounds the extra latency after a recovery
SILENT_S = 5.0  # longer outages are reported


def persist[T](
    work: Callable[[], T],
    patience_s: float,
    on_wait: Callable[[Unavailable], object] | None = None,
    on_failure: Callable[[], object] | None = None,
) -> T:
    """Return the result of `work`, retrying for up to `patience_s` while it raises `Unavailable`.

    `on_wait` receives the error once, if the retries take longer than `SILENT_S`.
    """
    began_at, is_reported = time.monotonic(), False
    while True:
        try:
            return work()
        except Unavailable as error:
            if on_failure is not None:
                on_failure()
            passed_s = time.monotonic() - began_at
            if passed_s >= patience_s:
                raise
            if on_wait is not None and not is_reported and passed_s >= SILENT_S:
                on_wait(error)
                is_reported = True
        time.sleep(min(max(RETRY_S, RETRY_FRACTION * passed_s), RETRY_S_MAX))
