"""Rebuilds a release in its own directory, under the same name.

The source is copied from the release itself, along with the files that its programs have written there. The previous
build is set aside and restored if the new build fails, because parts of it may still work.

Called by `hw app rebuild`, `hw rollback`, and the background job of `system/processes/release_repair.py`.
Read next: `host/releases/defects.py`.
"""

import dataclasses
import os
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from headworks.client import Client, name_of
from headworks.client.responses import Request, Units
from headworks.errors import Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.foundation import files
from headworks.foundation.file_locks import locked_directory
from headworks.host.releases.build_records import build_directory, read_notes, release_entries, source_of, write_notes
from headworks.host.releases.defects import Defect, find_defect
from headworks.host.releases.folders import AppFolder, ReleaseFolder, remove_atomically
from headworks.host.releases.shared_paths import RECORD, reconcile, record_links
from headworks.host.releases.shared_sources import kept_source, with_remote_services
from headworks.host.releases.sources import copy_source
from headworks.operations.listener import Listener
from headworks.operations.releases.build_account import check_owner, network_settings
from headworks.operations.releases.deployment import failure_text, platform_context, with_stored_lists
from headworks.operations.releases.installations import installation_of
from headworks.operations.releases.preparation import Source, build_in_place, record_success


class Rebuild:
    """The rebuild of one release on this node."""

    def __init__(self, listener: Listener, client: Client, app: str, release: str) -> None:
        self._listener, self._client, self._release = listener, client, release
        self._app = AppFolder(client.home.absolute(), app)
        self._path, self._previous = self._app.versions / release, self._app.previous_build(release)
        self._label = f"{app} {release}"

    def in_foreground(self, *, force: bool) -> None:
        """Build with the caller's environment. `force`: even if the release appears intact."""
        with self._locked():
            if (defect := find_defect(self._app, self._release)) or force:
                self._attempt(defect, {})

    def in_background(self) -> None:
        """Build with the recorded network settings, unless another process has already tried."""
        with self._locked():
            defect = find_defect(self._app, self._release)
            if defect and not defect.failure:
                started_at = time.time()
                self._attempt(defect, network_settings(read_notes(self._app, self._release).environment))
                self.restart_services(running_since=started_at)

    def restart_services(self, *, running_since: float | None = None) -> Request | None:
        """Request a restart of the release's services, whose working directory has been replaced.
        `running_since`: only those that were already running then; the others start by themselves.
        """
        names = [
            name_of(unit)
            for unit in self._client.fetch(Units, "GET", "/v1/units")["units"]
            if (unit["app"], unit["version"], unit["kind"]) == (self._app.name, self._release, "service")
            if unit["wanted"] == "up"
            if running_since is None or (unit["pid"] and (unit["started_at"] or 0.0) < running_since)
        ]
        return self._client.ask("restart", names) if names else None

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Exclude other rebuilds of the app, and undo an interrupted one."""
        check_owner(self._client.home)
        if not self._app.has(self._release):
            raise NotFound(f"cannot rebuild {self._label}: {self._path} does not exist", hint="deploy the app again")
        waiting = f"waiting for another rebuild of {self._app.name}"
        try:
            with locked_directory(self._app.versions, lambda: self._listener.step(waiting)):
                self._restore_previous()
                yield
        finally:
            self._app.notify()

    def _attempt(self, defect: Defect | None, environment: Mapping[str, str]) -> None:
        """Build, and record a failure for `hw status`."""
        if defect and not defect.can_rebuild:
            raise Refused(f"cannot rebuild {self._label}: {defect.reason}", hint="deploy the app again")
        if not defect and not build_directory(self._app, self._release):
            raise Refused(
                f"cannot rebuild {self._label}: it has no `build:`", hint="to restart its units, run `hw restart`"
            )
        self._listener.step(f"rebuilding {self._label}" + (f" because {defect.reason}" if defect else ""))
        try:
            self._build(environment, from_archive=bool(defect and defect.is_source_lost))
        except (Error, OSError, ValueError) as cause:
            error = cause if isinstance(cause, Error) else Error(f"cannot rebuild {self._label}: {cause}")
            if defect:
                notes = read_notes(self._app, self._release)
                notes = replace(notes, failure=failure_text(error), failure_context=defect.context(self._app))
                write_notes(self._app, self._release, notes)
            raise error from None

    def _build(self, environment: Mapping[str, str], *, from_archive: bool) -> None:
        app, release, context = self._app, self._release, platform_context(self._client)
        context = dataclasses.replace(context, platform=with_remote_services(context.platform, app, release))
        context = dataclasses.replace(context, installation=installation_of(self._client, app.name, release))
        context = with_stored_lists(context, self._client, app.name, release)
        is_built = bool(build_directory(app, release))
        names, built_at = source_of(app, release) if is_built else ([], 0.0)
        folder = ReleaseFolder.create(Path(context.home))
        try:
            if from_archive:
                copy_source(kept_source(app, release), folder.path)
            names = [*_written_since(self._path, built_at), *names]
            _copy_missing(self._path, folder.path, names)
            self._path.rename(self._previous)
            folder.rename_to(self._path)
            source = Source(self._path, str(self._path), app=app.name, release=release, environment=environment)
            loaded = build_in_place(source, folder, context, self._listener)
            for failure in reconcile(app):
                raise failure
            written = list(_written_since(self._previous, built_at))  # running programs may have added files
            _copy_missing(self._previous, self._path, [*written, *_data_links(app, self._previous)])
            record_links(self._path, _data_links(app, self._path))
            files.sync_file_system(self._path)
        except BaseException:
            folder.discard()
            self._restore_previous()
            raise
        try:
            remove_atomically(self._previous)
            files.sync(app.versions)
            if is_built:
                record_success(app, release, {*names, *written}, {**os.environ, **environment}, loaded)
        finally:
            folder.complete()

    def _restore_previous(self) -> None:
        if self._previous.is_dir():
            if self._path.is_dir():
                remove_atomically(self._path)
            self._previous.rename(self._path)


def _copy_missing(old: Path, new: Path, names: Iterable[str]) -> None:
    """Copy files, except those that are reached through a link: shared data is linked again after the build."""
    real = old.resolve()
    for name in names:
        if (old / name).parent.resolve() != (real / name).parent:
            continue
        if os.path.lexists(old / name) and not os.path.lexists(new / name):
            (new / name).parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            shutil.copy2(old / name, new / name, follow_symlinks=False)


def _written_since(root: Path, built_at: float) -> Iterator[str]:
    """Yield the files that programs have written into a release since its build."""
    for path in _entries(root):
        if not path.is_symlink() and path.is_file() and path.stat().st_mtime > built_at and path.name != RECORD:
            yield str(path.relative_to(root))


def _data_links(app: AppFolder, root: Path) -> Iterator[str]:
    """Yield the links to shared data, including those that a later release added (`host/releases/shared_paths.py`)."""
    for path in _entries(root):
        name = path.relative_to(root)
        if path.is_symlink() and os.readlink(path) == os.path.relpath(app.data / name, path.parent):
            yield str(name)


def _entries(root: Path) -> Iterator[Path]:
    return (root / name for name in release_entries(root))


def run(listener: Listener, client: Client, app: str, release: str) -> int:
    """The background job."""
    Rebuild(listener, client, app, release).in_background()
    return Exit.OK
