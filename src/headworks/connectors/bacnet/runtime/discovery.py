"""Lists the objects of a device for `hw init --from`, or those of all devices that respond to a broadcast."""

import asyncio
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from math import ceil
from statistics import median
from urllib.parse import urlencode

from headworks.connector_api.discovery import Discovery, DiscoveryRequest, FoundDevice, FoundPoint
from headworks.connector_api.polling.addresses import is_list
from headworks.connector_api.polling.devices import parse_options, single_device
from headworks.connector_api.polling.driver import Device
from headworks.connectors.bacnet.objects import OBJECT_TYPES, WILDCARD_INSTANCE, ObjectField, ObjectId
from headworks.connectors.bacnet.options import DEVICE_OPTIONS, PORT, mac_text
from headworks.connectors.bacnet.runtime.driver import BacnetDriver, identity_of
from headworks.connectors.bacnet.runtime.intervals import Browsed, with_intervals
from headworks.connectors.bacnet.runtime.link import BroadcastAddress, Link, resolve
from headworks.connectors.bacnet.runtime.messages import Content, Failure, Property, Reference, unit_text
from headworks.connectors.bacnet.runtime.reader import Capacity, Reader
from headworks.connectors.bacnet.runtime.source import BacnetSource
from headworks.connectors.bacnet.runtime.transport.calls import Responder
from headworks.errors import Error, Refused, Unavailable
from headworks.native import event_loop
from headworks.stage.polling.line_session import os_error_text

OBJECTS_MAX = 10_000  # that are examined on one device
LISTING_TIMEOUTS = 20  # the object list may take so many timeouts, and so may the names
PAGE = 32  # objects between two checks of that limit
_TYPES = {kind.number: kind for kind in OBJECT_TYPES}


def discover(request: DiscoveryRequest) -> Discovery:
    """See `connector_api/discovery.py`."""
    if is_list(request.address):
        raise Refused("cannot browse `*`", hint="use a device's address, or a broadcast address such as 192.168.1.255")
    driver = BacnetDriver()
    options, _ = parse_options(driver, request.address.options)
    device = single_device(driver, request.address, "device", options)
    try:
        return event_loop.run(_discover(request, device))
    except (OSError, Unavailable) as error:
        message = f"cannot browse {request.address.shown}: {_cause(error, device)}"
        raise Unavailable(message, hint=BacnetSource.outage_hint) from error


async def _discover(request: DiscoveryRequest, device: Device) -> Discovery:
    try:
        query = urlencode(request.address.options, safe=",:")
        browsed, warnings = await _browse(device, f"{request.address.place}?{query}".rstrip("?"), request.points_max)
        return with_intervals([browsed], warnings)
    except BroadcastAddress:
        with closing(Link(await resolve(device), device.options["local_port"] or 0)) as link:
            responders = await link.who_is(device.options["device"], request.wait_s)
    if not responders:
        raise Unavailable(f"no device responded to Who-Is within {request.wait_s:g}s")
    devices, warnings = list[Browsed](), list[str]()
    for responder in responders[: request.devices_max]:  # in turn, because they may share a slow trunk
        browsed, notes = await _browse_responder(request, device, responder)
        devices.append(browsed)
        warnings += [f"device {responder.instance}: {warning}" for warning in notes]
    if len(responders) > request.devices_max:
        warnings.append(
            f"listed {request.devices_max} of {len(responders)} devices; select another one with `?device=INSTANCE`"
        )
    return with_intervals(devices, warnings)


async def _browse_responder(
    request: DiscoveryRequest, network: Device, responder: Responder
) -> tuple[Browsed, list[str]]:
    location: dict[str, int | str] = {"device": responder.instance}
    if responder.station:
        location |= {"network": responder.station.network, "mac": mac_text(responder.station.mac)}
    options = {**network.options, **dict.fromkeys(DEVICE_OPTIONS), **location}
    device = replace(network, host=responder.host, port=responder.port, options=options)
    kept = {name: text for name, text in request.address.options.items() if name not in ("name", *DEVICE_OPTIONS)}
    server = responder.host if responder.port == PORT else f"{responder.host}:{responder.port}"
    source = f"bacnet://{server}?{urlencode(location | kept, safe=',')}"
    try:
        return await _browse(device, source, request.points_max)
    except (OSError, Error) as error:
        return Browsed(FoundDevice(source=source, name=f"device {responder.instance}")), [_cause(error, device)]


