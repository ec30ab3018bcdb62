"""Validates the entries of an archive or directory before they are written into a release. Pure.

All entries are checked before the first is written, so a rejected archive leaves nothing behind. An entry must stay
inside the directory, even through other entries' symlinks. Two entries must not collide, even on a case-insensitive
file system. An archive must not expand to far more than its own size.

Python's tar filter is missing in some supported versions, accepts names that differ only in case, and has no size
limit.

Used by `sources.py`, with the entries that `archives.py` reads.
"""

import os
import unicodedata
from collections import deque
from collections.abc import Collection
from typing import Any, Literal

from msgspec import Struct

from headworks.errors import Refused
from headworks.model.escaping import escape

ENTRIES_MAX = 200_000
UNPACKED_BYTES_MAX = 16 * 1024**3
GROWTH_MAX, GROWTH_FREE_BYTES = 100, 64 * 1024**2  # the expansion ratio, plus a fixed allowance
PATH_BYTES_MAX, NAME_BYTES_MAX = 2048, 255
LINKS_MAX = 40  # symlinks followed in one path, as in the kernel
NAME_SHOWN_MAX = 200

EntryKind = Literal["file", "folder", "link", "hard link", "device"]


class SourceEntry(Struct, frozen=True):
    """An unvalidated entry of an archive or directory."""

    name: str
    kind: EntryKind
    size_bytes: int = 0
    target: str = ""  # a symlink's target, or the entry that a hard link refers to
    is_program: bool = False
    modified_at: float = 0.0
    content: Any = None  # the reader's handle for the content


