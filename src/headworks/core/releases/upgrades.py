"""Deploys a release wave by wave, and rolls back if a wave fails.

    requested ─► wave 0 ─► wave 1 ─► … ─► all units run the new release
                    │         │
                    └─ a gate fails ─► rollback, last wave first ─► all units run the old release

An upgrade is stored in the state (`Deployment.rollout`), so it survives any crash, and each step is one commit. A step
applies another mixture of both releases; `core/supervision/rollout.py` then replaces each unit's instances one by one.
A rollback runs no tasks, so the old release must be compatible with the result of a migration.

`fold.py` calls `requested`, `controlled`, `smoke_tested`, `sources_checked` and `platform_seen`. `decide.py` calls
`next_steps`, and `apply_upgrade.py` applies them. `upgrade_gate.py` decides when a wave has passed.
"""

from collections.abc import Iterable, Iterator

import msgspec

from headworks.core.draft import (
    Draft,
    instances_of,
    put_deployment,
    put_instance,
    put_release,
    put_request,
    record_event,
)
from headworks.core.releases import smoke_tests, trials, upgrade_gate
from headworks.core.releases.deployed_apps import release_of, units_of
from headworks.core.releases.release_tasks import run_once
from headworks.core.releases.upgrade_waves import changed_units, waves
from headworks.core.releases.verdicts import release_on_trial, trials_of
from headworks.core.supervision import standby
from headworks.model.actions import Decision, EndUpgrade, EnterWave, NoteProgress, PauseUpgrade, RollBack
from headworks.model.cluster.assignments import BY
from headworks.model.events import (
    BootSeen,
    ReleaseMarked,
    ReleasesRebuilt,
    SmokeTested,
    SourcesChecked,
    UpgradeControlled,
    UpgradeRequested,
)
from headworks.model.releases.releases import (
    ASKED_BACK,
    CANCELLED,
    Deployment,
    Rollout,
    SourceCheck,
    Trial,
    rollout_name,
)
from headworks.model.state import Instance, Now, Request, Start, State, Status
from headworks.names import app_of, instance_of

PROGRESS_INTERVAL_S = 10.0  # interval for storing a wave's elapsed time, in case of power loss
DRAIN_STEP_S = 1.0  # the deadline restarts at most this often, since each restart is a write
OUTAGES_MAX = 3  # that repeat a wave; then its deadline keeps counting, in case the release crashes the machine


# --- events


def requested(draft: Draft, event: UpgradeRequested, now: Now) -> None:
    """Begin or queue a deployment or rollback. The API has already validated it."""
    app, request = event.app, event.request
    if request.id in draft.requests:
        return
    deployment = draft.deployments.get(app, Deployment(app))
    if deployment.rollout is not None and event.is_back:
        _refuse(draft, request, f"a deployment of {app} is in progress", now)
        return
    put_request(draft, request)
    if (release := event.release or release_of(draft, app, event.number)) is not None:
        if event.is_back and request.by == BY:
            release = trials.with_moved_services(draft, deployment, release)
        if event.release is None:
            release = msgspec.structs.replace(release, reactivated=(request.by, now.wall))
        release = msgspec.structs.replace(release, outcome="", reason="", ended_at=None, warning=msgspec.UNSET)
        put_release(draft, msgspec.structs.replace(release, request=request.id, restored=msgspec.UNSET))
    if event.rejects_current:
        reject(draft, app, deployment.current, event.number)
    if deployment.rollout is not None:
        _queue(draft, deployment, event, now)
    elif event.is_back:
        old, new = units_of(draft, app, event.number), units_of(draft, app, deployment.current)
        rollout = Rollout(event.number, deployment.current, request.id, counted_at=now.steady)
        rollout = msgspec.structs.replace(
            rollout,
            wave=len(waves(old, new)) - 1,
            is_back=True,
            is_asked_back=True,
            reason=f"{ASKED_BACK}{request.by}",
        )
        _begin(draft, deployment, rollout, now)
    else:
        _begin(draft, deployment, Rollout(deployment.current, event.number, request.id, counted_at=now.steady), now)


def reject(draft: Draft, app: str, number: int, restored: int) -> None:
    """Record that a release is rejected in favour of another."""
    if number != restored and (release := release_of(draft, app, number)) is not None:
        put_release(draft, msgspec.structs.replace(release, restored=restored))


