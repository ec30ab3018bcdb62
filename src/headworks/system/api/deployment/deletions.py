"""Refuses a change that deletes stored data, unless its request confirms that.

Every endpoint that changes the configuration calls this module. `operations/deletions.py` measures the data, and
`operations/consent.py` is the side of the client.
"""

import asyncio
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import msgspec

from headworks.config.differences.risks import stores_at_risk, with_amounts
from headworks.host.process_log import log
from headworks.model.changes import SettingChange, unconfirmed
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec
from headworks.system.api.context import ApiContext
from headworks.system.api.events.recording import attach_plan
from headworks.system.requests.old_records import check_old_records

PROGRAM = "headworks.operations.deletions"
MEASURE_S_MAX = 45.0


async def file_deletions(
    context: ApiContext, old: PlatformSpec | None, new: PlatformSpec, settings: Sequence[SettingChange]
) -> list[SettingChange]:
    """The settings of a file configuration that delete data now, with the amounts."""
    return await asyncio.to_thread(_measure, context.home, old or PlatformSpec(new.name, {}), new, settings, True)


async def release_deletions(
    context: ApiContext, old: Release | None, new: Release, settings: Sequence[SettingChange], *, is_local: bool
) -> list[SettingChange]:
    """Like `file_deletions`. `is_local` is False for a cluster app, whose files may be on other nodes."""
    platform = context.controller.state.spec or PlatformSpec("", {})
    before = PlatformSpec("", old.spec.units | old.elsewhere if old else {})
    units = platform.units | new.spec.units | new.elsewhere
    after = msgspec.structs.replace(platform, units=units, topics=new.spec.topics)
    return await asyncio.to_thread(_measure, context.home, before, after, settings, is_local)


async def check_release_targets(context: ApiContext, old: Release | None, new: Release) -> None:
    """`check_old_records` for a deployment. A rollback is exempt, because its files cannot be edited."""
    platform = context.controller.state.spec or PlatformSpec("", {})
    before = old.spec.units | old.elsewhere if old else {}
    await asyncio.to_thread(check_old_records, Path(context.home), platform, before, new.spec.units | new.elsewhere)


def confirmed(
    settings: Sequence[SettingChange], deletions: Sequence[SettingChange], *, is_allowed: bool
) -> list[SettingChange]:
    """Return the settings with their amounts, which are also recorded. Raises Refused if a deletion is not allowed."""
    measured = with_amounts(settings, deletions)
    attach_plan(measured)
    if deletions and not is_allowed:
        raise unconfirmed(deletions)
    return measured


def _measure(
    home: str, old: PlatformSpec, new: PlatformSpec, settings: Sequence[SettingChange], is_local: bool
) -> list[SettingChange]:
    at_risk = [setting for setting in settings if stores_at_risk(setting)]
    if not at_risk:
        return []
    command, request = [sys.executable, "-P", "-m", PROGRAM, home], msgspec.json.encode((old, new, at_risk, is_local))
    try:
        done = subprocess.run(command, input=request, stdout=subprocess.PIPE, timeout=MEASURE_S_MAX, check=True)
        return msgspec.json.decode(done.stdout, type=list[SettingChange])
    except (OSError, subprocess.SubprocessError, msgspec.DecodeError) as error:
        log(f"cannot measure the data that a change deletes: {error}")
        return [setting.deleting("an unknown amount") for setting in at_risk]
