"""The reference model of retention in one partition, as docs/topics/retention.md describes it.

It uses no code of the product. The test is `tests/unit/streams/broker/test_retention_model.py`.
"""

import math
from collections import Counter
from dataclasses import dataclass, field

from support.log_model import COMMITTED, Model

DAY_MS = 86_400_000
WEEK_MS = 7 * DAY_MS  # the default retention, and the age at which a segment is rolled
GRACE_MS = 300_000

UNITS = ("main.first", "main.second")
STAGE = "main.copy.to.target"  # reports its own losses
UNDECLARED = ("guest", "visitor")


@dataclass
class Segment:
    end: int = 0
    size_bytes: int = 0
    newest_ms: int = 0  # the highest timestamp
    first_write_ms: int = 0
    last_write_ms: int = 0

    def age_ms(self, now_ms: int) -> int:
        if not self.newest_ms:  # the producer's clock was not set
            return now_ms - self.last_write_ms
        return now_ms - min(self.newest_ms, self.last_write_ms)


@dataclass
class RetentionModel:
    configs: dict[str, str]
    log: Model = field(default_factory=Model)
    closed: list[Segment] = field(default_factory=list)
    active: Segment | None = None
    offsets: dict[str, int] = field(default_factory=dict)  # by group
    lost: Counter[str] = field(default_factory=Counter)  # by group

    @property
    def segments(self) -> list[Segment]:
        return [*self.closed, self.active] if self.active else self.closed

    @property
    def keep_ms(self) -> float:
        return self._limit("retention.ms", WEEK_MS)

    @property
    def keep_bytes(self) -> float:
        return self._limit("retention.bytes", -1)

    @property
    def is_strict(self) -> bool:
        return "retention.strict" in self.configs

    def _limit(self, name: str, default: int) -> float:
        limit = int(self.configs.get(name, default))
        return math.inf if limit == -1 else limit

    def store_batch(self, size_bytes: int, timestamp_ms: int, now_ms: int) -> None:
        """Put the latest entries of `log` into the active segment."""
        self._roll_if_old(now_ms)
        self.active = self.active or Segment(first_write_ms=now_ms)
        self.active.end = self.log.end
        self.active.size_bytes += size_bytes
        self.active.newest_ms = max(self.active.newest_ms, timestamp_ms)
        self.active.last_write_ms = now_ms

    def roll(self) -> None:
        self.closed = self.segments
        self.active = None

    def _roll_if_old(self, now_ms: int) -> None:
        if self.active and now_ms - self.active.first_write_ms > WEEK_MS:
            self.roll()

    def delete_records(self, before: int) -> None:
        self.log.start = before
        if before == self.log.end:
            self.roll()
        self.closed = [segment for segment in self.closed if segment.end > before]

    def apply_retention(self, now_ms: int) -> int:
        """Return the number of deleted segments."""
        self._roll_if_old(now_ms)
        if self.active and self._has_expired(self.active, self.active.first_write_ms, now_ms):
            self.roll()
        deleted = 0
        while self.closed and self._is_deletable(self.closed[0], now_ms):
            end = self.closed.pop(0).end
            for group in self.offsets.keys() - {STAGE}:
                self.lost[group] += sum(offset < end for offset in self._unread(group))
            self.log.start = end
            deleted += 1
        return deleted

    def _is_deletable(self, segment: Segment, now_ms: int) -> bool:
        if segment.end > self.log.stable:
            return False
        exceeds_size = self._bytes_after(segment) >= self.keep_bytes
        return exceeds_size or self._has_expired(segment, segment.last_write_ms, now_ms)

    def _has_expired(self, segment: Segment, written_ms: int, now_ms: int) -> bool:
        is_unread = any(offset < segment.end for group, offset in self.offsets.items() if group not in UNDECLARED)
        if is_unread and not self.is_strict:
            return False
        return segment.age_ms(now_ms) > self.keep_ms and now_ms - written_ms >= min(self.keep_ms, GRACE_MS)

    def _bytes_after(self, segment: Segment) -> int:
        return sum(other.size_bytes for other in self.segments if other.end > segment.end)

    def _unread(self, group: str) -> list[int]:
        entries = self.log.entries[max(self.offsets[group], self.log.start) : self.log.stable]
        return [entry.offset for entry in entries if entry.key is not None and entry.fate == COMMITTED]

    def risk_of(self, group: str, now_ms: int) -> str | None:
        """The limit that a group must be warned of."""
        if group == STAGE and self.offsets[group] < self.log.start:
            return "passed"
        first = max(self.offsets[group], self.log.start)
        if group in UNDECLARED or not self.configs or first >= self.log.stable:
            return None
        ahead = [segment for segment in self.segments if segment.end > first]
        if self.is_strict and (unread := self._unread(group)):
            count = 1 + sum(segment.end <= unread[0] for segment in ahead)  # segments are deleted in order
            if all(segment.age_ms(now_ms) > self.keep_ms / 2 for segment in ahead[:count]):
                return "time"
        return "size" if self._bytes_after(ahead[0]) > self.keep_bytes / 2 else None
