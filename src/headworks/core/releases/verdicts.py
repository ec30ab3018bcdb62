"""Whether a release is verified, not tested yet or rejected on this node. Pure queries.

    deployed ─► not tested yet ─► verified       its deployment has ended, and the unit has passed its smoke tests
                      └─────────► rejected       it failed or was cancelled, and another release was restored

A service with smoke tests that does not run during the deployment stays untested until its first run (`Trial`). Its
failure then rejects the whole release, including the units that are already verified. A manual rollback rejects
nothing. A stored release without trials counts as verified.
"""

from collections.abc import Mapping
from enum import StrEnum

import msgspec

from headworks.core.releases.deployed_apps import release_of, releases_of
from headworks.model.releases.releases import Release, Trial
from headworks.model.state import State
from headworks.names import without_app


class Verdict(StrEnum):
    """The result of a release's checks."""

    VERIFIED = "verified"
    UNTESTED = "not tested yet"
    REJECTED = "rejected"


def verdict(state: State, release: Release, unit: str = "") -> Verdict:
    """The verdict on a unit of a release, by full name.

    Without `unit`, the verdict on the whole release. Only that `VERIFIED` is final on this node; in a cluster, a
    failure on another node can still reject the release.
    """
    if release.restored is not msgspec.UNSET:
        return Verdict.REJECTED
    deployment = state.deployments.get(release.app)
    rollout = deployment.rollout if deployment is not None else None
    is_deploying = rollout is not None and not rollout.is_back and rollout.new == release.number != rollout.old
    trials = trials_of(release)
    has_trial = unit in trials if unit else bool(trials)
    return Verdict.UNTESTED if is_deploying or has_trial else Verdict.VERIFIED


def restored_release(state: State, release: Release) -> Release | None:
    """The release that replaces a rejected one, from the start of the rollback; None if there is none."""
    return release_of(state, release.app, release.restored) if release.restored else None


def release_named(state: State, app: str, name: str) -> Release | None:
    """The release behind `Run.version` or `UnitSpec.version`. Of several, the one in use or else the newest."""
    deployment = state.deployments.get(app)
    in_use = [] if deployment is None else [deployment.current]
    if deployment is not None and (rollout := deployment.rollout) is not None:
        in_use = [rollout.old, rollout.new] if rollout.is_back else [rollout.new, rollout.old]
    candidates = (*(release_of(state, app, number) for number in in_use), *reversed(releases_of(state, app)))
    return next((release for release in candidates if release is not None and release.name == name), None)


def release_on_trial(state: State, app: str) -> Release | None:
    """The release that an app runs or is deploying, if it has untested services. A rollback tests nothing."""
    deployment = state.deployments.get(app)
    rollout = deployment.rollout if deployment is not None else None
    if deployment is None or (rollout is not None and rollout.is_back):
        return None
    release = release_of(state, app, deployment.current if rollout is None else rollout.new)
    return release if trials_of(release) else None


def untested_units(state: State, app: str) -> list[str]:
    """The services of an app's current release whose first run is still to come or in progress, by short name."""
    deployment = state.deployments.get(app)
    trials = trials_of(release_of(state, app, deployment.current)) if deployment is not None else {}
    return sorted(without_app(name) for name, trial in trials.items() if not trial.failure)


def trials_of(release: Release | None) -> Mapping[str, Trial]:
    """The services of a release that have yet to pass their smoke tests, by full name."""
    return (release.trials or {}) if release is not None else {}
