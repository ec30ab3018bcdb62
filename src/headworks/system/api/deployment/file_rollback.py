"""Rolls back platform.yaml by reapplying an earlier configuration, as `hw apply` would.

The settings are restored, and the files that remote changes have removed, but not edited programs. Afterwards, `hw up`
does not reapply the file automatically.

Called by `apps.py` for the app `main`. `core/config_history.py` keeps the earlier configurations.
"""

import asyncio
from pathlib import Path

import msgspec

from headworks.config.known_secrets import load_redactor
from headworks.config.planning import Change
from headworks.core.config_history import applied_before
from headworks.core.releases.deployed_apps import from_files
from headworks.errors import NotFound
from headworks.host.replaced_files import ReplacedFiles
from headworks.model.changes import SettingChange
from headworks.model.events import ConfigApplied
from headworks.model.releases.releases import OF_FILES, Release
from headworks.model.state import State
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.app_shapes import UpgradeBody
from headworks.system.api.deployment.deletions import confirmed, file_deletions
from headworks.system.api.deployment.release_plan import plan_waves
from headworks.system.api.events.recording import record_plan
from headworks.system.api.supervision.requests import committed
from headworks.system.requests import validate
from headworks.system.requests.request_chain import apply_request, request_chain
from headworks.system.requests.validate_release import check_usable


class FileRollback(msgspec.Struct, frozen=True):
    """The changes of a rollback. `request` is empty for a plan."""

    old: str
    new: Release
    changes: list[Change]
    settings: list[SettingChange]
    request: str = ""


async def roll_back_files(context: ApiContext, body: UpgradeBody, by: str) -> FileRollback:
    """Apply an earlier configuration, by default the previous one. The caller must hold `Controller.applying`."""
    state, now = context.controller.state, context.clock.now()
    old, release = from_files(state), _select_config(state, body.release)
    check_usable(release)
    redactor = await asyncio.to_thread(load_redactor, Path(context.home))
    planned = [
        change
        for _, changes in plan_waves(old.units if old is not None else {}, release.spec.units, redactor)
        for change in changes
    ]
    settings = await record_plan(context, old, release.spec)
    deletions = await file_deletions(context, old, release.spec, settings)
    settings = confirmed(settings, deletions, is_allowed=body.plan or body.allow_deletion)
    rollback = FileRollback(old.digest[:8] if old is not None else "", release, planned, settings)
    limit = context.store.limits.value_bytes_max
    await asyncio.to_thread(validate.check_config, state, release.spec, now, limit)
    if body.plan:
        return rollback
    await asyncio.to_thread(ReplacedFiles(Path(context.home), Path(release.spec.root)).restore, release.digest)
    request = apply_request(request_chain(state, None, None, ()), by, now.wall)
    event = ConfigApplied(release.spec, by, request, rolls_back=True)
    after = await committed(context, event, lambda state: request.id in state.requests)
    assert after.spec is not None
    await context.boot_connection.stops.applied(state.spec, after.spec)
    return msgspec.structs.replace(rollback, request=request.id)


def _select_config(state: State, selector: str | int | None) -> Release:
    """Return the configuration with this name or number, or by default the newest that was not rolled back."""
    applied = applied_before(state)
    current = applied[-1].digest if applied else ""
    earlier = [release for release in applied[:-1] if release.spec.units and release.digest != current]
    if selector is not None:
        matches = [release for release in earlier if str(selector) in (release.name, str(release.number))]
    else:
        matches = [release for release in earlier if release.outcome != "rolled back"]
    if matches:
        return matches[-1]
    hint = f"list applied configurations with `hw releases {OF_FILES}`"
    reason = (
        "no earlier configuration is available" if selector is None else f"no earlier configuration matches {selector}"
    )
    raise NotFound(f"cannot roll back platform.yaml: {reason}", hint=hint, code="no_such_release")
