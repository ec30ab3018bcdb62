"""Reads the properties of one device with as few requests as it accepts.

Requests rule out segmented responses, which small devices cannot send anyway. Limits are learned from refusals and
silence, because a device's declared limits do not cover the routers on the way.
"""

from collections.abc import Sequence

from headworks.connector_api.polling.driver import Device
from headworks.connectors.bacnet.objects import WILDCARD_INSTANCE
from headworks.connectors.bacnet.options import station_of
from headworks.connectors.bacnet.runtime import messages
from headworks.connectors.bacnet.runtime.link import Link
from headworks.connectors.bacnet.runtime.messages import INVALID, UNKNOWN_OBJECT, Content, Failure, Reference

SILENCE_DIVISOR = 4  # each attempt costs a timeout, so the batch shrinks faster than after a refusal
PAUSE_READS_MIN, PAUSE_READS_MAX, PAUSE_FACTOR = 4, 1000, 4
Objects = Sequence[Sequence[Reference]]  # the references of each object stay in one request if possible


class Capacity:
    """The objects per ReadPropertyMultiple request that a device handles. Keep one for each kind of request.

    The device may only have been busy, so a reduced batch doubles again, after a pause that grows with each failure.
    """

    def __init__(self, batch: int) -> None:
        self.batch = batch  # 0: only ReadProperty
        self._limit = batch
        self._proven = 0
        self._pause = PAUSE_READS_MIN
        self._reads_until_growth = 0
        self._is_growing = False

    def is_proven(self, count: int) -> bool:
        """Whether the device has already handled so many objects."""
        return count <= self._proven

    def note_read(self, count: int) -> None:
        """A read of so many objects begins."""
        if self.batch >= min(count, self._limit):
            return
        if self._reads_until_growth:
            self._reads_until_growth -= 1
        else:
            self.batch = min(max(1, 2 * self.batch), self._limit)
            self._is_growing = True

    def note_success(self, count: int) -> None:
        """The device has handled so many objects."""
        self._proven = max(self._proven, count)

    def note_failure(self, count: int, smaller: int) -> None:
        """A request for `count` objects was too long."""
        if self.is_proven(count):
            self._proven = 0
            self._pause = PAUSE_READS_MIN
        elif self._is_growing:
            self._pause = min(PAUSE_FACTOR * self._pause, PAUSE_READS_MAX)
        self.batch = min(self.batch, max(smaller, self._proven))
        self._reads_until_growth = self._pause
        self._is_growing = False


class Reader:
    """Its methods raise the exceptions of `Link.request`."""

    def __init__(self, link: Link, device: Device, capacity: Capacity, *, has_responded: bool = False) -> None:
        self._link = link
        self._station = station_of(device.options)
        self._timeout_s = device.timeout_s
        self._capacity = capacity
        self.has_responded = has_responded

    async def read(self, objects: Objects) -> dict[Reference, Content]:
        """The content of every reference."""
        self._capacity.note_read(len(objects))
        return await self._read_batches(objects)

    async def read_one(self, reference: Reference) -> Content:
        """Uses ReadProperty, which every device supports."""
        outcome = await self._link.request(messages.read_property(reference), self._station, self._timeout_s)
        self.has_responded = True
        if isinstance(outcome, Failure):
            return outcome
        if reference.object_id.instance == WILDCARD_INSTANCE:  # the response may have the real instance
            outcome = {echo._replace(object_id=reference.object_id): content for echo, content in outcome.items()}
        return outcome.get(reference, INVALID)

    async def _read_batches(self, objects: Objects) -> dict[Reference, Content]:
        contents = dict[Reference, Content]()
        start = 0
        while start < len(objects):
            batch = objects[start : start + max(1, self._capacity.batch)]
            contents |= await self._read_batch(batch)
            start += len(batch)
        return contents

    async def _read_batch(self, objects: Objects) -> dict[Reference, Content]:
        """Some devices fail a whole request for one unknown object, so a failed batch is halved."""
        if self._capacity.batch and (contents := await self._read_multiple(objects)) is not None:
            return contents
        if len(objects) > 1:
            middle = len(objects) // 2
            return await self._read_batches(objects[:middle]) | await self._read_batches(objects[middle:])
        contents = {}
        for reference in objects[0]:
            is_unknown = UNKNOWN_OBJECT in contents.values()
            contents[reference] = UNKNOWN_OBJECT if is_unknown else await self.read_one(reference)
        return contents

    async def _read_multiple(self, objects: Objects) -> dict[Reference, Content] | None:
        """None if the request has failed as a whole."""
        count, capacity = len(objects), self._capacity
        if not self.has_responded and not capacity.is_proven(count):
            await self.read_one(objects[0][0])  # a dead device must not look like one that ignores long requests
        try:
            outcome = await self._link.request(messages.read_property_multiple(objects), self._station, self._timeout_s)
        except TimeoutError:
            if capacity.is_proven(count):
                raise
            await self.read_one(objects[0][0])
            capacity.note_failure(count, count // SILENCE_DIVISOR)
            return None
        self.has_responded = True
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
