"""Determines what delays a triggered start although its unit is idle.

While a unit is paused, or one of its schedules is in a blackout, its triggers start nothing: neither due runs
(core/scheduling/fire_triggers.py ensures that), nor pending starts, nor retries. Requested starts and the platform
start are not delayed.

Triggers run no program for a task with `skip` (`is_skipped`). Skipping records or files would lose them, so a start
with such input waits.

Called by core/supervision/supervise.py. The API and `hw` explain a pause with `effect_of_pause`.
"""

from typing import NamedTuple

from headworks.core.scheduling.fire_times import instants
from headworks.model.scheduling.triggers import After, Cron, Data, Every, Hours, InputTrigger, StoreChange, Trigger
from headworks.model.specs import UnitSpec
from headworks.model.state import PLATFORM_START, Now, Start, State
from headworks.schedules.day_rules import blackout_at, blackout_end

RECHECK_S_MIN = 1.0


class StartBlocker(NamedTuple):
    """The reason for a delay, and the monotonic time of the next check (None: on the next change)."""

    reason: str
    until: float | None


def start_blocker(state: State, spec: UnitSpec, start: Start, now: Now) -> StartBlocker | None:
    """What currently delays this start, or None."""
    if spec.kind != "task" or start.request is not None or start.cause == PLATFORM_START:
        return None
    trigger_state = state.trigger_states.get(spec.full_name)
    if trigger_state is not None and trigger_state.paused_until is not None and trigger_state.paused_until > now.wall:
        return StartBlocker("paused by an operator", None)  # it is checked again when the pause ends
    if spec.skip and start.trigger_input is not None and start.trigger_input.items:
        return StartBlocker(f"`skip: true` is set; keeping {start.trigger_input} until the setting is removed", None)
    if start.nominal_at is None:
        return None
    for trigger in spec.triggers:
        blackout = blackout_at(trigger.blackouts, trigger.zone, now.wall) if isinstance(trigger, Cron) else None
        if blackout is None or not isinstance(trigger, Cron):
            continue
        if instants(trigger, start.nominal_at - 1e-3, start.nominal_at, 1):  # the start came from this trigger
            left_s = blackout_end(blackout, trigger.zone, now.wall) - now.wall
            return StartBlocker(f"blackout {blackout.name}".rstrip(), now.steady + max(RECHECK_S_MIN, left_s))
    return None


def is_skipped(state: State, spec: UnitSpec, start: Start) -> bool:
    """Whether an unblocked start is recorded as a success without running. An operator's request always runs."""
    if not spec.skip or spec.kind != "task":
        return False
    deployment = state.deployments.get(spec.app)
    rollout = deployment.rollout if deployment is not None else None
    return start.request is None or (rollout is not None and start.request == rollout.request)


def in_skipped_cycle(state: State, spec: UnitSpec) -> bool:
    """Whether a task is part of a cycle of `after` triggers in which every task has `skip`."""
    reached, todo = set[str](), [spec.full_name]
    while todo and spec.full_name not in reached:
        for name in state.index.followers.get(todo.pop(), ()):
            if name not in reached and (follower := state.unit(name)) is not None and follower.skip:
                reached.add(name)
                todo.append(name)
    return spec.full_name in reached


def effect_of_pause(spec: UnitSpec) -> str:
    """Describe the effect of a pause on this unit; empty if it has none."""
    return ", ".join(dict.fromkeys(filter(None, map(_while_paused, spec.triggers))))


def _while_paused(trigger: Trigger) -> str:
    match trigger:
        case Cron() | Every():
            return "scheduled runs are skipped"
        case Hours():
            return "service hours are ignored"
        case InputTrigger(absent_s=absent_s):
            noun = "records" if isinstance(trigger, Data) else "files"
            return f"new {noun} are queued" if absent_s is None else f"missing {noun} trigger no runs"
        case StoreChange():
            return "store changes are queued"
        case After():
            return "`after` triggers are deferred"
    return ""
