"""The timers and triggers of a session, and when they are due. Pure.

A timer keeps the instant at which it fires next, a trigger the place up to which it has seen what happens. Both are
written down after the request that they make, and that request is named by the timer and its instant, or by the trigger
and what it saw. So a session that dies between the two makes the same request again, which is known then: each fires
once.

Instants of `every` are on a clock that is not moved; times of day are those of the wall's clock.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

import msgspec

from headworks.host.output.lines import finds
from headworks.model.state import Now
from headworks.names import spellings
from headworks.session.grammar import Plan, Watch

KINDS = {  # which events of the platform's history mean that a unit has come into a state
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
    """A request that a clock makes."""

    id: str
    when: str  # as it was typed
    do: str
    next_at: float
    every_s: float = 0.0
    at: int | None = None  # seconds since midnight
    once: bool = False
    fired: int = 0

    def due_at(self, now: Now) -> float:
        """Seconds until it fires; not above 0 when it is due."""
        return self.next_at - (now.steady if self.at is None else now.wall)


class Trigger(msgspec.Struct, frozen=True):
    """A request that something that happens makes."""

    id: str
    when: str
    do: str
    kind: str  # unit | event | store | log
    about: str
    word: str = ""
    seen: dict[str, int] = {}  # up to where it has looked: `events`, `store`, or a log's instance
    fired: int = 0


def timer(id: str, plan: Plan, now: Now) -> Timer:
    """The timer that a plan becomes."""
    next_at = now.steady + plan.every_s if plan.at is None else _next_time(plan.at, now.wall)
    return Timer(id, plan.when, plan.text, next_at, plan.every_s, plan.at, plan.once)


def resumed(old: Timer, now: Now) -> Timer:
    """The timer as a session that has crashed finds it: at most a period away, if the clock was set back meanwhile."""
    far = old.at is None and old.next_at > now.steady + old.every_s
    return msgspec.structs.replace(old, next_at=now.steady + old.every_s) if far else old


def advanced(old: Timer, now: Now) -> Timer | None:
    """The timer after it has fired; None when it was to fire once. What was missed meanwhile is not made up for."""
    if old.once:
        return None
    if old.at is not None:
        next_at = _next_time(old.at, max(now.wall, old.next_at))
    else:
        missed = max(0, int((now.steady - old.next_at) // old.every_s))
        next_at = old.next_at + (missed + 1) * old.every_s
    return msgspec.structs.replace(old, next_at=next_at, fired=old.fired + 1)


def _next_time(second: int, after: float) -> float:
    """The next instant after `after` at which this machine's clock shows this time of day. The C library says so:
    `schedules/` needs the name of a zone, and `TZ` need not be one.
    """
    day = datetime.fromtimestamp(after).replace(hour=0, minute=0, second=0, microsecond=0)
    for days in range(3):
        at = (day + timedelta(days=days, seconds=second)).timestamp()
        if at > after:
            return at
    raise AssertionError(f"no {second} after {after}")


def trigger(id: str, watch: Watch, seen: dict[str, int]) -> Trigger:
    """The trigger that a watch becomes; what is up to `seen` does not count."""
    return Trigger(id, watch.when, watch.text, watch.kind, watch.about, watch.word, seen)


def is_hit(one: Trigger, event: Mapping[str, Any]) -> bool:
    """Whether an event (an entry of `hw.events/1`) is what the trigger waits for."""
    kinds = KINDS.get(one.word, ()) if one.kind == "unit" else (one.word,)
    return event["kind"] in kinds and (not one.about or one.about in spellings(str(event["about"])))


def matches(one: Trigger, line: bytes) -> bool:
    """Whether a line of a log is what the trigger waits for."""
    return finds(re.compile(one.word.encode()), line)
