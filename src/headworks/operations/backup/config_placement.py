"""Puts the configuration files and the other files beside platform.yaml back after a restore.

They return to their original paths, or to another directory. Read next: `config_files.py`, `platform_directory.py`.
"""

import filecmp
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from headworks.config.reading.applied_from import applied_from
from headworks.errors import Error
from headworks.foundation import files
from headworks.home import Layout
from headworks.native.accounts import effective_uid
from headworks.native.files import set_owner
from headworks.operations.backup.config_files import saved_name
from headworks.operations.backup.extraction import move_atomically
from headworks.operations.backup.platform_directory import DIRECTORY
from headworks.operations.backup.replacement import change_owner, intended_owner
from headworks.operations.backup.report import Report

REPLACED_SUFFIX = ".before-restore"


class ConfigPlacement:
    """`into` replaces the original directory of platform.yaml."""

    def __init__(self, home: Path, report: Report, into: Path | None) -> None:
        self._home, self._paths, self._applied = home, report.config_files, applied_from(home)
        self.folder = str(into or self._applied.folder)
        self.is_moved = bool(self._applied.folder) and self.folder != self._applied.folder
        remote_config = home.absolute() / Layout.REMOTE_CONFIG
        self.is_missing_from_home = self.folder == str(remote_config) and not os.path.lexists(remote_config)

    @property
    def layers(self) -> list[str]:
        """The files from which the configuration is read now."""
        return [self._target(layer) for layer in self._applied.layers]

    def differing(self) -> Iterator[tuple[str, str]]:
        """The saved copy and the path of each configuration file that is missing or has other content."""
        for path in self._paths:
            copy, target = str(self._home / saved_name(path)), self._target(path)
            with suppress(OSError):
                if filecmp.cmp(target, copy, shallow=False):
                    continue
            yield copy, target

    def put_back(self, output: Callable[[str, str], None], *, replaces: bool) -> bool:
        """Returns whether all files could be written. `replaces` permits replacing configuration files."""
        is_complete = self._put_back_directory(output)
        for copy, path in list(self.differing()):
            is_replaced = os.path.lexists(path)
            if is_replaced and not replaces:
                continue
            try:
                _copy(Path(copy), Path(path))
            except OSError as error:
                output(f"cannot restore {path}: {error.strerror}", "yellow")
            else:
                output(f"restored {path}" + f"; the previous file is {path}{REPLACED_SUFFIX}" * is_replaced, "")
        if self.is_missing_from_home and (owner := intended_owner(self._home)) is not None:
            change_owner(Path(self.folder), 0, owner)
        return is_complete

    def _put_back_directory(self, output: Callable[[str, str], None]) -> bool:
        """An entry that exists is left alone: it may hold newer data, and two versions of a program must not mix."""
        saved = self._home / DIRECTORY
        for source in sorted(saved.iterdir()) if saved.is_dir() else ():
            target = Path(self.folder, source.name)
            if os.path.lexists(target):
                if os.path.join(self._applied.folder, source.name) not in self._paths:
                    output(f"kept the existing {target}; the saved one is in {saved}", "")
                continue
            try:
                target.parent.mkdir(parents=True, exist_ok=True)
                move_atomically(source, target)
            except (OSError, Error) as error:
                output(f"cannot restore {target}: {error.strerror if isinstance(error, OSError) else error}", "yellow")
                output(f"the saved files are in {saved}", "yellow")
                return False
            output(f"restored {target}", "")
        return True

    def _target(self, path: str) -> str:
        if self.is_moved and Path(path).is_relative_to(self._applied.folder):
            return os.path.join(self.folder, os.path.relpath(path, self._applied.folder))
        return path


def can_create(directory: Path) -> bool:
    """Whether this user can write files into a directory, which need not exist."""
    existing = next(path for path in (directory, *directory.parents) if os.path.exists(path))
    return existing.is_dir() and os.access(existing, os.W_OK | os.X_OK)


def _copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    if os.path.lexists(target):
        target.replace(f"{target}{REPLACED_SUFFIX}")
    shutil.copyfile(source, target)
    shutil.copystat(source, target)
    if effective_uid() == 0:
        set_owner(target, source.stat().st_uid, source.stat().st_gid)
    files.sync_tree(target)
