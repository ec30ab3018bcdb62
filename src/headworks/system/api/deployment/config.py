"""The applied configuration, for `hw config` and `hw apply`.

The client sends the digest that it last saw, so that concurrent changes cannot silently overwrite each other.
"""

import asyncio
from pathlib import Path
from typing import Any

import msgspec

from headworks.config.store_address import EMBEDDED
from headworks.core.config_history import rolled_back
from headworks.core.releases.deployed_apps import from_files, release_name
from headworks.errors import Conflict, Refused
from headworks.model.changes import SettingChange
from headworks.model.events import ConfigApplied
from headworks.model.home_format import FORMAT
from headworks.model.limits import CONFIG_BYTES_MAX
from headworks.model.specs import PlatformSpec
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.deletions import confirmed, file_deletions
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.events.recording import record_plan
from headworks.system.api.request_body import caller_of, is_set, specs_of
from headworks.system.api.supervision.requests import committed
from headworks.system.requests import validate
from headworks.system.requests.new_config import NewConfig
from headworks.system.requests.old_records import check_old_records
from headworks.system.requests.request_chain import apply_request, request_chain

BODY_BYTES_MAX = 4 * CONFIG_BYTES_MAX  # allows for JSON escaping


class Config(msgspec.Struct, frozen=True):
    """Response of GET and PUT /v1/config.

    `deployed` maps each deployed app to its release. `rolled_back` lists the digests that `hw up` does not reapply
    automatically. After a PUT that changed anything, `request` is its request ID and `note` describes what has not
    taken effect yet. `latest_format` is the highest home format that this system process supports.
    """

    digest: str
    spec: PlatformSpec | None
    request: str | None = None
    note: str = ""
    deployed: dict[str, str] = {}
    rolled_back: list[str] = []
    schema: str = "hw.config/1"
    latest_format: int = FORMAT


@endpoint("GET", "/v1/config", role="admin", query=("all",))
async def config(context: ApiContext, http: Http) -> Config:
    """Get the applied file configuration; `all=1` includes deployed apps.

    Only the part that comes from files can be compared with a file.
    """
    state = context.controller.state
    spec = state.spec if is_set(http, "all") else from_files(state)
    deployed = {app: release_name(state, app) for app in state.deployments}
    return Config(
        spec.digest if spec is not None else "", spec, deployed=deployed, rolled_back=list(rolled_back(state))
    )


class ConfigCheck(msgspec.Struct, frozen=True):
    """Response of POST /v1/config/check. `obstacle` is the error that applying the configuration would return.

    `deletions` are the settings that delete stored data, and therefore need `allow_deletion`.
    """

    obstacle: dict[str, Any] | None
    schema: str = "hw.config_check/1"
    deletions: list[SettingChange] = []


@endpoint("POST", "/v1/config/check", role="admin", body=PlatformSpec)
async def check(context: ApiContext, http: Http) -> ConfigCheck:
    """Check whether a file configuration can be applied, without applying it."""
    spec = await specs_of(http, PlatformSpec, BODY_BYTES_MAX)
    state, limits = context.controller.state, context.store.limits
    try:
        await asyncio.to_thread(validate.check_config, state, spec, context.clock.now(), limits.value_bytes_max)
        await asyncio.to_thread(validate.check_format, ConfigApplied(spec), limits)
        await _check_old_records(context, spec)
    except (Refused, Conflict) as error:
        return ConfigCheck(error.to_dict())
    old = from_files(state)
    return ConfigCheck(None, deletions=await file_deletions(context, old, spec, await record_plan(context, old, spec)))


@endpoint("PUT", "/v1/config", role="admin", query=("allow_deletion",), body=NewConfig)
async def apply(context: ApiContext, http: Http) -> Config:
    """Apply a file configuration.

    The change is atomic. Deployed apps are not affected. A change that deletes stored data needs `allow_deletion=1`.
    """
    body, by = await specs_of(http, NewConfig, BODY_BYTES_MAX), await caller_of(http)
    spec = body.spec
    async with context.controller.applying:
        before = context.controller.state
        old = from_files(before)
        digest = old.digest if old is not None else None
        is_first = old is not None and not digest and not old.units  # the node has only run units of the cluster
        if body.expect is not msgspec.UNSET and (body.expect or None) != (digest or None) and not is_first:
            raise Conflict(
                "cannot apply this configuration: another one was applied after the plan was created",
                hint="run `hw plan` again",
                code="digest",
                digest=digest,
            )
        limit = context.store.limits.value_bytes_max
        await asyncio.to_thread(validate.check_config, before, spec, context.clock.now(), limit)
        if old == spec:
            return Config(spec.digest, None)
        await _check_old_records(context, spec)
        settings = await record_plan(context, old, spec)
        deletions = await file_deletions(context, old, spec, settings)
        confirmed(settings, deletions, is_allowed=is_set(http, "allow_deletion"))
        await context.nodes.follow_file(spec.engines.get("store", EMBEDDED))
        chain = request_chain(before, body.parent, body.ttl, body.ancestors)
        request = apply_request(chain, by, context.clock.now().wall)
        event = ConfigApplied(spec, body.by or request.by, request)
        state = await committed(context, event, lambda state: request.id in state.requests)
        assert state.spec is not None
        note = await context.boot_connection.stops.applied(before.spec, state.spec)
    return Config(spec.digest, None, request.id, note)


async def _check_old_records(context: ApiContext, spec: PlatformSpec) -> None:
    current = context.controller.state.spec
    await asyncio.to_thread(check_old_records, Path(context.home), spec, current.units if current else {}, spec.units)
