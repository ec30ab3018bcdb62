"""Waiting calls: what is called when a partition has more records that clients may see."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable

Call = Callable[[], None]


def countdown(count: int, then: Call) -> Call:
    """A call that does something when it was made `count` times; at once when `count` is 0."""
    left = count
    if not left:
        then()

    def call() -> None:
        nonlocal left
        left -= 1
        if left == 0:
            then()

    return call


class WaitingCalls:
    """Each is called once."""

    def __init__(self) -> None:
        self._tickets = itertools.count()
        self._at: list[tuple[int, int, Call]] = []  # a heap, by offset
        self._on_change: dict[int, Call] = {}

    def __bool__(self) -> bool:
        """Whether there are any."""
        return bool(self._at or self._on_change)

    def __len__(self) -> int:
        """How many wait for an offset."""
        return len(self._at)

    def at(self, offset: int, call: Call) -> None:
        """To be called when all records below this offset can be seen."""
        heapq.heappush(self._at, (offset, next(self._tickets), call))

    def on_change(self, call: Call) -> Call:
        """To be called at the next change; the result cancels that."""
        ticket = next(self._tickets)
        self._on_change[ticket] = call
        return lambda: self._on_change.pop(ticket, None) and None

    def reached(self, end: int) -> None:
        """All records below `end` can be seen."""
        while self._at and self._at[0][0] <= end:
            heapq.heappop(self._at)[2]()

    def changed(self) -> None:
        """More can be seen than before."""
        calls, self._on_change = self._on_change, {}
        for call in calls.values():
            call()

    def take_all(self) -> list[Call]:
        """The rest, for a partition that is closed: they are not called any more."""
        calls = [call for _, _, call in sorted(self._at)] + list(self._on_change.values())
        self._at, self._on_change = [], {}
        return calls
