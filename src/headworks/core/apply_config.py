"""Applies a configuration: creates its instances, and prepares them for a new platform start.

One event and one commit cover the spec, the new instances and their trigger state. Removed instances remain in the
state until their runs have ended (core/supervision/supervise.py stops them). Other instances keep their state.

Called by core/fold.py, and by the system process after a restart (`with_derived`).
"""

from collections.abc import Mapping

import msgspec

from headworks.core.config_history import record_applied
from headworks.core.draft import (
    Draft,
    drop_starts,
    keep_previous,
    put_instance,
    put_request,
    put_trigger_state,
    record_event,
    record_firings,
)
from headworks.core.releases.deployed_apps import from_files, with_deployed
from headworks.core.scheduling import data_triggers, pools, trigger_queues
from headworks.core.scheduling.fire_times import Repeating, is_relative_to_last_run
from headworks.core.scheduling.fire_triggers import skipped
from headworks.core.supervision import dependencies, renamed_units, rollout
from headworks.core.supervision.operator_requests import deadline_name, prune_closed, stop
from headworks.core.supervision.start_blockers import effect_of_pause
from headworks.model.digests import run_digest
from headworks.model.events import ConfigApplied
from headworks.model.keys import PLATFORM_KEY, retired_key, spec_key, trigger_state_key
from headworks.model.scheduling.triggers import Hours, OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import PLATFORM_START, Instance, Now, Start, State, TriggerState
from headworks.schedules.windows import is_open

CHANGED_MAX = 1000  # changed units listed in a request
Units = Mapping[str, UnitSpec]


def config_applied(draft: Draft, event: ConfigApplied, now: Now) -> None:
    """Apply the configuration from platform.yaml, leaving deployed apps unchanged."""
    old = from_files(draft)
    before = old.units if old is not None else {}
    changed = _changed_units(before, event.spec.units)
    text = _diff_summary(before, event.spec.units, len(changed))
    if old is not None and (settings := _changed_settings(old, event.spec)):
        units = text.replace(": none changed", " unchanged")
        text = f"{', '.join(settings)} changed; {units}"
    if event.rolls_back:
        text = f"rolled back platform.yaml to {event.spec.digest[:8]}; {text}"
    use_spec(draft, with_deployed(draft, event.spec), now)
    record_applied(draft, old, event, now)
    record_event(draft, "ConfigApplied", "platform", now, f"{text}, by {event.by}", digest=event.spec.digest)
    if event.request is not None and event.request.id not in draft.requests:
        args = {**event.request.args, "changed": changed[:CHANGED_MAX]}  # for units that fail afterwards
        request = msgspec.structs.replace(event.request, status="done", result=text, ended_at=now.wall, args=args)
        put_request(draft, request)
        prune_closed(draft)


