"""Apps and their releases, for `hw deploy`, `hw app`, `hw upgrade`, `hw rollback`, `hw releases` and `hw versions`.

Like any other change, an upgrade is tracked by its request. Its steps are in `core/releases/upgrades.py`.
"""

import asyncio
import secrets
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Literal

import msgspec

from headworks.config.known_secrets import load_redactor
from headworks.core.cluster.revocations import pending_revocations
from headworks.core.config_history import applied_before
from headworks.core.releases import upgrade_gate
from headworks.core.releases.deployed_apps import (
    directories_in_use,
    failed_release,
    newest_release,
    release_of,
    releases_of,
    units_of,
)
from headworks.core.releases.release_history import local_history
from headworks.core.releases.upgrade_waves import waves
from headworks.core.releases.upgrades import name_of
from headworks.core.releases.verdicts import untested_units
from headworks.errors import Conflict, NotFound, Refused
from headworks.host import platform_versions
from headworks.host.releases.defects import check_usable
from headworks.host.releases.folders import AppFolder
from headworks.model.events import Event, SourcesChecked, UpgradeControlled, UpgradeRequested
from headworks.model.releases.installations import Installation
from headworks.model.releases.releases import OF_FILES, OF_PLATFORM, Deployment, Release, SourceCheck, untested_note
from headworks.model.specs import PlatformSpec
from headworks.model.state import Now, Request, State
from headworks.model.supervision.routes import public_urls
from headworks.system.api import request_body
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment import cluster_apps
from headworks.system.api.deployment.app_shapes import (
    Apps,
    AppShape,
    CandidateShape,
    HoldBody,
    ReadingsCheckEnded,
    Releases,
    ReleaseShape,
    ReleaseState,
    Upgrade,
    UpgradeBody,
    UpgradeShape,
    WaveShape,
)
from headworks.system.api.deployment.config import BODY_BYTES_MAX
from headworks.system.api.deployment.deletions import check_release_targets, confirmed, release_deletions
from headworks.system.api.deployment.file_rollback import roll_back_files
from headworks.system.api.deployment.release_plan import check_topic_ownership, plan_waves, release_settings
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, caller_of, calling_node, specs_of
from headworks.system.api.supervision.requests import committed, sanitize_text
from headworks.system.cluster.peers import Question
from headworks.system.processes.candidate_apps import candidates
from headworks.system.requests import validate_release
from headworks.system.views.snapshot import Snapshot


@endpoint("GET", "/v1/apps", role="viewer")
async def apps(context: ApiContext, http: Http) -> Apps:
    """List apps with their releases and deployments."""
    state, now = context.controller.state, context.clock.now()
    counts: dict[str, int] = dict.fromkeys(state.deployments, 0)
    for unit in state.spec.units.values() if state.spec is not None else ():
        counts[unit.app] = counts.get(unit.app, 0) + 1
    candidate_shapes = await asyncio.to_thread(
        lambda: [CandidateShape(*candidate) for candidate in candidates(context.home)]
    )
    by_name = {name: _app_shape(state, name, count, now) for name, count in counts.items()}
    by_name |= await cluster_apps.describe_apps(context)
    by_name |= {name: cluster_apps.mark_stale(context, shape) for name, shape in by_name.items()}
    by_name = {name: _with_web(context, shape, state) for name, shape in by_name.items()}
    remote_clients = context.nodes.apps.remote_clients.required() if context.nodes.apps is not None else None
    revocations = list(pending_revocations(context.controller.state, remote_clients))
    return Apps([shape for _, shape in sorted(by_name.items())], candidate_shapes, revocations=revocations)


