"""Look queue: programs that write all the time take turns, when there are hundreds of them. Pure.

A look at a program's output costs about the same for one line as for ten. So a steady writer waits behind the other
steady writers, which limits the number of such looks a second. With few writers the queue is nearly empty, and a
program that writes seldom never waits. The collector and the system process each have one.
"""

from __future__ import annotations

from itertools import takewhile
from math import inf

STEADY_LOOKS = 4  # a program is a steady writer after so many looks without a long pause


class LookQueue:
    """A writer waits `wait_s_max` at most, even if that takes more than `looks_per_s`. It is not steady any more after
    a pause of this length. All times are those of `time.monotonic`.
    """

    def __init__(self, looks_per_s: float, wait_s_max: float) -> None:
        self._looks_per_s, self._wait_s_max = looks_per_s, wait_s_max
        self._due_at: dict[str, float] = {}  # in the order of arrival
        self._looked_at: dict[str, float] = {}
        self._looks: dict[str, int] = {}  # since the last pause

    @property
    def wait_s(self) -> float:
        """How long the next steady writer will wait."""
        return min(len(self._due_at) / self._looks_per_s, self._wait_s_max)

    def __contains__(self, name: str) -> bool:
        """Whether this program waits for its turn."""
        return name in self._due_at

    def postpone(self, name: str, now: float) -> bool:
        """This program has written. True: `take` will name it. False: it need not wait."""
        if name in self._due_at:
            return True
        if now - self.looked_at(name) > self._wait_s_max:
            self._looks[name] = 0
        if self._looks.get(name, 0) < STEADY_LOOKS:
            return False
        self._due_at[name] = now + self.wait_s
        return True

    def take(self, now: float) -> list[str]:
        """Those whose turn has come."""
        due = list(takewhile(lambda name: self._due_at[name] <= now, self._due_at))
        for name in due:
            del self._due_at[name]
        return due

    def first(self) -> float:
        """When the next turn comes; infinity: none waits."""
        return next(iter(self._due_at.values()), inf)

    def looked(self, name: str, now: float) -> None:
        """Its output was read, in its turn or before."""
        self._due_at.pop(name, None)
        self._looked_at[name] = now
        self._looks[name] = self._looks.get(name, 0) + 1

    def looked_at(self, name: str) -> float:
        """When its output was read last."""
        return self._looked_at.get(name, -inf)

    def forget(self, name: str) -> None:
        """It writes no more."""
        for known in (self._due_at, self._looked_at, self._looks):
            known.pop(name, None)
