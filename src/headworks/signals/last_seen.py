"""The devices of other nodes as they were last listed, so that those of an unreachable node show as disconnected.

`system/unit_data/station_devices.py` also lists and stores those of edge nodes without a user's request.
"""

from collections.abc import Container, Mapping, Sequence
from itertools import islice

import msgspec
from msgspec.structs import replace

from headworks.model.label_selectors import fits_labels
from headworks.model.signals.device_readings import DeviceUpdate, LatestRecord
from headworks.model.signals.devices import Labels
from headworks.signals.index import label_values
from headworks.signals.readings import READINGS_MAX, quality_of, readings_of
from headworks.signals.search import Device, DeviceFilter, Selection, sort_key, state_counts

BYTES_MAX = 4 << 20  # per node, as JSON
LABELLED_MAX = 20_000  # keys per node


class LastSeen:
    """At the limit, the devices that were listed longest ago are dropped."""

    def __init__(self) -> None:
        self._devices: dict[str, dict[tuple[str, str], tuple[Device, int]]] = {}  # by node, stage and key; with sizes
        self._labels: dict[str, dict[tuple[str, str], Labels]] = {}  # by node, topic and key; also of derived topics

    def record(self, node: str, devices: Sequence[Device], covered: DeviceFilter | None) -> None:
        """Keep a node's response. It has all matches of `covered`, so any others are gone."""
        known = self._devices.setdefault(node, {})
        for device in (*(self._matches(node, covered) if covered else ()), *devices):
            known.pop((device.stage, device.key), None)
        known.update({(device.stage, device.key): (device, len(msgspec.json.encode(device))) for device in devices})
        while sum(size for _, size in known.values()) > BYTES_MAX:
            for id in list(islice(known, len(known) // 10 + 1)):
                del known[id]

    def of(self, node: str) -> list[Device]:
        """All known devices of a node."""
        return [device for device, _ in self._devices.get(node, {}).values()]

    def record_labels(self, node: str, covered: DeviceFilter, labelled: Mapping[str, Labels]) -> None:
        """Keep the labels of all keys that match a topic and selectors."""
        known = self._labels.setdefault(node, {})
        for key in self.labels(node, covered):
            del known[covered.topic, key]
        known.update({(covered.topic, key): labels for key, labels in labelled.items()})
        for id in list(islice(known, max(0, len(known) - LABELLED_MAX))):
            del known[id]

    def labels(self, node: str, chosen: DeviceFilter) -> dict[str, Labels]:
        """The labels of the keys that match a topic and selectors."""
        return {
            key: labels
            for (topic, key), labels in self._labels.get(node, {}).items()
            if topic == chosen.topic and fits_labels(chosen.labels, labels)
        }

    def retain(self, nodes: Container[str]) -> None:
        """Drop the devices of removed nodes."""
        self._devices = {node: known for node, known in self._devices.items() if node in nodes}
        self._labels = {node: known for node, known in self._labels.items() if node in nodes}

    def forget(self, key: str) -> None:
        """Drop a retired device."""
        for node, known in self._devices.items():
            self._devices[node] = {id: entry for id, entry in known.items() if entry[0].key != key}
        for node, labelled in self._labels.items():
            self._labels[node] = {id: labels for id, labels in labelled.items() if id[1] != key}

    def select(self, node: str, chosen: DeviceFilter, page: slice) -> Selection:
        """Search the devices of an unreachable node."""
        matches = [replace(device, state="disconnected") for device in self._matches(node, chosen)]
        listed = sorted(matches, key=sort_key(chosen.order)) if chosen.fits_state("disconnected") else []
        return Selection(
            [_unreachable(device, node) for device in listed[page]],
            len(listed),
            state_counts({"disconnected": len(matches)}),
            label_values(pair for device in matches for pair in device.labels.items()),
        )

    def _matches(self, node: str, chosen: DeviceFilter) -> list[Device]:
        is_chosen = chosen.key_matcher()
        return [
            device
            for device, _ in self._devices.get(node, {}).values()
            if chosen.topic in ("", device.topic) and is_chosen(device.key)
            if not (chosen.only_bad and device.quality == "good")
            if chosen.fits(_texts(device), device.labels)
        ]


def _texts(device: Device) -> tuple[str, ...]:
    return device.key, device.topic, device.stage, "disconnected", *(reading.unit for reading in device.readings)


def with_record(device: Device, record: LatestRecord) -> Device:
    """A device with the readings of a record that the cluster has received, if that is newer."""
    if record.time_ms / 1000 <= device.at:
        return device
    units = {reading.field: reading.unit for reading in device.readings}
    newer = readings_of(record, DeviceUpdate("", 0, device.topic, device.source, units, []))
    readings = {reading.field: reading for reading in (*device.readings, *newer)}
    listed = list(readings.values())[:READINGS_MAX]
    return replace(
        device, at=record.time_ms / 1000, quality=quality_of(record.value), readings=listed, last_readings=[]
    )


def _unreachable(device: Device, node: str) -> Device:
    readings = [replace(reading, state="disconnected") for reading in device.readings]
    device = replace(device, since_at=None, alert="", gateway="", silenced_by="", silenced_until_at=None)
    return replace(device, running=False, reason=f"node {node} is unreachable", readings=readings)