def _with_web(context: ApiContext, shape: AppShape, state: State) -> AppShape:
    """Add the URLs and the traffic of an app's services."""
    units = state.spec.units if state.spec is not None else {}
    urls = {name: public_urls(unit) for name, unit in units.items() if unit.app == shape.name and public_urls(unit)}
    traffic = {name: recent for name in urls if (recent := context.proxy.traffic.recent(name)) is not None}
    addresses = sorted({url for of_unit in urls.values() for url in of_unit})
    return msgspec.structs.replace(shape, addresses=addresses, urls=urls, traffic=traffic)


def _app_shape(state: State, name: str, units: int, now: Now) -> AppShape:
    deployment = state.deployments.get(name)
    if deployment is None:
        return AppShape(name, "file", units)
    current = release_of(state, name, deployment.current)
    failed = failed_release(state, name)
    return AppShape(
        name,
        "deployment",
        units,
        current.name if current is not None else None,
        current.number if current is not None else None,
        upgrade_of(state, deployment, now),
        f"{failed.name}: {failed.reason}" if failed is not None else "",
        warnings=[current.warning] if current is not None and current.warning else [],
        untested=untested_units(state, name),
    )


def upgrade_of(state: State, deployment: Deployment, now: Now) -> UpgradeShape | None:
    """Return the API representation of an app's upgrade in progress, if any."""
    rollout, app = deployment.rollout, deployment.app
    if rollout is None:
        return None
    order = waves(units_of(state, app, rollout.old), units_of(state, app, rollout.new))
    gate = None if rollout.paused else upgrade_gate.check(state, deployment, now)
    return UpgradeShape(
        name_of(state, app, rollout.old),
        name_of(state, app, rollout.new),
        min(rollout.wave + 1, len(order)),
        len(order),
        sorted(rollout.units),
        rollout.is_back,
        rollout.reason,
        rollout.paused,
        gate.reason if gate is not None else "",
        rollout.request,
        name_of(state, app, deployment.queued[0]) if deployment.queued is not None else "",
        only_warns=bool(rollout.awaited_warning),
    )


@endpoint("GET", "/v1/apps/{app}/releases", role="viewer")
async def releases(context: ApiContext, http: Http) -> Releases:
    """List an app's releases and their outcomes. The app `headworks` lists the versions of Headworks."""
    app, state = http.path_params["app"], context.controller.state
    if app == OF_PLATFORM:
        versions = await asyncio.to_thread(platform_versions.versions_of, context.home)
        if versions is not None:
            return Releases(app, [ReleaseShape(**entry) for entry in platform_versions.history(versions)])
    used = set(directories_in_use(state, app))
    shared = cluster_apps.releases(context, app, used)
    local = [
        _release_shape(state, release, used)
        for release in (releases_of(state, app) if shared else _known_releases(state, app))
    ]
    if app != OF_FILES:
        local = await asyncio.to_thread(_with_removed, local, AppFolder(Path(context.home), app))
    if shared:
        shared = await asyncio.to_thread(_with_pruned, shared, state, AppFolder(Path(context.home), app))
    return Releases(app, [*(shape for shape in local if shape.number not in shared), *shared.values()])


@endpoint("GET", "/v1/apps/{app}/installation", role="admin", query=("release",))
async def installation(context: ApiContext, http: Http) -> Installation:
    """Return the source name and variables of an app's current release, or of the latest release with a given name."""
    app, name, state = http.path_params["app"], http.query_params.get("release"), context.controller.state
    local_releases = releases_of(state, app)
    settings = {release.number: release.installation or None for release in local_releases}
    shapes = {release.number: _release_shape(state, release, ()) for release in local_releases} | cluster_apps.releases(
        context, app, ()
    )
    if context.nodes.apps is not None:
        shared = context.nodes.apps.registry.releases.get(app, {})
        settings |= {number: release.installation for number, release in shared.items()}
    candidates = [shape for shape in shapes.values() if name in (None, shape.name)]
    if not candidates:
        raise NotFound(f"cannot find releases of {app}", hint="list apps with `hw app ls`", code="no_such_app")
    chosen = max(candidates, key=lambda shape: (shape.state == "current", shape.number))
    return settings.get(chosen.number) or Installation(app)


