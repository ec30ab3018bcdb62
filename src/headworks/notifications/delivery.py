"""Retries a delivery for a limited time, while its failures are transient.

`mail.py` and `webhook.py` make the attempts.
"""

import time
from collections.abc import Callable

from headworks.errors import Error
from headworks.foundation.durations import backoff_s

FIRST_WAIT_S, LONGEST_WAIT_S = 1.0, 15.0
ATTEMPT_TIMEOUT_S = 20.0  # without a response


class Undelivered(Error):
    """The message did not arrive. `again`: the next attempt may succeed. `is_refusal`: another message may."""

    code = "undelivered"

    def __init__(
        self, message: str, *, hint: str = "", again: bool = False, wait_s: float = 0.0, is_refusal: bool = False
    ) -> None:
        super().__init__(message, hint=hint)
        self.again, self.wait_s = again, wait_s
        self.is_refusal = is_refusal


def deliver(attempt: Callable[[float], None], limit_s: float, subject: str = "alert") -> None:
    """Call `attempt(timeout)` until it succeeds. Raises its last error when no time is left for another attempt."""
    deadline, failures = time.monotonic() + limit_s, 0
    while True:
        try:
            return attempt(ATTEMPT_TIMEOUT_S)
        except Undelivered as error:
            failures += 1
            wait_s = max(error.wait_s, backoff_s(failures, FIRST_WAIT_S, LONGEST_WAIT_S))
            if not error.again or time.monotonic() + wait_s >= deadline:
                raise Undelivered(f"cannot deliver the {subject}: {error.message}", hint=error.hint) from None
            time.sleep(wait_s)
