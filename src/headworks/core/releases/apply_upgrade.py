"""Applies upgrade decisions: mixes the units of two releases and records the events.

Called by `apply_decision.py`; `upgrades.py` makes the decisions.
"""

from typing import Any

import msgspec

from headworks.core.apply_config import use_spec
from headworks.core.draft import (
    Draft,
    change_status,
    drop_starts,
    instances_of,
    put_deployment,
    put_instance,
    put_release,
    put_request,
    record_event,
)
from headworks.core.releases import release_history, trials
from headworks.core.releases.deployed_apps import from_files, release_of, releases_of, units_of, with_deployed
from headworks.core.releases.release_tasks import run_once
from headworks.core.releases.upgrade_gate import is_stopped, still_serving, tasks_done, unready_services
from headworks.core.releases.upgrade_waves import changed_units, units_in_wave, waves
from headworks.core.releases.upgrades import begin_queued, name_of, reject, start_tasks, units_of_wave
from headworks.core.releases.verdicts import release_on_trial, trials_of
from headworks.core.supervision.operator_requests import prune_closed, stop
from headworks.foundation.sizes import first_few
from headworks.model import actions as a
from headworks.model.cluster.assignments import BY
from headworks.model.keys import deployment_key, release_key
from headworks.model.releases.releases import Deployment, Release, Rollout, release_id
from headworks.model.specs import PlatformSpec
from headworks.model.state import Now, Status

NAMED_MAX = 10  # units listed in a message


def enter_wave(draft: Draft, decision: a.EnterWave, now: Now) -> None:
    """Switch the units of the next wave to the target release."""
    deployment, rollout = _active_rollout(draft, decision.app)
    returning = rollout.wave if rollout.is_back else decision.wave
    units = units_of_wave(draft, deployment, returning)
    if rollout.is_back:  # also wait for the units that the new release had removed
        old, new = (units_of(draft, decision.app, number) for number in (rollout.old, rollout.new))
        units |= {name for name in units_in_wave(old, new, decision.wave) if draft.unit(name) is None}
    done = tasks_done(draft, rollout) if decision.wave == rollout.wave else frozenset()
    if not rollout.is_back:
        trials.end_wave(draft, decision.app, rollout)
    rollout = _update_rollout(
        draft,
        deployment,
        wave=decision.wave,
        units=units,
        tasks_done=done,
        spent_s=0.0,
        drained_s=0.0,
        counted_at=now.steady,
        outages=0,
    )
    before = draft.spec.units if draft.spec is not None else {}
    use_release(draft, decision.app, now)
    if rollout.is_back:
        trials.stop_rejected_runs(draft, decision.app, rollout, now)
    else:
        trials.begin_wave(draft, decision.app, rollout)
        start_tasks(draft, rollout, now)
    trials.tests_changed(draft, before, trials_of(release_on_trial(draft, decision.app)))
    # No task runs during a rollback.
    changed = [name for name in units if not rollout.is_back or _is_service(draft, name)]
    if changed:
        target = name_of(draft, decision.app, rollout.old if rollout.is_back else rollout.new)
        named = first_few(sorted(changed), NAMED_MAX)
        record_event(draft, "UpgradeWave", decision.app, now, f"updating {named} to {decision.app} {target}")


def _is_service(draft: Draft, name: str) -> bool:
    unit = draft.unit(name)
    return unit is not None and unit.kind == "service"


def roll_back(draft: Draft, decision: a.RollBack, now: Now) -> None:
    """Begin a rollback, starting with the most recently updated units."""
    deployment, rollout = _active_rollout(draft, decision.app)
    for updated in [instance for unit in rollout.units for instance in instances_of(draft, unit)]:
        spec = draft.unit(updated.unit)
        if spec is None or updated.name not in run_once(spec):
            continue
        release_starts = tuple(start for start in updated.starts if start.request == rollout.request)
        instance = drop_starts(draft, updated, release_starts, "the release is being rolled back", now)
        if instance.run is not None and instance.run.stop_at is None and instance.run.request == rollout.request:
            stop(draft, instance, "the release is being rolled back", now)
        elif instance.status is Status.FAILED:  # the failure belongs to the rejected release
            change_status(draft, instance, "rest", "the release was rolled back", now, failures=0, recent=())
    failed, previous = (name_of(draft, decision.app, number) for number in (rollout.new, rollout.old))
    text = f"rolling back {decision.app} from {failed} to {previous}: {decision.reason}"
    record_event(draft, "UpgradeFailed", decision.app, now, text, release=failed, reason=decision.reason)
    reject(draft, decision.app, rollout.new, rollout.old)
    _update_rollout(draft, deployment, is_back=True, reason=decision.reason, paused="")
    enter_wave(draft, a.EnterWave(decision.app, max(-1, rollout.wave - 1)), now)