def use_spec(draft: Draft, spec: PlatformSpec, now: Now) -> None:
    """Make `spec`, which covers platform.yaml and the deployed apps, the desired configuration."""
    old_spec = draft.spec if draft.spec is not None else PlatformSpec(spec.name, {})
    old, new = old_spec.units, spec.units
    changed = {name for name in old.keys() | new.keys() if old.get(name) != new.get(name)}
    inherited = trigger_queues.inherited_inputs(draft, old, new)
    draft.spec = spec
    draft.index, draft.rolling = dependencies.index(spec), set(new)
    draft.pools = pools.rebuild_pools(draft)
    draft.touched.update(pools.with_turn(draft))
    draft.writes.update({PLATFORM_KEY, *(spec_key(name) for name in changed)})
    desired_up = {instance.unit for instance in draft.instances.values() if instance.up}
    free = {instance.unit for instance in draft.instances.values() if not instance.held}
    held = {instance.unit for instance in draft.instances.values()} - free
    paused = next(
        (triggers for triggers in draft.trigger_states.values() if triggers.pause and triggers.pause.everything), None
    )
    for name in sorted(changed & new.keys()):
        unit = new[name]
        up = unit.kind == "service" and name in desired_up  # added instances inherit the unit's `up` and `held`
        for instance_name in unit.instance_names():
            if instance_name not in draft.instances:
                if number := draft.retired.pop(instance_name, 0):
                    draft.writes.add(retired_key(instance_name))
                instance = Instance(instance_name, name, since_at=now.steady, number=number, up=up, held=name in held)
                put_instance(draft, instance)
        trigger_state = draft.trigger_states.get(name, TriggerState(name))
        if name not in old:  # trigger state exists if only the spec was corrupt; start like any new unit
            trigger_state = msgspec.structs.replace(trigger_state, platform_start=0)
        if name in old and old[name].kind != unit.kind:
            _skip_removed_schedules(draft, old[name], trigger_state, (), now)
            _change_kind(draft, unit, now)
            trigger_state = TriggerState(name)
        elif name in old and old[name].leased and not unit.instance_names():
            # The unit has moved away and remains only as a dependency. If it returns, its last node's record applies.
            trigger_state = TriggerState(name, untold=trigger_state.untold)
            draft.leases.pop(name, None)
        elif name in old and old[name].triggers != unit.triggers:
            _skip_removed_schedules(draft, old[name], trigger_state, unit.triggers, now)
            trigger_state = rearmed(trigger_state, old[name].triggers, unit.triggers, now)
        if name in inherited:
            trigger_state = msgspec.structs.replace(trigger_state, watched=trigger_state.watched | inherited[name])
        if unit.on_apply and name in old and run_digest(old[name]) != run_digest(unit):
            trigger_state = msgspec.structs.replace(trigger_state, platform_start=0)
        if paused is not None and effect_of_pause(unit) and not (name in old and effect_of_pause(old[name])):
            # A global pause also covers new schedules.
            trigger_state = msgspec.structs.replace(trigger_state, paused_until=paused.paused_until, pause=paused.pause)
        put_trigger_state(draft, trigger_state)
        if name in old:
            rollout.begin(draft, old_spec, name, now)
    for name in sorted(changed - new.keys()):
        _remove_unit(draft, old[name], now)
    _record_claims(draft, old, new)
    draft.touched.update(instance.name for instance in draft.instances.values() if instance.unit in changed)
    draft.touched.update(f"@{name}" for name in changed & new.keys())


def _remove_unit(draft: Draft, unit: UnitSpec, now: Now) -> None:
    name = unit.full_name
    keep_previous(draft, name, {})
    if (removed := draft.trigger_states.pop(name, None)) is not None:
        draft.leases.pop(name, None)
        if not unit.leased:  # otherwise another node continues its schedules
            _skip_removed_schedules(draft, unit, removed, (), now)
        draft.writes.add(trigger_state_key(name))


def _record_claims(draft: Draft, old: Units, new: Units) -> None:
    """Store the claims of removed instances that are still running, because their specs are discarded."""
    for instance in list(draft.instances.values()):
        before, unit = old.get(instance.unit), new.get(instance.unit)
        if unit is not None and unit.has_instance(instance.name):
            if instance.claims:
                put_instance(draft, instance, claims=())
        elif instance.run is not None and before is not None and renamed_units.is_vacated(before, unit):
            put_instance(draft, instance, claims=renamed_units.claims(before))
    draft.claim_holders = renamed_units.claim_holders(draft)


def _diff_summary(old: Units, new: Units, changed: int) -> str:
    """Summarize the numbers of added, changed and removed units."""
    counts = {"new": len(new.keys() - old), "changed": changed, "removed": len(old.keys() - new)}
    parts = [f"{count} {label}" for label, count in counts.items() if count]
    return f"{len(new)} unit{'' if len(new) == 1 else 's'}: {', '.join(parts) or 'none changed'}"


def _changed_settings(old: PlatformSpec, new: PlatformSpec) -> list[str]:
    """The top-level keys, other than units, whose values differ."""

    def value(spec: PlatformSpec, field: str) -> object:
        if field == "topics":  # ignore the line of the declaration
            return {name: msgspec.structs.replace(topic, origin="") for name, topic in spec.topics.items()}
        return getattr(spec, field)

    fields = [field for field in new.__struct_fields__ if field not in ("name", "units", "root", "digest")]
    return [field.removesuffix("_bytes") for field in fields if value(old, field) != value(new, field)]


def _changed_units(old: Units, new: Units) -> list[str]:
    """The units whose definitions differ, ignoring their position in the file."""
    both = sorted(old.keys() & new)
    return [name for name in both if msgspec.structs.replace(old[name], origin=new[name].origin) != new[name]]


