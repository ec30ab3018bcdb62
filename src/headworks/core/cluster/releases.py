"""Rolls a release out node by node, and rolls all nodes back if one fails.

    requested ─► prepared on all nodes ─► first node ─► second node ─► … ─► released
                    │ one fails               │ one rolls back
                    └──────► rolled back ◄────┴─ in reverse order

Nodes with migrations go first, then the node of the units without `node:`, which the others may need. On each node the
release goes through its waves and tests (`core/releases/upgrades.py`). A node that is down does not delay the others,
and gets the release when it recovers. A release that would leave a unit without any node is rejected at the start.

A service that did not run during the rollout is tested at its first start (`core/releases/trials.py`). If it fails,
all nodes roll back, unless another node has verified it.

Servers precede edge nodes (`fleet.py`), and canaries precede the other nodes of their role.

If a node waits for a unit on a later node, that node gets the release too, which prevents a deadlock.

Called by `leader.py`.
"""

import re
from collections.abc import Iterable, Mapping
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from headworks.core.cluster.fleet import unconfirmed_canary
from headworks.core.cluster.stop_first import old_copies
from headworks.core.cluster.view import EMPTY_REPORT, Cluster
from headworks.core.releases.release_history import cluster_history, rollback_target, with_result
from headworks.model.cluster.assignments import BY, LATER, ClusterApp, Ended, NodeRollout, Units
from headworks.model.cluster.fleet import is_canary
from headworks.names import app_of

NAMED_MAX = 5  # nodes listed in a message
ROLLBACK_SUFFIX = ".back"  # suffix of `AppAssignment.request` during a rollback


class AppView(Struct, frozen=True):
    """One app. `targets` is the placement of its target release by node, and `reasons` explains misplaced instances."""

    name: str
    app: ClusterApp
    cluster: Cluster
    targets: Mapping[str, Units]
    reasons: Mapping[str, str] = {}


def begin(cluster: Cluster, name: str) -> ClusterApp:
    """Begin the requested rollout, or apply a pause or cancellation to the one in progress."""
    app, desired = cluster.apps.get(name, ClusterApp()), cluster.wanted.get(name)
    if desired is None:
        return app
    if (rollout := app.rollout) is not None:
        if desired.request != rollout.request or rollout.is_back:
            return app
        if desired.cancelled:
            rollout = replace(rollout, is_back=True, reason=f"cancelled by {desired.cancelled}")
        return replace(app, rollout=replace(rollout, paused=desired.paused))
    if desired.request == app.taken:
        return _after_late_failure(cluster, name, app)
    app = replace(app, current=app.current or desired.before)
    rollout = NodeRollout(app.current, desired.release, desired.request, desired.by)
    if desired.is_back:
        rollout = NodeRollout(
            desired.release, app.current, desired.request, desired.by, tuple(cluster.holders(name)), is_back=True,
            is_asked_back=True, reason=f"asked by {desired.by}",
        )  # fmt: skip
    return replace(app, rollout=rollout, taken=desired.request)


def _after_late_failure(cluster: Cluster, name: str, app: ClusterApp) -> ClusterApp:
    """Begin a rollback if a first run has failed. It continues the request that activated the release, so that nodes
    which have rolled back by themselves do not try the release again.
    """
    for node in sorted(cluster.reports.keys() & cluster.nodes.keys()):
        failure = cluster.report(node, name).late_failure
        if failure is None or failure.release != app.current:
            continue
        if failure.unit in cluster.verified_units(name, app.current):
            continue  # the failure is specific to this node
        if (target := rollback_target(cluster_history(app, cluster.releases.get(name, {})))) is not None:
            reached, reason = tuple(cluster.holders(name)), f"{node}: {failure.reason}"
            rollout = NodeRollout(target, app.current, app.request, BY, reached, is_back=True, reason=reason)
            return replace(app, rollout=rollout)
    return app


def is_rejected(app: ClusterApp, number: int) -> bool:
    """Whether a release is being rolled back after a failure or a cancellation, or its last rollout ended that way."""
    if (rollout := app.rollout) is not None and rollout.new == number:
        return rollout.is_back and not rollout.is_asked_back
    last = next((result for result in reversed(app.ended) if result.tried == number), None)
    return last is not None and bool(last.reason) and number != app.current


