"""Compares the desired state of each cluster app with the state that the nodes report. Pure.

An assignment proves nothing: an instance counts only if a live node reports it. Whether a reported instance is ready is
part of that node's own status. The differences become faults (`model/health/conditions.py`):

    missing:APP[:NODE]    no live node has an instance; NODE is the node that it is assigned to
    doubled:APP:NODE      a node still runs a service instance that has moved to another
    prepare:APP:NODE      a node keeps failing to prepare the release of a rollout
    outdated:APP:NODE     a node runs a release other than the intended one
    standby:APP:NODE      a node could not prepare the current release, so it could not take over
    detached:NODE         a node refuses its assignments

During a rollout both releases are intended, and only the instances that both declare are required.

Called by `system/cluster/apps/cluster_status.py`.
"""

from collections.abc import Collection, Iterator, Mapping
from functools import partial
from typing import NamedTuple

from msgspec import Struct

from headworks.core.cluster.handover import all_numbers
from headworks.core.cluster.own_assignment import staying_instances, to_prepare
from headworks.core.cluster.placement import matches
from headworks.core.cluster.view import EMPTY_REPORT, Cluster
from headworks.foundation.sizes import first_few
from headworks.model.cluster.assignments import LATER, PlacedUnit, Units, instance_names
from headworks.model.cluster.placement import Here
from headworks.model.health.conditions import Condition
from headworks.names import unit_of

NAMED_MAX = 5  # instances in the text of a fault

_fault = partial(Condition, command="hw app ls", cluster_wide=True)


class NodeRelease(Struct, frozen=True):
    """An app on one node, according to the node's last report. `release` is null if the node runs none of it.
    `error`: why the node cannot run the current release.
    """

    release: str | None
    number: int | None
    instances: list[str]
    up: bool
    error: str = ""


class MissingInstance(NamedTuple):
    """A desired instance that no live node reports. `node` is empty if it is not assigned."""

    instance: str
    node: str
    reason: str


def node_releases(cluster: Cluster, app: str) -> dict[str, NodeRelease]:
    """The nodes that run an app, are assigned to it, or failed to prepare it."""
    nodes = {}
    for node in sorted(cluster.nodes):
        number, is_up = cluster.report(node, app).release, cluster.lives(node)
        error = _error(cluster, app, node) if is_up else ""
        if cluster.share(node, app) is not None or (is_up and number) or error:
            name = _release_name(cluster, app, number) if number else None
            instances = instance_names(cluster.reported_units(node, app))
            nodes[node] = NodeRelease(name, number or None, instances, is_up, error)
    return nodes


def missing_instances(cluster: Cluster, app: str) -> Iterator[MissingInstance]:
    """The desired instances of an app that run nowhere. A stopped app has none."""
    state = cluster.apps[app]
    current, goal = cluster.release(app, state.current), cluster.release(app, state.goal)
    if current is None or goal is None or (state.hold is not None and state.hold.held):
        return
    if current.alone and state.rollout is not None:
        return  # its node runs it as a local app, and may not report it yet
    reported = _by_unit({node: cluster.reported_units(node, app) for node in cluster.nodes if cluster.lives(node)})
    assigned = _by_unit({node: assignment.units for node in cluster.nodes if (assignment := cluster.share(node, app))})
    for name in sorted(current.units.keys() & goal.units.keys()):
        unit, actual, desired = current.units[name], reported.get(name, {}), assigned.get(name, {})
        if unit.node is not None and unit.node.every and not current.alone:
            for node in sorted(_required_nodes(cluster, app, unit, desired) - actual.keys()):
                reason = state.reasons.get(f"{name}@{node}") or _why_absent(cluster, app, node)
                yield MissingInstance(name, node, reason)
            continue
        for number in sorted(all_numbers(unit) & all_numbers(goal.units[name])):
            if not _hosting_node(actual, number):
                instance, node = f"{name}.{number}" if number else name, _hosting_node(desired, number)
                reason = _why_absent(cluster, app, node) if node else state.reasons.get(instance, "no node is assigned")
                yield MissingInstance(instance, node, reason)


