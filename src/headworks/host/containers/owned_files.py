"""Handles files that a rootless container has given to subordinate IDs, by entering podman's user namespace."""

from __future__ import annotations

import os
from pathlib import Path

from headworks import files
from headworks.errors import Error, Refused
from headworks.home import Layout
from headworks.host.volumes.devices import run_tool


def unshared(home: Path, *command: str | Path) -> bytes | None:
    """Run a command with access to the files of this home's containers. Returns stdout, or None if it fails."""
    if os.geteuid() == 0 or not (home / Layout.CONTAINERS).is_dir():
        return None
    from headworks.host.containers.podman import Podman

    try:
        return Podman(str(home)).call("unshare", *map(str, command))
    except (Error, OSError):
        return None


def remove_tree(home: Path, path: Path) -> None:
    """Durably delete a tree without entering other file systems. Raises Refused."""
    command = ("rm", "-rf", "--one-file-system", path.absolute())
    try:
        run_tool(*command)
    except Refused:
        if unshared(home, *command) is None:
            raise
    files.sync(path.parent)


def reclaim(home: Path, directory: Path) -> None:
    """Return a tree to the platform's user if a container has taken over its top level."""
    try:
        with os.scandir(directory) as entries:
            owners = {directory.stat().st_uid, *(entry.stat(follow_symlinks=False).st_uid for entry in entries)}
    except PermissionError:
        owners = {-1}
    except FileNotFoundError:
        return
    if owners - {0, os.geteuid()}:  # `lost+found` belongs to root
        unshared(home, "chown", "--recursive", "--no-dereference", "0:0", directory.resolve())
