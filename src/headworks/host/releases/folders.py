"""Allocates the directories of new releases, and removes old ones.

    modules/.new.…               a source that is being copied
    modules/shop/version/1.4     the release 1.4; the same name with other files gets the directory `1.4+2`
    modules/shop/current         a symlink to the current release
    modules/shop/data            what all its releases share
    modules/shop/logs/1.4.log    the output of its build and tests
    modules/shop/built/1.4       where it was built (`build_records.py`)
    modules/shop/source/1.4.*    its source, for other nodes (`shared_sources.py`)
    modules/shop/installation.json   its settings before the first deployment
    modules/shop/deploy          archives that are put here are deployed
    modules/shop/git             commits that are pushed here are deployed

A release is built in its final directory, since virtual environments cannot be moved. It is complete once the platform
has registered it. Until then the deployment holds a lock on the directory, which all build processes inherit, so it
stays locked if a build outlives a killed `hw deploy`. Other deployments skip a locked directory and remove an abandoned
one. Nothing therefore has to be recorded, awaited or killed.

The lock does not cover processes that close all inherited descriptors, as some daemons do.

Used by `operations/releases/`.
"""

import os
import shutil
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
lazy import tempfile

from headworks.errors import Refused
from headworks.foundation import files
from headworks.foundation.timeline import timeline_above
from headworks.home import apps_directory
from headworks.native.files import O_DIRECTORY, open_descriptor
from headworks.native.locks import lock_file

ARCHIVE_ENDINGS = (".tar.gz", ".tgz", ".tar", ".zip")
CHECKSUM, SIGNATURE, RESULT = ".sha256", ".sig", ".result"  # suffixes of the files next to an archive
UNCHANGED = "running units are not affected"
TEMPORARY_AGE_S = 3600.0
FAILED_LOGS_MAX = 10  # logs kept for releases without a directory
_MOVED_PREFIX = ".moved."
_NEW, _REMOVED = ".new.", ".removed."  # app and release names never begin with a dot


class AppFolder:
    """The directory of a deployed app."""

    def __init__(self, home: Path, app: str) -> None:
        self.name = app
        self.path = Path(apps_directory(home), app)
        self.versions, self.data = self.path / "version", self.path / "data"
        self.logs, self.deploy, self.built = self.path / "logs", self.path / "deploy", self.path / "built"
        self.sources, self.installation = self.path / "source", self.path / "installation.json"
        self.repository = self.path / "git"  # created by `hw git-remote`

    def create(self) -> None:
        """Create missing directories. Units with their own `user:` must reach their code; the data is given to them."""
        for directory in (self.path, self.versions, self.data, self.logs, self.deploy):
            directory.mkdir(mode=0o700 if directory in (self.data, self.logs) else 0o755, exist_ok=True)

    def previous_build(self, release: str) -> Path:
        """The path at which a rebuild keeps the old directory of a release until the new one is complete."""
        return self.versions / f"{_MOVED_PREFIX}{release}"

    def has(self, release: str) -> bool:
        """Whether a release has a directory, even in the middle of a rebuild."""
        return (self.versions / release).is_dir() or self.previous_build(release).is_dir()

    def link_current(self, release: str) -> None:
        """Point `current` at a release, or remove the link if `release` is empty. A user's own file is left alone."""
        link, prefix = self.path / "current", f"{self.versions.name}/"
        target = os.readlink(link) if link.is_symlink() else ""
        if os.path.lexists(link) and not target.startswith(prefix):
            return
        if not release:
            files.remove(link)
        elif target != prefix + release and self.has(release):
            files.link(link, prefix + release)

    def notify(self) -> None:
        """Make the system process, which watches the directory, inspect the app again."""
        os.utime(self.versions)

    def log_of(self, release: str) -> Path:
        """The output of the build and the tests of a release."""
        return self.logs / f"{release}.log"


class ReleaseFolder:
    """The directory of a release in preparation. Build processes inherit `lock`."""

    def __init__(self, path: Path, lock: int) -> None:
        self.path, self.lock = path, lock

    @classmethod
    def create(cls, home: Path) -> ReleaseFolder:
        """Create an empty, locked directory for a source whose app is not known yet."""
        modules = Path(apps_directory(home))
        modules.mkdir(mode=0o755, exist_ok=True)
        while True:
            path = Path(tempfile.mkdtemp(prefix=_NEW, dir=modules))
            lock = lock_of(path)
            if lock is not None and _is_at(lock, path):  # otherwise another deployment removed it as abandoned
                path.chmod(0o755)
                return cls(path, lock)

    def move_to(self, app: AppFolder, label: str, known: Callable[[], Collection[str]]) -> str:
        """Move the directory to its final path before the build, and return the release's name.

        `known` returns the names of the currently registered releases.
        """
        self._move_to_disk_of(app.path)
        names = (label if number == 1 else f"{label}+{number}" for number in count(1))
        for name in names:
            path = app.versions / name
            if name in known():
                continue
            if path.exists() and not _discard(path, known):
                continue
            try:
                self.path.rename(path)
            except OSError:  # another deployment was faster
                if path.exists():
                    continue
                raise
            self.path = path
            return name
        raise AssertionError("unreachable")

    def _move_to_disk_of(self, directory: Path) -> None:
        """Switch to a copy if the target is on another file system, which a rename cannot cross."""
        if self.path.stat().st_dev == directory.stat().st_dev:
            return
        copy = Path(tempfile.mkdtemp(prefix=_NEW, dir=directory))
        lock = lock_of(copy)
        assert lock is not None
        copy.chmod(0o755)
        try:
            shutil.copytree(self.path, copy, symlinks=True, dirs_exist_ok=True)
        except shutil.Error as error:  # lists all files that could not be copied
            remove_tree(copy)
            os.close(lock)
            reason = str(error.args[0][0][2]).rpartition("] ")[2].partition(":")[0].lower()
            raise Refused(f"cannot copy the release to {directory}: {reason}", hint=UNCHANGED) from None
        self.discard()
        self.path, self.lock = copy, lock

    def rename_to(self, path: Path) -> None:
        """Move the directory to an unused path."""
        self._move_to_disk_of(path.parent)
        self.path.rename(path)
        self.path = path

    @classmethod
    def found(cls, path: Path, identity: Sequence[int]) -> ReleaseFolder | None:
        """Lock a directory that another process has built. None if it is missing, modified or in use."""
        lock = lock_of(path)
        if lock is None:
            return None
        directory = cls(path, lock)
        if _is_at(lock, path) and directory.identity == tuple(identity):
            return directory
        os.close(lock)
        return None

    @property
    def identity(self) -> tuple[int, int]:
        """The inode and ctime, which change if the directory is replaced or its entries change."""
        status = os.fstat(self.lock)
        return status.st_ino, status.st_ctime_ns

    def complete(self) -> None:
        """Release the lock, once the release is registered or another process will register it."""
        os.close(self.lock)

    def discard(self) -> None:
        """Remove the directory of an abandoned release."""
        remove_atomically(self.path)
        os.close(self.lock)


