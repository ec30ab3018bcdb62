"""The record of the directory and files that a home's configuration was applied from.

`operations/applied_files.py` writes it, so that another directory with the same `platform:` cannot replace
this platform by accident (`client/find_home.py`).

The directory is stored as the user typed it, without resolving symlinks. All releases behind a `current` link therefore
count as one directory, and a restarted program finds the newest release. The release that `hw up` found is part of the
unit specs, so the next `hw up` or `hw apply` restarts the units if the link has changed.
"""

import json
import os
from collections.abc import Mapping
from typing import Any, NamedTuple

from headworks.errors import Error
from headworks.home import Layout


class FileState(NamedTuple):
    """File metadata for detecting a change without storing the content, which may be a password."""

    changed_at: float = 0.0  # ctime, which a rename also updates
    written_ns: int = 0
    size_bytes: int = 0
    inode: int = 0

    def differs(self, before: FileState, since: float) -> bool:
        """Whether the file has changed after `since`, given an earlier state. Moving it away and back is no change."""
        return self.changed_at > since and (self[1:] != before[1:] or before.changed_at > since)


class AppliedFrom(NamedTuple):
    """The record of a home; all fields are empty for a home without an applied configuration."""

    digest: str = ""  # of the configuration
    layers: tuple[str, ...] = ()  # the files that the user named
    files: Mapping[str, str] = {}  # digests of the layers and of the files that they include
    folder: str = ""  # the directory of the first layer, as the user typed it
    led_to: str = ""  # its real path; empty in homes of older versions
    release: str = ""  # as in `UnitSpec`
    reads: Mapping[
        str, tuple[str, ...]
    ] = {}  # files behind `${file:…}` and `${secret:…}`, and the services that read them
    states: Mapping[str, FileState] = {}  # of these files, when they were applied or their services were restarted

    folders: Mapping[str, tuple[str, ...]] = {}  # watched directories, and the units that watch them
    patterns: Mapping[str, list[tuple[str, str]]] = {}  # by unit: the directories and patterns of its file triggers
    recipe_files: tuple[str, ...] = ()  # of the user's own recipes, for backups
    list_files: tuple[str, ...] = ()  # of `hosts` and `tags`, likewise

    @property
    def is_there(self) -> bool:
        """Whether the first configuration file still exists."""
        return bool(self.layers) and os.path.exists(self.layers[0])

    def release_in(self, directory: str) -> str:
        """The value of `UnitSpec.release` for a configuration read from this directory now."""
        if directory != self.folder:
            return ""
        real_path = os.path.realpath(directory)
        return self.release if self.led_to in ("", real_path) else real_path


def applied_from(home: str | os.PathLike[str]) -> AppliedFrom:
    """Read the record of this home."""
    try:
        with open(os.path.join(home, Layout.APPLIED_FILES), "rb") as file:
            data: Any = json.loads(file.read())
        layers = tuple(map(str, data["layers"]))
        folder = data.get("folder") or os.path.dirname(os.path.normpath(layers[0]))
        return AppliedFrom(
            str(data["digest"]), layers, dict(data["files"]), str(folder), str(data.get("led_to", "")),
            str(data.get("release", "")), {str(path): tuple(units) for path, units in data.get("reads", {}).items()},
            {str(path): FileState(*state) for path, state in data.get("states", {}).items()},
            {str(path): tuple(units) for path, units in data.get("folders", {}).items()},
            {unit: [(folder, glob) for folder, glob in pairs] for unit, pairs in data.get("patterns", {}).items()},
            tuple(map(str, data.get("recipe_files", ()))), tuple(map(str, data.get("list_files", ()))),
        )  # fmt: skip
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        return AppliedFrom()


def state_of(path: str) -> FileState:
    """The current state of a file; empty if it is missing, which the next start reports."""
    try:
        status = os.stat(path)
    except OSError:
        return FileState()
    return FileState(status.st_ctime, status.st_mtime_ns, status.st_size, status.st_ino)


def current_directory() -> str:
    """The working directory. Raises Error if it was removed, for example by a deployment while a shell was open."""
    try:
        return os.getcwd()
    except FileNotFoundError:
        hint = 'change to another directory, or run `cd "$PWD"` if it was recreated'
        raise Error("cannot use the current directory: it was removed", hint=hint) from None


def shortest_path(path: str) -> str:
    """Shorten an absolute path for display: make it relative to the working directory if that is shorter."""
    try:
        return min(path, os.path.relpath(path), key=len)
    except FileNotFoundError:
        return path


def as_typed(path: str | os.PathLike[str]) -> str:
    """Make a path absolute without resolving symlinks, using the logical directory that shells keep in PWD."""
    for start in (os.environ.get("PWD", ""), "/" if os.path.isabs(path) else current_directory()):
        candidate = os.path.normpath(os.path.join(start, path))
        if os.path.isabs(candidate) and is_same(candidate, path):
            return candidate
    return os.path.abspath(path)


def is_same(first: str | os.PathLike[str], other: str | os.PathLike[str]) -> bool:
    """Whether two paths refer to the same file or directory. False if either is missing."""
    try:
        return os.path.samefile(first, other)
    except OSError:
        return False
