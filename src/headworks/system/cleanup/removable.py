"""Lists and deletes the data that may be removed to free disk space.

Marked or in-use data, the target of `hw rollback`, topics, the store, secrets and app data are never candidates.
`core/cleanup.py` decides the order.
"""

import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from headworks.core.cleanup import Removable
from headworks.core.releases.deployed_apps import releases_of
from headworks.home import Layout
from headworks.host.output.files import directory_of, instance_in, instances
from headworks.host.output.kept_runs import kept_runs
from headworks.host.output.output import Output
from headworks.host.releases.folders import CHECKSUM, RESULT, SIGNATURE, AppFolder, remove_release
from headworks.model.releases.releases import OF_FILES
from headworks.model.state import State
from headworks.system.cleanup.release_retention import ReleaseRetention
from headworks.system.processes.dropped_archives import deployed_archives

FORGET_S = 30.0  # generous, because processing other output takes priority
KEPT_ARCHIVE = "keep"  # marker file that protects a directory written by `hw rotate-events`


def removable(home: Path, state: State, sizes: Mapping[str, int], retention: ReleaseRetention) -> Iterator[Removable]:
    """Yield the current candidates. `sizes` holds the bytes used by each part of the home."""
    for archive in deployed_archives(home / Layout.APPS):
        at = archive.changed_ns / 1e9
        yield Removable("archive", f"the rotated log {archive.path.name}", str(archive.path), archive.size_bytes, at)
    for name in instances(home):
        directory = directory_of(home, name)
        if name not in state.instances and not kept_runs(directory):
            part = directory.relative_to(home).as_posix()
            yield Removable(
                "output", f"the output of {name}", str(directory), sizes.get(part, 0), _changed_at(directory)
            )
    for app in sorted({release.app for release in state.releases.values()} - {OF_FILES}):
        needed = retention.essential(app)
        for release in releases_of(state, app):
            part = f"{Layout.APPS}/{app}/version/{release.name}"
            if release.name not in needed and part in sizes:
                yield Removable("release", f"{app} {release.name}", str(home / part), sizes[part], release.at)
    for directory in (home / Layout.ARCHIVES).glob("*"):
        if not (directory / KEPT_ARCHIVE).exists():
            size = sizes.get(directory.relative_to(home).as_posix(), 0)
            yield Removable("history", f"the archive {directory.name}", str(directory), size, _changed_at(directory))


def _changed_at(directory: Path) -> float:
    try:
        return directory.stat().st_mtime
    except FileNotFoundError:
        return 0.0


def remove(home: Path, removable: Removable, retention: ReleaseRetention, output: Output) -> bool:
    """Delete a candidate and return whether it is gone. Blocks."""
    path = Path(removable.path)
    if removable.kind == "archive":
        path.unlink(missing_ok=True)
        for ending in (RESULT, CHECKSUM, SIGNATURE):
            path.with_name(f"{path.name}{ending}").unlink(missing_ok=True)
        return True
    if removable.kind == "output":
        return output.forget(instance_in(path)).result(FORGET_S)
    if removable.kind == "release":
        app = path.parents[1].name
        return remove_release(AppFolder(home, app), path.name, lambda: retention.essential(app))
    shutil.rmtree(path, ignore_errors=True)
    return True
