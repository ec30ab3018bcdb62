"""Watches this machine's wall clock: records the timeline, wakes the schedules after a step, and reports conditions.

The clocks of other nodes are compared in `system/cluster/fleet/check_ins.py`.
"""

import asyncio
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from headworks.core.scheduling.clock_steps import REWIND_S_MIN
from headworks.core.scheduling.fire_times import next_instant
from headworks.core.scheduling.fire_triggers import schedules_of
from headworks.foundation.durations import span
from headworks.foundation.timeline import RECORD_EVERY_S, Moment, timeline_of
from headworks.host.clock import Clock, ClockWatch
from headworks.model.events import ClockSet
from headworks.model.health.conditions import Condition, Kind
from headworks.model.state import State
from headworks.names import short
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat

CHECK_S = 5.0  # while the clock settles
LONG_DOWNTIME_S = 30 * 86_400.0  # longer than a holiday
SYNCHRONISE = "synchronise the clock with NTP"


class ClockMonitor:
    """Wakes once an hour while the clock is steady."""

    def __init__(self, home: Path, controller: Controller, clock: Clock) -> None:
        self._home, self._controller, self._clock = home, controller, clock
        self._timeline, self._recorded_at = timeline_of(home), time.monotonic()
        self._wake, self._watch = asyncio.Event(), ClockWatch(self._on_set)
        self._was_unreliable = False

    def _on_set(self) -> None:
        self._timeline.record()
        self._clock.keep(self._home)
        self._controller.report(ClockSet(self._clock.jumped_s()))
        self._wake.set()

    async def run(self) -> None:
        """Run until cancelled."""
        await repeat(self._check, self._wake)

    async def _check(self) -> float:
        now = self._timeline.now()
        is_unreliable = now.settles_in_s > 0 or now.stale_until is not None
        has_settled, self._was_unreliable = self._was_unreliable and not is_unreliable, is_unreliable
        if has_settled or time.monotonic() - self._recorded_at >= RECORD_EVERY_S:
            self._recorded_at = time.monotonic()
            await asyncio.to_thread(self._timeline.record)
        self._clock.assess()  # NTP may have confirmed a step meanwhile
        if has_settled:
            self._controller.report(ClockSet(0.0))
        conditions = list(clock_conditions(now))
        if not is_unreliable:
            conditions += suspended_schedules(self._controller.state, now.wall)
        self._controller.conditions.set("clock", conditions)
        if now.settles_in_s > 0:
            return CHECK_S
        return REWIND_S_MIN if conditions else RECORD_EVERY_S

    def __enter__(self) -> ClockMonitor:
        return self

    def __exit__(self, *_: object) -> None:
        """Record the last instant before the downtime."""
        self._watch.close()
        self._timeline.record()


def clock_conditions(now: Moment) -> Iterator[Condition]:
    """A stale clock, a recent step, or a boot with a clock that may be far ahead."""
    if now.stale_until is not None:
        text = f"the machine booted with a stale clock, behind its last known time {_utc(now.stale_until)}"
        yield Condition("clock:stale", text, SYNCHRONISE, "timedatectl", kind=Kind.CLOCK)
    elif now.jump is not None and not now.jump.at_boot and now.settles_in_s > 0:
        direction = "forward" if now.jump.by_s > 0 else "back"
        text = f"the clock was set {direction} by {span(abs(now.jump.by_s))}; catch-up runs wait until it is stable"
        yield Condition("clock:step", text, f"if the time is wrong, {SYNCHRONISE}", "timedatectl", kind=Kind.CLOCK)
    elif now.jump is not None and now.jump.at_boot and now.unconfirmed and now.jump.by_s >= LONG_DOWNTIME_S:
        text = (
            f"the unsynchronised clock shows a downtime of {span(now.jump.by_s)}, "
            "which counts towards retention an hour after the start"
        )
        fix = f"if the time is wrong, {SYNCHRONISE} before data expires"
        yield Condition("clock:downtime", text, fix, "timedatectl", kind=Kind.CLOCK)


def suspended_schedules(state: State, wall: float) -> Iterator[Condition]:
    """Schedules whose next times have run already, while the clock was ahead."""
    for name, trigger_state in state.trigger_states.items():
        if (spec := state.unit(name)) is None:
            continue
        cursors = [
            cursor
            for number, trigger in schedules_of(spec).items()
            if (cursor := trigger_state.cursors.get(str(number), wall)) - wall > REWIND_S_MIN
            and (next_instant(trigger, wall) or wall) <= cursor
        ]
        if cursors:
            text = f"the scheduled times of {short(name)} until {_utc(max(cursors))} ran before the clock was set back"
            fix = "they do not run twice; to resume the schedule earlier, change its trigger"
            yield Condition(f"clock:schedule:{name}", text, fix, f"hw next {short(name)}", (name,), kind=Kind.CLOCK)


def _utc(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M} UTC"
