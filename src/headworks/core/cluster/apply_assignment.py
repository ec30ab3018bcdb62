"""Applies an assignment, which changes the instances of a cluster app that this node runs.

An assignment does not change the release, so it needs no waves: added instances start, removed ones stop, and the rest
keep running. An arriving service is tested unless another node has verified it. The whole release is stored:
`Release.spec` has the units as this node runs them, and `Release.elsewhere` has the others.

Called by `fold.py`; `system/cluster/apps/assignment.py` reports the events.
"""

from collections.abc import Mapping, Set

from msgspec.structs import replace

from headworks.core.cluster.moved_stops import ARRIVED_STOPPED
from headworks.core.cluster.placement import assignment_of
from headworks.core.draft import Draft, put_deployment, put_instance, put_release, put_trigger_state, record_event
from headworks.core.releases import trials
from headworks.core.releases.apply_upgrade import use_release
from headworks.core.releases.deployed_apps import release_of, units_of
from headworks.core.releases.release_history import fallbacks
from headworks.core.releases.upgrade_waves import sequences, waves
from headworks.core.supervision.service_hours import hours_of
from headworks.foundation.sizes import first_few
from headworks.model.cluster.assignments import instance_names
from headworks.model.cluster.placement import Assignments, Here, may_move
from headworks.model.events import AssignmentApplied, ReleasePrepared
from headworks.model.releases.releases import Deployment, Release, Rollout, rollout_name
from headworks.model.scheduling.triggers import After, OnStart
from headworks.model.specs import UnitSpec
from headworks.model.state import Now, State, TriggerState
from headworks.names import unit_of
from headworks.schedules.windows import is_open

NAMED_MAX = 10  # instances listed in a message


def full_release(release: Release) -> dict[str, UnitSpec]:
    """All units of a release, regardless of placement."""
    local = {name: replace(unit, here=None) for name, unit in release.spec.units.items()}
    return dict(sorted({**local, **release.elsewhere}.items()))


def restricted(release: Release, units: Mapping[str, Here]) -> Release:
    """The release restricted to the given instances. `units` is keyed by the names within the app."""
    all_units = full_release(release)
    named = {f"{release.app}/{name}": numbers for name, numbers in units.items()}
    local = assignment_of(
        Assignments({"": {name: numbers for name, numbers in named.items() if name in all_units}}), "", all_units
    )
    elsewhere = {name: unit for name, unit in all_units.items() if name not in named}
    return replace(release, spec=replace(release.spec, units=local), elsewhere=elsewhere)


def local_units(release: Release) -> dict[str, Here]:
    """The instances to which a release is restricted: the inverse of `restricted`."""
    return {unit.name: unit.here for name, unit in release.spec.units.items() if name not in release.elsewhere}


def reassigned(state: State, release: Release, number: int, units: Mapping[str, Here]) -> Release:
    """Restrict a release to an assignment for release `number`. Units which that release lacks cannot appear in the
    assignment; they stay until their wave removes them.
    """
    assigned = release_of(state, release.app, number) or release
    known = assigned.spec.units.keys() | assigned.elsewhere.keys()
    unknown = {name: here for name, here in local_units(release).items() if f"{release.app}/{name}" not in known}
    return restricted(release, {**unknown, **units})


def _awaiting_rollback(state: State, app: str, rollout: Rollout) -> set[str]:
    """Return the units whose wave has not been rolled back yet."""
    old, new = units_of(state, app, rollout.old), units_of(state, app, rollout.new)
    reached = waves(old, new)[: rollout.wave + 1]
    return {name for name, number in sequences(old, new).items() if number in reached}


def _keep_rolled_back(draft: Draft, deployment: Deployment, rollout: Rollout, awaiting: Set[str]) -> None:
    """An assignment can renumber the waves. Step back until no further unit gets the abandoned release."""
    while not (remaining := _awaiting_rollback(draft, deployment.app, rollout)) <= awaiting:
        rollout = replace(rollout, wave=rollout.wave - 1)
    rollout = replace(rollout, units=rollout.units | (awaiting - remaining))
    put_deployment(draft, replace(deployment, rollout=rollout))
    draft.touched.add(rollout_name(deployment.app))


def release_prepared(draft: Draft, event: ReleasePrepared, now: Now) -> None:
    """Store a prepared release, unless it is already in use."""
    deployment, new = draft.deployments.get(event.release.app), event.release
    rollout = deployment.rollout if deployment is not None else None
    used = {deployment.current} if deployment is not None else set()
    used |= {rollout.old, rollout.new} if rollout is not None else set()
    if new.number not in used:
        put_release(draft, replace(new, at=new.at or now.wall))