def _with_removed(shapes: list[ReleaseShape], app_directory: AppFolder) -> list[ReleaseShape]:
    return [
        msgspec.structs.replace(shape, removed=not (app_directory.versions / shape.name).is_dir()) for shape in shapes
    ]


def _with_pruned(shared: dict[int, ReleaseShape], state: State, app_directory: AppFolder) -> dict[int, ReleaseShape]:
    """Mark the cluster releases that this node has deleted. It cannot judge those that it never prepared."""
    prepared = [
        shape for shape in shared.values() if not shape.in_use and release_of(state, app_directory.name, shape.number)
    ]
    return shared | {shape.number: shape for shape in _with_removed(prepared, app_directory)}


def _known_releases(state: State, app: str) -> list[Release]:
    app_releases = releases_of(state, app)
    from_file = state.spec is not None and any(unit.app == app for unit in state.spec.units.values())
    if not app_releases and not from_file:
        raise NotFound(f"cannot find releases of {app}", hint="list apps with `hw app ls`", code="no_such_app")
    return app_releases


def _release_shape(state: State, release: Release, used: Iterable[str]) -> ReleaseShape:
    deployment = state.deployments.get(release.app)
    rollout = deployment.rollout if deployment is not None else None
    phase: ReleaseState = release.outcome or "new"
    if rollout is not None and release.number == rollout.new:
        phase = "going back" if rollout.is_back else "upgrading"
    elif release.number == (deployment.current if deployment is not None else _newest_of_files(state, release.app)):
        phase = "current"
    by, at = release.reactivated or (release.by, release.at)
    return ReleaseShape(
        release.number, release.name, release.digest, release.source, by, at, phase, release.reason,
        release.ended_at, release.name in used, release.kept,
    )  # fmt: skip


def _newest_of_files(state: State, app: str) -> int:
    """Return the number of the current platform.yaml configuration, or 0 for other apps."""
    return applied_before(state)[-1].number if app == OF_FILES else 0


# --- changes


@endpoint(
    "POST",
    "/v1/apps/{app}/releases",
    role="deployer",
    ssh_only=True,
    query=("allow_move", "allow_deletion"),
    numbers=("newest",),
    body=Release,
    status=202,
)
async def add_release(context: ApiContext, http: Http) -> Upgrade:
    """Deploy a release whose files are already prepared."""
    body, by = await specs_of(http, Release, BODY_BYTES_MAX), await caller_of(http)
    if body.app != http.path_params["app"]:
        raise Refused(f"cannot deploy {body.app} as {http.path_params['app']}", code="bad_release")
    await check_topic_ownership(context, grant_of(http), body.spec)
    if "newest" in http.query_params:
        _check_newest(context, body.app, int(request_body.number(http, "newest", 0, 2**62)))
    cluster, allow_deletion = cluster_apps.of(context, body), request_body.is_set(http, "allow_deletion")
    if context.nodes.apps is not None and http.query_params.get("allow_move") != "true":
        context.nodes.apps.check_storage(body.app, body)  # also if a removed cluster app returns as a local app
    if cluster is not None:
        return await cluster_apps.deploy(context, cluster, body, by, allow_deletion=allow_deletion)
    async with context.controller.applying:
        now = context.clock.now()
        body = msgspec.structs.replace(body, at=now.wall)
        release = validate_release.named(context.controller.state, body, cluster_apps.newest(context, body.app))
        release = msgspec.structs.replace(release, by=release.by or by)
        return await _begin(context, release, by, "new", UpgradeBody(allow_deletion=allow_deletion))


def _check_newest(context: ApiContext, app: str, seen: int) -> None:
    """Raise Conflict if a release was added since the caller looked, for example through another server."""
    local = [release.number for release in releases_of(context.controller.state, app)]
    if max([0, *local, *cluster_apps.releases(context, app, ())]) > seen:
        raise Conflict(f"cannot change {app}: another release was deployed during the build", hint="try again")


