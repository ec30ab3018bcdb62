"""Detects releases that can no longer run as they were deployed.

A build is stale after a move, a restore or an upgrade of the system's Python. Older versions of Headworks did not sync
releases, so a power cut could also leave their files empty. Builds and programs may modify a release, which rules out
a comparison with its digest. The checks therefore read only files that are never empty in a working release.

Used by `system/processes/release_repair.py`, `operations/releases/`, `hw doctor`.
"""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Refused
from headworks.foundation import files
from headworks.host.releases.build_records import NO_DIRECTORY, build_directory, read_notes, source_of
from headworks.host.releases.folders import AppFolder
from headworks.host.releases.shared_sources import is_kept
from headworks.host.releases.sources import APP_FILES, ENVIRONMENT
from headworks.model.escaping import escape
from headworks.model.health.conditions import Condition

STALE = "moved"  # the error code for a release that must be rebuilt first
DEPTH_MAX = 2  # of dependency directories in a release, such as `backend/.venv`
PAGE_BYTES = 4096  # a power cut truncates files at page boundaries
_NEVER_EMPTY = (ENVIRONMENT, "lib/*/site-packages/*.dist-info/RECORD", ".package-lock.json", "*/package.json")


class Defect(NamedTuple):
    """The reason why a release needs repair."""

    reason: str
    is_source_lost: bool = False  # its units must not start: an empty script succeeds without doing anything
    is_unfinished: bool = False  # a rebuild is in progress, or was interrupted
    can_rebuild: bool = True
    failure: str = ""  # the error of a rebuild that was attempted for this defect

    def context(self, app: AppFolder) -> str:
        """Identifies the circumstances of a rebuild. A failed one is retried automatically only if they change."""
        return f"{self.reason} {escape(str(app.path))}"

    def fault(self, app: str, release: str) -> Condition:
        """Describe the defect and its repair for operators."""
        if self.can_rebuild:
            text = f"{app} {release} must be rebuilt because {self.reason}"
            text += f". The last rebuild failed: {self.failure}" if self.failure else ""
            command = f"hw app rebuild {app} {release}"
            fix = f"run `{command}` to rebuild it with your shell's environment"
        else:
            text, command = f"{app} {release} is corrupt: {self.reason}", f"hw releases {app}"
            fix = "deploy the app again, or roll back to another release"
        return Condition(f"release:{app}:{release}", text, fix, command, affects=(app,), final=True)


def find_defect(app: AppFolder, release: str) -> Defect | None:
    """Inspect a release. Returns None if it is intact or has no directory."""
    if not release or not app.has(release):
        return None
    if app.previous_build(release).is_dir():
        return Defect("its last build has not finished", is_unfinished=True)
    notes, directory = read_notes(app, release), app.versions / release
    app_file = next((directory / name for name in APP_FILES if os.path.exists(directory / name)), None)
    if app_file is not None and _is_empty(app_file):
        defect = Defect(
            _truncation_message(app_file, directory), is_source_lost=True, can_rebuild=is_kept(app, release)
        )
    elif (reason := stale_reason(app, release)) not in ("", notes.accepted):
        defect = Defect(reason)
    else:
        return None
    return defect._replace(failure=notes.failure) if notes.failure_context == defect.context(app) else defect


def check_usable(app: AppFolder, release: str) -> None:
    """Raise Refused unless an app may switch to this release."""
    if defect := find_defect(app, release):
        code, hint = STALE if defect.can_rebuild else "damaged", defect.fault(app.name, release).fix
        raise Refused(f"cannot use {app.name} {release}: {defect.reason}", hint=hint, code=code, release=release)


def stale_reason(app: AppFolder, release: str) -> str:
    """Why the build output of a release is unusable; empty if it appears intact."""
    directory, built_in = app.versions / release, build_directory(app, release)
    if not built_in:
        return ""
    if built_in == NO_DIRECTORY:
        return "it was restored without its build output"
    if built_in != str(directory):
        return "it was built in another directory"
    with suppress(OSError, ValueError):  # the release is being removed
        for path in _dependency_directories(directory, DEPTH_MAX):
            empty = next((file for pattern in _NEVER_EMPTY for file in path.glob(pattern) if _is_empty(file)), None)
            reason = _truncation_message(empty, directory) if empty else _python_change(path)
            prefix = f"{path.relative_to(directory)}/"
            if reason and not any(name.startswith(prefix) for name in source_of(app, release)[0]):
                return reason
    return ""


def find_truncated(directory: Path, source: Path, names: Iterable[str]) -> str:
    """The first file that a power cut has truncated, judging by a fresh copy of the source; empty if there is none."""
    for name in names:
        with suppress(OSError):  # builds may remove source files
            size_bytes = (directory / name).lstat().st_size
            if size_bytes % PAGE_BYTES == 0 and size_bytes < (source / name).lstat().st_size:
                return escape(name)
    return ""


def _dependency_directories(parent: Path, depth: int) -> Iterator[Path]:
    """Yield virtual environments and `node_modules`, without following links into shared data."""
    try:
        with os.scandir(parent) as entries:
            children = sorted(Path(entry.path) for entry in entries if entry.is_dir(follow_symlinks=False))
    except OSError:
        return
    for child in children:
        if child.name == "node_modules" or os.path.exists(child / ENVIRONMENT):
            yield child
        elif depth > 1:
            yield from _dependency_directories(child, depth - 1)


def _python_change(environment: Path) -> str:
    """Compare the Python that created a virtual environment with the one that the environment links to now."""
    settings = "\n".join(files.lines_of(environment / ENVIRONMENT))
    built = re.search(r"^version(?:_info)? *= *(\d+\.\d+)", settings, re.MULTILINE)
    if built is None:
        return ""
    interpreter = os.path.realpath(environment / "bin/python")
    original = re.search(r"^executable *= *(.+)", settings, re.MULTILINE)
    if original and interpreter.startswith(f"{os.path.realpath(environment)}/"):  # `venv --copies`
        interpreter = original[1]
    if not os.path.exists(interpreter):
        return f"it was built with Python {built[1]}, which is no longer installed"
    current = re.match(r"python(\d+\.\d+)", os.path.basename(interpreter))
    if current and current[1] != built[1]:
        return f"it was built with Python {built[1]}, which has been replaced by {current[1]}"
    return ""


def _is_empty(path: Path) -> bool:
    try:
        return path.stat().st_size == 0
    except OSError:
        return False


def _truncation_message(path: Path, directory: Path) -> str:
    return f"{escape(str(path.relative_to(directory)))} is empty, probably after a power cut"
