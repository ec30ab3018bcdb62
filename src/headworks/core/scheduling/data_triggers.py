"""Decides which records or files start a run, and which run receives them.

The watcher of a topic or directory reports its matches (`DataArrived`) together with its read position. Both are stored
in one entry, so after a crash the watcher resumes exactly there. An item is either pending here or owned by a run, and
moves between the two in a single commit.

It moves only if the run can begin in the same turn: its unit is idle, not held, paused or skipped, and its dependencies
are met. Until then the items stay pending, so a dropped start loses none. For the same reason, overlap policies do not
apply. The exception is waiting for a pool slot, because only a start can queue; if that start is dropped, its items
become pending again (`draft.drop_starts`).

Called by core/fold.py (`data_arrived`) and core/scheduling/fire_triggers.py (`fire`, `next_due`).
"""

from collections.abc import Iterator, Mapping

import msgspec

from headworks.core.draft import Draft, put_trigger_state
from headworks.core.scheduling.overlap import is_busy, overlap
from headworks.core.supervision import dependencies
from headworks.core.supervision.supervise import CheckAgain, supervise
from headworks.model.actions import ConsumeInput, Decision, RequestStart
from headworks.model.events import DataArrived
from headworks.model.scheduling.trigger_input import (
    EVENTS_TOPIC,
    INPUT_ITEMS_MAX,
    InputItem,
    TriggerInput,
    WatchedInput,
    mark,
)
from headworks.model.scheduling.triggers import Data, File, InputTrigger, OnStart, Trigger
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, Now, Start, State, TriggerState

# --- event filtering


def event_tasks(units: Mapping[str, UnitSpec]) -> frozenset[str]:
    """Units and instances whose events trigger nothing: tasks triggered by platform events, and their sole followers.

    This keeps a task that reports failures from triggering itself, and two such tasks from triggering each other.
    """
    names = {name for name, spec in units.items() if any(_is_for_events(trigger) for trigger in spec.triggers)}
    if not names:
        return frozenset()
    others = {name: _without_on_start(spec) for name, spec in units.items()}
    names |= dependencies.started_after(others, names)
    return frozenset(names | {instance for name in names for instance in units[name].instance_names()})


def _without_on_start(spec: UnitSpec) -> UnitSpec:
    if OnStart() not in spec.triggers:
        return spec
    return msgspec.structs.replace(spec, triggers=tuple(trigger for trigger in spec.triggers if trigger != OnStart()))


def _is_for_events(trigger: Trigger) -> bool:
    return isinstance(trigger, Data) and trigger.topic == EVENTS_TOPIC


# --- arrivals


def data_arrived(draft: Draft, event: DataArrived, now: Now) -> None:
    """Store the new items. A repeated report, or one for an older version of the trigger, has no effect."""
    spec, trigger_state = draft.unit(event.unit), draft.trigger_states.get(event.unit)
    if spec is None or trigger_state is None or event.trigger not in spec.triggers:
        return
    number = str(spec.triggers.index(event.trigger))
    watched = updated_input(event, trigger_state.watched.get(number, WatchedInput(last_at=now.steady)), now)
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, watched={**trigger_state.watched, number: watched}))


def updated_input(event: DataArrived, watched: WatchedInput, now: Now) -> WatchedInput:
    """The trigger's state after the event."""
    trigger = event.trigger
    positions = {key: at for key, at in watched.places.items() if key not in event.gone}
    pending = tuple(item for item in watched.pending if _position_key(trigger, item) not in event.gone)
    if event.cut:
        positions |= event.cut
        pending = tuple(item for item in pending if item.number < event.cut.get(item.place, item.number + 1))
    if isinstance(trigger, Data):
        joined = {key: end for key, (start, end) in event.places.items() if start <= positions.get(key, -1) <= end}
        fresh = tuple(item for item in event.found if item.place in joined and item.number >= positions[item.place])
        positions = {key: end for key, (_, end) in event.places.items()} | positions | joined
    else:
        fresh = tuple(item for item in event.found if mark(item.number) not in positions)
        watched, positions = _without_spilled(event, watched, positions)
        positions |= {mark(item.number): 0 for item in fresh}
        written_again = {item.place for item in fresh}
        pending = tuple(item for item in pending if item.place not in written_again)
    if trigger.absent_s is None:
        pending = without_expired(trigger, (*pending, *fresh))
    if fresh:
        return WatchedInput(positions, pending, now.steady, older=watched.older)
    return msgspec.structs.replace(watched, places=positions, pending=pending)


