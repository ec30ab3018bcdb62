"""Which failed deployments raise an alert. Pure.

The alert stays open until the next deployment or rollback of the app ends. Cancellations and manual rollbacks raise
none. Reported by `system/cleanup/after_rollout.py`.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from headworks.core.releases.deployed_apps import releases_of
from headworks.core.releases.upgrades import name_of
from headworks.core.releases.verdicts import release_on_trial, trials_of
from headworks.model.cluster.assignments import ClusterApp, ClusterRelease
from headworks.model.health.conditions import FAULTS, Condition, Kind
from headworks.model.releases.releases import ASKED_BACK, CANCELLED, Deployment
from headworks.model.state import State

UNDEPLOYED_S = 86_400.0  # the alert for a failed first deployment expires, because there is no app to remove


class _Result(NamedTuple):
    """The end of a rollout. `reason` is empty after a success; `current` is empty if the app is not deployed."""

    release: str
    reason: str
    current: str
    age_s: float


def local_faults(state: State, app: str, now: float) -> Iterator[Condition]:
    """Yield the alert for the last rollout of a single-node app. `now`: wall clock."""
    deployment = state.deployments.get(app, Deployment(app))
    ended = [release for release in releases_of(state, app) if release.ended_at is not None]
    last = max(ended, key=lambda release: (release.ended_at, bool(release.reason)), default=None)
    if last is None or last.ended_at is None:
        return
    current = name_of(state, app, deployment.current) if deployment.current else ""
    for fault in _faults(app, _Result(last.name, last.reason, current, now - last.ended_at)):
        # Retrying a release clears its result, which must not bring back the alert for an older failure.
        request = state.requests.get(deployment.rollout.request) if deployment.rollout is not None else None
        if request is None or request.at <= last.ended_at or f"{FAULTS}:{fault.id}" in state.alerts:
            yield fault


def cluster_faults(
    name: str, app: ClusterApp, releases: Mapping[int, ClusterRelease], now: float
) -> Iterator[Condition]:
    """Yield the alert for the last rollout of a cluster app."""
    last = next((result for result in reversed(app.ended) if not result.text), None)
    if last is not None and last.tried in releases:
        current = releases[app.current].name if app.current in releases else ""
        result = _Result(releases[last.tried].name, last.reason, current, now - last.at)
        yield from _faults(name, result, cluster_wide=True)


def paused_faults(state: State) -> Iterator[Condition]:
    """Yield an alert for each rollout on this node that `on_failure: pause` has stopped."""
    for app, deployment in state.deployments.items():
        rollout = deployment.rollout
        if rollout is not None and rollout.paused and not rollout.paused.startswith("by "):
            text = f"deployment of {app} {name_of(state, app, rollout.new)} failed and is paused: {rollout.paused}"
            fix = f"run `hw upgrade {app} --resume` or `--cancel`"
            yield Condition(f"paused:{app}", text, fix, "hw app ls", (app,), final=True, kind=Kind.DEPLOYMENT)


def first_run_faults(state: State) -> Iterator[Condition]:
    """Yield an alert for each service that has failed after its deployment, and whose release is still current."""
    for app, deployment in state.deployments.items():
        release = release_on_trial(state, app)
        if release is None or deployment.rollout is not None:
            continue
        for unit, trial in trials_of(release).items():
            if trial.failure:
                text = f"{app} {release.name} failed after its deployment and is still current: {trial.failure}"
                fix = f"deploy a corrected release, run `hw rollback {app}`, or test it again with `hw restart {unit}`"
                yield Condition(f"first-run:{unit}", text, fix, f"hw why {unit}", (unit,), final=trial.only_alerts)


def _faults(app: str, result: _Result, *, cluster_wide: bool = False) -> Iterator[Condition]:
    if not result.reason or result.reason.startswith((ASKED_BACK, CANCELLED)):
        return
    if not result.current and result.age_s >= UNDEPLOYED_S:
        return
    outcome = f"was rolled back to {result.current}" if result.current else "the app is not running"
    yield Condition(
        f"rollback:{app}:{result.release}",
        f"deployment of {app} {result.release} failed and {outcome}: {result.reason}",
        "deploy a corrected release",
        f"hw releases {app}",
        (app,),
        final=True,
        kind=Kind.DEPLOYMENT,
        cluster_wide=cluster_wide,
    )
