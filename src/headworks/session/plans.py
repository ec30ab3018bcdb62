"""The timers and triggers of a session, and when they are due. Pure.

A timer stores its next firing time, and a trigger the position it has read up to. Both are saved after the request that
they create, whose ID is derived from the timer and its time, or the trigger and its position. A session that crashes in
between creates the same request again, which is deduplicated, so each fires exactly once.

Intervals use a monotonic clock, and times of day use the wall clock.
"""

import re
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

import msgspec

from headworks.host.output.lines import finds
from headworks.model.state import Now
from headworks.names import spellings
from headworks.session.grammar import Plan, Watch

KINDS = {  # the event kinds that signal each unit state
    "started": ("RunStarted",),
    "ready": ("RunReady",),
    "degraded": ("RunDegraded",),
    "recovered": ("RunRecovered",),
    "stopping": ("RunStopping",),
    "stopped": ("RunStopped",),
    "done": ("RunEnded",),
    "failed": ("RunFailed",),
    "ended": ("RunEnded", "RunFailed", "RunStopped"),
}


class Timer(msgspec.Struct, frozen=True):
    """A command that runs on a schedule."""

    id: str
    when: str  # as it was typed
    do: str
    next_at: float
    every_s: float = 0.0
    at: int | None = None  # seconds since midnight
    once: bool = False
    fired: int = 0

    def due_at(self, now: Now) -> float:
        """Seconds until the timer fires; zero or less if it is due."""
        return self.next_at - (now.steady if self.at is None else now.wall)


class Trigger(msgspec.Struct, frozen=True):
    """A command that runs in response to an event, a store change or a log line."""

    id: str
    when: str
    do: str
    kind: str  # unit | event | store | log
    about: str
    word: str = ""
    seen: dict[str, int] = {}  # read position, keyed by `events`, `store` or a log's instance
    fired: int = 0


def timer(id: str, plan: Plan, now: Now) -> Timer:
    """Create a timer from its definition."""
    next_at = now.steady + plan.every_s if plan.at is None else _next_time(plan.at, now.wall)
    return Timer(id, plan.when, plan.text, next_at, plan.every_s, plan.at, plan.once)


def resumed(old: Timer, now: Now) -> Timer:
    """Adjust a timer after a crash so that it is at most one period away, in case the clock went backwards."""
    is_too_far = old.at is None and old.next_at > now.steady + old.every_s
    return msgspec.structs.replace(old, next_at=now.steady + old.every_s) if is_too_far else old


def advanced(old: Timer, now: Now) -> Timer | None:
    """The timer after it has fired, or None for a one-shot timer. Missed firings are skipped."""
    if old.once:
        return None
    if old.at is not None:
        next_at = _next_time(old.at, max(now.wall, old.next_at))
    else:
        missed = max(0, int((now.steady - old.next_at) // old.every_s))
        next_at = old.next_at + (missed + 1) * old.every_s
    return msgspec.structs.replace(old, next_at=next_at, fired=old.fired + 1)


def _next_time(second: int, after: float) -> float:
    """The first time after `after` at which the local clock shows this time of day.

    Uses the C library, because `schedules/` needs a zone name and `TZ` need not be one.
    """
    day = datetime.fromtimestamp(after).replace(hour=0, minute=0, second=0, microsecond=0)
    for days in range(3):
        at = (day + timedelta(days=days, seconds=second)).timestamp()
        if at > after:
            return at
    raise AssertionError(f"no {second} after {after}")


def trigger(id: str, watch: Watch, seen: dict[str, int]) -> Trigger:
    """Create a trigger from its definition. It ignores everything up to `seen`."""
    return Trigger(id, watch.when, watch.text, watch.kind, watch.about, watch.word, seen)


def is_hit(trigger: Trigger, event: Mapping[str, Any]) -> bool:
    """Whether an event (an entry of `hw.events/1`) matches the trigger."""
    kinds = KINDS.get(trigger.word, ()) if trigger.kind == "unit" else (trigger.word,)
    return event["kind"] in kinds and (not trigger.about or trigger.about in spellings(str(event["about"])))


def matches(trigger: Trigger, line: bytes) -> bool:
    """Whether a log line matches the trigger."""
    return finds(re.compile(trigger.word.encode()), line)
