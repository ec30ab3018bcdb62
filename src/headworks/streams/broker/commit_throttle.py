"""How long a stage should wait after a one-phase commit, so that busy stages leave the broker time for others. Pure.

A commit costs about the same for one record as for twenty. Stages that commit as often as they can keep the broker busy
at any rate of records, and each request then waits for a commit of each stage. So a stage waits while the others have
their turn, and as long again. A stage that reads what another one has just written has waited with that one already.

The time is advice: a stage with a backlog ignores it (`stage/delivery.py`). Asked by `one_phase_commit.py`.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable
from typing import NamedTuple

THROTTLE_MS_MAX = 25
BUSY_MS = 100  # a stage counts for so long after a commit
FACTOR = 2


class FinishedCommit(NamedTuple):
    """The topic that it wrote, when its request came, and when it was answered."""

    topic: str
    began_ms: int
    ended_ms: int

    @property
    def took_ms(self) -> int:
        return self.ended_ms - self.began_ms


class CommitThrottle:
    """Knows the last commit of each busy stage."""

    def __init__(self) -> None:
        self._last: OrderedDict[str, FinishedCommit] = OrderedDict()  # by transactional id, oldest first
        self._writers: Counter[str] = Counter()  # by topic
        self._took_ms = 0  # all together

    def throttle_ms(self, name: str, commit: FinishedCommit, sources: Iterable[str]) -> int:
        """Count the commit of a transactional id, which has read these topics; how long its next one should wait."""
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
