"""Release folders: which folder a new release gets, and when an old one is removed.

    modules/.new.…               a source that is being copied
    modules/shop/version/1.4     the release 1.4; the same name with other files gets the folder `1.4+2`
    modules/shop/current         a symlink to the current release
    modules/shop/data            what all its releases share
    modules/shop/logs/1.4.log    the output of its build and tests
    modules/shop/built/1.4       where it was built (`build_records.py`)
    modules/shop/source/1.4.*    its source, for other nodes (`shared_sources.py`)
    modules/shop/deploy          archives that are put here are deployed
    modules/shop/git             commits that are pushed here are deployed

A release is built in its final folder, since virtual environments cannot be moved. It is complete when the platform
knows it. Until then the deployment holds a lock on the folder itself, which all processes of the build inherit. When
`hw deploy` is killed, its build may run on. Other deployments leave the folder alone as long as the lock is held;
afterwards they remove it. So nothing has to be recorded, waited for or ended.

The lock does not show processes that close all inherited files, as some daemons do.

Who calls this: `operations/releases/`.
"""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path

from headworks import files
from headworks.errors import Refused
from headworks.home import apps_folder
from headworks.timeline import timeline_above

ARCHIVE_ENDINGS = (".tar.gz", ".tgz", ".tar", ".zip")
CHECKSUM, SIGNATURE, RESULT = ".sha256", ".sig", ".result"  # endings of the files beside an archive
UNCHANGED = "running units are not affected"
TEMPORARY_AGE_S = 3600.0
FAILED_LOGS_MAX = 10  # of releases without a folder
_ASIDE = ".moved."
_NEW, _REMOVED = ".new.", ".removed."  # no app and no release has a name that begins with a dot


class AppFolder:
    """The folder of a deployed app."""

    def __init__(self, home: Path, app: str) -> None:
        self.name = app
        self.path = Path(apps_folder(home), app)
        self.versions, self.data = self.path / "version", self.path / "data"
        self.logs, self.deploy, self.built = self.path / "logs", self.path / "deploy", self.path / "built"
        self.sources = self.path / "source"
        self.repository = self.path / "git"  # that `hw git-remote` makes

    def create(self) -> None:
        """Create what is missing. Programs with their own `user:` must be able to pass."""
        for folder in (self.path, self.versions, self.data, self.logs, self.deploy):
            folder.mkdir(mode=0o755, exist_ok=True)

    def previous_build(self, release: str) -> Path:
        """The path at which a rebuild keeps the old directory of a release until the new one is complete."""
        return self.versions / f"{_ASIDE}{release}"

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
    """The folder of a release that is being made. `lock` is for the processes of its build."""

    def __init__(self, path: Path, lock: int) -> None:
        self.path, self.lock = path, lock

    @classmethod
    def create(cls, home: Path) -> ReleaseFolder:
        """An empty folder for a source whose app is not known yet."""
        import tempfile  # the system process needs this module, and not that one

        modules = Path(apps_folder(home))
        modules.mkdir(mode=0o755, exist_ok=True)
        while True:
            path = Path(tempfile.mkdtemp(prefix=_NEW, dir=modules))
            lock = lock_of(path)
            if lock is not None and _is_at(lock, path):  # else another deployment took it for an abandoned one
                path.chmod(0o755)
                return cls(path, lock)

    def move_to(self, app: AppFolder, label: str, known: Callable[[], Collection[str]]) -> str:
        """Give the folder its final path, before anything is built there. The result is the name of the release.
        `known`: the names of the releases that the platform knows now.
        """
        self._move_to_disk_of(app.path)
        names = (label if number == 1 else f"{label}+{number}" for number in count(1))
        for name in names:
            path = app.versions / name
            if name in known():
                continue
            if path.exists() and not _take_away(path, known):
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

    def _move_to_disk_of(self, folder: Path) -> None:
        """Continue in a copy if an app has a disk of its own: only within one a folder can be renamed."""
        if self.path.stat().st_dev == folder.stat().st_dev:
            return
        import tempfile

        copy = Path(tempfile.mkdtemp(prefix=_NEW, dir=folder))
        lock = lock_of(copy)
        assert lock is not None
        copy.chmod(0o755)
        try:
            shutil.copytree(self.path, copy, symlinks=True, dirs_exist_ok=True)
        except shutil.Error as error:  # has a list of all files that could not be copied
            remove_tree(copy)
            os.close(lock)
            reason = str(error.args[0][0][2]).rpartition("] ")[2].partition(":")[0].lower()
            raise Refused(f"cannot copy the release to {folder}: {reason}", hint=UNCHANGED) from None
        self.discard()
        self.path, self.lock = copy, lock

    def rename_to(self, path: Path) -> None:
        """Give the folder a path that is free."""
        self._move_to_disk_of(path.parent)
        self.path.rename(path)
        self.path = path

    @classmethod
    def found(cls, path: Path, identity: Sequence[int]) -> ReleaseFolder | None:
        """The folder that another process has built and let go; None when it is gone, changed or in use."""
        lock = lock_of(path)
        if lock is None:
            return None
        folder = cls(path, lock)
        if _is_at(lock, path) and folder.identity == tuple(identity):
            return folder
        os.close(lock)
        return None

    @property
    def identity(self) -> tuple[int, int]:
        """Changes when this path gets another folder, or the folder other entries."""
        found = os.fstat(self.lock)
        return found.st_ino, found.st_ctime_ns

    def complete(self) -> None:
        """Give up the lock: the platform knows the release, or another process will tell it."""
        os.close(self.lock)

    def discard(self) -> None:
        """Remove the folder: there will be no such release."""
        remove_atomically(self.path)
        os.close(self.lock)