def is_held(cluster: Cluster, name: str, app: ClusterApp, now: float) -> ClusterApp:
    """Stop or start an app as requested. The request completes once all live nodes with the app confirm it."""
    hold = cluster.holds.get(name)
    if hold is None or any(result.request == hold.request for result in app.ended):
        return app
    if app.hold != hold:
        return replace(app, hold=hold)
    live_nodes = [node for node in cluster.holders(name) if cluster.lives(node)]
    if not all(cluster.has_assignment(node) and cluster.report(node, name).held == hold.held for node in live_nodes):
        return app
    text = f"{name} is stopped (start it with `hw app start {name}`)" if hold.held else f"{name} is started"
    ended = Ended(hold.request, 0, app.current, now, text=text)
    return replace(app, ended=with_result(app.ended, ended))


def advance(view: AppView, now: float) -> ClusterApp:
    """Advance a rollout by one step, if possible. `now` is the wall-clock time."""
    rollout = view.app.rollout
    if rollout is None or rollout.paused:
        return view.app
    if rollout.is_asked_back and (joining := _joining_rollback(view, rollout)):
        order = (*_rollback_order(view, rollout), *joining)
        return replace(view.app, rollout=replace(rollout, reached=order))
    if rollout.is_back and (order := _rollback_order(view, rollout)) != rollout.reached:
        return replace(view.app, rollout=replace(rollout, reached=order))
    if not rollout.is_back or rollout.is_asked_back:
        if reason := _placement_error(view, rollout):
            return _end_rollout(view.app, rollout, view.app.current, reason, now, has_place=False)
        waits, error = _unprepared_nodes(view, rollout)
        if error and rollout.is_back:  # nothing has changed yet, and nothing will
            return _end_rollout(view.app, rollout, rollout.new, error, now)
        if error:
            return _begin_rollback(view.app, rollout, error)
        if waits:
            return _waiting(view.app, rollout, _preparation_status(waits))
    return _advance_rollback(view, rollout, now) if rollout.is_back else _advance_rollout(view, rollout, now)


def _joining_rollback(view: AppView, rollout: NodeRollout) -> list[str]:
    """At the start of a rollback, the nodes that lack the app and get instances of it. They go first."""
    cluster = view.cluster
    assignments = {
        node: assignment for node in cluster.nodes if (assignment := cluster.share(node, view.name)) is not None
    }
    if any(assignment.release == rollout.old for assignment in assignments.values()):
        return []
    nodes = sorted(view.targets.keys() - assignments.keys() - set(rollout.reached))
    return [node for node in nodes if cluster.lives(node) and not _cannot_roll_back(view, rollout, node)]


def _rollback_order(view: AppView, rollout: NodeRollout) -> tuple[str, ...]:
    """Order `reached`, whose last node rolls back first. Nodes that regain removed units precede the others, which may
    depend on those units, and nodes that lose the app go last. The order stays fixed while the last node is changing
    its release.
    """
    old, new = (view.cluster.release(view.name, number) for number in (rollout.old, rollout.new))
    assignments = (view.cluster.share(node, view.name) for node in rollout.reached[-1:])
    if (
        old is None
        or new is None
        or any(assignment is None or assignment.release == rollout.old for assignment in assignments)
    ):
        return rollout.reached
    if any(view.cluster.report(node, view.name).state != "runs" for node in rollout.reached[-1:]):
        return rollout.reached
    restored = {name for name, unit in old.units.items() if name not in new.units and unit.migration is None}

    def rank(node: str) -> tuple[bool, int]:
        units = view.targets.get(node, {})
        return rollout.is_asked_back and bool(units), len(restored.intersection(units))

    return tuple(sorted(rollout.reached, key=rank))


def _placement_error(view: AppView, rollout: NodeRollout) -> str:
    """Why the release would stop a running unit, because no node can take any of its instances.

    Empty otherwise, or once a node has the release. A unit that has never run may wait for a node.
    """
    assignments = [
        assignment for node in view.cluster.nodes if (assignment := view.cluster.share(node, view.name)) is not None
    ]
    new = view.cluster.release(view.name, rollout.goal)
    if new is None or any(assignment.release == rollout.goal for assignment in assignments):
        return ""
    placed = {name for units in view.targets.values() for name in units}
    missing = [name for name, unit in new.units.items() if unit.instances != 0 and name not in placed]
    runs = {name for assignment in assignments for name in assignment.units}
    for name in missing:
        if name in runs or (runs and not placed):
            reasons = (reason for instance, reason in view.reasons.items() if re.split("[.@]", instance)[0] == name)
            return f"cannot place {name}: {next(reasons, 'no nodes are available')}"
    return ""


def _waiting(app: ClusterApp, rollout: NodeRollout, waits: str) -> ClusterApp:
    return app if rollout.waits == waits else replace(app, rollout=replace(rollout, waits=waits))


