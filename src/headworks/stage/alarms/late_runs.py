"""Tells a clock that was set back from old records that arrive again.

Both make the records of a key late. But a replay runs faster than a clock and ends with a current record, and a delayed
sample is followed by one. So a rule keeps the verdicts of late records, and applies them if neither happens in time.

Pure. Times are on the rule's clock. Read next: `alert_rule.py`.
"""

from __future__ import annotations

import msgspec

from headworks.model.alarms.rules import Violation
from headworks.stage.alarms.verdicts import Verdict

GRACE_S = 30.0  # for a current record
JITTER_S = 10.0  # by which timestamps may outrun the rule's clock
CHANGES_MAX = 8


class HeldVerdict(msgspec.Struct, array_like=True, gc=False):
    """A late record whose verdict differs from that of its predecessor."""

    at: float
    violates: bool | int | None
    recovers: bool | int | None
    sample: str
    violation: Violation | None = None  # that it would begin

    @property
    def verdict(self) -> Verdict:
        """As the rule has evaluated it."""
        return Verdict(self.violates, self.recovers)


class LateRun(msgspec.Struct, array_like=True, gc=False):
    """Consecutive late records of a key, whose timestamps advance no faster than a clock."""

    began_at: float
    first_ms: int
    last_at: float
    last_ms: int
    changes: list[HeldVerdict]

    def is_continued_by(self, now: float, time_ms: int) -> bool:
        """Whether the clock that has stamped the first record could have reached this time."""
        return (time_ms - self.first_ms) / 1000 <= now - self.began_at + JITTER_S

    def is_new(self, verdict: Verdict) -> bool:
        """Whether the verdict is a change."""
        return not self.changes or self.changes[-1].verdict != verdict

    def add(self, change: HeldVerdict) -> None:
        """At the limit, the oldest changes stay, and the newest replaces its predecessor."""
        self.changes[CHANGES_MAX - 1 :] = []
        self.changes.append(change)

    def is_due(self, now: float, *, is_firing: bool) -> bool:
        """One record can begin a violation, because a latched fault sends no second. Ending an alarm takes a series."""
        may_begin = not is_firing and any(change.violates for change in self.changes)
        return (now if may_begin else self.last_at) - self.began_at >= GRACE_S
