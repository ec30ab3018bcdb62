"""Apply a configuration: create its instances, and prepare them for a new platform start.

Applying is one event and one commit: the spec, the new instances and what their triggers remember. Instances that
are no longer in the file stay until nothing of them is left (core/supervision/supervise.py ends them); instances that
stay keep everything that is known of them.

Who calls this: core/fold.py; the system process after a restart (`with_derived`).
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from headworks.core.config_history import note_applied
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
from headworks.core.scheduling import data_triggers, pools
from headworks.core.scheduling.fire_times import Repeating, is_resting
from headworks.core.scheduling.fire_triggers import skipped
from headworks.core.supervision import dependencies, renamed_units, rollout
from headworks.core.supervision.operator_requests import deadline_name, forget_old, stop
from headworks.core.supervision.start_blockers import effect_of_pause
from headworks.model.events import ConfigApplied
from headworks.model.keys import PLATFORM_KEY, retired_key, spec_key, trigger_state_key
from headworks.model.specs import PlatformSpec, UnitSpec, run_digest
from headworks.model.state import PLATFORM_START, Instance, Now, Start, State, TriggerState
from headworks.model.triggers import Hours, OnStart
from headworks.schedules.windows import is_open

CHANGED_MAX = 1000  # units that a request names
Units = Mapping[str, UnitSpec]


def config_applied(draft: Draft, event: ConfigApplied, now: Now) -> None:
    """The configuration of these files is wanted from now on; deployed apps stay as they are."""
    old = from_files(draft)
    before = old.units if old is not None else {}
    changed = _changed(before, event.spec.units)
    text = _difference(before, event.spec.units, len(changed))
    if old is not None and (settings := _changed_settings(old, event.spec)):
        units = text.replace(": none changed", " unchanged")
        text = f"{', '.join(settings)} changed; {units}"
    if event.rolls_back:
        text = f"rolled back platform.yaml to {event.spec.digest[:8]}; {text}"
    use_spec(draft, with_deployed(draft, event.spec), now)
    note_applied(draft, old, event, now)
    record_event(draft, "ConfigApplied", "platform", now, f"{text}, by {event.by}", digest=event.spec.digest)
    if event.request is not None and event.request.id not in draft.requests:
        args = {**event.request.args, "changed": changed[:CHANGED_MAX]}  # for units that fail afterwards
        request = msgspec.structs.replace(event.request, status="done", result=text, ended_at=now.wall, args=args)
        put_request(draft, request)
        forget_old(draft)


def use_spec(draft: Draft, spec: PlatformSpec, now: Now) -> None:
    """This is wanted from now on, from files and deployed apps."""
    was = draft.spec if draft.spec is not None else PlatformSpec(spec.name, {})
    old, new = was.units, spec.units
    changed = {name for name in old.keys() | new.keys() if old.get(name) != new.get(name)}
    draft.spec = spec
    draft.index, draft.rolling = dependencies.index(spec), set(new)
    draft.pools = pools.counted(draft)
    draft.touched.update(pools.with_turn(draft))
    draft.writes.update({PLATFORM_KEY, *(spec_key(name) for name in changed)})
    wanted = {instance.unit for instance in draft.instances.values() if instance.up}
    free = {instance.unit for instance in draft.instances.values() if not instance.held}
    held = {instance.unit for instance in draft.instances.values()} - free
    paused = next((one for one in draft.trigger_states.values() if one.pause and one.pause.everything), None)
    for name in sorted(changed & new.keys()):
        unit = new[name]
        up = unit.kind == "service" and name in wanted  # more instances of what is up are up too, and so for a hold
        for instance_name in unit.instance_names():
            if instance_name not in draft.instances:
                if number := draft.retired.pop(instance_name, 0):
                    draft.writes.add(retired_key(instance_name))
                instance = Instance(instance_name, name, since_at=now.steady, number=number, up=up, held=name in held)
                put_instance(draft, instance)
        trigger_state = draft.trigger_states.get(name, TriggerState(name))
        if name not in old:  # its triggers have a state if only its spec was damaged; it starts like any new unit
            trigger_state = msgspec.structs.replace(trigger_state, platform_start=0)
        if name in old and old[name].kind != unit.kind:
            _finish(draft, old[name], trigger_state, (), now)
            _become(draft, unit, now)
            trigger_state = TriggerState(name)
        elif name in old and old[name].leased and not unit.instance_names():
            # It has left, and is only needed by others here. When it returns, the record of its last node counts.
            trigger_state = TriggerState(name, untold=trigger_state.untold)
            draft.leases.pop(name, None)
        elif name in old and old[name].triggers != unit.triggers:
            _finish(draft, old[name], trigger_state, unit.triggers, now)
            trigger_state = rearmed(trigger_state, old[name].triggers, unit.triggers, now)
        if unit.on_apply and name in old and run_digest(old[name]) != run_digest(unit):
            trigger_state = msgspec.structs.replace(trigger_state, platform_start=0)
        if paused is not None and effect_of_pause(unit) and not (name in old and effect_of_pause(old[name])):
            trigger_state = msgspec.structs.replace(
                trigger_state, paused_until=paused.paused_until, pause=paused.pause
            )  # all schedules are paused, so new ones are, too
        put_trigger_state(draft, trigger_state)
        if name in old:
            rollout.begin(draft, was, name, now)
    for name in sorted(changed - new.keys()):
        keep_previous(draft, name, {})
        if (gone := draft.trigger_states.pop(name, None)) is not None:
            draft.leases.pop(name, None)
            if not old[name].leased:  # else another node goes on with its schedules
                _finish(draft, old[name], gone, (), now)
            draft.writes.add(trigger_state_key(name))
    _record_claims(draft, old, new)
    draft.touched.update(instance.name for instance in draft.instances.values() if instance.unit in changed)
    draft.touched.update(f"@{name}" for name in changed & new.keys())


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


def _difference(old: Units, new: Units, changed: int) -> str:
    """How many units came, went and changed."""
    counts = {"new": len(new.keys() - old), "changed": changed, "removed": len(old.keys() - new)}
    said = [f"{count} {word}" for word, count in counts.items() if count]
    return f"{len(new)} unit{'' if len(new) == 1 else 's'}: {', '.join(said) or 'none changed'}"


def _changed_settings(old: PlatformSpec, new: PlatformSpec) -> list[str]:
    """The keys at the top of the file, other than units, whose values differ."""

    def value(spec: PlatformSpec, field: str) -> object:
        if field == "topics":  # the line on which one is declared is no setting
            return {name: msgspec.structs.replace(topic, origin="") for name, topic in spec.topics.items()}
        return getattr(spec, field)

    fields = [field for field in new.__struct_fields__ if field not in ("name", "units", "root", "digest")]
    return [field.removesuffix("_bytes") for field in fields if value(old, field) != value(new, field)]


def _changed(old: Units, new: Units) -> list[str]:
    """The units that say something else now. One that only stands in another line of the file is the same."""
    both = sorted(old.keys() & new)
    return [name for name in both if msgspec.structs.replace(old[name], origin=new[name].origin) != new[name]]


def _become(draft: Draft, unit: UnitSpec, now: Now) -> None:
    """A service has become a task, or a task a service: what runs as the other kind ends, and its triggers start from
    now.
    """
    for name in unit.instance_names():
        instance = draft.instances[name]
        instance = drop_starts(draft, instance, instance.starts, f"the unit is now a {unit.kind}", now)
        instance = put_instance(draft, instance, up=False, failures=0, recent=(), again_at=None)
        if instance.run is not None and instance.run.stop_at is None:
            stop(draft, instance, f"the unit is now a {unit.kind}", now)


def _finish(draft: Draft, old: UnitSpec, trigger_state: TriggerState, new: tuple[object, ...], now: Now) -> None:
    """Record the instants that removed schedules had until now: these schedules are not checked again."""
    for number, trigger in enumerate(old.triggers):
        cursor = trigger_state.cursors.get(str(number))
        if cursor is not None and isinstance(trigger, Repeating) and trigger not in new and not is_resting(trigger):
            for covered in skipped(old, number, cursor, now.wall, "the schedule changed"):
                record_firings(draft, covered, now)


def rearmed(trigger_state: TriggerState, old: tuple[object, ...], new: tuple[object, ...], now: Now) -> TriggerState:
    """Triggers that are the same as before keep what they remember, wherever they stand in the list now. New hours that
    mean the same at this moment leave a service alone until their next edge: it may have been started by hand.
    """
    places = {str(old.index(trigger)): str(number) for number, trigger in enumerate(new) if trigger in old}
    cursors = {places[place]: at for place, at in trigger_state.cursors.items() if place in places}
    was_open = {is_open(trigger.window, now.wall) for trigger in old if isinstance(trigger, Hours)}
    for number, trigger in enumerate(new):
        if isinstance(trigger, Hours) and is_open(trigger.window, now.wall) in was_open:
            cursors.setdefault(str(number), now.wall)
    seen = {f"{places[place]}:{name}": run for (place, _, name), run in _split(trigger_state.seen) if place in places}
    return msgspec.structs.replace(
        trigger_state,
        cursors=cursors,
        histories={places[place]: history for place, history in trigger_state.histories.items() if place in places},
        seen=seen,
        platform_start=0
        if OnStart() in new and OnStart() not in old
        else trigger_state.platform_start,  # as if it were new
        watched=data_triggers.carried_over(trigger_state.watched, old, new),
    )


def _split(seen: dict[str, str]) -> list[tuple[tuple[str, str, str], str]]:
    return [(key.partition(":"), run) for key, run in seen.items()]


def restart_platform(draft: Draft, now: Now) -> None:
    """A new platform start: services that were wanted start again, stopped services stay stopped, and holds stay in
    force. Failure counts are reset. Requested starts of tasks are stored, and run once.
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
    """The units that `after` triggers start when others have started with the platform. They wait again, as at the
    first start.
    """
    units = state.spec.units if state.spec is not None else {}
    coming = {instance.unit for instance in state.instances.values() if instance.up}
    coming |= {name for name, spec in units.items() if spec.kind == "task" and OnStart() in spec.triggers}
    return dependencies.started_after(units, coming)


def with_derived(entries: State) -> State:
    """A state read from the store, with all that is derived calculated again."""
    state = entries.copy()
    if state.spec is not None:
        state.index, state.rolling = dependencies.index(state.spec), set(state.spec.units)
        state.pools = pools.counted(state)
        state.claim_holders = renamed_units.claim_holders(state)
        rollout.without_turns(state)
    for request in state.requests.values():
        if request.status == "open" and request.deadline_at is not None:
            state.timers.put(deadline_name(request.id), request.deadline_at)
    return state
