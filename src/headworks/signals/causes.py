"""Adds the start and the alert of its failure to a listed device, and its silence. Pure."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.controls import SilenceIndex
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.search import fold
from headworks.model.signals.devices import device_id, gateway_id, split_device_id
from headworks.names import on_node, split_node
from headworks.signals.conditions import OUTAGE_PREFIXES
from headworks.signals.search import Device
from headworks.signals.table import DeviceTable


class Causes(NamedTuple):
    """A node's open alerts, the start of each of its conditions and stopped units, and its active silences."""

    alerts: Mapping[str, Alert]
    since_at: Mapping[str, float]
    silences: SilenceIndex

    def explain(self, device: Device, unreachable_node: str = "") -> Device:
        """An alert's start is preferred, because it outlasts a restart of the system process."""
        own_id = on_node(device_id(device.stage, device.key), unreachable_node)
        silence = self.silences.find(own_id, Problem(own_id, "", labels=device.labels))
        if silence is not None:
            device = replace(device, silenced_by=silence.by, silenced_until_at=silence.until_at)
        if device.state == "good":
            return device
        for id in [f"node:{unreachable_node}"] if unreachable_node else _possible_causes(device):
            if (alert := self.alerts.get(id)) is not None:
                return replace(device, since_at=round(alert.since_at, 3), alert=id)
            if id in self.since_at:
                return replace(device, since_at=round(self.since_at[id], 3))
        return device

    def alert_words(self, table: DeviceTable, rule_topics: Mapping[str, str]) -> dict[str, dict[str, str]]:
        """For searches, what the list displays of each device's alerts: rules, and the handling of its failure."""
        words = {name: dict[str, str]() for name in table.stages}
        for id, alert in self.alerts.items():
            affected = [] if split_node(id)[1] else list(_affected(table, id, rule_topics))
            if not affected:
                continue
            text = fold(self._displayed(id, alert))
            for name, key in affected:
                words[name][key] = f"{words[name].get(key, '')}\t{text}"
        return words

    def _displayed(self, id: str, alert: Alert) -> str:
        is_silenced = self.silences.find(id, alert.problem) is not None
        if rule := split_alarm_id(id)[0]:
            return f"{rule}, silenced" if is_silenced else rule
        if is_silenced:
            return "silenced"
        return f"acknowledged by {alert.taken_by}" if alert.taken_by else "unacknowledged"


def _affected(table: DeviceTable, id: str, rule_topics: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """The stage and key of each device that is listed with an alert."""
    rule, subject = split_alarm_id(id)
    failed_stage, failed_key = split_device_id(id)
    for name, stage in table.stages.items():
        if rule:
            keys = [subject] if rule_topics.get(rule) == stage.header.topic else []
        elif failed_stage == name and failed_key:
            keys = [failed_key]
        elif failed_stage == name and id == gateway_id(name, stage.header.source):
            keys = list(stage.silent_together)
        elif failed_stage == name:
            faults = stage.status.faults.items()
            keys = [key for key, fault in faults if fault.gateway and gateway_id(name, fault.gateway) == id]
        else:
            keys = list(stage.device_keys()) if id in _outage_ids(name) and table.outage(name) else []
        yield from ((name, key) for key in keys)


def _outage_ids(stage: str) -> list[str]:
    return [f"{prefix}:{stage}" if prefix else stage for prefix in OUTAGE_PREFIXES]


def _possible_causes(device: Device) -> Iterator[str]:
    """The IDs of conditions, the most specific first."""
    if device.gateway:
        yield gateway_id(device.stage, device.gateway)
    yield device_id(device.stage, device.key)
    if device.state == "stale":
        yield gateway_id(device.stage, device.source)
    if device.state == "disconnected":
        yield from _outage_ids(device.stage)