def pause_upgrade(draft: Draft, decision: a.PauseUpgrade, now: Now) -> None:
    """Pause a failed upgrade until an operator decides (`on_failure: pause`)."""
    deployment, rollout = _active_rollout(draft, decision.app)
    _update_rollout(draft, deployment, paused=decision.reason)
    failed = name_of(draft, decision.app, rollout.new)
    text = f"deployment of {decision.app} {failed} is paused: {decision.reason}"
    record_event(draft, "UpgradePaused", decision.app, now, text, release=failed, reason=decision.reason)


def record_progress(draft: Draft, decision: a.NoteProgress, now: Now) -> None:
    """Store the wave's elapsed time and completed tasks."""
    deployment, _ = _active_rollout(draft, decision.app)
    _update_rollout(draft, deployment, spent_s=decision.spent_s, tasks_done=decision.tasks_done, counted_at=now.steady)


def _warning(rollout: Rollout, release: Release) -> str:
    """The problems that did not fail an upgrade."""
    blocked = ", ".join(sorted(name for name, unit in release.spec.units.items() if unit.awaits_secret))
    fix = "find it with `hw secret ls`, and run `hw secret set NAME --node NODE`"
    of_secrets = blocked and f"{blocked} cannot start until a missing secret is set; {fix}"
    return "; ".join(filter(None, (rollout.sources.text if rollout.sources else "", of_secrets)))


def end_upgrade(draft: Draft, decision: a.EndUpgrade, now: Now) -> None:
    """Finish a rollout or rollback, once all units are on the same release."""
    app = decision.app
    deployment, rollout = _active_rollout(draft, app)
    current, files = rollout.old if rollout.is_back else rollout.new, _file_config(draft, app)
    if not rollout.is_back:
        trials.end_wave(draft, app, rollout)
    active = release_history.local_history(draft, app).active
    active = release_history.activated(active, current, is_rollback=rollout.is_back)
    put_deployment(draft, Deployment(app, current, blocked=deployment.blocked, earlier=active[:-1]))
    use_spec(draft, with_deployed(draft, files, {app: units_of(draft, app, current)}), now)
    new = release_of(draft, app, rollout.new)
    if new is not None:
        is_removed = rollout.is_asked_back and not current
        outcome: Any = "rolled back" if rollout.is_back and not is_removed else "released"
        reason = rollout.reason if rollout.is_back else ""
        if not rollout.is_back and (warning := _warning(rollout, new)):
            new = msgspec.structs.replace(new, warning=warning)
        put_release(draft, msgspec.structs.replace(new, outcome=outcome, reason=reason, ended_at=now.wall))
    if rollout.is_back and (old := release_of(draft, app, current)) is not None and old.outcome != "released":
        put_release(draft, msgspec.structs.replace(old, outcome="released", reason="", ended_at=now.wall))
    if current:
        trials.restart_clocks(draft, app)
        trials.expire_fallbacks(draft, app)
    else:  # the first deployment failed, or the app was removed
        del draft.deployments[app]
        draft.writes.add(deployment_key(app))
    text = _result_text(draft, app, rollout, current)
    if leftover := (still_serving(draft, app) or _not_restored(draft, app, rollout)) if rollout.is_back else "":
        text = f"the rollback of {app} to {name_of(draft, app, current)} is incomplete: {leftover}"
    kind = "RolledBack" if rollout.is_back else "UpgradeDone"
    request = draft.requests.get(rollout.request)
    if rollout.is_asked_back and not current and request is not None and request.by == BY:
        record_event(draft, "ShareApplied", app, now, f"{app} is no longer assigned to this node", instances=[])
    else:
        record_event(draft, kind, app, now, text, release=name_of(draft, app, current))
    _close(draft, rollout, text, now, is_complete=not leftover)
    if deployment.queued is not None:
        begin_queued(draft, app, deployment.queued, now)
    _prune_releases(draft, app)


