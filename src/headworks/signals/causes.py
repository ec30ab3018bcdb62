"""Adds the start and the alert of its failure to a listed device, and its silence. Pure."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.controls import SilenceIndex
from headworks.model.signals.devices import device_id, gateway_id
from headworks.names import on_node
from headworks.signals.conditions import OUTAGE_PREFIXES
from headworks.signals.search import Device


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


def _possible_causes(device: Device) -> Iterator[str]:
    """The IDs of conditions, the most specific first."""
    if device.gateway:
        yield gateway_id(device.stage, device.gateway)
    yield device_id(device.stage, device.key)
    if device.state == "stale":
        yield gateway_id(device.stage, device.source)
    if device.state == "disconnected":
        yield from (f"{prefix}:{device.stage}" if prefix else device.stage for prefix in OUTAGE_PREFIXES)
