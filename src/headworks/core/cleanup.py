"""Chooses what to delete when the platform exceeds `disk_limit`. Pure.

Candidates are removed in the order of `ORDER`, oldest first within each kind. If that is not enough, unit logs are
truncated, and then the history. The longest go first, so a quiet unit keeps all its output. Items that are marked or in
use are never candidates.

Called by `system/cleanup/disk_cleaner.py`.
"""

from collections.abc import Iterable
from typing import Literal

from msgspec import Struct

HIGH_WATERMARK, LOW_WATERMARK = 0.85, 0.7  # high and low watermarks, as fractions of the limit
FREE_FRACTION = 0.5  # below this usage, logs may grow to their configured size again
CHECK_INTERVAL_S_MIN, CHECK_INTERVAL_S_MAX = 1.0, 60.0
MEASURING_FRACTION = 0.01  # maximum fraction of time spent measuring

Kind = Literal["archive", "output", "release", "history"]
ORDER: tuple[Kind, ...] = ("archive", "output", "release", "history")


class Removable(Struct, frozen=True):
    """An item that can be deleted as a whole.

    An `archive` was deployed from the `deploy` directory, `output` belongs to a unit that is no longer configured, and
    `history` was written by `hw rotate-events`.
    """

    kind: Kind
    name: str  # for display
    path: str
    size_bytes: int
    at: float  # modification time, wall clock


def excess_bytes(used: int, limit: int) -> int:
    """The number of bytes to free; 0 below the high watermark."""
    return max(0, used - int(limit * LOW_WATERMARK)) if used > limit * HIGH_WATERMARK else 0


def to_remove(candidates: Iterable[Removable], excess: int) -> list[Removable]:
    """Select candidates, in order, until `excess` bytes are freed."""
    chosen = []
    for candidate in sorted(
        candidates, key=lambda candidate: (ORDER.index(candidate.kind), candidate.at, candidate.path)
    ):
        if excess <= 0:
            break
        chosen.append(candidate)
        excess -= candidate.size_bytes
    return chosen


def log_bytes_max(sizes: Iterable[int], excess: int, least: int) -> int:
    """The per-log size limit that frees `excess` bytes in total, but at least `least`. Shorter logs are unaffected."""
    ascending = sorted(sizes)
    budget, allowed = max(0, sum(ascending) - excess), 0
    for index, size in enumerate(ascending):  # the budget that shorter logs leave goes to longer ones
        allowed = budget // (len(ascending) - index)
        if size > allowed:
            break
        budget -= size
    return max(allowed, least)


def tightened_bytes_max(sizes: Iterable[int], excess: int, least: int, current: float) -> int:
    """Like `log_bytes_max`, for logs that are already limited to `current`. Truncation cannot free their unread output.

    For example, a log is limited to 20 MB, but takes 35 MB with its backlog. A limit of 25 MB would seem to free 10 MB
    and change nothing, so the new limit is 10 MB.
    """
    return log_bytes_max((int(min(size, current)) for size in sizes), excess, least)


def next_check_s(used: int, before: int, passed_s: float, limit: int, took_s: float) -> float:
    """Seconds until the next measurement; fewer if the disk fills quickly. `before` is the usage `passed_s` ago."""
    per_s = (used - before) / passed_s if passed_s > 0 else 0.0
    headroom = max(0, int(limit * HIGH_WATERMARK) - used)
    wait_s = headroom / per_s / 2 if per_s > 0 else CHECK_INTERVAL_S_MAX
    return max(min(wait_s, CHECK_INTERVAL_S_MAX), CHECK_INTERVAL_S_MIN, took_s / MEASURING_FRACTION)
