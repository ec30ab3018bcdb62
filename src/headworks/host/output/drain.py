"""Moves output from the raw files of one instance into its log journal, a limited amount per step.

The last record of every batch holds the read position of each raw file. So the journal alone determines where to
continue, and a kill of this process at any point neither loses nor duplicates output. Bytes that were read are punched
out of the raw file from time to time; the file is removed when its run has ended and a newer run has begun.

When more than `backlog_bytes` are unread, the oldest bytes are dropped: a marker with their number replaces them, then
they are punched out. While no system process runs, boot does the same; this module then finds a hole at its read
position.

Caller: `output.py`. The records: `lines.py`.
"""

from __future__ import annotations

import math
import os
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Conflict
from headworks.host.output.files import STDOUT, RawFile, has_raw_bytes, raw_files
from headworks.host.output.lines import (
    LINES_MAX,
    PART_BYTES_MAX,
    Line,
    Piece,
    cut,
    decode_read,
    pack_lines,
    pack_mixed,
    text_of_drop,
)
from headworks.host.output.sparse_files import end_of_gap, punch, read_to_hole
from headworks.host.output.stream_order import END, Order, Window, arrange, last_change, order_path
from headworks.model.specs import Logs
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import unpack

PUNCH_BYTES = 8 * 1024 * 1024  # read bytes are punched out in pieces of this size
RETAIN_EVERY_S = 3600.0
UNFINISHED_S = 1.0  # an incomplete line is stored after this time without a new byte
MOVE_S_MAX = 1.0  # bytes that do not come so long after their order was recorded are lost, as on a full disk
LITTLE_SHARE = 32  # a step moves little when the backlog can hold so many times as much
SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX = 1024 * 1024, 16 * 1024 * 1024


class Raw(NamedTuple):
    """An open raw file."""

    file: RawFile
    fd: int


class Step(NamedTuple):
    """What one step did."""

    lines: list[Line]  # filled only when wanted
    more: bool  # there is more to read at once
    wait_s: float | None  # a line is incomplete: call again after this time, even without new output


