"""The order in which a run wrote to stdout and stderr, which are two files on disk.

Whenever the program switches between them, the collector of boot records the length of both: `<file of
stdout>.order` holds records of 24 bytes, each a time, the bytes of stdout and the bytes of stderr. Between two records
only one of the files grew. A run that an older boot started, or that writes to one stream only, has no such file.

The position of a line is that of its end. Users: `drain.py` and `reader.py`.
"""

from __future__ import annotations

import os
import struct
from bisect import bisect_left
from collections.abc import Iterable
from contextlib import suppress
from math import inf
from operator import itemgetter
from pathlib import Path
from typing import NamedTuple, TypeVar

from headworks.host.output.sparse_files import data_from, punch

T = TypeVar("T")
SUFFIX = ".order"
RECORD = struct.Struct("dQQ")
READ_BYTES = 4096 * RECORD.size
PUNCH_BYTES = 1024 * 1024


class Change(NamedTuple):
    """The program switched to its other stream here."""

    at: float  # seconds since 1970
    out: float  # so many bytes it had written to stdout before
    err: float


END = Change(0.0, inf, inf)


class Window(NamedTuple):
    """Bytes of one stream that are to be arranged."""

    start: int  # their place in the file
    data: bytes
    more: bool  # the file continues behind them


class Arranged(NamedTuple):
    """Whole lines in their order: (0 for stdout or 1 for stderr, line, time or 0 when it is not known)."""

    lines: list[tuple[int, bytes, float]]
    sizes: list[int]  # so many bytes of each stream were taken


def order_path(stdout: Path) -> Path:
    """Where the changes of a run stand that writes to this file."""
    return Path(f"{stdout}{SUFFIX}")


def last_change(stdout: Path) -> Change | None:
    """The collector records a change before it moves the bytes around it: they may not be in their files yet."""
    try:
        fd = os.open(f"{stdout}{SUFFIX}", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        count = os.fstat(fd).st_size // RECORD.size
        return Change(*RECORD.unpack(os.pread(fd, RECORD.size, (count - 1) * RECORD.size))) if count else None
    finally:
        os.close(fd)


def arrange(windows: tuple[Window, Window], changes: Iterable[Change], lines_max: int) -> Arranged:
    """The whole lines of both streams, as far as their order is known."""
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
                return Arranged(lines, taken)  # what follows was written after bytes that are not here
    return Arranged(lines, taken)


def in_turn(lines: list[tuple[int, int, T]], stdout: Path) -> list[T]:
    """Lines of one run in their order: given are for each its stream, as above, the place of its end, and the line."""
    changes: list[Change] = []
    order, at = Order(stdout), Change(0.0, 0, 0)
    while some := [change for change in order.changes(*map(int, at[1:])) if change is not END]:
        changes += some
        at = some[-1]
    ends = [change.out for change in changes], [change.err for change in changes]
    turns = [(bisect_left(ends[stream], end), line) for stream, end, line in lines]
    return [line for _, line in sorted(turns, key=itemgetter(0))]


class Order:
    """The changes of one run, read from where they are of interest."""

    def __init__(self, stdout: Path) -> None:
        self._path = order_path(stdout)
        self._next = self._given_back = 0  # bytes

    def changes(self, out: int, err: int) -> list[Change]:
        """Those behind this place in both files, the next few thousand; `END` follows after the last one."""
        try:
            fd = os.open(self._path, os.O_RDWR | os.O_CLOEXEC)
        except FileNotFoundError:
            return [END]
        try:
            if not self._next and (begin := data_from(fd, 0)):  # an earlier process gave the first ones back
                self._next = -(-begin // RECORD.size) * RECORD.size
            while True:
                data = os.pread(fd, READ_BYTES, self._next)
                found = [Change(*each) for each in RECORD.iter_unpack(data[: len(data) // RECORD.size * RECORD.size])]
                past = next((n for n, each in enumerate(found) if each.out > out or each.err > err), len(found))
                self._next += past * RECORD.size
                if past < len(found) or len(data) < READ_BYTES:
                    break
            if self._next - self._given_back >= PUNCH_BYTES:
                with suppress(OSError):
                    punch(fd, 0, self._next)
                self._given_back = self._next
            return found[past:] + [END] * (len(data) < READ_BYTES)
        finally:
            os.close(fd)
