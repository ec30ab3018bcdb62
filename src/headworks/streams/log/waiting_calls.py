"""Callbacks that wait for new records to become visible in a partition."""

import heapq
import itertools
from collections.abc import Callable

Call = Callable[[], None]


def countdown(count: int, callback: Call) -> Call:
    """Return a function that runs `callback` on its `count`th call. If `count` is 0, run `callback` immediately."""
    left = count
    if not left:
        callback()

    def call() -> None:
        nonlocal left
        left -= 1
        if left == 0:
            callback()

    return call


class WaitingCalls:
    """One-shot callbacks, each waiting for an offset or for any change."""

    def __init__(self) -> None:
        self._tickets = itertools.count()
        self._heap: list[tuple[int, int, Call]] = []  # a heap, by offset
        self._on_change: dict[int, Call] = {}

    def __bool__(self) -> bool:
        """Whether any callback is waiting."""
        return bool(self._heap or self._on_change)

    def __len__(self) -> int:
        """The number of callbacks that wait for an offset."""
        return len(self._heap)

    def at(self, offset: int, call: Call) -> None:
        """Run `call` once all records below `offset` are visible."""
        heapq.heappush(self._heap, (offset, next(self._tickets), call))

    def on_change(self, call: Call) -> Call:
        """Run `call` at the next change. Return a function that cancels it."""
        ticket = next(self._tickets)
        self._on_change[ticket] = call
        return lambda: self._on_change.pop(ticket, None) and None

    def reached(self, end: int) -> None:
        """Run the callbacks that wait for offsets up to `end`."""
        while self._heap and self._heap[0][0] <= end:
            heapq.heappop(self._heap)[2]()

    def changed(self) -> None:
        """Run the callbacks that wait for a change."""
        calls, self._on_change = self._on_change, {}
        for call in calls.values():
            call()

    def take_all(self) -> list[Call]:
        """Remove and return all callbacks without running them, for a partition that is closing."""
        calls = [call for _, _, call in sorted(self._heap)] + list(self._on_change.values())
        self._heap, self._on_change = [], {}
        return calls