def _without_spilled(
    event: DataArrived, watched: WatchedInput, positions: dict[str, int]
) -> tuple[WatchedInput, dict[str, int]]:
    """Drop the marks that were moved to a file, unless that file is based on a different one than ours."""
    spill = event.put_away
    if spill is None or spill.old != watched.older:
        return watched, positions
    moved = set(spill.marks)
    positions = {key: at for key, at in positions.items() if key not in moved}
    return msgspec.structs.replace(watched, older=spill.new), positions


def _position_key(trigger: Data | File, item: InputItem) -> str:
    return item.place if isinstance(trigger, Data) else mark(item.number)


def without_expired(trigger: InputTrigger, pending: tuple[InputItem, ...]) -> tuple[InputItem, ...]:
    """Drop the items that are too old to ever be among `count` items within `within_s`."""
    if trigger.within_s is None or trigger.count == 1 or trigger.mode == "batch" or not pending:
        return pending
    pending = tuple(sorted(pending, key=lambda item: item.at))
    kept: list[InputItem] = []
    index = 0
    while index < len(pending):
        size = _group_size(trigger, pending, index)
        if size or pending[-1].at - pending[index].at <= trigger.within_s:
            kept += pending[index : index + max(1, size)]
        index += max(1, size)
    return tuple(kept)


def _group_size(trigger: InputTrigger, pending: tuple[InputItem, ...], index: int) -> int:
    """Return `count` if that many items from `index` on form the input of a run, otherwise 0."""
    last = index + trigger.count - 1
    if last >= len(pending) or (
        trigger.within_s is not None and pending[last].at - pending[index].at > trigger.within_s
    ):
        return 0
    return trigger.count


def next_items(trigger: InputTrigger, pending: tuple[InputItem, ...], wall: float) -> tuple[InputItem, ...]:
    """The input for the next run; empty if there is not enough yet."""
    if trigger.mode == "batch":
        full = len(pending) >= trigger.count
        late = bool(pending) and trigger.within_s is not None and wall >= _waits_until(trigger, pending)
        return pending[: trigger.count] if full or late else ()
    for index in range(len(pending)):
        if _group_size(trigger, pending, index):
            return pending[:INPUT_ITEMS_MAX] if trigger.mode == "coalesce" else pending[index : index + trigger.count]
    return ()


def _waits_until(trigger: InputTrigger, pending: tuple[InputItem, ...]) -> float:
    assert trigger.within_s is not None
    return min(item.at for item in pending) + trigger.within_s


# --- decisions


def fire(state: State, spec: UnitSpec, number: int, trigger_state: TriggerState, now: Now) -> Iterator[Decision]:
    """The next run that a `data` or `file` trigger starts now, if there is one."""
    trigger, watched = spec.triggers[number], trigger_state.watched.get(str(number))
    assert isinstance(trigger, Data | File)
    if watched is None or trigger_state.paused_until is not None:
        return
    if trigger.absent_s is not None:
        yield from _decide_absence(state, spec, number, watched, now)
        return
    arrivals = () if spec.skip else next_items(trigger, watched.pending, now.wall)
    names = idle_instances(state, spec, now) if arrivals else []
    if names:
        trigger_input = TriggerInput(trigger.source, arrivals)
        yield ConsumeInput(spec.full_name, number, trigger_input)
        start = Start(str(trigger_input), now.steady, trigger_input=trigger_input, has_new_input=True)
        yield from (RequestStart(name, start) for name in names)


