"""Service hours: a service runs within a window and is stopped outside it.

Openings, closings and restarts are recorded like scheduled times. A service that an operator stops during the day
therefore stays stopped until the next opening, even if the platform restarts, and an opening that passed while the
system process was down still counts.

Windows are defined in schedules/windows.py. Called by core/scheduling/fire_triggers.py.
"""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from msgspec.structs import replace

from headworks.core.scheduling.clock_steps import REWIND_S_MIN, has_run
from headworks.model.actions import Decision, RecordFirings, RequestStart, ResetTrigger, SetCursor, WithdrawStart
from headworks.model.scheduling.triggers import Hours
from headworks.model.specs import UnitSpec
from headworks.model.state import Now, Start, State, TriggerState
from headworks.schedules.calendar import Window
from headworks.schedules.windows import changes, is_open, next_change


class ServiceHours(NamedTuple):
    """The window of a service. `place` is the key of its cursor."""

    place: str
    window: Window


def hours_of(spec: UnitSpec) -> ServiceHours | None:
    """The hours of a service, if it has exactly one window."""
    hours = [
        ServiceHours(str(number), trigger.window)
        for number, trigger in enumerate(spec.triggers)
        if isinstance(trigger, Hours)
    ]
    return hours[0] if len(hours) == 1 else None


def closing_after(window: Window, at: float) -> float | None:
    """When an open window closes; None if it never does."""
    change = next_change(replace(window, restart=()), at)
    return None if change is None else change.at


def next_change_at(trigger: Hours, after: float) -> float | None:
    """The next edge of the window."""
    change = next_change(trigger.window, after)
    return None if change is None else change.at


def _outcome(kind: str, names: list[str]) -> tuple[Literal["done", "skipped"], str]:
    return ("done", f"service hours ({kind})") if names else ("skipped", "the service is held")


def fire(state: State, spec: UnitSpec, number: int, trigger_state: TriggerState, now: Now) -> Iterator[Decision]:
    """Yield the decisions that the window requires now."""
    trigger = spec.triggers[number]
    assert isinstance(trigger, Hours)
    key = str(number)
    cursor = trigger_state.cursors.get(key)
    names = spec.instance_names()  # includes held instances: their hours apply after the hold
    free = [name for name in names if not state.instances[name].held]
    if cursor is not None and cursor - now.wall > REWIND_S_MIN:  # the clock was set back
        edge = next_change(replace(trigger.window, restart=()), now.wall)
        if edge is None or edge.at > cursor:
            yield SetCursor(spec.full_name, (number,), now.wall)
            return
        cursor = None
    if cursor is None:
        yield SetCursor(spec.full_name, (number,), now.wall)
        yield ResetTrigger(spec.full_name, number)
        if is_open(trigger.window, now.wall):
            yield from (RequestStart(name, Start("within service hours", now.steady)) for name in names)
        else:  # the hours are new, and the service may already be running
            yield from (WithdrawStart(name, "outside service hours") for name in names if state.instances[name].up)
        return
    first = next_change(trigger.window, cursor)
    if first is None or first.at > now.wall:
        return
    edges = []
    for change in changes(trigger.window, cursor):
        if change.at > now.wall:
            break
        edges.append(change)
    last = edges[-1]
    is_repeated = has_run(trigger_state.histories.get(key), last.at)
    yield RecordFirings(spec.full_name, number, edges[0].at, last.at, len(edges), *_outcome(last.kind, free))
    for name in names:
        if not is_open(trigger.window, now.wall):
            yield WithdrawStart(name, "service hours ended")
        elif any(edge.kind == "open" for edge in edges):
            yield RequestStart(name, Start("service hours began", now.steady, None if is_repeated else last.at))
        elif state.instances[name].up and not is_repeated:
            yield RequestStart(name, Start("scheduled restart", now.steady, nominal_at=last.at, replace="stop"))