def assignment_applied(draft: Draft, event: AssignmentApplied, now: Now) -> None:
    """Replace the app's instances on this node with the assigned ones."""
    app = event.app
    deployment = draft.deployments.get(app)
    if deployment is None:
        if release_of(draft, app, event.number) is None:
            return
        deployment = Deployment(app, event.number)
        put_deployment(draft, deployment)
    rollout = deployment.rollout
    numbers = {deployment.current, *((rollout.old, rollout.new) if rollout is not None else ())}
    numbers |= {deployment.queued[0]} if deployment.queued is not None else set()
    numbers |= fallbacks(draft, app)
    awaiting = _awaiting_rollback(draft, app, rollout) if rollout is not None else set()
    for number in numbers:
        if (release := release_of(draft, app, number)) is not None:
            put_release(draft, reassigned(draft, release, event.number, event.units))
    if rollout is not None and rollout.is_back:
        _keep_rolled_back(draft, deployment, rollout, awaiting)
    existing = set(draft.instances)
    use_release(draft, app, now)
    if (assigned := release_of(draft, app, event.number)) is not None:
        arrived = {f"{app}/{name}" for name in event.units if name not in event.came_verified}
        arrived -= {unit_of(name) for name in existing}
        trials.follow_assignment(draft, assigned, arrived, {f"{app}/{name}" for name in event.came_untested})
    held = {f"{app}/{name}" for name in event.came_held}
    for name in sorted(draft.instances.keys() - existing):  # holds on other local instances are not inherited
        put_instance(draft, draft.instances[name], held=event.held or name in held)
    stopped = {f"{app}/{name}" for name in event.came_stopped} - existing
    for unit in [draft.unit(f"{app}/{name}") for name in event.units]:
        if unit is None or unit.kind != "service":
            continue
        own_stopped = stopped.intersection(unit.instance_names())
        if inherits_stop(unit) or (own_stopped and OnStart() in unit.triggers):
            _inherit_desired_state(draft, unit, existing, stopped, now)
        if own_stopped:
            _stop_until_next_event(draft, unit, own_stopped, now)
    for name in sorted(({f"{app}/{name}" for name in event.came_started} & draft.instances.keys()) - existing):
        put_instance(draft, draft.instances[name], up=True)
    named = sorted(instance_names(event.units))
    text = first_few(named, NAMED_MAX)
    record_event(draft, "ShareApplied", app, now, f"assignment of {app} on this node: {text}", instances=named)


def inherits_stop(unit: UnitSpec) -> bool:
    """Whether this is a movable service that runs, always or within its hours, unless an operator has stopped it."""
    runs = unit.triggers == (OnStart(),) or hours_of(unit) is not None
    return unit.kind == "service" and may_move(unit.node) and runs


def inherits_start(unit: UnitSpec) -> bool:
    """Whether this is a movable service that runs only after an operator or an event has started it."""
    return unit.kind == "service" and may_move(unit.node) and not inherits_stop(unit)


def _inherit_desired_state(draft: Draft, unit: UnitSpec, existing: Set[str], stopped: Set[str], now: Now) -> None:
    """Give each new instance the desired state from its previous node, regardless of the other local instances."""
    names, trigger_state = unit.instance_names(), draft.trigger_states.get(unit.full_name, TriggerState(unit.full_name))
    if (hours := hours_of(unit)) is None:
        is_due, has_fired = True, bool(trigger_state.platform_start)
        fired = replace(trigger_state, platform_start=draft.platform_start)
    else:
        is_due, has_fired = is_open(hours.window, now.wall), hours.place in trigger_state.cursors
        fired = replace(trigger_state, cursors={**trigger_state.cursors, hours.place: now.wall})
    if has_fired:
        names = tuple(name for name in names if name not in existing)
    elif stopped.isdisjoint(names):
        return  # the trigger handles all instances
    else:
        put_trigger_state(draft, fired)
    for name in names:
        put_instance(draft, draft.instances[name], up=is_due and name not in stopped)


def _stop_until_next_event(draft: Draft, unit: UnitSpec, stopped: Set[str], now: Now) -> None:
    """The cursor of an `after` trigger keeps earlier runs, which are new to this node, from starting the instances."""
    for name in sorted(stopped):
        put_instance(draft, draft.instances[name], up=False, reason=ARRIVED_STOPPED)
    cursors = {str(number): now.wall for number, trigger in enumerate(unit.triggers) if isinstance(trigger, After)}
    if cursors:
        trigger_state = draft.trigger_states[unit.full_name]
        put_trigger_state(draft, replace(trigger_state, cursors=trigger_state.cursors | cursors))
