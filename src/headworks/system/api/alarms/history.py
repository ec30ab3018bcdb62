"""The history of alerts. A server has the episodes of all nodes, and updates them before it responds."""

import asyncio
from collections.abc import Callable, Iterable
from fnmatch import fnmatchcase
from functools import cache
from math import inf

import msgspec

from headworks.core.alarms.episode_history import AlertEpisode, AlertFrequency, episode_shape, rank
from headworks.core.alarms.episode_log import EPISODES_MAX
from headworks.core.alarms.episode_table import COLUMNS, Cell, row_of
from headworks.errors import Refused
from headworks.foundation.redact import Redactor
from headworks.model.alarms.controls import PATTERN_CHARS_MAX, alert_names, matches_alert
from headworks.model.alarms.episodes import Episode
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.alarms.search import affected_devices, episode_line
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.label_selectors import fits_labels, read_label
from headworks.model.search import Search, fold
from headworks.model.signals.devices import split_device_id
from headworks.names import unit_of
from headworks.signals.search import DeviceFilter, matching_keys
from headworks.system.alarms.redaction import visible_episode
from headworks.system.api.alarms.alerts import unreachable_nodes
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import number

PATH = "/v1/alerts/history"
PERIOD_S = 7 * 86400.0
LIMIT = 100
RANKED_MAX = 20
SELECTORS_MAX = 20
FILTERS = ("search", "pattern", "label", "severity", "redacted")
NUMBERS = ("since", "until", "limit", "offset")


class AlertHistory(msgspec.Struct):
    """Response of GET /v1/alerts/history: the newest of `total` episodes, and the most frequent of their alerts.

    `alert_count` is the number of all those alerts. `more`: some episodes of the period were deleted.
    """

    episodes: list[AlertEpisode]
    ranking: list[AlertFrequency]
    total: int
    more: bool
    alert_count: int = 0
    unreachable: list[Unreachable] = []
    schema: str = "hw.alerts.history/1"


class AlertTable(msgspec.Struct):
    """Response of GET /v1/alerts/history/table: the history as the rows of a CSV file."""

    columns: list[str]
    rows: list[list[Cell]]
    more: bool
    unreachable: list[Unreachable]
    schema: str = "hw.alerts.table/1"


@endpoint("GET", PATH, role="viewer", query=FILTERS, numbers=NUMBERS)
async def alert_history(context: ApiContext, http: Http) -> AlertHistory:
    """List the episodes of all nodes, and rank the most frequent alerts."""
    return await _history(context, http, LIMIT)


@endpoint("GET", f"{PATH}/table", role="viewer", query=FILTERS, numbers=NUMBERS)
async def alert_table(context: ApiContext, http: Http) -> AlertTable:
    """Export the episodes of all nodes."""
    history = await _history(context, http, EPISODES_MAX)
    rows = await asyncio.to_thread(lambda: list(map(row_of, history.episodes)))
    return AlertTable(list(COLUMNS), rows, history.more, history.unreachable)


def period_of(context: ApiContext, http: Http) -> tuple[float, float]:
    """The period of a request; by default a week."""
    until = number(http, "until", inf, inf) if "until" in http.query_params else inf
    since = number(http, "since", max(0.0, min(until, context.clock.now().wall) - PERIOD_S), inf)
    if since > until:
        raise Refused("cannot list the alerts: the period ends before it begins")
    return since, until


async def _history(context: ApiContext, http: Http, default_limit: int) -> AlertHistory:
    since, until = period_of(context, http)
    offset = int(number(http, "offset", 0, EPISODES_MAX))
    end = offset + int(number(http, "limit", default_limit, EPISODES_MAX))
    redactor = await redactor_for(context, http)
    is_selected = _filter(http, redactor, context.alerts.replication.node)
    is_found = _search_filter(context, http.query_params.get("search", ""), redactor)
    log = await context.alerts.current_episodes()
    errors = await context.alerts.episode_replication.synchronize(context.nodes.peers.managed)
    known = list(log.episodes.values())
    now = context.clock.now().wall

    def select() -> AlertHistory:
        visible = (visible_episode(item, redactor) for item in known if item.overlaps(since, until))
        selected = sorted(
            filter(is_found, filter(is_selected, visible)), key=lambda item: (-item.since_at, -item.serial)
        )
        episodes = list(map(episode_shape, selected[offset:end]))
        ranking = rank(selected, since, min(until, now))
        is_pruned = since < log.marks.pruned_at
        return AlertHistory(episodes, ranking[:RANKED_MAX], len(selected), more=is_pruned, alert_count=len(ranking))

    history = await asyncio.to_thread(select)
    history.unreachable = unreachable_nodes(context, errors)
    return history


def _filter(http: Http, redactor: Redactor | None, node: str) -> Callable[[Episode], bool]:
    pattern = http.query_params.get("pattern", "")[:PATTERN_CHARS_MAX]
    selectors = http.query_params.getlist("label")
    severity = http.query_params.get("severity", "")
    if len(selectors) > SELECTORS_MAX:
        raise Refused(f"cannot select by more than {SELECTORS_MAX} labels")
    for selector in selectors:
        read_label(selector)

    folded = fold(pattern)

    @cache
    def matches_id(id: str) -> bool:
        if ":" in pattern:  # an ID, as in the links to one alert's history
            return matches_alert(pattern, id, node)
        return matches_any((*alert_names(id, node), split_alarm_id(id)[0]))

    def matches_any(names: Iterable[str]) -> bool:
        return any(name == folded or fnmatchcase(name, folded) for name in map(fold, names))

    def matches(item: Episode) -> bool:
        if not pattern or matches_id(item.about):
            return True
        return not item.key and matches_any(affected_devices(redactor.known(item.text) if redactor else item.text)[0])

    @cache
    def fits(labels: tuple[tuple[str, str], ...]) -> bool:
        return fits_labels(selectors, {name: redactor.known(value) if redactor else value for name, value in labels})

    return lambda item: severity in ("", item.severity) and matches(item) and fits(tuple(item.labels.items()))


def _search_filter(context: ApiContext, text: str, redactor: Redactor | None) -> Callable[[Episode], bool]:
    """The outage of a gateway or stage also matches through its devices; if it lists only some, through any of them."""
    search = Search(text)
    if not search:
        return lambda _: True
    hide = redactor.known if redactor else str
    keys_by_stage = matching_keys(context.unit_data.devices, DeviceFilter(text, redactor=redactor))

    def is_found(item: Episode) -> bool:
        if search.matches(episode_line(item, hide)):
            return True
        stage = split_device_id(item.about)[0] or unit_of(item.about.rpartition(":")[2])
        if item.key or item.node or not (keys := keys_by_stage.get(stage)):
            return False
        affected, is_cut = affected_devices(hide(item.text))
        return is_cut or not keys.isdisjoint(affected)

    return is_found