def _discard(path: Path, known: Callable[[], Collection[str]]) -> bool:
    """Remove an abandoned directory. Returns False if it is locked or still needed."""
    lock = lock_of(path)
    if lock is None:
        return False
    try:
        if path.name in known() or not _is_at(lock, path):  # completed a moment ago, or removed
            return False
        remove_atomically(path)
        return True
    finally:
        os.close(lock)


def remove_interrupted(home: Path) -> None:
    """Remove sources that interrupted deployments have left before their app was known."""
    for path in Path(apps_directory(home)).glob(f"{_NEW}*"):
        _discard(path, tuple)
    for path in Path(apps_directory(home)).glob(f"{_REMOVED}*"):
        remove_tree(path)


def remove_old(app: AppFolder, needed: Callable[[], Collection[str]]) -> Iterator[str]:
    """Remove unneeded releases and the leftovers of interrupted deployments, and yield their names.

    `needed` is called again for each release, since a deployment may complete meanwhile.
    """
    for path in (*app.path.glob(f"{_NEW}*"), *app.versions.glob(f"{_NEW}*")):
        _discard(path, tuple)
    for path in sorted(app.versions.iterdir()):
        name = path.name
        if name.startswith(_REMOVED):
            remove_tree(path)
        elif name.removeprefix(_MOVED_PREFIX) not in needed() and _discard(path, needed):
            yield name
    logs = [log for log in app.logs.glob("*.log") if not (app.versions / log.stem).is_dir()]
    for log in sorted(logs, key=lambda log: -log.stat().st_mtime)[FAILED_LOGS_MAX:]:
        log.unlink(missing_ok=True)
        Path(f"{log}.1").unlink(missing_ok=True)


def remove_release(app: AppFolder, name: str, needed: Callable[[], Collection[str]]) -> bool:
    """Remove the directory of one release, unless it is locked or needed."""
    return (app.versions / name).is_dir() and _discard(app.versions / name, needed)


def remove_orphans(app: AppFolder, directory: Path, suffixes: Sequence[str]) -> None:
    """Remove the files `RELEASE + suffix` of releases that no longer exist. Recent temporary files stay, because
    a concurrent deployment may be writing them.
    """
    for path in directory.glob("*"):
        is_temporary = path.name.startswith(".") or path.name.endswith(".new")
        with suppress(FileNotFoundError):
            if is_temporary and timeline_above(directory).now().age_s(path.stat().st_mtime) < TEMPORARY_AGE_S:
                continue
            if not any(app.has(path.name.removesuffix(suffix)) for suffix in suffixes):
                path.unlink()


def keep_results(apps: Path) -> None:
    """Prevent processed archives from being redeployed after the apps directory was copied.

    A result is valid only if it is as new as its archive's ctime, which a copy updates.
    """
    for result in apps.glob(f"*/deploy/*{RESULT}"):
        with suppress(OSError):
            changed_ns = result.with_suffix("").stat().st_ctime_ns
            os.utime(result, ns=(changed_ns, changed_ns), follow_symlinks=False)


def lock_of(path: Path) -> int | None:
    """Lock a directory and return the descriptor. None if it is missing or another process holds the lock."""
    try:
        fd = open_descriptor(path, os.O_RDONLY | O_DIRECTORY)
    except FileNotFoundError, NotADirectoryError:
        return None
    try:
        lock_file(fd, wait=False)
    except BlockingIOError:
        os.close(fd)
        return None
    return fd


def _is_at(fd: int, path: Path) -> bool:
    """Whether an open directory still has this path."""
    try:
        return os.path.samestat(os.fstat(fd), path.stat())
    except FileNotFoundError:
        return False


def remove_atomically(path: Path) -> None:
    """Rename a directory before deleting it, so that a partial release is never visible."""
    trash = path.with_name(f"{_REMOVED}{os.getpid()}.{path.name}")
    path.replace(trash)
    remove_tree(trash)


def remove_tree(path: Path) -> None:
    """Remove a file or tree, including read-only directories such as those of Go's module cache."""
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
        return
    try:
        shutil.rmtree(path)
    except FileNotFoundError:  # another deployment is removing it too
        shutil.rmtree(path, ignore_errors=True)
    except PermissionError:
        for parent, subdirs, _ in os.walk(path):
            for directory in (parent, *(os.path.join(parent, name) for name in subdirs)):
                if not os.path.islink(directory):
                    os.chmod(directory, 0o700)
        shutil.rmtree(path)