@endpoint("POST", "/v1/apps/{app}/upgrade", role=("operator", "deployer"), body=UpgradeBody, status=202)
async def upgrade(context: ApiContext, http: Http) -> Upgrade:
    """Deploy an existing release, or pause, resume or cancel a deployment."""
    body, app = await body_of(http, UpgradeBody), http.path_params["app"]
    by = sanitize_text(body.by) or await caller_of(http)
    if (cluster := cluster_apps.of(context, app)) is not None:
        return await cluster_apps.change(context, cluster, app, body, by)
    async with context.controller.applying:
        state = context.controller.state
        if body.control is not None:
            return await _control(context, app, body.control, by)
        app_releases = _known_releases(state, app)
        if not app_releases or app == OF_FILES:
            hint = "apply the file with `hw apply`, or create releases of an app with `hw deploy`"
            raise Refused(f"cannot upgrade {app}: the app is declared in platform.yaml", hint=hint, code="from_file")
        if body.release is None and app_releases[-1].outcome == "rolled back":
            last = app_releases[-1]
            message = f"cannot upgrade {app}: its latest release {last.name} was rolled back ({last.reason})"
            raise Conflict(message, hint=f"retry it with `hw upgrade {app} {last.name}`", code="rolled_back")
        release = _find_release(app_releases, app, body.release) if body.release is not None else app_releases[-1]
        return await _begin(context, release, by, "known", body)


@endpoint("DELETE", "/v1/apps/{app}/readings-check", role=("operator", "deployer"), nodes=True)
async def end_readings_check(context: ApiContext, http: Http) -> ReadingsCheckEnded:
    """End a deployment's wait for readings now, with a warning. A wait that can fail the deployment continues."""
    app = http.path_params["app"]

    def awaited_warning(state: State) -> tuple[str, str]:
        rollout = deployment.rollout if (deployment := state.deployments.get(app)) is not None else None
        return (rollout.request, rollout.awaited_warning) if rollout is not None else ("", "")

    request, warning = awaited_warning(context.controller.state)
    if warning:
        event = SourcesChecked(app, request, SourceCheck("passed", warning))
        await committed(context, event, lambda state: awaited_warning(state) != (request, warning))
    if not calling_node(http) and (cluster := cluster_apps.of(context, app)) is not None:
        peers, question = context.nodes.peers, Question("DELETE", f"/v1/apps/{app}/readings-check")
        nodes = cluster_apps.nodes_awaiting_warning(cluster, app)
        await peers.ask_all({node: question for node in nodes if node in peers.managed})  # the others end by themselves
    return ReadingsCheckEnded(app)


@endpoint("POST", "/v1/apps/{app}/rollback", role=("operator", "deployer"), body=UpgradeBody, status=202)
async def rollback(context: ApiContext, http: Http) -> Upgrade:
    """Roll an app back to an earlier release, in reverse update order and without running release tasks.

    For `main`, reapplies the previous settings of platform.yaml.
    """
    body, app = await body_of(http, UpgradeBody), http.path_params["app"]
    by = sanitize_text(body.by) or await caller_of(http)
    if (cluster := cluster_apps.of(context, app)) is not None:
        return await cluster_apps.change(context, cluster, app, body, by, is_back=True)
    async with context.controller.applying:
        if app == OF_FILES:
            done = await roll_back_files(context, body, by)
            waves_of = [WaveShape(0, done.changes)] if done.changes else []
            return Upgrade(app, done.old, done.new.name, done.new.number, done.request or None, waves_of, done.settings)
        state = context.controller.state
        app_releases, history = _known_releases(state, app), local_history(state, app)
        target = body.release if body.release is not None else validate_release.previous_release(app, history)
        release = _find_release(app_releases, app, target)
        validate_release.check_rollback(history, release)
        return await _begin(context, release, by, "back", body)