def _preparation_status(waits: Mapping[str, str]) -> str:
    """Describe the preparation errors, or else list the nodes that are still preparing."""
    errors = [f"{node} cannot prepare the release yet: {reason}" for node, reason in waits.items() if reason]
    return "; ".join(errors[:NAMED_MAX]) or f"preparing the release on {', '.join([*waits][:NAMED_MAX])}"


def _unprepared_nodes(view: AppView, rollout: NodeRollout) -> tuple[dict[str, str], str]:
    """Return the nodes that are still preparing the release, with any transient errors, and the first fatal error."""
    waits = dict[str, str]()
    for node, units in sorted(view.targets.items()):
        report = view.cluster.reports.get(node, EMPTY_REPORT)
        if not units or not view.cluster.lives(node) or rollout.goal in report.has.get(view.name, ()):
            continue
        request, reason = report.cannot.get(view.name, {}).get(rollout.goal, ("", ""))
        if reason and request == rollout.request:
            return waits, f"{node}: {reason}"
        if overdue := view.cluster.overdue.get(view.name, {}).get(node):
            return waits, f"{node}: {overdue}"
        waits[node] = reason if request == LATER else ""
    return waits, ""


def _advance_rollout(view: AppView, rollout: NodeRollout, now: float) -> ClusterApp:
    busy = [
        node for node in rollout.reached if view.cluster.lives(node) and not _has_converged(view, node, rollout.new)
    ]
    reports = {node: view.cluster.report(node, view.name) for node in busy}
    for node, report in reports.items():
        if report.tried == rollout.request and report.failed and report.state == "runs":
            return _begin_rollback(view.app, rollout, f"{node}: {report.failed}")
    if (canary := unconfirmed_canary(view.cluster, view.name, rollout)) and not view.cluster.lives(canary):
        return _begin_rollback(view.app, rollout, f"the canary {canary} went offline during its update")
    if task := _stranded_migration(view, rollout):
        return _begin_rollback(view.app, rollout, f"no available node can run the release task {task}")
    remaining = [node for node in _rollout_order(view) if node not in rollout.reached]
    if busy:
        needed = {unit for report in reports.values() for unit in report.waits_for}
        incoming = {unit for node in busy if not reports[node].waits_for for unit in view.targets.get(node, ())}
        remaining = [node for node in remaining if not (needed - incoming).isdisjoint(view.targets.get(node, ()))]
        if not remaining:
            return _waiting(view.app, rollout, _unfinished_move(view, rollout, busy) or f"deploying to {busy[-1]}")
    if remaining:
        return replace(view.app, rollout=replace(rollout, reached=(*rollout.reached, remaining[0]), waits=""))
    if move := _unfinished_move(view, rollout, view.targets):
        return _waiting(view.app, rollout, move)
    return _end_rollout(view.app, rollout, rollout.new, "", now)


def _unfinished_move(view: AppView, rollout: NodeRollout, nodes: Iterable[str]) -> str:
    """Describe an old copy whose exit one of these nodes awaits; empty if there is none."""
    for node in filter(view.cluster.lives, nodes):
        for unit, other in old_copies(view.cluster, view.name, rollout, node, view.targets.get(node, {})):
            return f"waiting for {unit} to stop on {other}"
    return ""


def _migrations(view: AppView) -> dict[str, int]:
    """Return the migrations that the rollout has to run, with their sequence numbers."""
    old, new = (view.cluster.release(view.name, number) for number in (view.app.current, view.app.goal))
    before = {name: unit.run for name, unit in old.units.items()} if old is not None else {}
    return {
        name: unit.migration
        for name, unit in (new.units.items() if new is not None else ())
        if unit.migration is not None and unit.instances != 0 and unit.run != before.get(name)
    }


def _stranded_migration(view: AppView, rollout: NodeRollout) -> str:
    """Return a migration that has not succeeded and has no live node. Other nodes must not proceed without it."""
    cluster = view.cluster
    lost = [node for node in rollout.reached if not cluster.lives(node)]
    if lost and cluster.report(lost[0], view.name).release == rollout.new:
        return ""  # nodes with migrations go first, and this one finished before it failed
    placed = {name for node, units in view.targets.items() if cluster.lives(node) for name in units}
    return next((name for name in _migrations(view) if name not in placed), "")


