"""The policy of a cron schedule for clock changes such as daylight saving time. Pure.

`zones.py` finds the transitions, and `cron_times.py` computes the occurrences.
"""

from typing import Literal

import msgspec

Gap = Literal["cron", "run_after", "run_before", "skip"]
Fold = Literal["cron", "first", "second", "both"]


class ClockChange(msgspec.Struct, frozen=True):
    """How a schedule treats skipped and repeated wall times.

    `gap` applies to skipped times: run at the first valid instant after, at the last second before, or not at all.
    `fold` applies to repeated times: run at the first occurrence, the second, or both. "cron" is the rule of Debian's
    cron: a table that repeats by elapsed time is neither skipped nor doubled, and any other runs once (run_after,
    first).
    """

    gap: Gap = "cron"
    fold: Fold = "cron"

    def resolved(self, elapsed: bool) -> tuple[Gap, Fold]:
        """Resolve "cron" to concrete choices, depending on whether the table repeats by elapsed time."""
        gap, fold = self.gap, self.fold
        if gap == "cron":
            gap = "skip" if elapsed else "run_after"
        if fold == "cron":
            fold = "both" if elapsed else "first"
        return gap, fold


CRON_RULE = ClockChange()
