"""Turns present values and status flags into readings. Read next: `reader.py`.

With a fault, out of service or overridden, a present value need not match the plant, so the reading is bad. A record
has only one quality, which could not show which of its values is doubtful. An object in alarm is read as usual.
"""

import time
from collections.abc import Callable, Collection, Hashable, Mapping
from dataclasses import dataclass
from typing import Any

from headworks.connector_api.polling.driver import (
    Bad,
    Deadline,
    Device,
    DeviceUnavailable,
    Driver,
    Point,
    Result,
    plan_key,
)
from headworks.connectors.bacnet.objects import ObjectField, ObjectId, parse_point
from headworks.connectors.bacnet.options import DOUBTFUL_FLAGS, DRIVER_OPTIONS, PORT, station_of
from headworks.connectors.bacnet.runtime.link import Link
from headworks.connectors.bacnet.runtime.messages import (
    DEVICE,
    INVALID,
    UNKNOWN_OBJECT,
    UNKNOWN_PROPERTY,
    Content,
    Failure,
    Property,
    Reference,
    reliability_text,
    unit_text,
    write_property,
)
from headworks.connectors.bacnet.runtime.reader import Capacity, Reader
from headworks.errors import Unavailable

UNITS_INTERVAL_S = 3600.0
UnitsListener = Callable[[str, Mapping[str, str]], None]  # takes a device's name, and its units by field
Contents = dict[Reference, Content]


@dataclass
class _KnownDevice:
    """It outlasts a session. Values need longer responses than units and causes, so each has its own limit."""

    for_values: Capacity
    for_details: Capacity
    units_due_at: float = 0.0


class BacnetDriver(Driver[ObjectField]):
    """The devices behind a router share its line."""

    default_port = PORT
    options = DRIVER_OPTIONS
    applies_timeout = True
    can_write = True

    def __init__(self) -> None:
        self.report_units: UnitsListener = lambda _device, _units: None
        self._known: dict[Hashable, _KnownDevice] = {}

    def point(self, address: str, options: Mapping[str, Any]) -> Point[ObjectField]:
        return parse_point(address)

    async def connect(self, device: Device) -> BacnetSession:
        return BacnetSession(await Link.open(device), self._known, self.report_units)


class BacnetSession:
    """See `WritingSession`."""

    def __init__(self, link: Link, known: dict[Hashable, _KnownDevice], report_units: UnitsListener) -> None:
        self._link = link
        self._known = known
        self._report_units = report_units

    async def read(self, device: Device, points: Mapping[str, Point[ObjectField]]) -> dict[str, Result]:
        """After an outage, the limits are learned again, because the device or its router may have been replaced."""
        batch = device.options["batch"]
        known = self._known.setdefault(plan_key(device, points), _KnownDevice(Capacity(batch), Capacity(batch)))
        try:
            return await self._read(device, points, known)
        except TimeoutError, Unavailable:
            known.for_values = Capacity(batch)
            known.for_details = Capacity(batch)
            raise

    async def _read(
        self, device: Device, points: Mapping[str, Point[ObjectField]], known: _KnownDevice
    ) -> dict[str, Result]:
        """Units are read first, so that the values are fresh when the poller stamps them."""
        details = Reader(self._link, device, known.for_details)
        fields = {name: point.address for name, point in points.items()}
        units = await _read_units(details, fields) if time.monotonic() >= known.units_due_at else None
        reader = Reader(self._link, device, known.for_values, has_responded=details.has_responded)
        contents = await _read_values(reader, fields.values(), device.options["device"])
        contents |= await details.read(_causes_of_faults(contents))
        if units is not None:
            self._report_units(device.name, units)
            known.units_due_at = time.monotonic() + UNITS_INTERVAL_S
        return {name: _result(field, contents, device.options["accept"] or ()) for name, field in fields.items()}

    async def write(self, device: Device, point: Point[ObjectField], value: Any, deadline: Deadline) -> str | None:
        """The present value alone would not show whether this priority is the one in control."""
        field = point.address
        await self._link.write(write_property(field, value), station_of(device.options), device.timeout_s, deadline)
        try:
            reader = Reader(self._link, device, Capacity(0))
            commands = await reader.read_one(Reference(field.object_id, Property.PRIORITY_ARRAY))
        except TimeoutError, Unavailable:
            return "the priorities of the object could not be read back"
        return _objection(commands, field.priority, is_release=value is None)

    async def close(self) -> None:
        """See `Session`."""
        self._link.close()


