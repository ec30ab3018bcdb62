"""Reconciles a node with the assignment from the leader, and builds its report. Pure.

A node makes one change at a time until its state matches the assignment. It rejects assignments from a different store
history (`refusal`), so that losing or restoring the store never stops running units.

Placement does not depend on the release: a node that cannot run the assigned release keeps its previous one, but still
stops the instances that have moved.

Called by `system/cluster/apps/assignment.py`.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from headworks.core.cluster.apply_assignment import inherits_start, inherits_stop, local_units, reassigned, restricted
from headworks.core.cluster.moved_stops import is_stopped_by_operator
from headworks.core.cluster.placement import matches
from headworks.core.cluster.remote_dependencies import waits_for
from headworks.core.releases.deployed_apps import release_of
from headworks.core.releases.release_history import fallbacks
from headworks.core.releases.upgrade_gate import NOT_STOPPED, is_stopped, unready_services
from headworks.core.releases.verdicts import trials_of
from headworks.core.supervision.rollout import HEALTHY
from headworks.core.supervision.service_hours import closing_after, hours_of
from headworks.model.cluster.assignments import (
    BY,
    AppAssignment,
    AppReport,
    ClusterApp,
    ClusterRelease,
    LateFailure,
    NodeAssignment,
    Wanted,
)
from headworks.model.cluster.placement import Here, Node, may_move
from headworks.model.events import AssignmentApplied, Requested, UpgradeControlled, UpgradeRequested
from headworks.model.releases.releases import ASKED_BACK, Deployment, Release
from headworks.model.state import Now, Request, State, Status
from headworks.names import app_of, number_of, split_app, without_app
from headworks.schedules.windows import is_open

REQUEST_CHARS_MAX = 64
ENDING_MAX = 100  # instances in a report


class KnownAssignment(Struct, frozen=True):
    """A node's assignment, with its position in the history of the cluster store.

    `seen` is the newest store revision that the node has seen. `leaving` lists the apps that it must still remove, and
    `freed` those whose hold it must still release.
    """

    store: str = ""
    epoch: int = 0
    revision: int = 0
    share: NodeAssignment = NodeAssignment()
    seen: int = 0
    leaving: tuple[str, ...] = ()
    freed: tuple[str, ...] = ()


def refusal(known: KnownAssignment, received: KnownAssignment) -> str:
    """Why a node rejects the assignment that it has read; empty if it accepts it."""
    if not known.store or received.share.apps == known.share.apps:
        return ""
    if received.store != known.store:
        return "the store was replaced"
    if received.epoch != known.epoch:  # as after a failover; nothing was lost if the store had this node's assignment
        return (
            "" if known.share.mark(known.revision) in received.share.earlier else "the store was restored from a backup"
        )
    if received.revision < known.revision or received.seen < known.seen:
        return "the store is older than the last state this node saw"
    return ""


def follows(known: KnownAssignment, received: KnownAssignment) -> KnownAssignment:
    """The state to store when a node accepts a new assignment."""
    before, after = known.share.apps, received.share.apps
    leaving = {*before, *known.leaving} - after.keys()
    freed = {*known.freed, *(name for name, assignment in before.items() if assignment.held)}
    freed = {name for name in freed if name in after and not after[name].held}
    return replace(received, leaving=tuple(sorted(leaving)), freed=tuple(sorted(freed)))


def hold_event(state: State, app: str, *, held: bool, node: str, now: Now) -> Requested | None:
    """The request that holds or unholds all units of an app; None if there is nothing to do."""
    instances = [
        instance
        for instance in state.instances.values()
        if instance.unit.startswith(f"{app}/") and instance.held != held
    ]
    if not instances:
        return None
    name = request_id(node, f"r-{now.wall * 1000:.0f}")
    return Requested(
        Request(name, "hold" if held else "unhold", tuple(instance.name for instance in instances), BY, now.wall)
    )


def request_id(node: str, request: str) -> str:
    """The ID of this node's part of a cluster-wide request."""
    return f"{request}.{node}"[:REQUEST_CHARS_MAX]


