"""Recognizes the data in a configuration directory, which a working copy must not change."""

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from headworks.model.specs import UnitSpec
from headworks.operations.backup.selection import TOPS
from headworks.store.sqlite.live_copy import HEADER, SIDECARS
lazy from headworks.connector_api.registry import local_path


class LiveData:
    """The files of stages, SQLite databases in use, and the home's own directories."""

    def __init__(self, home: Path, root: Path, units: Iterable[UnitSpec]) -> None:
        self._root = root.resolve()
        self._paths = {Path(unit.directory, path).resolve() for unit in units for path in stage_paths(unit)}
        self._paths.update((home / top).resolve() for top in TOPS)

    def includes(self, name: str, *, is_ours: bool) -> bool:
        """`is_ours`: a working copy created the file, and it is unmodified. A missing database may be seeded."""
        path = Path(os.path.realpath(self._root / name))
        for directory in self._paths.intersection(path.parents):
            if path.suffix == ".parquet" or not self._root.is_relative_to(directory):
                return True
        if any(name.endswith(suffix) and _is_database(str(path).removesuffix(suffix)) for suffix in SIDECARS):
            return True
        if path in self._paths:
            return path.exists()
        is_open = any(os.path.exists(f"{path}{suffix}") for suffix in SIDECARS)
        return (is_open or not is_ours) and _is_database(str(path))


def stage_paths(unit: UnitSpec) -> Iterator[str]:
    """The databases and archives that a stage reads or writes, relative to its directory. Lookups are not data."""
    for address in (unit.stage.source, *unit.stage.targets) if unit.stage else ():
        expanded = re.sub(r"\$\{([^}]*)\}", lambda reference: unit.vars.get(reference[1], reference[0]), address)
        if path := local_path(expanded):
            yield path


def _is_database(path: str) -> bool:
    if os.path.isfile(path):
        with suppress(OSError), open(path, "rb") as file:
            return file.read(len(HEADER)) == HEADER
    return False
