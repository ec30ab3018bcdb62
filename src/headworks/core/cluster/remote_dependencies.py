"""`depends_on` and `after` between units that may run on different nodes. Pure.

Each node publishes the state of its awaited instances (`local_instances`), and merges what the others publish
(`merge_remote_instances`). `dependencies.unmet` treats the result like local instances.

An `after` trigger observes such a unit only through the cluster store, even while both are on one node. With a single
path, no run fires a trigger twice when a unit moves. `draft.notify_followers` records a run in the same commit as its
exit, and the record stays until it is published (`reached_stored`).

Called by `fold.py`, `core/scheduling/fire_triggers.py` and `system/cluster/apps/awaited_units.py`. Read next:
`restart_propagation.py` for `follow`, and `model/cluster/remote_dependencies.py` for the types.
"""

from collections.abc import Iterator, Mapping
from typing import get_args

from msgspec.structs import replace

from headworks.core.cluster.restart_propagation import newest_run, restart_followers
from headworks.core.draft import Draft, instances_of, is_running, put_trigger_state, trigger_name
from headworks.core.releases.release_tasks import run_once
from headworks.core.supervision import dependencies
from headworks.model.cluster.remote_dependencies import NodeInstances, OtherInstance, Reached, RemoteUnits, reached_name
from headworks.model.events import ReachedPublished, RemoteUnitsSeen
from headworks.model.keys import trigger_state_key
from headworks.model.scheduling.triggers import After, Condition
from headworks.model.specs import DEPENDS, UnitSpec
from headworks.model.state import Now, State, Status, TriggerState
from headworks.names import unit_of

ENDS: tuple[Condition, ...] = ("succeeded", "failed", "completed")  # these remain true when the node is down
CLOCK_SKEW_S = 60.0  # tolerated clock skew between nodes
ALONE = RemoteUnitsSeen(RemoteUnits("none"))  # for a home outside any cluster


def local_instances(state: State, units: list[str], node: str) -> tuple[OtherInstance, ...]:
    """The state to publish for the local instances of these units."""
    published = []
    for name in units:
        unit = state.unit(name)
        if unit is None or DEPENDS not in unit.awaited:
            continue
        version = unit.version if run_once(unit) else ""
        for instance in instances_of(state, name):
            holds = tuple(
                condition
                for condition in get_args(Condition)
                if (
                    dependencies.holds(condition, instance, state.platform_start)
                    and not dependencies.is_outdated(state, unit, instance)
                )
                or dependencies.holds_by_release(state, unit, condition)
            )
            standing = dependencies.standing(instance, unit, state.platform_start)
            published.append(
                OtherInstance(
                    instance.name, node, holds, *standing, version, newest_run(instance),
                    not is_running(instance), dependencies.is_stopped(instance), dependencies.is_changing(instance),
                )
            )  # fmt: skip
    return tuple(published)


def merge_remote_instances(
    reports: Mapping[str, NodeInstances], live_nodes: Mapping[str, float]
) -> dict[str, tuple[OtherInstance, ...]]:
    """Merge the instances of other nodes, by unit. `live_nodes` maps live nodes to their system process's start time.

    For a down node, or one whose new process has not reported yet, only exit conditions are trusted.
    """
    current = {node for node, instance in reports.items() if live_nodes.get(node) == instance.started_at}
    alive = {instance.name for node in current for instance in reports[node].instances}
    by_unit: dict[str, list[OtherInstance]] = {}
    for node, report in sorted(reports.items()):
        for instance in report.instances:
            if node in current:
                by_unit.setdefault(unit_of(instance.name), []).append(instance)
            elif instance.name not in alive:
                reason = ", but its node is down" if node not in live_nodes else " (its node has not reported yet)"
                ends = tuple(condition for condition in instance.holds if condition in ENDS)
                silent = OtherInstance(
                    instance.name, node, ends, reason, has_ended=instance.has_ended or node not in live_nodes
                )
                by_unit.setdefault(unit_of(instance.name), []).append(replace(silent, is_stopped=instance.is_stopped))
    return {unit: tuple(instances) for unit, instances in by_unit.items()}


