"""Stretches time limits on a slow or busy machine, so that they detect hangs and not slowness.

The limits in tests allow for the load of the suite itself. They grow in proportion to any higher load, and with
`./test --patience N`.
"""

import os
import time

SUITE_LOAD_PER_CPU = 4


def slowdown() -> float:
    """Return the factor for time limits, at least 1."""
    load_per_cpu = os.getloadavg()[0] / len(os.sched_getaffinity(0))
    return int(os.environ.get("TEST_PATIENCE", "1")) * max(1.0, load_per_cpu / SUITE_LOAD_PER_CPU)


class Deadline:
    """A time limit that starts now, stretched by the highest slowdown seen while waiting."""

    def __init__(self, timeout_s: float) -> None:
        self._started_at = time.monotonic()
        self._timeout_s = timeout_s
        self._slowdown = 1.0

    def has_passed(self) -> bool:
        self._slowdown = max(self._slowdown, slowdown())
        return time.monotonic() - self._started_at > self._timeout_s * self._slowdown