def _begin(draft: Draft, deployment: Deployment, rollout: Rollout, now: Now) -> None:
    app, request = deployment.app, draft.requests.get(rollout.request)
    put_deployment(draft, msgspec.structs.replace(deployment, rollout=rollout, queued=None))
    _reset_trials(draft, app, rollout)
    numbers = (rollout.new, rollout.old) if rollout.is_back else (rollout.old, rollout.new)
    source, target = (name_of(draft, app, number) for number in numbers)
    by = request.by if request is not None else "system"
    record_event(
        draft,
        "UpgradeStarted",
        app,
        now,
        f"{app}: {source} → {target}, requested by {by}",
        to=target,
        **{"from": source},
    )
    draft.touched.add(rollout_name(app))


def _reset_trials(draft: Draft, app: str, rollout: Rollout) -> None:
    """A deployment tests its release anew. An operator who restores a failed release overrules its rollback."""
    release = release_of(draft, app, rollout.old if rollout.is_back else rollout.new)
    if release is None or rollout.old == rollout.new:
        return
    kept = trials_of(release) if rollout.is_back else {}
    overruled = {name: Trial(only_alerts=True) for name, trial in kept.items() if trial.failure}
    trials.put_trials(draft, release, {**kept, **overruled})


def _queue(draft: Draft, deployment: Deployment, event: UpgradeRequested, now: Now) -> None:
    """Queue a release behind the upgrade in progress, replacing any other queued release."""
    if deployment.queued is not None:
        target = name_of(draft, event.app, event.number)
        drop_queued(draft, deployment, f"superseded by the deployment of {event.app} {target}", now)
    put_deployment(draft, msgspec.structs.replace(deployment, queued=(event.number, event.request.id)))


def drop_queued(draft: Draft, deployment: Deployment, reason: str, now: Now) -> None:
    """Discard the queued release and fail its request."""
    if deployment.queued is not None:
        put_deployment(draft, msgspec.structs.replace(deployment, queued=None))
        if (request := draft.requests.get(deployment.queued[1])) is not None:
            _refuse(draft, request, reason, now)


def begin_queued(draft: Draft, app: str, queued: tuple[int, str], now: Now) -> None:
    """Begin the queued deployment once the previous one has ended, whatever its outcome."""
    deployment = draft.deployments.get(app, Deployment(app))
    _begin(draft, deployment, Rollout(deployment.current, *queued, counted_at=now.steady), now)


def _refuse(draft: Draft, request: Request, reason: str, now: Now) -> None:
    put_request(draft, msgspec.structs.replace(request, status="failed", result=reason, ended_at=now.wall))
    record_event(draft, "RequestFailed", request.id, now, f"{request.verb}: {reason}")


def name_of(state: State, app: str, number: int) -> str:
    """The display name of a release."""
    release = release_of(state, app, number)
    return release.name if release is not None else "nothing"


def controlled(draft: Draft, event: UpgradeControlled, now: Now) -> None:
    """Pause, resume or cancel an upgrade on an operator's request."""
    deployment = draft.deployments.get(event.app)
    rollout = deployment.rollout if deployment is not None else None
    if deployment is None or rollout is None or rollout.is_back:
        return
    spent_s = rollout.spent_s if rollout.paused else upgrade_gate.spent_s(rollout, now)
    changed = msgspec.structs.replace(rollout, spent_s=spent_s, counted_at=now.steady, paused="")
    if event.word == "pause":
        changed = msgspec.structs.replace(changed, paused=f"by {event.by}")
        record_event(draft, "UpgradePaused", event.app, now, f"deployment of {event.app} paused by {event.by}")
    elif event.word == "resume":
        sources = SourceCheck() if rollout.sources else msgspec.UNSET
        changed = msgspec.structs.replace(changed, spent_s=0.0, drained_s=0.0, sources=sources)
        _retry_wave(draft, changed, now)
        record_event(draft, "UpgradeResumed", event.app, now, f"deployment of {event.app} resumed by {event.by}")
    else:
        changed = msgspec.structs.replace(changed, reason=f"{CANCELLED}{event.by}")
        drop_queued(draft, deployment, changed.reason, now)
        deployment = draft.deployments[event.app]
    put_deployment(draft, msgspec.structs.replace(deployment, rollout=changed))
    draft.touched.update(instance.name for instance in draft.instances.values() if instance.unit in rollout.units)
    draft.touched.add(rollout_name(event.app))


