"""The history of alerts, which is derived from the events of each node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import cache
from math import inf

import msgspec

from headworks.core.alert_history import (
    EPISODE_EVENTS,
    AlertEpisode,
    AlertFrequency,
    episodes_of,
    most_frequent,
    rank,
)
from headworks.foundation.redact import Redactor
from headworks.model.alert_controls import PATTERN_CHARS_MAX, matches_alert
from headworks.model.alert_rules import split_alarm_id
from headworks.model.events import HistoryEvent
from headworks.model.merged_response import Unreachable, with_node_suffix
from headworks.names import on_node, split_node
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.forwarding.other_nodes import query_nodes
from headworks.system.api.monitoring.alerts import redacted, unreachable_nodes
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import calling_node, number
from headworks.system.journals.history import LOOK_BACK_MAX

PATH = "/v1/alerts/history"
PERIOD_S = 7 * 86400.0
LIMIT = 100
EPISODES_MAX = 10_000


class AlertHistory(msgspec.Struct):
    """Response of GET /v1/alerts/history: the newest of `total` episodes. `more`: older events were not searched."""

    episodes: list[AlertEpisode]
    ranking: list[AlertFrequency]
    total: int
    more: bool
    unreachable: list[Unreachable] = []
    schema: str = "hw.alerts.history/1"


@endpoint("GET", PATH, role="viewer", query=("pattern", "redacted"), numbers=("since", "limit"), nodes=True)
async def alert_history(context: ApiContext, http: Http) -> AlertHistory:
    """List the past alerts of all nodes, and rank the most frequent ones."""
    since = number(http, "since", max(0.0, context.clock.now().wall - PERIOD_S), inf)
    limit = int(number(http, "limit", LIMIT, EPISODES_MAX))
    pattern = http.query_params.get("pattern", "")[:PATTERN_CHARS_MAX]
    redactor = await redactor_for(context, http)
    if calling_node(http):
        history = await _local_history(context, since, pattern, redactor, lambda event: not event.data.get("shared"))
        del history.episodes[limit:]
        return await redacted(context, history)
    query = [("since", since), ("limit", limit), ("pattern", pattern)]
    others = await query_nodes(context, PATH, dict.fromkeys(context.nodes.peers.managed, query), AlertHistory)
    history = await _local_history(
        context, since, pattern, redactor, lambda event: split_node(event.about)[1] not in others.found
    )
    for node, part in others.found.items():
        for item in (*part.episodes, *part.ranking):
            item.about = on_node(item.about, node)
            item.text = with_node_suffix(item.text, node, "")
            item.node = node
    parts = [history, *others.found.values()]
    return AlertHistory(
        sorted((item for part in parts for item in part.episodes), key=lambda item: -item.since_at)[:limit],
        most_frequent(item for part in parts for item in part.ranking),
        sum(part.total for part in parts),
        any(part.more for part in parts),
        unreachable_nodes(context, others.missing),
    )


async def _local_history(
    context: ApiContext,
    since: float,
    pattern: str,
    redactor: Redactor | None,
    is_included: Callable[[HistoryEvent], bool],
) -> AlertHistory:
    node = context.alerts.replication.node

    @cache
    def visible(id: str) -> str:
        return redactor.identifier(id) if redactor else id

    @cache
    def matches(id: str) -> bool:
        return not pattern or matches_alert(pattern, visible(id), node)

    def is_selected(event: HistoryEvent) -> bool:
        return event.kind in EPISODE_EVENTS and event.at >= since and is_included(event) and matches(event.about)

    await context.history.wait_until_readable()
    entries = await context.history.latest(2 * LOOK_BACK_MAX, is_selected, ["Alert"], since)
    episodes = await asyncio.to_thread(episodes_of, [entry.note for entry in entries])
    for episode in episodes:
        if episode.resolved_at is None and (alert := context.controller.state.alerts.get(episode.about)):
            episode.severity = alert.problem.severity  # a change has no event
    for episode in episodes if redactor else ():
        id = visible(episode.about)
        episode.about, episode.key, episode.text = id, split_alarm_id(id)[1], episode.text.replace(episode.about, id)
    return AlertHistory(episodes, rank(episodes, context.clock.now().wall), len(episodes), entries.more)
