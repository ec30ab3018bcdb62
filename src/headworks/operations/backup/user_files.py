"""Copies the files that user programs may be writing to: apps, volumes, and the targets of stages elsewhere.

Each data directory or release is listed first and copied afterwards. If every file still matches the listing after it
was read, the copy holds these files as they were when the listing ended. Every other file is reported as changed.
SQLite databases are copied under a read transaction instead, and Parquet archives up to one of their commits. For
the targets of stages, that is the transaction or commit of the instant (`stage_targets.py`).

Files that a container has given to subordinate IDs are saved as the platform's own, with a list of their owners. The
next container that mounts them applies that list, so they can be restored on a machine with other subordinate IDs.
"""

import json
import math
import os
import stat
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import filterfalse
from pathlib import Path

from headworks.config.reading.applied_from import applied_from
from headworks.history.files.auxiliary_files import is_archive_scratch
from headworks.history.files.backup_listing import archive_names, is_immutable
from headworks.home import Layout
from headworks.host.containers.file_agent import OWNERS
from headworks.host.containers.owned_files import OwnedFiles
from headworks.native.files import change_time, is_artifact, read_at
from headworks.operations.backup.archive import CHUNK_BYTES, Archive, Entry
from headworks.operations.backup.config_files import saved_name
from headworks.operations.backup.exclusions import Exclusions
from headworks.operations.backup.instant import open_file
from headworks.operations.backup.report import SavedTarget
from headworks.operations.backup.selection import TOPS, USER_TOPS
from headworks.operations.backup.stage_targets import TARGETS, StageTargets
from headworks.store.sqlite.live_copy import HEADER, SIDECARS, copy_database

_RESTORE_EFFECTS = {
    "hard links": "may be restored as separate files",
    "setuid and setgid bits": "set them again after a restore",
    "FIFOs": "create them again after a restore",
}


