"""Keeps a message that a destination refuses from blocking the others. Pure.

Its notices are retried one by one, then in a brief form, and then only when nothing else waits. A notice is dropped
only if the destination has accepted another in the meantime, so one that refuses everything loses nothing.
"""

from collections.abc import Sequence

from headworks.model.alarms.notifications import Notice

ALONE, BRIEF, PARKED, DISPENSABLE = 1, 2, 3, 4


class Refusals:
    """How far each refused alert has come. Not persisted."""

    def __init__(self) -> None:
        self._levels = dict[str, int]()

    @property
    def parked(self) -> set[str]:
        """The alerts that were refused even in their brief form."""
        return {id for id, level in self._levels.items() if level >= PARKED}

    def narrow(self, batch: list[Notice]) -> list[Notice]:
        """The part of a batch to send now. A digest is never split."""
        if not batch or batch[0].alert.problem.group:
            return batch
        return [notice for notice in batch if notice.id not in self._levels] or batch[:1]

    def needs_brief(self, batch: Sequence[Notice]) -> bool:
        """Whether the full message for this batch was refused."""
        return all(self._levels.get(notice.id, 0) >= BRIEF for notice in batch)

    def accepted(self, batch: Sequence[Notice]) -> None:
        """Note a delivery, which shows that the destination works."""
        self.forget(batch)
        self._levels |= dict.fromkeys(self.parked, DISPENSABLE)

    def refused(self, batch: Sequence[Notice]) -> bool:
        """Note a refusal, and return whether the batch may be dropped."""
        level = min(self._levels.get(notice.id, 0) for notice in batch)
        can_split = len(batch) > 1 and not batch[0].alert.problem.group
        next_level = ALONE if can_split else PARKED if level >= BRIEF else BRIEF
        self._levels |= {notice.id: next_level for notice in batch}
        return level == DISPENSABLE

    def forget(self, batch: Sequence[Notice]) -> None:
        """Note that notices have left the queue."""
        for notice in batch:
            self._levels.pop(notice.id, None)