def _retry_wave(draft: Draft, rollout: Rollout, now: Now) -> None:
    """Retry this wave's failed smoke tests, tasks and services."""
    start_tasks(draft, rollout, now)
    for unit in rollout.units:
        if (extra := standby.standby_of(draft, unit)) is not None and standby.failure_of(extra):
            put_instance(draft, extra, up=False)  # a fresh one replaces it
    for instance in [instance for unit in rollout.units for instance in instances_of(draft, unit)]:
        if instance.run is not None and smoke_tests.has_failed(instance.run):
            put_instance(draft, instance, run=smoke_tests.without_result(instance.run))
        elif instance.up and instance.status is Status.FAILED and not instance.starts:
            starts = (Start("deployment resumed", now.steady),)
            put_instance(draft, instance, starts=starts, failures=0, recent=())


def start_tasks(draft: Draft, rollout: Rollout, now: Now) -> None:
    """Run the tasks of a wave that have not succeeded yet."""
    for name in sorted(rollout.units):
        unit = draft.unit(name)
        for instance_name in run_once(unit) if unit is not None else ():
            instance = draft.instances[instance_name]
            is_queued = any(start.request == rollout.request for start in instance.starts)
            is_running = instance.run is not None and instance.run.request == rollout.request
            if instance_name not in rollout.tasks_done and not is_queued and not is_running:
                start = Start("new release deployed", now.steady, request=rollout.request, one_off=True)
                put_instance(draft, instance, starts=(*instance.starts, start), failures=0, recent=())


def run_ending(draft: Draft, instance: Instance, now: Now) -> None:
    """Restart the wave's deadline when a replaced run ends: its drain does not count against the new release."""
    deployment = draft.deployments.get(app_of(instance.unit))
    rollout = deployment.rollout if deployment is not None else None
    if deployment is None or rollout is None or rollout.is_back or rollout.paused:
        return
    if instance.unit not in rollout.units and not instance.claims:
        return
    spent_s = upgrade_gate.spent_s(rollout, now)
    if upgrade_gate.is_draining(draft, instance) and spent_s - rollout.drained_s >= DRAIN_STEP_S:
        rollout = msgspec.structs.replace(rollout, spent_s=spent_s, counted_at=now.steady, drained_s=spent_s)
        put_deployment(draft, msgspec.structs.replace(deployment, rollout=rollout))
        draft.touched.add(rollout_name(deployment.app))


def smoke_tested(draft: Draft, event: SmokeTested, now: Now) -> None:
    """Store a smoke test result with its run."""
    instance = draft.instances.get(instance_of(event.run))
    if instance is None or instance.run is None or instance.run.id != event.run:
        return
    if not smoke_tests.awaits_result(draft, instance.run):
        return
    put_instance(draft, instance, run=smoke_tests.with_result(instance.run, event.ok, event.detail))
    unit = draft.unit(instance.unit)
    if unit is not None:
        draft.touched.update(unit.instance_names())  # the next one may be replaced now


def sources_checked(draft: Draft, event: SourcesChecked, now: Now) -> None:
    """Store the state of an upgrade's source check. A result is final until the upgrade is resumed."""
    deployment = draft.deployments.get(event.app)
    rollout = deployment.rollout if deployment is not None else None
    if deployment is None or rollout is None or rollout.request != event.request or rollout.is_back:
        return
    if rollout.sources and rollout.sources.state != "pending":
        return
    rollout = msgspec.structs.replace(rollout, sources=event.check)
    put_deployment(draft, msgspec.structs.replace(deployment, rollout=rollout))
    draft.touched.add(rollout_name(event.app))


def marked(draft: Draft, event: ReleaseMarked, now: Now) -> None:
    """Store a release's `kept` mark."""
    if (release := release_of(draft, event.app, event.number)) is not None:
        put_release(draft, msgspec.structs.replace(release, kept=event.kept))


