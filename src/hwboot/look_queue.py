"""Rate-limits the reads (*looks*) of program output when hundreds of programs write constantly. Pure.

Reading ten lines costs about as much as reading one. So steady writers queue behind each other, which bounds their
reads per second. With few writers the queue is nearly empty, and an occasional writer never waits. The collector and
the system process each have one.
"""

from __future__ import annotations

from itertools import takewhile
from math import inf

STEADY_READS = 4  # reads without a long pause that make a program a steady writer


class LookQueue:
    """A queue of steady writers. All times come from `time.monotonic`.

    A writer waits at most `wait_s_max`, even if that exceeds `reads_per_s`. After a pause of that length, it no longer
    counts as steady.
    """

    def __init__(self, reads_per_s: float, wait_s_max: float) -> None:
        self._reads_per_s, self._wait_s_max = reads_per_s, wait_s_max
        self._due_at: dict[str, float] = {}  # in the order of arrival
        self._read_at: dict[str, float] = {}
        self._read_counts: dict[str, int] = {}  # since the last pause

    @property
    def wait_s(self) -> float:
        """How long the next steady writer will wait."""
        return min(len(self._due_at) / self._reads_per_s, self._wait_s_max)

    def __contains__(self, name: str) -> bool:
        """Whether this program is queued."""
        return name in self._due_at

    def postpone(self, name: str, now: float) -> bool:
        """Note a write. Returns True if the read is deferred until `take`, and False if it need not wait."""
        if name in self._due_at:
            return True
        if now - self.looked_at(name) > self._wait_s_max:
            self._read_counts[name] = 0
        if self._read_counts.get(name, 0) < STEADY_READS:
            return False
        self._due_at[name] = now + self.wait_s
        return True

    def take(self, now: float) -> list[str]:
        """Remove and return the programs that are due."""
        due = list(takewhile(lambda name: self._due_at[name] <= now, self._due_at))
        for name in due:
            del self._due_at[name]
        return due

    def first(self) -> float:
        """When the next program is due; infinity if the queue is empty."""
        return next(iter(self._due_at.values()), inf)

    def looked(self, name: str, now: float) -> None:
        """Note a read of a program's output, which also removes it from the queue."""
        self._due_at.pop(name, None)
        self._read_at[name] = now
        self._read_counts[name] = self._read_counts.get(name, 0) + 1

    def looked_at(self, name: str) -> float:
        """When a program's output was last read."""
        return self._read_at.get(name, -inf)

    def forget(self, name: str) -> None:
        """Drop all state of a program that has ended."""
        for table in (self._due_at, self._read_at, self._read_counts):
            table.pop(name, None)
