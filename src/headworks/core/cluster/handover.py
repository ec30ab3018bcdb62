"""Moves the nodes from their current assignments to the target placement without downtime.

`placement.py` decides where each instance belongs. A moving instance starts on its new node first, and leaves the old
one once it has been ready. A singleton leaves first, and its lease determines when the new node may start it. During a
rollout, each node switches to its new assignment in turn; until then it keeps its instances, and only takes over those
of failed nodes.

Called by `leader.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from headworks.core.cluster.releases import BACK
from headworks.core.cluster.view import NOTHING, Cluster
from headworks.model.assignments import AppAssignment, AppReport, ClusterApp, NodeAssignment, PlacedUnit, Units
from headworks.model.placement import Here, is_placed_singly
from headworks.names import split_app

WHOLE = frozenset({0})  # stands for a whole unit whose instances are not placed individually
Placed = Mapping[str, Units]  # the target units of each node, by full name


class _Mark(NamedTuple):
    """Accessors for an operator-set state (held, stopped or started) that moves with an instance."""

    in_report: Callable[[AppReport, float], tuple[str, ...]]
    in_share: Callable[[AppAssignment], tuple[str, ...]]


HELD = _Mark(lambda report, _: report.on_hold, lambda share: share.came_held)
STOPPED = _Mark(AppReport.stopped_at, lambda share: share.came_stopped)
STARTED = _Mark(lambda report, _: report.started, lambda share: share.came_started)


class _Turn(NamedTuple):
    """A node's current release, as in `AppAssignment`. `has_goal` is true if it is the app's target release."""

    release: int
    request: str
    has_goal: bool = True
    is_new: bool = False
    is_back: bool = False


def _turn(app: ClusterApp, node: str, share: AppAssignment | None) -> _Turn:
    rollout = app.rollout
    if rollout is None:
        return _Turn(app.current, app.request)
    if not rollout.is_back:
        reached = node in rollout.reached
        return _Turn(rollout.new, rollout.request, is_new=True) if reached else _Turn(rollout.old, app.request, False)
    is_joining = rollout.is_asked_back and (share is None or share.release == rollout.old)
    if node in rollout.reached[:-1] and not is_joining:
        return _Turn(rollout.new, app.request if rollout.is_asked_back else rollout.request, False)
    is_awaited = rollout.is_asked_back and node in rollout.reached  # without the app, it still waits for readiness
    return _Turn(rollout.old, f"{rollout.request}{BACK}", is_new=is_awaited, is_back=True)


class Handover:
    """Builds the assignments of nodes. `apps` is the new state of the apps, and `now` the wall-clock time."""

    def __init__(self, cluster: Cluster, apps: Mapping[str, ClusterApp], placed: Placed, now: float) -> None:
        self.cluster, self.apps, self.placed, self.now = cluster, apps, placed, now
        self._brought = _brought(cluster, apps)
        self._marked: dict[tuple[_Mark, str], set[str]] = {}  # for each app

    def brings(self, node: str) -> bool:
        """Whether a node runs an app that is not in any assignment yet."""
        return node in self._brought

    def share(self, node: str) -> NodeAssignment:
        """Compute a node's current assignment."""
        targets: dict[str, dict[str, Here]] = {}
        for full, here in self.placed.get(node, {}).items():
            app, unit = split_app(full)
            targets.setdefault(app, {})[unit] = here
        assignments, before = {}, self.cluster.shares.get(node, NodeAssignment())
        for name in sorted({*before.apps, *targets, *self._brought.get(node, ())} & self.apps.keys()):
            state = self.apps[name]
            turn = _turn(state, node, before.apps.get(name))
            target = targets.get(name, {})
            units = {unit_name: here for unit_name, here in self._units(name, node, turn, target) if here != ()}
            leaving = {
                unit_name: here
                for unit_name in units
                if (here := _without(units[unit_name], target.get(unit_name, ()))) != ()
            }
            if units:
                is_held = state.hold is not None and state.hold.held
                assignment = AppAssignment(
                    turn.release, units, turn.request, turn.is_new, turn.is_back, is_held, leaving
                )
                held, stopped, started = (
                    self._inherited(mark, node, name, assignment) for mark in (HELD, STOPPED, STARTED)
                )
                if turn.is_back and (is_held or held or stopped or started):
                    assignment = replace(assignment, is_new=False)  # only a plain assignment carries these over
                assignments[name] = replace(assignment, came_held=held, came_stopped=stopped, came_started=started)
        return replace(before, apps=assignments, draining=self.cluster.nodes[node].draining)

    def _inherited(self, mark: _Mark, node: str, app: str, share: AppAssignment) -> tuple[str, ...]:
        """The instances that were held, stopped or started before they moved to this node, and that keep that state.

        Once the node has them, its report takes precedence, because an operator may change the state.
        """
        before = self.cluster.share(node, app)
        assigned, inherited = (before.instances(), mark.in_share(before)) if before is not None else ([], ())
        if self.cluster.has_assignment(node) and self.cluster.report(node, app).release == share.release:
            inherited = ()
        if (mark, app) not in self._marked:
            self._marked[mark, app] = {
                name for other in self.cluster.nodes for name in self._marked_on(other, mark, app)
            }
        return tuple(
            name for name in share.instances() if name in (inherited if name in assigned else self._marked[mark, app])
        )

    def _marked_on(self, node: str, mark: _Mark, app: str) -> set[str]:
        """The instances that have this mark on a node, or are about to get it."""
        if (share := self.cluster.share(node, app)) is None:
            return set()
        incoming = () if self.cluster.has_assignment(node) else mark.in_share(share)
        marked = {*mark.in_report(self.cluster.report(node, app), self.now), *incoming}
        return marked.intersection(share.instances()) if marked else marked

    def _units(self, app: str, node: str, turn: _Turn, target: Units) -> Iterator[tuple[str, Here]]:
        """Yield the units of a node's release, each with the instances that it runs."""
        release, goal = (self.cluster.release(app, number) for number in (turn.release, self.apps[app].goal))
        if release is not None and release.alone and release.home != node:
            return  # no other node can fetch it, and one may have an unrelated app of that name
        share = self.cluster.share(node, app)
        own = share.units if share is not None else self._brought.get(node, {}).get(app, {})
        for name in sorted(own.keys() | target.keys()):
            unit = release.units.get(name) if release is not None else None
            new = goal.units.get(name) if goal is not None else None
            if unit is None:
                continue
            current = _numbers(unit, own.get(name, ()))
            if not turn.has_goal and (new is None or not all_numbers(new) & all_numbers(unit)):
                yield name, _here(unit, current)  # the other release has no such instances
                continue
            desired = _numbers(unit, target.get(name, ()))
            if self.cluster.lives(node):
                can_stay = turn.release in self.cluster.reports.get(node, NOTHING).has.get(app, ())
                can_stay = can_stay or (release is not None and release.alone and release.home == node)
                can_stay = can_stay and not unit.exclusive  # its lease signals its exit to the other node
                staying = {
                    number
                    for number in current - desired
                    if can_stay and self._is_starting_elsewhere(app, name, number)
                }
                if not turn.has_goal:
                    desired = frozenset(
                        number for number in desired if number in current or not self._lives(app, name, number)
                    )
                desired |= staying
            yield name, _here(unit, desired)

    def _is_starting_elsewhere(self, app: str, unit: str, number: int) -> bool:
        """Whether an instance is placed on another node, and has not been ready there yet."""
        full = f"{app}/{unit}"
        for node, units in self.placed.items():
            if full in units and _includes(units[full], number) and self.cluster.lives(node):
                return not self._is_ready(node, app, unit, number)
        return False

    def _is_ready(self, node: str, app: str, unit: str, number: int) -> bool:
        """Whether a node has applied this instance's assignment, and the instance has been ready there."""
        share, report = self.cluster.share(node, app), self.cluster.report(node, app)
        if share is None or report.release != share.release or not self.cluster.has_assignment(node):
            return False
        return _includes(share.units.get(unit, ()), number) and not _includes(report.coming.get(unit, ()), number)

    def _lives(self, app: str, unit: str, number: int) -> bool:
        """Whether this instance is assigned to a live node."""
        shares = (self.cluster.share(node, app) for node in self.cluster.nodes if self.cluster.lives(node))
        return any(share is not None and _includes(share.units.get(unit, ()), number) for share in shares)


