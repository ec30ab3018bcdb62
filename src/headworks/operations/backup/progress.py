"""Prints the progress of a backup or restore at intervals, so that a short one prints nothing."""

import time
from collections.abc import Callable

from headworks.foundation.sizes import size

FIRST_AFTER_S, INTERVAL_S_MAX = 3.0, 60.0


class Progress:
    """The interval grows with the elapsed time, which bounds the output of a long backup."""

    def __init__(self, output: Callable[[str], None] = lambda text: None) -> None:
        self._output, self._started = output, time.monotonic()
        self._due, self._activity, self._done_bytes = self._started + FIRST_AFTER_S, "saving", 0

    def begin(self, activity: str) -> None:
        """Start a step, such as `dumping db`."""
        self._activity, self._done_bytes = activity, 0
        self._print(activity)

    def announce(self, text: str) -> None:
        """Print a line at once."""
        self._output(text)

    def advance(self, count: int) -> None:
        """Count copied bytes."""
        self.update(self._done_bytes + count)

    def update(self, done_bytes: int, total_bytes: int = 0) -> None:
        """Set the amount that the current step has processed."""
        self._done_bytes = done_bytes
        if time.monotonic() >= self._due:
            self._print(f"{self._activity}: {size(done_bytes)}" + (f" of {size(total_bytes)}" if total_bytes else ""))

    def _print(self, text: str) -> None:
        if (now := time.monotonic()) >= self._due:
            self._due = now + min(INTERVAL_S_MAX, max(FIRST_AFTER_S, (now - self._started) / 5))
            self._output(text)
