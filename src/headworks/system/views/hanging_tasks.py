"""Detects tasks that are still running when their schedule should have started them again. Pure.

A program that blocks forever, on a lock or a connection without a timeout, never fails, and most overlap policies keep
it from starting again. Detection is heuristic: the run has taken much longer than the last successful one, and has
overlapped several scheduled times, or one if it has lasted an hour.

Used by `api/supervision/units.py` (`hw ps`), `api/monitoring/platform.py` (`hw status`) and `explanations.py`
(`hw why`).
"""

from headworks.core.scheduling import fire_times
from headworks.foundation.durations import span
from headworks.model.scheduling.triggers import Cron, Every
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, Now, State

PLANNED_MANY = 3
LONG_S = 3600.0
DURATION_FACTOR = 3.0  # times as long as the last run
COUNT_MAX = 1000  # limit for schedules with a calendar, whose times must be enumerated
BLOCKING = frozenset({"skip", "buffer_one", "buffer_all"})  # the other policies start the next run anyway


def hanging_reason(state: State, instance: Instance, now: Now) -> str:
    """Why a task counts as hanging; empty when it does not."""
    run, last, spec = instance.run, instance.last, state.spec_of(instance)
    if run is None or run.started_at is None or run.stop_at is not None or spec is None or spec.kind != "task":
        return ""
    if spec.concurrency is not None and spec.concurrency > 1:  # the schedule uses another instance
        return ""
    ran_s = now.steady - run.started_at
    if last is not None and last.ok and ran_s < DURATION_FACTOR * (last.ran_s or 0.0):
        return ""
    planned = _planned(state, spec, (now.wall - ran_s, now.wall))
    if planned < PLANNED_MANY and not (planned and ran_s >= LONG_S):
        return ""
    starts = "1 scheduled start" if planned == 1 else f"{planned} scheduled starts"
    ends = "" if spec.timeout_s is not None else "; set `timeout:` to limit the run time"
    return f"running for {span(ran_s)}, past {starts}{ends}"


def _planned(state: State, spec: UnitSpec, between: tuple[float, float]) -> int:
    """Count the scheduled times in the interval that would have started the task."""
    trigger_state = state.trigger_states.get(spec.full_name)
    if trigger_state is not None and trigger_state.paused_until is not None:
        return 0
    return sum(
        fire_times.count(trigger, *between)
        if fire_times.is_plain(trigger)
        else len(fire_times.instants(trigger, *between, COUNT_MAX))
        for trigger in spec.triggers
        if isinstance(trigger, Cron | Every)
        and trigger.overlap in BLOCKING
        and not fire_times.is_relative_to_last_run(trigger)
    )
