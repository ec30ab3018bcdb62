"""The apps directory: `modules` in the home, or the `apps_directory` of platform.yaml.

In the second case, `modules` is a symlink to it. Changing the setting moves the apps, so they are always in one place.
A directory belongs to one platform, whose home is named in its `.headworks-home` file.

Used by `hw up` and `hw apply`.
"""

import errno
import os
import shutil
from pathlib import Path

from headworks.errors import Conflict, Refused
from headworks.foundation import files
from headworks.home import Layout, apps_directory
from headworks.host.releases.folders import keep_results, remove_tree

OWNER = ".headworks-home"


def use_apps_directory(home: Path, configured: str, *, runs: bool) -> int:
    """Move the apps to `configured`, or into the home if it is empty. Returns the number moved.

    Raises Refused or Conflict before anything is changed.
    """
    modules = home / Layout.APPS
    old, new = Path(apps_directory(home)), Path(configured) if configured else modules
    if not configured and not modules.is_symlink():
        return 0
    _check(home, new)
    if old == new:
        files.replace(new / OWNER, os.fsencode(home), durable=True, mode=0o644)  # the home may have been moved
        return 0
    moved = [app for app in sorted(old.iterdir()) if app.name != OWNER] if old.is_dir() else []
    if moved and runs:
        hint = "run `hw down`, then `hw up DIRECTORY` to move them; nothing was changed"
        raise Conflict(f"cannot move the apps from {old} to {new} while the platform is running", hint=hint)
    destination = new if configured else modules.with_name(f".{modules.name}.new")  # temporary until complete
    if duplicate := next((app.name for app in moved if (destination / app.name).exists()), ""):
        hint = "remove or rename one of them; nothing was changed"
        raise Conflict(f"cannot move {old / duplicate} to {destination}: {duplicate} already exists there", hint=hint)
    destination.mkdir(mode=0o755, parents=True, exist_ok=True)
    for app in moved:
        _move(app, destination / app.name)
    if moved and destination.stat().st_dev != old.stat().st_dev:
        keep_results(destination)
    files.sync_file_system(destination)
    if configured:
        files.replace(new / OWNER, os.fsencode(home), durable=True, mode=0o644)
        if modules.is_dir() and not modules.is_symlink():
            modules.rmdir()
        files.link(modules, str(new))
    else:
        modules.unlink()
        destination.rename(modules)
    (old / OWNER).unlink(missing_ok=True)
    files.sync_file_system(home)
    return len(moved)


def _move(source: Path, target: Path) -> None:
    """Move a file or directory. Across file systems, the copy is durable before the original is removed."""
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        if source.is_dir() and not source.is_symlink():
            shutil.copytree(source, target, symlinks=True)
        else:
            shutil.copy2(source, target, follow_symlinks=False)
        files.sync_file_system(target.parent)
        remove_tree(source)


def _check(home: Path, new: Path) -> None:
    """Reject a directory that cannot hold the apps."""
    if new.resolve().is_relative_to(home.resolve()) and new != home / Layout.APPS:
        hint = "omit `apps_directory` to store apps in the home directory"
        raise Refused(f"cannot store apps in {new}: the path is inside the platform's home directory", hint=hint)
    if new.exists() and not new.is_dir():
        raise Refused(
            f"cannot store apps in {new}: not a directory", hint="specify a directory that exists or can be created"
        )
    try:
        owner = Path(os.fsdecode((new / OWNER).read_bytes()))
    except FileNotFoundError, NotADirectoryError:
        return
    if owner != home and apps_directory(owner) == str(new):
        raise Conflict(
            f"cannot store apps in {new}: the directory is in use by {owner}", hint="specify another directory"
        )