def _change_kind(draft: Draft, unit: UnitSpec, now: Now) -> None:
    """Convert between service and task: drop pending starts, stop current runs and reset the failure counts."""
    for name in unit.instance_names():
        instance = draft.instances[name]
        instance = drop_starts(draft, instance, instance.starts, f"the unit is now a {unit.kind}", now)
        instance = put_instance(draft, instance, up=False, failures=0, recent=(), again_at=None)
        if instance.run is not None and instance.run.stop_at is None:
            stop(draft, instance, f"the unit is now a {unit.kind}", now)


def _skip_removed_schedules(
    draft: Draft, old: UnitSpec, trigger_state: TriggerState, new: tuple[object, ...], now: Now
) -> None:
    """Record the overdue times of removed schedules as skipped, because those schedules are not checked again."""
    for number, trigger in enumerate(old.triggers):
        cursor = trigger_state.cursors.get(str(number))
        if (
            cursor is not None
            and isinstance(trigger, Repeating)
            and trigger not in new
            and not is_relative_to_last_run(trigger)
        ):
            for covered in skipped(old, number, cursor, now.wall, "the schedule changed"):
                record_firings(draft, covered, now)


def rearmed(trigger_state: TriggerState, old: tuple[object, ...], new: tuple[object, ...], now: Now) -> TriggerState:
    """Carry over the state of unchanged triggers, even if they were reordered.

    New service hours that agree with the old ones at this moment take effect at their next boundary, because the
    service may have been started manually.
    """
    new_keys = {str(old.index(trigger)): str(number) for number, trigger in enumerate(new) if trigger in old}
    cursors = {new_keys[key]: at for key, at in trigger_state.cursors.items() if key in new_keys}
    was_open = {is_open(trigger.window, now.wall) for trigger in old if isinstance(trigger, Hours)}
    for number, trigger in enumerate(new):
        if isinstance(trigger, Hours) and is_open(trigger.window, now.wall) in was_open:
            cursors.setdefault(str(number), now.wall)
    seen = {f"{new_keys[key]}:{name}": run for (key, _, name), run in _split(trigger_state.seen) if key in new_keys}
    return msgspec.structs.replace(
        trigger_state,
        cursors=cursors,
        histories={new_keys[key]: history for key, history in trigger_state.histories.items() if key in new_keys},
        seen=seen,
        platform_start=0
        if OnStart() in new and OnStart() not in old
        else trigger_state.platform_start,  # start like a new unit
        watched=data_triggers.carried_over(trigger_state.watched, old, new),
    )


def _split(seen: dict[str, str]) -> list[tuple[tuple[str, str, str], str]]:
    return [(key.partition(":"), run) for key, run in seen.items()]


def restart_platform(draft: Draft, now: Now) -> None:
    """Reset the instances for a new platform start.

    Services that were up start again, stopped services stay stopped, and holds remain. Failure counts are reset.
    Requested task starts are kept, and run once.
    """
    later = _started_after_others(draft)
    for instance in list(draft.instances.values()):
        spec = draft.unit(instance.unit)
        if spec is not None and spec.kind == "task":
            up, starts = False, tuple(start for start in instance.starts if start.cause != PLATFORM_START)
        else:
            up = instance.up and instance.unit not in later
            starts = (Start(PLATFORM_START, now.steady),) if up and not instance.held else ()
        put_instance(
            draft,
            instance,
            up=up,
            starts=starts,
            failures=0,
            recent=(),
            restarts=0,
            again_at=None,
            healthy=True,
            bad_probes=0,
        )
    draft.touched.update(draft.instances)


def _started_after_others(state: State) -> set[str]:
    """The units that `after` triggers start once others have started with the platform. They wait for those again."""
    units = state.spec.units if state.spec is not None else {}
    starting = {instance.unit for instance in state.instances.values() if instance.up}
    starting |= {name for name, spec in units.items() if spec.kind == "task" and OnStart() in spec.triggers}
    return dependencies.started_after(units, starting)


def with_derived(entries: State) -> State:
    """Return a copy of the stored state with all derived fields recomputed."""
    state = entries.copy()
    if state.spec is not None:
        state.index, state.rolling = dependencies.index(state.spec), set(state.spec.units)
        state.pools = pools.rebuild_pools(state)
        state.claim_holders = renamed_units.claim_holders(state)
        rollout.without_turns(state)
    for request in state.requests.values():
        if request.status == "open" and request.deadline_at is not None:
            state.timers.put(deadline_name(request.id), request.deadline_at)
    return state
