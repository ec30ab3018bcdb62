"""Finds the files of a pattern, including their rotated generations such as `plant.csv.1`."""

import glob
import os
import re
import stat
from collections.abc import Container, Iterator
from contextlib import contextmanager
from fnmatch import fnmatch
from hashlib import blake2b
from pathlib import PurePath
from typing import BinaryIO, NamedTuple

from headworks.connectors.lines.declaration import KEY_PLACEHOLDER
from headworks.errors import Refused
from headworks.native.birth_times import birth_ns

FILES_MAX = 5000
DIGEST_BYTES = 6
BIRTH_BYTES = 3
UNKNOWN_BIRTH = bytes(BIRTH_BYTES)
_ROTATION = re.compile(r"[._-][0-9][0-9._-]*$|\.old$")


class Replaced(Exception):
    """A file has been renamed, deleted or truncated since the listing."""


class LogFile(NamedTuple):
    """A regular file as of a listing. `name` is relative to the pattern's fixed directory.

    A file that is not `is_selected` has only the inode of a known one, so it may have been renamed.
    """

    path: str
    name: str
    inode: bytes
    size: int
    modified_ns: int
    is_selected: bool = True
    birth: bytes = UNKNOWN_BIRTH  # a digest of its creation time

    @contextmanager
    def opened(self) -> Iterator[BinaryIO]:
        """Raises Replaced or OSError. Files are closed at once, because Windows cannot rename an open one."""
        try:
            with open(self.path, "rb") as file:
                if _inode_of(self.name, os.fstat(file.fileno())) != self.inode:
                    raise Replaced(self.path)
                yield file
        except FileNotFoundError:
            raise Replaced(self.path) from None


def short_digest(data: bytes) -> bytes:
    """Identifies content, an inode or a name in a position."""
    return blake2b(data, digest_size=DIGEST_BYTES).digest()


def name_digest(name: str) -> bytes:
    """Identifies a name in a position."""
    return short_digest(os.fsencode(name))


def is_rotated(name: str) -> bool:
    """Whether a name has a suffix after its extension, as in `plant.csv.1`."""
    return bool(_ROTATION.search(name)) and "." in base_name(name)


def base_name(name: str) -> str:
    """A name without the suffix of a rotation or a backup."""
    return _ROTATION.sub("", name)


def original_name(name: str) -> str:
    """`plant.csv` for each of its generations. Unlike `base_name`, it keeps the number in `plant-2`."""
    return base_name(name) if is_rotated(name) else name


def _birth_of(path: str, status: os.stat_result) -> bytes:
    time_ns = birth_ns(path, status)
    return short_digest(b"%d" % time_ns)[:BIRTH_BYTES] if time_ns else UNKNOWN_BIRTH


def _inode_of(name: str, status: os.stat_result) -> bytes:
    """Device numbers change with each mount, and some network shares have no inodes."""
    return short_digest(os.fsencode(str(status.st_ino or name)))


class FilePattern:
    """A path with wildcards, of which `{key}` is one. `root` is the directory before the first."""

    def __init__(self, text: str) -> None:
        self.text = text
        text = text.replace(KEY_PLACEHOLDER, "?*")
        self._directories, self._name = os.path.split(text)
        self.root = self._directories
        while re.search(r"[*?\[]", self.root):
            self.root = os.path.dirname(self.root)
        self.has_wildcards = bool(re.search(r"[*?\[]", text))
        self._glob = text

    def name_of(self, path: str) -> str:
        """The path below `root`, with slashes."""
        return PurePath(path[len(self.root) :].lstrip("/" + os.sep)).as_posix()

    def paths(self) -> list[str]:
        """The paths that match exactly. One without wildcards need not exist."""
        return sorted(glob.glob(self._glob)) if self.has_wildcards else [self._glob]

    def list_files(self, known_inodes: Container[bytes] = ()) -> list[LogFile]:
        """Each file once, even if it has several names. Raises OSError or Refused."""
        os.stat(self.root or ".")
        is_fixed = self._directories == self.root
        directories = [self.root] if is_fixed else sorted(filter(os.path.isdir, glob.glob(self._directories)))
        files = dict[tuple[int, bytes], LogFile]()
        for directory in directories:
            with os.scandir(directory or ".") as entries:
                ordered = sorted(entries, key=lambda entry: (entry.is_symlink(), not self._selects(entry.name)))
            for entry in ordered:
                is_selected = self._selects(entry.name)
                path = os.path.join(directory, entry.name)
                try:
                    if not is_selected and short_digest(b"%d" % entry.inode()) not in known_inodes:
                        continue
                    status = os.stat(path)
                except FileNotFoundError:
                    continue
                if stat.S_ISREG(status.st_mode):
                    name = self.name_of(path)
                    inode, birth = _inode_of(name, status), _birth_of(path, status)
                    file = LogFile(path, name, inode, status.st_size, status.st_mtime_ns, is_selected, birth)
                    files.setdefault((status.st_dev, file.inode), file)
                if len(files) > FILES_MAX:
                    raise Refused(f"more than {FILES_MAX:,} files match", hint="move old files to another directory")
        return list(files.values())

    def _selects(self, name: str) -> bool:
        """As in a shell, a wildcard skips hidden files, such as the temporary ones of rsync."""
        if name.startswith(".") and not self._name.startswith("."):
            return False
        return fnmatch(name, self._name) or fnmatch(base_name(name), self._name)