class CheckedEntries:
    """The accepted entries of a source by final path, in the order in which they can be written.

    `source` is used in messages. `packed_bytes` is the archive's size, or None for a directory, which is exempt from
    the expansion and case checks.
    """

    def __init__(self, source: str, packed_bytes: int | None = None) -> None:
        self.source = source
        self.by_path: dict[str, SourceEntry] = {}
        self.size_bytes = 0
        self._directories: set[str] = {""}
        self._spellings: dict[str, str] = {}
        self._is_directory = packed_bytes is None
        self.bytes_max = UNPACKED_BYTES_MAX
        if packed_bytes is not None:
            self.bytes_max = min(self.bytes_max, packed_bytes * GROWTH_MAX + GROWTH_FREE_BYTES)

    def add(self, entry: SourceEntry) -> None:
        """Validate and add an entry. Raises Refused."""
        path = self._path(entry)
        if not path:
            if entry.kind != "folder":
                raise self.refused(entry, "has no name")
            return
        if entry.kind == "device":
            raise self.refused(entry, "is a device, pipe or socket")
        self._reserve(entry, path)
        self.size_bytes += entry.size_bytes
        if entry.size_bytes < 0 or self.size_bytes > self.bytes_max:
            raise self.too_large(entry)
        if entry.kind == "folder":
            self._directories.add(path)
        elif entry.kind == "hard link":
            self.by_path[path] = self._hard_link(entry)
        else:
            self.by_path[path] = entry
        if len(self.by_path) + len(self._directories) > ENTRIES_MAX:
            hint = "exclude files that the build can fetch, such as installed packages"
            raise Refused(
                f"cannot use {self.source}: it contains more than {ENTRIES_MAX} files and directories", hint=hint
            )

    @property
    def folders(self) -> list[str]:
        """All subdirectories, parents first."""
        return sorted(self._directories - {""})

    def enclosing_directory(self, names: Collection[str]) -> str:
        """The single top-level directory, such as `shop-1.4/`, if it directly contains one of `names`; else empty."""
        tops = {path.partition("/")[0] for path in (*self.by_path, *self.folders)}
        top = f"{min(tops, default='')}/"
        return top if len(tops) == 1 and any(f"{top}{name}" in self.by_path for name in names) else ""

    def check_links(self, top: str = "") -> None:
        """Reject symlinks that escape `top`. Call this after adding all entries, since links may be chained."""
        for path, entry in self.by_path.items():
            if entry.kind == "link" and (problem := self._problem_of_link(path, entry, top.count("/"))):
                raise self.refused(entry, problem)

    def refused(self, entry: SourceEntry, problem: str) -> Refused:
        """The error for an invalid entry."""
        name = escape(entry.name)
        shown = name if len(name) <= NAME_SHOWN_MAX else f"{name[:NAME_SHOWN_MAX]}…"
        return Refused(f"cannot use {self.source}: the entry `{shown}` {problem}", hint="nothing was unpacked")

    def too_large(self, entry: SourceEntry) -> Refused:
        """The error for an entry that exceeds the size limit."""
        if self.bytes_max == UNPACKED_BYTES_MAX:
            return self.refused(entry, f"brings the total size above {UNPACKED_BYTES_MAX >> 30} GiB")
        return self.refused(
            entry, f"expands the archive beyond {self.bytes_max >> 20} MiB, {GROWTH_MAX} times its compressed size"
        )

    def _path(self, entry: SourceEntry) -> str:
        """The normalized relative path; empty for the root."""
        name = entry.name
        if name.startswith("/"):
            raise self.refused(entry, "has an absolute path")
        if "\0" in name:
            raise self.refused(entry, "has a NUL byte in its name")
        parts = [part for part in name.split("/") if part not in ("", ".")]
        if ".." in parts:
            raise self.refused(entry, "escapes the directory with `..`")
        path = "/".join(parts)
        try:
            is_long = any(len(os.fsencode(part)) > NAME_BYTES_MAX for part in parts)
            is_long = is_long or len(os.fsencode(path)) > PATH_BYTES_MAX
        except UnicodeEncodeError:
            raise self.refused(entry, "has a name that cannot be encoded") from None
        if is_long:
            raise self.refused(entry, "has a name that is too long")
        return path

    def _reserve(self, entry: SourceEntry, path: str) -> None:
        """Claim the entry's path and its parent directories."""
        slash = path.find("/")
        while slash >= 0:
            parent = path[:slash]
            if parent in self.by_path:
                raise self.refused(entry, f"is in `{escape(parent)}`, which is a file or a link")
            self._check_case_collision(entry, parent)
            self._directories.add(parent)
            slash = path.find("/", slash + 1)
        if path in self.by_path or (path in self._directories and entry.kind != "folder"):
            raise self.refused(entry, "is a duplicate")
        self._check_case_collision(entry, path)

    def _check_case_collision(self, entry: SourceEntry, path: str) -> None:
        if self._is_directory or path in self._directories:
            return
        other = self._spellings.setdefault(unicodedata.normalize("NFC", path.casefold()), path)
        if other != path:
            raise self.refused(entry, f"differs from `{escape(other)}` only in case")

    def _hard_link(self, entry: SourceEntry) -> SourceEntry:
        """Validate a hard link and normalize its target."""
        target = "/".join(part for part in entry.target.split("/") if part not in ("", "."))
        other = self.by_path.get(target)
        if entry.target.startswith("/") or other is None or other.kind not in ("file", "hard link"):
            raise self.refused(
                entry, f"is a hard link to `{escape(entry.target)}`, which is not an earlier file in the archive"
            )
        return SourceEntry(entry.name, "hard link", target=target, is_program=other.is_program)

    def _problem_of_link(self, path: str, entry: SourceEntry, depth: int) -> str:
        """Resolve a symlink as the kernel would, and describe any escape above `depth`.

        Missing names count as directories, because a build may create them.
        """
        resolved, followed = path.split("/")[:-1], 0
        todo = deque(entry.target.split("/"))
        if entry.target.startswith("/") or not entry.target or "\0" in entry.target:
            return f"is a link to `{escape(entry.target)}`, which is outside the directory"
        while todo:
            component = todo.popleft()
            if component in ("", "."):
                continue
            if component == "..":
                if len(resolved) <= depth:
                    return f"is a link to `{escape(entry.target)}`, which is outside the directory"
                resolved.pop()
                continue
            resolved.append(component)
            other = self.by_path.get("/".join(resolved))
            if other is not None and other.kind == "link":
                followed += 1
                if followed > LINKS_MAX:
                    return "is a symlink loop"
                resolved.pop()
                if other.target.startswith("/"):
                    return f"is a link through `{escape(other.name)}`, which points outside the directory"
                todo.extendleft(reversed(other.target.split("/")))
        return ""