@endpoint("DELETE", "/v1/apps/{app}", role="admin", status=202)
async def remove(context: ApiContext, http: Http) -> Upgrade:
    """Remove a deployed app, keeping its files and data."""
    by, app = await caller_of(http), http.path_params["app"]
    if (cluster := cluster_apps.of(context, app)) is not None:
        return await cluster_apps.change(context, cluster, app, UpgradeBody(0), by, is_back=True)
    async with context.controller.applying:
        state = context.controller.state
        if app not in state.deployments:
            hint = (
                "list deployed apps with `hw app ls`; to remove any other app, delete it from platform.yaml and "
                "run `hw apply`"
            )
            raise NotFound(f"cannot remove {app}: it is not deployed", hint=hint, code="no_such_app")
        name = state.spec.name if state.spec is not None else ""
        return await _begin(context, Release(app, "", "", PlatformSpec(name, {})), by, "back", UpgradeBody())


@endpoint("POST", "/v1/apps/{app}/hold", role="admin", body=HoldBody, status=202)
async def hold(context: ApiContext, http: Http) -> Request:
    """Stop or restart all units of a cluster app by setting or releasing its hold."""
    app, body, by = http.path_params["app"], await body_of(http, HoldBody), await caller_of(http)
    if (cluster := cluster_apps.of(context, app)) is None:
        hint = "use POST /v1/requests to hold the units of a local app"
        raise Refused(f"cannot hold {app} across the cluster: it is not a cluster app", hint=hint, code="one_node")
    await cluster_apps.check_store(cluster)
    return await cluster.hold(app, by, held=body.held)


def _find_release(app_releases: list[Release], app: str, selector: str | int) -> Release:
    """Return the newest release with the given name or number."""
    for release in reversed(app_releases):
        if selector in (release.name, release.number):
            return release
    names = ", ".join(dict.fromkeys(other.name for other in reversed(app_releases)))
    raise NotFound(f"cannot find {app} {selector}", hint=f"available releases: {names}", code="no_such_release")


async def _begin(
    context: ApiContext, release: Release, by: str, mode: Literal["new", "known", "back"], body: UpgradeBody
) -> Upgrade:
    """Validate the transition to a release and start it. The caller must hold `Controller.applying`."""
    state, app, now = context.controller.state, release.app, context.clock.now()
    deployment = state.deployments.get(app, Deployment(app))
    rollout = deployment.rollout
    if rollout is not None and mode == "back":
        to = name_of(state, app, rollout.new)
        hint = f"wait, or roll back with `hw upgrade {app} --cancel`"
        raise Conflict(f"cannot change {app}: the deployment of {to} is in progress", hint=hint, code="upgrading")
    directory = AppFolder(Path(context.home), app).versions / release.name
    if release.number and not await asyncio.to_thread(directory.is_dir):
        hint = f"redeploy it with `hw deploy`, or list releases with `hw releases {app}`"
        raise NotFound(
            f"cannot use {app} {release.name}: its directory {directory} no longer exists", hint=hint, code="no_folder"
        )
    await asyncio.to_thread(check_usable, AppFolder(Path(context.home), app), release.name)
    limit = context.store.limits.value_bytes_max
    numbers = (deployment.current,) if rollout is None else (rollout.old, rollout.new)  # it starts from one of these
    for number in numbers:
        await asyncio.to_thread(validate_release.check_transition, state, number, release, now, limit)
    before, after = units_of(state, app, numbers[-1]), release.spec.units
    redactor = await asyncio.to_thread(load_redactor, Path(context.home))
    planned = [WaveShape(*wave) for wave in plan_waves(before, after, redactor, runs_tasks=mode != "back")]
    old_name = name_of(state, app, numbers[-1]) if numbers[-1] else ""
    old = release_of(state, app, numbers[-1])
    if mode != "back":
        await check_release_targets(context, old, release)
    settings = await release_settings(context, old, release)
    deletions = await release_deletions(context, old, release, settings, is_local=True)
    settings = confirmed(settings, deletions, is_allowed=body.plan or body.allow_deletion)
    in_order = planned[::-1] if mode == "back" else planned
    response = Upgrade(app, old_name, release.name, release.number, None, in_order, settings)
    if body.plan:
        return response
    args = {"app": app, "release": release.name}
    request = Request(f"r-{secrets.token_hex(5)}", "apply", (), by, now.wall, args)
    event = UpgradeRequested(app, release.number, request, release if mode == "new" else None, mode == "back")
    await _committed(context, event, request.id)
    return msgspec.structs.replace(response, request=request.id)


