"""Puts the targets of stages back after a restore. Read next: `stage_targets.py`.

A target is never merged with an existing one, because its rows and its position belong together.
"""

import os
import time
from collections.abc import Callable
from pathlib import Path

from headworks.config.reading.applied_from import applied_from
from headworks.errors import Error
from headworks.history.files.backup_listing import archive_names
from headworks.host.data_directories import LOST_AND_FOUND
from headworks.native.accounts import effective_uid
from headworks.native.files import set_owner
from headworks.operations.backup.config_files import saved_name
from headworks.operations.backup.config_placement import REPLACED_SUFFIX
from headworks.operations.backup.extraction import move_atomically
from headworks.operations.backup.report import SavedTarget
from headworks.operations.backup.stage_targets import TARGETS
from headworks.store.sqlite.live_copy import SIDECARS

Output = Callable[[str, str], None]  # takes a message and its colour


class TargetPlacement:
    """Targets in the original home, or in the directory of platform.yaml, move with it. `folder` is its new path."""

    def __init__(self, home: Path, original_home: str, folder: str, output: Output) -> None:
        self._home, self._output = home, output
        self._moves = {original_home: str(home.absolute())}
        if original_folder := applied_from(home).folder:
            self._moves[original_folder] = folder

    def put_back(self, targets: list[SavedTarget], *, replaces: bool) -> bool:
        """Returns whether all could be written. `replaces` sets existing targets aside, instead of keeping them."""
        is_complete = True
        for target in sorted(targets, key=lambda target: -len(target.path)):  # one may be inside another
            copy = self._home / saved_name(os.path.normpath(target.path), TARGETS)
            path = Path(os.path.realpath(self._destination(target.path)))
            if not os.path.isabs(target.path) or not copy.exists():  # the report lists it as omitted
                continue
            try:
                self._put_back(target, copy, path, replaces=replaces)
            except (OSError, Error) as error:
                reason = error.strerror if isinstance(error, OSError) else error.message
                self._output(f"cannot restore {path}: {reason}; the saved one is {copy}", "red")
                is_complete = False
        return is_complete

    def _destination(self, path: str) -> str:
        anchor = max((old for old in self._moves if Path(path).is_relative_to(old)), key=len, default=None)
        return path if anchor is None else os.path.join(self._moves[anchor], os.path.relpath(path, anchor))

    def _put_back(self, target: SavedTarget, copy: Path, path: Path, *, replaces: bool) -> None:
        existing, message = _existing_files(target, path), f"restored {path}"
        if existing and not replaces and (copy.is_dir() or path.exists()):
            self._output(f"kept the existing {path}, which may be newer; the saved one is {copy}", "yellow")
            return
        if existing:  # also a log without its database, which SQLite would apply to the restored one
            aside = path.with_name(f"{path.name}{REPLACED_SUFFIX}-{time.strftime('%Y%m%dT%H%M%S')}")
            aside.mkdir(mode=0o700)
            for file in existing:
                move_atomically(file, aside / file.name)
            message += f"; the previous files are in {aside}"
        _create_parents(path, copy.stat())
        if copy.is_dir() and path.is_dir():
            for child in sorted(copy.iterdir()):
                if not os.path.lexists(path / child.name):
                    move_atomically(child, path / child.name)
        else:
            move_atomically(copy, path)
        self._output(message, "")


def _existing_files(target: SavedTarget, path: Path) -> list[Path]:
    if not path.is_dir():
        return [file for suffix in ("", *SIDECARS) if (file := Path(f"{path}{suffix}")).exists()]
    names = [name for name in os.listdir(path) if name != LOST_AND_FOUND]
    return [path / name for name in (archive_names(names) if target.is_archive else names)]


def _create_parents(path: Path, owner: os.stat_result) -> None:
    """The stage must be able to create files beside its target, also if root restores it."""
    for parent in reversed(path.parents):
        if not parent.exists():
            parent.mkdir()
            if effective_uid() == 0:
                set_owner(parent, owner.st_uid, owner.st_gid)
