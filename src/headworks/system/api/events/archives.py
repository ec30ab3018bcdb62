"""Archives of the history and the closed requests of the system process, for `hw rotate-events`.

Their journals are moved to `runtime/backup/system/<name>`, and can be restored from there.
"""

import asyncio
import re
import tempfile
import time
from pathlib import Path

import msgspec

from headworks.errors import NotFound, Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.events import RecordsArchived
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.events.changes import catch_up
from headworks.system.api.request_body import body_of, caller_of
from headworks.system.cleanup.removable import KEPT_ARCHIVE
from headworks.system.journals.process_folders import move_segments, restore_segments

FREE_BYTES_MIN = 1 << 18  # enough for two new segments and the archive event
ARCHIVED = ("data", "requests")
_NAME = re.compile(r"[0-9]{10,20}", re.ASCII)


class Archive(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/archives. Restores the archive named by `restore`, or creates one if it is omitted."""

    restore: str | None = None


class Archives(msgspec.Struct, frozen=True):
    """The existing archives. `done` is the one that this request created or restored."""

    archives: list[str]
    done: str | None = None
    schema: str = "hw.archives/1"


@endpoint("GET", "/v1/archives", role="admin")
async def archives(context: ApiContext, http: Http) -> Archives:
    """List the rotated event logs."""
    return Archives(await asyncio.to_thread(_names, _directory(context)))


@endpoint("POST", "/v1/archives", role="admin", body=Archive)
async def archive(context: ApiContext, http: Http) -> Archives:
    """Rotate the log of events and finished requests, or restore a rotated one."""
    body, by = await body_of(http, Archive, 1000), await caller_of(http)
    await catch_up(context)  # needs the results of requests
    async with context.history.moving:
        done = await _put_away(context, by) if body.restore is None else await _restore(context, body.restore)
    return Archives(await asyncio.to_thread(_names, _directory(context)), done)


async def _restore(context: ApiContext, name: str) -> str:
    directory, system = _directory(context), Path(context.home) / Layout.SYSTEM_FOLDER
    if not _NAME.fullmatch(name) or not (directory / name).is_dir():
        raise NotFound(f"cannot restore {name!r}: no such rotated log", hint="list them with `hw rotate-events --list`")
    for journal in ARCHIVED:
        await asyncio.to_thread(restore_segments, directory / name / journal, system / journal)
    (directory / name / KEPT_ARCHIVE).unlink(missing_ok=True)
    (directory / name).rmdir()
    await asyncio.to_thread(files.sync, directory)
    return name


async def _put_away(context: ApiContext, by: str) -> str:
    directory, system = _directory(context), Path(context.home) / Layout.SYSTEM_FOLDER
    name = str(int(time.time() * 1000))
    await asyncio.to_thread(_require_space, system)
    before = await context.history.begin_segments()
    context.controller.report(RecordsArchived(name, by))  # this event is the first in the new segments
    for _ in range(60):
        if context.history.last_seq > before:
            break
        await context.history.wait(1.0)
    else:
        raise Refused(
            "cannot archive the history: the store is not writable", hint="check for a full disk", code="not_committed"
        )
    for journal in ARCHIVED:
        await asyncio.to_thread(move_segments, system / journal, directory / name / journal)
    context.history.forget(before)
    return name


def _require_space(directory: Path) -> None:
    """Raise Unavailable if there is no space for new segments.

    Running out later, once the old segments are closed, would terminate the system process.
    """
    try:
        with tempfile.TemporaryFile(dir=directory) as probe:
            probe.write(bytes(FREE_BYTES_MIN))
            probe.flush()
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise Unavailable(
            f"cannot archive the history: {reason}", hint="free up disk space", code="not_committed"
        ) from error


def _directory(context: ApiContext) -> Path:
    return Path(context.home) / Layout.ARCHIVES


def _names(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.glob("*"))
