"""Detects that an external cluster may have deleted a group's unread records between two checks.

A client then resets its offset and commits again, which leaves no gap. From outside, that looks the same as reading the
records just in time, so a skip is only suspected. Checks become more frequent before records expire, which keeps that
case rare.
"""

from __future__ import annotations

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
    """The retention of a topic, as far as its own settings show it."""

    time_s: float = inf
    is_time_only: bool = False  # no size limit or unknown default of the cluster can delete younger records

    @classmethod
    def of(cls, configs: Mapping[str, str]) -> Limits:
        """`configs` has the non-default settings of the topic."""
        time_ms = int(configs.get("retention.ms") or -1)
        has_no_size_limit = int(configs.get("retention.bytes") or 0) < 0
        return cls(time_ms / 1000 if time_ms >= 0 else inf, "retention.ms" in configs and has_no_size_limit)


class Position(NamedTuple):
    """A group's position in a partition at one check."""

    limits: Limits
    start: int  # the first retained offset
    offset: int  # the first unread offset
    unread_at: float | None  # the timestamp of that record, if it exists

    def age_s(self, now: float) -> float:
        """The age of the oldest unread record."""
        return 0.0 if self.unread_at is None else max(0.0, now - self.unread_at)

    def next_check_s(self, now: float) -> float:
        """Half the time until an unread record can expire, so that a check sees the lag before it does."""
        shortest_s = max(CHECK_S_MIN, min(EXPIRING_CHECK_S, self.limits.time_s / 4))
        return max(shortest_s, (self.limits.time_s - self.age_s(now)) / 2)


class SkipDetector:
    """Compares each check with the previous one."""

    def __init__(self) -> None:
        self._lagging: dict[GroupPartition, Position] = {}
        self.next_check_s = inf

    def check(self, positions: Mapping[GroupPartition, Position], now: float) -> list[GroupPartition]:
        """Return the readers that may have skipped records since the previous check."""
        suspects = [
            reader
            for reader, previous in self._lagging.items()
            if reader in positions and _was_overtaken(previous, positions[reader], now)
        ]
        self._lagging = {
            reader: position
            for reader, position in positions.items()
            if position.age_s(now) > min(LAGGING_S, position.limits.time_s * RISK_FRACTION)
        }
        self.next_check_s = min((position.next_check_s(now) for position in positions.values()), default=inf)
        return suspects

    def forget(self, reader: GroupPartition) -> None:
        """Call this for a gap, which is reported as a loss instead."""
        self._lagging.pop(reader, None)


def _was_overtaken(previous: Position, current: Position, now: float) -> bool:
    """Records that no limit can have deleted were purged on request, as some clients do after reading them."""
    may_have_expired = not current.limits.is_time_only or previous.age_s(now) > current.limits.time_s * RISK_FRACTION
    return previous.offset < current.start and may_have_expired
