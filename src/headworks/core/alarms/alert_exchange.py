"""The messages that replicate alerts between nodes, and their validation. Pure.

An edge node learns only the acknowledgements of its own alerts, and its silences and acknowledgements affect no other
node. Read next: `system/alarms/replication.py`.
"""

from collections.abc import Iterator, Mapping
from hashlib import blake2b
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from headworks.core.alarms.alerts import OPEN_MAX
from headworks.core.alarms.controls import unknown_part
from headworks.core.alarms.notifications import SKEW_S
from headworks.errors import Refused
from headworks.model.alarms.alerts import Alert, AlertAcknowledged, Occurrence, Problem
from headworks.model.alarms.controls import (
    CONTROLS_MAX,
    NOTE_CHARS_MAX,
    AlertControlsChanged,
    Retirement,
    Silence,
)
from headworks.model.alarms.rules import split_alarm_id
from headworks.model.cluster.fleet import CONDITIONS_MAX, OMITTED_CONDITIONS
from headworks.model.health.conditions import TEXT_CHARS_MAX
from headworks.model.signals.devices import DeviceGroup, Labels, split_device_id
from headworks.model.state import State
from headworks.names import on_node, split_node


class FloodEntry(Struct, frozen=True):
    """The part of a problem that a server needs. It is small, because the link may be metered."""

    about: str
    text: str
    failed: bool
    severity: str
    kind: str
    group: str = ""
    labels: Labels = {}
    devices: DeviceGroup | None = None
    occurrence: Occurrence | None = None


class AlertExchange(Struct, frozen=True):
    """Body and response of POST /v1/nodes/alerts. `flood`: a node's problems, if its check-in cannot hold them.

    `alerts`: a server's own alerts (`standby_alerts.py`). A request has only their digest, so the receiver asks back.
    """

    silences: tuple[Silence, ...] = ()
    retirements: tuple[Retirement, ...] = ()
    acknowledgements: tuple[AlertAcknowledged, ...] = ()
    flood: Annotated[tuple[FloodEntry, ...], Meta(max_length=OPEN_MAX)] = ()
    alerts: Annotated[tuple[dict[str, Any], ...], Meta(max_length=2 * OPEN_MAX)] = ()
    alerts_digest: Annotated[str, Meta(max_length=100)] = ""
    schema: str = "hw.alerts.exchange/1"


def cluster_id(alert: Alert, local_node: str) -> str:
    """The ID by which all nodes know an alert."""
    return alert.problem.about if alert.problem.shared else on_node(alert.problem.about, local_node)


def offer(state: State, local_node: str, *, is_server: bool = False) -> AlertExchange:
    """Everything that a node has to share."""
    controls = state.alert_controls
    acknowledgements = tuple(
        AlertAcknowledged(
            cluster_id(alert, local_node), alert.taken_by or local_node, alert.note, not alert.taken_by,
            alert.taken_serial, alert.taken_at or alert.resumed_at, alert.taken_episode,
        )
        for alert in state.alerts.values()
        if alert.taken_serial
    )  # fmt: skip
    own = tuple(alert for alert in state.alerts.values() if not alert.problem.shared)
    problems = (alert.problem for alert in own)
    entries = (msgspec.convert(item, FloodEntry, from_attributes=True) for item in problems)
    flood = tuple(entries) if len(own) >= CONDITIONS_MAX else ()
    silences, retirements = tuple(controls.silences.values()), tuple(controls.retirements.values())
    return AlertExchange(silences, retirements, acknowledgements, flood, msgspec.to_builtins(own if is_server else ()))


def alerts_of(exchange: AlertExchange) -> list[Alert]:
    """A server's alerts. They are untyped in the exchange, which keeps their stored form out of the API's schema."""
    try:
        return msgspec.convert(exchange.alerts, list[Alert])
    except msgspec.ValidationError as error:
        raise Refused(f"cannot read the alerts of another server: {error}") from None


def as_request(exchange: AlertExchange) -> AlertExchange:
    """An offer without the alerts, which are sent only in responses."""
    return replace(exchange, flood=(), alerts=(), alerts_digest=offer_digest(AlertExchange(alerts=exchange.alerts)))


def offer_digest(exchange: AlertExchange) -> str:
    """Changes whenever the offer does; empty for an empty one."""
    return "" if exchange == AlertExchange() else blake2b(msgspec.json.encode(exchange), digest_size=8).hexdigest()


def confined(exchange: AlertExchange, edge: str, *, is_incoming: bool) -> AlertExchange:
    """The part that an edge node may send, or may receive."""
    scopes = (edge,) if is_incoming else (edge, "")
    return AlertExchange(
        tuple(item for item in exchange.silences if item.node in scopes),
        () if is_incoming else tuple(item for item in exchange.retirements if not item.node),
        tuple(item for item in exchange.acknowledgements if split_node(item.about)[1] == edge),
        exchange.flood,
    )


def accepted_controls(state: State, exchange: AlertExchange, now: float) -> AlertControlsChanged:
    """The new silences and retirements. Nodes apply the limit independently, so a merge may exceed it."""
    stored = state.alert_controls
    news = unknown_part(stored, AlertControlsChanged(exchange.silences, exchange.retirements), now)
    ended = [item for item in news.silences if item.id in stored.silences]
    added = [item for item in news.silences if item.id not in stored.silences]
    return replace(news, silences=(*ended, *added[: max(0, 2 * CONTROLS_MAX - len(stored.silences))]))


def accepted_acknowledgements(
    alerts: Mapping[str, Alert], exchange: AlertExchange, local_node: str, sender: str
) -> Iterator[AlertAcknowledged]:
    """The newer acknowledgements, except those that were given for an earlier episode."""
    by_id = {cluster_id(alert, local_node): alert for alert in alerts.values()}
    for item in exchange.acknowledgements:
        if (alert := by_id.get(item.about)) is None or item.serial <= alert.taken_serial or item.is_outdated(alert):
            continue
        if item.released:
            is_current = bool(alert.taken_by)
        else:
            is_original = split_node(item.about)[1] == sender  # which may be much older than its copy here
            began_at = alert.observed_at - SKEW_S * alert.problem.shared
            if (occurrence := alert.problem.occurrence) and item.at < occurrence.at:
                continue
            is_current = item.at >= alert.resumed_at and (is_original or item.at >= began_at)
        if is_current:
            yield replace(item, about=alert.problem.about, by=item.by[:NOTE_CHARS_MAX], note=item.note[:NOTE_CHARS_MAX])


def flood_of(exchange: AlertExchange, node: str) -> list[Problem]:
    """A node's problems. Alarms are grouped as on that node, and an excess of others under its check-in's count."""
    others = [entry.about for entry in exchange.flood if not _has_own_floods(entry.about)]
    excess = set(others[CONDITIONS_MAX - 1 :])
    return [
        Problem(
            on_node(split_node(problem.about)[0], node),
            f"{problem.text[:TEXT_CHARS_MAX]} (on {node})",
            problem.failed,
            final=True,  # the node has already waited
            command=f"hw status --node {node}",
            shared=True,
            severity=problem.severity,
            kind=problem.kind,
            group=_flood_group(problem, node, excess),
            labels=problem.labels,
            devices=problem.devices,
            occurrence=problem.occurrence,
        )
        for problem in exchange.flood
    ]


def _has_own_floods(id: str) -> bool:
    return bool(split_alarm_id(id)[0] or split_device_id(id)[0])


def _flood_group(entry: FloodEntry, node: str, excess: set[str]) -> str:
    group = OMITTED_CONDITIONS if entry.about in excess else split_node(entry.group)[0]
    return group and on_node(group, node)