def remote_units_seen(draft: Draft, event: RemoteUnitsSeen, now: Now) -> None:
    """Check everything that waits for a unit whose remote state has changed."""
    old, new = draft.elsewhere, event.elsewhere
    draft.elsewhere = new
    changed = {name for name, _ in old.instances.items() ^ new.instances.items()}
    if old.source != new.source and draft.spec is not None:
        changed |= {name for name, unit in draft.spec.units.items() if unit.awaited}
        bindings = (binding for unit in draft.spec.units.values() for binding in unit.bindings)
        changed |= {binding.client.grant for binding in bindings if binding.node}
    changed |= {unit_of(name.rpartition("/")[0]) for name, run in new.reached.items() if old.reached.get(name) != run}
    for name in sorted(changed):
        restart_followers(draft, name, now)
        waiting = (*draft.index.dependents.get(name, ()), *map(trigger_name, draft.index.followers.get(name, ())))
        draft.touched.update(waiting)
        if waiting and name in draft.trigger_states:
            draft.writes.add(trigger_state_key(name))  # force a commit, which publishes this state to readers


def reached_stored(draft: Draft, event: ReachedPublished, now: Now) -> None:
    """Discard the runs that have been published in the cluster store."""
    if (trigger_state := draft.trigger_states.get(event.unit)) is not None:
        unpublished = {name: run for name, run in trigger_state.untold.items() if run.id not in event.ids}
        put_trigger_state(draft, replace(trigger_state, untold=unpublished))


def followed_instances(state: State, spec: UnitSpec, trigger: After) -> Iterator[tuple[str, str]]:
    """Yield the instances that a trigger observes through the cluster store, each with its `reached_name`."""
    for name, condition in trigger.units.items():
        target = state.unit(name)
        if target is not None and dependencies.is_observed_remotely(state, spec, target):
            yield from (
                (instance, reached_name(instance, condition))
                for instance in replace(target, here=None).instance_names()
            )


def unhandled_run(state: State, spec: UnitSpec, trigger_state: TriggerState, name: str) -> Reached | None:
    """The run with this `reached_name`, unless it has already triggered the unit.

    A task that was never triggered accepts only runs of its own release, which may have ended before the release
    reached its node. A service accepts any, since it may have moved here.
    """
    run, handled = state.elsewhere.reached.get(name), trigger_state.heard.get(name)
    if run is None or (handled is not None and _is_handled(run, handled)):
        return None
    return run if handled is not None or spec.kind == "service" or run.version == spec.version else None


def _is_handled(reached: Reached, handled: str) -> bool:
    """Whether this run or a later one was handled. A task may move to a node whose view is older than its last one's.

    A restored store resumes from an earlier serial, which the timestamp reveals.
    """
    run, at, *serial = handled.split()
    return reached.id == f"{run} {at}" or (
        reached.serial < int(serial[0] if serial else 0) and reached.at < float(at) + CLOCK_SKEW_S
    )


def handled_runs(state: State, spec: UnitSpec, trigger: After) -> dict[str, str]:
    """The runs to record as handled when a trigger fires."""
    reached = state.elsewhere.reached
    new = (name for _, name in followed_instances(state, spec, trigger) if name in reached)
    handled = state.trigger_states[spec.full_name].heard
    return {
        name: f"{reached[name].id} {reached[name].serial}"
        for name in new
        if name not in handled or not _is_handled(reached[name], handled[name])
    }


def waits_for(state: State, app: str) -> tuple[str, ...]:
    """The possibly remote units that block a local instance's start or update, by their names within the app."""
    names = set()
    for instance in state.instances.values():
        is_blocked = instance.keeps or instance.status in {Status.WAITING, Status.SKIPPED}
        unit = state.unit(instance.unit) if is_blocked else None
        for name, condition in unit.depends_on.items() if unit is not None and unit.app == app else ():
            target = state.unit(name)
            if target is not None and dependencies.unmet_remotely(state, target, condition) is not None:
                names.add(target.name)
    return tuple(sorted(names))
