"""The directory that bundles are installed into.

    python/3.15               a link to the interpreter's current build, `3.15-BUILD`
    versions/0.3.0+CHECKSUM   the virtual environment of one bundle
    current                   a link to the version that `hw` runs

Paths of interpreters end up in systemd units, Git hooks, the settings of homes and the environments of apps, so none
may disappear. Python is therefore updated behind a stable path, as by a distribution, and a deleted version leaves a
link to `current`. After `hw self-update BUNDLE`, a home has its own `python` beside its versions.
"""

import os
import shutil
import sysconfig
from contextlib import suppress
from pathlib import Path

from headworks.foundation import files
from headworks.host.platform_versions import KEPT
from headworks.host.processes import all_pids

VERSIONS = "versions"
CURRENT = "current"
INTERPRETER = "interpreter"  # in an environment: a link to the build of Python that its bundle contained
COMPLETE = "headworks-bundle"  # in an installed version: written last, and touched at each activation


def is_installed_version(path: Path) -> bool:
    """Whether a directory is a complete version in an installation."""
    return (path / COMPLETE).is_file()


def link_tree(source: Path, target: Path) -> None:
    """Copy a directory, with hard links where the file system permits them."""

    def link(old: str, new: str) -> None:
        try:
            os.link(old, new)
        except OSError:
            shutil.copy2(old, new)

    shutil.copytree(source, target, symlinks=True, copy_function=link, dirs_exist_ok=True)


def add_interpreter(prefix: Path, unpacked: Path) -> Path:
    """Add a build of the running Python version, and return its directory. Only the first is activated."""
    build = prefix / "python" / f"{sysconfig.get_python_version()}-{(unpacked / 'build').read_text()}"
    if not build.exists():
        staging = build.with_name(f"{build.name}.new")
        shutil.rmtree(staging, ignore_errors=True)
        link_tree(unpacked, staging)
        files.sync_tree(staging)
        staging.rename(build)
    if not stable_path(build).exists():
        files.link(stable_path(build), build.name)
    files.sync(build.parent)
    return build


def stable_path(build: Path) -> Path:
    """The link through which environments use a build of Python."""
    return build.with_name(build.name.partition("-")[0])


def activate_interpreter(environment: Path) -> None:
    """Switch to the build of Python that came with an environment, if any, and delete the other builds."""
    if not (environment / INTERPRETER).exists():
        return
    build = (environment / INTERPRETER).resolve()
    link = stable_path(build)
    files.link(link, build.name)
    files.sync(link.parent)
    for other in sorted(link.parent.glob(f"{link.name}-*")):
        if other != build and not other.is_symlink() and not _is_in_use(other):
            shutil.rmtree(other.rename(other.with_name(f"{other.name}.old")))  # a partial build must not look complete


def activate(version: Path) -> None:
    """Make a version the current one. Older ones are deleted, except for the most recent and those in use."""
    prefix = version.parents[1]
    activate_interpreter(version)
    (version / COMPLETE).touch()
    files.link(prefix / CURRENT, f"{VERSIONS}/{version.name}")
    files.sync(prefix)
    others = [path for path in version.parent.iterdir() if path != version and _is_environment(path)]
    complete = sorted(filter(is_installed_version, others), key=lambda path: (path / COMPLETE).stat().st_mtime)
    for path in others:
        if path not in complete[-KEPT:] and not _is_in_use(path):
            (path / COMPLETE).unlink(missing_ok=True)
            shutil.rmtree(path)
            path.symlink_to(f"../{CURRENT}")


def _is_environment(path: Path) -> bool:
    return not path.is_symlink() and (path / INTERPRETER).is_symlink()


def _is_in_use(directory: Path) -> bool:
    """Whether a process was started from a directory, or has loaded a library from it."""
    needle = os.fsencode(f"{directory}/")
    for pid in all_pids():
        with suppress(OSError):  # it has exited, or belongs to another user
            if any(needle in Path(f"/proc/{pid}/{name}").read_bytes() for name in ("cmdline", "maps")):
                return True
    return False
