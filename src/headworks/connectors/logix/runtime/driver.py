"""The Logix driver of the poller. Read next: `link.py` for the connection, and `logix/tags.py` for decoding."""

import struct
from collections.abc import Hashable, Mapping, Sequence
from typing import Any

from headworks.connector_api.polling.devices import resolve_stage
from headworks.connector_api.polling.driver import Bad, Device, Point, Result
from headworks.connectors.logix import services
from headworks.connectors.logix.declaration import LOGIX
from headworks.connectors.logix.runtime.link import LogixLink, status_text
from headworks.connectors.logix.services import Reply, TagRequest
from headworks.connectors.logix.tags import STRUCTURE, Tag, TagReading, parse_point
from headworks.stage.polling.controllers import RUNNING, ControllerDriver
from headworks.stage.polling.source import PolledSource
from headworks.stage.route import Route

# These concern the tag itself. After another status in a batch, an oversized neighbour may be the cause.
_FINAL_STATUSES = (services.SUCCESS, *services.UNKNOWN_TAG, services.NO_PRIVILEGE, services.GENERAL_ERROR)
_READ_IDENTITY = bytes.fromhex("01 02 2001 2401")  # all attributes of the Identity object
_IDENTITY = struct.Struct("<HH4xH")  # vendor, device type, status
_ROCKWELL_CONTROLLER = (1, 14)
_MAJOR_FAULTS = 0x0C00  # bits of the status; a program keeps running after a minor fault
_FAULTED = "a faulted controller"
_STOP_REASONS = {1: "a firmware update", 5: _FAULTED, 7: "a controller in Program mode"}  # by bits 4 to 7


class LogixSession:
    """Reads one device, since the route belongs to the connection."""

    def __init__(self, link: LogixLink) -> None:
        self.link = link
        self._readings: dict[str, TagReading] = {}
        self._requests: dict[str, TagRequest] = {}  # by operand, so the bits of a word share one
        self._has_batches = not link.is_micro800
        self._oversized: set[str] = set()  # operands that would displace other replies from a batch

    async def read(self, device: Device, points: Mapping[str, Point[Tag]]) -> Mapping[str, Result]:
        if not self._readings:
            self._prepare(device, points)
        replies: dict[str, Reply] = {}
        regular = [request for request in self._requests.values() if request.operand not in self._oversized]
        for batch in services.batches(regular, self.link.connection_bytes):
            if self._has_batches and len(batch) > 1:
                replies |= await self._read_batch(batch)
        for operand, request in self._requests.items():
            if operand not in replies:
                replies[operand], _ = await self.link.send(request.message)
            if len(replies[operand].data) > request.data_bytes_max:
                self._oversized.add(operand)
        return {name: _result(reading, replies[reading.operand]) for name, reading in self._readings.items()}

    async def stop_reason(self) -> str | None:
        reply, _ = await self.link.send(_READ_IDENTITY)
        if reply.status != services.SUCCESS or len(reply.data) < _IDENTITY.size:
            return None
        vendor, device_type, status = _IDENTITY.unpack_from(reply.data)
        if (vendor, device_type) != _ROCKWELL_CONTROLLER:
            return None
        if status & _MAJOR_FAULTS:
            return _FAULTED
        if self.link.is_micro800:  # its other bits describe I/O connections
            return RUNNING
        return _STOP_REASONS.get(status >> 4 & 0x0F, RUNNING)

    async def close(self) -> None:
        await self.link.close()

    def _prepare(self, device: Device, points: Mapping[str, Point[Tag]]) -> None:
        for name, point in points.items():
            reading = TagReading(point.address, device.options["encoding"], packs_flags=not self.link.is_micro800)
            message = self.link.read_request(reading.operand)
            self._readings[name] = reading
            self._requests[reading.operand] = TagRequest(reading.operand, message, reading.data_bytes_max)

    async def _read_batch(self, batch: Sequence[TagRequest]) -> dict[str, Reply]:
        """Omits the tags that must be read singly."""
        packet, _ = await self.link.send(services.join_requests(batch))
        if packet.status == services.NOT_SUPPORTED:
            self._has_batches = False
        replies = services.split_replies(packet, batch)
        return {operand: reply for operand, reply in replies.items() if reply.status in _FINAL_STATUSES}


def _result(reading: TagReading, reply: Reply) -> Result:
    if reply.status == services.SUCCESS:
        return reading.decode(reply.data)
    if reply.status == services.PARTIAL:
        return STRUCTURE
    if reply.status in services.UNKNOWN_TAG:
        return Bad("no such tag or element (check its scope and its External Access)")
    if reply.extended_status == services.BEYOND_END:
        return Bad("an index beyond the end of the array")
    return Bad(status_text(reply))


class LogixDriver(ControllerDriver[Tag]):
    """See `ControllerDriver`."""

    default_port = LOGIX.default_port
    options = LOGIX.options

    def point(self, address: str, options: Mapping[str, Any]) -> Point[Tag]:
        return parse_point(address)

    def line(self, device: Device) -> Hashable:
        return device.host, device.port, device.options["slot"]

    async def open(self, device: Device) -> LogixSession:
        return LogixSession(await LogixLink.open(device))


def create_source(route: Route) -> PolledSource:
    """The constructor of Logix sources."""
    driver = LogixDriver()
    return PolledSource(route, driver, resolve_stage(driver, route.source, route.spec, route.stage_name).checked())
