"""Lists a directory consistently while stages commit Parquet files to it.

A commit adds the next numbered file, which holds its position, and then replaces `.PREFIX.last`. A stage resumes from
the newer of the two. So a copy is consistent if `.PREFIX.last` is read first, and no number is skipped. Merging and
retention wait for the backup (`backup_locks`).
"""

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from headworks.native.files import open_descriptor

MAGIC = b"PAR1"
_NUMBERED = re.compile(r"(.+)-([0-9]+)\.parquet")
_WRITER_FILE = re.compile(r"\.(.+)\.(?:claim|last|corrections)")
_IMPORTED = re.compile(r".+\.added-[0-9]+")


def is_immutable(name: str) -> bool:
    """Whether a copy of a file is equivalent to a hard link, such as an import creates for its undo."""
    return bool(_NUMBERED.fullmatch(name) or _IMPORTED.fullmatch(name))


def archive_names(names: list[str]) -> list[str]:
    """Those of the entries of a directory that belong to archives. It may also hold unrelated files."""
    prefixes = {match[1] for match in map(_WRITER_FILE.fullmatch, names) if match}
    hidden = tuple(f".{prefix}{separator}" for prefix in prefixes for separator in ".+")
    return [name for name in names if _NUMBERED.fullmatch(name) or name.startswith(hidden)]


class ArchiveListing:
    """Selects the files of a directory up to one commit of each writer.

    `capture` preserves a file as it is now, and returns whether it exists.
    """

    def __init__(self, path: Path, capture: Callable[[str], bool]) -> None:
        self._path, self._capture = path, capture
        self._newest: dict[str, int] = {}  # the number of the last file to save, by prefix
        self._omitted: set[str] = set()

    def pin(self, names: list[str]) -> None:
        """Select the latest commit of each writer in a listing, unless one is selected already."""
        locks = (name[1:].removesuffix(".lock") for name in names if name.startswith(".") and name.endswith(".lock"))
        prefixes = {prefix for prefix in locks if prefix not in self._newest and _is_writer(self._path, prefix, names)}
        if not prefixes:
            return
        for prefix in prefixes:
            self._omitted.update(f".{prefix}{suffix}" for suffix in (".new", ".last.new", ".claim.new"))
            if not self._capture(f".{prefix}.last"):
                self._omitted.add(f".{prefix}.last")
        self._newest |= dict.fromkeys(prefixes, -1)
        self._newest |= {prefix: number for prefix, number, _ in sorted(_numbered(os.listdir(self._path), prefixes))}
        for prefix in prefixes:
            self._capture(f".{prefix}.claim")

    def is_written(self, name: str) -> bool:
        """Whether a file belongs to one of the selected writers."""
        return any(name.startswith((f"{prefix}-", f".{prefix}.")) for prefix in self._newest)

    def settle(self, names: list[str]) -> list[str]:
        """The names to save, given a first listing."""
        self.pin(names)
        if not self._newest:
            return names
        names = os.listdir(self._path)  # a listing can miss a file that is added meanwhile, yet include its successor
        for prefix, number, name in _numbered(names, set(self._newest)):
            if number > self._newest[prefix]:
                self._omitted.add(name)
            elif number == self._newest[prefix] and _is_linked(self._path / name):
                self._capture(name)  # removing its temporary name will look like a change
        return [name for name in names if name not in self._omitted]


def _is_writer(directory: Path, prefix: str, names: list[str]) -> bool:
    """Whether `.PREFIX.lock` belongs to a stage. The files are checked in the order of a first commit."""
    if f".{prefix}.claim.new" in names or f".{prefix}.claim" in names:
        return True
    for name in (f".{prefix}.new", f"{prefix}-{1:09}.parquet", f".{prefix}.last.new", f".{prefix}.last"):
        with suppress(OSError):
            if not (directory / name).is_file():
                continue
            with open(open_descriptor(directory / name, os.O_RDONLY), "rb") as file:
                start = file.read(len(MAGIC))
            is_unflushed = not start and name.endswith(".new")
            if is_unflushed or start == MAGIC:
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
