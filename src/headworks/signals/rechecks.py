"""Remembers which devices of a stage must be evaluated again, so that the others cost nothing. Pure.

The state of a device changes with its records, with the time, and with the intervals that its peers have learned.
Updates do no work for this. The records are ordered by their arrival, so a reader finds those after its `Bookmark`.
`StageDevices.due` combines the three causes.
"""

from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from headworks.model.signals.device_readings import LatestRecord
from headworks.signals.intervals import usual_interval_s

PeerIntervals = dict[int, frozenset[float]]  # by shape


class Bookmark(NamedTuple):
    """The progress of a stage. Any device may have changed if `basis` has; otherwise no record has been removed."""

    basis: object = None
    number: int = 0  # of the last record
    record_count: int = 0
    numeric_count: int = 0  # the times that a device has gained a numeric field


class Due(NamedTuple):
    """The devices whose state may have changed. With `is_all`, any device that is not among them is gone."""

    timely: Sequence[LatestRecord]  # the newest record of devices that are certainly not silent for too long
    others: set[str]
    is_all: bool = False


class Rechecks:
    """The position of one reader. `deadlines_s` has the time until which the age of each device changes nothing."""

    def __init__(self, *, follows_rules: bool = True) -> None:
        self.follows_rules = follows_rules  # the limits of rules on silence are deadlines too
        self.bookmark = Bookmark()
        self.checked_s = -inf
        self.deadlines_s: dict[str, float] = {}
        self.peer_dependent: set[str] = set()
        self.peers: PeerIntervals = {}  # as of the last check
        self._earliest_s = inf

    def clear(self) -> None:
        """Forget all devices."""
        self.deadlines_s = {}
        self.peer_dependent = set()
        self._earliest_s = inf

    def schedule(self, deadlines_s: dict[str, float]) -> None:
        """Replace the deadlines of these devices, which then no longer count as `peer_dependent`."""
        self.deadlines_s.update(deadlines_s)
        if self.peer_dependent:
            self.peer_dependent.difference_update(deadlines_s)
        self._earliest_s = min(self._earliest_s, min(deadlines_s.values(), default=inf))

    def take_expired(self, now_s: float) -> set[str]:
        """Remove the deadlines that have passed, and return their devices."""
        if now_s < self._earliest_s:
            return set()
        expired = {key for key, deadline_s in self.deadlines_s.items() if deadline_s <= now_s}
        for key in expired:
            del self.deadlines_s[key]
        self._earliest_s = min(self.deadlines_s.values(), default=inf)
        return expired


class LearnedIntervals:
    """The intervals of the devices that send each shape, in whole seconds. `by_shape` is replaced when it changes."""

    def __init__(self) -> None:
        self.bookmark = Bookmark()
        self.by_shape: PeerIntervals = {}
        self._by_key: dict[int, dict[str, int]] = {}  # by shape

    def update(self, records: Sequence[LatestRecord]) -> None:
        """Follow the records that have changed."""
        changed_shapes = set[int]()
        for record in records:
            intervals = self._by_key.get(record.shape)
            if interval_s := usual_interval_s(record.cadence):
                if intervals is None:
                    intervals = self._by_key[record.shape] = {}
                if intervals.get(record.key) != (rounded_s := round(interval_s)):
                    intervals[record.key] = rounded_s
                    changed_shapes.add(record.shape)
            elif intervals and intervals.pop(record.key, None) is not None:
                changed_shapes.add(record.shape)
        if changed_shapes:
            self.by_shape = self.by_shape | {shape: frozenset(self._by_key[shape].values()) for shape in changed_shapes}
