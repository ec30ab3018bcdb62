"""The preview of a deployment, for `hw deploy --plan`."""

import asyncio
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.config.differences.risks import with_amounts
from headworks.core.releases.deployed_apps import release_of, releases_of
from headworks.errors import Conflict, NotFound, Refused
from headworks.host.containers.pins import Pins, read_pins
from headworks.host.releases.folders import AppFolder
from headworks.host.releases.shared_sources import pins_file
from headworks.model.changes import SettingChange
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.config import BODY_BYTES_MAX
from headworks.system.api.deployment.deletions import check_release_targets, release_deletions
from headworks.system.api.deployment.release_plan import check_topic_ownership, release_settings
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import specs_of
from headworks.system.requests.validate import check_not_on_trial
from headworks.system.requests.validate_release import check_transition


class AppPlan(msgspec.Struct, frozen=True):
    """The settings that differ from the current `release`, which is empty for a new app.

    `obstacle` is the error that the deployment would return. `deletions` are the settings that delete stored data.
    """

    app: str
    release: str
    settings: list[SettingChange]
    schema: str = "hw.app_plan/1"
    obstacle: dict[str, Any] | None = None
    deletions: list[SettingChange] = []


@endpoint("POST", "/v1/apps/{app}/plan", role="deployer", ssh_only=True, body=PlatformSpec)
async def plan_app(context: ApiContext, http: Http) -> AppPlan:
    """Compare the settings of an app with those of its current release."""
    app, spec = http.path_params["app"], await specs_of(http, PlatformSpec, BODY_BYTES_MAX)
    state, cluster = context.controller.state, context.nodes.apps
    deployments = (cluster.registry.apps.get(app) if cluster else None, state.deployments.get(app))
    number = next((deployment.current for deployment in deployments if deployment and deployment.current), 0)
    old = release_of(state, app, number)
    if number and old is None:
        raise NotFound(f"cannot find the current release of {app} on this node", hint="use a node that runs the app")
    await check_topic_ownership(context, grant_of(http), spec)
    running = old.spec.units | old.elsewhere if old else {}
    pins = await asyncio.to_thread(read_pins, pins_file(AppFolder(Path(context.home), app), old.name)) if old else {}
    units = {
        name: _as_built(unit, running[name], pins) if name in running else unit for name, unit in spec.units.items()
    }
    new = Release(app, "(planned)", "", replace(spec, units=units))
    settings = await release_settings(context, old, new)
    obstacle = await _obstacle(context, old, new) if units or spec.topics else None
    is_local = cluster is None or not (cluster.has(app) or any(unit.node for unit in units.values()))
    deletions = await release_deletions(context, old, new, settings, is_local=is_local)
    settings = with_amounts(settings, deletions)
    return AppPlan(app, old.name if old else "", settings, obstacle=obstacle, deletions=deletions)


async def _obstacle(context: ApiContext, old: Release | None, release: Release) -> dict[str, Any] | None:
    """Run the checks of a deployment that do not need its build."""
    state, app, now = context.controller.state, release.app, context.clock.now()
    release = replace(release, number=max((other.number for other in releases_of(state, app)), default=0) + 1)
    current = state.deployments[app].current if app in state.deployments else 0
    cluster, limit = context.nodes.apps, context.store.limits.value_bytes_max
    try:
        is_local = cluster is None or not cluster.concerns(release)
        await asyncio.to_thread(check_transition, state, current, release, now, limit, placed=is_local)
        await check_release_targets(context, old, release)
        check_not_on_trial(context.store.limits)
        if cluster is not None:  # last, because `--allow-move` overrides it
            cluster.check_storage(app, release)
    except (Refused, Conflict) as error:
        return error.to_dict()
    return None


def _as_built(unit: UnitSpec, running: UnitSpec, pins: Pins) -> UnitSpec:
    """Assume that the results of the build stay the same: the files, and the digest of an image's tag."""
    if unit.container and unit.container.image in pins:
        unit = replace(unit, container=replace(unit.container, image=pins[unit.container.image]))
    return replace(unit, version=running.version, content=running.content)
