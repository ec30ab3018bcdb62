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
_IMPORTED = re.compile(r".+\.added-[0-9]+")


def is_immutable(name: str) -> bool:
    """Whether a copy of a file is equivalent to a hard link, such as an import creates for its undo."""
    return bool(_NUMBERED.fullmatch(name) or _IMPORTED.fullmatch(name))


def consistent_names(path: Path, names: list[str], capture: Callable[[str], bool]) -> list[str]:
    """The names to save, given a first listing. `capture` preserves a file as it is now, if it exists."""
    locks = (name[1:].removesuffix(".lock") for name in names if name.startswith(".") and name.endswith(".lock"))
    prefixes = {prefix for prefix in locks if _is_writer(path, prefix, names)}
    if not prefixes:
        return names
    omitted = {f".{prefix}{suffix}" for prefix in prefixes for suffix in (".new", ".last.new", ".claim.new")}
    for prefix in prefixes:
        if not capture(f".{prefix}.last"):
            omitted.add(f".{prefix}.last")
    newest = {prefix: number for prefix, number, _ in sorted(_numbered(os.listdir(path), prefixes))}
    names = os.listdir(path)  # a listing can miss a file that is added meanwhile, yet include its successor
    for prefix, number, name in _numbered(names, prefixes):
        if number > newest.get(prefix, -1):
            omitted.add(name)
        elif number == newest[prefix] and _is_linked(path / name):
            capture(name)  # removing its temporary name will look like a change
    for prefix in prefixes:
        capture(f".{prefix}.claim")
    return [name for name in names if name not in omitted]


def _is_writer(directory: Path, prefix: str, names: list[str]) -> bool:
    """Whether `.PREFIX.lock` belongs to a stage. The files are checked in the order of a first commit."""
    if f".{prefix}.claim.new" in names:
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
