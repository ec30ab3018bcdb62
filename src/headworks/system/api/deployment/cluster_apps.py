"""The cluster-app side of the endpoints in `apps.py`.

The data comes from the cluster store, so any node can serve these requests. `system/cluster/apps/cluster_apps.py`
carries out the changes.
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import msgspec

from headworks.config.differences.adopted_topics import with_adoption_risks
from headworks.config.known_secrets import load_redactor
from headworks.core.cluster import convergence
from headworks.core.cluster.apply_assignment import full_release
from headworks.core.cluster.convergence import NodeRelease, missing_instances, node_releases
from headworks.core.releases import verdicts
from headworks.core.releases.deployed_apps import release_of
from headworks.core.releases.release_history import cluster_history
from headworks.core.releases.upgrade_waves import smoke_of
from headworks.errors import Conflict, NotFound, Unavailable
from headworks.model.changes import SettingChange
from headworks.model.cluster.assignments import ClusterApp, Ended, NodeAssignment
from headworks.model.cluster.placement import STAYS
from headworks.model.releases.releases import Release, untested_note
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.app_shapes import (
    AppShape,
    ReleaseShape,
    ReleaseState,
    Upgrade,
    UpgradeBody,
    UpgradeShape,
    WaveShape,
)
from headworks.system.api.deployment.deletions import check_release_targets, confirmed, release_deletions
from headworks.system.api.deployment.release_plan import plan_waves, release_settings
from headworks.system.api.events.recording import attach_plan
from headworks.system.processes.actual_topics import actual_topics
from headworks.system.requests import validate_release
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.scheduling.trigger_offsets import commit_first_offsets
lazy from headworks.system.cluster.apps.cluster_apps import ClusterApps

REASONS_MAX = 5  # per app
STORE_WAIT_S = 5.0  # how long a change waits for an unavailable cluster store
STORE_PENDING = "the cluster store has not responded yet"


def of(context: ApiContext, subject: str | Release) -> ClusterApps | None:
    """Return the cluster apps if the given app is one of them, or the given release makes it one."""
    cluster = context.nodes.apps
    if cluster is None:
        return None
    is_cluster_app = (
        cluster.has(subject) or cluster.had(subject) if isinstance(subject, str) else cluster.concerns(subject)
    )
    if not is_cluster_app:
        return None
    if cluster.registry.mirror.place is None:  # not loaded since this process started
        raise _store_unavailable(cluster)
    return cluster


async def check_store(several: ClusterApps) -> None:
    """Reject a change while the cluster store is unavailable, before anything is recorded on this node."""
    if not await several.has_store(STORE_WAIT_S):
        raise _store_unavailable(several)


def _store_unavailable(apps: ClusterApps) -> Unavailable:
    hint = "nothing was changed; check `hw node ls` and try again when the cluster store is available"
    return Unavailable(f"cannot change cluster apps: {apps.trouble or STORE_PENDING}", hint=hint)


def newest(context: ApiContext, app: str) -> int:
    """Return the app's highest release number in the cluster, or 0."""
    cluster = context.nodes.apps
    return max(cluster.registry.releases.get(app, {0: None})) if cluster is not None else 0


# --- changes


async def deploy(
    context: ApiContext, several: ClusterApps, release: Release, by: str, *, allow_deletion: bool
) -> Upgrade:
    """Validate a new release and deploy it to the cluster."""
    await check_store(several)
    state, now = context.controller.state, context.clock.now()
    release = msgspec.structs.replace(release, at=now.wall, by=release.by or by)
    checked = validate_release.named(state, release)
    deployment = state.deployments.get(release.app)
    current = deployment.current if deployment is not None else 0
    limit = context.store.limits.value_bytes_max
    await asyncio.to_thread(validate_release.check_transition, state, current, checked, now, limit, placed=False)
    old_name = _name(several, release.app)
    running = several.registry.apps.get(release.app, ClusterApp()).current or current
    if (old := release_of(context.controller.state, release.app, running)) or not running:
        await check_release_targets(context, old, release)
    settings = await _settings(context, release.app, running, release, is_allowed=allow_deletion)
    await _commit_first_offsets(context, release.app, running, release)
    number, desired = await several.deploy(checked, by)
    return Upgrade(release.app, old_name, release.name, number, desired.request, [], settings)


