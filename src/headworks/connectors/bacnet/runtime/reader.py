"""Reads the properties of one device with as few requests as it accepts.

Requests rule out segmented responses, which small devices cannot send anyway. Limits are learned from refusals and
silence, because a device's declared limits do not cover the routers on the way.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from headworks.connector_api.polling.driver import Device
from headworks.connectors.bacnet.objects import WILDCARD_INSTANCE
from headworks.connectors.bacnet.options import station_of
from headworks.connectors.bacnet.runtime import messages
from headworks.connectors.bacnet.runtime.link import Link
from headworks.connectors.bacnet.runtime.messages import INVALID, UNKNOWN_OBJECT, Content, Failure, Reference

SILENCE_DIVISOR = 4  # each attempt costs a timeout, so the batch shrinks faster than after a refusal
Objects = Sequence[Sequence[Reference]]  # the references of each object stay in one request if possible


class Capacity:
    """The objects per ReadPropertyMultiple request that a device handles. Keep one for each kind of request."""

    def __init__(self, batch: int) -> None:
        self.batch = batch  # 0: only ReadProperty
        self._proven = 0

    def is_proven(self, count: int) -> bool:
        """Whether the device has already handled so many objects."""
        return count <= self._proven

    def note_success(self, count: int) -> None:
        """The device has handled so many objects."""
        self._proven = max(self._proven, count)

    def note_failure(self, count: int, smaller: int) -> None:
        """A size that has worked before is kept, because the device may only be busy."""
        if not self.is_proven(count):
            self.batch = min(self.batch, max(smaller, self._proven))


class Reader:
    """Its methods raise the exceptions of `Link.request`."""

    def __init__(self, link: Link, device: Device, capacity: Capacity) -> None:
        self._link = link
        self._station = station_of(device.options)
        self._timeout_s = device.timeout_s
        self._capacity = capacity
        self._has_responded = False

    async def read(self, objects: Objects) -> dict[Reference, Content]:
        """The content of every reference."""
        contents = dict[Reference, Content]()
        start = 0
        while start < len(objects):
            batch = objects[start : start + max(1, self._capacity.batch)]
            contents |= await self._read_batch(batch)
            start += len(batch)
        return contents

    async def read_one(self, reference: Reference) -> Content:
        """Uses ReadProperty, which every device supports."""
        encode = partial(messages.read_property, reference)
        outcome = await self._link.request(encode, self._station, self._timeout_s)
        self._has_responded = True
        if isinstance(outcome, Failure):
            return outcome
        if reference.object_id.instance == WILDCARD_INSTANCE:  # the response may have the real instance
            outcome = {echo._replace(object_id=reference.object_id): content for echo, content in outcome.items()}
        return outcome.get(reference, INVALID)

    async def _read_batch(self, objects: Objects) -> dict[Reference, Content]:
        """Some devices fail a whole request for one unknown object, so a failed batch is halved."""
        if self._capacity.batch and (contents := await self._read_multiple(objects)) is not None:
            return contents
        if len(objects) > 1:
            middle = len(objects) // 2
            return await self.read(objects[:middle]) | await self.read(objects[middle:])
        contents = {}
        for reference in objects[0]:
            is_unknown = UNKNOWN_OBJECT in contents.values()
            contents[reference] = UNKNOWN_OBJECT if is_unknown else await self.read_one(reference)
        return contents

    async def _read_multiple(self, objects: Objects) -> dict[Reference, Content] | None:
        """None if the request has failed as a whole."""
        count, capacity = len(objects), self._capacity
        if not self._has_responded and not capacity.is_proven(count):
            await self.read_one(objects[0][0])  # a dead device must not look like one that ignores long requests
        try:
            encode = partial(messages.read_property_multiple, objects)
            outcome = await self._link.request(encode, self._station, self._timeout_s)
        except TimeoutError:
            if capacity.is_proven(count):
                raise
            await self.read_one(objects[0][0])
            capacity.note_failure(count, count // SILENCE_DIVISOR)
            return None
        self._has_responded = True
        if isinstance(outcome, Failure):
            if outcome.is_unknown_service:
                capacity.note_failure(count, 0)
            elif outcome.is_about_size:
                capacity.note_failure(count, count // 2)
            return None
        if not all(reference in outcome for references in objects for reference in references):
            return None
        capacity.note_success(count)
        return outcome