def _brought(cluster: Cluster, apps: Mapping[str, ClusterApp]) -> dict[str, dict[str, Units]]:
    """The units that run without an assignment, by node and app: single-node apps that are becoming cluster apps."""
    by_node: dict[str, dict[str, Units]] = {}
    for name, app in apps.items():
        release = cluster.release(name, app.current)
        if app.rollout is not None and release is not None and release.alone and not cluster.holders(name):
            by_node.setdefault(release.home, {})[name] = dict.fromkeys(release.units)
    return by_node


def _without(here: Here, other: Here) -> Here:
    """The instances in `here` that are not in `other`."""
    if here is None or other is None:
        return None if other == () else ()
    return tuple(number for number in here if number not in other)


def _includes(here: Here, number: int) -> bool:
    return here is None or number in here


def all_numbers(unit: PlacedUnit) -> frozenset[int]:
    """The numbers of a unit's individually placed instances, as in `core/cluster/placement.py`."""
    is_singly = is_placed_singly(unit.node, unit.instances, unit.concurrency)
    return frozenset(range(1, (unit.instances or 0) + 1)) if is_singly else WHOLE


def _numbers(unit: PlacedUnit, here: Here) -> frozenset[int]:
    """The instance numbers that `here` refers to, even if the unit has gained or lost its numbering since."""
    every = all_numbers(unit)
    if here is None or (here and every == WHOLE):
        return every
    return every.intersection(here)


def _here(unit: PlacedUnit, numbers: frozenset[int]) -> Here:
    return None if numbers == WHOLE else tuple(sorted(numbers))
