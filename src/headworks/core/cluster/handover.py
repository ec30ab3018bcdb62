"""Moves the nodes from their current assignments to the target placement without downtime.

`placement.py` decides where each instance belongs. A moving instance starts on its new node first, and leaves the old
one once it has been ready. A singleton leaves first, and its lease determines when the new node may start it. During a
rollout, each node switches to its new assignment in turn; until then it keeps its instances, and only takes over those
of failed nodes. Stages and single instances that move during a rollout stop first (`stop_first.py`).

Called by `leader.py`.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from headworks.core.cluster.releases import ROLLBACK_SUFFIX
from headworks.core.cluster.stop_first import old_copies, overlaps, stops_first
from headworks.core.cluster.view import EMPTY_REPORT, Cluster
from headworks.model.cluster.assignments import AppAssignment, AppReport, ClusterApp, NodeAssignment, PlacedUnit, Units
from headworks.model.cluster.placement import Here, is_placed_singly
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


def _turn(app: ClusterApp, node: str, assignment: AppAssignment | None) -> _Turn:
    rollout = app.rollout
    if rollout is None:
        return _Turn(app.current, app.request)
    if not rollout.is_back:
        reached = node in rollout.reached
        return _Turn(rollout.new, rollout.request, is_new=True) if reached else _Turn(rollout.old, app.request, False)
    is_joining = rollout.is_asked_back and (assignment is None or assignment.release == rollout.old)
    if node in rollout.reached[:-1] and not is_joining:
        return _Turn(rollout.new, app.request if rollout.is_asked_back else rollout.request, False)
    is_awaited = rollout.is_asked_back and node in rollout.reached  # without the app, it still waits for readiness
    return _Turn(rollout.old, f"{rollout.request}{ROLLBACK_SUFFIX}", is_new=is_awaited, is_back=True)


class Handover:
    """Builds the assignments of nodes. `apps` is the new state of the apps, and `now` the wall-clock time."""

    def __init__(self, cluster: Cluster, apps: Mapping[str, ClusterApp], placed: Placed, now: float) -> None:
        self.cluster, self.apps, self.placed, self.now = cluster, apps, placed, now
        self._unassigned_units = unassigned_units(cluster, apps)
        self._marked: dict[tuple[_Mark, str], set[str]] = {}  # for each app
        self._verdicts: dict[tuple[str, int], tuple[set[str], set[str]]] = {}  # by app and release

    def brings(self, node: str) -> bool:
        """Whether a node runs an app that is not in any assignment yet."""
        return node in self._unassigned_units

    def share(self, node: str) -> NodeAssignment:
        """Compute a node's current assignment."""
        targets: dict[str, dict[str, Here]] = {}
        for full, numbers in self.placed.get(node, {}).items():
            app, unit = split_app(full)
            targets.setdefault(app, {})[unit] = numbers
        assignments, before = {}, self.cluster.shares.get(node, NodeAssignment())
        for name in sorted({*before.apps, *targets, *self._unassigned_units.get(node, ())} & self.apps.keys()):
            state = self.apps[name]
            target = targets.get(name, {})
            turn = self._deferred(name, node, _turn(state, node, before.apps.get(name)), target)
            units = {
                unit_name: remaining
                for unit_name, numbers in self._units(name, node, turn, target)
                if (remaining := self._without_overlap(name, node, unit_name, numbers)) != ()
            }
            leaving = {
                unit_name: numbers
                for unit_name in units
                if (numbers := _without(units[unit_name], target.get(unit_name, ()))) != ()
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
                assignment = replace(assignment, came_held=held, came_stopped=stopped, came_started=started)
                assignments[name] = self._with_verdicts(node, name, assignment)
        return replace(before, apps=assignments, draining=self.cluster.nodes[node].draining)

    def _deferred(self, app: str, node: str, turn: _Turn, target: Units) -> _Turn:
        """A node begins its update only once it may start all its instances, so that the update tests them."""
        state, assignment = self.apps[app], self.cluster.share(node, app)
        if state.rollout is None or state.rollout.is_back or not turn.has_goal:
            return turn
        has_begun = assignment is not None and assignment.release == turn.release
        if has_begun or not any(old_copies(self.cluster, app, state.rollout, node, target)):
            return turn
        return _Turn(state.rollout.old, state.request, False)

    def _without_overlap(self, app: str, node: str, unit: str, numbers: Here) -> Here:
        """Omit the instances that another node is waiting to start, and those that still run on another node."""
        rollout, assignment = self.apps[app].rollout, self.cluster.share(node, app)
        if not stops_first(self.cluster, app, rollout, unit):
            return numbers
        current = assignment.units.get(unit, ()) if assignment is not None else ()

        def may_run(instance: Here) -> bool:
            if self._is_due_elsewhere(app, node, unit, instance):
                return False
            return overlaps(instance, current) or not any(
                old_copies(self.cluster, app, rollout, node, {unit: instance})
            )

        if numbers is None:
            return None if may_run(None) else ()
        return tuple(number for number in numbers if may_run((number,)))

    def _is_due_elsewhere(self, app: str, node: str, unit: str, instance: Here) -> bool:
        """Whether an instance is placed on another node whose turn has come."""
        return any(
            self.cluster.lives(other) and _turn(self.apps[app], other, self.cluster.share(other, app)).has_goal
            for other, units in self.placed.items()
            if other != node and overlaps(instance, units.get(f"{app}/{unit}", ()))
        )

    def _with_verdicts(self, node: str, app: str, assignment: AppAssignment) -> AppAssignment:
        """Add what other nodes know about the smoke tests of arriving units, until the node has applied it."""
        before = self.cluster.share(node, app) or AppAssignment(0, {})
        arriving = assignment.units.keys() - before.units.keys()
        untested, verified = set[str](), set[str]()
        if before.release == assignment.release and not self._has_applied(node, app, assignment):
            untested = assignment.units.keys() & set(before.came_untested)
            verified = assignment.units.keys() & set(before.came_verified)
        if not (arriving or untested or verified):
            return assignment
        if arriving:
            untested_elsewhere, verified_elsewhere = self._verdicts_on(app, assignment.release)
            untested |= arriving & untested_elsewhere
            verified |= arriving & verified_elsewhere - untested
        return replace(assignment, came_untested=tuple(sorted(untested)), came_verified=tuple(sorted(verified)))

    def _verdicts_on(self, app: str, release: int) -> tuple[set[str], set[str]]:
        """The units of a release that are untested on some node, and those that are verified on some node."""
        if (app, release) not in self._verdicts:
            untested = {unit for node in self.cluster.nodes for unit in self._untested_on(node, app, release)}
            self._verdicts[app, release] = untested, self.cluster.verified_units(app, release)
        return self._verdicts[app, release]

    def _untested_on(self, node: str, app: str, release: int) -> set[str]:
        """The units of a node whose first run is still to come. All, if the node has yet to finish its update."""
        assignment, report = self.cluster.share(node, app), self.cluster.report(node, app)
        if assignment is None:
            return set()
        if report.release < release and (report.release or assignment.is_new):
            return set(assignment.units)
        incoming = () if self._has_applied(node, app, assignment) else assignment.came_untested
        return {*incoming, *(report.untested if report.release == release else ())} - set(report.failing)

    def _has_applied(self, node: str, app: str, assignment: AppAssignment) -> bool:
        """A node also accepts an assignment whose release it is still preparing."""
        return self.cluster.has_assignment(node) and self.cluster.report(node, app).release == assignment.release

    def _inherited(self, mark: _Mark, node: str, app: str, assignment: AppAssignment) -> tuple[str, ...]:
        """The instances that were held, stopped or started before they moved to this node, and that keep that state.

        Once the node has them, its report takes precedence, because an operator may change the state.
        """
        before = self.cluster.share(node, app)
        assigned, inherited = (before.instances(), mark.in_share(before)) if before is not None else ([], ())
        if self._has_applied(node, app, assignment):
            inherited = ()
        if (mark, app) not in self._marked:
            self._marked[mark, app] = {
                name for other in self.cluster.nodes for name in self._marked_on(other, mark, app)
            }
        return tuple(
            name
            for name in assignment.instances()
            if name in (inherited if name in assigned else self._marked[mark, app])
        )

    def _marked_on(self, node: str, mark: _Mark, app: str) -> set[str]:
        """The instances that have this mark on a node, or are about to get it."""
        if (assignment := self.cluster.share(node, app)) is None:
            return set()
        incoming = () if self.cluster.has_assignment(node) else mark.in_share(assignment)
        marked = {*mark.in_report(self.cluster.report(node, app), self.now), *incoming}
        return marked.intersection(assignment.instances()) if marked else marked

    def _units(self, app: str, node: str, turn: _Turn, target: Units) -> Iterator[tuple[str, Here]]:
        """Yield the units of a node's release, each with the instances that it runs."""
        release, goal = (self.cluster.release(app, number) for number in (turn.release, self.apps[app].goal))
        if release is not None and release.alone and release.home != node:
            return  # no other node can fetch it, and one may have an unrelated app of that name
        assignment = self.cluster.share(node, app)
        node_units = assignment.units if assignment is not None else self._unassigned_units.get(node, {}).get(app, {})
        for name in sorted(node_units.keys() | target.keys()):
            unit = release.units.get(name) if release is not None else None
            new = goal.units.get(name) if goal is not None else None
            if unit is None:
                continue
            current = _numbers(unit, node_units.get(name, ()))
            if not turn.has_goal and (new is None or not all_numbers(new) & all_numbers(unit)):
                yield name, _to_here(unit, current)  # the other release has no such instances
                continue
            desired = _numbers(unit, target.get(name, ()))
            if self.cluster.lives(node):
                can_stay = turn.release in self.cluster.reports.get(node, EMPTY_REPORT).has.get(app, ())
                can_stay = can_stay or (release is not None and release.alone and release.home == node)
                can_stay = can_stay and not unit.exclusive  # its lease signals its exit to the other node
                staying = {
                    number
                    for number in current - desired
                    if can_stay and self._is_starting_elsewhere(app, name, number)
                }
                if not turn.has_goal:
                    desired = frozenset(
                        number
                        for number in desired
                        if number in current or not self._is_on_live_node(app, name, number)
                    )
                desired |= staying
            yield name, _to_here(unit, desired)

    def _is_starting_elsewhere(self, app: str, unit: str, number: int) -> bool:
        """Whether an instance is placed on another node, and has not been ready there yet."""
        full = f"{app}/{unit}"
        for node, units in self.placed.items():
            if full in units and _includes(units[full], number) and self.cluster.lives(node):
                return not self._is_ready(node, app, unit, number)
        return False

    def _is_ready(self, node: str, app: str, unit: str, number: int) -> bool:
        """Whether a node has applied this instance's assignment, and the instance has been ready there."""
        assignment, report = self.cluster.share(node, app), self.cluster.report(node, app)
        if assignment is None or not self.cluster.has_assignment(node):
            return False
        has_rolled_back = self.apps[app].rollout is None and bool(report.failed)
        runs_former_release = has_rolled_back and _includes((report.units or {}).get(unit, ()), number)
        if report.release != assignment.release and not runs_former_release:
            return False
        return _includes(assignment.units.get(unit, ()), number) and not _includes(report.coming.get(unit, ()), number)

    def _is_on_live_node(self, app: str, unit: str, number: int) -> bool:
        """Whether this instance is assigned to a live node."""
        assignments = (self.cluster.share(node, app) for node in self.cluster.nodes if self.cluster.lives(node))
        return any(
            assignment is not None and _includes(assignment.units.get(unit, ()), number) for assignment in assignments
        )


def unassigned_units(cluster: Cluster, apps: Mapping[str, ClusterApp]) -> dict[str, dict[str, Units]]:
    """The units that run without an assignment, by node and app: single-node apps that are becoming cluster apps."""
    by_node: dict[str, dict[str, Units]] = {}
    for name, app in apps.items():
        release = cluster.release(name, app.current)
        if app.rollout is not None and release is not None and release.alone and not cluster.holders(name):
            by_node.setdefault(release.home, {})[name] = dict.fromkeys(release.units)
    return by_node


def _without(numbers: Here, other: Here) -> Here:
    """The instances in `numbers` that are not in `other`."""
    if numbers is None or other is None:
        return None if other == () else ()
    return tuple(number for number in numbers if number not in other)


def _includes(numbers: Here, number: int) -> bool:
    return numbers is None or number in numbers


def all_numbers(unit: PlacedUnit) -> frozenset[int]:
    """The numbers of a unit's individually placed instances, as in `core/cluster/placement.py`."""
    is_individual = is_placed_singly(unit.node, unit.instances, unit.concurrency)
    return frozenset(range(1, (unit.instances or 0) + 1)) if is_individual else WHOLE


def _numbers(unit: PlacedUnit, numbers: Here) -> frozenset[int]:
    """The instance numbers that `numbers` refers to, even if the unit has gained or lost its numbering since."""
    unit_numbers = all_numbers(unit)
    if numbers is None or (numbers and unit_numbers == WHOLE):
        return unit_numbers
    return unit_numbers.intersection(numbers)


def _to_here(unit: PlacedUnit, numbers: frozenset[int]) -> Here:
    return None if numbers == WHOLE else tuple(sorted(numbers))