async def _committed(context: ApiContext, event: Event, request: str) -> None:
    await committed(context, event, lambda state: request in state.requests)


async def _control(context: ApiContext, app: str, action: Literal["pause", "resume", "cancel"], by: str) -> Upgrade:
    """Pause, resume or cancel the upgrade in progress."""
    state = context.controller.state
    deployment = state.deployments.get(app)
    rollout = deployment.rollout if deployment is not None else None
    if rollout is None or rollout.is_back or (action == "resume" and not rollout.paused):
        reason = "no deployment is paused" if action == "resume" else "no deployment is in progress"
        raise Conflict(
            f"cannot {action} the deployment of {app}: {reason}",
            hint="check its state with `hw app ls`",
            code="no_upgrade",
        )

    def is_done(now: State) -> bool:
        after = now.deployments.get(app)
        return after is None or after.rollout != rollout

    await committed(context, UpgradeControlled(app, action, by), is_done)
    release = newest_release(context.controller.state, app) if app in context.controller.state.deployments else None
    to = release.name if release is not None else ""
    return Upgrade(app, name_of(state, app, rollout.old), to, rollout.new, rollout.request, [])


# --- notes for the platform status


async def upgrade_notes(context: ApiContext, snapshot: Snapshot) -> list[str]:
    """Describe each upgrade in progress and each rollback, for apps, platform.yaml and Headworks itself."""
    versions = await asyncio.to_thread(platform_versions.versions_of, context.home)
    version_note = platform_versions.note(versions)
    shared = context.nodes.apps.registry.apps if context.nodes.apps is not None else {}
    local_notes = _notes(snapshot.state, snapshot.now, but=shared)
    return [*([version_note] if version_note else []), *local_notes, *cluster_apps.notes(context)]


def untested_services(state: State) -> list[str]:
    """The full names of this node's services that have yet to run the smoke tests of their release."""
    return [f"{app}/{unit}" for app in sorted(state.deployments) for unit in untested_units(state, app)]


def _notes(state: State, now: Now, but: Collection[str]) -> list[str]:
    notes = []
    for name in sorted(state.deployments.keys() - set(but)):
        app = _app_shape(state, name, 0, now)
        if (upgrade := app.upgrade) is not None and upgrade.paused:
            notes.append(f"deployment of {name} {upgrade.to} is paused: {upgrade.paused}")
        elif upgrade is not None and upgrade.goes_back:
            notes.append(f"rolling back {name} from {upgrade.to} to {upgrade.from_}: {upgrade.reason}")
        elif upgrade is not None:
            notes.append(f"deploying {name} {upgrade.to}, step {upgrade.wave} of {upgrade.waves}")
        elif app.rolled_back:
            notes.append(f"rolled back {name} to {app.release} from {app.rolled_back}")
        if upgrade is None and app.untested:
            notes.append(untested_note(name, app.release or "", app.untested))
    applied = applied_before(state)
    if len(applied) > 1 and applied[-2].outcome == "rolled back":
        notes.append(f"platform.yaml was rolled back {applied[-2].reason}; reapply it with `hw up DIRECTORY --again`")
    return notes
