"""The labels of an alarm, by which routes and silences select it. They are those of its device."""

from collections.abc import Callable

from headworks.model.alarms.rules import Alarm, AlarmDetail, Violation, rule_unit, split_alarm_id
from headworks.model.signals.devices import Labels
from headworks.model.state import State

LabelSource = Callable[[str, str, Labels], Labels]  # `DeviceTable.labels_of`


def no_labels(topic: str, key: str, candidates: Labels) -> Labels:
    """The source for a platform without devices."""
    return {}


def alarm_labels(state: State, labels_of: LabelSource, id: str, alarm: Alarm | AlarmDetail | Violation) -> Labels:
    """An open alert keeps the labels that are unknown for a moment after a restart, or its silence would end."""
    rule, key = split_alarm_id(id)
    known = alert.problem.labels if (alert := state.alerts.get(id)) else {}
    if (unit := state.unit(rule_unit(rule))) is None or unit.stage is None:
        return known
    return known | labels_of(unit.stage.source, alarm.record_key or key, alarm.label_candidates)
