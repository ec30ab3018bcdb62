"""The leader's decisions: the release of each app, and the assignment of each node. Pure.

    members, reports, requests ─► releases.py ─► placement.py ─► handover.py ─► assignments

`decide` runs after each change, and again at `Plan.again_at`. It compares the desired state with the nodes' reports, so
a new leader needs only the cluster store, and a lost message causes only a delay.

Called by `system/cluster/apps/leader.py`. Read next: `own_assignment.py`, where a node applies its assignment.
"""

from collections.abc import Mapping, Set

from msgspec import Struct
from msgspec.structs import replace

from headworks.core.cluster import preparation
from headworks.core.cluster.fleet import with_pending, without_skipped
from headworks.core.cluster.handover import Handover, unassigned_units
from headworks.core.cluster.placement import place
from headworks.core.cluster.releases import AppView, advance, begin, is_held
from headworks.core.cluster.view import Cluster
from headworks.model.cluster.assignments import ClusterApp, NodeAssignment, Units
from headworks.model.cluster.placement import Assignments, Here, Node
from headworks.model.specs import UnitSpec
from headworks.model.state import Now
from headworks.names import app_of, split_app, split_instance

STEPS_MAX = 100  # per change; more indicates a bug
REASONS_MAX = 100  # per app

Specs = Mapping[tuple[str, int], dict[str, UnitSpec]]  # units as placement sees them, by app and release
Rest = tuple[Units, NodeAssignment]  # a node's target units, and the matching assignment


class Plan(Struct, frozen=True):
    """The app states and assignments to write. The next call receives this plan, and skips nodes that are `at_rest`."""

    apps: Mapping[str, ClusterApp] = {}
    shares: Mapping[str, NodeAssignment] = {}
    placed: Assignments | None = None
    specs: Specs = {}
    at_rest: Mapping[str, Rest] = {}
    waits: Mapping[preparation.Wait, float] = {}  # their deadlines
    next_deadline: float | None = None

    @property
    def again_at(self) -> float | None:
        """The monotonic time at which to decide again if nothing changes."""
        times = (self.placed.again_at if self.placed is not None else None, self.next_deadline)
        return min((at for at in times if at is not None), default=None)


def decide(cluster: Cluster, before: Plan, now: Now) -> Plan:
    """Compute the next plan from the cluster state and the previous plan."""
    placed, specs = before.placed or Assignments(_stored_placement(cluster)), before.specs
    goals = {name: app.goal for name, app in before.apps.items()}
    apps = {name: begin(cluster, name) for name in sorted(cluster.apps.keys() | cluster.wanted.keys())}
    placed = _with_unassigned(cluster, apps, placed)
    waits = preparation.deadlines(cluster, apps, before.waits, now.steady)
    cluster = replace(cluster, overdue=preparation.overdue(cluster, apps, waits, now.steady))
    for _ in range(STEPS_MAX):
        specs = {(name, app.goal): _specs(cluster, specs, name, app.goal) for name, app in apps.items()}
        units = {full: spec for app_specs in specs.values() for full, spec in app_specs.items()}
        changed = {name: app for name, app in apps.items() if goals.get(name) != app.goal}
        if kept := {name for name, app in changed.items() if name in goals and not _is_switching_release(app)}:
            placed = _with_previous_placement(cluster, placed, kept)
        replaced = {
            full
            for name, app in changed.items()
            if _is_switching_release(app)
            for full in _replaced_units(cluster, name, app)
        }
        goals = {name: app.goal for name, app in apps.items()}
        placed = place(units, _with_readiness(cluster, apps), placed, now.steady, replaced)
        targets = _targets(placed, {name for name, app in apps.items() if app.rollout is not None})
        reasons = _explain_misplaced(placed)
        views = [AppView(*item, cluster, targets.get(item[0], {}), reasons.get(item[0], {})) for item in apps.items()]
        after = {view.name: _step(view, now.wall) for view in views}
        if after == apps:
            break
        apps = after
    else:
        raise AssertionError("release planning does not converge")
    apps = {name: replace(app, reasons=reasons.get(name, {})) for name, app in apps.items()}
    assignments, at_rest = _node_assignments(cluster, apps, placed, before, now)
    next_deadline = min((at for at in waits.values() if at > now.steady), default=None)
    return Plan(apps, assignments, placed, specs, at_rest, waits, next_deadline)