def _take_away(path: Path, known: Callable[[], Collection[str]]) -> bool:
    """Remove a folder that an interrupted deployment has left; False when it is still in use, or needed."""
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
    for path in Path(apps_folder(home)).glob(f"{_NEW}*"):
        _take_away(path, tuple)
    for path in Path(apps_folder(home)).glob(f"{_REMOVED}*"):
        remove_tree(path)


def remove_old(app: AppFolder, needed: Callable[[], Collection[str]]) -> Iterator[str]:
    """Remove the folders of all releases but the needed ones, and what interrupted deployments have left. Yields the
    names. `needed` is asked again for each of them, since a deployment may complete meanwhile.
    """
    for path in (*app.path.glob(f"{_NEW}*"), *app.versions.glob(f"{_NEW}*")):
        _take_away(path, tuple)
    for path in sorted(app.versions.iterdir()):
        name = path.name
        if name.startswith(_REMOVED):
            remove_tree(path)
        elif name.removeprefix(_ASIDE) not in needed() and _take_away(path, needed):
            yield name
    logs = [log for log in app.logs.glob("*.log") if not (app.versions / log.stem).is_dir()]
    for log in sorted(logs, key=lambda log: -log.stat().st_mtime)[FAILED_LOGS_MAX:]:
        log.unlink(missing_ok=True)
        Path(f"{log}.1").unlink(missing_ok=True)


def remove_release(app: AppFolder, name: str, needed: Callable[[], Collection[str]]) -> bool:
    """Remove the folder of one release, unless a deployment uses it, or it is needed after all."""
    return (app.versions / name).is_dir() and _take_away(app.versions / name, needed)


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
    """After the folder of the apps was copied: archives that have had their turn are not deployed again. A result
    counts if it is as new as the last change of its archive, and a copy is a change.
    """
    for result in apps.glob(f"*/deploy/*{RESULT}"):
        with suppress(OSError):
            changed_ns = result.with_suffix("").stat().st_ctime_ns
            os.utime(result, ns=(changed_ns, changed_ns), follow_symlinks=False)


def lock_of(path: Path) -> int | None:
    """A descriptor that holds the lock of a folder; None while another process holds it."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError):
        return None
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(fd)
        return None
    return fd


def _is_at(fd: int, path: Path) -> bool:
    """Whether an open folder still has this path."""
    try:
        return os.path.samestat(os.fstat(fd), path.stat())
    except FileNotFoundError:
        return False


def remove_atomically(path: Path) -> None:
    """Remove a folder that others may look at: it is whole, or has no name of a release."""
    gone = path.with_name(f"{_REMOVED}{os.getpid()}.{path.name}")
    path.replace(gone)
    remove_tree(gone)


def remove_tree(path: Path) -> None:
    """Remove a file or folder, also with folders that their program has closed, as Go does with its packages."""
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
        return
    try:
        shutil.rmtree(path)
    except FileNotFoundError:  # another deployment removes it, too
        shutil.rmtree(path, ignore_errors=True)
    except PermissionError:
        for place, folders, _ in os.walk(path):
            for one in (place, *(os.path.join(place, name) for name in folders)):
                if not os.path.islink(one):
                    os.chmod(one, 0o700)
        shutil.rmtree(path)
