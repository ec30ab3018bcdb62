"""The hidden file `.PREFIX.lineage`, from which `hw stage recompute` learns whether merged days are complete.

Original files prove that by their consecutive numbers and offsets. Merging deletes them, so it records the outcome.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import msgspec
import pyarrow.parquet as pq

from headworks.stage.archives.origin import file_origin

POSITIONS = b"headworks.positions"  # metadata of an original file: [offset, note] by partition
Ends = dict[int, tuple[int, str]]


class Lineage(msgspec.Struct):
    """`number`, `ends` and `origin` are those of the last original file that was added."""

    number: int = 0
    ends: Ends = {}
    origin: str = ""
    newest_ms: int = 0
    complete_from_ms: int = 0  # earlier rows may be missing or repeated
    merged: dict[str, int] = {}  # the time of the newest row of each merged file
    missing: dict[str, int] = {}  # likewise, of vanished files that are not the oldest

    def add(self, number: int, footer: pq.FileMetaData, newest_ms: int) -> bool:
        """Append an original file, and return whether it follows without a gap, a replay or another origin."""
        ends = msgspec.json.decode((footer.metadata or {})[POSITIONS], type=Ends)
        advance = sum(offset for offset, _ in ends.values()) - sum(offset for offset, _ in self.ends.values())
        follows = number == self.number + 1 and bool(0 < footer.num_rows <= advance)
        origin = file_origin(footer)
        follows &= not (origin and self.origin) or origin == self.origin
        self.number, self.ends, self.origin = number, ends, origin
        self.newest_ms = max(self.newest_ms, newest_ms)
        if not follows:
            self.complete_from_ms = max(self.complete_from_ms, self.newest_ms + 1)
        return follows

    def note_missing(self, present: Collection[str]) -> None:
        """Account for merged files that have expired or were moved away."""
        for name in self.merged.keys() - present:
            self.missing[name] = self.merged.pop(name)
            self.complete_from_ms = max(self.complete_from_ms, self.missing[name] + 1)
        oldest_ms = min(self.merged.values(), default=math.inf)
        self.missing = {name: at for name, at in self.missing.items() if name not in present and at >= oldest_ms}


def lineage_path(directory: Path, prefix: str) -> Path:
    """`prefix` includes the writer's tag."""
    return directory / f".{prefix}.lineage"


def read_lineage(path: Path) -> Lineage:
    """If the file is missing or damaged, no merged file counts as complete."""
    with suppress(FileNotFoundError, msgspec.DecodeError):
        return msgspec.json.decode(path.read_bytes(), type=Lineage)
    return Lineage()