def _step(view: AppView, now: float) -> ClusterApp:
    """Advance an app's hold and rollout, without waiting for offline edge nodes."""
    cluster = without_skipped(view.cluster, view.name, view.app.rollout)
    app = advance(replace(view, cluster=cluster, app=is_held(cluster, view.name, view.app, now)), now)
    return app if app.ended is view.app.ended else with_pending(cluster, view.name, app, view.targets)


def _with_readiness(cluster: Cluster, apps: Mapping[str, ClusterApp]) -> dict[str, Node]:
    """The nodes, with the apps that they cannot start. Apps in a rollout are exempt: the rollout waits for every target
    to prepare the release, and the first node to finish must not get all instances.
    """
    current = {name: app.current for name, app in apps.items() if app.current and not _is_switching_release(app)}
    nodes = {}
    for name, node in cluster.nodes.items():
        unready = frozenset(
            app
            for app, number in current.items()
            if not cluster.has_prepared(name, app, number) or cluster.upgrade_error(name, app, number)
        )
        unfit = frozenset(app for app in unready if cluster.preparation_error(name, app, current[app]))
        nodes[name] = replace(node, unready=unready, unfit=unfit)
    return nodes


def _node_assignments(
    cluster: Cluster, apps: Mapping[str, ClusterApp], placed: Assignments, before: Plan, now: Now
) -> tuple[dict[str, NodeAssignment], dict[str, Rest]]:
    """Return all assignments, and the nodes that are at rest. An unchanged assignment keeps its identity."""
    moving = {name for name, app in apps.items() if app.rollout is not None or app != before.apps.get(name)}
    handover = Handover(cluster, apps, placed.by_node, now.wall)
    assignments, at_rest = dict[str, NodeAssignment](), dict[str, Rest]()
    for name, node in cluster.nodes.items():
        target, written = placed.by_node[name], cluster.shares.get(name)
        rest = before.at_rest.get(name)
        if rest is None or rest[0] is not target or rest[1] is not written or rest[1].draining != node.draining:
            rest = None
        if rest is None or not moving.isdisjoint(rest[1].apps) or handover.brings(name):
            new = handover.share(name)
            assigned = written if written is not None and written == new else new
            has_inherited = any(assignment.has_inherited for assignment in assigned.apps.values())
            rest = (target, assigned) if _assigned_units(assigned) == target and not has_inherited else None
            assignments[name] = assigned
        else:
            assignments[name] = rest[1]
        if rest is not None:
            at_rest[name] = rest
    return assignments, at_rest


def _is_switching_release(app: ClusterApp) -> bool:
    """Whether an app is switching to another release, and has not abandoned the attempt."""
    return app.rollout is not None and (not app.rollout.is_back or app.rollout.is_asked_back)


def _replaced_units(cluster: Cluster, name: str, app: ClusterApp) -> set[str]:
    """The units that a release spreads again, because it replaces their processes; none once a node has it.

    Held and stopped units stay. So do those with a single instance, for which a move would only add downtime.
    """
    old, new = cluster.release(name, app.current), cluster.release(name, app.goal)
    assignments = (cluster.share(node, name) for node in cluster.nodes)
    if (
        old is None
        or new is None
        or any(assignment is not None and assignment.release == app.goal for assignment in assignments)
    ):
        return set()
    reports = (cluster.report(node, name) for node in cluster.nodes)
    held = {split_instance(instance)[0] for report in reports for instance in (*report.on_hold, *report.stopped)}
    held |= {unit for unit, placed in new.units.items() if placed.migration is not None}  # a move would delay it
    spread = {unit: spec for unit, spec in new.units.items() if unit in old.units and not spec.is_single}
    changed = {unit for unit, spec in spread.items() if spec.digest and spec.digest != old.units[unit].digest}
    return {f"{name}/{unit}" for unit in changed - held}