class Drain:
    """Moves the output of one instance. Used by one thread at a time."""

    def __init__(self, folder: Path, instance: str, logs: Logs) -> None:
        self.folder, self.instance, self.logs = folder, instance, logs
        self.ended: set[int] = set()  # numbers of runs that write no more, while their files are there
        self.bytes_max = self.unread_max = math.inf  # less than `logs` allows, for the disk limit of the platform
        self.lines = self.bytes = self.dropped_bytes = self.backlog_bytes = 0
        self.writes_little = True  # at the last step: a later next step would cost no output
        self._journal: Journal | None = None
        self._next_offset = 0  # of the journal, when it was closed or looked at last
        self._read: dict[str, int] | None = None  # by name of the raw file
        self._given_back: dict[str, int] = {}
        self._retained = (-math.inf, 0, logs, math.inf)  # the last `retain`: its time, the next `bytes`, the limits
        self._unfinished: dict[str, tuple[int, float]] = {}  # size of a file that ends in half a line, and since when
        self._orders: dict[str, Order] = {}  # by name of the file of stdout
        self._files: tuple[int, list[RawFile]] = (0, [])  # and when their folder had changed last

    def step(self, now: float, wanted: bool = False) -> Step:
        """Move a piece of each raw file. `Unavailable` when the journal takes nothing: then nothing was moved."""
        if self._is_untouched():
            return Step([], False, None)
        if self._journal is not None and self._journal.is_removed():  # continue from what is left, as a new process
            self.close()
            self._read = None
        files = self._listed()
        read = self._positions(files)
        newest = max((file.number for file in files), default=0)
        lines: list[Line] = []
        backlog, more, waits, before = 0, False, list[float](), self.bytes + self.dropped_bytes
        for _, group in groupby(files, attrgetter("number")):
            run = [Raw(file, os.open(file.path, os.O_RDWR | os.O_CLOEXEC)) for file in group]
            try:
                states = [os.fstat(raw.fd) for raw in run]
                lines += self._move_run(run, states, now, wanted)
                for file, fd in run:
                    self._give_back(fd, file.name)
            finally:
                for raw in run:
                    os.close(raw.fd)
            for (file, _), state in zip(run, states, strict=True):
                left = state.st_size - read.get(file.name, 0)
                backlog += left
                if file.name in self._unfinished:
                    waits.append(UNFINISHED_S)
                elif left:
                    more = True
                elif file.number in self.ended and file.number < newest:
                    self._remove(file)
        self.backlog_bytes = backlog
        self.writes_little = (self.bytes + self.dropped_bytes - before + backlog) * LITTLE_SHARE <= self._unread_max
        return Step(lines, more, min(waits, default=None))

    def _is_untouched(self) -> bool:
        """Whether no run of this instance has written or ended yet: most of a thousand that start together."""
        is_new = self._read is None and not self.ended and not has_raw_bytes(self.folder)
        return is_new and not os.path.exists(f"{self.folder}/log")

    def _move_run(self, run: list[Raw], states: list[os.stat_result], now: float, wanted: bool) -> list[Line]:
        """Move a piece of what one run wrote: of both streams together when both have something new."""
        read = self._read or {}
        fresh = []
        for raw, state in zip(run, states, strict=True):
            if state.st_size < read.get(raw.file.name, 0):  # a program opened /dev/stdout again and so emptied it
                read[raw.file.name] = 0
            if state.st_size > read.get(raw.file.name, 0):
                fresh.append(raw)
        if len(fresh) == 1:
            place = run.index(fresh[0])
            if len(run) == 1 or not self._has_earlier_bytes(run, run[1 - place], now):
                return self._move(fresh[0], states[place], now, wanted)
            fresh = list(run)
        lines: list[Line] = []
        if len(fresh) > 1:
            fresh.sort(key=lambda raw: raw.file.stream, reverse=True)
            fresh, lines = self._move_both(fresh, now, wanted)
        for raw in fresh:
            lines += self._move(raw, os.fstat(raw.fd), now, wanted)
        return lines

    def _has_earlier_bytes(self, run: list[Raw], quiet: Raw, now: float) -> bool:
        """Whether the stream that showed nothing new has bytes among those of the other one: they came since its
        state was taken, or the collector is about to move them.
        """
        last = last_change(next(raw.file.path for raw in run if raw.file.stream == STDOUT))
        position = (self._read or {}).get(quiet.file.name, 0)
        if not last or (last.out if quiet.file.stream == STDOUT else last.err) <= position:
            return False
        return abs(now - last.at) < MOVE_S_MAX or os.fstat(quiet.fd).st_size > position

    def new_run(self, number: int) -> None:
        """A new run writes output from now on."""
        self.ended.discard(number)
        self._files = (0, [])  # two changes of a folder may have the same time

    def _listed(self) -> list[RawFile]:
        """The raw files; their folder is read only when something was made or removed in it."""
        try:
            changed_at = os.stat(f"{self.folder}/stdio").st_mtime_ns
        except FileNotFoundError:
            return []
        if changed_at != self._files[0]:
            self._files = (changed_at, raw_files(self.folder))
            self.ended &= {file.number for file in self._files[1]}
        return self._files[1]

    def drained(self, number: int) -> bool:
        """Whether every line of this run, which has ended, is in the journal."""
        read = self._read or {}
        return all(
            file.path.stat().st_size <= read.get(file.name, 0)
            for file in raw_files(self.folder)
            if file.number == number
        )

    # --- one file --------------------------------------------------------------------------------------------------

    def _move(self, raw: Raw, state: os.stat_result, now: float, wanted: bool) -> list[Line]:
        """Take what can be taken of what one file held in this state; lines only when wanted."""
        assert self._read is not None
        file, fd = raw
        position = self._read.get(file.name, 0)
        line = Line(f"{self.instance}#{file.number}", file.stream, min(now, state.st_mtime), b"")
        if state.st_size - position > self._unread_max:
            return self._drop(fd, file, line, state.st_size - self._unread_max * 3 // 4)[: int(wanted)]
        data = read_to_hole(fd, position, max(0, min(PART_BYTES_MAX, state.st_size - position)))
        if not data:  # the file was emptied just now
            return []
        if data[:1] == b"\0" and (begin := end_of_gap(fd, position, data)) > position:
            return self._drop(fd, file, line, begin)[: int(wanted)]
        piece = cut(data)
        if not piece.values:
            piece = self._half_line(file, data, state.st_size, now)
            if not piece.values:
                return []
        self._unfinished.pop(file.name, None)
        offset = self._write(file, line._replace(continued=True) if piece.continued else line, piece)
        self.lines += len(piece.values)
        self.bytes += piece.size
        if not wanted:
            return []
        out = [line._replace(data=value, offset=offset + n) for n, value in enumerate(piece.values)]
        out[-1] = out[-1]._replace(continued=piece.continued)
        return out

    def _move_both(self, run: list[Raw], now: float, wanted: bool) -> tuple[list[Raw], list[Line]]:
        """Take whole lines of stdout and stderr in the order in which they were written.

        Returned are also the files in which a line without its end is next, or whose order is unknown.
        """
        assert self._read is not None
        states = [os.fstat(raw.fd) for raw in run]
        windows = []
        for raw, state in zip(run, states, strict=True):
            start = self._read.get(raw.file.name, 0)
            data = read_to_hole(raw.fd, start, min(PART_BYTES_MAX, state.st_size - start))
            windows.append(Window(start, data, state.st_size > start + len(data)))
        order = self._orders.setdefault(run[0].file.name, Order(run[0].file.path))
        changes = order.changes(*[window.start for window in windows])  # read last: so all that concern these bytes
        too_much = any(s.st_size - w.start > self._unread_max for s, w in zip(states, windows, strict=True))
        if changes == [END] or too_much or any(window.data[:1] == b"\0" for window in windows):  # perhaps a hole
            return sorted(run, key=lambda raw: os.fstat(raw.fd).st_mtime_ns), []
        found = arrange((windows[0], windows[1]), changes, LINES_MAX)
        lines = self._timed(run, found.lines, min(now, max(state.st_mtime for state in states)))
        if lines:
            names = [raw.file.name for raw in run]
            ends = [window.start + size for window, size in zip(windows, found.sizes, strict=True)]
            read = {**self._read, **dict(zip(names, ends, strict=True))}
            offset = self._open().append_packed(pack_mixed(lines, read), durable=False)
            self._read.update(read)
            self.lines += len(lines)
            self.bytes += sum(found.sizes)
            lines = [line._replace(offset=offset + n) for n, line in enumerate(lines)] if wanted else []
        halves = []
        for raw, state, window, size in zip(run, states, windows, found.sizes, strict=True):
            if size == len(window.data) or b"\n" in window.data[size:] or (size and window.more):
                self._unfinished.pop(raw.file.name, None)
            elif (
                os.fstat(raw.fd).st_size == state.st_size
            ):  # else its end may have come, and has its place among others
                halves.append(raw)
        return halves, lines

    def _timed(self, run: list[Raw], found: list[tuple[int, bytes, float]], last_at: float) -> list[Line]:
        """Lines with their times, which never go back."""
        lines, latest = [], 0.0
        for stream, data, at in found:
            latest = max(latest, min(at or last_at, last_at))
            lines.append(Line(f"{self.instance}#{run[0].file.number}", run[stream].file.stream, latest, data))
        return lines

    def _half_line(self, file: RawFile, data: bytes, size: int, now: float) -> Piece:
        """A line without its end: taken as it is when its run has ended, or when nothing came for a while (a
        prompt).
        """
        if file.number in self.ended:
            return Piece([data], len(data), False)
        seen, since = self._unfinished.get(file.name, (-1, now))
        if seen == size and not 0 <= now - since < UNFINISHED_S:
            return Piece([data], len(data), True)
        self._unfinished[file.name] = (size, since if seen == size else now)
        return Piece([], 0, False)

    def _write(self, file: RawFile, line: Line, piece: Piece) -> int:
        """Lines and the new position in one batch; the offset of the first line."""
        assert self._read is not None
        name = file.name
        read = {**self._read, name: self._read.get(name, 0) + piece.size}
        offset = self._open().append_packed(pack_lines(line, piece.values, read), durable=False)
        self._read[name] = read[name]
        return offset

    def _drop(self, fd: int, file: RawFile, line: Line, floor: int) -> list[Line]:
        """Give up everything before the first line that begins at or after `floor`, and leave a marker."""
        assert self._read is not None
        target = floor + os.pread(fd, PART_BYTES_MAX, floor).find(b"\n") + 1
        size = target - self._read.get(file.name, 0)
        marker = line._replace(dropped=size, data=text_of_drop(size))
        offset = self._write(file, marker, Piece([marker.data], size, False))
        self.dropped_bytes += size
        return [marker._replace(offset=offset)]

    def _give_back(self, fd: int, name: str) -> None:
        """Punch out what was read. Where the disk cannot do that, the file goes when the next run has begun."""
        position, done = (self._read or {}).get(name, 0), self._given_back.get(name, 0)
        if position - done >= PUNCH_BYTES:
            self._given_back[name] = position if punch(fd, done, position) else 2**62

    def _remove(self, file: RawFile) -> None:
        file.path.unlink(missing_ok=True)
        if file.stream == STDOUT:
            order_path(file.path).unlink(missing_ok=True)
            self._orders.pop(file.name, None)
        self._files = (0, [])
        for known in (self._read or {}, self._given_back, self._unfinished):
            known.pop(file.name, None)

    # --- the journal -----------------------------------------------------------------------------------------------

    def _positions(self, files: list[RawFile]) -> dict[str, int]:
        """How far the raw files have been read: from the journal the first time, then from memory."""
        if self._read is None:
            with JournalReader(self.folder / "log") as reader:
                last = reader.last_batch()
                self._next_offset = reader.next_offset()
            known = decode_read(unpack(last.data)[-1]) if last else {}
            self._read = {file.name: known.get(file.name, 0) for file in files}
        return self._read

    def _open(self) -> Journal:
        if self._journal is None:
            journal = Journal.open(self.folder / "log", self._keep())
            if journal.next_offset != self._next_offset:  # the previous system process lived a little longer
                journal.close(durable=False)
                self._read = None
                raise Conflict(f"cannot append to the log of {self.instance}: another process modified it")
            self._journal = journal
        return self._journal

    @property
    def _unread_max(self) -> int:
        return int(min(self.logs.backlog_bytes, self.unread_max))

    def _segment_bytes(self) -> int:
        return max(SEGMENT_BYTES_MIN, min(SEGMENT_BYTES_MAX, self._keep_bytes() // 4))

    def _keep_bytes(self) -> int:
        return int(min(self.logs.keep_bytes, self.bytes_max))

    def _keep(self) -> Keep:
        """What `logs` means for the journal."""
        return Keep(self._segment_bytes(), 24 * 3600 * 1000, self._keep_bytes(), round(self.logs.keep_s * 1000))

    @property
    def is_open(self) -> bool:
        return self._journal is not None

    def retain(self, now: float) -> None:
        """Remove what is too old or too much; does nothing when it was done a moment ago with the same limits."""
        since, until_bytes, logs, bytes_max = self._retained
        changed = logs is not self.logs or bytes_max != self.bytes_max
        if changed or self.bytes > until_bytes or not 0 <= now - since < RETAIN_EVERY_S:
            self._retained = (now, self.bytes + self._segment_bytes(), self.logs, self.bytes_max)
            if (self.folder / "log").exists():
                journal = self._open()
                journal.keep = self._keep()
                journal.retain()

    def close(self) -> None:
        """Close the journal's files; the next step opens them again."""
        if self._journal is not None:
            self._next_offset = self._journal.next_offset
            self._journal.close(durable=False)
            self._journal = None
