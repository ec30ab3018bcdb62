"""Detects that an MQTT broker has stopped sending because too many messages are unacknowledged. Pure.

The protocol does not reveal the broker's in-flight limit, and silence may also mean that there are no messages. But the
limit is at least the size of the largest batch, so only silence at that size is suspect. The commit that follows tests
the suspicion: if messages were queued, they arrive as soon as the batch is acknowledged.
"""

from math import inf

PROMPT_S = 0.1  # plus two round trips: a message that follows an acknowledgement this soon was probably queued
SILENCE_S_MAX = 2.0
CONFIRMED_S = 30.0  # then one batch waits again, in case the limit is higher than it seemed


class InflightWindow:
    """Counts the QoS 1 messages of one connection. All times are monotonic."""

    def __init__(self, round_trip_s: float = 0.0) -> None:
        self._prompt_s = PROMPT_S + 2 * round_trip_s
        self._silence_s = 2 * self._prompt_s  # grows while the suspicion proves wrong
        self._count = self._previous_count = self._size = 0
        self._received_at = self._confirmed_until = -inf
        self._reading_since = -inf  # the first read after the last acknowledgement
        self._prompt_batches = 0  # in a row, including the current one

    @property
    def size(self) -> int:
        """The least that the broker's limit can be; 0 before the first QoS 1 batch."""
        return self._size

    @property
    def is_limiting(self) -> bool:
        """Whether the broker seems to have more messages queued than it may send."""
        return self._prompt_batches > 0 and self._received_at < self._confirmed_until

    @property
    def full_at(self) -> float:
        """The time from which the window counts as full, unless another message arrives."""
        if not self._count or self._count < self._size:
            return inf
        return self._received_at + (0.0 if self._count == self._size and self.is_limiting else self._silence_s)

    def reading(self, now: float) -> None:
        """Called before each read, so that a slow stage is not mistaken for a broker without queued messages."""
        self._reading_since = min(self._reading_since, now)

    def received(self, now: float, count: int = 1) -> None:
        """Count messages."""
        if not self._count:
            self._prompt_batches = self._prompt_batches + 1 if now - self._reading_since < self._prompt_s else 0
            if self._prompt_batches > 1:
                self._silence_s = 2 * self._prompt_s
        self._count, self._received_at = self._count + count, now

    def acknowledged(self, now: float) -> None:
        """All messages were acknowledged."""
        if not self._count:
            return
        was_silent = now - self._received_at >= self._silence_s
        has_shrunk = was_silent and self._prompt_batches and self._count == self._previous_count
        if self._count > self._size or has_shrunk:
            self._size, self._confirmed_until = self._count, -inf
        if was_silent and self._count == self._size:
            self._confirmed_until = now + CONFIRMED_S
            self._silence_s = max(self._silence_s, min(2 * self._silence_s, SILENCE_S_MAX))
        self._count, self._previous_count, self._reading_since = 0, self._count, inf
