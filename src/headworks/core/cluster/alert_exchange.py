"""What two nodes exchange about alerts, and what each accepts from the other. Pure.

An edge node learns only the acknowledgements of its own alerts, and its silences and acknowledgements affect no other
node. Read next: `system/alerts/replication.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from hashlib import blake2b
from typing import Annotated

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from headworks.core.alert_controls import unknown_part
from headworks.core.alerts import ALERTS_MAX, GROUPED_MAX, complete_groups
from headworks.core.notifications import SKEW_S
from headworks.model.alert_controls import (
    CONTROLS_MAX,
    NOTE_CHARS_MAX,
    AlertControlsChanged,
    Retirement,
    Silence,
)
from headworks.model.alerts import Alert, AlertAcknowledged, Problem
from headworks.model.conditions import TEXT_CHARS_MAX
from headworks.model.fleet import CONDITIONS_MAX, OMITTED_CONDITIONS
from headworks.model.state import State
from headworks.names import on_node, split_node


class FloodEntry(Struct, frozen=True):
    """The part of a problem that a server needs. It is small, because the link may be metered."""

    about: str
    text: str
    failed: bool
    severity: str
    kind: str


class AlertExchange(Struct, frozen=True):
    """Body and response of POST /v1/nodes/alerts. `flood`: a node's problems, if its check-in cannot hold them."""

    silences: tuple[Silence, ...] = ()
    retirements: tuple[Retirement, ...] = ()
    acknowledgements: tuple[AlertAcknowledged, ...] = ()
    flood: Annotated[tuple[FloodEntry, ...], Meta(max_length=ALERTS_MAX + GROUPED_MAX)] = ()
    schema: str = "hw.alerts.exchange/1"


def cluster_id(alert: Alert, local_node: str) -> str:
    """The ID by which all nodes know an alert."""
    return alert.problem.about if alert.problem.shared else on_node(alert.problem.about, local_node)


def offer(state: State, local_node: str) -> AlertExchange:
    """Everything that a node has to share."""
    controls = state.alert_controls
    acknowledgements = tuple(
        AlertAcknowledged(
            cluster_id(alert, local_node), alert.taken_by or local_node, alert.note, not alert.taken_by,
            alert.taken_serial, alert.taken_at,
        )
        for alert in state.alerts.values()
        if alert.taken_serial
    )  # fmt: skip
    groups = complete_groups(state.alerts)
    own = tuple(alert.problem for id, alert in state.alerts.items() if not alert.problem.shared and id not in groups)
    entries = (FloodEntry(item.about, item.text, item.failed, item.severity, item.kind) for item in own)
    flood = tuple(entries) if len(own) >= CONDITIONS_MAX else ()
    return AlertExchange(
        tuple(controls.silences.values()), tuple(controls.retirements.values()), acknowledgements, flood
    )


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
        if (alert := by_id.get(item.about)) is None or item.serial <= alert.taken_serial:
            continue
        if item.released:
            is_current = bool(alert.taken_by)
        else:
            is_original = split_node(item.about)[1] == sender  # which may be much older than its copy here
            began_at = alert.since_at - SKEW_S * alert.problem.shared
            is_current = item.at >= alert.resumed_at and (is_original or item.at >= began_at)
        if is_current:
            yield replace(item, about=alert.problem.about, by=item.by[:NOTE_CHARS_MAX], note=item.note[:NOTE_CHARS_MAX])


def flood_of(exchange: AlertExchange, node: str) -> list[Problem]:
    """A node's problems as members of the condition that counts the omitted ones in its check-in."""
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
            group=on_node(OMITTED_CONDITIONS, node),
        )
        for problem in exchange.flood
    ]
