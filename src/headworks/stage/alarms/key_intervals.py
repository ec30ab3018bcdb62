"""Predicts when the next record of a key is due, so that a rule knows how long to wait for one after a late record.

The gaps come from the timestamps of current records. Only keys that report slowly have an entry, and the prediction
lapses by itself if a key speeds up. `signals/intervals.py` learns more reliably, but takes several gaps and knows only
the keys of live sources.

Pure. Read next: `late_runs.py`.
"""

import msgspec

GAP_MS_MIN = 20_000  # the usual wait for a current record covers shorter gaps
IRREGULAR_S_MAX = 900
MISSING_MAX = 2  # consecutive records, which may be the ones that arrive late
TOLERANCE, JITTER_S = 0.02, 10


class KeyInterval(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """The latest gap of a key, and the time on the rule's clock by which its next record is due."""

    gap_s: int = 0
    due_at: int = 0

    def after_gap(self, gap_s: int, now: float) -> KeyInterval:
        """Account for a current record.

        Gaps of 60 and 120 minutes show an hourly device that has missed a record, so the next is due in 60 minutes.
        Gaps of 5 and 7 hours are those of a device that reports changes. It may send nothing after a fault, so a gap
        that no other confirms counts for at most `IRREGULAR_S_MAX`.
        """
        shorter_s, longer_s = sorted((self.gap_s, gap_s))
        multiples_s = (count * shorter_s for count in range(1, MISSING_MAX + 2))
        is_regular = any(abs(longer_s - multiple_s) <= _slack_s(shorter_s) for multiple_s in multiples_s)
        interval_s = max(shorter_s if is_regular else 0, min(gap_s, IRREGULAR_S_MAX))
        return KeyInterval(gap_s, max(self.due_at, round(now + interval_s + _slack_s(interval_s))))


def _slack_s(interval_s: int) -> float:
    return max(JITTER_S, TOLERANCE * interval_s)
