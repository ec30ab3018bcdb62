"""The verdicts that a stage needs to keep or undo the work of other releases. Pure.

A stage may have moved here from a node that ran a release which this node never did, so the state of a cluster app
supplements that of the node. Read next: `verdicts.py`, `stage/releases/`.
"""

from headworks.core.cluster.releases import is_rejected
from headworks.core.releases.deployed_apps import releases_of
from headworks.core.releases.verdicts import Verdict, release_named, restored_release, trials_of, verdict
from headworks.model.cluster.assignments import ClusterApp
from headworks.model.digests import run_digest
from headworks.model.releases.record_spans import Rejection, Verdicts
from headworks.model.releases.releases import Release
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State


def verdicts_for(state: State, instance: Instance, cluster: ClusterApp | None = None) -> Verdicts | None:
    """None unless the instance has a run of a deployed app."""
    unit, run = state.spec_of(instance), instance.run
    if unit is None or run is None or (own := _release_of_run(state, unit, run.version)) is None:
        return None
    by_verdict = {kind: list[Release]() for kind in Verdict}
    for release in releases_of(state, unit.app):
        by_verdict[verdict(state, release)].append(release)
    failed = (release for release in by_verdict[Verdict.UNTESTED] if _has_failed(release, unit.full_name))
    rejected = {release.number: Rejection() for release in failed if release is not own}
    rejected |= _rejected_in_cluster(cluster or ClusterApp()) | {
        release.number: Rejection(release.ended_at, _is_unchanged(state, release, unit.full_name))
        for release in by_verdict[Verdict.REJECTED]
    }
    deployment = state.deployments.get(unit.app)
    untested = {release.number for release in by_verdict[Verdict.UNTESTED]}
    if deployment is None or (deployment.rollout is None and deployment.current not in untested):
        untested.clear()  # a verified release has superseded them
    if cluster is not None and cluster.rollout is not None and not cluster.rollout.is_back:
        untested.add(cluster.rollout.new)
    undecided, awaits_test = frozenset(untested - rejected.keys()), unit.full_name in trials_of(own)
    return Verdicts(own.number, own.name, run.digest, undecided, rejected, awaits_test=awaits_test)


def unit_in(release: Release | None, name: str) -> UnitSpec | None:
    """A unit of a release, on whichever node it runs."""
    return None if release is None else release.elsewhere.get(name) or release.spec.units.get(name)


def _release_of_run(state: State, unit: UnitSpec, name: str) -> Release | None:
    """Releases that differ only in their variables share a name."""
    if (in_use := release_named(state, unit.app, name)) is None:
        return None

    def similarity(release: Release) -> tuple[bool, bool, bool, int]:
        declared = unit_in(release, unit.full_name)
        has_stage = declared is not None and declared.stage == unit.stage
        return has_stage, declared is not None and declared.env == unit.env, release is in_use, release.number

    return max((release for release in releases_of(state, unit.app) if release.name == name), key=similarity)


def _has_failed(release: Release, name: str) -> bool:
    """Such a release stays if it cannot be rolled back, or if the next one arrives first."""
    trial = trials_of(release).get(name)
    return trial is not None and bool(trial.failure)


def _is_unchanged(state: State, release: Release, name: str) -> bool:
    """Such a run outlives the rollback, and its later results must not count as rejected."""
    rejected, restored = unit_in(release, name), unit_in(restored_release(state, release), name)
    return rejected is not None and restored is not None and run_digest(rejected) == run_digest(restored)


def _rejected_in_cluster(app: ClusterApp) -> dict[int, Rejection]:
    ended_at: dict[int, float | None] = {result.tried: result.at for result in app.ended}
    if app.rollout is not None:
        ended_at[app.rollout.new] = None
    return {number: Rejection(at) for number, at in ended_at.items() if is_rejected(app, number)}
