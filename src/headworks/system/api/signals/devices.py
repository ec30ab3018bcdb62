"""Endpoints for the readings, states and labels of devices. Read next: `headworks/signals/`."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Any, Self, cast, get_args

import msgspec
from starlette.responses import Response

from headworks import names
from headworks.errors import NotFound, Refused
from headworks.model.alarms.controls import silences_in
from headworks.model.cluster.merged_response import MergedResponse, int_parameter
from headworks.model.label_selectors import device_selectors, fits_labels
from headworks.model.signals.device_readings import BYTES_MAX, PATH, BatchedUpdate, DeviceReceipt, DeviceUpdate
from headworks.model.signals.devices import STATES, DeviceState, Labels
from headworks.signals.causes import Causes
from headworks.signals.index import label_values, natural, redacted
from headworks.signals.readings import READINGS_MAX
from headworks.signals.search import FAILED, Device, DeviceFilter, Order, select, sort_key, state_counts
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import calling_node, content, number, unit_of
from headworks.system.unit_data.unit_data import CallingRun
from headworks.values import SetResult

PAGE, PAGE_MAX, OFFSET_MAX = 100, 200_000, 1_000_000
_decode_update = msgspec.msgpack.Decoder(DeviceUpdate | BatchedUpdate).decode


class Devices(MergedResponse, frozen=True):
    """Response of GET /v1/devices. `total` counts all matches, and `omitted` the records that a limit has evicted.

    `states` counts the matches by state, and `labels` has up to 100 values of each label. Both ignore `state`.
    """

    devices: list[Device]
    total: int
    omitted: int
    now: float
    states: dict[str, int] = msgspec.field(default_factory=dict)
    labels: dict[str, list[str]] = msgspec.field(default_factory=dict)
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
        merged.sort(key=sort_key(query.get("order", "key")))
        summaries = [item for response in answers.values() for item in response.labels.items()]
        return cls(
            merged[_page(query)],
            total=sum(response.total for response in answers.values()),
            omitted=sum(response.omitted for response in answers.values()),
            now=next(iter(answers.values())).now,
            states=state_counts(sum((Counter(response.states) for response in answers.values()), Counter[str]())),
            labels=label_values((name, value) for name, values in summaries for value in values),
        )


class DeviceLabels(MergedResponse, frozen=True):
    """Response of GET /v1/devices/labels: a topic's label `fields`, and the labels and state of each known key."""

    fields: list[str]
    keys: dict[str, Labels]
    states: dict[str, DeviceState]
    schema: str = "hw.devices.labels/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Self], here: str, query: Mapping[str, str]) -> Self:
        keys = dict[str, Labels]()
        for response in answers.values():
            for key, labels in response.keys.items():
                keys[key] = labels | keys.get(key, {})
        fields = dict.fromkeys(name for response in answers.values() for name in response.fields)
        reported = [item for response in answers.values() for item in response.states.items()]
        states = dict(sorted(reported, key=lambda item: -STATES.index(item[1])))  # the best, as a stage may have moved
        return cls(list(fields), {key: keys[key] for key in sorted(keys, key=natural)}, states)


def _page(query: Mapping[str, str]) -> slice:
    offset, limit = int_parameter(query, "offset") or 0, int_parameter(query, "limit")
    return slice(offset, offset + (PAGE if limit is None else limit))


def _causes(context: ApiContext) -> Causes:
    state, now = context.controller.state, context.clock.now()
    stopped = (state.instances.get(name) for name in context.unit_data.devices.stages)
    since_at = {item.name: now.wall - (now.steady - item.since_at) for item in stopped if item and not item.up}
    conditions = context.controller.conditions
    since_at |= {item.id: item.since_at for item in (*conditions.all(), *conditions.grouped()) if item.since_at}
    silences = silences_in("active", state.alert_controls, now.wall, context.alerts.replication.node)
    return Causes(state.alerts, since_at, silences)


async def _last_seen(
    context: ApiContext, http: Http, responses: Mapping[str, Devices], unreachable: Collection[str]
) -> dict[str, Devices]:
    """Keep the responses of other nodes, and answer for those that are unreachable."""
    last_seen, chosen = context.unit_data.last_seen, _filter_of(http)
    last_seen.retain(context.nodes.peers.managed)
    for node, response in responses.items():
        is_complete = len(response.devices) == response.total and not (chosen.state or chosen.only_bad or chosen.search)
        last_seen.record(node, response.devices, chosen if is_complete else None)
    await context.station_devices.update_readings(unreachable)
    stand_ins = {}
    causes = _causes(context)
    for node in unreachable:
        listed, total, states, labels = last_seen.select(node, chosen, slice(_page(http.query_params).stop))
        listed = [causes.explain(device, node) for device in listed]
        stand_ins[node] = Devices(listed, total, 0, context.clock.now().wall, states, labels)
    return stand_ins