def _objection(commands: Content, priority: int, *, is_release: bool) -> str | None:
    """Why a write is not in effect, given the priority array. A value object need not have one."""
    if not isinstance(commands, list) or len(commands) < priority:
        return "the object has no priorities that can be read back" if is_release else None
    if is_release:
        return None if commands[priority - 1] is None else f"priority {priority} still has a value"
    for higher, command in enumerate(commands[: priority - 1], 1):
        if command is not None:
            return f"priority {higher} overrides the value at priority {priority}"
    return None


def identity_of(instance: int) -> Reference:
    """A property that only the device with this instance has."""
    return Reference(ObjectId(DEVICE, instance), Property.OBJECT_IDENTIFIER)


async def _read_units(reader: Reader, fields: Mapping[str, ObjectField]) -> dict[str, str]:
    references = {
        name: Reference(field.object_id, Property.UNITS)
        for name, field in fields.items()
        if field.kind.has_unit and not field.flag
    }
    contents = await reader.read([[reference] for reference in references.values()])
    return {name: unit_text(contents[reference]) for name, reference in references.items()}


async def _read_values(reader: Reader, fields: Collection[ObjectField], instance: int | None) -> Contents:
    object_ids = list(dict.fromkeys(field.object_id for field in fields))
    objects = [[Reference(item, Property.PRESENT_VALUE), Reference(item, Property.STATUS_FLAGS)] for item in object_ids]
    if instance is not None:
        objects.append([identity_of(instance)])
    contents = await reader.read(objects)
    if instance is not None and isinstance(identity := contents[identity_of(instance)], Failure):
        if identity == UNKNOWN_OBJECT:
            raise DeviceUnavailable(f"the device at this address is not device {instance}")
        raise DeviceUnavailable(f"cannot verify the device instance: {identity.reason}")
    return contents


def _causes_of_faults(contents: Contents) -> list[list[Reference]]:
    return [
        [Reference(reference.object_id, Property.RELIABILITY)]
        for reference, flags in contents.items()
        if isinstance(flags, frozenset) and "fault" in flags
    ]


def _result(field: ObjectField, contents: Contents, accepted: Collection[str]) -> Result:
    value = contents[Reference(field.object_id, Property.PRESENT_VALUE)]
    flags = contents[Reference(field.object_id, Property.STATUS_FLAGS)]
    if flags == UNKNOWN_PROPERTY and not field.flag:  # the standard requires it, but simple gateways omit it
        flags = frozenset()
    if not isinstance(flags, frozenset):
        return Bad((flags if isinstance(flags, Failure) else INVALID).reason)
    if field.flag:
        return field.flag in flags
    for flag in DOUBTFUL_FLAGS:
        if flag in flags and flag not in accepted:
            cause = reliability_text(contents.get(Reference(field.object_id, Property.RELIABILITY)))
            return Bad(f"the status flag `{flag}` ({cause})" if cause else f"the status flag `{flag}`")
    return _present_value(field, value)


def _present_value(field: ObjectField, value: Content) -> Result:
    if isinstance(value, Failure):
        return Bad(value.reason)
    if value is None:
        return None
    if not isinstance(value, (int, float)):
        return Bad("a present value that is not a number")
    if field.kind.value_type is bool:
        return bool(value) if value in (0, 1) else Bad(f"the binary value {value}")
    return value
