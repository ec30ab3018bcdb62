"""Tests the first run of a service that did not run while its release was deployed.

A service with smoke tests gets a `Trial` when its wave begins, and loses it when a run has passed the gate. Normally
that happens within the wave. If the service is stopped, held or outside its hours, or has `restart: false`, the trial
outlasts the deployment, and its first run must pass the same gate (`upgrade_gate.py`).

A failure then reopens the deployment, which rolls back or pauses as usual. A rollback goes back one release, because
only that transition was validated and only that release must be compatible with the migrations. If the service is
untested there too, it is tested next. Without a release to restore, the failure is an alert until a run passes.

`decide.py` calls `next_steps`, and `apply_upgrade.py` the functions for waves. Queries: `verdicts.py`.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

import msgspec
from msgspec.structs import replace

from headworks.core.draft import (
    Draft,
    instances_of,
    is_running,
    put_deployment,
    put_instance,
    put_release,
    record_event,
)
from headworks.core.releases import release_history, smoke_tests, upgrade_gate
from headworks.core.releases.deployed_apps import release_of, units_of
from headworks.core.releases.upgrade_waves import Units, restarts, sequences, smoke_of, waves
from headworks.core.releases.verdicts import release_on_trial, trials_of
from headworks.core.supervision.operator_requests import stop
from headworks.model.actions import UpdateTrial
from headworks.model.cluster.assignments import BY
from headworks.model.digests import run_digest
from headworks.model.releases.releases import Deployment, Release, Rollout, Trial, rollout_name
from headworks.model.state import Instance, Now, State
from headworks.names import app_of, unit_of


def put_trials(draft: Draft, release: Release, trials: Mapping[str, Trial]) -> None:
    """Replace the trials of a release."""
    if trials != trials_of(release):
        put_release(draft, replace(release, trials=dict(trials) or msgspec.UNSET))


# --- during a deployment


def begin_wave(draft: Draft, app: str, rollout: Rollout) -> None:
    """Add a trial for each service of this wave that has changed, or was untested in the old release."""
    new, old = release_of(draft, app, rollout.new), release_of(draft, app, rollout.old)
    if new is None or new is old:
        return
    old_units, old_trials = units_of(draft, app, rollout.old), trials_of(old)
    numbers, order = sequences(old_units, new.spec.units), waves(old_units, new.spec.units)
    request = draft.requests.get(rollout.request)
    is_in_cluster = request is not None and request.by == BY
    trials = dict(trials_of(new))
    for name, unit in new.spec.units.items():
        if not smoke_of(unit) or not unit.instance_names() or numbers[name] != order[rollout.wave]:
            continue
        before, inherited = old_units.get(name), old_trials.get(name)
        is_same = (
            before is not None
            and bool(before.instance_names())
            and (run_digest(before), smoke_of(before)) == (run_digest(unit), smoke_of(unit))
        )
        if is_same and inherited is None:
            continue
        old_failure = inherited.failure if inherited is not None else ""
        # A cluster has no deployment that an operator could resume, and a release that has failed is no remedy.
        only_alerts = bool(old_failure) or (is_in_cluster and upgrade_gate.upgrade_of(unit).on_failure == "pause")
        trials[name] = Trial(rollout.old, only_alerts, failure=old_failure if is_same else "")
    put_trials(draft, new, trials)


def end_wave(draft: Draft, app: str, rollout: Rollout) -> None:
    """Verify the services that have passed the gate of a wave with a run, rather than by not running."""
    if (new := release_of(draft, app, rollout.new)) is not None:
        verified = {name for name in rollout.units & trials_of(new).keys() if _has_passed(draft, name)}
        put_trials(draft, new, {name: trial for name, trial in trials_of(new).items() if name not in verified})


def tests_changed(draft: Draft, before: Units, trials: Collection[str]) -> None:
    """Discard the results of running processes whose smoke tests have changed. Those with a trial are tested again."""
    for name, old in before.items():
        unit = draft.unit(name)
        if unit is None or smoke_of(unit) == smoke_of(old):
            continue
        for instance in list(instances_of(draft, name)):
            if instance.run is not None and instance.run.digest == draft.index.digests[name]:
                put_instance(draft, instance, run=smoke_tests.without_result(instance.run, is_due=name in trials))


def stop_rejected_runs(draft: Draft, app: str, rollout: Rollout, now: Now) -> None:
    """Replace the untested runs of a rejected release in services that a rollback would not restart."""
    release = release_of(draft, app, rollout.new)
    if release is None or release.restored is msgspec.UNSET:
        return
    for name in trials_of(release):
        if (unit := draft.unit(name)) is None or restarts(unit):
            continue
        for instance in filter(is_running, list(instances_of(draft, name))):
            if instance.run and instance.run.version == release.name and not _runs_release(draft, instance):
                stop(draft, instance, f"switch to release {unit.version}", now)


def expire_fallbacks(draft: Draft, app: str) -> None:
    """Give up the fallbacks that exceed `keep:`. All others are protected from pruning."""
    history = release_history.local_history(draft, app)
    kept = history.active[-max(release_history.KEEP_MIN, release_history.keep_of(draft, app, history.current)) :]
    for release in filter(None, (release_of(draft, app, number) for number in history.active)):
        trials = dict(trials_of(release))
        for name, trial in trials.items():
            if trial.fallback and trial.fallback not in kept:
                trials[name] = replace(trial, fallback=0, only_alerts=True)
        put_trials(draft, release, trials)


def restart_clocks(draft: Draft, app: str) -> None:
    """Repeat the running trials of an app after an outage or a rollout."""
    if (release := release_of(draft, app, draft.deployments[app].current)) is not None:
        put_trials(
            draft, release, {name: replace(trial, started_at=None) for name, trial in trials_of(release).items()}
        )


# --- after a deployment


def next_steps(draft: Draft, names: set[str], now: Now) -> Iterator[UpdateTrial]:
    """Yield the next change to the trials of each app that these names affect."""
    for deployment in list(draft.deployments.values()):
        release = release_on_trial(draft, deployment.app)
        if release is None or deployment.rollout is not None or draft.shutting_down:
            continue
        timer = rollout_name(deployment.app)
        if timer not in names and not any(unit_of(name) in trials_of(release) for name in names):
            continue
        times = []
        for unit, trial in trials_of(release).items():
            updated, check_at = _advanced(draft, deployment, unit, trial, now)
            if updated != trial:
                draft.touched.add(timer)
                yield UpdateTrial(unit, updated)
                break
            times += [] if check_at is None else [check_at]
        if times:
            draft.timers.put(timer, min(times))


def _advanced(
    state: State, deployment: Deployment, unit: str, trial: Trial, now: Now
) -> tuple[Trial | None, float | None]:
    """Return the next state of a trial, which is None once it has passed, and the time of its next check."""
    if trial.started_at is None and not any(_runs_release(state, instance) for instance in instances_of(state, unit)):
        return trial, None
    started_at = now.steady if trial.started_at is None else trial.started_at
    gate = upgrade_gate.check_units(state, replace(deployment, rollout=_reopened(state, unit, started_at)), now)
    if gate.state == "passed":
        return (None if _has_passed(state, unit) else replace(trial, started_at=None)), None
    if gate.state == "failed":
        return replace(trial, started_at=None, failure=trial.failure or gate.reason), None
    return replace(trial, started_at=started_at), gate.at


def _runs_release(state: State, instance: Instance) -> bool:
    run = instance.run
    if run is None or run.stop_at is not None or run.is_over:
        return False
    return run.digest == state.index.digests[instance.unit]


def _has_passed(state: State, unit: str) -> bool:
    runs = (instance.run for instance in instances_of(state, unit) if _runs_release(state, instance))
    return any(run is not None and smoke_tests.has_passed(run) for run in runs)


def _reopened(state: State, unit: str, started_at: float, old: int = 0) -> Rollout:
    """The deployment of the current release, at a step after its last wave that waits only for this unit."""
    app = app_of(unit)
    current = state.deployments[app].current
    wave = len(waves(units_of(state, app, old), units_of(state, app, current))) if old else 0
    return Rollout(old, current, wave=wave, units=frozenset({unit}), counted_at=started_at)


def update(draft: Draft, decision: UpdateTrial, now: Now) -> None:
    """Store the progress of a trial, and act on its first failure."""
    unit, trial, app = decision.unit, decision.trial, app_of(decision.unit)
    release = release_on_trial(draft, app)
    assert release is not None
    trials = dict(trials_of(release))
    before = trials.pop(unit)
    put_trials(draft, release, trials if trial is None else {**trials, unit: trial})
    if trial is None:
        text = f"{unit} passed the smoke tests of {app} {release.name}"
        record_event(draft, "FirstRunPassed", app, now, text, release=release.name, unit=unit)
    elif trial.failure and not before.failure:
        text = f"{app} {release.name} failed after its deployment: {trial.failure}"
        record_event(draft, "FirstRunFailed", app, now, text, release=release.name, unit=unit, reason=trial.failure)
        target = release_history.rollback_target(release_history.local_history(draft, app))
        if trial.fallback == target and not trial.only_alerts:
            _reopen(draft, release, _reopened(draft, unit, now.steady, trial.fallback), trial.failure, now)


def _reopen(draft: Draft, release: Release, rollout: Rollout, reason: str, now: Now) -> None:
    if upgrade_gate.pauses(draft, rollout):
        rollout = replace(rollout, paused=reason)
        text = f"deployment of {release.app} {release.name} is paused: {reason}"
        record_event(draft, "UpgradePaused", release.app, now, text, release=release.name, reason=reason)
    else:
        rollout = replace(rollout, reason=reason)  # `upgrades.py` begins the rollback
    put_deployment(draft, replace(draft.deployments[release.app], rollout=rollout))


# --- in a cluster


def follow_assignment(draft: Draft, release: Release, arrived: Iterable[str], untested: Collection[str]) -> None:
    """Add trials for the services that have `arrived` unverified, and drop those of services that have left.

    Only those that were `untested` on their previous node can cause a rollback, whose target only the leader knows.
    The others either ran nowhere during the deployment, so the previous release is no remedy, or may have been verified
    long ago by a node that has been removed since.
    """
    local = {name: unit for name, unit in release.spec.units.items() if unit.instance_names()}
    trials = {name: trial for name, trial in trials_of(release).items() if name in local}
    for name in sorted(arrived):
        if name in local and smoke_of(local[name]) and run_digest(local[name]) == draft.index.digests.get(name):
            pauses = upgrade_gate.upgrade_of(local[name]).on_failure == "pause"
            trials.setdefault(name, Trial(only_alerts=pauses or name not in untested))
    put_trials(draft, release, trials)


def with_moved_services(state: State, deployment: Deployment, restored: Release) -> Release:
    """Adapt the trials of a release that a cluster restores to the services that this node now gets of it.

    Example: `ems` was untested in release 2 on node A, and has moved to node B since. B has no verdict on it for that
    release, and tests it. A drops its trial.
    """
    has_run_here = restored.number in (deployment.earlier or ())
    stored = release_of(state, restored.app, restored.number) if has_run_here else None
    known = {name for name, unit in stored.spec.units.items() if unit.instance_names()} if stored else set()
    current = trials_of(release_of(state, restored.app, deployment.current))
    known -= {name for name, trial in current.items() if not trial.fallback}  # they came unverified
    trials = {
        name: trials_of(restored).get(name, Trial(only_alerts=True))
        for name, unit in restored.spec.units.items()
        if smoke_of(unit) and unit.instance_names() and (name in trials_of(restored) or name not in known)
    }
    return replace(restored, trials=trials or msgspec.UNSET)
