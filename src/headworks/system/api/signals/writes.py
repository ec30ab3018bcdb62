"""Endpoints for writes to devices. Read next: `system/signals/writer.py`."""

import os
import time
from collections.abc import Mapping
from operator import attrgetter
from typing import Self
from urllib.parse import unquote

import msgspec
from msgspec.structs import asdict, replace

from headworks.errors import Denied, Refused
from headworks.foundation.http_client import ORIGIN_HEADER
from headworks.model.changes import ChangeRecord
from headworks.model.cluster.merged_response import MergedResponse, int_parameter
from headworks.model.signals.writes import (
    DAY_S,
    NOTE_CHARS_MAX,
    RESULT_PATH,
    WRITE_S_MAX,
    DeviceWrite,
    WriteRequest,
    WriteResult,
)
from headworks.names import instance_of
from headworks.native.clocks import boot_id, time_since_boot_s
from headworks.signals.write_access import confining_app, lateness_refusal
from headworks.signals.write_limits import rounding_refusal
from headworks.system.api.access.caller import grant_of
from headworks.system.api.alarms.history import period_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.events.recording import origin_in, take_over_change
from headworks.system.api.forwarding.other_nodes import query_nodes
from headworks.system.api.request_body import body_of, caller_of, calling_node, content, number, read_as, unit_of
from headworks.system.api.supervision.requests import sanitize_text
from headworks.system.changes.write_audit import ACTION, stored_writes
from headworks.system.signals.writer import CLOCK_PATH, NODE_PATH, BootTime, WriteOrder

BODY_BYTES_MAX = 16 << 10
LIMIT, LIMIT_MAX = 100, 100_000


class WriteResponse(DeviceWrite, frozen=True):
    """Response of POST /v1/writes. Its status is the same for every `outcome`."""

    schema: str = "hw.write/1"


class Writes(MergedResponse, frozen=True):
    """Response of GET /v1/writes, oldest first."""

    writes: list[DeviceWrite]
    schema: str = "hw.writes/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Self], here: str, query: Mapping[str, str]) -> Self:
        """A forwarded write is on two nodes. That of the device has the outcome even if the response was lost."""
        by_id = dict[str, DeviceWrite]()
        for node, response in answers.items():
            for write in response.writes:
                if not write.node or write.id not in by_id:
                    owner = write.node or node
                    by_id[write.id] = replace(write, node="" if owner == here else owner)
        limit = int_parameter(query, "limit")
        writes = sorted(by_id.values(), key=attrgetter("at"))
        return cls(writes[max(0, len(writes) - (LIMIT if limit is None else limit)) :])


@endpoint("POST", "/v1/writes", role="controller", body=WriteRequest)
async def write_field(context: ApiContext, http: Http) -> WriteResponse:
    """Write a value to a field of a device, and return the outcome."""
    request = _exact_request(await content(http, BODY_BYTES_MAX))
    here = context.nodes.identity.name if context.nodes.identity else ""
    node = "" if request.node == here else request.node
    request = replace(request, node=node, note=sanitize_text(request.note, NOTE_CHARS_MAX))
    record = await take_over_change()
    not_after = record.at + WRITE_S_MAX
    if request.not_after is not None:
        not_after = min(not_after, request.not_after)
    deadline = BootTime(boot_id(), time_since_boot_s() + min(WRITE_S_MAX, not_after - time.time()))
    app, refusal = _limits_of_calling_run(context, http)
    write = await context.writer.write(WriteOrder(record.id, request, deadline, app), record, refusal)
    return WriteResponse(**asdict(write))


def _exact_request(body: bytes) -> WriteRequest:
    request = read_as(WriteRequest, body)
    texts = read_as(dict[str, msgspec.Raw], body)
    for name, value in (("value", request.value), ("expect", request.expect)):
        if name in texts and (reason := rounding_refusal(bytes(texts[name]).decode(), value)):
            raise Refused(f"cannot use `{name}`: {reason}", code="bad_body")
    if request.not_after is not None and request.not_after > time.time() + DAY_S:
        raise Refused("cannot use `not_after`: it must be a Unix time in seconds, within a day", code="bad_body")
    return request


def _limits_of_calling_run(context: ApiContext, http: Http) -> tuple[str, str]:
    """If a unit sends the request: the app to which it is confined, and the reason why it may not write."""
    id = origin_in(unquote(http.headers.get(ORIGIN_HEADER, "{}"))).run
    if not id or grant_of(http) is not None:
        return "", ""
    instance = context.controller.state.instances.get(instance_of(id))
    run = instance.run if instance and instance.run and instance.run.id == id else None
    return confining_app(run) if run else "", lateness_refusal(run, context.clock.now())


@endpoint("GET", "/v1/writes", role="viewer", query=("device*",), numbers=("since", "until", "limit"), anywhere=True)
async def list_writes(context: ApiContext, http: Http) -> Writes:
    """List the newest writes to devices, by default of the last week."""
    since, until = period_of(context, http)
    limit = int(number(http, "limit", LIMIT, LIMIT_MAX))
    return await _own_writes(context, since, until, set(http.query_params.getlist("device")), limit)


async def writes_of_devices(
    context: ApiContext, since: float, until: float, devices: set[str], limit: int
) -> list[DeviceWrite]:
    """The writes for a trend, oldest first. An edge node's link may be metered, so only relevant ones are asked."""
    peers, last_seen = context.nodes.peers, context.unit_data.last_seen
    query = [("since", since), ("until", min(until, time.time() + DAY_S)), ("limit", limit)]
    queries = {
        node: [*query, *(("device", key) for key in sorted(devices))]
        for node in peers.managed
        if not peers.is_edge(node) or any(device.writable and device.key in devices for device in last_seen.of(node))
    }
    here = context.nodes.identity.name if context.nodes.identity else ""
    responses = {here: await _own_writes(context, since, until, devices, limit)}
    responses |= (await query_nodes(context, "/v1/writes", queries, Writes)).found
    return Writes.joined(responses, here, {"limit": str(limit)}).writes


async def _own_writes(context: ApiContext, since: float, until: float, devices: set[str], limit: int) -> Writes:
    """The writes in the audit of this node. Without `devices`, those of all devices."""

    def matches(record: ChangeRecord) -> bool:
        return record.write is not None and record.at <= until and (not devices or record.write.device in devices)

    return Writes(await stored_writes(context.changes, since, limit, matches))


@endpoint("GET", CLOCK_PATH, nodes=True)
async def write_clock(context: ApiContext, http: Http) -> BootTime:
    """Read the clock for the deadline of a forwarded write."""
    return BootTime(boot_id(), time_since_boot_s())


@endpoint("POST", NODE_PATH, body=WriteOrder, nodes=True)
async def write_for_node(context: ApiContext, http: Http) -> DeviceWrite:
    """Carry out a write that a server has authorised."""
    if calling_node(http) is None:
        raise Denied("cannot write: this endpoint is for other nodes", hint="use POST /v1/writes")
    order = await body_of(http, WriteOrder, BODY_BYTES_MAX)
    record = ChangeRecord(os.urandom(10).hex(), time.time(), await caller_of(http), ACTION, "interrupted", key=order.id)
    return await context.writer.write(order, record)


@endpoint("POST", f"{RESULT_PATH}/{{id}}", body=WriteResult)
async def report_write(context: ApiContext, http: Http) -> WriteResult:
    """Report the result of a write that the calling stage has received."""
    result = await body_of(http, WriteResult)
    context.unit_data.writes.report(unit_of(context, http).run, http.path_params["id"], result)
    return result
