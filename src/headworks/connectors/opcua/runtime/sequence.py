"""Tracks the sequence numbers of one subscription's messages (OPC 10000-4, "Subscription model").

Numbers start at 1 and wrap around to 1. A keep-alive has the number of the next message, and does not consume it. The
server keeps each message for Republish until it is acknowledged, so only delivered messages are acknowledged.

Read next: `publishing.py`, which sends the requests.
"""

from __future__ import annotations

from collections import deque

NUMBER_MAX = (1 << 32) - 1
REPUBLISHED_MAX = 1000  # remembered numbers


class MessageSequence:
    """`expected` is the number of the next message to deliver."""

    def __init__(self, expected: int = 1) -> None:
        self.expected = expected
        self._republished = deque[int](maxlen=REPUBLISHED_MAX)

    def missing_before(self, number: int) -> int:
        """How many messages must be delivered before a message or keep-alive with this number."""
        ahead = (number - self.expected) % NUMBER_MAX
        return ahead if ahead < NUMBER_MAX // 2 else 0

    def accept_republished(self) -> None:
        """Note that Republish has returned the expected message."""
        self._republished.append(self.expected)
        self.expected = _following(self.expected)

    def accept(self, number: int) -> bool:
        """Note a published message. Returns False if Republish has already returned it.

        A server publishes no message twice, so any other old number means that it has restarted its numbering.
        """
        if number != self.expected and number in self._republished:
            self._republished.remove(number)
            return False
        self.expected = _following(number)
        return True


def _following(number: int) -> int:
    return number % NUMBER_MAX + 1
