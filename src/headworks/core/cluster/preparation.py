"""Limits how long a rollout waits for a node to prepare its release. Pure.

A node retries a transient failure, such as a full disk, forever, and a download or build may hang. Once such a node is
overdue, an edge node is skipped like an offline one (`fleet.py`), and a server fails the release (`releases.py`).

Only the leader's plan has the start of each wait, so a new leader waits anew.
"""

from collections.abc import Mapping
from typing import NamedTuple

from headworks.core.cluster.own_assignment import to_prepare
from headworks.core.cluster.view import Cluster
from headworks.foundation.durations import span
from headworks.model.cluster.assignments import ClusterApp

EDGE_FAILING_S, SERVER_FAILING_S = 20.0, 300.0  # since the first failed attempt
EDGE_BUSY_S, SERVER_BUSY_S = 600.0, 3600.0  # without a failure


class Wait(NamedTuple):
    """A rollout's wait for one node."""

    app: str
    request: str
    node: str
    is_failing: bool


def deadlines(
    cluster: Cluster, apps: Mapping[str, ClusterApp], before: Mapping[Wait, float], now: float
) -> dict[Wait, float]:
    """Return the monotonic deadline of each current wait. Those in `before` keep theirs."""
    waits = {}
    for name, app in apps.items():
        if app.rollout is None or app.rollout.paused:
            continue
        for node in unprepared_nodes(cluster, name, app):
            wait = Wait(name, app.rollout.request, node, bool(cluster.preparation_error(node, name, app.goal)))
            waits[wait] = before.get(wait, now + _limit_s(cluster, wait))
    return waits


def unprepared_nodes(cluster: Cluster, name: str, app: ClusterApp) -> list[str]:
    """The live nodes that may have to run an app's target release, and lack it."""
    releases = cluster.releases.get(name, {})
    return [
        node
        for node in sorted(cluster.nodes)
        if cluster.lives(node)
        and not cluster.has_prepared(node, name, app.goal)
        and any(to_prepare(cluster.nodes[node], app, None, releases))
    ]


def overdue(
    cluster: Cluster, apps: Mapping[str, ClusterApp], waits: Mapping[Wait, float], now: float
) -> dict[str, dict[str, str]]:
    """Describe the waits that have expired, by app and node."""
    reasons: dict[str, dict[str, str]] = {}
    for wait, deadline in waits.items():
        if now >= deadline:
            text = f"the release was not prepared within {span(_limit_s(cluster, wait))}"
            error = cluster.preparation_error(wait.node, wait.app, apps[wait.app].goal)
            reasons.setdefault(wait.app, {})[wait.node] = f"{text}: {error}" if error else text
    return reasons


def _limit_s(cluster: Cluster, wait: Wait) -> float:
    if cluster.nodes[wait.node].edge:
        return EDGE_FAILING_S if wait.is_failing else EDGE_BUSY_S
    return SERVER_FAILING_S if wait.is_failing else SERVER_BUSY_S
