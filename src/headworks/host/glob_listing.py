"""Lists the files that match a glob pattern, with just enough data to detect new ones.

The syntax is that of Python's `glob`: `*`, `?` and `[…]` within a name, `**` for any number of directories, and
dotfiles only if the pattern starts with a dot. Each directory is listed once, without a `stat` per file. `glob` itself
returns neither inodes nor the directories that it listed.

Used by `folder_scanner.py`.
"""

import os
import re
from collections.abc import Iterator
from fnmatch import translate

_WILD = re.compile(r"[*?[]")
ANY_DEPTH = "**"

Stamp = tuple[int, int, int]  # device, inode and mtime of a directory; changes whenever its entries do


class Listing:
    """One scan of all names below `root`."""

    def __init__(self, root: str, pattern: str) -> None:
        self.names = 0  # the number of names seen, matching or not
        self.folders: dict[str, Stamp | None] = {}  # the listed directories, stamped just before listing
        self._root, self._steps = root, pattern.split("/")

    def __iter__(self) -> Iterator[tuple[str, int]]:
        """Yield the relative path and inode of each match. Matches may be directories."""
        return self._match_from("", 0, ())

    def _match_from(self, directory: str, index: int, ancestors: tuple[Stamp, ...]) -> Iterator[tuple[str, int]]:
        """Match the pattern components from `index` on in `directory`, which is empty or ends with `/`."""
        step, is_last = self._steps[index], index == len(self._steps) - 1
        if not _WILD.search(step):
            yield from self._match_literal(directory, index, ancestors)
            return
        stamp = stamp_of(self._root + directory)
        if stamp is None or stamp[:2] in [seen[:2] for seen in ancestors]:  # removed, or a symlink loop
            return
        ancestors = (*ancestors, stamp)
        self.folders[directory] = stamp
        if step == ANY_DEPTH and not is_last:
            yield from self._match_from(directory, index + 1, ancestors[:-1])
        matches = re.compile(translate(step)).match
        for entry in self._entries(directory):
            if entry.name.startswith(".") and not step.startswith("."):
                continue
            if step == ANY_DEPTH:
                if is_last:
                    yield directory + entry.name, entry.inode()
                if _is_directory(entry):
                    yield from self._match_from(f"{directory}{entry.name}/", index, ancestors)
            elif matches(entry.name) and is_last:
                yield directory + entry.name, entry.inode()
            elif matches(entry.name) and _is_directory(entry):
                yield from self._match_from(f"{directory}{entry.name}/", index + 1, ancestors)

    def _match_literal(self, directory: str, index: int, ancestors: tuple[Stamp, ...]) -> Iterator[tuple[str, int]]:
        """Match a literal component without listing its directory, which may not be readable."""
        path = directory + self._steps[index]
        if index < len(self._steps) - 1:
            yield from self._match_from(path + "/", index + 1, ancestors)
            return
        self.names += 1
        self.folders[directory] = stamp_of(self._root + directory)
        try:
            yield path, os.lstat(self._root + path).st_ino
        except OSError:
            return

    def _entries(self, directory: str) -> Iterator[os.DirEntry[str]]:
        try:
            with os.scandir(self._root + directory) as entries:
                for entry in entries:
                    self.names += 1
                    yield entry
        except OSError:  # removed or unreadable
            return


def stamp_of(directory: str) -> Stamp | None:
    """The stamp of a directory, or None if it is missing."""
    try:
        stat = os.stat(directory)
    except OSError:
        return None
    return stat.st_dev, stat.st_ino, stat.st_mtime_ns


def _is_directory(entry: os.DirEntry[str]) -> bool:
    try:
        return entry.is_dir()
    except OSError:
        return False