def _advance_rollback(view: AppView, rollout: NodeRollout, now: float) -> ClusterApp:
    """Roll the nodes back in reverse order. One that fails does not stop the others."""
    if not rollout.reached:
        if move := _unfinished_move(view, rollout, view.targets):
            return _waiting(view.app, rollout, move)
        if rollout.is_asked_back:
            return _end_rollback(view, rollout, now) if rollout.old else _end_removal(view, rollout, now)
        return _end_rollout(view.app, rollout, rollout.old, rollout.reason, now)
    node = rollout.reached[-1]
    if (
        view.cluster.lives(node)
        and not _has_converged(view, node, rollout.old)
        and not _cannot_roll_back(view, rollout, node)
    ):
        return _waiting(view.app, rollout, f"rolling back on {node}")
    return replace(view.app, rollout=replace(rollout, reached=rollout.reached[:-1], waits=""))


def _end_removal(view: AppView, rollout: NodeRollout, now: float) -> ClusterApp:
    """A removal is complete when the app's processes have exited on all live nodes."""
    for node in filter(view.cluster.lives, sorted(view.cluster.reports)):
        for instance in view.cluster.reports[node].ending:
            if app_of(instance) == view.name:
                return _waiting(view.app, rollout, f"waiting for {instance} to stop on {node}")
    return _end_rollout(view.app, rollout, 0, "", now)


def _end_rollback(view: AppView, rollout: NodeRollout, now: float) -> ClusterApp:
    """A requested rollback is complete only if the services that it has changed or moved are ready."""
    old, new = (view.cluster.release(view.name, number) for number in (rollout.old, rollout.new))
    text = ""
    for node in filter(view.cluster.lives, sorted(view.targets)):
        report = view.cluster.report(node, view.name)
        for unit in sorted(report.unready.keys() & view.targets[node].keys()):
            if old is None or (new is not None and old.units.get(unit) == new.units.get(unit)):
                continue
            if unit in report.starting:
                return _waiting(view.app, rollout, f"waiting for {unit} to become ready on {node}")
            text = text or f"the rollback of {view.name} to {old.name} is incomplete on {node}: {report.unready[unit]}"
    app = _end_rollout(view.app, rollout, rollout.old, "", now)
    return replace(app, ended=(*app.ended[:-1], replace(app.ended[-1], text=text)))


def _cannot_roll_back(view: AppView, rollout: NodeRollout, node: str) -> bool:
    report = view.cluster.report(node, view.name)
    has_failed = report.tried == f"{rollout.request}{ROLLBACK_SUFFIX}" and report.failed and report.state == "runs"
    is_overdue = node in view.cluster.overdue.get(view.name, ())
    return bool(has_failed or is_overdue or view.cluster.preparation_error(node, view.name, rollout.old))


def _has_converged(view: AppView, node: str, release: int) -> bool:
    """Whether a node has converged on a release, or has removed the app if nothing is assigned to it."""
    assignment, report = view.cluster.share(node, view.name), view.cluster.report(node, view.name)
    if report.state != "runs":
        return False
    if assignment is None:
        return not view.targets.get(node) and not report.release
    return assignment.release == release == report.release


def _begin_rollback(app: ClusterApp, rollout: NodeRollout, reason: str) -> ClusterApp:
    return replace(app, rollout=replace(rollout, is_back=True, reason=reason))


def _end_rollout(
    app: ClusterApp, rollout: NodeRollout, release: int, reason: str, now: float, *, has_place: bool = True
) -> ClusterApp:
    """End the rollout with all nodes on `release`. `reason` explains why that is not the requested one."""
    tried = rollout.old if rollout.is_asked_back else rollout.new
    end = Ended(rollout.request, tried, release, now, reason, nodes=len(rollout.reached), has_place=has_place)
    ended = with_result(app.ended, end)
    request = app.request
    if release != app.current:
        request = f"{rollout.request}{ROLLBACK_SUFFIX}" if rollout.is_back else rollout.request
    return replace(app, current=release, request=request, rollout=None, ended=ended)


def _rollout_order(view: AppView) -> list[str]:
    """The live nodes that run the app or will, in rollout order.

    Nodes that only lose instances go last, when those are ready elsewhere.
    """
    cluster, release = view.cluster, view.cluster.release(view.name, view.app.goal)
    live_nodes = [node for node in cluster.nodes if cluster.lives(node)]
    affected = [node for node in live_nodes if view.targets.get(node) or cluster.report(node, view.name).release]
    migrations = _migrations(view)

    def rank(node: str) -> tuple[bool, float, bool, bool, bool, str]:
        units = view.targets.get(node, {})
        first = min((sequence for name, sequence in migrations.items() if name in units), default=inf)
        member, is_home = cluster.nodes[node], release is not None and node == release.home
        return not units, first, member.edge, not is_canary(member.labels), not is_home, node

    return sorted(affected, key=rank)
