"""Finds the rows that a file shares with another file of its logger, as after a backup or a save with a backup.

Equal rows with a time of their own are the same readings. Without one, a logger may have written them twice, so
whichever way they are taken is reported.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import BinaryIO

from headworks.connectors.lines.runtime.chunks import CHUNK_BYTES, line_start, mark_at, read_at, shared_bytes
from headworks.connectors.lines.runtime.ledger import FileEntry, Mark, Pace, Pass, State
from headworks.connectors.lines.runtime.listing import LogFile, is_rotated, original_name
from headworks.connectors.lines.runtime.naming import Naming

TAIL_BYTES = 256  # of a predecessor, which are searched for in a new file


class Twins:
    """If rows `have_time`, all files with the same key are compared; otherwise a file and its generations."""

    def __init__(self, naming: Naming, report: Callable[[str], None], *, have_time: bool) -> None:
        self._naming, self._report, self._have_time = naming, report, have_time
        self._reported = dict[int, str]()  # the last occasion, by entry

    def advanced(
        self, entry: FileEntry, others: Sequence[int], files: Mapping[int, LogFile], entries: Mapping[int, FileEntry]
    ) -> FileEntry:
        """The entry after the rows that have been read from `others` of its key, which are sorted from the newest on.

        Raises Replaced or OSError.
        """
        file = files[entry.number]
        for number in others if self._have_time else ():
            if number not in files:
                entry = self._after_vanished_backup(file, entry, entries[number])
        siblings = (number for number in others if number in files and self._is_sibling(file, files[number]))
        doubts = list[tuple[str, Mark]]()
        for rank, number in enumerate(siblings):
            twin, other = entries[number], files[number]
            if twin.read.offset <= entry.read.offset or not (twin.first.offset or self._have_time):
                continue
            if entry.read.offset and entry.first.offset and entry.first != twin.first:
                continue
            is_successor = rank == 0 and not entry.read.offset and _may_precede(other, file)
            entry, doubt = self._compared(file, entry, other, twin)
            if not doubt and is_successor and self._has_last_rows(file, other, twin):
                doubt = f"{file.name} has the last rows of {other.name} at another offset, so rows may be repeated"
            if doubt:
                doubts.append((doubt, twin.read))
        if doubts and (occasion := repr(doubts[0])) != self._reported.get(entry.number):
            self._reported = {number: text for number, text in self._reported.items() if number in files}
            self._reported[entry.number] = occasion
            self._report(doubts[0][0] + ("" if self._have_time else "; to settle this, declare `time` in `fields`"))
        return entry

    def _after_vanished_backup(self, file: LogFile, entry: FileEntry, backup: FileEntry) -> FileEntry:
        """`tank.csv.old` was read further than `tank.csv`, and has been overwritten since. Only its marks remain."""
        is_ahead = backup.first.offset and entry.read.offset < backup.read.offset <= file.size
        if not (is_ahead and backup.name.endswith(".old") and backup.pace.current == Pass.ONLY):
            return entry
        with file.opened() as opened:
            if any(mark_at(opened, mark.offset) != mark for mark in (backup.first, backup.read)):
                return entry
        skipped = entry._replace(first=backup.first, read=backup.read, pace=backup.pace)
        return skipped.with_state(State.TORN, is_set=State.TORN in backup.state)

    def _is_sibling(self, file: LogFile, other: LogFile) -> bool:
        is_generation = file.path.startswith(other.path) or other.path.startswith(file.path)
        return other is not file and (is_generation or self._have_time or not other.is_selected)

    def _compared(self, file: LogFile, entry: FileEntry, other: LogFile, twin: FileEntry) -> tuple[FileEntry, str]:
        """The entry after the rows that count as those of its twin, and the text of an incident if that is in doubt.

        `tank.csv.old` is a backup of the first 100 rows of `tank.csv`. If rows have a time, they are skipped silently;
        otherwise they are skipped with an incident. A new `tank.csv` that shares only the line `started` with
        `tank.csv.1` is read from its start.
        """
        skipped = _after_shared_rows(file, entry, other, twin)
        if skipped is None:
            return entry, ""
        end, alike = skipped.read.offset, f"{file.name} begins like {other.name}"
        shares_several = end > twin.first.offset
        if self._have_time and twin.pace.current == Pass.ONLY:  # in a repeated hour, equal times prove nothing
            is_edited = shares_several and end < min(file.size, twin.read.offset)
            doubt = f"{alike} and then differs, so rows may be repeated" if is_edited else ""
            if entry.read.offset < end == file.size == other.size and self._may_be_two_devices(file, other):
                remedy = "put `{key}` in the pattern, and import the skipped rows with `hw topic produce --csv`"
                doubt = f"{alike} and is taken for a copy; if they are two devices, {remedy}"
            return (skipped if end > entry.read.offset else entry), doubt
        if end <= entry.read.offset:
            return entry, ""
        if file.path.startswith(other.path) and end == file.size:
            return skipped, f"{alike} and is taken for a copy and not read"
        is_banner = _is_generation(other) and not shares_several and end < twin.read.offset  # such as `started`
        if is_banner and not self._have_time:
            return entry, ""
        return entry, f"{alike} and is read anyway, so rows may be repeated"

    def _may_be_two_devices(self, file: LogFile, other: LogFile) -> bool:
        """Such files usually wait (`keys.py`), but not with a key of 0.6.0, or one that is not from the name."""
        if self._naming.is_stated or original_name(file.name) == original_name(other.name):
            return False
        return bool(self._naming.date_parts(file.name) and self._naming.date_parts(other.name))

    def _has_last_rows(self, file: LogFile, other: LogFile, twin: FileEntry) -> bool:
        """Whether earlier rows have been removed or edited. A few rows without a time can recur after a rotation."""
        with file.opened() as opened, suppress(PermissionError), other.opened() as original:
            end = twin.read.offset
            if (difference := _first_difference(opened, original, 0, min(file.size, end))) in (end, file.size):
                return False
            start = max(line_start(original, difference), end - TAIL_BYTES)
            if not twin.first.offset or (end - start < TAIL_BYTES and _is_generation(other) and not self._have_time):
                return False
            start = max(0, start - 1)  # with the line break before it
            tail = read_at(original, start, end - start)
            offsets = range(0, min(file.size, end + CHUNK_BYTES), CHUNK_BYTES)
            return any(tail in read_at(opened, offset, CHUNK_BYTES + len(tail)) for offset in offsets)
        return False


def _may_precede(other: LogFile, file: LogFile) -> bool:
    return other.path.startswith(file.path) or not other.is_selected


def _is_generation(file: LogFile) -> bool:
    """Whether it is named as by a rotation, rather than as a backup."""
    return is_rotated(file.name) and not file.name.endswith(".old")


def _after_shared_rows(file: LogFile, entry: FileEntry, other: LogFile, twin: FileEntry) -> FileEntry | None:
    with file.opened() as opened, suppress(PermissionError):
        known = twin.first if twin.first.offset else twin.read  # as after `start: newest`
        if mark_at(opened, known.offset) != known:
            return None
        with other.opened() as original:
            if (
                entry.read.offset
                and not mark_at(original, entry.read.offset) == mark_at(opened, entry.read.offset) == entry.read
            ):
                return None
            end = _first_difference(opened, original, entry.read.offset, min(file.size, twin.read.offset))
        if end == twin.read.offset:
            is_torn = State.TORN in twin.state
        else:
            start = line_start(opened, end)
            is_torn = end == file.size and start < end
            end = end if is_torn else start
        pace = twin.pace if end == twin.read.offset else Pace()
        return entry._replace(first=twin.first, read=mark_at(opened, end), pace=pace).with_state(
            State.TORN, is_set=is_torn
        )
    return None


def _first_difference(file: BinaryIO, other: BinaryIO, start: int, end: int) -> int:
    return start + shared_bytes(file, start, other, start, end - start)