class UserFiles:
    """`data_dirs` are the declared data directories, relative to the home."""

    def __init__(
        self, home: Path, archive: Archive, exclusions: Exclusions, data_dirs: set[str], targets: StageTargets
    ) -> None:
        self._home, self._archive, self._report = home, archive, exclusions.report
        self._exclusions, self._data_dirs = exclusions, data_dirs
        self._sidecars: set[str] = set()  # journals of the databases that were copied
        self._targets = targets
        self._outside: dict[str, SavedTarget] = {}  # the targets outside apps and volumes, by their name in the backup
        self._links: list[str] = []
        self._changed_at = 0.0  # the latest change in the current tree
        self._saved_roots = [os.path.realpath(home / top) for top in TOPS]
        self._files, self._owner = OwnedFiles(home), home.stat()
        self._owners: dict[str, dict[str, tuple[int, int]]] = {}  # by data directory, then by relative path

    def save(self, instant_at: float = math.inf) -> None:
        """Add all apps and volumes to the archive, and report the data that has changed since the instant."""
        with closing(self._files):
            self._save_roots([top for top in USER_TOPS if os.path.lexists(self._home / top)], instant_at)
            for target in self._targets.targets:
                self._save_target(target, instant_at)
            for target in self._targets.vanished:
                if not self._exclusions.skips_outside(target.path, applied_from(self._home).folder):
                    self._report.omit(target.path, "a stage has written to it, but it no longer exists")
            for name in self._links:
                self._check_link(name)

    def _save_target(self, target: SavedTarget, instant_at: float) -> None:
        """Save a target unless it is part of a tree that was saved, or skipped on purpose."""
        path = os.path.realpath(target.path)
        if any(Path(path).is_relative_to(root) for root in self._saved_roots):
            return
        if target.is_archive:
            with suppress(OSError):  # reported by the listing
                self._exclusions.target_files.update(os.path.join(path, own) for own in archive_names(os.listdir(path)))
        else:
            self._saved_roots.append(path)
            self._exclusions.target_files.update(path + suffix for suffix in ("", *SIDECARS))
        if not self._exclusions.skips_outside(target.path, applied_from(self._home).folder):
            name = saved_name(target.path, TARGETS)
            self._outside[name] = target
            self._report.targets.append(target)
            self._save_roots([name], instant_at)

    def _path(self, name: str) -> Path:
        """The file that has this name in the backup."""
        if not name.startswith(TARGETS):
            return self._home / name
        root = max((root for root in self._outside if f"{name}/".startswith(f"{root}/")), key=len)
        return Path(self._outside[root].path + name.removeprefix(root))

    def _shown(self, name: str) -> str:
        return str(self._path(name)) if name.startswith(TARGETS) else name

    def _save_roots(self, roots: list[str], instant_at: float) -> None:
        while roots:
            root = roots.pop()
            entries = list(self._list(root, roots))
            listed_at = time.time()
            changes = ((name, change_time(status)) for name, status in entries if change_time(status) >= instant_at)
            self._changed_at = max((at for name, at in changes if not self._targets.holds(self._path(name))), default=0)
            for name, status in entries:
                try:
                    self._save(name, status)
                except FileNotFoundError:
                    self._report_changed(name)
                except PermissionError as error:
                    self._unreadable(name, error)
            if _is_data(root):
                for feature in sorted({feature for entry in entries for feature in _unsaved_features(*entry)}):
                    self._report.omit(f"{feature} in {root}", _RESTORE_EFFECTS[feature], expected=True)
            if (root in self._outside or (_is_data(root) and _is_root(root))) and self._changed_at >= instant_at:
                self._report.saved_at[self._shown(root)] = listed_at
            while self._owners:
                directory, owners = self._owners.popitem()
                if all(name != f"{directory}/{OWNERS}" for name, _ in entries):  # still pending after a restore
                    self._archive.add_bytes(f"{directory}/{OWNERS}", json.dumps(owners).encode(), self._owner)

    def _list(self, root: str, roots: list[str]) -> Iterator[Entry]:
        """Walk a tree in sorted order, so that a database precedes its journal. Nested roots are added to `roots`."""
        pending = [root]
        while pending:
            name = pending.pop()
            path = self._path(name)
            if self._exclusions.skips(self._shown(name)) or is_archive_scratch(path.parent, path.name):
                continue
            try:
                status = self._status(name)
                children = self._files.attempt(os.listdir, path) if stat.S_ISDIR(status.st_mode) else []
                children = self._targets.archives.settle(path, children)
                if name in self._outside and self._outside[name].is_archive:
                    children = archive_names(children)
            except FileNotFoundError, NotADirectoryError:
                if os.path.islink(path):
                    self._report.omit(self._shown(name), f"broken symlink to {os.readlink(path)}")
                elif not name.endswith(SIDECARS):
                    self._report_changed(name)
                continue
            except OSError as error:
                self._unreadable(name, error)
                continue
            yield name, status
            for child in sorted(filterfalse(is_artifact, children), reverse=True):
                (roots if _is_root(f"{name}/{child}") else pending).append(f"{name}/{child}")

    def _status(self, name: str) -> os.stat_result:
        """A data directory, or one of its parents, may be a symlink to another disk; such links are followed."""
        path, depth = self._path(name), name.count("/")
        if name in self._outside:
            return self._files.stat(path)
        status = self._files.stat(path, follow=False)
        if stat.S_ISLNK(status.st_mode) and (depth < 2 or (depth == 2 and _is_data(name)) or name in self._data_dirs):
            self._saved_roots.append(os.path.realpath(path))
            return self._files.stat(path)
        return status

    def _save(self, name: str, status: os.stat_result) -> None:
        path, owner = self._path(name), self._files.container_owner(status)
        if owner is not None and _is_data(name) and name.count("/") >= 2:
            root = "/".join(name.split("/")[:3])
            directory = max((root, *(item for item in self._data_dirs if Path(name).is_relative_to(item))), key=len)
            self._owners.setdefault(directory, {})[os.path.relpath(name, directory)] = owner
        if stat.S_ISDIR(status.st_mode):
            self._archive.add_directory(name, self._as_saved(status))
        elif stat.S_ISLNK(status.st_mode) and name.startswith(TARGETS):
            self._report.omit(str(path), "symlink in the target of a stage")
        elif stat.S_ISLNK(status.st_mode):
            self._archive.add_link(name, self._as_saved(status), self._files.attempt(os.readlink, path))
            self._links.append(name)
        elif (captured := self._targets.archives.captured(path, name)) is not None:
            captured.stat = self._as_saved(captured.stat)
            self._archive.add_file(captured, may_shrink=True)
        elif (snapshot := self._targets.database(path)) is not None:
            with closing(snapshot):
                is_copied = snapshot.copy_to(self._archive.scratch / "database")
            if is_copied:
                self._add_database(name, status)
            else:
                (self._archive.scratch / "database").unlink(missing_ok=True)
                self._report.omit(self._shown(name), "SQLite cannot copy it, so it is saved as an ordinary file")
                self._save_file(name, status)
        elif stat.S_ISREG(status.st_mode) and name not in self._sidecars:
            is_own = owner is None and os.access(path, os.R_OK)
            if not is_own or not self._archive.refer(name, status):
                self._save_file(name, status)

    def _as_saved(self, status: os.stat_result) -> os.stat_result:
        if self._files.container_owner(status) is None:
            return status
        times = {"st_mtime": status.st_mtime, "st_mtime_ns": status.st_mtime_ns}
        return os.stat_result((*status[:4], self._owner.st_uid, self._owner.st_gid, *status[6:]), times)

    def _save_file(self, name: str, listed: os.stat_result) -> None:
        path = self._path(name)
        with closing(open_file(name, str(path), CHUNK_BYTES, self._files.open)) as file:
            head = file.data if file.data is not None else read_at(file.descriptor, len(HEADER), 0)
            if head.startswith(HEADER) and self._save_database(name, file.stat):
                return
            file.stat = self._as_saved(file.stat)
            self._archive.add_file(file, may_shrink=True)
        if signature(self._files.stat(path)) != signature(listed):
            self._report_changed(name)

    def _save_database(self, name: str, status: os.stat_result) -> bool:
        copy = self._archive.scratch / "database"
        paths = self._path(name).absolute(), copy.absolute()
        is_own = self._files.container_owner(status) is None and os.access(paths[0], os.R_OK)
        if not (copy_database(*paths) if is_own else self._files.call(copy_database, *paths)):
            copy.unlink(missing_ok=True)
            return False
        self._add_database(name, status)
        for path in (paths[0], Path(f"{paths[0]}-wal")):
            with suppress(FileNotFoundError):
                self._changed_at = max(self._changed_at, change_time(self._files.stat(path)))
        return True

    def _add_database(self, name: str, status: os.stat_result) -> None:
        self._archive.add_copy(name, self._archive.scratch / "database", self._as_saved(status))
        self._sidecars.update(name + suffix for suffix in SIDECARS)

    def _report_changed(self, name: str) -> None:
        if change_matters(self._home, name):
            self._report.changed.append(self._shown(name))

    def _unreadable(self, name: str, error: OSError) -> None:
        self._report.omit(self._shown(name), f"cannot be read ({error.strerror})")

    def _check_link(self, name: str) -> None:
        target = Path(os.path.realpath(self._path(name)))
        if any(target.is_relative_to(root) for root in self._saved_roots):
            return
        is_program = os.access(target, os.X_OK) and target.parent.name == "bin"  # the interpreter of a virtualenv
        if os.path.isdir(target) or not os.path.exists(target) or (os.path.isfile(target) and not is_program):
            self._report.omit(name, f"symlink to {target}; only the link is saved", expected=not _is_data(name))