async def change(
    context: ApiContext, several: ClusterApps, app: str, body: UpgradeBody, by: str, *, is_back: bool = False
) -> Upgrade:
    """Deploy an existing release to the cluster, or pause, resume or cancel a deployment."""
    if not body.plan:
        await check_store(several)
    registry, old_name = several.registry, _name(several, app)
    if body.control is not None:
        desired = await registry.control(app, body.control, by)
        return Upgrade(
            app, old_name, registry.releases[app][desired.release].name, desired.release, desired.request, []
        )
    number = 0 if body.release == 0 else _release_number(several, app, body.release, is_back=is_back)
    release = registry.releases[app].get(number)
    state = context.controller.state
    old, new = (release_of(state, app, release_number) for release_number in (registry.apps[app].current, number))
    if is_back and new is not None:
        validate_release.check_rollback(cluster_history(registry.apps[app], registry.releases[app]), new)
    if release is not None and not body.allow_move:
        several.check_storage(app, release)
    redactor = await asyncio.to_thread(load_redactor, Path(context.home))
    before, after = [full_release(side) if side is not None else {} for side in (old, new)]
    if number and new is None:
        settings = _missing_plan("requested")
    else:
        is_allowed = body.plan or body.allow_deletion
        settings = await _settings(context, app, registry.apps[app].current, new, is_allowed=is_allowed)
    planned = []
    if (old or new) and not any(setting.is_missing_plan for setting in settings):
        planned = [WaveShape(*wave) for wave in plan_waves(before, after, redactor, runs_tasks=not is_back)]
    response = Upgrade(app, old_name, release.name if release is not None else "", number, None, planned, settings)
    if is_back and registry.apps[app].rollout is not None:
        hint = f"wait, or roll back with `hw upgrade {app} --cancel`"
        raise Conflict(f"cannot change {app}: a deployment is in progress", hint=hint, code="upgrading")
    if body.plan:
        return response
    if new is not None:
        await _commit_first_offsets(context, app, registry.apps[app].current, new)
    desired = await several.want(app, number, by, is_back=is_back)
    return msgspec.structs.replace(response, request=desired.request)


async def _commit_first_offsets(context: ApiContext, app: str, current: int, new: Release) -> None:
    """A node that has never prepared the current release cannot tell which triggers are new."""
    state = context.controller.state
    old = release_of(state, app, current)
    if old or not current:
        streams = StreamsEngine.of(context.home, state.spec)
        await asyncio.to_thread(commit_first_offsets, streams, full_release(old) if old else {}, full_release(new))


async def _settings(
    context: ApiContext, app: str, current: int, new: Release | None, *, is_allowed: bool
) -> list[SettingChange]:
    """The changed settings. They are unknown on a node that has never prepared the current release.

    Raises Refused if they delete stored data, unless that `is_allowed`.
    """
    old = release_of(context.controller.state, app, current)
    if old or not current:
        settings = await release_settings(context, old, new)
    else:  # topics can still be compared with their actual settings
        topics = new.spec.topics if new else {}
        actual = await actual_topics(context.home, context.broker, topics)
        settings = with_adoption_risks(_missing_plan("current"), actual, topics)
    deletions = await release_deletions(context, old, new, settings, is_local=False) if new else []
    return confirmed(settings, deletions, is_allowed=is_allowed)


def _missing_plan(side: str) -> list[SettingChange]:
    """Record why the change in progress has no plan."""
    settings = [SettingChange.missing_plan(f"this node has not prepared the {side} release")]
    attach_plan(settings)
    return settings


def _name(apps: ClusterApps, app: str) -> str:
    """Return the name of an app's current release."""
    state = apps.registry.apps.get(app, ClusterApp())
    release = apps.registry.releases.get(app, {}).get(state.current)
    return release.name if release is not None else ""


def _release_number(apps: ClusterApps, app: str, selector: str | int | None, *, is_back: bool) -> int:
    """Resolve a release name or number. The default is the newest release, or the previous one for a rollback."""
    by_number, state = apps.registry.releases[app], apps.registry.apps[app]
    if selector is None:
        return validate_release.previous_release(app, cluster_history(state, by_number)) if is_back else max(by_number)
    if matches := [number for number, release in by_number.items() if selector in (release.name, number)]:
        return max(matches)
    names = ", ".join(dict.fromkeys(by_number[number].name for number in sorted(by_number, reverse=True)))
    raise NotFound(f"cannot find {app} {selector}", hint=f"available releases: {names}", code="no_such_release")


