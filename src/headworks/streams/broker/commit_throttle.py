"""Computes the delay after a one-phase commit, so that busy stages do not saturate the broker. Pure.

A commit costs about the same for one record as for twenty. Unthrottled stages therefore saturate the broker at any
record rate, and every request queues behind one commit per stage. The delay is twice the combined commit time of the
other stages. A stage that reads another busy stage's output is exempt, because its input is already throttled.

The delay is advisory: a stage with a backlog ignores it (`stage/delivery.py`). Called by `one_phase_commit.py`.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterable
from typing import NamedTuple

THROTTLE_MS_MAX = 25
BUSY_MS = 100  # how long a stage counts as busy after a commit
FACTOR = 2


class FinishedCommit(NamedTuple):
    """A commit's target topic, and the times of its request and response."""

    topic: str
    began_ms: int
    ended_ms: int

    @property
    def took_ms(self) -> int:
        return self.ended_ms - self.began_ms


class CommitThrottle:
    """Tracks the last commit of each busy stage."""

    def __init__(self) -> None:
        self._last: OrderedDict[str, FinishedCommit] = OrderedDict()  # by transactional id, oldest first
        self._writers: Counter[str] = Counter()  # by topic
        self._took_ms = 0  # sum over `_last`

    def throttle_ms(self, name: str, commit: FinishedCommit, sources: Iterable[str]) -> int:
        """Record a commit by a transactional id that reads `sources`, and return the delay before its next one."""
        if name in self._last:
            self._forget(name)
        while (oldest := next(iter(self._last.items()), None)) and oldest[1].ended_ms < commit.ended_ms - BUSY_MS:
            self._forget(oldest[0])
        follows = any(topic in self._writers for topic in sources if topic != commit.topic)
        wait_ms = 0 if follows else min(FACTOR * self._took_ms, THROTTLE_MS_MAX)
        self._last[name] = commit
        self._writers[commit.topic] += 1
        self._took_ms += commit.took_ms
        return wait_ms

    def _forget(self, name: str) -> None:
        commit = self._last.pop(name)
        self._took_ms -= commit.took_ms
        self._writers[commit.topic] -= 1
        if not self._writers[commit.topic]:
            del self._writers[commit.topic]
