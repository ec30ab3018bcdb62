"""Finds the stages whose cause has a condition of its own, so that one cause raises one alert. Pure."""

from collections.abc import Collection

from headworks.model.health.conditions import Condition, Kind
from headworks.model.state import State

COMMON_CAUSES = frozenset({"topics:broker", "topics:cluster", "store:writes"})
HUNG_BROKER = "hung:broker"
STALL_PREFIXES = ("stage:", "stage-warning:", "stage-delay:")  # of the IDs with which stages report a hung broker
SERVICE_PREFIXES = ("", "hung:")  # of the IDs of a service's conditions


def consequences(state: State, conditions: Collection[Condition]) -> set[str]:
    """The IDs of the conditions that must not raise an alert. An alert that is already open is unaffected.

    A cause counts until its alert is resolved, which gives the stages time to reconnect.
    """
    causes = {condition.id for condition in conditions if not condition.pending} | state.alerts.keys()
    causes |= {condition.id for condition in conditions if f"crashes:{condition.id}" in causes}  # between two crashes
    new = {condition.id for condition in conditions if not condition.node} - state.alerts.keys()
    stalled = {id for id in new if id.startswith(STALL_PREFIXES)} if HUNG_BROKER in causes else set()
    return (
        stalled
        | _further_late_rules(state, conditions)
        | {
            condition.id
            for condition in conditions
            if condition.kind == Kind.STAGE and not condition.node and condition.id not in state.alerts
            if not causes.isdisjoint(_possible_causes(state, condition))
        }
    )


def _further_late_rules(state: State, conditions: Collection[Condition]) -> set[str]:
    """The rules of a topic share their input and fall behind together, so one alert stands for all."""
    by_topic = dict[str, list[str]]()
    for condition in sorted(conditions, key=lambda item: (item.id not in state.alerts, item.since_at, item.id)):
        prefix, _, name = condition.id.partition(":")
        unit = state.unit(name) if prefix == "stage-delay" else None
        if unit is not None and unit.stage is not None and unit.stage.rule:
            by_topic.setdefault(unit.stage.source, []).append(condition.id)
    return {id for ids in by_topic.values() for id in ids[1:] if id not in state.alerts}


def _possible_causes(state: State, condition: Condition) -> set[str]:
    causes = set(COMMON_CAUSES)
    for unit in filter(None, map(state.unit, condition.affects)):
        services = {*unit.depends_on, *(binding.client.service for binding in unit.bindings)}
        causes |= {prefix + service for service in services for prefix in SERVICE_PREFIXES}
        causes |= {f"node:{binding.node}" for binding in unit.bindings}
    return causes
