"""The platform's disk usage, and the items that users have protected from cleanup.

The cleanup itself is in `system/cleanup/disk_cleaner.py`.
"""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

import msgspec

from headworks import names
from headworks.core.releases.deployed_apps import releases_of
from headworks.errors import Conflict, NotFound, Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.output import kept_runs
from headworks.host.output.files import directory_of, has_directory, instances
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.output.written import wait_for_output
from headworks.model.events import ReleaseMarked
from headworks.model.state import State
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.api.supervision.requests import committed
from headworks.system.cleanup.disk_cleaner import by_kind
from headworks.system.cleanup.removable import KEPT_ARCHIVE, removable
from headworks.system.unit_data.unit_reports import read

KEPT_LINES_MAX = 100_000  # the newest lines of a protected run's output
KeptKind = Literal["release", "run", "archive"]


class DiskPart(msgspec.Struct, frozen=True):
    """The disk usage of one category."""

    name: str
    size_bytes: int


class KeptItem(msgspec.Struct, frozen=True):
    """An item protected from cleanup. `name` is like `shop 1.4` or `main/web#12`, or an archive name."""

    kind: KeptKind
    name: str


class Disk(msgspec.Struct, frozen=True):
    """Response of GET /v1/disk.

    `limit_bytes` is the `disk_limit`. `removable_bytes` is what cleanup could free, apart from old output and history.
    `output_bytes_max` is the current output limit per instance, if it is below the `logs:` setting. `trouble` explains
    why the limit cannot be met.
    """

    used_bytes: int
    limit_bytes: int | None
    removable_bytes: int
    output_bytes_max: int | None
    parts: list[DiskPart]
    kept: list[KeptItem]
    trouble: str = ""
    schema: str = "hw.disk/1"


class Mark(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/disk/kept. `keep: false` removes the protection."""

    kind: KeptKind
    name: str
    keep: bool = True


@endpoint("GET", "/v1/disk", role="admin")
async def disk(context: ApiContext, http: Http) -> Disk:
    """Get the platform's disk usage."""
    cleaner, state, home = context.disk, context.controller.state, Path(context.home)
    measured = await cleaner.measure()
    removable_bytes = await asyncio.to_thread(
        lambda: sum(item.size_bytes for item in removable(home, state, measured.sizes, cleaner.retention))
    )
    parts = sorted(by_kind(measured.sizes).items(), key=lambda part: -part[1])
    kept = await asyncio.to_thread(lambda: list(_protected_items(home, state)))
    allowed = None if cleaner.output_bytes_max == float("inf") else int(cleaner.output_bytes_max)
    return Disk(
        measured.used,
        cleaner.limit,
        removable_bytes,
        allowed,
        [DiskPart(*part) for part in parts],
        kept,
        cleaner.trouble,
    )


def _protected_items(home: Path, state: State) -> Iterator[KeptItem]:
    marked = sorted(
        (release for release in state.releases.values() if release.kept),
        key=lambda release: (release.app, release.number),
    )
    yield from (KeptItem("release", f"{release.app} {release.name}") for release in marked)
    for name in instances(home):
        for number in sorted(kept_runs.kept_runs(directory_of(home, name))):
            yield KeptItem("run", f"{name}#{number}")
    for path in sorted((home / Layout.ARCHIVES).glob(f"*/{KEPT_ARCHIVE}")):
        yield KeptItem("archive", path.parent.name)


@endpoint("POST", "/v1/disk/kept", role="admin", body=Mark)
async def mark(context: ApiContext, http: Http) -> KeptItem:
    """Protect a release, run or rotated event log from cleanup, or remove the protection."""
    body = await body_of(http, Mark)
    if body.kind == "release":
        return await _mark_release(context, body)
    if body.kind == "run":
        return await asyncio.to_thread(_mark_run, context, body)
    return await asyncio.to_thread(_mark_archive, Path(context.home), body)


async def _mark_release(context: ApiContext, body: Mark) -> KeptItem:
    app, _, name = body.name.partition(" ")
    matches = [
        release for release in releases_of(context.controller.state, app) if name in (release.name, str(release.number))
    ]
    if not matches:
        hint = f"list releases with `hw releases {app}`"
        raise NotFound(f"cannot find the release {app} {name}", hint=hint, code="no_such_release")
    id, keep = matches[-1].id, body.keep
    event = ReleaseMarked(app, matches[-1].number, keep)
    await committed(context, event, lambda now: id not in now.releases or now.releases[id].kept == keep)
    return KeptItem("release", f"{app} {matches[-1].name}")


def _mark_run(context: ApiContext, body: Mark) -> KeptItem:
    home, state = Path(context.home), context.controller.state
    number = names.run_number(body.name)
    instance_name = names.instance_of(body.name)
    (instance, *others) = (
        (instance_name,) if has_directory(home, instance_name) else names.resolve(instance_name, instances(home))
    )
    if others:
        raise Refused(
            f"cannot mark {body.name}: {instance_name} has several instances",
            hint=f"specify the instance, for example `{instance}#{number}`",
        )
    run = f"{instance}#{number}"
    if not body.keep:
        kept_runs.unmark(home, run)
        return KeptItem("run", run)
    current = state.instances.get(instance)
    if current is not None and current.run is not None and current.run.id == run:
        hint = "mark the run after it ends; until then, only its oldest output can be deleted"
        raise Conflict(f"cannot mark {run}: it is still running", hint=hint, code="still_runs")
    wait_for_output(home, run)  # or the copy of a run that has just exited would lack its last lines
    lines = list(read_logs(home, [instance], LogQuery(run=run, tail=KEPT_LINES_MAX, unread=True)))
    is_last = (
        current is not None and current.last is not None and current.last.id == run
    )  # its reports may not be written yet
    reports = read(context.unit_data.reporter.path(instance)).reports
    if not (lines or is_last or any(report.run == run for report in reports)):
        raise NotFound(f"cannot find the run {run}", hint="check the run ID; the run may already have been deleted")
    kept_runs.keep(home, run, lines)
    return KeptItem("run", run)


def _mark_archive(home: Path, body: Mark) -> KeptItem:
    directory = home / Layout.ARCHIVES / body.name
    if not body.name.isdecimal() or not directory.is_dir():
        raise NotFound(f"cannot find the rotated log {body.name!r}", hint="list them with `hw rotate-events --list`")
    if body.keep:
        files.replace(directory / KEPT_ARCHIVE, b"", durable=True)
    else:
        files.remove_durably(directory / KEPT_ARCHIVE)
    return KeptItem("archive", body.name)
