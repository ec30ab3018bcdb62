"""The problems that a shared condition stands for: the further keys of a rule, and those omitted from a check-in.

They become alerts but not conditions, so `hw status` and the metrics stay short during a flood.
"""

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from headworks.model.alarms.alerts import Problem
from headworks.model.alarms.rules import AlarmDetail, alarm_id, others_id, rule_unit, split_alarm_id
from headworks.model.cluster.fleet import OMITTED_CONDITIONS
from headworks.model.state import State
from headworks.names import split_node
from headworks.system.alarms.labels import LabelSource, alarm_labels, no_labels

AlarmDetails = dict[str, dict[str, AlarmDetail]]  # the latest report of each rule's stage


def with_members(
    listed: Mapping[str, Problem],
    state: State,
    details: AlarmDetails,
    floods: Mapping[str, list[Problem]],
    labels_of: LabelSource = no_labels,
) -> dict[str, Problem]:
    """Add the members of shared conditions. A check-in's count raises no alert if it has no members of its own."""
    problems = dict(listed)
    for id, group in listed.items():
        members = {
            item.about: item
            for item in _members_of(group, state, details, floods, labels_of)
            if item.about not in listed
        }
        problems |= members
        if members and all(member.group != id for member in members.values()):
            del problems[id]
    return problems


def _members_of(
    group: Problem, state: State, details: AlarmDetails, floods: Mapping[str, list[Problem]], labels_of: LabelSource
) -> Iterator[Problem]:
    """The problems behind a condition, if it is shared. Until their source has reported, the stored ones stay open."""
    subject, node = split_node(group.about)
    rule = split_alarm_id(group.about)[0]
    stored = (alert.problem for alert in state.alerts.values() if alert.problem.group == group.about)
    if subject == OMITTED_CONDITIONS:
        copies = (alert.problem for id, alert in state.alerts.items() if split_node(id)[1] == node)
        yield from floods.get(node, (copy for copy in copies if not copy.is_standby))
    elif group.about == others_id(rule):
        member = replace(group, group=group.about, recurred_at=0.0)
        reported = [
            replace(
                member,
                about=alarm_id(rule, key),
                text=f"rule {rule}: {detail.text}",
                occurrence=detail.occurrence,
                period=detail.occurrence.period if detail.occurrence else None,
                labels=alarm_labels(state, labels_of, alarm_id(rule, key), detail),
            )
            for key, detail in details.get(rule_unit(rule), {}).items()
        ]
        retiring = {alarm_id(rule, key) for key in state.alert_controls.retiring(rule_unit(rule)).values()}
        yield from (problem for problem in reported or stored if problem.about not in retiring)
