"""The nominal times of a time trigger, and which of them a calendar suppresses.

This gives core/scheduling/fire_triggers.py one interface for both kinds of time trigger. Cron times come from
schedules/cron_times.py, subject to the calendar's day rule and blackouts (schedules/day_rules.py). `every` fires at
multiples of its period since the epoch. `spread` shifts all times by the same offset.

Ranges are `(after, until]`, so the end of one, the schedule's cursor, is the start of the next.
"""

import math
from collections.abc import Iterator
from functools import lru_cache
from itertools import islice

from headworks.model.scheduling.triggers import Cron, Every
from headworks.schedules import cron_times
from headworks.schedules.cron_expression import parse
from headworks.schedules.day_rules import Firing, Schedule, blackout_at, preview
from headworks.schedules.zones import DAY_S, no_transition_until

Repeating = Cron | Every


@lru_cache(maxsize=20_000)
def _schedule(trigger: Cron) -> Schedule:
    table = parse(trigger.expression, seed=trigger.seed)
    return Schedule(table, trigger.zone, trigger.clock, trigger.days, trigger.blackouts)


def _periods(trigger: Every, at: float) -> int:
    """Complete periods between the epoch and `at`, computed in microseconds, which a float timestamp still resolves."""
    return round(at * 1e6) // round(trigger.every_s * 1e6)


def is_plain(trigger: Repeating) -> bool:
    """Whether the trigger has no calendar that could suppress a time."""
    return isinstance(trigger, Every) or (trigger.days is None and not trigger.blackouts)


def all_fire(trigger: Repeating, after: float, until: float) -> bool:
    """Whether every nominal time in the range fires, with none lost to a calendar or a time zone transition."""
    if isinstance(trigger, Every):
        return True
    if trigger.days is not None or trigger.blackouts:
        return False
    low, high = after - trigger.offset_s, until - trigger.offset_s
    if high < no_transition_until(trigger.zone, int(low // DAY_S)):
        return True  # the common case
    return next(cron_times.lost_times(_schedule(trigger).table, trigger.zone, low, high, trigger.clock), None) is None


def is_relative_to_last_run(trigger: Repeating) -> bool:
    """Whether the trigger is relative to the last run, and so has no scheduled times."""
    return isinstance(trigger, Every) and trigger.pause


def next_instant(trigger: Repeating, after: float) -> float | None:
    """The first time after `after` at which the trigger fires, or None."""
    shifted = after - trigger.offset_s
    if isinstance(trigger, Every):
        return (_periods(trigger, shifted) + 1) * trigger.every_s + trigger.offset_s
    at = _next_at(trigger, shifted)
    while at is not None and _blackout_after_spread(trigger, at + trigger.offset_s):
        at = _next_at(trigger, at)
    return None if at is None else at + trigger.offset_s


def _blackout_after_spread(trigger: Cron, at: float) -> str:
    """Describe the blackout into which `spread` has shifted a time; empty if there is none."""
    blackout = blackout_at(trigger.blackouts, trigger.zone, at) if trigger.offset_s and trigger.blackouts else None
    return f"blackout {blackout.name}".rstrip() if blackout else ""


@lru_cache(maxsize=20_000)
def _next_at(trigger: Cron, after: float) -> float | None:
    """Usually a cache hit, because a schedule's cursor does not move until its next time."""
    return _schedule(trigger).next_at(after)


def last_instant(trigger: Repeating, until: float) -> float | None:
    """The last time of a plain trigger at or before `until`, or None."""
    assert is_plain(trigger)
    shifted = until - trigger.offset_s
    if isinstance(trigger, Every):
        return _periods(trigger, shifted) * trigger.every_s + trigger.offset_s
    schedule = _schedule(trigger)
    at = cron_times.previous_instant(schedule.table, schedule.zone, math.floor(shifted) + 1, schedule.policy)
    return None if at is None else at + trigger.offset_s


def count(trigger: Repeating, after: float, until: float) -> int:
    """Count the times of a plain trigger in the range, without enumerating them."""
    assert is_plain(trigger)
    low, high = after - trigger.offset_s, until - trigger.offset_s
    if high <= low:
        return 0
    if isinstance(trigger, Every):
        return _periods(trigger, high) - _periods(trigger, low)
    schedule = _schedule(trigger)
    return cron_times.count(schedule.table, schedule.zone, low, high, schedule.policy)


def firings(trigger: Repeating, after: float, until: float) -> Iterator[Firing]:
    """Yield all nominal times in the range in order, including suppressed ones with their reason."""
    low, high = after - trigger.offset_s, until - trigger.offset_s
    if isinstance(trigger, Every):
        first, last = _periods(trigger, low) + 1, _periods(trigger, high)
        for number in range(first, last + 1):
            yield Firing(number * trigger.every_s + trigger.offset_s)
        return
    for firing in preview(_schedule(trigger), low, high):
        at = firing.at + trigger.offset_s
        yield Firing(at, firing.suppressed or _blackout_after_spread(trigger, at))


def instants(trigger: Repeating, after: float, until: float, limit: int) -> tuple[float, ...]:
    """Up to `limit` times in the range that fire, oldest first."""
    return tuple(islice((firing.at for firing in firings(trigger, after, until) if not firing.suppressed), limit))
