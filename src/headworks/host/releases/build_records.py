"""Build records: where a release was built, and from which files.

Build output often embeds its own path, as virtual environments do in every script. The records show when a build is
stale (`defects.py`), and hold the inputs for a rebuild (`operations/releases/rebuilding.py`).

    modules/shop/built/1.4          the directory in which the release 1.4 was built, and when
    modules/shop/built/1.4.files    the files of its source, as JSON
    modules/shop/built/1.4@notes    `BuildNotes`, as JSON; optional

A release without build commands has no record, and works anywhere.
"""

import os
import shutil
from collections.abc import Collection, Iterator
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.host.releases.folders import AppFolder, remove_orphans
from headworks.host.releases.sources import ENVIRONMENT, NOT_SOURCE

FILES, NOTES = ".files", "@notes"
NO_DIRECTORY = "-"  # recorded instead of a directory when the build output is missing


class BuildNotes(msgspec.Struct, frozen=True, omit_defaults=True):
    """Details of the last build of a release."""

    environment: dict[str, str] = {}  # network settings, for rebuilds in the background
    accepted: str = ""  # a defect that the successful build already had, so it is intended
    failure: str = ""  # the error of the last rebuild
    failure_context: str = ""  # the defect and directory for which that rebuild was attempted
    secrets: list[str] = []  # the names of the secrets that a rebuild needs
    inputs: str = ""  # a digest of the build commands and their environment, after substitution


def read_notes(app: AppFolder, release: str) -> BuildNotes:
    """The notes of a release; empty if it has none."""
    return read_json(app.built / f"{release}{NOTES}", BuildNotes, ignores=OSError) or BuildNotes()


def write_notes(app: AppFolder, release: str, notes: BuildNotes) -> None:
    """Replace the notes of a release."""
    app.built.mkdir(mode=0o755, exist_ok=True)
    files.replace(app.built / f"{release}{NOTES}", msgspec.json.encode(notes), durable=True)


def record_build(app: AppFolder, release: str, source: Collection[str], at: float) -> None:
    """Record that a release was built in its current directory."""
    app.built.mkdir(mode=0o755, exist_ok=True)
    files.replace(app.built / f"{release}{FILES}", msgspec.json.encode(sorted(source)), durable=True)
    _record_directory(app, release, at, str(app.versions / release))


def invalidate(app: AppFolder, release: str) -> None:
    """Mark the build output of a release as missing, so that the release is rebuilt before it runs."""
    built_at, directory = _read(app, release)
    if directory:
        _record_directory(app, release, built_at, NO_DIRECTORY)


def _record_directory(app: AppFolder, release: str, at: float, directory: str) -> None:
    files.replace(app.built / release, f"{at}\n{directory}".encode("utf-8", "surrogateescape"), durable=True)


def build_directory(app: AppFolder, release: str) -> str:
    """The directory in which a release was built, or `NO_DIRECTORY`; empty if it has no build commands."""
    return _read(app, release)[1]


def source_of(app: AppFolder, release: str) -> tuple[list[str], float]:
    """The source files of a release, and its build time."""
    data = (app.built / f"{release}{FILES}").read_bytes()
    return msgspec.json.decode(data, type=list[str]), _read(app, release)[0]


def copy_release(app: AppFolder, release: str, target: Path) -> None:
    """Copy a release into an empty directory, without its build output. Symlinks are preserved."""
    directory = app.versions / release
    is_built = (app.built / f"{release}{FILES}").exists()
    for name in source_of(app, release)[0] if is_built else release_entries(directory):
        old, new = directory / name, target / name
        if old.is_symlink() or old.is_file():
            new.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            shutil.copy2(old, new, follow_symlinks=False)
        elif old.is_dir():
            new.mkdir(mode=0o755, parents=True, exist_ok=True)


def release_entries(directory: Path) -> Iterator[str]:
    """All paths in a directory, excluding caches and virtual environments."""
    for parent, subdirs, names in os.walk(directory):
        subdirs[:] = [
            subdir for subdir in subdirs if subdir not in NOT_SOURCE and not Path(parent, subdir, ENVIRONMENT).exists()
        ]
        yield from (str(Path(parent, name).relative_to(directory)) for name in (*subdirs, *names))


def forget(app: AppFolder) -> None:
    """Remove the records of releases that have no directory."""
    remove_orphans(app, app.built, (FILES, NOTES))


def _read(app: AppFolder, release: str) -> tuple[float, str]:
    try:
        at, _, directory = (app.built / release).read_bytes().decode("utf-8", "surrogateescape").partition("\n")
        return float(at), directory
    except OSError, ValueError:
        return 0.0, ""
