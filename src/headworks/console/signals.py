"""Searches the live signals of all nodes and the archives of this one. Read next: `signals/catalog.py`."""

import asyncio
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from headworks.console.charts import ChartProcess
from headworks.console.platform_calls import OK, SharedAnswers
from headworks.errors import Error, from_dict
from headworks.foundation.http_client import with_query
from headworks.model.alarms.thresholds import RuleThresholds, limits_of
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.signals.catalog import FoundSignals, SignalDetails, SignalQuery, SignalRef
from headworks.names import EVERY
from headworks.signals.catalog import joined_signals


class _LiveSignals(FoundSignals, frozen=True):
    unreachable: tuple[Unreachable, ...] = ()


class _Rules(msgspec.Struct, frozen=True):
    rules: list[RuleThresholds]


async def find_signals(responses: SharedAnswers, charts: ChartProcess, query: SignalQuery) -> FoundSignals:
    """A lookup returns each requested signal, in order, and reads the archives only for those that are not live."""
    rules_target = with_query("/v1/thresholds", {"node": EVERY})
    if query.signals is None:
        live, archived, rules = await asyncio.gather(
            _live(responses, query), _archived(charts, query), responses.get(rules_target)
        )
        found = joined_signals([live, archived], query)
    else:
        live, rules = await asyncio.gather(_live(responses, query), responses.get(rules_target))
        missing = tuple(ref for ref in query.signals if _match(ref, live.signals).origin == "unknown")
        archived = await _archived(charts, SignalQuery(signals=missing)) if missing else FoundSignals([])
        found = joined_signals([live, archived], query)
        found = replace(found, signals=[_match(ref, found.signals) for ref in query.signals], total=len(query.signals))
    watching = _decoded(rules, _Rules).rules
    return replace(found, signals=[_with_limits(signal, watching) for signal in found.signals])


async def _live(responses: SharedAnswers, query: SignalQuery) -> FoundSignals:
    parameters = {"search": query.search, "limit": query.limit, "node": EVERY}
    if query.signals is not None:
        parameters["signals"] = msgspec.json.encode(query.signals).decode()
    live = _decoded(await responses.ask(with_query("/v1/signals", parameters)), _LiveSignals)
    nodes = ", ".join(item.node for item in live.unreachable)
    warning = nodes and f"the signals of {nodes} may be incomplete or outdated: no response"
    return replace(live, warning="; ".join(filter(None, [live.warning, warning])))


async def _archived(charts: ChartProcess, query: SignalQuery) -> FoundSignals:
    """A failure must not hide the live signals."""
    try:
        return _decoded(await charts.ask(msgspec.json.encode(query).decode(), "search"), FoundSignals)
    except Error as error:
        return FoundSignals([], warning=error.message)


def _decoded[Shape](response: tuple[int, bytes], shape: type[Shape]) -> Shape:
    status, body = response
    if status != OK:
        raise from_dict(msgspec.json.decode(body))
    return msgspec.json.decode(body, type=shape)


def _match(ref: SignalRef, signals: Sequence[SignalDetails]) -> SignalDetails:
    """Without a node in the request, the signal of any node matches, preferably one that has none."""
    named = [item for item in signals if (item.topic, item.key, item.field) == (ref.topic, ref.key, ref.field)]
    fitting = [item for item in named if item.node == ref.node or not (ref.node or item.unshared)]
    unknown = SignalDetails(ref.topic, ref.key, ref.field)
    return replace(min(fitting, key=lambda item: item.node != ref.node, default=unknown), node=ref.node)


def _with_limits(signal: SignalDetails, rules: Sequence[RuleThresholds]) -> SignalDetails:
    """A node attaches only the limits of its own rules, but those of others may watch the same topic."""
    others = () if signal.unshared else limits_of(rules, signal.ref, signal.labels, {})
    return replace(signal, limits=tuple(dict.fromkeys([*signal.limits, *others])))
