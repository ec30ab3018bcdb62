"""Records the files that a configuration was applied from, and detects later edits. Read next: `drift.py`."""

import hashlib
import json
import os
import shlex
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from headworks.config.reading.applied_from import (
    AppliedFrom,
    FileState,
    applied_from,
    as_typed,
    shortest_path,
    state_of,
)
from headworks.errors import Error
from headworks.foundation import disk_reserve, files
from headworks.home import Layout
lazy from headworks.config import Checks, Loaded, load
lazy from headworks.config.cluster_connection import files_of
lazy from headworks.config.env_files import env_files_of
lazy from headworks.config.reading.variables import late_references
lazy from headworks.foundation.file_timeouts import map_with_timeout
lazy from headworks.model.scheduling.triggers import File
lazy from headworks.model.specs import UnitSpec

FILE_S_MAX = 1.0


def note_files(home: Path, loaded: Loaded) -> None:
    """Record the files that the applied configuration was read from. Does nothing in another user's home."""
    root, units = loaded.spec.root, loaded.spec.units.values()
    record = {
        "digest": loaded.spec.digest,
        "layers": [as_typed(layer) for layer in loaded.layers],
        "files": {as_typed(file): _mark(file) for file in (*loaded.files, *loaded.folders)},
        "folder": root,
        "led_to": os.path.realpath(root),
        "release": next((unit.release for unit in units), ""),
    }
    if recipe_files := loaded.provisioning.user_files():
        record["recipe_files"] = list(map(as_typed, recipe_files))
    if loaded.list_files:
        record["list_files"] = list(map(as_typed, loaded.list_files))
    if watched := watched_directories(units):
        record |= {"folders": watched, "patterns": patterns_of(units)}
    if reads := files_read(home, units):
        record |= {"reads": reads, "states": _states(reads)}
    with suppress(OSError):
        disk_reserve.replace(home / Layout.APPLIED_FILES, json.dumps(record).encode(), durable=True, shared=True)


def note_states(home: Path) -> None:
    """Record the current metadata of the files that services have just reread."""
    if applied_from(home).reads:
        with suppress(OSError, ValueError, LookupError):
            record = json.loads((home / Layout.APPLIED_FILES).read_bytes())
            record["states"] = _states(record["reads"])
            files.replace(home / Layout.APPLIED_FILES, json.dumps(record).encode(), durable=True, shared=True)


def _states(paths: Iterable[str]) -> dict[str, FileState]:
    """The metadata of these files, omitting those on an unresponsive network drive."""
    path_list = list(paths)
    states = map_with_timeout(state_of, path_list, FILE_S_MAX)
    return {path: state for path, state in zip(path_list, states, strict=True) if isinstance(state, FileState)}


def layers_of(home: Path, digest: str) -> list[str]:
    """The files that were specified when the configuration with this digest was applied; empty if unknown."""
    return list(_applied_with_digest(home, digest).layers)


def changed_files(applied: AppliedFrom) -> list[str]:
    """The configuration files whose contents have changed since they were applied."""
    return [shortest_path(file) for file, mark in applied.files.items() if _mark(file) != mark]


def edited(home: Path, digest: str) -> str | None:
    """A warning if the files differ from the applied configuration, with the command that applies them."""
    applied = _applied_with_digest(home, digest)
    changed = changed_files(applied)
    has_moved = applied.release_in(applied.folder) != applied.release  # the directory is a symlink
    if not (changed or has_moved) or _has_same_digest(home, applied):
        return None
    first, *rest = map(shortest_path, applied.layers)
    if not os.path.exists(applied.layers[0]):
        return (
            f"{first} is missing, but its units keep running; restore the file, or run `hw up DIRECTORY` with its "
            "new location"
        )
    problem = f"{changed[0]} has unapplied changes" if changed else ""
    if has_moved:
        first = shortest_path(applied.folder)
        problem = f"{first} now resolves to a different directory"
    arguments = " ".join([shlex.quote(first), *(f"-f {shlex.quote(layer)}" for layer in rest)])
    return f"{problem}; run `hw apply {arguments}` to update the platform"


def _applied_with_digest(home: Path, digest: str) -> AppliedFrom:
    recorded = applied_from(home)
    return recorded if recorded.digest == digest else AppliedFrom()


def _has_same_digest(home: Path, applied: AppliedFrom) -> bool:
    try:
        return load(applied.layers, checks=Checks.here(str(home))).spec.digest == applied.digest
    except Error:
        return False


def _mark(file: str) -> str:
    """A hash of a file's contents or of a directory's listing."""
    try:
        if os.path.isdir(file):
            return hashlib.blake2b("\0".join(sorted(os.listdir(file))).encode("utf-8", "surrogateescape")).hexdigest()
        return hashlib.blake2b(Path(file).read_bytes(), digest_size=16).hexdigest()
    except OSError:
        return ""


def files_read(home: Path, units: Iterable[UnitSpec]) -> dict[str, list[str]]:
    """Map each file that services read at startup to the full names of those services."""
    readers: dict[str, list[str]] = {}
    for unit in units:
        texts = (*unit.env.values(), *unit.command, *unit.listen.values()) if unit.kind == "service" else ()
        texts += tuple(unit.stage.texts().values()) if unit.stage else ()
        refs = {ref for text in texts if "${" in text for ref in late_references(text)}
        for kind, name in sorted(refs):
            path = name if kind == "file" else str(home / Layout.SECRETS / name)
            readers.setdefault(path, []).append(unit.full_name)
        if unit.kind == "service":
            for path in files_of(home, unit.streams):
                readers.setdefault(path, []).append(unit.full_name)
            for path in sorted({file.path for env_files in env_files_of(unit, str(home)) for file in env_files}):
                readers.setdefault(path, []).append(unit.full_name)
    return readers


def watched_directories(units: Iterable[UnitSpec]) -> dict[str, list[str]]:
    """Map each directory that units watch for files to the full names of those units."""
    watchers: dict[str, list[str]] = {}
    for unit in units:
        directories = [trigger.folder for trigger in unit.triggers if isinstance(trigger, File)]
        directories += [directory for directory, _ in unit.watch.files] if unit.watch is not None else []
        for directory in dict.fromkeys(directories):
            watchers.setdefault(directory, []).append(unit.full_name)
    return watchers


def patterns_of(units: Iterable[UnitSpec]) -> dict[str, list[tuple[str, str]]]:
    """The directories and patterns of file triggers, by the full name of their unit."""
    by_unit = {
        unit.full_name: [(trigger.folder, trigger.pattern) for trigger in unit.triggers if isinstance(trigger, File)]
        for unit in units
    }
    return {name: patterns for name, patterns in by_unit.items() if patterns}
