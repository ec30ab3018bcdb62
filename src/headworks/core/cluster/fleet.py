"""Rollouts to edge nodes, which may be offline. Pure.

An edge node's heartbeat expires only after minutes. While the leader waits for such a node, the node therefore checks
in every few seconds (`system/cluster/fleet/check_ins.py`). If it stays silent, the rollout continues and reports it as
pending. So it does for a node that cannot prepare the release (`preparation.py`). Placement is unaffected, so silence
alone moves no instances.
"""

from collections.abc import Collection
from itertools import filterfalse

from msgspec.structs import replace

from headworks.core.cluster.own_assignment import to_prepare
from headworks.core.cluster.view import Cluster
from headworks.foundation.sizes import first_few
from headworks.model.cluster.assignments import UNPREPARED, ClusterApp, NodeRollout


def is_awaited(cluster: Cluster, node: str) -> bool:
    """Whether a request may be waiting for this node. The leader and the node must reach the same conclusion."""
    for name, app in cluster.apps.items():
        rollout, report = app.rollout, cluster.report(node, name)
        needs_release = any(to_prepare(cluster.nodes[node], app, None, cluster.releases.get(name, {})))
        is_holding = app.hold is not None and all(ended.request != app.hold.request for ended in app.ended)
        if is_holding and (needs_release or report.release):
            return True
        if rollout is None or rollout.paused:
            continue
        if rollout.is_back and (needs_release or report.release or node in rollout.reached):
            return True
        if needs_release and not cluster.has_prepared(node, name, app.goal):
            return True
        if node in rollout.reached and (report.release, report.state) != (app.goal, "runs"):
            return True
    return False


def without_skipped(cluster: Cluster, app: str, rollout: NodeRollout | None) -> Cluster:
    """The cluster with silent and overdue edge nodes marked as down. Losing the canary would fail the rollout."""
    skipped = cluster.silent | {node for node in cluster.overdue.get(app, ()) if cluster.nodes[node].edge}
    if not skipped:
        return cluster
    skipped -= {unconfirmed_canary(cluster, app, rollout)}
    return replace(
        cluster,
        nodes={name: replace(node, gone_at=0.0) if name in skipped else node for name, node in cluster.nodes.items()},
    )


def unconfirmed_canary(cluster: Cluster, app: str, rollout: NodeRollout | None) -> str:
    """The edge node that has started the release, if none has completed it and other edge nodes are to follow."""
    if rollout is None or rollout.is_back:
        return ""
    edges = {name for name, node in cluster.nodes.items() if node.edge}
    reports = {node: cluster.report(node, app) for node in rollout.reached if node in edges}
    if any((report.release, report.state) == (rollout.new, "runs") for report in reports.values()):
        return ""
    state, releases = ClusterApp(rollout=rollout), cluster.releases.get(app, {})
    if not any(any(to_prepare(cluster.nodes[node], state, None, releases)) for node in edges - reports.keys()):
        return ""
    return next((node for node, report in reports.items() if report.tried == rollout.request), "")


def with_pending(cluster: Cluster, name: str, app: ClusterApp, targets: Collection[str]) -> ClusterApp:
    """Record in the newest result of an app which skipped nodes have not applied it."""
    ended, pending = app.ended[-1], []
    edges = {node for node, member in cluster.nodes.items() if member.edge}
    servers = cluster.nodes.keys() - edges
    for node in sorted(filterfalse(cluster.lives, edges | (servers & set(targets)))):
        report = cluster.report(node, name)
        if app.hold is not None and app.hold.request == ended.request:
            is_applied = cluster.share(node, name) is None or report.held == app.hold.held
        else:
            is_applied = (report.release, report.state) == (app.current if node in targets else 0, "runs")
        if not is_applied:
            pending.append(node)
    if not pending:
        return app
    overdue = cluster.overdue.get(name, {}).keys() - cluster.silent
    text = first_few([node for node in pending if node not in overdue])
    if unprepared := first_few([node for node in pending if node in overdue]):
        text = f"{text} (offline) and " * bool(text) + f"{unprepared} {UNPREPARED}"
    confirmed = sum(cluster.report(node, name).release == app.current for node in targets)
    return replace(app, ended=(*app.ended[:-1], replace(ended, pending=text, nodes=min(ended.nodes, confirmed))))