# --- queries


async def describe_apps(context: ApiContext) -> dict[str, AppShape]:
    """Return the API representations of all cluster apps, by name."""
    cluster = context.nodes.apps
    if cluster is None:
        return {}
    registry, assignments = cluster.registry, await cluster.shares()
    shapes = {}
    for name, app in registry.apps.items():
        if not cluster.has(name) or not (app.current or app.rollout):
            continue
        release = registry.releases.get(name, {}).get(app.current)
        failed = app.ended[-1] if app.ended and app.ended[-1].reason else None
        tried = registry.releases[name].get(failed.tried) if failed is not None else None
        placements = _placements(name, assignments)
        shapes[name] = AppShape(
            name,
            "deployment",
            len(release.units) if release is not None else 0,
            release.name if release is not None else None,
            app.current or None,
            _upgrade(cluster, name, app),
            f"{tried.name}: {failed.reason}" if failed is not None and tried is not None else "",
            several_nodes=True,
            instances=placements,
            reasons=app.reasons,
            nodes=_node_releases(cluster, name),
            missing=_missing_reasons(cluster, name),
            warnings=_warnings(cluster, name, app.current),
            untested=_untested(context, cluster, name),
        )
    return shapes


def _untested(context: ApiContext, apps: ClusterApps, app: str) -> list[str]:
    """An edge node has no reports of the others, and gives its own services."""
    cluster = apps.status.cluster()
    if cluster is not None and app in cluster.apps:
        release = release_of(context.controller.state, app, cluster.apps[app].current)
        units = full_release(release).values() if release is not None else ()
        return convergence.untested_units(cluster, app, {unit.name for unit in units if smoke_of(unit)})
    return verdicts.untested_units(context.controller.state, app)


def _node_releases(apps: ClusterApps, app: str) -> dict[str, NodeRelease]:
    cluster = apps.status.cluster()
    return node_releases(cluster, app) if cluster is not None else {}


def _warnings(apps: ClusterApps, app: str, release: int) -> list[str]:
    cluster = apps.status.cluster()
    reports = {node: cluster.report(node, app) for node in sorted(cluster.nodes)} if cluster is not None else {}
    return [
        f"{node}: {report.warning}" for node, report in reports.items() if report.warning and report.release == release
    ]


def nodes_awaiting_warning(apps: ClusterApps, app: str) -> list[str]:
    """The nodes that a deployment waits for, if none of them waits for more than a check that cannot fail it."""
    cluster = apps.status.cluster()
    rollout = cluster.apps[app].rollout if cluster is not None and app in cluster.apps else None
    if cluster is None or rollout is None or rollout.is_back or rollout.paused:
        return []
    reports = {node: cluster.report(node, app) for node in rollout.reached if cluster.lives(node)}
    busy = [node for node, report in reports.items() if report.state == "upgrading"]
    return busy if all(reports[node].only_warns for node in busy) else []


def _missing_reasons(apps: ClusterApps, app: str) -> dict[str, str]:
    """Why instances are not running. Those that are assigned to a node are named like `api.2@edge`."""
    cluster = apps.status.cluster()
    missing = missing_instances(cluster, app) if cluster is not None else ()
    return {f"{instance}@{node}" if node else instance: reason for instance, node, reason in missing}


def mark_stale(context: ApiContext, app: AppShape) -> AppShape:
    """Mark a cluster app as stale if this node has no connection to the cluster store."""
    cluster = context.nodes.apps
    if cluster is None or not cluster.has(app.name):
        return app
    stale = cluster.trouble or (STORE_PENDING if cluster.registry.mirror.place is None else "")
    return msgspec.structs.replace(app, stale=stale)


