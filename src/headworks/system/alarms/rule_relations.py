"""Relates problems to rules: the alarms that a renamed rule continues, and the outages that blind a rule. Pure.

Read next: `core/alarms/alerts.py` for the first, and `core/alarms/notification_routes.py` for the second.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase

from msgspec.structs import replace

from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.episodes import Episode
from headworks.model.alarms.rules import RULE, RuleSpec, rule_unit, split_alarm_id
from headworks.model.signals.current_values import FormerAlarms
from headworks.model.signals.devices import GATEWAY, split_device_id
from headworks.model.specs import PlatformSpec
from headworks.model.state import State
from headworks.names import split_node, unit_of
from headworks.signals.current_values import upstream_stages

_COMMON_OUTAGES = ("topics:broker", "topics:cluster", "hung:worker", "hung:broker", "crashes:worker", "crashes:broker")
_UNIT_OUTAGES = ("", "hung", "crashes", "stage", "stage-delay")  # the prefixes of IDs


def with_rule_relations(problems: Mapping[str, Problem], state: State) -> dict[str, Problem]:
    """Set `basis` and `blinds`."""
    related, blinded = dict(problems), None
    for id, problem in problems.items() if state.spec is not None else ():
        if (unit := state.unit(rule_unit(split_alarm_id(id)[0]))) and not split_node(id)[1]:
            if unit.stage is not None and unit.stage.rule is not None:
                related[id] = replace(problem, basis=unit.stage.rule.basis(unit.stage.source))
        elif (failed := _failed_stage(problem, state)) is not None:
            assert state.spec is not None
            blinded = _rules_by_stage(state.spec) if blinded is None else blinded
            related[id] = replace(problem, blinds=tuple(blinded.get(failed, ())))
    return related


def _failed_stage(problem: Problem, state: State) -> str | None:
    """The stage that a problem keeps from delivering; empty for all stages. One failed device is no outage."""
    id = split_node(problem.about)[0]
    if id in _COMMON_OUTAGES:
        return ""
    if id.startswith(f"{GATEWAY}:"):
        return split_device_id(id)[0]
    prefix, _, subject = id.rpartition(":")
    if prefix not in _UNIT_OUTAGES and not (prefix == "stage-warning" and problem.devices):
        return None
    unit = state.unit(unit_of(subject))
    return unit.full_name if unit is not None and unit.stage is not None else None


def _rules_by_stage(spec: PlatformSpec) -> dict[str, list[tuple[str, str]]]:
    """The names and severities of the rules that depend on each stage, and of all rules under the empty name."""
    rules, upstream = dict[str, list[tuple[str, str]]](), dict[str, list[str]]()
    for name, topic, rule in _rules(spec):
        if topic not in upstream:
            upstream[topic] = list(upstream_stages(spec, topic))
        for stage in ("", name, *upstream[topic]):
            rules.setdefault(stage, []).append((rule.name, rule.severity))
    return rules


def _rules(spec: PlatformSpec | None) -> Iterator[tuple[str, str, RuleSpec]]:
    for name, unit in spec.units.items() if spec is not None else ():
        if unit.stage is not None and unit.stage.rule is not None and unit.stage.rule.notifies:
            yield name, unit.stage.source, unit.stage.rule


def former_alerts(state: State) -> dict[str, Alert]:
    """The open alerts of rules that are no longer in the configuration."""
    return {
        id: alert
        for id, alert in state.alerts.items()
        if alert.problem.basis and state.unit(rule_unit(split_alarm_id(id)[0])) is None
    }


def former_alarms(state: State, episodes: Iterable[Episode], topic: str) -> dict[str, FormerAlarms]:
    """For each rule on a topic that has the basis of a removed rule, the alarms of that rule."""
    inherited = defaultdict[str, set[str]](set)
    for id, alert in former_alerts(state).items():
        inherited[alert.problem.basis].add(split_alarm_id(id)[1])
    recoveries = defaultdict[str, dict[str, float]](dict)
    for episode in episodes:
        if episode.outcome == "recovered" and not episode.node and state.unit(rule_unit(episode.rule)) is None:
            ends = recoveries[episode.basis]
            ends[episode.key] = max(ends.get(episode.key, 0.0), episode.resolved_at or 0.0)
    bases = {rule.name: rule.basis(topic) for _, source, rule in _rules(state.spec) if source == topic}
    return {
        name: FormerAlarms(frozenset(inherited.get(basis, ())), recoveries.get(basis, {}))
        for name, basis in bases.items()
        if basis in inherited or basis in recoveries
    }


def successor_ids(state: State, id: str) -> list[str]:
    """The IDs that the alarm of a removed rule can have under a new name: in the equal rules that watch its key."""
    name, key = split_alarm_id(id)
    if (alert := state.alerts.get(id)) is None or state.unit(rule_unit(name)) is not None:
        return []
    return [
        f"{RULE}:{rule.name}{id.removeprefix(f'{RULE}:{name}')}"
        for unit, topic, rule in _rules(state.spec)
        if unit in state.instances and _may_watch(rule, key) and rule.basis(topic) == alert.problem.basis
    ]


def _may_watch(rule: RuleSpec, subject: str) -> bool:
    """With `by`, and for the whole topic, the subject is no key."""
    return bool(rule.by) or not subject or fnmatchcase(subject, rule.key or "*")


def predecessors(state: State) -> dict[str, Alert]:
    """The acknowledged alerts of renamed rules, by their new IDs.

    An acknowledgement holds back a message, so it does not pass to a rule of another severity, nor to one that could as
    well continue an alert that nobody has acknowledged.
    """
    candidates = defaultdict[str, list[Alert]](list)
    for id, alert in former_alerts(state).items():
        for successor in successor_ids(state, id):
            candidates[successor].append(alert)
    severities = {rule.name: rule.severity for _, _, rule in _rules(state.spec)} if candidates else {}
    return {
        successor: alerts[0]
        for successor, alerts in candidates.items()
        if all(
            alert.taken_by and alert.problem.severity == severities[split_alarm_id(successor)[0]] for alert in alerts
        )
    }