def faults(cluster: Cluster) -> Iterator[Condition]:
    """Every difference between the desired and the reported state, missing instances first."""
    for app in sorted(cluster.apps):
        by_node: dict[str, list[MissingInstance]] = {}
        for missing in missing_instances(cluster, app):
            by_node.setdefault(missing.node, []).append(missing)
        for node, instances in by_node.items():
            yield _missing_fault(cluster, app, node, instances)
        for node in filter(cluster.lives, sorted(cluster.nodes)):
            yield from filter(None, [_doubled_fault(cluster, app, node), _preparation_fault(cluster, app, node)])
            fault = _outdated_fault(cluster, app, node)
            if fault is None and node not in by_node:
                fault = _standby_fault(cluster, app, node)
            if fault is not None:
                yield fault
    for node in filter(cluster.lives, sorted(cluster.nodes)):
        if reason := cluster.reports.get(node, EMPTY_REPORT).refuses:
            text = f"node {node} ignores its assignments in the cluster store because {reason}"
            yield _fault(f"detached:{node}", text, command="hw node ls")


def _missing_fault(cluster: Cluster, app: str, node: str, instances: list[MissingInstance]) -> Condition:
    names = [missing.instance for missing in instances]
    subject = _subject(app, names)
    units = tuple(sorted({f"{app}/{unit_of(name)}" for name in names}))
    if not node:
        return _fault(f"missing:{app}", f"{subject} not running on any node: {instances[0].reason}", affects=units)
    text = f"{subject} missing on {node}: {instances[0].reason}"
    return _fault(f"missing:{app}:{node}", text, _fix_hint(cluster, app, node), affects=units)


def _subject(app: str, names: list[str]) -> str:
    listed = first_few(names, NAMED_MAX)
    return f"instances {listed} of {app} are" if len(names) > 1 else f"instance {listed} of {app} is"


def _doubled_fault(cluster: Cluster, app: str, node: str) -> Condition | None:
    """During a handover, both nodes are assigned the instance. A task stays until it has been handed over."""
    state, assignment = cluster.apps[app], cluster.share(node, app)
    current, goal = cluster.release(app, state.current), cluster.release(app, state.goal)
    if current is None or goal is None or (state.hold is not None and state.hold.held):
        return None
    names, hosts = [], set[str]()
    for name, numbers in cluster.reported_units(node, app).items():
        if name not in current.units or name not in goal.units or goal.units[name].kind != "service":
            continue
        staying = staying_instances(numbers, assignment.units.get(name, ()) if assignment is not None else ())
        for number in () if staying == numbers else sorted(set(numbers or (0,)) - set(staying or ())):
            others = (other for other in cluster.nodes if other != node and cluster.lives(other))
            reported = {other: cluster.reported_units(other, app).get(name, ()) for other in others}
            if host := _hosting_node(reported, number):
                names.append(f"{name}.{number}" if number else name)
                hosts.add(host)
    if not names:
        return None
    text = f"{_subject(app, names)} running on {', '.join(sorted(hosts))} and still on {node}"
    fix = f"Check `hw status --node {node}`, or stop the surplus with `hw stop {app}/{names[0]}@{node}`."
    units = tuple(sorted({f"{app}/{unit_of(name)}" for name in names}))
    return _fault(f"doubled:{app}:{node}", text, fix, affects=units)


def _preparation_fault(cluster: Cluster, app: str, node: str) -> Condition | None:
    """Other errors end the rollout at once, or concern a standby node."""
    state = cluster.apps[app]
    request, error = cluster.reports.get(node, EMPTY_REPORT).cannot.get(app, {}).get(state.goal, ("", ""))
    if state.rollout is None or state.goal == state.current or request != LATER:
        return None
    text = f"node {node} cannot prepare {app} {_release_name(cluster, app, state.goal)}: {error}"
    fix = f"Fix the cause on {node}; the node retries automatically."
    return _fault(f"prepare:{app}:{node}", text, fix, affects=(app,))


def untested_units(cluster: Cluster, app: str, with_tests: Collection[str] = ()) -> list[str]:
    """The services of the current release whose first run is still to come on some node.

    `with_tests` are its units that have smoke tests. They are untested if only nodes that are down would run them.
    """
    number, untested, skipped = cluster.apps[app].current, set[str](), set[str]()
    for node in cluster.nodes:
        if (assignment := cluster.share(node, app)) is None:
            continue
        if (report := cluster.report(node, app)).release == number:
            untested |= set(report.untested) - set(report.failing)
        elif not cluster.lives(node):
            skipped |= assignment.units.keys() - _unchanged_units(cluster, app, report.release)
    return sorted(untested | (skipped.intersection(with_tests) - cluster.verified_units(app, number)))