@endpoint(
    "GET",
    "/v1/devices",
    role="viewer",
    query=("search", "topic", "key*", "label*", "state", "order", "quality", "redacted"),
    numbers=("offset", "limit", "readings"),
    anywhere=True,
    stand_ins=_last_seen,
)
async def devices(context: ApiContext, http: Http) -> Devices:
    """List the state, labels and latest readings of each device.

    `state` is `good`, `bad`, `stale`, `disconnected` or `failed`. `order` is `key`, `natural` or `state`.
    With `readings`, a device may omit those beyond that number.
    """
    table = context.unit_data.devices
    offset = int(number(http, "offset", 0, OFFSET_MAX))
    page = slice(offset, offset + int(number(http, "limit", PAGE, PAGE_MAX)))
    chosen = _filter_of(http)._replace(redactor=await redactor_for(context, http))
    causes = _causes(context)
    if chosen.search and (spec := context.controller.state.spec):
        stages = (unit.stage for unit in spec.units.values() if unit.stage)
        rule_topics = {stage.rule.name: stage.source for stage in stages if stage.rule}
        chosen = chosen._replace(alert_words=causes.alert_words(table, rule_topics))
    if not calling_node(http):  # which keeps the response for the time when this node is unreachable
        chosen = chosen._replace(readings_max=int(number(http, "readings", READINGS_MAX, READINGS_MAX)))
    listed, total, states, labels = select(table, chosen, page)
    listed = list(map(causes.explain, listed))
    return Devices(listed, total, table.evicted, context.clock.now().wall, states, labels)


def _filter_of(http: Http) -> DeviceFilter:
    query = http.query_params
    if (quality := query.get("quality", "")) not in ("", "bad"):
        raise Refused(f"cannot use quality={quality[:80]!r}: the only filter is `bad`")
    if (state := query.get("state", "")) not in ("", *STATES, FAILED):
        raise Refused(f"cannot use state={state[:80]!r}", hint=f"use {', '.join(STATES)} or {FAILED}")
    if (order := query.get("order", "key")) not in get_args(Order):
        raise Refused(f"cannot use order={order[:80]!r}", hint=f"use one of {', '.join(get_args(Order))}")
    return DeviceFilter(
        search=query.get("search", ""),
        topic=query.get("topic", ""),
        keys=query.getlist("key"),
        only_bad=bool(quality),
        labels=device_selectors(query.getlist("label")),
        state=state,
        order=cast(Order, order),
    )


async def _last_labels(
    context: ApiContext, http: Http, responses: Mapping[str, DeviceLabels], unreachable: Collection[str]
) -> dict[str, DeviceLabels]:
    """Like `_last_seen`."""
    last_seen, chosen = context.unit_data.last_seen, _filter_of(http)
    last_seen.retain(context.nodes.peers.managed)
    for node, response in responses.items():
        last_seen.record_labels(node, chosen, {key: response.keys.get(key, {}) for key in response.states})
    known = {node: last_seen.labels(node, chosen) for node in unreachable}
    return {node: DeviceLabels([], keys, dict.fromkeys(keys, "disconnected")) for node, keys in known.items()}


@endpoint(
    "GET",
    "/v1/devices/labels",
    role="viewer",
    query=("topic", "label*", "redacted"),
    anywhere=True,
    stand_ins=_last_labels,
)
async def device_labels(context: ApiContext, http: Http) -> DeviceLabels:
    """List the labels of a topic's devices, also if stages derive the topic from others."""
    table, chosen = context.unit_data.devices, _filter_of(http)
    if not chosen.topic:
        raise Refused("cannot list labels: `topic` is missing")
    labelled = {key: table.labels_of(chosen.topic, key) for key in sorted(table.keys_of(chosen.topic), key=natural)}
    response = DeviceLabels(list(table.topic_labels(chosen.topic).fields), {}, {})
    for stored_key, key, labels in redacted(labelled, await redactor_for(context, http)):
        if fits_labels(chosen.labels, labels):
            response.keys[key] = labels
            if health := table.state_of(chosen.topic, stored_key):
                response.states[key] = health.state
    return response


@endpoint("GET", "/v1/devices/snapshot", role="admin")
async def device_snapshot(context: ApiContext, http: Http) -> Response:
    """Get the latest records of all devices, in the format of a backup."""
    return Response(context.unit_data.devices.snapshot(), media_type="application/octet-stream")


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
    return store_update(context, unit_of(context, http), await content(http, 2 * BYTES_MAX))


def store_update(context: ApiContext, caller: CallingRun, data: bytes) -> DeviceReceipt:
    """Store an encoded update of a stage's devices."""
    stage = names.unit_of(caller.instance)
    if (spec := context.controller.state.unit(stage)) is None or spec.stage is None:
        raise NotFound("cannot store device readings: this unit is not a stage")
    try:
        body = _decode_update(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused(f"cannot read the request body: {error}", code="bad_body") from None
    update, batches = body if isinstance(body, tuple) else (body, [])
    receipt = context.unit_data.devices.receipt(stage, update, batches)
    context.spans.observe(stage)
    return receipt
