"""Installs conda packages and jars into `runtime/packages/`.

An environment is built in a scratch directory, synced and then renamed, so it is either complete or absent. Backups
omit environments; the pins record how to install them again.
"""

import os
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from headworks.config.outbound import read_outbound
from headworks.config.recipes.pins import PREFIX_FILE, PinnedPrograms
from headworks.config.recipes.programs import download_alternative
from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.file_locks import locked_directory
from headworks.home import Layout
from headworks.operations.services import maven
from headworks.operations.services.conda import SOURCE_VARIABLE, CondaChannel, Progress, configured_source


def install_pinned(home: Path, programs: PinnedPrograms, progress: Progress, *, is_new: bool = False) -> None:
    """Install the missing packages and jars of a service; a new one has no data. Raises Unavailable or Refused."""
    if programs.packages:
        install(home, programs.packages, progress, programs.apt, has_data=not is_new)
    if programs.has_jars(home):
        return
    target = programs.jar_directory(home)
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        target.parent.chmod(0o755)
        with scratch_in(target.parent, progress) as scratch:
            if not programs.has_jars(home):
                maven.unpack(maven.configured_source(), programs.jars, scratch / "jars", progress, read_outbound(home))
                files.sync_tree(scratch / "jars")
                (scratch / "jars").rename(target)
                files.sync(target.parent)
    except OSError as error:
        raise Unavailable(f"cannot install {target.name}: {error}", hint="check for a full disk") from None


def install(home: Path, packages: Sequence[str], progress: Progress, apt: str = "", *, has_data: bool = False) -> Path:
    """Install packages unless they are present, and return their `bin` directory. Raises Unavailable or Refused."""
    programs = PinnedPrograms.from_packages(packages, apt)
    prefix = programs.prefix(home)
    if not programs.is_installed(home):
        with _channel(home, programs, progress) as (channel, scratch):
            if not programs.is_installed(home):  # a concurrent command may have installed them
                progress(f"installing {' '.join(packages)} from {configured_source()}")
                staging = scratch / "environment"
                channel.unpack(channel.resolve_tested(packages, has_data=has_data), staging, prefix)
                files.replace(staging / PREFIX_FILE, os.fsencode(prefix), durable=False, mode=0o644)
                _revoke_shared_write(staging)
                files.sync_tree(staging)
                if prefix.exists():  # the home was moved
                    prefix.rename(scratch / "outdated")
                staging.rename(prefix)
                files.sync(prefix.parent)
    return prefix / "bin"


def _revoke_shared_write(tree: Path) -> None:
    """Packages keep the modes that they were built with, whatever the umask, and many are writable by the group."""
    for path in tree.rglob("*"):
        if not path.is_symlink() and (mode := path.stat().st_mode) & 0o022:
            path.chmod(mode & 0o755)


def newest_version(home: Path, programs: PinnedPrograms, progress: Progress) -> str:
    """The newest matching version of the first package. Raises Unavailable or Refused."""
    with _channel(home, programs, progress) as (channel, _):
        versions = {record["name"]: record["version"] for record in channel.resolve(programs.packages)}
    return str(versions[programs.packages[0].partition("=")[0]])


@contextmanager
def scratch_in(directory: Path, progress: Progress) -> Iterator[Path]:
    """Lock a directory and provide an empty scratch directory in it, discarding that of an interrupted command."""
    scratch = directory / ".headworks-scratch"
    with locked_directory(directory, lambda: progress(f"waiting for another command that writes to {directory}")):
        shutil.rmtree(scratch, ignore_errors=True)
        private = scratch / str(os.getpid())  # the micromamba of a killed command may still be writing
        private.mkdir(mode=0o700, parents=True)
        try:
            yield private
        finally:
            shutil.rmtree(scratch, ignore_errors=True)


@contextmanager
def _channel(home: Path, programs: PinnedPrograms, progress: Progress) -> Iterator[tuple[CondaChannel, Path]]:
    source, directory = configured_source(), home.resolve() / Layout.PACKAGES
    try:
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o755)
        with scratch_in(directory, progress) as scratch:
            yield CondaChannel(source, scratch, progress, read_outbound(home)), scratch
    except (Unavailable, OSError) as error:
        cause = error.message if isinstance(error, Unavailable) else error
        manual = download_alternative(programs.packages, programs.apt)
        raise Unavailable(
            f"cannot install {' '.join(programs.packages)} from {source}: {cause}",
            hint=f"{manual}, or set {SOURCE_VARIABLE} to a mirror or to a directory from `hw service fetch`",
        ) from None