def _unchanged_units(cluster: Cluster, app: str, since: int) -> set[str]:
    old, new = cluster.release(app, since), cluster.release(app, cluster.apps[app].current)
    if old is None or new is None:
        return set()
    return {
        name for name, unit in new.units.items() if unit.run and name in old.units and old.units[name].run == unit.run
    }


def _outdated_fault(cluster: Cluster, app: str, node: str) -> Condition | None:
    state, actual = cluster.apps[app], cluster.report(node, app).release
    intended = (state.current,) if state.rollout is None else (state.rollout.old, state.rollout.new)
    if not actual or actual in intended:
        return None
    expected = f"instead of {_release_name(cluster, app, state.goal)}" if state.goal else "although it was removed"
    text = f"node {node} runs {app} {_release_name(cluster, app, actual)} {expected}: {_why_absent(cluster, app, node)}"
    return _fault(f"outdated:{app}:{node}", text, _fix_hint(cluster, app, node), affects=(app,))


def _standby_fault(cluster: Cluster, app: str, node: str) -> Condition | None:
    if cluster.nodes[node].draining or not (error := _error(cluster, app, node)):
        return None
    text = f"node {node} cannot take over {app} {_release_name(cluster, app, cluster.apps[app].current)}: {error}"
    return _fault(f"standby:{app}:{node}", text, _fix_hint(cluster, app, node), affects=(app,))


def _error(cluster: Cluster, app: str, node: str) -> str:
    """Why a node failed to prepare or start the current release; empty if it did not fail, or does not need it."""
    state = cluster.apps[app]
    if cluster.report(node, app).release in (state.current or None, state.goal or None):
        return ""
    if not any(to_prepare(cluster.nodes[node], state, None, cluster.releases.get(app, {}))):
        return ""
    return cluster.preparation_error(node, app, state.current) or cluster.upgrade_error(node, app, state.current)


def _why_absent(cluster: Cluster, app: str, node: str) -> str:
    """Why a node does not run its assignment."""
    goal = cluster.apps[app].goal
    if not cluster.lives(node):
        return "the node is down"
    if cluster.reports.get(node, EMPTY_REPORT).refuses:
        return "the node ignores its assignments"
    if error := _error(cluster, app, node):
        return error
    if cluster.report(node, app).state == "upgrading":
        return "the node is still deploying"
    if goal and not cluster.has_prepared(node, app, goal):
        return f"the node is {'offline or ' if cluster.nodes[node].edge else ''}still preparing the release"
    return "the node has not applied its assignment yet"


def _fix_hint(cluster: Cluster, app: str, node: str) -> str:
    if not cluster.lives(node) or not _error(cluster, app, node):
        return ""
    current = cluster.apps[app].current
    if cluster.preparation_error(node, app, current):
        return f"Fix the cause on {node}; the node retries automatically."
    retry = f"Fix the cause on {node}, then run `hw upgrade {app} {_release_name(cluster, app, current)}`."
    return f"{retry} If the release is at fault, run `hw rollback {app}`."


def _required_nodes(cluster: Cluster, app: str, unit: PlacedUnit, assigned: Mapping[str, Here]) -> set[str]:
    """The live nodes that must run a unit with `node: every`."""
    required = set(filter(cluster.lives, assigned))
    if cluster.apps[app].rollout is None and unit.node is not None:
        required |= {name for name, node in cluster.nodes.items() if node.is_open and matches(unit.node, node)}
    return required


def _by_unit(by_node: Mapping[str, Units]) -> dict[str, dict[str, Here]]:
    by_unit: dict[str, dict[str, Here]] = {}
    for node, units in by_node.items():
        for unit, numbers in units.items():
            by_unit.setdefault(unit, {})[node] = numbers
    return by_unit


def _hosting_node(by_node: Mapping[str, Here], number: int) -> str:
    """A node that has the instance with this number; empty if there is none."""
    return next((node for node, numbers in by_node.items() if numbers is None or number in numbers), "")


def _release_name(cluster: Cluster, app: str, number: int) -> str:
    release = cluster.release(app, number)
    return release.name if release is not None else f"#{number}"  # the cluster store keeps only recent releases