def next_event(
    state: State, app: str, assignment: AppAssignment | None, node: str, now: Now
) -> UpgradeRequested | AssignmentApplied | UpgradeControlled | None:
    """The next event that moves an app towards its assignment; None if it has converged or must wait for an upgrade."""
    deployment = state.deployments.get(app)
    if assignment is None:
        if deployment is None:
            return None
        if deployment.rollout is not None:
            return _leaving_during_upgrade(state, deployment)
        name = request_id(node, f"r-{now.wall * 1000:.0f}")
        return UpgradeRequested(app, 0, Request(name, "apply", (), BY, now.wall, {"app": app}), is_back=True)
    release = release_of(state, app, assignment.release)
    if release is None:
        return None  # it is being prepared; see `withdrawal`
    if deployment is not None and deployment.rollout is not None:
        return _during_upgrade(state, deployment, assignment)
    if deployment is not None and deployment.current == assignment.release:
        is_applied = restricted(release, assignment.units) == release
        return (
            None
            if is_applied and _are_assigned(state, app, fallbacks(state, app), assignment)
            else _applied(app, assignment)
        )
    if deployment is None and not assignment.is_new:
        return _applied(app, assignment)
    name = request_id(node, assignment.request)
    if _has_failed(release, name) or _has_failed_late(release, assignment):
        return None if deployment is None else _applied_to_current(state, deployment, assignment)
    if name in state.requests:  # the node is returning to a release that it ran before
        name = request_id(f"{node}.{now.wall * 1000:.0f}", assignment.request)
    args: dict[str, object] = {"app": app, "release": release.name}
    if not assignment.held and is_stopped(state, app):
        args[NOT_STOPPED] = True
    request = Request(name, "apply", (), BY, now.wall, args)
    return UpgradeRequested(
        app, assignment.release, request, restricted(release, assignment.units), is_back=assignment.is_back
    )


def _applied(app: str, assignment: AppAssignment) -> AssignmentApplied:
    inherited = assignment.came_held, assignment.came_stopped, assignment.came_started
    verdicts = assignment.came_untested, assignment.came_verified
    return AssignmentApplied(app, assignment.release, assignment.units, assignment.held, *inherited, *verdicts)


def _are_assigned(state: State, app: str, numbers: Iterable[int], assignment: AppAssignment) -> bool:
    """Whether these releases are restricted to the assigned instances."""
    releases = filter(None, (release_of(state, app, number) for number in numbers))
    return all(reassigned(state, release, assignment.release, assignment.units) == release for release in releases)


def _applied_to_current(state: State, deployment: Deployment, assignment: AppAssignment) -> AssignmentApplied | None:
    """Apply the placement to the release that the node has rolled back to."""
    current = release_of(state, deployment.app, deployment.current)
    if current is None or (placed := reassigned(state, current, assignment.release, assignment.units)) == current:
        return None
    placement = replace(assignment, release=current.number, units=local_units(placed))
    return _applied(deployment.app, replace(placement, came_untested=(), came_verified=()))


def withdrawal(
    state: State, app: str, assignment: AppAssignment, declared: Collection[str]
) -> AssignmentApplied | None:
    """Stop the instances that have moved while the node cannot start the assigned release; None if there are none.

    `declared` has the units of that release. The others cannot have moved, and run until it replaces them.
    """
    deployment = state.deployments.get(app)
    current = release_of(state, app, deployment.current) if deployment is not None else None
    if deployment is None or current is None or current.number == assignment.release:
        return None
    running, remaining = local_units(current), dict[str, Here]()
    for name, numbers in running.items():
        assigned = assignment.units.get(name, ()) if name in declared else None
        if (staying := staying_instances(numbers, assigned)) != ():
            remaining[name] = staying
    return None if remaining == running else AssignmentApplied(app, current.number, remaining, assignment.held)


def staying_instances(running: Here, assigned: Here) -> Here:
    """The running instances of a unit that are assigned. A unit that only one side numbers stays as it is."""
    if assigned == ():
        return ()
    if running is None or assigned is None:
        return running
    return tuple(number for number in running if number in assigned)


def _leaving_during_upgrade(state: State, deployment: Deployment) -> AssignmentApplied | UpgradeControlled | None:
    """All instances have moved. They stop at once, and the app is removed after the rollout."""
    app, rollout = deployment.app, deployment.rollout
    assert rollout is not None
    may_cancel = not rollout.is_back and not rollout.reason
    if may_cancel and (rollout.paused or not rollout.old):  # a first release may await a unit that failed elsewhere
        return UpgradeControlled(app, "cancel", BY)
    nothing = AppAssignment(rollout.new, {})
    if not rollout.old or _are_assigned(state, app, (rollout.old, rollout.new), nothing):
        return None
    return _applied(app, nothing)


