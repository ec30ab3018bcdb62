"""Orders the moves of a rollout that must not overlap: those of stages, and of movable single services. Pure.

    the turn of the new node comes ─► the old node stops its copy ─► the new node gets the instance

Until its turn comes, the instance keeps running on the old node. Singletons have their lease for this. A service
that both releases pin to one node moves without downtime instead.

Called by `handover.py`, which builds the assignments, and `releases.py`, which ends no rollout in the middle of a move.
"""

from collections.abc import Iterator

from headworks.core.cluster.view import EMPTY_REPORT, Cluster
from headworks.model.cluster.assignments import NodeRollout, PlacedUnit, Units
from headworks.model.cluster.placement import Here, may_move
from headworks.names import number_of, unit_of


def stops_first(cluster: Cluster, app: str, rollout: NodeRollout | None, unit: str) -> bool:
    """Whether the old copy of a moving instance must exit before the new one starts."""
    if rollout is None:
        return False
    old, new = cluster.release(app, rollout.old), cluster.release(app, rollout.new)
    if old is None or new is None or unit not in old.units or unit not in new.units:
        return False
    if old.alone:
        return False  # its node does not follow assignments yet
    versions = old.units[unit], new.units[unit]
    if not all(map(_is_ordinary_service, versions)):
        return False
    if any(version.is_stage for version in versions):
        return True
    return all(version.is_single for version in versions) and any(may_move(version.node) for version in versions)


def _is_ordinary_service(unit: PlacedUnit) -> bool:
    return unit.kind == "service" and not unit.exclusive and not (unit.node is not None and unit.node.every)


def overlaps(numbers: Here, other: Here) -> bool:
    """Whether two selections of a unit share an instance. An unnumbered unit does the work of all numbers."""
    if numbers == () or other == ():
        return False
    return numbers is None or other is None or not set(numbers).isdisjoint(other)


def old_copies(
    cluster: Cluster, app: str, rollout: NodeRollout | None, node: str, units: Units
) -> Iterator[tuple[str, str]]:
    """The unit and node of each copy that must exit before `node` may run these instances."""
    for unit, numbers in units.items():
        if stops_first(cluster, app, rollout, unit):
            others = (other for other in cluster.nodes if other != node and _can_stop(cluster, app, other))
            yield from ((unit, other) for other in others if _may_run(cluster, other, app, unit, numbers))


def _can_stop(cluster: Cluster, app: str, node: str) -> bool:
    """Waiting for any other node would leave the instance without a node for as long as its outage lasts."""
    is_skipped = node in cluster.silent or (cluster.nodes[node].edge and node in cluster.overdue.get(app, ()))
    return cluster.lives(node) and not is_skipped and cluster.nodes[node].stuck_with is None


def _may_run(cluster: Cluster, node: str, app: str, unit: str, numbers: Here) -> bool:
    assignment, report = cluster.share(node, app), cluster.report(node, app)
    if assignment is not None and overlaps(numbers, assignment.units.get(unit, ())):
        return True
    for instance in cluster.reports.get(node, EMPTY_REPORT).ending:
        number = number_of(instance)
        if unit_of(instance) == f"{app}/{unit}" and overlaps(numbers, None if number is None else (number,)):
            return True
    if not report.release:
        # After a failed first release, a node lists the exiting instances only once its assignment removes them.
        return app in cluster.reports.get(node, EMPTY_REPORT).apps and not cluster.has_assignment(node)
    return overlaps(numbers, cluster.reported_units(node, app).get(unit, ()))
