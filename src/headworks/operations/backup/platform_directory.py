"""Lists the directory of platform.yaml for off-site backups, which save the programs and other files in it.

Backup files name the files that they skip instead. A restore puts the saved ones into `DIRECTORY` in the home, from
where `config_placement.py` moves them. Read next: `operations/offsite/cut_archive.py`.
"""

import os
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from headworks.config.reading.applied_from import applied_from
from headworks.foundation.sizes import first_few
from headworks.history.files.auxiliary_files import is_archive_scratch
from headworks.home import Layout
from headworks.model.offsite import offsite_settings
from headworks.model.state import State
from headworks.operations.backup.archive import Archive, Entry
from headworks.operations.backup.exclusions import Exclusions, unsaved_files
from headworks.operations.backup.selection import TOPS
from headworks.store.sqlite.live_copy import SIDECARS, copy_database, is_database

DIRECTORY = f"{Layout.RESTORED}/directory"
SHARED = ("/", "/etc", "/home", "/opt", "/root", "/srv", "/tmp", "/usr", "/usr/local", "/var", "/var/lib", "/var/tmp")
NAMES_MAX = 10  # in a message


def save_directory(home: Path, state: State, archive: Archive, exclusions: Exclusions) -> None:
    """Add the directory after the configuration files and targets, or report what the archive lacks of it."""
    folder, report = applied_from(home).folder, exclusions.report
    root = Path(os.path.realpath(folder))
    if not folder or not root.is_dir() or any(root.is_relative_to(home.resolve() / top) for top in TOPS):
        return
    programs = set(_named_paths(state, folder))
    tops, foreign = sorted(os.listdir(root)), _foreign_directories(home, state)
    others = [top for top in tops if str(root / top) not in foreign]
    if not archive.saves_directory:
        _report_others(folder, others, "only configuration files, scripts and targets of stages are saved", exclusions)
        return
    if _is_shared(root, home):
        tops = [top for top in tops if any(path.partition("/")[0] == top for path in programs)]
        others = [top for top in others if top not in tops]
        _report_others(folder, others, "the directory is not only the platform's", exclusions)
    listing = _Listing(root, folder, exclusions, foreign | exclusions.target_files)
    entries = list(listing.leaves(tops))
    databases = {name for name, status in entries if _copy_database(root, name, status, archive)}
    copied = {name + suffix for name in databases for suffix in ("", *SIDECARS)}
    entries = [entry for entry in entries if entry[0] not in copied]
    saved = set(report.config_files)
    if any(os.path.join(folder, name) not in saved for name, _ in entries):
        for name, error in archive.add_platform_directory(root, entries).items():
            listing.report_unreadable(name, error)


def _report_others(folder: str, tops: list[str], reason: str, exclusions: Exclusions) -> None:
    names = [top for top in tops if any(unsaved_files(os.path.join(folder, top), exclusions))]
    if names:
        exclusions.report.omit(f"{first_few(names, NAMES_MAX)} in {folder}", reason, expected=True)


class _Listing:
    def __init__(self, root: Path, folder: str, exclusions: Exclusions, foreign: Collection[str]) -> None:
        self._root, self._folder, self._exclusions = root, folder, exclusions
        self._foreign = foreign

    def leaves(self, tops: list[str]) -> Iterator[Entry]:
        """The files, symlinks and empty directories."""
        pending = tops[::-1]
        while pending:
            name = pending.pop()
            path = os.path.join(self._root, name)
            if path in self._foreign or self._exclusions.skips(f"./{name}") or is_archive_scratch(self._root, name):
                continue
            try:
                status = os.lstat(path)
                children = os.listdir(path) if stat.S_ISDIR(status.st_mode) else []
            except FileNotFoundError:
                continue
            except OSError as error:
                self.report_unreadable(name, error.strerror or str(error))
                continue
            if stat.S_ISREG(status.st_mode) and not os.access(path, os.R_OK):
                self.report_unreadable(name, "Permission denied")
            elif children:
                pending += [f"{name}/{child}" for child in sorted(children, reverse=True)]
            elif stat.S_IFMT(status.st_mode) in (stat.S_IFREG, stat.S_IFLNK, stat.S_IFDIR):
                yield name, status

    def report_unreadable(self, name: str, error: str) -> None:
        """The backup is incomplete until the file is readable or excluded."""
        self._exclusions.report.omit(os.path.join(self._folder, name), f"cannot be read ({error})")


def _named_paths(state: State, folder: str) -> Iterator[str]:
    """The paths in the directory that commands and search paths name, relative to it."""
    for unit in state.spec.units.values() if state.spec is not None else ():
        words = (*unit.command, *(unit.stage.program if unit.stage else ()), *unit.env.get("PATH", "").split(":"))
        for word in (*filter(None, words), "."):
            path = os.path.normpath(os.path.join(unit.directory, word))
            if path != folder and Path(path).is_relative_to(folder):
                yield os.path.relpath(path, folder)


def _is_shared(root: Path, home: Path) -> bool:
    """Whether the directory is a login directory, the home, or part of the system."""
    is_login = root.parent == Path("/home") or str(root) == os.path.realpath(os.path.expanduser("~"))
    return is_login or str(root) in SHARED or root == home.resolve()


def _foreign_directories(home: Path, state: State) -> set[str]:
    """The home, the repository and a drill's copy may be inside the directory."""
    paths = [str(home), *(str(home / top) for top in TOPS)]
    if (settings := offsite_settings(state.spec)) is not None:
        paths += [settings.task.env["RESTIC_REPOSITORY"].removeprefix("local:"), settings.drill_directory]
    return {os.path.realpath(path) for path in paths if os.path.isabs(path)}


def _copy_database(root: Path, name: str, status: os.stat_result, archive: Archive) -> bool:
    """Copy an SQLite database under a read transaction. Returns False for any other file."""
    if not stat.S_ISREG(status.st_mode) or not status.st_size or status.st_size % 512:
        return False
    copy = (archive.scratch / "database").absolute()
    with suppress(OSError):
        if is_database(root / name) and copy_database(root / name, copy):
            for parent in reversed(Path(name).parents[:-1]):
                archive.add_directory(f"{DIRECTORY}/{parent}", (root / parent).stat())
            archive.add_copy(f"{DIRECTORY}/{name}", copy, status)
            return True
    copy.unlink(missing_ok=True)
    return False