def notes(context: ApiContext) -> Iterator[str]:
    """Describe each problem and each deployment in progress among the cluster apps."""
    cluster = context.nodes.apps
    if cluster is None:
        return
    if cluster.share.refuses:
        text = f"this node keeps its current units and ignores the cluster store because {cluster.share.refuses}"
        yield f"{text}; run `hw node accept` to follow the store again"
    if cluster.trouble:
        yield f"cluster apps cannot be changed and lost instances are not rescheduled: {cluster.trouble}"
    for name, app in sorted(cluster.registry.apps.items()):
        by_number, last = cluster.registry.releases.get(name, {}), app.ended[-1] if app.ended else None
        if (upgrade := _upgrade(cluster, name, app)) is not None:
            progress = (
                f"is paused: {upgrade.paused}"
                if upgrade.paused
                else f"has reached {len(upgrade.nodes)} node{'' if len(upgrade.nodes) == 1 else 's'}"
            )
            back = f"rolling back {name} from {upgrade.to} to {upgrade.from_}: {upgrade.reason}"
            yield back if upgrade.goes_back else f"deployment of {name} {upgrade.to} {progress}"
        elif last is not None and last.reason and last.tried in by_number and app.current in by_number:
            rolled_back = f"rolled back {name} to {by_number[app.current].name}"
            yield f"{rolled_back} from {by_number[last.tried].name}: {last.reason}"
        if upgrade is None and (untested := _untested(context, cluster, name)):
            yield untested_note(name, _name(cluster, name), untested)
        yield from (f"{name}/{instance}: {reason}" for instance, reason in list(app.reasons.items())[:REASONS_MAX])


def without_node(context: ApiContext) -> list[str]:
    """Return the instances that are not running because no node can accept them."""
    apps = context.nodes.apps.registry.apps if context.nodes.apps is not None else {}
    return [
        f"{name}/{instance}"
        for name, app in sorted(apps.items())
        for instance, reason in app.reasons.items()
        if STAYS not in reason
    ]


def _placements(app: str, assignments: Mapping[str, NodeAssignment]) -> dict[str, list[str]]:
    """Map each instance to its assigned nodes."""
    placements: dict[str, list[str]] = {}
    for node, assignment in sorted(assignments.items()):
        for name in assignment.apps[app].instances() if app in assignment.apps else ():
            placements.setdefault(name, []).append(node)
    return dict(sorted(placements.items()))


def _upgrade(apps: ClusterApps, name: str, app: ClusterApp) -> UpgradeShape | None:
    rollout = app.rollout
    if rollout is None:
        return None
    by_number, desired = apps.registry.releases[name], apps.registry.wanted.get(name)
    old, new = (by_number[number].name if number in by_number else "" for number in (rollout.old, rollout.new))
    queued = by_number.get(desired.release) if desired is not None and desired.request != app.taken else None
    return UpgradeShape(
        old, new, len(rollout.reached), len(apps.nodes()), [], rollout.is_back, rollout.reason, rollout.paused,
        rollout.waits, rollout.request, queued.name if queued is not None else "", list(rollout.reached),
        only_warns=bool(nodes_awaiting_warning(apps, name)),
    )  # fmt: skip


def releases(context: ApiContext, app: str, used: Collection[str]) -> dict[int, ReleaseShape]:
    """Return a cluster app's releases by number; empty for other apps."""
    cluster = context.nodes.apps
    if cluster is None or app not in cluster.registry.apps or (cluster.has_local_app(app) and not cluster.has(app)):
        return {}
    state, local_state = cluster.registry.apps[app], context.controller.state
    ended = {outcome.tried: outcome for outcome in state.ended}
    running = {node: actual.number for node, actual in _node_releases(cluster, app).items() if actual.up}
    desired = cluster.registry.wanted.get(app)
    shapes = {}
    for number, release in sorted(cluster.registry.releases.get(app, {}).items()):
        end, local_release = ended.get(number), release_of(local_state, app, number)
        needed = release.name in used or number in (state.current, state.goal)
        latest = desired if desired is not None and desired.release == number else release
        shapes[number] = ReleaseShape(
            number, release.name, release.digest, release.source, latest.by, latest.at, _state(state, number, end),
            end.reason if end is not None else "", end.at if end is not None else None, needed,
            local_release is not None and local_release.kept,
            nodes=[node for node, actual in running.items() if actual == number],
        )  # fmt: skip
    return shapes


def _state(app: ClusterApp, number: int, end: Ended | None) -> ReleaseState:
    if app.rollout is not None and number == app.rollout.new:
        return "going back" if app.rollout.is_back else "upgrading"
    if number == app.current:
        return "current"
    if end is None:
        return "new"
    return "released" if end.release == number else "rolled back"
