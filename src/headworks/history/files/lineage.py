"""The hidden file `.PREFIX.lineage`, from which recomputes and queries learn whether merged days are complete.

Original files prove that by their consecutive numbers and offsets. Merging deletes them, so it records the outcome.
"""

import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
lazy import pyarrow as pa
lazy import pyarrow.parquet as pq

from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.history.files.file_names import DAY_MS, day_of
from headworks.history.files.origin import NO_TOPIC, file_origin
from headworks.history.files.original_files import Footer
from headworks.history.files.storage import DirectoryStorage
from headworks.model.stage.positions import topic_id

POSITIONS = b"headworks.positions"  # metadata of an original file: [offset, note] by partition
DATES = b"headworks.dates"  # metadata of a bucket's head: the number of files in each `date=` directory
WRITTEN_ROWS = b"headworks.written_rows"  # metadata of an original file that a change has rewritten
GAPS_MAX = 1000
Ends = dict[int, tuple[int, str]]


class Commit(NamedTuple):
    """The parts of an original file's footer that `Lineage.add` reads, under the same names."""

    metadata: dict[bytes, bytes]
    num_rows: int


class FileGap(NamedTuple):
    """The offsets of missing original files and of the next file, which has `rows`.

    A writer's first file counts too, without `starts`, because the stage may have skipped earlier records.
    """

    starts: Ends
    ends: Ends
    rows: int
    times_ms: tuple[int, int]  # of the newest rows before and after the gap
    was_oldest: bool  # of the original files, which expire in order


class Lineage(msgspec.Struct):
    """`number`, `ends` and `origin` are those of the last original file that was added."""

    number: int = 0
    ends: Ends = {}
    origin: str = ""
    newest_ms: int = 0
    complete_from_ms: int = 0  # earlier rows may be missing or repeated
    merged: dict[str, int] = {}  # the time of the newest row of each merged file
    missing: dict[str, int] = {}  # likewise, of vanished files
    gaps: list[FileGap] = []
    recomputed: list[tuple[int, int]] = []  # periods; only for the writer `RECOMPUTED`, whose files count as merged
    # Earlier rows may be repeated, may lack the writer's first files, or may come from a topic that was deleted since:
    replayed_before_ms: int = -1
    pruned_before_ms: int = 0
    recreated_before_ms: int = 0

    def __post_init__(self) -> None:
        if self.replayed_before_ms < 0:  # version 0.4.0 did not record the cause
            self.replayed_before_ms = self.complete_from_ms

    def add(self, number: int, footer: pq.FileMetaData | Commit, newest_ms: int, *, is_oldest: bool = False) -> bool:
        """Append an original file, and return whether it follows without a gap, a replay or another origin."""
        ends = ends_of(footer)
        if not self.number or number > self.number + 1:
            self.gaps = [
                *self.gaps,
                FileGap(self.ends, ends, written_rows(footer), (self.newest_ms, newest_ms), is_oldest),
            ][-GAPS_MAX:]
        advance = sum(offset for offset, _ in ends.values()) - sum(offset for offset, _ in self.ends.values())
        follows = number == self.number + 1 and bool(0 < written_rows(footer) <= advance)
        if topic_ids(self.ends) - topic_ids(ends):
            self.recreated_before_ms = self.newest_ms + 1
        elif written_rows(footer) > advance and file_origin(footer) != NO_TOPIC:
            self.replayed_before_ms = max(self.newest_ms, newest_ms) + 1
        if number > 1 and not self.number:
            self.pruned_before_ms = newest_ms + 1
        origin = file_origin(footer)
        follows &= not (origin and self.origin) or origin == self.origin
        self.number, self.ends, self.origin = number, ends, origin
        self.newest_ms = max(self.newest_ms, newest_ms)
        if not follows:
            self.complete_from_ms = max(self.complete_from_ms, self.newest_ms + 1)
        return follows

    def add_merged(self, staged: Iterable[Path], day: int) -> None:
        """List the new files of a day."""
        newest_ms = min((day + 1) * DAY_MS - 1, round(time.time() * 1000))
        self.merged |= {f"{path.name}.parquet": newest_ms for path in staged}

    def note_missing(self, present: Collection[str]) -> None:
        """Account for merged files that have expired or were moved away."""
        for name in self.merged.keys() - present:
            self.missing[name] = self.merged.pop(name)
            self.complete_from_ms = max(self.complete_from_ms, self.missing[name] + 1)
        for name in self.missing.keys() & present:
            self.merged[name] = self.missing.pop(name)

    def save(self, path: Path, expired_before_ms: int) -> None:
        """Write the file durably. The expiry mark accounts for files that have expired."""
        self.missing = {
            name: newest_ms
            for name, newest_ms in self.missing.items()
            if _may_be_newer(name, newest_ms, expired_before_ms)
        }
        files.replace(path, msgspec.json.encode(self), durable=True, mode=0o666)


def _may_be_newer(name: str, newest_ms: int, time_ms: int) -> bool:
    """The name of a merged file has its day, which a wrong clock can put after `newest_ms`."""
    day = name.rpartition("+")[2].rpartition("-")[0]
    return newest_ms >= time_ms or (day[:1].isdigit() and day > day_of(time_ms))


def ends_of(footer: pq.FileMetaData) -> Ends:
    """The position after an original file. Raises KeyError or ValueError."""
    return msgspec.json.decode((footer.metadata or {})[POSITIONS], type=Ends)


def topic_ids(ends: Ends) -> set[str]:
    """The topics to which these offsets belong."""
    return {topic_id(note) for _, note in ends.values()}


def written_rows(footer: pq.FileMetaData) -> int:
    """The number of rows that the stage wrote to an original file. A change may have removed some since."""
    return int((footer.metadata or {}).get(WRITTEN_ROWS, footer.num_rows))


def date_counts(head: pa.Schema | Footer) -> dict[str, int]:
    """See `DATES`."""
    return msgspec.json.decode((head.metadata or {}).get(DATES, b"{}"), type=dict[str, int])


def lineage_path(directory: Path, prefix: str) -> Path:
    """`prefix` includes the writer's tag."""
    return directory / f".{prefix}.lineage"


def read_lineage(path: Path) -> Lineage:
    """If the file is missing or damaged, no merged file counts as complete."""
    return read_json(path, Lineage) or Lineage()


def committed_lineage(storage: DirectoryStorage, writer: str) -> Lineage:
    """`read_lineage` for a reader, which may find an interrupted commit."""
    with suppress(FileNotFoundError, msgspec.DecodeError):
        name = lineage_path(storage.directory, storage.prefix + writer).name
        return msgspec.json.decode(storage.read_hidden(name), type=Lineage)
    return Lineage()
