"""Finds the rows that another file of the key has delivered at another offset, as a monthly file has for a daily one.

Equal rows with a declared time are the same reading. `twins.py` handles files that are alike from their first byte on.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import BinaryIO, NamedTuple

from headworks.connectors.lines.runtime.chunks import CHUNK_BYTES, Chunk, line_start, mark_at, read_at, shared_bytes
from headworks.connectors.lines.runtime.keys import Evidence
from headworks.connectors.lines.runtime.ledger import FileEntry, Pace, State
from headworks.connectors.lines.runtime.listing import LogFile, Replaced

_BREAKS = b"\r\n\0"


class Neighbour(NamedTuple):
    """Another file of the key."""

    file: LogFile
    entry: FileEntry


class _Comparison:
    """Of a file with a neighbour. No part of that is searched in vain twice, so the cost follows the rows."""

    def __init__(self) -> None:
        self.searched_bytes = 0
        self.has_shared_rows = False
        self.has_diverged = False
        self.shift: int | None = None  # from the latest shared row to its offset in the neighbour


class Repeats:
    """For rows with a declared time. In a repeated hour, equal rows count only if they continue shared ones."""

    def __init__(self, evidence: Evidence, report: Callable[[str], None]) -> None:
        self._evidence, self._report = evidence, report
        self._comparisons = defaultdict[int, defaultdict[int, _Comparison]](lambda: defaultdict(_Comparison))

    def retain(self, files: Mapping[int, LogFile]) -> None:
        """Forget the files that have vanished."""
        for number in self._comparisons.keys() - files.keys():
            del self._comparisons[number]

    def without_repeats(
        self, entry: FileEntry, neighbours: Sequence[Neighbour], read: Callable[[FileEntry, int | None], Chunk]
    ) -> Chunk:
        """The next chunk of new rows. `read` takes a limit of rows. Raises Replaced or OSError."""
        comparisons: Mapping[int, _Comparison] = self._comparisons.get(entry.number, {})
        diverged = {number for number, comparison in comparisons.items() if comparison.has_diverged}
        neighbours = [other for other in neighbours if other.entry.read.offset and other.entry.number not in diverged]
        chunk = read(entry, None)
        if not neighbours:
            return chunk
        while skipped := self._after_repeats(chunk, neighbours):
            chunk = read(skipped, None)
        if len(chunk.rows) > 1:  # a chunk ends where a neighbour begins, so that the next one finds those rows
            starts = {extent.first_row for other in neighbours if (extent := self._evidence.extent(other.file))}
            if count := next((index for index, row in enumerate(chunk.rows) if index and row.value in starts), 0):
                return read(chunk.entry, count)
        return chunk

    def _after_repeats(self, chunk: Chunk, neighbours: Sequence[Neighbour]) -> FileEntry | None:
        """The entry after the rows that a neighbour has delivered, if the chunk begins with one."""
        if not chunk.rows:
            return None
        times = self._evidence.moments(chunk.file, chunk.rows[:1])
        for other in neighbours:
            if not times:
                with suppress(PermissionError):
                    if skipped := self._after_shared_rows(chunk, other, is_searched=False):
                        return skipped
                continue
            extent = self._evidence.extent(other.file)
            if not (extent and extent.start <= times[0] <= extent.end):
                continue
            comparison = self._comparisons[chunk.entry.number][other.entry.number]
            with suppress(PermissionError):
                if skipped := self._after_shared_rows(chunk, other, is_searched=True):
                    comparison.has_shared_rows = True
                    return skipped
            comparison.searched_bytes = other.entry.read.offset
            if other.entry.read.offset == other.file.size and times[0] < extent.end and not comparison.has_diverged:
                comparison.has_diverged = True
                if comparison.has_shared_rows:
                    names = f"{chunk.file.name} has rows of {other.file.name}"
                    self._report(f"{names} and then differs, so rows may be repeated")
        return None

    def _after_shared_rows(self, chunk: Chunk, other: Neighbour, *, is_searched: bool) -> FileEntry | None:
        """Unless the first row `is_searched`, it must be where the earlier shared rows lead to."""
        row, delivered = chunk.rows[0], other.entry.read
        comparison = self._comparisons[chunk.entry.number][other.entry.number]
        text_start = row.end - len(chunk.data[chunk.rows_start : row.end].lstrip(_BREAKS))
        text_end = len(chunk.data[: row.end].rstrip(_BREAKS))
        with chunk.file.opened() as opened, other.file.opened() as original:
            start = max(chunk.entry.read.offset, line_start(opened, chunk.start + text_start))
            text = chunk.data[start - chunk.start : text_end]
            if is_searched:
                offset = _last_offset(original, text, comparison.searched_bytes, delivered.offset)
            elif comparison.shift is not None and (expected := start + comparison.shift) >= 0:
                offset = _last_offset(original, text, expected, min(expected + len(text), delivered.offset))
            else:
                return None
            if offset is None or self._evidence.value_at(other.file, offset) != row.value:  # the headers may differ
                return None
            count = shared_bytes(
                opened, start, original, offset, min(chunk.file.size - start, delivered.offset - offset)
            )
            if mark_at(original, delivered.offset) != delivered:
                raise Replaced(other.file.path)
            comparison.shift = offset - start
            self._comparisons[other.entry.number][chunk.entry.number].shift = start - offset
            entry = chunk.after(row)._replace(pace=other.entry.pace if offset + count == delivered.offset else Pace())
            if (end := line_start(opened, start + count)) <= entry.read.offset:
                return entry
            return entry._replace(read=mark_at(opened, end)).with_state(State.TORN, is_set=False)


def _last_offset(file: BinaryIO, line: bytes, start: int, end: int) -> int | None:
    """The search goes backwards, because files that grow together share their latest rows."""
    for stop in range(end, start, -CHUNK_BYTES):
        offset = max(start, stop - CHUNK_BYTES - len(line))
        if (index := read_at(file, offset, stop - offset).rfind(line)) >= 0:
            return offset + index
    return None
