"""Applies the leader's assignment to this node and reports the result.

The assignment is saved to a file with its store revision, so a disconnected or restarted node keeps running it. The
node ignores a store that was lost or restored (`core/cluster/own_assignment.py`) until an operator runs `hw node
accept`.

A new release is rolled out like a local `hw deploy`, including smoke tests and rollback.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.core.cluster.apply_assignment import restricted
from headworks.core.cluster.own_assignment import (
    KnownAssignment,
    count_local_services,
    follows,
    hold_event,
    next_event,
    refusal,
    report_of,
    stopping_instances,
    withdrawal,
)
from headworks.core.cluster.releases import is_rejected
from headworks.core.releases.deployed_apps import release_of
from headworks.errors import Conflict, Corrupt, Error, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.cluster.assignments import AppAssignment, AppReport, NodeAssignment, NodeReport
from headworks.model.events import AssignmentApplied, HistoryEvent, Requested, UpgradeControlled, UpgradeRequested
from headworks.model.keys import names_in
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec
from headworks.model.state import State
from headworks.names import app_of
from headworks.native.machine import cpu_count, memory_bytes
from headworks.system.cluster.apps.app_registry import AppRegistry, ThisNode
from headworks.system.cluster.apps.leader import REPORTS, SHARES
from headworks.system.cluster.apps.orphaned_apps import OrphanedApps, running_assignment
from headworks.system.cluster.apps.release_fetch import ReleaseFetch
from headworks.system.cluster.mirror import Mirror, decode, encode
from headworks.system.loop.tasks import repeat
from headworks.system.requests import validate_release

COMMIT_S = 60.0
BATCH_DELAY_S = 0.1  # batches changes into one report
PUBLISH_TIMEOUT_S = 2.0
ADOPTION_POLL_S = 1.0
ROUND_BYTES = 100_000_000  # the memory total varies slightly between kernels
Change = AssignmentApplied | UpgradeControlled | UpgradeRequested


class OwnAssignment:
    """This node's assignment of cluster apps."""

    def __init__(self, node: ThisNode, fetch: ReleaseFetch, registry: AppRegistry) -> None:
        self.orphans, self._registry = OrphanedApps(node, registry), registry
        self._unheld_at: dict[str, float] = {}  # instances that an operator freed during a store outage
        self.refuses = ""  # why the stored assignment is ignored
        self.known = _read(Path(node.home, Layout.NODE_SHARE))
        self._home, self._name, self._store, self._controller = node.home, node.name, node.store, node.controller
        self._fetch, self._boot = fetch, node.boot
        self._mirror: Mirror[NodeAssignment | Corrupt] = Mirror(node.store, f"{SHARES}/{node.name}", _decoded)
        self._wake = asyncio.Event()
        self._mirror.on_change.append(self._wake.set)
        fetch.on_change.append(self._wake.set)
        self._seen = self.known.seen
        self._accepts = False  # set by `hw node accept`
        self.with_moving: Callable[[str, AppAssignment | None], AppAssignment | None] = lambda app, assignment: (
            assignment
        )
        self.stuck_with: Callable[[], frozenset[str] | None] = lambda: None  # as in `NodeReport`
        self._problems: dict[str, tuple[str, str]] = {}  # by app: a request that could not start, and the reason
        self._reported: NodeReport | None = None
        self._members = node.members
        self._reported_to = self._mirror.history, node.members.takeovers
        self._ending: tuple[str, ...] = ()

    def on_commit(self, _: State, keys: set[str]) -> None:
        """Schedule a report if a commit affects the instances or rollouts of cluster apps."""
        names, apps = names_in(keys, "upgrade", "releases", "processes", "armed"), self.apps()
        if any(app_of(name) in apps for name in names) or not names.isdisjoint(self._ending):
            self._wake.set()

    def apps(self) -> set[str]:
        """The cluster apps that this node runs or has yet to stop. An orphan counts once its release is prepared."""
        assigned, prepared = self.known.share.apps, self._fetch.has()
        orphans = assigned.keys() & self.orphans.assignments.keys()
        unprepared = {app for app in orphans if assigned[app].release not in prepared.get(app, ())}
        return {*assigned, *self.known.leaving} - unprepared

    def running_assignments(self) -> dict[str, AppAssignment]:
        """The instances that this node runs for this cluster or a former one, by app."""
        state, apps = self._controller.state, self.apps() | self.orphans.assignments.keys()
        return {app: assignment for app in sorted(apps) if (assignment := running_assignment(state, app)) is not None}

    async def follow(self) -> None:
        """Apply assignments until cancelled."""
        await asyncio.gather(self._mirror.follow(), repeat(self._turn, self._wake))

    async def _turn(self) -> float | None:
        settled = True
        try:
            self.orphans.track_local_changes({*self.known.share.apps, *self.known.leaving})
            self._take()
            await self._advance_adoptions()
            for app in sorted(self.apps()):
                if app in self.known.leaving and app in self.orphans.assignments:
                    settled = await self._restore_orphan(app) and settled
                    continue
                assignment = self.with_moving(app, self.known.share.apps.get(app))
                settled = await self._reconcile_app(app, assignment) and settled
        except Error, OSError:
            if self.stuck_with() is not None:  # the leader must learn that this node is stuck
                await self._report(settled=False)
            raise
        await self._report(settled=settled)
        await self.orphans.publish()
        await asyncio.sleep(BATCH_DELAY_S)
        return ADOPTION_POLL_S if self.orphans.in_adoption() else None

    async def _advance_adoptions(self) -> None:
        await self.orphans.update_yielded(self.known.share.apps.keys())
        superseded = self.orphans.superseded(self.known.share.apps.keys())
        if ending := (superseded | self.orphans.yielded.keys()) - self.known.share.apps.keys():
            self._save_known(msgspec.structs.replace(self.known, leaving=tuple(sorted({*self.known.leaving, *ending}))))
        self.orphans.forget(superseded | (self.orphans.adopted() & self.apps() & self.known.share.apps.keys()))

    async def _restore_orphan(self, app: str) -> bool:
        """Take one step toward an orphan's former assignment, less its yielded units. Returns True once reached."""
        former, yielded = self.orphans.assignments[app], self.orphans.yielded.get(app, ())
        units = {name: numbers for name, numbers in former.units.items() if name not in yielded}
        former = msgspec.structs.replace(former, units=units, request=f"restore-{self.known.revision}-{app}")
        is_settled = await self._reconcile_app(app, former)
        deployment = self._controller.state.deployments.get(app)
        if not is_settled or (deployment is not None and deployment.rollout is not None):
            return False
        if not yielded:
            self._save_known(msgspec.structs.replace(self.known, leaving=tuple(set(self.known.leaving) - {app})))
        return True

    # --- accepting assignments

    def _take(self) -> None:
        """Adopt the stored assignment, unless it is unreadable or the store was lost or restored."""
        token = self._mirror.place
        if token is None:
            return
        assignment = self._mirror.values.get("apps", NodeAssignment())
        if isinstance(assignment, Corrupt):
            self._refuse(
                f"this version of Headworks cannot read the assignment ({assignment.message.partition(': ')[2]})"
            )
            return
        revision = self._mirror.revisions.get("apps", 0)
        new = KnownAssignment(token.store_id, token.epoch, revision, assignment, token.rev)
        if not self._accepts and (reason := refusal(msgspec.structs.replace(self.known, seen=self._seen), new)):
            self._refuse(reason)
            return
        if self.refuses:
            log("this node accepts assignments from the cluster store again")
        self.refuses, self._accepts, self._seen = "", False, token.rev
        if (new.store, new.epoch, revision) != (self.known.store, self.known.epoch, self.known.revision):
            self._save_known(follows(self.known, new))

    def _refuse(self, reason: str) -> None:
        if reason != self.refuses:
            text = f"this node keeps its current units and ignores the cluster store because {reason}"
            self._controller.report(HistoryEvent("ShareRefused", "platform", self._controller.now().wall, text))
            log(text)
        self.refuses = reason

    def _save_known(self, known: KnownAssignment) -> None:
        if known != self.known:
            self.known = known
            files.replace(Path(self._home, Layout.NODE_SHARE), msgspec.json.encode(known), durable=True)

    def request_reconcile(self) -> None:
        """Schedule another reconciliation."""
        self._wake.set()

    def accept(self) -> None:
        """Accept the stored assignment on an operator's request, even if the store's history has changed."""
        self._accepts = True
        self._wake.set()

    # --- reconciliation

    async def _reconcile_app(self, app: str, assignment: AppAssignment | None) -> bool:
        """Move an app one step toward its assignment. Returns whether it has settled."""
        state, now = self._controller.state, self._controller.now()
        if assignment is None and app not in state.deployments:
            self._save_known(msgspec.structs.replace(self.known, leaving=tuple(set(self.known.leaving) - {app})))
            return True
        event = next_event(state, app, assignment, self._name, now)
        request = assignment.request if assignment is not None else ""
        is_refused = event is not None and bool(request) and self._problems.get(app, ("", ""))[0] == request
        if assignment is not None and (is_refused or release_of(state, app, assignment.release) is None):
            return await self._withdraw(app, assignment) and (is_refused or await self._hold(app, assignment))
        if event is None:
            return await self._hold(app, assignment)
        if isinstance(event, UpgradeRequested) and app in state.deployments and app in self._registry.apps:
            has_failed = is_rejected(self._registry.apps[app], state.deployments[app].current)
            event = msgspec.structs.replace(event, rejects_current=has_failed)
        async with self._controller.applying:
            try:
                await asyncio.to_thread(self._check, event)
            except (Refused, Conflict) as error:
                log(error.message)
                self._problems[app] = (request, str(error))
                if request:
                    self._wake.set()  # instances may have to be withdrawn
                return True
            await self._controller.ask(event, lambda state: _is_committed(state, event), COMMIT_S)
        self._problems.pop(app, None)
        self._wake.set()
        return False

    async def _withdraw(self, app: str, assignment: AppAssignment) -> bool:
        """Stop the instances that have moved, although this node cannot start the release. True if there are none."""
        release = self._registry.releases.get(app, {}).get(assignment.release)
        event = withdrawal(self._controller.state, app, assignment, release.units) if release is not None else None
        if event is None:
            return True
        async with self._controller.applying:
            await self._controller.ask(event, lambda state: _is_committed(state, event), COMMIT_S)
        self._wake.set()
        return False

    async def _hold(self, app: str, assignment: AppAssignment | None) -> bool:
        """Stop or start the units of an app as its hold requires."""
        if assignment is None or not (assignment.held or app in self.known.freed):
            return True
        state, now = self._controller.state, self._controller.now()
        event = hold_event(state, app, held=assignment.held, node=self._name, now=now)
        if event is not None and assignment.held:
            hold = self._registry.holds.get(app)
            held_at = hold.at if hold is not None and hold.held else 0.0
            targets = tuple(name for name in event.request.targets if self._unheld_at.get(name, 0.0) <= held_at)
            event = Requested(msgspec.structs.replace(event.request, targets=targets)) if targets else None
        if event is not None:
            await self._controller.ask(event, lambda state: event.request.id in state.requests, COMMIT_S)
        elif not assignment.held:
            self._save_known(msgspec.structs.replace(self.known, freed=tuple(set(self.known.freed) - {app})))
        return event is None

    async def override_hold(self, instances: Iterable[str]) -> None:
        """Exempt instances from the current `hw app stop` if the store is unavailable: they may be its server."""
        stopped = {app for app, assignment in self.known.share.apps.items() if assignment.held}
        if names := [name for name in instances if app_of(name) in stopped]:
            try:
                async with asyncio.timeout(PUBLISH_TIMEOUT_S):
                    await self._store.status()
            except Error, TimeoutError:
                self._unheld_at |= dict.fromkeys(names, self._controller.now().wall)

    def _check(self, event: Change) -> None:
        """Raise Refused if the reconciliation loop could not apply the change."""
        state, now = self._controller.state, self._controller.now()
        if isinstance(event, UpgradeControlled):
            return
        deployment = state.deployments.get(event.app)
        old = deployment.current if deployment is not None else 0
        release = event.release if isinstance(event, UpgradeRequested) else release_of(state, event.app, event.number)
        if isinstance(event, AssignmentApplied) and release is not None:
            release, old = restricted(release, event.units), 0
        name = state.spec.name if state.spec is not None else ""
        new = release or Release(event.app, "", "", PlatformSpec(name, {}))
        validate_release.check_transition(state, old, new, now, self._store.limits.value_bytes_max)

    # --- reporting

    async def _report(self, *, settled: bool) -> None:
        revision = self.known.revision if settled and not self.refuses else 0
        memory = memory_bytes()
        state = self._controller.state
        self._ending = stopping_instances(state, self.known)
        report = NodeReport(
            revision, dict(self._apps()), self._fetch.has(), self._fetch.cannot(), self.refuses,
            memory // ROUND_BYTES * ROUND_BYTES, float(cpu_count()),
            self._boot.ends_runs, self._ending,
            count_local_services(state, self.known) if self.known.share.draining else 0,
            stuck_with=self.stuck_with(), capabilities=tuple(sorted(self._fetch.capabilities.available)),
            has_trials=True,
        )  # fmt: skip
        history = self._mirror.history, self._members.takeovers
        if (report, history) != (self._reported, self._reported_to):  # a new history may lack the last report
            self._members.check_holds_name()
            await self._store.put(f"{REPORTS}/{self._name}", encode(report))
            self._reported, self._reported_to = report, history

    def last_report(self) -> NodeReport:
        """The report that this node last published."""
        return self._reported or NodeReport()

    async def publish_holds(self) -> None:
        """Wait briefly until the held, stopped and started instances have been reported to the leader."""
        self._wake.set()
        with suppress(TimeoutError):
            async with asyncio.timeout(PUBLISH_TIMEOUT_S):
                while _operator_marks(self.last_report().apps.items()) != _operator_marks(self._apps()):
                    await asyncio.sleep(BATCH_DELAY_S / 4)

    def _apps(self) -> Iterator[tuple[str, AppReport]]:
        for app in sorted(self.apps() - self.orphans.yielded.keys()):
            assignment = self.known.share.apps.get(app)
            report = report_of(self._controller.state, app, assignment, self._name)
            request, reason = self._problems.get(app, ("", ""))
            if assignment is not None and request == assignment.request and reason:
                report = msgspec.structs.replace(report, tried=request, failed=reason)
            yield app, report


def _operator_marks(reports: Iterable[tuple[str, AppReport]]) -> dict[str, tuple[tuple[str, ...], ...]]:
    return {app: marks for app, report in reports if any(marks := (report.on_hold, report.stopped, report.started))}


def _is_committed(state: State, event: Change) -> bool:
    """Whether an event has been committed."""
    if isinstance(event, UpgradeRequested):
        return event.request.id in state.requests
    deployment = state.deployments.get(event.app)
    if isinstance(event, UpgradeControlled):
        return deployment is None or deployment.rollout is None or bool(deployment.rollout.reason)
    release = release_of(state, event.app, event.number)
    return release is None or (deployment is not None and restricted(release, event.units) == release)


def _decoded(_: str, data: bytes) -> NodeAssignment | Corrupt:
    try:
        return decode(data, NodeAssignment)
    except Corrupt as error:
        return error


def _read(path: Path) -> KnownAssignment:
    try:
        return msgspec.json.decode(path.read_bytes(), type=KnownAssignment)
    except FileNotFoundError:
        return KnownAssignment()
    except (OSError, msgspec.DecodeError) as error:
        log(f"cannot read {path}: {error}")
        return KnownAssignment()
