"""Tells a stalled link from a quiet topic. Pure.

If a link stalls for 20 seconds, the connection survives, and the messages of that time then arrive together. A device
that sends two messages after a quiet period looks the same, except that the broker has answered each ping meanwhile.
"""

from math import inf

PROBE_S = 3.0  # the silence after which the broker is pinged
RESPONSE_S = 2.0  # a ping that takes longer shows a stall


class StallProbe:
    """Times are on the monotonic clock."""

    def __init__(self) -> None:
        self._heard_at = self._pinged_at = inf
        self._stalled_since: float | None = None

    @property
    def ping_at(self) -> float:
        """When the next ping is due."""
        return self._heard_at + PROBE_S if self._pinged_at == inf else inf

    def pinged(self, now: float) -> None:
        """A ping was sent."""
        self._pinged_at = now

    def heard(self, now: float) -> None:
        """The broker has sent something."""
        if now - self._pinged_at >= RESPONSE_S:
            self._stalled_since = self._heard_at
        self._heard_at, self._pinged_at = now, inf

    def take_stall(self) -> float | None:
        """The start of a stall that has ended since the previous call."""
        since, self._stalled_since = self._stalled_since, None
        return since
