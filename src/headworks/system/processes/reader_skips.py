"""Detects that an external cluster may have deleted a group's unread records between two checks.

A client then resets its offset and commits again, which leaves no gap. From outside, that looks the same as reading the
records just in time, so a skip is only suspected. Checks become more frequent before records expire, which keeps that
case rare.
"""

from collections.abc import Mapping
from math import inf
from typing import NamedTuple

from headworks.streams.retention_report import RISK_FRACTION

LAGGING_S = 60.0  # a group lags if its oldest unread record is older than this, or than half of the retention
EXPIRING_CHECK_S = 5.0  # between two checks while unread records are about to expire
CHECK_S_MIN = 1.0


class GroupPartition(NamedTuple):
    """A group's use of a partition. A recreated topic has another id."""

    group: str
    topic_id: str
    topic: str
    partition: int


class Limits(NamedTuple):
    """The retention of a topic."""

    time_s: float = inf
    is_time_only: bool = False  # no size limit or unknown setting can delete younger records

    @classmethod
    def of(cls, configs: Mapping[str, str]) -> Limits:
        """A setting that `configs` lacks is unknown."""
        if configs.get("cleanup.policy") == "compact":
            return cls(is_time_only=True)
        time_ms = int(configs.get("retention.ms") or -1)
        has_no_size_limit = int(configs.get("retention.bytes") or 0) < 0
        return cls(time_ms / 1000 if time_ms >= 0 else inf, "retention.ms" in configs and has_no_size_limit)

    def may_delete(self, age_s: float) -> bool:
        """Otherwise a record of this age was purged on request, as some clients do after reading it."""
        return not self.is_time_only or age_s > self.time_s * RISK_FRACTION

    def next_check_s(self, age_s: float) -> float:
        """Half the time until a record of this age can expire, so that a check sees the lag before it does."""
        shortest_s = max(CHECK_S_MIN, min(EXPIRING_CHECK_S, self.time_s / 4))
        return max(shortest_s, (self.time_s - age_s) / 2)


class Position(NamedTuple):
    """A group's position in a partition at one check."""

    start: int  # the first retained offset
    offset: int  # the first unread offset
    timestamp_ms: int | None = None  # of that record, if it exists
    was_deleted: bool = False  # that record, during the check

    def age_s(self, now: float) -> float:
        """The age of the oldest unread record."""
        return 0.0 if self.timestamp_ms is None else max(0.0, now - self.timestamp_ms / 1000)


class SkipDetector:
    """Compares each check with the previous one."""

    def __init__(self) -> None:
        self._lagging: dict[GroupPartition, Position] = {}
        self.next_check_s = inf

    def check(
        self, positions: Mapping[GroupPartition, Position], by_topic: Mapping[str, Limits], now: float
    ) -> list[GroupPartition]:
        """Return the readers that may have skipped records since the previous check."""
        suspects = []
        lagging = {}
        self.next_check_s = inf
        for reader, position in positions.items():
            limits = by_topic[reader.topic]
            if previous := self._lagging.get(reader):
                was_deleted = previous.offset < position.start or position.was_deleted
                if was_deleted and limits.may_delete(previous.age_s(now)):
                    suspects.append(reader)
            age_s = position.age_s(now)
            if age_s > min(LAGGING_S, limits.time_s * RISK_FRACTION):
                lagging[reader] = position
            self.next_check_s = min(self.next_check_s, limits.next_check_s(age_s))
        self._lagging = lagging
        return suspects

    def forget(self, reader: GroupPartition) -> None:
        """Call this for a gap, which is reported as a loss instead."""
        self._lagging.pop(reader, None)
