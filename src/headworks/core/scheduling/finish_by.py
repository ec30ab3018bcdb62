"""Checks whether a task has met its `finish_by:` deadline.

Each deadline is evaluated once and committed with its event, even if it passed while the system process was down. It
applies to the last scheduled start before it, from the task's own schedules or those at the head of its `after` chain.
If they schedule nothing, as on a holiday, nothing is due. A task without any schedule is due at every deadline.

A late task stays late until a run succeeds. Deadlines use the wall clock, like schedules; see
core/scheduling/fire_triggers.py for clock steps. Called by core/decide.py.
"""

from datetime import datetime

from headworks.core.draft import instances_of
from headworks.core.scheduling.fire_times import (
    Repeating,
    instants,
    is_plain,
    is_relative_to_last_run,
    last_instant,
    next_instant,
)
from headworks.foundation.durations import span
from headworks.model.actions import JudgeFinish
from headworks.model.scheduling.triggers import After
from headworks.model.specs import FinishBy, UnitSpec
from headworks.model.state import Instance, Now, Run, State, TriggerState
from headworks.schedules.zones import zone_info

CLOCK_BACK_S_MAX = 3 * 3600.0  # after a smaller step back, no deadline is evaluated again
LOOK_BACK_S = 32 * 86_400.0  # when searching for the previous deadline
INSTANTS_MAX = 100_000  # within that period, for a schedule with a calendar


def judge(state: State, spec: UnitSpec, trigger_state: TriggerState, now: Now) -> tuple[JudgeFinish, ...]:
    """Evaluate the deadlines that have passed since the last check."""
    name, due, judged_until = spec.full_name, spec.finish_by, trigger_state.judged_until
    if due is None:
        return (JudgeFinish(name, None),) if judged_until is not None else ()
    if judged_until is None or judged_until - now.wall > CLOCK_BACK_S_MAX:
        return (JudgeFinish(name, now.wall),)
    passed = instants(due.at, judged_until, now.wall, INSTANTS_MAX)
    if any(instance.run is not None and instance.run.is_over for instance in instances_of(state, name)):
        return ()  # boot is about to report the exit time
    if not passed:
        since = trigger_state.late_since
        has_caught_up = trigger_state.late and not unfinished_reason(state, spec, (since, now.wall), now)
        return (JudgeFinish(name, judged_until, since),) if has_caught_up else ()
    earliest = passed[-1] - LOOK_BACK_S
    since = _last_instant(due.at, earliest, passed[-1]) or earliest
    planned_at = _last_planned(state, spec, (since, passed[-1]), set())
    if planned_at == 0 and due.at.days is None:
        return (JudgeFinish(name, passed[-1]),)
    since = planned_at or since
    return (JudgeFinish(name, passed[-1], since, unfinished_reason(state, spec, (since, passed[-1]), now)),)


def next_at(spec: UnitSpec, trigger_state: TriggerState) -> float | None:
    """The next deadline (wall clock)."""
    if spec.finish_by is None or trigger_state.judged_until is None:
        return None
    return next_instant(spec.finish_by.at, trigger_state.judged_until)


def _last_planned(state: State, spec: UnitSpec, between: tuple[float, float], seen: set[str]) -> float | None:
    """The last scheduled start in a period: 0 if there is none, None if there is no schedule."""
    seen.add(spec.full_name)
    times: list[float | None] = []
    for trigger in spec.triggers:
        if isinstance(trigger, Repeating) and not is_relative_to_last_run(trigger):
            times.append(_last_instant(trigger, *between))
        elif isinstance(trigger, After):
            upstream = [unit for name in trigger.units if name not in seen and (unit := state.unit(name)) is not None]
            times += [_last_planned(state, unit, between, seen) for unit in upstream]
    return max((at for at in times if at is not None), default=None)


def _last_instant(trigger: Repeating, after: float, until: float) -> float:
    """The last scheduled time between `after` and `until`; 0 if there is none."""
    if is_plain(trigger):
        at = last_instant(trigger, until - 1e-3)
        return at if at is not None and at > after else 0.0
    for look_back_s in (3600.0, 86_400.0, LOOK_BACK_S):  # a calendar may suppress most times
        if times := instants(trigger, max(after, until - look_back_s), until - 1e-3, INSTANTS_MAX):
            return times[-1]
    return 0.0


def unfinished_reason(state: State, spec: UnitSpec, between: tuple[float, float], now: Now) -> str:
    """Why a task has not finished within a period; empty if it has. With `concurrency`, one success is enough."""
    trigger_state = state.trigger_states.get(spec.full_name)
    is_paused = trigger_state is not None and trigger_state.paused_until is not None
    idle = "the task is paused" if is_paused else "the task has not started"
    reasons = [
        _instance_unfinished_reason(instance, between, now, idle) for instance in instances_of(state, spec.full_name)
    ]
    busy = [
        reason
        for instance, reason in zip(instances_of(state, spec.full_name), reasons, strict=True)
        if instance.run or instance.starts
    ]
    if spec.concurrency is not None and not any(busy) and "" in reasons:
        return ""
    return next(filter(None, [*busy, *reasons]), "")


def _instance_unfinished_reason(instance: Instance, between: tuple[float, float], now: Now, idle: str) -> str:
    """Why one instance has not finished. `idle` is the reason to give if it has not started."""
    run, last, shift_s = instance.run, instance.last, now.wall - now.steady
    if run is not None and run.intended_at + shift_s <= between[1]:
        return f"{run.id} is still running" if run.pid is not None else f"{run.id} is about to start"
    if instance.starts and instance.starts[0].at + shift_s <= between[1]:
        return f"waiting to start: {instance.reason}"
    ended_at = _ended_at(last) + shift_s if last is not None else 0.0
    if last is None or ended_at < between[0]:
        return "the task is held" if instance.held else idle
    if not last.ok:
        return f"{last.id} failed: {last.exit}"
    return "" if ended_at <= between[1] else f"{last.id} finished {span(ended_at - between[1])} late"


def _ended_at(run: Run) -> float:
    """The actual exit time of a run, even if it was reported later."""
    reported_at = run.ended_at or 0.0
    return reported_at if run.started_at is None or run.ran_s is None else min(reported_at, run.started_at + run.ran_s)


def clock_text(due: FinishBy, at: float) -> str:
    """Format a deadline in its own time zone."""
    return f"{datetime.fromtimestamp(at, zone_info(due.at.zone)):%Y-%m-%d %H:%M}"