def rebuilt(draft: Draft, event: ReleasesRebuilt, now: Now) -> None:
    """Block an app's units while its releases are rebuilt, or unblock them."""
    if (deployment := draft.deployments.get(event.app)) is not None and deployment.blocked != event.blocked:
        put_deployment(draft, msgspec.structs.replace(deployment, blocked=event.blocked))
        record_event(draft, "ReleasesRebuilt", event.app, now, event.text)
        draft.touched.update(
            instance.name for instance in draft.instances.values() if instance.unit.startswith(f"{event.app}/")
        )


def platform_seen(draft: Draft, event: BootSeen, now: Now) -> None:
    """Continue all upgrades and trials. An outage that has ended their processes repeats their step."""
    is_new_start = event.platform_start != draft.platform_start
    for deployment in list(draft.deployments.values()):
        app, rollout = deployment.app, deployment.rollout
        draft.touched.add(rollout_name(app))
        checked = rollout.units if rollout is not None else trials_of(release_on_trial(draft, app))
        if not is_new_start and not _has_lost_run(draft, checked, event):
            continue
        trials.restart_clocks(draft, app)
        if rollout is not None:
            rollout = msgspec.structs.replace(rollout, counted_at=now.steady, outages=rollout.outages + 1)
            if rollout.outages <= OUTAGES_MAX:
                rollout = msgspec.structs.replace(rollout, spent_s=0.0, drained_s=0.0)
            put_deployment(draft, msgspec.structs.replace(deployment, rollout=rollout))


def _has_lost_run(state: State, units: Iterable[str], event: BootSeen) -> bool:
    """Whether a process of these units has ended unobserved, as when all processes are killed without a reboot."""
    runs = (instance.run for unit in units for instance in instances_of(state, unit))
    return any(run is not None and run.pid is not None and run.id not in event.alive for run in runs)


# --- decisions


def next_steps(draft: Draft, names: set[str], now: Now) -> Iterator[Decision]:
    """Yield the next step of each upgrade that these names affect."""
    for deployment in list(draft.deployments.values()):
        if deployment.rollout is None or draft.shutting_down:
            continue
        name, prefix = rollout_name(deployment.app), f"{deployment.app}/"
        app_names = [touched for touched in names if touched.startswith(prefix)]
        if name not in names and not upgrade_gate.may_affect_gate(draft, deployment, app_names, now):
            continue
        step = _next_step(draft, deployment, now)
        if isinstance(step, upgrade_gate.Gate):
            draft.awaited[deployment.app] = step.awaits
            if step.at is not None:
                draft.timers.put(name, step.at)
        else:
            draft.awaited.pop(deployment.app, None)
            draft.touched.add(name)
            yield step


def _next_step(state: State, deployment: Deployment, now: Now) -> Decision | upgrade_gate.Gate:
    """The next decision for an upgrade, or the gate that it is waiting for."""
    app, rollout = deployment.app, deployment.rollout
    assert rollout is not None
    if rollout.paused:
        return upgrade_gate.Gate("pending")
    if rollout.reason and not rollout.is_back:
        return RollBack(app, rollout.reason)
    gate = upgrade_gate.check(state, deployment, now)
    if gate.state == "passed":
        count = len(waves(units_of(state, app, rollout.old), units_of(state, app, rollout.new)))
        if not rollout.is_back and not units_of_wave(state, deployment, rollout.wave) <= rollout.units:
            return EnterWave(app, rollout.wave)  # renumbered by a new assignment or a new version of Headworks
        if rollout.wave < 0 if rollout.is_back else rollout.wave >= count - 1:
            return EndUpgrade(app)
        return EnterWave(app, rollout.wave + (-1 if rollout.is_back else 1))
    if gate.state == "failed":
        return (PauseUpgrade if upgrade_gate.pauses(state, rollout) else RollBack)(app, gate.reason)
    spent_s, done = upgrade_gate.spent_s(rollout, now), upgrade_gate.tasks_done(state, rollout)
    note_at = rollout.counted_at + PROGRESS_INTERVAL_S
    if now.steady >= note_at or done != rollout.tasks_done:
        return NoteProgress(app, spent_s, done)
    return gate._replace(at=min(note_at, gate.at if gate.at is not None else note_at))


def units_of_wave(state: State, deployment: Deployment, wave: int) -> frozenset[str]:
    """The units that a wave changes."""
    assert deployment.rollout is not None
    numbers = (deployment.rollout.old, deployment.rollout.new)
    old, new = (units_of(state, deployment.app, number) for number in numbers)
    return changed_units(old, new, wave)