def _unsaved_features(name: str, status: os.stat_result) -> Iterator[str]:
    if stat.S_ISREG(status.st_mode) and status.st_nlink > 1 and not is_immutable(name):
        yield "hard links"
    if status.st_mode & (stat.S_ISUID | stat.S_ISGID):
        yield "setuid and setgid bits"
    if stat.S_ISFIFO(status.st_mode):
        yield "FIFOs"


def change_matters(home: Path, name: str) -> bool:
    """Headworks' own build logs, repositories and records tolerate changes, and so does a pruned release."""
    parts = name.split("/")
    is_in_release = len(parts) > 4 and parts[2] == "version" and home.joinpath(*parts[:4]).exists()
    return _is_data(name) or name.startswith(TARGETS) or (is_in_release and "__pycache__" not in parts)


def _is_data(name: str) -> bool:
    parts = name.split("/")
    return parts[0] == Layout.VOLUMES or parts[2:3] == ["data"]


def _is_root(name: str) -> bool:
    """Whether this is a `${data_dir}` or a release."""
    parts = name.split("/")
    return len(parts) == 3 if _is_data(name) else len(parts) == 4 and parts[2] == "version"


def signature(status: os.stat_result) -> tuple[int, ...]:
    """Differs after any change to a file, except through `mmap`."""
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