def _with_unassigned(cluster: Cluster, apps: Mapping[str, ClusterApp], placed: Assignments) -> Assignments:
    """Place the single instances of an app that is becoming a cluster app where they already run."""
    for node, by_app in unassigned_units(cluster, apps).items():
        known = {full for units in placed.by_node.values() for full in units}
        added: dict[str, Here] = {
            f"{name}/{unit}": None if spec.instances is None else (1,)
            for name, running in by_app.items()
            if (goal := cluster.release(name, apps[name].goal)) is not None
            for unit, spec in goal.units.items()
            if unit in running and spec.is_single and f"{name}/{unit}" not in known
        }
        if added:
            placed = Assignments({**placed.by_node, node: {**placed.by_node.get(node, {}), **added}})
    return placed


def _with_previous_placement(cluster: Cluster, placed: Assignments, names: Set[str]) -> Assignments:
    """Reset the placement of apps that keep their release: instances stay put, and moves for the other are undone."""
    leaving: dict[str, set[int]] = {}  # on two nodes; they stay on the old one
    for assignment in cluster.shares.values():
        for app in names & assignment.apps.keys():
            for unit, placed_numbers in assignment.apps[app].leaving.items():
                leaving.setdefault(f"{app}/{unit}", set()).update(_numbers(placed_numbers))
    by_node = {}
    for node, units in placed.by_node.items():
        by_node[node] = {full: placed_numbers for full, placed_numbers in units.items() if app_of(full) not in names}
        assignment = cluster.shares.get(node, NodeAssignment())
        for app in sorted(names & assignment.apps.keys()):
            for unit, placed_numbers in assignment.apps[app].units.items():
                incoming = leaving.get(f"{app}/{unit}", set()) - _numbers(assignment.apps[app].leaving.get(unit, ()))
                if numbers := _numbers(placed_numbers) - incoming:
                    by_node[node][f"{app}/{unit}"] = None if placed_numbers is None else tuple(sorted(numbers))
    return Assignments(by_node)


def _numbers(numbers: Here) -> set[int]:
    return {0} if numbers is None else set(numbers)


def _stored_placement(cluster: Cluster) -> dict[str, dict[str, Here]]:
    """Reconstruct the placement from the stored assignments, for a new leader."""
    by_node = {}
    for node, assigned in cluster.shares.items():
        units = _assigned_units(assigned)
        for name, leaving in (
            (f"{app}/{unit}", numbers)
            for app, assignment in assigned.apps.items()
            for unit, numbers in assignment.leaving.items()
        ):
            numbers = () if leaving is None else tuple(number for number in units[name] or () if number not in leaving)
            units = {**units, name: numbers}
        by_node[node] = {name: numbers for name, numbers in units.items() if numbers != ()}
    return by_node


def _assigned_units(assigned: NodeAssignment) -> dict[str, Here]:
    """The units of an assignment, by full name."""
    return {
        f"{app}/{unit}": numbers
        for app, assignment in assigned.apps.items()
        for unit, numbers in assignment.units.items()
    }


def _specs(cluster: Cluster, cache: Specs, name: str, number: int) -> dict[str, UnitSpec]:
    """The units of a release. The objects are cached, so that placement examines only new ones."""
    if (cached := cache.get((name, number))) is not None:
        return cached
    if (release := cluster.release(name, number)) is None:
        return {}
    units = release.units.items()
    if release.alone:
        return {f"{name}/{unit}": replace(placed, node=None).spec(name, unit, release.home) for unit, placed in units}
    return {f"{name}/{unit}": placed.spec(name, unit, release.home) for unit, placed in units}


def _targets(placed: Assignments, names: Set[str]) -> dict[str, dict[str, dict[str, Here]]]:
    """The target units of these apps, by app and node."""
    targets: dict[str, dict[str, dict[str, Here]]] = {name: {} for name in names}
    for node, assignment in placed.by_node.items() if names else ():
        for full, numbers in assignment.items():
            app, unit = split_app(full)
            if app in targets:
                targets[app].setdefault(node, {})[unit] = numbers
    return targets


def _explain_misplaced(placed: Assignments) -> dict[str, dict[str, str]]:
    """Why instances are not where they should be, by app and instance."""
    reasons: dict[str, dict[str, str]] = {}
    for full, reason in sorted(placed.reasons.items()):
        app, instance = split_app(full)
        if len(app_reasons := reasons.setdefault(app, {})) < REASONS_MAX:
            app_reasons[instance] = reason
    return reasons
