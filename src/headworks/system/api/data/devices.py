"""Endpoints for the latest readings of each device. Read next: `headworks/values/devices.py`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self

import msgspec

from headworks import names
from headworks.errors import NotFound, Refused
from headworks.model.device_readings import BYTES_MAX, PATH, DeviceReceipt, DeviceUpdate
from headworks.model.merged_response import MergedResponse, int_parameter
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import content, number, unit_of
from headworks.values import SetResult
from headworks.values.devices import Device, DeviceFilter

PAGE, PAGE_MAX, OFFSET_MAX = 100, 50_000, 1_000_000


class Devices(MergedResponse, frozen=True):
    """Response of GET /v1/devices. `total` counts all matches, and `omitted` the records that a limit has evicted."""

    devices: list[Device]
    total: int
    omitted: int
    now: float
    schema: str = "hw.devices/1"

    @classmethod
    def part_of(cls, query: Mapping[str, str]) -> dict[str, Any]:
        return {"offset": 0, "limit": _page(query).stop}

    @classmethod
    def joined(cls, answers: Mapping[str, Self], here: str, query: Mapping[str, str]) -> Self:
        merged = [
            msgspec.structs.replace(device, node="" if node == here else node)
            for node, response in answers.items()
            for device in response.devices
        ]
        merged.sort(key=lambda device: (device.key, device.topic, device.stage))
        return cls(
            merged[_page(query)],
            total=sum(response.total for response in answers.values()),
            omitted=sum(response.omitted for response in answers.values()),
            now=next(iter(answers.values())).now,
        )


def _page(query: Mapping[str, str]) -> slice:
    offset, limit = int_parameter(query, "offset") or 0, int_parameter(query, "limit")
    return slice(offset, offset + (PAGE if limit is None else limit))


@endpoint(
    "GET",
    "/v1/devices",
    role="viewer",
    query=("search", "topic", "key*", "quality", "redacted"),
    numbers=("offset", "limit"),
    anywhere=True,
)
async def devices(context: ApiContext, http: Http) -> Devices:
    """List the latest readings of each device."""
    query, unit_data = http.query_params, context.unit_data
    if (quality := query.get("quality", "")) not in ("", "bad"):
        raise Refused(f"cannot use quality={quality[:80]!r}: the only filter is `bad`")
    redactor = await redactor_for(context, http)
    chosen = DeviceFilter(
        query.get("search", ""), query.get("topic", ""), query.getlist("key"), bool(quality), redactor
    )
    offset = int(number(http, "offset", 0, OFFSET_MAX))
    page = slice(offset, offset + int(number(http, "limit", PAGE, PAGE_MAX)))
    unit_data.prune_devices()
    selected, total = unit_data.devices.select(chosen, page, set(map(names.unit_of, unit_data.stage_targets())))
    return Devices(selected, total, unit_data.devices.evicted, context.clock.now().wall)


@endpoint("DELETE", "/v1/devices", role="admin", query=("key", "topic"))
async def forget_device(context: ApiContext, http: Http) -> SetResult:
    """Delete the live values of a device."""
    query = http.query_params
    if "key" not in query:
        raise Refused("cannot delete a device: `key` is missing")
    return SetResult(await context.unit_data.forget_device(query["key"], query.get("topic", "")))


@endpoint("POST", PATH, body=bytes)
async def report_devices(context: ApiContext, http: Http) -> DeviceReceipt:
    """Store the latest records of the calling stage."""
    stage = names.unit_of(unit_of(context, http).instance)
    if (spec := context.controller.state.unit(stage)) is None or spec.stage is None:
        raise NotFound("cannot store device readings: this unit is not a stage")
    try:
        update = msgspec.msgpack.decode(await content(http, 2 * BYTES_MAX), type=DeviceUpdate)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused(f"cannot read the request body: {error}", code="bad_body") from None
    return DeviceReceipt(context.unit_data.devices.update(stage, update))