async def _browse(device: Device, source: str, points_max: int) -> tuple[Browsed, list[str]]:
    async with asyncio.timeout(device.timeout_s):
        link = await Link.open(device)
    with closing(link):
        reader = Reader(link, device, Capacity(device.options["batch"]))
        device_id = await _identify(reader, device.options["device"])
        labels = (Property.OBJECT_NAME, Property.VENDOR_NAME, Property.MODEL_NAME)
        name, vendor, model = [_text(await reader.read_one(Reference(device_id, label))) for label in labels]
        limit_s = LISTING_TIMEOUTS * device.timeout_s
        object_ids, total = await _object_list(reader, device_id, time.monotonic() + limit_s)
        fields = [ObjectField(_TYPES[item.type], item.instance) for item in object_ids if _is_supported(item)]
        fields.sort(key=lambda field: (OBJECT_TYPES.index(field.kind), field.instance))
        capacity = Capacity(device.options["batch"])  # names need longer responses
        reader = Reader(link, device, capacity, has_responded=True)
        points = await _describe(reader, fields[:points_max], time.monotonic() + limit_s)
    warnings = []
    if len(object_ids) < total:
        warnings.append(f"examined only {len(object_ids):,} of {total:,} objects; a longer `timeout` may help")
    if len(points) < len(fields):
        warnings.append(f"listed {len(points):,} of {len(fields):,} readable objects; add the others to the tag list")
    if others := sum(item != device_id for item in object_ids) - len(fields):
        warnings.append(f"skipped {others:,} of {total:,} objects because of their types")
    found = FoundDevice(points, name=name or f"device {device_id.instance}", description=f"{vendor} {model}".strip())
    requests = ceil((len(points) + 1) / capacity.batch) if capacity.batch else 2 * len(points) + 1
    trunk = (device.host, device.port, device.options["network"])
    return Browsed(found._replace(source=source), trunk, requests * median(link.response_times)), warnings


async def _identify(reader: Reader, instance: int | None) -> ObjectId:
    identity = await reader.read_one(identity_of(WILDCARD_INSTANCE if instance is None else instance))
    if isinstance(identity, ObjectId):
        return identity
    if instance is None:
        raise Refused("the device does not report its instance", hint="add `?device=INSTANCE` to the address")
    raise Refused(f"the device at this address is not device {instance}", hint="correct or remove `device`")


async def _object_list(reader: Reader, device_id: ObjectId, deadline: float) -> tuple[list[ObjectId], int]:
    """The objects and their number. A list that does not fit into one response is read by index."""
    whole = Reference(device_id, Property.OBJECT_LIST)
    total = await reader.read_one(whole._replace(element=0))
    try:
        content = await reader.read_one(whole)
    except TimeoutError:  # some devices and routers drop a long response
        content = None
    elements = content if isinstance(content, list) else [content]
    if type(total) is not int:
        if isinstance(content, Failure) or content is None:
            raise Refused("the device does not list its objects", hint="write a tag list from its documentation")
        total = len(elements)
    elif len(elements) != total or not isinstance(elements[0] if elements else None, ObjectId):
        elements = []
        while len(elements) < min(total, OBJECTS_MAX) and time.monotonic() < deadline:
            indexes = range(len(elements) + 1, min(total, len(elements) + PAGE) + 1)
            references = [whole._replace(element=index) for index in indexes]
            contents = await reader.read([[reference] for reference in references])
            elements += [contents[reference] for reference in references]
    return list(dict.fromkeys(item for item in elements if isinstance(item, ObjectId))), total


async def _describe(reader: Reader, fields: Sequence[ObjectField], deadline: float) -> list[FoundPoint]:
    points = list[FoundPoint]()
    while len(points) < len(fields) and time.monotonic() < deadline:
        page = fields[len(points) : len(points) + PAGE]
        contents = await reader.read([_describing_references(field) for field in page])
        for field in page:
            cells = {
                "address": str(field),
                "unit": unit_text(contents.get(Reference(field.object_id, Property.UNITS))),
                "description": _text(contents[Reference(field.object_id, Property.DESCRIPTION)]),
            }
            name = _text(contents[Reference(field.object_id, Property.OBJECT_NAME)])
            points.append(FoundPoint(name or str(field), cells))
    return points


def _describing_references(field: ObjectField) -> list[Reference]:
    properties = [Property.OBJECT_NAME, Property.DESCRIPTION, *([Property.UNITS] if field.kind.has_unit else [])]
    return [Reference(field.object_id, item) for item in properties]


def _is_supported(object_id: ObjectId) -> bool:
    return object_id.type in _TYPES and object_id.instance != WILDCARD_INSTANCE


def _text(content: Content) -> str:
    return content.strip("\0 ") if isinstance(content, str) else ""


def _cause(error: OSError | Error, device: Device) -> str:
    if isinstance(error, TimeoutError):
        return f"no response within {device.timeout_s:g}s"
    return error.message if isinstance(error, Error) else os_error_text(error)
