"""The state of a device, and how conditions refer to devices. Pure. Read next: `headworks/signals/`."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Literal
from urllib.parse import quote, unquote

import msgspec

from headworks.model.label_selectors import WantedLabel, read_label
from headworks.names import split_node

DeviceState = Literal["good", "bad", "stale", "disconnected"]
STATES: tuple[DeviceState, ...] = ("good", "bad", "stale", "disconnected")
Labels = dict[str, str]
DEVICE, GATEWAY = "device", "gateway"  # prefixes of IDs
OTHERS = "+"  # replaces the key in the ID of a flood's shared condition
NAMED_MAX = 20  # devices of a group
MIXED_VALUES_MAX = 50  # of one label in a group


class DeviceGroup(msgspec.Struct, frozen=True):
    """The devices behind one failure. `keys` has the first few of `count`.

    `values` has the values of each label among them, with "" for a device without it; none if there are too many.
    If `keys` is incomplete, all keys begin with `prefix`.
    """

    keys: tuple[str, ...]
    count: int
    values: dict[str, tuple[str, ...]] = {}
    prefix: str = ""

    @classmethod
    def of(cls, devices: Mapping[str, Labels]) -> DeviceGroup:
        """Summarize devices, given their labels by key."""
        values = {}
        for name in sorted({name for labels in devices.values() for name in labels}):
            distinct = {labels.get(name, "") for labels in devices.values()}
            values[name] = tuple(sorted(distinct)) if len(distinct) <= MIXED_VALUES_MAX else ()
        return cls(tuple(devices)[:NAMED_MAX], len(devices), values)

    @property
    def shared_labels(self) -> Labels:
        """The labels in which all devices agree."""
        return {name: values[0] for name, values in self.values.items() if len(values) == 1}

    def may_fit(self, selectors: Iterable[str]) -> bool:
        """Whether each selector may match one of the devices."""
        return all(any(self._outcomes(read_label(text))) for text in selectors)

    def all_fit(self, selectors: Iterable[str]) -> bool:
        """Whether the selectors are known to match all devices."""
        return all(all(self._outcomes(read_label(text))) for text in selectors)

    def _outcomes(self, wanted: WantedLabel) -> Iterator[bool]:
        values = self.values.get(wanted.name, ("",))
        if not values:
            yield from (True, False)
        for value in values:
            yield wanted.fits({wanted.name: value} if value else {})


def device_id(stage: str, key: str) -> str:
    """The ID of a failed device's condition and alert."""
    return f"{DEVICE}:{stage}:{quote(key)}"


def other_devices_id(stage: str) -> str:
    """The ID of the condition that stands for the further failures of a flood."""
    return f"{DEVICE}:{stage}:{OTHERS}"


def gateway_id(stage: str, address: str) -> str:
    """The ID of a failed gateway's condition and alert."""
    return f"{GATEWAY}:{stage}:{quote(address, safe=':/')}"


def split_device_id(id: str) -> tuple[str, str]:
    """The stage and the key in an ID. The key is empty for a gateway or a flood, and both are for other alerts."""
    prefix, _, rest = id.partition(":")
    if prefix not in (DEVICE, GATEWAY):
        return "", ""
    stage, _, subject = rest.partition(":")
    key = split_node(subject)[0]
    return split_node(stage)[0], unquote(key) if prefix == DEVICE and key != OTHERS else ""
