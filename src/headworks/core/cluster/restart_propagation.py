"""Restarts a service when a unit that it follows has a new run on another node. Pure.

Within a node, the start of a run restarts its followers (`apply_decision.py`). Other nodes only publish states, some of
which may be missed. A service therefore stores the newest run of each instance that it follows, and compares. This also
detects restarts that happen while this node is disconnected or its system process is down.

A service that moves to another node counts as restarted once the old node has released it.

Called by `remote_dependencies.py` and `apply_decision.py`. `dependencies.ended_needs` propagates stops.
"""

from msgspec.structs import replace

from headworks.core.draft import Draft, instances_of, is_running, put_instance, put_trigger_state
from headworks.core.supervision.dependencies import remote_instances_of
from headworks.model.cluster.remote_dependencies import reached_name
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, Now, Start, State

RUN = "run"  # in place of a condition, in the keys of `TriggerState.heard`


def newest_run(instance: Instance) -> tuple[int, int]:
    """The value of `OtherInstance.run` for a local instance."""
    last = instance.last if instance.run is None else None
    was_skipped = last is not None and last.exit is not None and last.exit.skipped
    return (0, 0) if was_skipped else (instance.number, instance.restarts)


def _newest_runs(state: State, target: UnitSpec) -> dict[str, str]:
    """For each instance that only one node has started: that node, its requested starts and its total starts."""
    local = target.instance_names()
    by_instance: dict[str, list[tuple[str, int, int]]] = {}
    for other in remote_instances_of(state, target):
        by_instance.setdefault(other.name, []).append((other.node, *other.run))
    for name in {*by_instance, *local} & state.instances.keys():
        by_instance.setdefault(name, []).append(("", *newest_run(state.instances[name])))
    runs = {}
    for name, locations in by_instance.items():
        started = [location for location in locations if location[1]]
        if len(started) == 1:
            node, number, restarts = started[0]
            runs[reached_name(name, RUN)] = f"{node if target.kind == 'service' else ''} {number - restarts} {number}"
    return runs


def restart_followers(draft: Draft, unit: str, now: Now) -> None:
    """Restart the services that follow this unit, if it has a run that they have not seen."""
    target = draft.unit(unit)
    if target is None or not target.awaited or draft.elsewhere.source != "store":
        return
    followers = draft.index.restarted_with.get(unit, ())
    runs = _newest_runs(draft, target) if followers else {}
    for name in followers:
        spec, trigger_state = draft.unit(name), draft.trigger_states.get(name)
        if spec is None or trigger_state is None:
            continue
        new = {key: run for key, run in runs.items() if trigger_state.heard.get(key, run) != run}
        if any(run.rpartition(" ")[0] != trigger_state.heard[key].rpartition(" ")[0] for key, run in new.items()):
            cause = f"{unit} {'was restarted' if target.kind == 'service' else 'ran again'}"
            _restart(draft, name, Start(cause, now.steady, replace="stop", when_settled=True))
        elif new and new.keys() == runs.keys() and spec.follows[unit] == "end":  # the exit was too brief to observe
            _restart(draft, name, Start(f"dependency {unit} exited", now.steady, replace="stop"))
        put_trigger_state(draft, replace(trigger_state, heard={**trigger_state.heard, **runs}))


def _restart(draft: Draft, unit: str, start: Start) -> None:
    for instance in [
        sibling for sibling in instances_of(draft, unit) if sibling.up and not sibling.held and is_running(sibling)
    ]:
        put_instance(draft, instance, starts=instance.starts or (start,))