def _during_upgrade(
    state: State, deployment: Deployment, assignment: AppAssignment
) -> AssignmentApplied | UpgradeControlled | None:
    app, rollout = deployment.app, deployment.rollout
    assert rollout is not None
    if not rollout.is_back and not rollout.reason and assignment.release == rollout.old:
        return UpgradeControlled(app, "cancel", BY)
    return None if _are_assigned(state, app, (rollout.old, rollout.new), assignment) else _applied(app, assignment)


def report_of(state: State, app: str, assignment: AppAssignment | None, node: str) -> AppReport:
    """Build this node's report for an app."""
    deployment = state.deployments.get(app)
    release = deployment.current if deployment is not None else 0
    is_busy = deployment is not None and deployment.rollout is not None
    report = AppReport(
        release, "upgrading" if is_busy else "runs", coming=_starting_services(state, app), held=_is_held(state, app)
    )
    stopped = dict(_stopped_instances(state, app))
    until = {name: at for name, at in stopped.items() if at is not None}
    report = replace(
        report, stopped=tuple(sorted(stopped)), stopped_until=until, started=_started_instances(state, app)
    )
    units = state.spec.units.values() if state.spec is not None else ()
    report = replace(report, units={unit.name: unit.here for unit in units if unit.app == app and unit.here != ()})
    if (current := release_of(state, app, release)) is not None:
        trials = {without_app(name): trial for name, trial in sorted(trials_of(current).items())}
        failing = tuple(name for name, trial in trials.items() if trial.failure)
        report = replace(report, warning=current.warning or "", untested=tuple(trials), failing=failing)
    if assignment is not None and not assignment.held:
        report = replace(report, on_hold=_held_instances(state, app))
    if deployment is not None and deployment.rollout is not None:
        report = replace(report, waits_for=waits_for(state, app), only_warns=bool(deployment.rollout.awaited_warning))
    elif assignment is not None and assignment.is_back:
        report = _with_unready(report, state, app)
    desired = release_of(state, app, assignment.release) if assignment is not None else None
    if assignment is None or desired is None:
        return report
    report = replace(report, late_failure=_late_failure(desired))
    if not is_busy and release != assignment.release and _has_failed_late(desired, assignment):
        return replace(report, tried=assignment.request, failed=desired.reason)
    if not desired.request.startswith(request_id(node, assignment.request)):
        return report
    has_failed = (
        not is_busy and release != assignment.release and _has_failed(desired, request_id(node, assignment.request))
    )
    return replace(report, tried=assignment.request, failed=desired.reason if has_failed else "")


def _with_unready(report: AppReport, state: State, app: str) -> AppReport:
    unready, starting = dict[str, str](), set[str]()
    for instance, reason in islice(unready_services(state, app), ENDING_MAX):
        unit = split_app(instance.unit)[1]
        unready[unit] = reason
        if instance.status in (Status.STARTING, Status.STOPPING) and not instance.failures:
            starting.add(unit)
    return replace(report, unready=unready, starting=tuple(sorted(starting)))


def _has_failed(release: Release, request: str) -> bool:
    """Whether this request deployed the release and it was rolled back automatically. It is then not retried."""
    is_requested = release.reason.startswith(ASKED_BACK)
    return release.request.startswith(request) and release.outcome == "rolled back" and not is_requested


def _has_failed_late(release: Release, assignment: AppAssignment) -> bool:
    """Whether a first run failed and the node rolled back. Only a deployment or a requested rollback retries it."""
    return release.outcome == "rolled back" and not assignment.is_new and _late_failure(release) is not None


def _late_failure(release: Release) -> LateFailure | None:
    failed = (item for item in sorted(trials_of(release).items()) if item[1].failure and not item[1].only_alerts)
    return next((LateFailure(release.number, without_app(name), trial.failure) for name, trial in failed), None)


def _is_held(state: State, app: str) -> bool:
    """Whether all instances of an app are held and have exited."""
    instances = [instance for instance in state.instances.values() if instance.unit.startswith(f"{app}/")]
    return bool(instances) and all(instance.held and instance.run is None for instance in instances)