def _decide_absence(state: State, spec: UnitSpec, number: int, watched: WatchedInput, now: Now) -> Iterator[Decision]:
    trigger = spec.triggers[number]
    assert isinstance(trigger, Data | File) and trigger.absent_s is not None
    instances = [state.instances[name] for name in spec.instance_names()]
    if (
        watched.silent
        or now.steady < watched.last_at + trigger.absent_s
        or all(instance.held for instance in instances)
    ):
        return
    trigger_input = TriggerInput(trigger.source)
    cause = f"no input from {trigger.source} for {trigger.absent_s:g} s"
    yield ConsumeInput(spec.full_name, number, trigger_input)
    yield from overlap(spec, instances, "buffer_one", Start(cause, now.steady, trigger_input=trigger_input))


def idle_instances(state: State, spec: UnitSpec, now: Now) -> list[str]:
    """The instances that input would start now: one idle instance with `concurrency`, otherwise all or none."""
    if dependencies.unmet(state, spec) is not None:
        return []
    usable = [instance for name in spec.instance_names() if not (instance := state.instances[name]).held]
    idle = [instance.name for instance in usable if _is_idle(state, instance, now)]
    if spec.concurrency is not None:
        return idle[:1]
    return idle if len(idle) == len(usable) else []


def _is_idle(state: State, instance: Instance, now: Now) -> bool:
    """Whether nothing is running or pending, and no other decision, such as a retry, is due."""
    return not is_busy(instance) and isinstance(supervise(state, instance, now), CheckAgain)


def next_due(state: State, spec: UnitSpec, number: int, trigger_state: TriggerState, now: Now) -> float | None:
    """The wall-clock time at which the trigger fires without further input."""
    trigger, watched = spec.triggers[number], trigger_state.watched.get(str(number))
    assert isinstance(trigger, Data | File)
    if watched is None or trigger_state.paused_until is not None:
        return None
    if trigger.absent_s is not None:
        held = all(state.instances[name].held for name in spec.instance_names())
        return None if watched.silent or held else now.wall + (watched.last_at + trigger.absent_s - now.steady)
    if trigger.mode == "batch" and trigger.within_s is not None and watched.pending:
        due_at = _waits_until(trigger, watched.pending)
        return due_at if due_at > now.wall else None  # otherwise it is waiting for its unit
    return None


def carried_over(
    watched: dict[str, WatchedInput], old: tuple[object, ...], new: tuple[object, ...]
) -> dict[str, WatchedInput]:
    """Carry trigger state over to a new configuration. A changed trigger on the same source keeps its position."""
    carried = {}
    for number, trigger in enumerate(new):
        if not isinstance(trigger, Data | File):
            continue
        predecessors = [index for index, other in enumerate(old) if other == trigger]
        predecessors += [index for index, other in enumerate(old) if other not in new and _is_successor(trigger, other)]
        if predecessors and str(predecessors[0]) in watched:
            carried[str(number)] = watched[str(predecessors[0])]
    return carried


def _is_successor(trigger: Data | File, other: object) -> bool:
    return (
        isinstance(other, Data | File)
        and other.source == trigger.source
        and (other.absent_s is None) == (trigger.absent_s is None)
    )


def platform_started(draft: Draft, now: Now) -> None:
    """Restart the absence timers, since no data could arrive while the platform was down.

    An absence that has already fired does not fire again until data arrives.
    """
    for trigger_state in list(draft.trigger_states.values()):
        if trigger_state.watched:
            watched = {
                number: msgspec.structs.replace(entry, last_at=now.steady)
                for number, entry in trigger_state.watched.items()
            }
            put_trigger_state(draft, msgspec.structs.replace(trigger_state, watched=watched))
