"""Tells a clock that was set back from old records that arrive again.

Both make the records of a key late. But a replay or an import runs faster than a clock, and a delayed sample is
followed by a current record when the device next reports. So a rule keeps the verdicts of late records, and applies
them only if neither is the case.

Pure. Times are on the rule's clock. Read next: `key_intervals.py`, `alert_rule.py`.
"""

import msgspec

from headworks.model.alarms.rules import Violation
from headworks.records.event_order import HISTORICAL, is_imported
from headworks.stage.alarms.verdicts import Verdict
from headworks.streams.client.dead_letters import has_redriven
from headworks.streams.log.record_batch import Record

GRACE_S = 30.0  # for a current record, and the length of a series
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
    is_replay: bool = False  # it has a burst of old records, so only a series counts

    @classmethod
    def with_record(cls, run: LateRun | None, now: float, time_ms: int) -> LateRun:
        """The run that a late record continues or begins.

        Rows stamped 08:00, 09:00 and 10:00 that arrive within a second, in either order, are a replay: no clock has
        passed those hours. If the same rows arrive minutes apart, each may follow a step of a clock.
        """
        if run is None:
            return cls(now, time_ms, now, time_ms, [])
        is_burst = now - run.last_at <= JITTER_S
        if not run.is_continued_by(now, time_ms):
            return cls(now, time_ms, now, time_ms, [], is_replay=is_burst)
        is_descending = is_burst and (run.first_ms - time_ms) / 1000 > JITTER_S
        return msgspec.structs.replace(run, last_at=now, last_ms=time_ms, is_replay=run.is_replay or is_descending)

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

    def is_due(self, now: float, next_due_at: float, *, is_firing: bool) -> bool:
        """Whether the clock counts as set back, although no current record has arrived yet.

        A series of late records shows that. A single one can only begin a violation, because a latched fault sends no
        second, and only once the key's next record is overdue. For example, a device has reported at 11:50 and 12:00,
        and a late violation arrives at 12:03. The alarm is raised just after 12:10, unless the device reports by then.
        """
        if self.last_at - self.began_at >= GRACE_S:
            return True
        may_begin = not (is_firing or self.is_replay) and any(change.violates for change in self.changes)
        return may_begin and now >= max(self.began_at + GRACE_S, next_due_at)

    def is_confirmed_by(self, now: float, time_ms: int, newest_ms: int) -> bool:
        """Whether a record that is not late comes from the same wrong clock, which has passed `newest_ms` meanwhile.

        A device has reported at 12:00, and a record stamped 11:58 arrives at 12:03. If the record that arrives at 12:10
        is stamped 12:05, the clock is five minutes slow. If it is stamped 12:10, the other one was delayed.
        """
        is_distinct = (newest_ms - self.first_ms) / 1000 > JITTER_S  # otherwise both cases look the same
        return is_distinct and now - self.began_at >= GRACE_S and self.is_continued_by(now, time_ms)


def is_resent(record: Record) -> bool:
    """Whether a record comes from an operator or a history, so that it is no evidence about its device's clock."""
    return has_redriven([record]) or is_imported(record) or HISTORICAL in record.headers
