"""How schedules survive a wrong clock. Pure.

A trigger's cursor follows the wall clock back, so the schedule keeps firing with a stale clock and after an excursion
into the future. Its `RunHistory` makes the cursor pass over the times that have run already. Catch-up waits while the
clock is in doubt (`Now.settles_at`), and queued runs whose time is in the future again are dropped.

Callers: `fire_triggers.py`, and `core/apply_decision.py` to update the history.
"""

import math
from collections.abc import Iterable

from msgspec.structs import replace

from headworks.core.scheduling.fire_times import Repeating, next_instant
from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.model.scheduling.triggers import Hours
from headworks.model.state import Instance, Now, RunHistory, Start
from headworks.schedules.windows import next_change

LATE_S_MAX = 30.0  # any later, and a scheduled time counts as missed
REWIND_S_MIN = 60.0  # a schedule waits out a smaller step back
RANGES_MAX, FORMER_CURSORS_MAX = 8, 4
ASSUMED_S = 400 * 86_400.0  # of runs before the cursor, for a trigger that was stored without a history
EPSILON_S = 1e-3


def history_or_assumed(history: RunHistory | None, cursor: float) -> RunHistory:
    """The history of a trigger. Without one, the times before its cursor are assumed to have run."""
    return history if history is not None else RunHistory(((cursor - ASSUMED_S, cursor),))


def corrected_cursor(cursor: float, history: RunHistory | None, wall: float) -> float:
    """The position from which a trigger continues at this wall-clock time; usually its cursor."""
    history = history_or_assumed(history, cursor)
    if cursor - wall > REWIND_S_MIN or cursor < CLOCK_UNSET_BEFORE < wall - ASSUMED_S:
        cursor = max((at for at in history.former_cursors if cursor < at <= wall), default=wall)
    for at in history.former_cursors:
        if cursor < at <= wall - LATE_S_MAX:  # times before it were handled before the clock went back
            cursor = at
    for first, last in history.ranges:
        if first <= wall and cursor < last:
            cursor = last
    return cursor


def has_run(history: RunHistory | None, at: float | None) -> bool:
    """Whether a scheduled time was already started or queued."""
    return history is not None and at is not None and any(first <= at <= last for first, last in history.ranges)


def with_cursor_moved(history: RunHistory, old: float, new: float) -> RunHistory:
    """The history after a correction of the cursor."""
    former = [at for at in history.former_cursors if at > new]
    if old > new and old not in former:
        former.append(old)
    return replace(history, former_cursors=tuple(former[-FORMER_CURSORS_MAX:]))


def with_run(history: RunHistory, trigger: Repeating | Hours, at: float) -> RunHistory:
    """Add a scheduled time to the history. Beyond RANGES_MAX, the closest of the older ranges are merged."""
    ranges = list(history.ranges)
    index = sum(first <= at for first, _ in ranges)
    if index and _following(trigger, ranges[index - 1][1]) >= at:
        ranges[index - 1] = (ranges[index - 1][0], max(at, ranges[index - 1][1]))
    else:
        ranges.insert(index, (at, at))
    while len(ranges) > RANGES_MAX:
        # Keep the gaps around the new time: the clock may yet return into one, and is entering the other.
        gaps = [gap for gap in range(1, len(ranges)) if not index - 2 <= gap <= index + 1]
        gap = min(gaps, key=lambda gap: ranges[gap][0] - ranges[gap - 1][1])
        ranges[gap - 1 : gap + 1] = [(ranges[gap - 1][0], ranges[gap][1])]
    return replace(history, ranges=tuple(ranges))


def _following(trigger: Repeating | Hours, after: float) -> float:
    if isinstance(trigger, Hours):
        change = next_change(trigger.window, after)
        return change.at if change else math.inf
    return next_instant(trigger, after) or math.inf


def without_runs(history: RunHistory, first: float, last: float) -> RunHistory:
    """Remove dropped starts from the history, so that they run when their time comes."""
    parts = [
        part
        for start, end in history.ranges
        for part in ((start, min(end, first - EPSILON_S)), (max(start, last + EPSILON_S), end))
        if part[0] <= part[1]
    ]
    return replace(history, ranges=tuple(parts))


def premature_starts(instances: Iterable[Instance], now: Now) -> dict[str, tuple[Start, ...]]:
    """By instance, the queued scheduled starts whose time is in the future, unless that or a later time has run."""
    if now.is_stale:
        return {}  # their time has passed, whatever the clock shows
    instances = list(instances)
    runs = [run for instance in instances for run in (instance.run, instance.last) if run and run.request is None]
    after = max([now.wall + REWIND_S_MIN, *(run.nominal_at or 0.0 for run in runs)])
    queued = {
        instance.name: tuple(
            start for start in instance.starts if start.request is None and (start.nominal_at or 0.0) > after
        )
        for instance in instances
    }
    return {name: starts for name, starts in queued.items() if starts}


def awaits_clock(at: float, now: Now) -> bool:
    """Whether a time has passed only because of a clock step that may yet be undone."""
    return now.steady < now.settles_at and at < now.wall - LATE_S_MAX


def defers_catch_up(trigger: Repeating, cursor: float, now: Now) -> bool:
    """Whether a trigger waits for the clock to settle, because catching up would use up the next scheduled times."""
    if now.steady >= now.settles_at or trigger.missed not in {"all", "earliest"}:
        return False
    at = next_instant(trigger, cursor)
    return at is not None and awaits_clock(at, now)


def end_of_false_gap(trigger: Repeating, cursor: float, now: Now) -> float | None:
    """Up to where a trigger must not catch up, because its next times have passed only on a wrong clock.

    Running them would silence the schedule after the correction, until the clock had passed them again.
    """
    if now.false_gap is None or now.steady < now.settles_at or trigger.missed not in {"all", "earliest"}:
        return None
    start, end = now.false_gap
    at = next_instant(trigger, cursor)
    return end if at is not None and start < at <= end <= now.wall else None
