"""The log cleaner, which compacts the files of a partition while it is being read and written.

`LogCleaner.run` only reads finished segments and writes new files next to them (`*.merged`), so it may run in any
thread. Small adjacent segments are merged. `replace_segments` then installs the new files. It writes a plan first, so a
replacement interrupted by a crash is completed at the next start (`finish_replacement`), and readers never see a
partial result.

Read next: `compaction.py`, which decides which records to keep.
"""

import json
import os
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO, NamedTuple

from msgspec import Struct, field

from headworks.errors import Refused
from headworks.foundation.files import replace
from headworks.native.files import open_descriptor, remove_files, replace_file, sync_data
from headworks.streams.log import index
from headworks.streams.log.compaction import BatchCleaner, CompactionRules
from headworks.streams.log.producer_state import CONTROL
from headworks.streams.log.record_batch import BatchHeader, read_header
from headworks.streams.log.recovery.inventory import MERGED, PLAN_NAME, STATE_NAME
from headworks.streams.log.recovery.scan import DamagedBatch, damage_error, scan
from headworks.streams.log.segment import INDEX, LOG, TIMES, path_of, reading, remove_segment, sync_directory

KEYS_MAX = 2_000_000  # size of the offset map; the remaining segments wait for the next compaction
SMALL_BYTES = 2 << 20  # more than busy stages write to the transaction log between two compactions
WORK_S, REST_S = 0.0002, 0.002
_OFFSETS_MAX = 2**31 - 1


class JobCancelled(Exception):
    """Ends a compaction or repair early. Its unfinished files are removed when the partition is next opened."""


class CleanableSegment(NamedTuple):
    """A finished segment that is eligible for compaction."""

    base: int
    size: int
    end: int  # the base offset of the next segment


class MergedSegments(NamedTuple):
    """Adjacent segments that were merged into one file, named after the first."""

    bases: tuple[int, ...]
    records: int


class LogCleaner(Struct):
    """One compaction. `cleaned_to` is where the previous one ended, and `segment_bytes` limits the new files."""

    folder: Path
    parts: list[CleanableSegment]
    cleaned_to: int
    segment_bytes: int
    rules: CompactionRules
    merged: list[MergedSegments] = field(default_factory=list)
    markers_gone: list[int] = field(default_factory=list)
    removed_bytes: int = 0
    done: bool = False
    rests: bool = False
    is_cancelled: bool = False  # set by another thread

    def run(self, *, gently: bool = False) -> None:
        """Write compacted copies of the segments. Slow, and invisible to readers.

        With `gently`, a small compaction sleeps most of the time to yield the GIL. A large one must catch up instead.
        """
        self.rests = gently and sum(part.size for part in self.parts) <= SMALL_BYTES
        self._build_offset_map()
        cleaner = BatchCleaner(self.rules)
        for group in self._groups():
            self._rewrite(group, cleaner)
        self.markers_gone = cleaner.markers_gone
        sync_directory(self.folder)
        self.done = True

    def _batches(self, part: CleanableSegment) -> Iterator[tuple[BatchHeader, bytes]]:
        """Yield the batches of a segment. Raises `Corrupt` or `JobCancelled`."""
        rest_at = time.perf_counter() + WORK_S
        with open(path_of(self.folder, part.base), "rb", buffering=0, opener=open_descriptor) as file:
            for batch in scan(reading(file.fileno()), 0, part.base):
                if self.is_cancelled:
                    raise JobCancelled
                if isinstance(batch, DamagedBatch):
                    raise damage_error(path_of(self.folder, part.base), batch)
                yield batch.header, batch.data
                if self.rests and time.perf_counter() > rest_at:
                    time.sleep(REST_S)
                    rest_at = time.perf_counter() + WORK_S

    def _build_offset_map(self) -> None:
        """Build the offset map. Once it is full, leave the remaining segments for the next compaction."""
        for number, part in enumerate(self.parts):
            if part.base < self.cleaned_to:
                continue
            for header, data in self._batches(part):
                self.rules.learn(header, data)
            self.cleaned_to = part.end
            if len(self.rules.latest) > KEYS_MAX:
                del self.parts[number + 1 :]
                return

    def _groups(self) -> list[list[CleanableSegment]]:
        """Group adjacent segments that fit into one even if no record is removed."""
        groups: list[list[CleanableSegment]] = []
        size = 0
        for part in self.parts:
            fits = groups and size + part.size <= self.segment_bytes and part.end - groups[-1][0].base < _OFFSETS_MAX
            if fits:
                groups[-1].append(part)
                size += part.size
            else:
                groups.append([part])
                size = part.size
        return groups

    def _rewrite(self, group: list[CleanableSegment], cleaner: BatchCleaner) -> None:
        changed = len(group) > 1

        def cleaned_batches() -> Iterator[bytes]:
            nonlocal changed
            for part in group:
                for header, data in self._batches(part):
                    cleaned = cleaner.clean(header, data)
                    changed = changed or cleaned is not data
                    yield cleaned

        written_ns = max(path_of(self.folder, part.base).stat().st_mtime_ns for part in group)
        size, records = write_replacement(self.folder, group[0].base, cleaned_batches())
        os.utime(_merged_path(self.folder, group[0].base, LOG), ns=(written_ns, written_ns))  # retention uses the mtime
        if not changed:
            for suffix in (LOG, INDEX, TIMES):
                remove_files(_merged_path(self.folder, group[0].base, suffix))
            return
        self.removed_bytes += sum(part.size for part in group) - size
        self.merged.append(MergedSegments(tuple(part.base for part in group), records))

    def put_in_place(self) -> None:
        """Replace the segments with the new files."""
        replace_segments(self.folder, [merged.bases for merged in self.merged])

    def discard(self) -> None:
        """Remove the new files."""
        for path in self.folder.glob(f"*{MERGED}"):
            remove_files(path)


