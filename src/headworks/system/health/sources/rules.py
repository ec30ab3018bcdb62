"""Conditions for the alarms that alert rules report (`stage/rules/alert_rule.py`)."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from urllib.parse import quote

from headworks.model.alert_rules import ALARMS_MAX, EVIDENCE_S, Alarms, rule_unit
from headworks.model.conditions import Condition, Kind
from headworks.model.stages import TargetState
from headworks.model.state import State, Status
from headworks.system.health.sources.stages import StageTargets

RULE = "rule"  # the prefix of IDs: `rule:hot:pump-1`
EVIDENCE_S_MAX = 2 * EVIDENCE_S


def rule_conditions(state: State, targets: StageTargets) -> Iterator[Condition]:
    """One condition for each listed alarm. They alert at once, because a rule has its own duration."""
    for instance in targets:
        stage = unit.stage if (unit := state.unit(instance)) is not None else None
        if stage is None or not (stage.rule and stage.rule.notifies) or (alarms := _alarms(targets, instance)) is None:
            continue
        name, command = stage.rule.name, f"hw topic tail {stage.target_topics[0]}"
        condition = partial(Condition, command=command, affects=(instance,), final=True, kind=Kind.RULE)
        for alarm in alarms.listed[:ALARMS_MAX]:
            yield condition(f"{RULE}:{name}:{quote(alarm.key)}".removesuffix(":"), f"rule {name}: {alarm.text}")
        if alarms.more:
            text = f"rule {name}: further keys violate it, currently {alarms.more:,}"
            yield condition(f"{RULE}:{name}:+", text, recurred_at=alarms.newest_at)


def are_evaluated(state: State, targets: StageTargets, monotonic: float) -> bool:
    """Whether each rule of this node that should run has recently reported that it is working."""
    units = state.spec.units.values() if state.spec is not None else ()
    instances = (state.instances.get(unit.full_name) for unit in units if unit.stage is not None and unit.stage.rule)
    return all(
        instance.status is Status.READY
        and any(_is_working(report, monotonic) for report in targets.get(instance.name, ()))
        for instance in instances
        if instance is not None and instance.up and not instance.held
    )


def _is_working(report: TargetState, monotonic: float) -> bool:
    """A stage that has kept running through an update does not report when it was evaluated."""
    is_recent = not report.evaluated_s or monotonic - report.evaluated_s < EVIDENCE_S_MAX
    return report.alarms is not None and not report.problem and is_recent


def rule_resolution(state: State, targets: StageTargets, id: str, text: str) -> str:
    """Return why a rule's alert is resolved; empty until a restarted or stopped rule has reported."""
    name = id.split(":")[1]
    if (unit := rule_unit(name)) not in state.instances:
        return f"rule {name} no longer runs on this node"
    return "" if _alarms(targets, unit) is None else f"resolved: {text or id}"


def _alarms(targets: StageTargets, instance: str) -> Alarms | None:
    return next((report.alarms for report in targets.get(instance, ())), None)
