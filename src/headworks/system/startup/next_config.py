"""Applies the configuration that `hw up FILE` leaves in the home while the platform is down.

Startup restores the last applied configuration. If the new file were applied only afterwards, removed programs would
run once more, and startup tasks would run with their old settings. The file is therefore read before the first turn,
and the loop receives it together with `BootSeen`. It is deleted once its content is committed, so it survives a crash.

A new home starts while its first configuration is still being parsed, so there the file may arrive a little later.

Written by `operations/platform_start.py`; called by `assemble.py`.
"""

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from headworks.core.config_history import rolled_back
from headworks.core.releases.deployed_apps import from_files
from headworks.errors import Error
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.events import ConfigApplied
from headworks.model.keys import PLATFORM_KEY
from headworks.model.state import State
from headworks.system.context import SystemContext
from headworks.system.requests import validate
from headworks.system.requests.new_config import NewConfig, StartupConfig
from headworks.system.requests.request_chain import apply_request, request_chain
lazy from headworks.migrations.older_command import current_request

POLL_INTERVAL_S = 0.005
WRITTEN_S_MAX = 5.0


async def wait_for_next_config(context: SystemContext, until: asyncio.Future[Any]) -> None:
    """In a new home, apply a configuration that arrives before `until` is done, and wait for its commit."""
    while context.controller.state.spec is None and not until.done():
        if apply_next_config(context):
            with suppress(TimeoutError):
                await context.controller.until(lambda state: state.spec is not None, WRITTEN_S_MAX)
            return
        await asyncio.wait({until}, timeout=POLL_INTERVAL_S)


def apply_next_config(context: SystemContext) -> bool:
    """Report the pending configuration to the loop, and return whether there was one to apply."""
    file, state = Path(context.home, Layout.NEXT_CONFIG), context.controller.state
    try:
        content = file.read_bytes()
        body = msgspec.json.decode(content, type=NewConfig)
        if b'"edition"' in content:
            body = msgspec.json.decode(current_request(content), type=NewConfig)
        by = body.by or f"uid {os.stat(file).st_uid}"
        chain = request_chain(state, body.parent, body.ttl, body.ancestors)
        request = apply_request(chain, by, context.clock.now().wall)
        validate.check_format(ConfigApplied(body.spec), context.store.limits)
        validate.check_config(state, body.spec, context.clock.now(), context.store.limits.value_bytes_max)
    except FileNotFoundError:
        return False
    except (OSError, msgspec.MsgspecError, Error) as error:  # `hw up` applies it again and reports the error
        log(f"cannot apply the pending configuration: {error}")
        files.remove(file)
        return False
    if body.spec.digest in rolled_back(state):
        log("skipping the configuration file because it was rolled back; reapply it with `hw up DIRECTORY --again`")
        files.remove(file)
        return False
    if body.spec == from_files(state):
        files.remove(file)
        return False

    def remove_when_committed(_: State, keys: set[str]) -> None:
        if PLATFORM_KEY in keys:
            files.remove(file)

    origin = b"{}"
    with suppress(OSError):
        origin = Path(context.home, Layout.NEXT_CONFIG_ORIGIN).read_bytes()
    context.startup_configs.append(StartupConfig(from_files(state), body.spec, request, origin))
    context.controller.on_commit.append(remove_when_committed)
    context.controller.report(ConfigApplied(body.spec, by, request))
    return True