def write_replacement(directory: Path, base: int, batches: Iterable[bytes]) -> tuple[int, int]:
    """Write a segment's replacement next to it. Return its size and its record count, excluding markers."""
    indexer, entries, times = index.Indexer(base), bytearray(), bytearray()
    position = records = 0
    with _new_file(_merged_path(directory, base, LOG)) as out:
        for data in batches:
            header = read_header(data)
            if header is None:
                continue
            out.write(data)
            entry, timestamp = indexer.add(header, position)
            entries += entry
            times += timestamp
            position += header.size
            records += 0 if header.attributes & CONTROL else header.records
        _sync(out)
    for suffix, data in ((INDEX, bytes(entries)), (TIMES, bytes(times) + indexer.finish())):
        with _new_file(_merged_path(directory, base, suffix)) as out:
            out.write(data)
            _sync(out)
    return position, records


def _new_file(path: Path) -> IO[bytes]:
    """Create a file that, like any segment, is not world-readable."""
    return os.fdopen(open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o640), "wb")


def replace_segments(directory: Path, groups: Sequence[Sequence[int]]) -> None:
    """Install the replacement files. Each group of segments is replaced by one with the first base offset."""
    replace(directory / PLAN_NAME, json.dumps(groups).encode(), durable=True)
    finish_replacement(directory)


def _merged_path(directory: Path, base: int, suffix: str) -> Path:
    return path_of(directory, base, suffix + MERGED)


def _sync(file: IO[bytes]) -> None:
    file.flush()
    sync_data(file.fileno())


def finish_replacement(directory: Path) -> None:
    """Complete a planned replacement from wherever it stopped. Without a plan, remove leftover files."""
    plan = directory / PLAN_NAME
    if plan.exists():
        try:
            groups = [[int(base) for base in group] for group in json.loads(plan.read_text())]
        except (ValueError, TypeError) as error:
            raise Refused(f"cannot read {plan}: {error}", hint="restore it from a backup", file=str(plan)) from error
        remove_files(directory / STATE_NAME)  # it describes segments and markers that are being removed
        for base, *_ in groups:
            for suffix in (INDEX, TIMES, LOG):
                if _merged_path(directory, base, suffix).exists():
                    replace_file(_merged_path(directory, base, suffix), path_of(directory, base, suffix))
        sync_directory(directory)
        for _, *obsolete in groups:
            for base in obsolete:
                remove_segment(directory, base)
        remove_files(plan)
    for path in directory.glob(f"*{MERGED}"):
        remove_files(path)