def _held_instances(state: State, app: str) -> tuple[str, ...]:
    """Held instances that may move. The holds of leased tasks move with `core/cluster/task_records.py`."""
    held = ((instance.name, state.unit(instance.unit)) for instance in state.instances.values() if instance.held)
    movable = ((name, unit) for name, unit in held if unit is not None and unit.app == app and may_move(unit.node))
    return tuple(sorted(split_app(name)[1] for name, unit in movable if unit.kind == "service" or not unit.leased))


def _stopped_instances(state: State, app: str) -> Iterator[tuple[str, float | None]]:
    """Yield movable service instances that an operator has stopped, each with the end of its hours, if any."""
    for instance in state.instances.values():
        unit, trigger_state = state.unit(instance.unit), state.trigger_states.get(instance.unit)
        if instance.up or unit is None or trigger_state is None or unit.app != app:
            continue
        if not unit.has_instance(instance.name):
            continue
        if not inherits_stop(unit):
            if inherits_start(unit) and is_stopped_by_operator(instance):
                yield split_app(instance.name)[1], None
        elif (hours := hours_of(unit)) is None:
            if trigger_state.platform_start:
                yield split_app(instance.name)[1], None
        elif (cursor := trigger_state.cursors.get(hours.place)) is not None and is_open(hours.window, cursor):
            yield split_app(instance.name)[1], closing_after(hours.window, cursor)


def _started_instances(state: State, app: str) -> tuple[str, ...]:
    """Movable service instances that are up, but that no trigger would start on their next node."""
    desired = (
        instance
        for instance in state.instances.values()
        if instance.up and instance.status not in (Status.DONE, Status.FAILED)
    )
    units = ((instance.name, state.unit(instance.unit)) for instance in desired if app_of(instance.unit) == app)
    names = (name for name, unit in units if unit is not None and inherits_start(unit) and unit.has_instance(name))
    return tuple(sorted(split_app(name)[1] for name in names))


def _starting_services(state: State, app: str) -> dict[str, Here]:
    """The services that should run on this node and have not been ready yet."""
    starting: dict[str, Here] = {}
    for instance in state.instances.values():
        unit = state.unit(instance.unit)
        if unit is None or unit.app != app or unit.kind != "service" or not instance.up or instance.held:
            continue
        was_ready = any(run is not None and run.ready_at for run in (instance.run, instance.last))
        if was_ready or instance.status in HEALTHY or not unit.has_instance(instance.name):
            continue
        number, before = number_of(instance.name), starting.get(unit.name) or ()
        starting[unit.name] = None if number is None else (*before, number)
    return starting


def stopping_instances(state: State, known: KnownAssignment) -> tuple[str, ...]:
    """Instances that are no longer assigned to this node but still running, up to `ENDING_MAX`."""
    apps, ending = {*known.share.apps, *known.leaving}, []
    for instance in state.instances.values():
        if instance.run is None:
            continue
        app, unit = split_app(instance.unit)
        if app in apps:
            numbers = known.share.apps[app].units.get(unit, ()) if app in known.share.apps else ()
            stays = numbers is None or number_of(instance.name) in numbers
        else:
            stays = state.unit(instance.unit) is not None  # otherwise its app was already removed
        if not stays:
            ending.append(instance.name)
    return tuple(sorted(ending)[:ENDING_MAX])


def count_local_services(state: State, known: KnownAssignment) -> int:
    """The number of desired service instances outside cluster apps. A drain does not move them."""
    apps = {*known.share.apps, *known.leaving}
    desired = (instance.unit for instance in state.instances.values() if instance.up and not instance.held)
    return sum(app_of(unit) not in apps and state.unit(unit) is not None for unit in desired)


def to_prepare(
    node: Node, app: ClusterApp, desired: Wanted | None, known: Mapping[int, ClusterRelease]
) -> Iterator[int]:
    """The releases that a node should prepare in advance, so that no download delays a unit that moves here."""
    numbers = [app.goal] if desired is None else [desired.release, app.goal]
    for number in dict.fromkeys(numbers):
        if (release := known.get(number)) is None:
            continue
        supported = (unit for unit in release.units.values() if not node.lacks(unit.needs))
        choices = [unit.node for unit in supported if unit.node is not None and not release.alone]
        if release.home == node.name or any(matches(choice, node) for choice in choices):
            yield number
