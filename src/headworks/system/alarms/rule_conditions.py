"""Conditions for the alarms that alert rules report (`stage/alarms/alert_rule.py`)."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import product

import msgspec

from headworks.config.node_name import node_label, node_name
from headworks.config.node_values import with_rule_values
from headworks.config.reading.variables import Reference, VariableError
from headworks.model.alarms.rules import (
    ALARMS_MAX,
    EVIDENCE_S,
    RULE,
    Alarms,
    RuleSpec,
    alarm_id,
    others_id,
    rule_unit,
    split_alarm_id,
)
from headworks.model.health.conditions import Condition, Kind
from headworks.model.stage.specs import TargetState
from headworks.model.state import State, Status
from headworks.names import short
from headworks.system.alarms.labels import LabelSource, alarm_labels, no_labels
from headworks.system.alarms.rule_relations import successor_ids
from headworks.system.health.sources.stages import StageTargets
lazy from headworks.migrations.queries import former_spellings

__all__ = ["RULE"]

LABELS = "stage-labels"  # the prefix of IDs
PAST = " (reported late, it has ended)"
EVIDENCE_S_MAX = 2 * EVIDENCE_S


def rule_conditions(state: State, targets: StageTargets, labels_of: LabelSource = no_labels) -> Iterator[Condition]:
    """One condition for each listed alarm. They alert at once, because a rule has its own duration."""
    for instance in targets:
        stage = unit.stage if (unit := state.unit(instance)) is not None else None
        if stage is None or not (stage.rule and stage.rule.notifies) or (alarms := _alarms(targets, instance)) is None:
            continue
        name, command = stage.rule.name, f"hw topic tail {stage.target_topics[0]}"
        condition = partial(
            Condition, command=command, affects=(instance,), final=True, kind=Kind.RULE, severity=stage.rule.severity
        )
        for alarm in alarms.listed[:ALARMS_MAX]:
            id = alarm_id(name, alarm.key)
            labels = alarm_labels(state, labels_of, id, alarm)
            since_at = alert.since_at if (alert := state.alerts.get(id)) else 0.0
            since_at = since_at or (alarm.occurrence.since_at if alarm.occurrence else 0.0)
            period = alarm.occurrence.period if alarm.occurrence else None
            text = f"rule {name}: {alarm.text}{PAST if period else ''}"
            yield condition(
                id, text, occurrence=alarm.occurrence, labels=labels, since_at=round(since_at, 3), period=period
            )
        if alarms.more:
            text = f"rule {name}: further keys violate it, currently {alarms.more:,}"
            yield condition(others_id(name), text, recurred_at=alarms.newest_at)
    yield from _last_known_alarms(state, targets)


def _last_known_alarms(state: State, targets: StageTargets) -> Iterator[Condition]:
    """The open alerts of rules that are stopped, or have not reported yet."""
    for id, alert in state.alerts.items():
        problem = alert.problem
        if problem.group or problem.shared:
            continue
        rule, key = split_alarm_id(id)
        unit = rule_unit(rule)
        if not rule or unit not in state.instances or _alarms(targets, unit) is not None:
            continue
        if key not in state.alert_controls.retiring(unit).values():
            yield Condition(
                id, problem.text, "this is the last known state, because the rule is not running",
                f"hw why {short(unit)}", (unit,), final=True, kind=Kind.RULE, since_at=alert.since_at,
                severity=problem.severity, labels=problem.labels, occurrence=problem.occurrence, period=problem.period,
            )  # fmt: skip


def label_conditions(home: str, state: State, targets: StageTargets) -> Iterator[Condition]:
    """The rules that were started before a label in their expressions has changed. Reads files."""

    def lookup(ref: Reference) -> str | None:
        return node_label(home, ref.name) if ref.kind == "label" else node_name(home)

    for instance in targets:
        stage = unit.stage if (unit := state.unit(instance)) is not None else None
        alarms = _alarms(targets, instance)
        if stage is None or not (stage.rule and stage.rule.has_variables and alarms and alarms.expressions_digest):
            continue
        text, fix = f"rule {stage.rule.name} still uses the labels that this node had when it started", "restart it"
        try:
            rule = with_rule_values(stage, lookup).rule
        except VariableError as error:
            text, fix = f"{text}, and cannot start again: {error.message}", "correct the label, and restart the rule"
        else:
            if rule is None or alarms.expressions_digest in _digests_of(rule):
                continue
        command = f"hw restart {short(instance)}"
        yield Condition(f"{LABELS}:{instance}", text, fix, command, (instance,), kind=Kind.STAGE_WARNING)


def _digests_of(rule: RuleSpec) -> Iterator[str]:
    """A rule that has kept running through a migration reports the digest of its expressions from before it."""
    for when, until in product(former_spellings(rule.when), former_spellings(rule.until)):
        yield msgspec.structs.replace(rule, when=when, until=until).expressions_digest


def is_evaluating(targets: StageTargets, unit: str) -> bool:
    """Whether a rule's stage runs and is not blocked."""
    return any(report.alarms is not None and not report.problem for report in targets.get(unit, ()))


def is_idle(targets: StageTargets, unit: str) -> bool:
    """Whether a rule's stage has reported that it has no state for any key."""
    alarms = _alarms(targets, unit)
    return alarms is not None and alarms.is_idle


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
    """`evaluated_s` is zero until the rule first advances its timers."""
    is_recent = not report.evaluated_s or monotonic - report.evaluated_s < EVIDENCE_S_MAX
    return report.alarms is not None and not report.problem and is_recent


def rule_resolution(state: State, targets: StageTargets, id: str, text: str) -> str:
    """Return why a rule's alert is resolved; empty until a restarted or stopped rule has reported."""
    name = id.split(":")[1]
    if successors := successor_ids(state, id):
        return _rename_resolution(state, targets, id, successors)
    if (unit := rule_unit(name)) not in state.instances:
        return f"rule {name} no longer runs on this node"
    if (alarms := _alarms(targets, unit)) is None:
        return ""
    is_dropped = len(alarms.dropped) == ALARMS_MAX if id == others_id(name) else split_alarm_id(id)[1] in alarms.dropped
    outcome = "outside the rule's hours" if alarms.is_off_hours else "resolved"
    return f"{'rule changed, state unknown' if is_dropped else outcome}: {text or id}"


def _rename_resolution(state: State, targets: StageTargets, id: str, successors: Sequence[str]) -> str:
    """The alert stays open until a new one has taken its place, or the rules have found that there is none."""
    name = split_alarm_id(id)[0]
    awaited = [successor for successor in successors if successor not in state.alerts]
    if any(_may_be_raised(targets, successor) for successor in awaited):
        return ""
    raised = [successor for successor in successors if successor in state.alerts]
    if not raised and len(successors) > 1:
        return f"rule {name} no longer runs on this node"
    newest = max(raised, key=lambda successor: state.alerts[successor].raised_at, default=successors[0])
    return f"rule {name} was renamed to {split_alarm_id(newest)[0]}"


def _may_be_raised(targets: StageTargets, id: str) -> bool:
    rule, key = split_alarm_id(id)
    alarms = _alarms(targets, rule_unit(rule))
    return not alarms or alarms.is_starting or key in (item.key for item in alarms.listed)


def _alarms(targets: StageTargets, instance: str) -> Alarms | None:
    return next((report.alarms for report in targets.get(instance, ())), None)
