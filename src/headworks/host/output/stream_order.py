"""The order in which a run wrote to stdout and stderr, which are two files on disk.

Whenever the program switches between them, the collector of boot records the length of both: `<file of
stdout>.order` holds records of 24 bytes, each a time, the bytes of stdout and the bytes of stderr. Between two records
only one of the files grew. A run that an older boot started, or that writes to one stream only, has no such file.

The position of a line is that of its end. Used by `drain.py` and `reader.py`.
"""

import os
import struct
from bisect import bisect_left
from collections.abc import Iterable
from contextlib import suppress
from math import inf
from operator import itemgetter
from pathlib import Path
from typing import NamedTuple

from headworks.host.output.sparse_files import data_from, punch
from headworks.native.files import open_descriptor, read_at

SUFFIX = ".order"
RECORD = struct.Struct("dQQ")
READ_BYTES = 4096 * RECORD.size
PUNCH_BYTES = 1024 * 1024


class Change(NamedTuple):
    """The program switched to its other stream here."""

    at: float  # seconds since the epoch
    out: float  # bytes written to stdout so far
    err: float


END = Change(0.0, inf, inf)


class Window(NamedTuple):
    """Bytes of one stream that are to be arranged."""

    start: int  # their position in the file
    data: bytes
    more: bool  # the file has more data after them


class Arranged(NamedTuple):
    """Complete lines in order, as (0 for stdout or 1 for stderr, line, time or 0 if unknown)."""

    lines: list[tuple[int, bytes, float]]
    sizes: list[int]  # bytes consumed from each stream


def order_path(stdout: Path) -> Path:
    """The path of the order file that belongs to a stdout file."""
    return Path(f"{stdout}{SUFFIX}")


def last_change(stdout: Path) -> Change | None:
    """The latest switch. The collector records it before moving the bytes, so the files may lag behind it."""
    try:
        fd = open_descriptor(f"{stdout}{SUFFIX}", os.O_RDONLY)
    except FileNotFoundError:
        return None
    try:
        count = os.fstat(fd).st_size // RECORD.size
        return Change(*RECORD.unpack(read_at(fd, RECORD.size, (count - 1) * RECORD.size))) if count else None
    finally:
        os.close(fd)


def arrange(windows: tuple[Window, Window], changes: Iterable[Change], lines_max: int) -> Arranged:
    """Interleave the complete lines of both streams, as far as their order is known."""
    lines: list[tuple[int, bytes, float]] = []
    taken, passed = [0, 0], [0, 0]
    for at, *ends in changes:
        for stream, window in enumerate(windows):
            end = int(max(0, min(ends[stream] - window.start, len(window.data))))
            before, passed[stream] = passed[stream], max(passed[stream], end)
            if window.data.find(b"\n", before, end) >= 0:
                values = window.data[taken[stream] : end].split(b"\n", lines_max - len(lines))
                rest = values.pop()
                lines += [(stream, value, at) for value in values]
                taken[stream] = end - len(rest)
                if len(lines) >= lines_max:
                    return Arranged(lines, taken)
            if ends[stream] > window.start + len(window.data) and (window.more or ends[stream] < inf):
                return Arranged(lines, taken)  # the rest was written after bytes outside the window
    return Arranged(lines, taken)


def in_write_order[T](lines: list[tuple[int, int, T]], stdout: Path) -> list[T]:
    """Sort a run's lines, given as (stream, end position, line), into the order in which they were written."""
    changes: list[Change] = []
    order, at = Order(stdout), Change(0.0, 0, 0)
    while batch := [change for change in order.changes(*map(int, at[1:])) if change is not END]:
        changes += batch
        at = batch[-1]
    ends = [change.out for change in changes], [change.err for change in changes]
    turns = [(bisect_left(ends[stream], end), line) for stream, end, line in lines]
    return [line for _, line in sorted(turns, key=itemgetter(0))]


class Order:
    """Reads a run's order file incrementally."""

    def __init__(self, stdout: Path) -> None:
        self._path = order_path(stdout)
        self._next = self._punched = 0  # bytes

    def changes(self, out: int, err: int) -> list[Change]:
        """The next few thousand changes after these positions. `END` follows the last one in the file."""
        try:
            fd = open_descriptor(self._path, os.O_RDWR)
        except FileNotFoundError:
            return [END]
        try:
            if not self._next and (begin := data_from(fd, 0)):  # an earlier process punched out the start
                self._next = -(-begin // RECORD.size) * RECORD.size
            while True:
                data = read_at(fd, READ_BYTES, self._next)
                changes = [
                    Change(*change) for change in RECORD.iter_unpack(data[: len(data) // RECORD.size * RECORD.size])
                ]
                past = next(
                    (n for n, change in enumerate(changes) if change.out > out or change.err > err), len(changes)
                )
                self._next += past * RECORD.size
                if past < len(changes) or len(data) < READ_BYTES:
                    break
            if self._next - self._punched >= PUNCH_BYTES:
                with suppress(OSError):
                    punch(fd, 0, self._next)
                self._punched = self._next
            return changes[past:] + [END] * (len(data) < READ_BYTES)
        finally:
            os.close(fd)
