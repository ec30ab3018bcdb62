"""Lists a directory consistently while stages commit Parquet files to it.

A commit adds the next numbered file, which holds its position, and then replaces `.PREFIX.last`. A stage resumes from
the newer of the two. So a copy is consistent if `.PREFIX.last` is read first, and no number is skipped. Merging and
retention wait for the backup (`backup_locks`).
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from pathlib import Path

from headworks.native.files import read_at
from headworks.operations.backup.archive import CHUNK_BYTES
from headworks.operations.backup.instant import SavedFile, open_file

MAGIC = b"PAR1"
_NUMBERED = re.compile(r"(.+)-([0-9]+)\.parquet")


class ParquetArchives:
    """`captured` has the files that must be saved as they were during the listing, by their name in the home."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self.captured: dict[str, SavedFile] = {}

    def settle(self, directory: str, names: list[str]) -> list[str]:
        """The names to save, given a first listing. It is returned unchanged if no stage writes to the directory."""
        path = self._home / directory
        locks = (name[1:].removesuffix(".lock") for name in names if name.startswith(".") and name.endswith(".lock"))
        prefixes = {prefix for prefix in locks if _is_writer(path, prefix, names)}
        if not prefixes:
            return names
        omitted = {f".{prefix}{suffix}" for prefix in prefixes for suffix in (".new", ".last.new", ".claim.new")}
        for prefix in prefixes:
            if not self._capture(f"{directory}/.{prefix}.last"):
                omitted.add(f".{prefix}.last")
        newest = {prefix: number for prefix, number, _ in sorted(_numbered(os.listdir(path), prefixes))}
        names = os.listdir(path)  # a listing can miss a file that is added meanwhile, yet include its successor
        for prefix, number, name in _numbered(names, prefixes):
            if number > newest.get(prefix, -1):
                omitted.add(name)
            elif number == newest[prefix] and _is_linked(path / name):
                self._capture(f"{directory}/{name}")  # removing its temporary name will look like a change
        for prefix in prefixes:
            self._capture(f"{directory}/.{prefix}.claim")
        return [name for name in names if name not in omitted]

    def close(self) -> None:
        """Close the captured files."""
        for file in self.captured.values():
            file.close()

    def _capture(self, name: str) -> bool:
        """Returns False if the file does not exist. Other errors are reported when it is saved."""
        try:
            self.captured[name] = open_file(name, str(self._home / name), CHUNK_BYTES)
        except OSError as error:
            return not isinstance(error, FileNotFoundError)
        return True


def _is_writer(directory: Path, prefix: str, names: list[str]) -> bool:
    """Whether `.PREFIX.lock` belongs to a stage. The files are checked in the order of a first commit."""
    if f".{prefix}.claim.new" in names:
        return True
    for name in (f".{prefix}.new", f"{prefix}-{1:09}.parquet", f".{prefix}.last.new", f".{prefix}.last"):
        with suppress(OSError), closing(open_file(name, str(directory / name), at_once_max=-1)) as file:
            is_unflushed = not file.size and name.endswith(".new")
            if is_unflushed or read_at(file.descriptor, len(MAGIC), 0) == MAGIC:
                return True
    return False


def _numbered(names: Iterable[str], prefixes: set[str]) -> Iterator[tuple[str, int, str]]:
    for match in filter(None, map(_NUMBERED.fullmatch, names)):
        if match[1] in prefixes:
            yield match[1], int(match[2]), match[0]


def _is_linked(path: Path) -> bool:
    with suppress(OSError):
        return path.stat().st_nlink > 1
    return False
