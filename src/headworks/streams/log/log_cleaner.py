"""The log cleaner: carries out a compaction on the files of a partition, while others read and write it.

`LogCleaner.run` only reads finished segments and writes new files beside them (`*.merged`), so it may run in any
thread. Small neighbours become one segment. `replace_segments` then puts the new files in place: the plan is written
first, so a replacement that a crash interrupts is completed at the next start (`finish_replacement`), and readers never
see half of it.

Which records stay: `compaction.py`.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import IO, NamedTuple

from msgspec import Struct, field

from headworks.errors import Refused
from headworks.files import replace
from headworks.streams.log import index
from headworks.streams.log.compaction import BatchCleaner, CompactionRules
from headworks.streams.log.producer_state import CONTROL
from headworks.streams.log.record_batch import BatchHeader, read_header
from headworks.streams.log.recovery.inventory import MERGED, PLAN_NAME, STATE_NAME
from headworks.streams.log.recovery.scan import DamagedBatch, damage_error, scan
from headworks.streams.log.segment import INDEX, LOG, TIMES, path_of, reading, remove_segment, sync_folder

KEYS_MAX = 2_000_000  # remembered at once; what does not fit waits for the next cleaning
SMALL_BYTES = 2 << 20  # busy stages write less to the log of transactions between two compactions
WORK_S, REST_S = 0.0002, 0.002
_OFFSETS_MAX = 2**31 - 1


class CleanableSegment(NamedTuple):
    """A finished segment that takes part."""

    base: int
    size: int
    end: int  # the base of the next


class MergedSegments(NamedTuple):
    """What became of neighbouring segments: one file with the name of the first."""

    bases: tuple[int, ...]
    records: int


class LogCleaner(Struct):
    """One compaction. `cleaned_to`: up to where an earlier one came; `segment_bytes`: the size of new files."""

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

    def run(self, *, gently: bool = False) -> None:
        """Read everything, write what is left beside it. Slow; changes nothing that readers see. `gently`: a small
        compaction leaves the interpreter to other threads most of the time. A large one has to catch up.
        """
        self.rests = gently and sum(part.size for part in self.parts) <= SMALL_BYTES
        self._learn()
        cleaner = BatchCleaner(self.rules)
        for group in self._groups():
            self._rewrite(group, cleaner)
        self.markers_gone = cleaner.markers_gone
        sync_folder(self.folder)
        self.done = True

    def _batches(self, part: CleanableSegment) -> Iterator[tuple[BatchHeader, bytes]]:
        """Those of one segment. Raises Corrupt."""
        rest_at = time.perf_counter() + WORK_S
        with path_of(self.folder, part.base).open("rb", buffering=0) as file:
            for found in scan(reading(file.fileno()), 0, part.base):
                if isinstance(found, DamagedBatch):
                    raise damage_error(path_of(self.folder, part.base), found)
                yield found.header, found.data
                if self.rests and time.perf_counter() > rest_at:
                    time.sleep(REST_S)
                    rest_at = time.perf_counter() + WORK_S

    def _learn(self) -> None:
        """The newest offset of each key; parts after the one that filled the memory are left for the next time."""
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
        """Neighbours that fit into one segment even if nothing goes."""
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

        def left() -> Iterator[bytes]:
            nonlocal changed
            for part in group:
                for header, data in self._batches(part):
                    cleaned = cleaner.clean(header, data)
                    changed = changed or cleaned is not data
                    yield cleaned

        written_ns = max(path_of(self.folder, part.base).stat().st_mtime_ns for part in group)
        size, records = write_replacement(self.folder, group[0].base, left())
        os.utime(_fresh(self.folder, group[0].base, LOG), ns=(written_ns, written_ns))  # retention goes by that
        if not changed:
            for suffix in (LOG, INDEX, TIMES):
                _fresh(self.folder, group[0].base, suffix).unlink()
            return
        self.removed_bytes += sum(part.size for part in group) - size
        self.merged.append(MergedSegments(tuple(part.base for part in group), records))

    def put_in_place(self) -> None:
        """Make the new files the segments."""
        replace_segments(self.folder, [merged.bases for merged in self.merged])

    def discard(self) -> None:
        """Remove the new files."""
        for path in self.folder.glob(f"*{MERGED}"):
            path.unlink(missing_ok=True)


def write_replacement(folder: Path, base: int, batches: Iterable[bytes]) -> tuple[int, int]:
    """Write a new version of a segment beside the old one; its size, and the records in it without markers."""
    indexer, entries, times = index.Indexer(base), bytearray(), bytearray()
    position = records = 0
    with _new_file(_fresh(folder, base, LOG)) as out:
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
        with _new_file(_fresh(folder, base, suffix)) as out:
            out.write(data)
            _sync(out)
    return position, records


def _new_file(path: Path) -> IO[bytes]:
    """Other users may not read records, here as in other segments."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o640), "wb")


def replace_segments(folder: Path, groups: Sequence[Sequence[int]]) -> None:
    """Make files that were written beside segments the segments. Of each group only the first is left."""
    replace(folder / PLAN_NAME, json.dumps(groups).encode(), durable=True)
    finish_replacement(folder)


def _fresh(folder: Path, base: int, suffix: str) -> Path:
    return path_of(folder, base, suffix + MERGED)


def _sync(file: IO[bytes]) -> None:
    file.flush()
    os.fdatasync(file.fileno())


def finish_replacement(folder: Path) -> None:
    """Carry a merge to its end, from wherever it stopped; without a plan, remove what an unfinished one left."""
    plan = folder / PLAN_NAME
    if plan.exists():
        try:
            groups = [[int(base) for base in group] for group in json.loads(plan.read_text())]
        except (ValueError, TypeError) as error:
            raise Refused(f"cannot read {plan}: {error}", hint="restore it from a backup", file=str(plan)) from error
        (folder / STATE_NAME).unlink(missing_ok=True)  # it speaks of segments and markers that are going now
        for base, *_ in groups:
            for suffix in (INDEX, TIMES, LOG):
                if _fresh(folder, base, suffix).exists():
                    _fresh(folder, base, suffix).replace(path_of(folder, base, suffix))
        sync_folder(folder)
        for _, *gone in groups:
            for base in gone:
                remove_segment(folder, base)
        plan.unlink()
    for path in folder.glob(f"*{MERGED}"):
        path.unlink(missing_ok=True)
