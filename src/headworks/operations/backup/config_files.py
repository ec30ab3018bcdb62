"""Saves platform.yaml, its layers, includes and recipes, the files that its units refer to, and the scripts beside it.

A backup has only paths inside the home, so `/srv/plant/platform.yaml` is restored as
`runtime/restored/config/srv/plant/platform.yaml`. Read next: `config_placement.py`, which copies it back.
"""

import os
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from headworks.config.env_files import env_files_of
from headworks.config.reading.applied_from import applied_from
from headworks.config.reading.variables import late_references
from headworks.connector_api.declaration import file_path
from headworks.home import Layout
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import State
from headworks.native.files import is_program
from headworks.operations.backup.archive import Archive
from headworks.operations.backup.instant import open_file
from headworks.operations.backup.report import Report
from headworks.operations.backup.selection import TOPS

CONFIG = f"{Layout.RESTORED}/config"
FILE_BYTES_MAX = 16 << 20
ENTRIES_MAX = 2000  # in the directory of platform.yaml
SCRIPT_SUFFIXES = (
    ".sh", ".bat", ".cmd", ".ps1", ".py", ".js", ".mjs", ".rb", ".pl", ".php", ".sql",
    ".conf", ".ini", ".toml", ".yaml", ".yml",
)  # fmt: skip
_FILE_OPTIONS = r"ca|certificate|key|ssl\.\w+\.location|ssl(?:rootcert|cert|key|crl)|passfile"
_ADDRESS_FILE = re.compile(rf"(?:^csv:|[?&#](?:{_FILE_OPTIONS})=)([^?&#]+)")


def saved_name(path: str, top: str = CONFIG) -> str:
    """The name of an absolute path's copy, relative to the home. A drive becomes a directory."""
    drive, rest = os.path.splitdrive(path)
    return "/".join([top, *re.findall(r"[^\\/:?]+", drive), *filter(None, rest.split(os.sep))])


def _normalized(path: str) -> str:
    """`normpath` keeps two leading slashes."""
    return re.sub("^//", "/", os.path.normpath(path))


def save_config(home: Path, state: State, archive: Archive, report: Report) -> None:
    """Add the configuration files to the archive."""
    applied = applied_from(home)
    paths = {*applied.files, *applied.reads, *applied.recipe_files, *applied.list_files}
    paths.update(_scripts_in(applied.folder, home))
    for unit in state.spec.units.values() if state.spec is not None else ():
        if not unit.content:
            paths.update(_files_of(unit, home, applied.folder))
    for path in sorted({_normalized(path) for path in paths if os.path.isabs(path)}):
        if any(Path(path).is_relative_to(home / top) for top in TOPS) and not Path(path).is_relative_to(home / CONFIG):
            continue
        source = path if os.path.exists(path) else str(home / saved_name(path))  # restored, but not copied back yet
        is_adjacent = archive.saves_directory and bool(applied.folder) and Path(path).is_relative_to(applied.folder)
        if os.path.isfile(source):
            if is_adjacent and os.path.getsize(source) > FILE_BYTES_MAX:
                continue  # saved with the directory
            _save(path, source, archive, report)
        elif path in applied.layers:
            report.omit(path, "the file is missing; the store holds the applied configuration", expected=True)


def _save(path: str, source: str, archive: Archive, report: Report) -> None:
    try:
        file = open_file(saved_name(path), source, FILE_BYTES_MAX)
    except OSError as error:
        report.omit(path, f"cannot be read ({error.strerror})")
        return
    with closing(file):
        for parent, original in reversed(list(zip(Path(path).parents[:-1], Path(source).parents, strict=False))):
            archive.add_directory(saved_name(str(parent)), mode=original.stat().st_mode & 0o755 | 0o700)
        archive.add_file(file, may_shrink=file.data is None)
        report.config_files.append(path)


def _scripts_in(root: str, home: Path) -> list[str]:
    """Commands do not name the modules that they import. A large directory is not a platform's own, and yields none."""
    scripts: list[str] = []
    size_bytes = entries = 0
    for parent, directories, names in os.walk(root):
        if "pyvenv.cfg" in names or os.path.samefile(parent, home):
            directories.clear()
            continue
        directories[:] = [name for name in directories if not name.startswith(".") and name != "node_modules"]
        for path in (os.path.join(parent, name) for name in names if name.endswith(SCRIPT_SUFFIXES)):
            if os.path.isfile(path) and os.access(path, os.R_OK) and not os.path.islink(path):
                scripts.append(path)
                size_bytes += os.path.getsize(path)
        entries += len(names) + len(directories)
        if entries > ENTRIES_MAX or size_bytes > FILE_BYTES_MAX:
            return []
    return scripts


def _files_of(unit: UnitSpec, home: Path, root: str) -> Iterator[str]:
    yield from (file.path for files in env_files_of(unit, str(home)) for file in files)
    arguments = [*unit.command, *unit.stop.command, *((*unit.data.dump, *unit.data.load) if unit.data else ())]
    if unit.stage is not None:
        arguments += unit.stage.program
        yield from (os.path.join(unit.directory, path) for path in _files_in_addresses(unit.stage))
    if unit.data is not None and unit.data.snapshot is not None:
        arguments += (*unit.data.snapshot.command, *unit.data.snapshot.flush)
    for probe in (unit.ready.probe, unit.health):
        arguments += probe.target if probe is not None and probe.kind == "exec" else ()
    for text in (*arguments, *unit.env.values()):
        yield from (name for kind, name in late_references(text) if kind == "file")
    for argument in arguments if root else ():
        path = os.path.normpath(os.path.join(unit.directory, argument))
        is_script = path.endswith(SCRIPT_SUFFIXES) or any(
            is_program(candidate) for candidate in (path, home / saved_name(path))
        )
        if is_script and Path(path).is_relative_to(root) and not os.path.islink(path):
            yield path


def _files_in_addresses(stage: StageSpec) -> Iterator[str]:
    """CSV lookups, TLS files and `${file:…}`, relative to the stage's directory."""
    for address in stage.addresses:
        yield from (file_path(match[1]) for match in _ADDRESS_FILE.finditer(address))
    for text in stage.texts().values():
        yield from (name for kind, name in late_references(text) if kind == "file")