def _not_restored(draft: Draft, app: str, rollout: Rollout) -> str:
    """Describe a service that a requested rollback has changed and that is not ready; empty if there is none."""
    if not rollout.is_asked_back:
        return ""  # the request fails anyway, with the reason for the rollback
    before, after = (units_of(draft, app, number) for number in (rollout.new, rollout.old))
    changed = {name for wave in range(len(waves(before, after))) for name in changed_units(before, after, wave)}
    return next((reason for instance, reason in unready_services(draft, app) if instance.unit in changed), "")


def _result_text(draft: Draft, app: str, rollout: Rollout, current: int) -> str:
    """Summarise a finished rollout. `current`: the release that runs now, or 0."""
    running, attempted = name_of(draft, app, current), name_of(draft, app, rollout.new)
    if not rollout.is_back:
        return f"deployed {app} {running}" if current else f"removed {app}"
    if current:
        return f"rolled back {app} to {running} from {attempted}: {rollout.reason}"
    if rollout.is_asked_back:
        return f"removed {app} ({rollout.reason})"
    return f"the first deployment of {app} failed: {rollout.reason}"


def _active_rollout(draft: Draft, app: str) -> tuple[Deployment, Rollout]:
    deployment = draft.deployments[app]
    assert deployment.rollout is not None
    return deployment, deployment.rollout


def _update_rollout(draft: Draft, deployment: Deployment, **changes: Any) -> Rollout:
    """Update the rollout. `deployment` may be older than the draft."""
    current = draft.deployments[deployment.app]
    assert current.rollout is not None
    rollout = msgspec.structs.replace(current.rollout, **changes)
    put_deployment(draft, msgspec.structs.replace(current, rollout=rollout))
    return rollout


def use_release(draft: Draft, app: str, now: Now) -> None:
    """Apply an app's current units; during an upgrade, this wave's mixture of both releases."""
    files, deployment = _file_config(draft, app), draft.deployments[app]
    units, rollout = units_of(draft, app, deployment.current), deployment.rollout
    if rollout is not None:
        old_units, new_units = (units_of(draft, app, number) for number in (rollout.old, rollout.new))
        units = units_in_wave(old_units, new_units, rollout.wave, is_back=rollout.is_back)
    existing, was_stopped = set(draft.instances), is_stopped(draft, app)
    use_spec(draft, with_deployed(draft, files, {app: units}), now)
    if was_stopped:  # hold the new units too
        for added in [
            instance
            for instance in draft.instances.values()
            if instance.unit in units and instance.name not in existing
        ]:
            put_instance(draft, added, held=True)


def _file_config(draft: Draft, app: str) -> PlatformSpec:
    """The configuration from platform.yaml, or else an empty one with the platform name from the releases."""
    return from_files(draft) or PlatformSpec(next((release.spec.name for release in releases_of(draft, app)), ""), {})


def _close(draft: Draft, rollout: Rollout, text: str, now: Now, *, is_complete: bool) -> None:
    """Close the rollout's request. It fails if the upgrade was rolled back."""
    request = draft.requests.get(rollout.request)
    if request is None or request.status != "open":
        return
    ok = is_complete and rollout.is_back == rollout.is_asked_back
    status = "done" if ok else "failed"
    put_request(draft, msgspec.structs.replace(request, status=status, result=text, ended_at=now.wall))
    record_event(draft, "RequestDone" if ok else "RequestFailed", request.id, now, f"{request.verb}: {text}")
    prune_closed(draft)


def _prune_releases(draft: Draft, app: str) -> None:
    """Delete the records of old releases, except those that users have marked."""
    history = release_history.local_history(draft, app)
    for number in release_history.expired_records(history, release_history.keep_of(draft, app, history.current)):
        release = draft.releases[release_id(app, number)]
        if not release.kept:
            del draft.releases[release.id]
            draft.writes.add(release_key(release.id))
