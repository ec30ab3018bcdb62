"""The search for live signals, to which `console/signals.py` adds those in archives. Read next: `signals/live.py`."""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from typing import Self

from msgspec.structs import replace

from headworks.model.cluster.merged_response import MergedResponse
from headworks.model.signals.catalog import FoundSignals, SignalDetails, SignalQuery, SignalRef, parse_query
from headworks.signals.catalog import joined_signals, search_among
from headworks.signals.live import live_signal, signals_of
from headworks.signals.readings import DeviceReading
from headworks.signals.search import Device, DeviceFilter
from headworks.system.api.alarms.thresholds import has_own_topics, rule_thresholds
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import calling_node


class Signals(MergedResponse, frozen=True):
    """Response of GET /v1/signals. For several nodes, a `total` above `limit` is a lower bound.

    While `pending`, a repeated request may find more.
    """

    signals: list[SignalDetails]
    total: int
    pending: bool = False
    warning: str = ""
    own_topics: bool = True
    schema: str = "hw.signals/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Self], here: str, query: Mapping[str, str]) -> Self:
        parts = [FoundSignals(item.signals, item.total, item.pending, item.warning) for item in answers.values()]
        found = joined_signals(parts, _query_of(query))
        return cls(found.signals, found.total, found.pending, found.warning)


def _query_of(query: Mapping[str, str]) -> SignalQuery:
    return parse_query(query.get("search", ""), query.get("limit"), query.get("signals"))


async def _as_seen_here(
    context: ApiContext, http: Http, responses: Mapping[str, Signals], unreachable: Collection[str]
) -> dict[str, Signals]:
    """Answer for the unreachable nodes, and name the signals of all others as this node's charts need them."""
    query, table, peers = _query_of(http.query_params), context.unit_data.devices, context.nodes.peers
    known = dict(responses)
    for node in unreachable:
        devices = context.unit_data.last_seen.select(node, DeviceFilter(), slice(None)).devices
        known[node] = await asyncio.to_thread(_last_seen_signals, node, devices, query, is_edge=peers.is_edge(node))

    def named(signal: SignalDetails, node: str, response: Signals) -> SignalDetails:
        if signal.node:
            return signal if table.topic_labels(signal.topic).per_node else replace(signal, node="")
        is_unshared = response.own_topics and (peers.is_edge(node) or has_own_topics(context))
        return replace(signal, node=node, unshared=True) if is_unshared else signal

    return {
        node: replace(response, signals=[named(signal, node, response) for signal in response.signals])
        for node, response in known.items()
    }


@endpoint(
    "GET",
    "/v1/signals",
    role="viewer",
    query=("search", "signals"),
    numbers=("limit",),
    anywhere=True,
    stand_ins=_as_seen_here,
)
async def signals(context: ApiContext, http: Http) -> Signals:
    """Search the signals of live devices by device, field, label or unit.

    Every word of `search` must match. Instead, `signals` looks up a JSON list of objects with `topic`, `key`, `field`
    and optionally `node`.
    """
    query, rules, secrets = _query_of(http.query_params), rule_thresholds(context), context.secrets
    redactor = secrets.latest if secrets.is_fresh else await asyncio.to_thread(secrets.redactor)
    node = context.alerts.replication.node

    def describe(device: Device, reading: DeviceReading) -> SignalDetails:
        signal = live_signal(device, reading, rules)
        return _forwarded(signal, device, node) if calling_node(http) else signal

    if query.signals is None:
        found = await context.live_signals.search(query.search, query.limit, node, redactor, describe)
    else:
        found = _selected(context.live_signals.look_up(query.signals, redactor, describe), query.signals)
    return Signals(found.signals, found.total, found.pending, found.warning, has_own_topics(context))


def _forwarded(signal: SignalDetails, device: Device, node: str) -> SignalDetails:
    """The signal in the shared topic that has its history, if there is one."""
    return replace(signal, topic=device.shared_topic, node=node) if device.shared_topic else signal


def _selected(candidates: Iterable[SignalDetails], refs: Collection[SignalRef]) -> FoundSignals:
    names = {(ref.topic, ref.key, ref.field) for ref in refs}
    selected = [signal for signal in candidates if (signal.topic, signal.key, signal.field) in names]
    return FoundSignals(selected, len(selected))


def _last_seen_signals(node: str, devices: Iterable[Device], query: SignalQuery, *, is_edge: bool) -> Signals:
    def describe(device: Device, reading: DeviceReading) -> SignalDetails:
        return _forwarded(live_signal(device, reading, ()), device, node)

    known = [signal for device in devices for signal in signals_of(device, describe)]
    found = search_among(known, query) if query.signals is None else _selected(known, query.signals)
    return Signals(found.signals, found.total, own_topics=is_edge)
